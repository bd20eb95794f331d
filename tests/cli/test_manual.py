#!/usr/bin/python3
"""The manual's links lead somewhere, in the source tree and where the manual is installed."""
import os
import pathlib
import posixpath
import re
import unittest

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR", pathlib.Path(__file__).parents[2])).resolve()
MANUAL = sorted(SOURCE.glob("doc/**/*.md"))
PAGES = [SOURCE / "README.md", SOURCE / "SECURITY.md", SOURCE / "CHANGELOG.md", SOURCE / "packaging/npm/README.md", *MANUAL]
CODE = "cli daemon ext lib workers".split()


# ---- Helpers ------------------------------------------------------------------


def prose(page):
    """The page without its blocks of code."""
    return re.sub(r"^ *```.*?^ *```", "", page.read_text(), flags=re.M | re.S)


def links(page):
    """(path, anchor) of each relative link and image. Either may be empty."""
    text = re.sub(r"(`+).+?\1", "", prose(page))
    targets = re.findall(r"\]\(([^)\s]+)\)", text)
    return [target.partition("#")[::2] for target in targets if not re.match(r"\w+:", target)]


def anchors(page):
    """Of the headings, as GitHub makes them."""
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
            for heading in re.findall(r"^#+ (.+)$", prose(page), re.M)}


def installed():
    """{place below docdir: source file}"""
    makefile = (SOURCE / "doc/local.mk").read_text().replace("\\\n", " ")
    return {posixpath.relpath(f"{folder}/{posixpath.basename(name)}", "doc" if folder == "doc" else "."): SOURCE / name
            for folder in ("doc", "guides", "reference", "internals", "images")
            for name in re.search(rf"^dist_{folder}_DATA =(.*)$", makefile, re.M)[1].split()}


# ---- Tests --------------------------------------------------------------------


class Manual(unittest.TestCase):
    maxDiff = None

    def test_links_and_anchors_exist(self):
        found = [(page, *link) for page in PAGES for link in links(page)]
        broken = []
        for page, path, anchor in found:
            target = page.parent / path if path else page
            if not target.exists() or anchor and anchor not in anchors(target):
                broken.append(f"{page.relative_to(SOURCE)}: {path}#{anchor}")
        self.assertTrue(found)
        self.assertEqual(broken, [])

    def test_pages_that_the_code_and_the_man_pages_name_exist(self):
        """A bare name is a page in any folder of the manual."""
        files = [file for folder in CODE for file in SOURCE.glob(f"{folder}/**/*.[ch]")]
        files += SOURCE.glob("doc/*.[18]")
        named = [(file, name) for file in files
                 for name in re.findall(r"\w[\w/-]*\.md\b", file.read_text())]
        self.assertTrue(named)
        self.assertEqual([f"{file.relative_to(SOURCE)}: {name}" for file, name in named
                          if not (SOURCE / name).exists() and not any(page.match(name) for page in MANUAL)], [])

    def test_it_has_at_most_40000_words(self):
        self.assertLessEqual(sum(len(page.read_text().split()) for page in MANUAL), 40000)

    def test_every_page_is_installed(self):
        self.assertEqual({SOURCE / "CHANGELOG.md", *MANUAL} - set(installed().values()), set())

    def test_installed_pages_link_only_to_installed_files(self):
        """A package has no ../README.md or ../tests beside its manual. doc/local.mk takes doc/ out of the
        changelog's links."""
        files = installed()
        self.assertEqual([f"{place}: {path}" for place, page in files.items()
                          if page.suffix == ".md" for path, _ in links(page)
                          if path and posixpath.relpath(page.parent / path, SOURCE / "doc") not in files], [])


if __name__ == "__main__":
    unittest.main()
