"""Reads the logs of SQLite's test scripts, and judges them by plain SQLite's and by known.txt."""
import dataclasses
import re

OK = "ok"


# ---- One run of a script -----------------------------------------------------------


class Result:
    """`tests` maps each test's name to OK, or to the report of its failure. `cut_short` says why the
    script did not run to its end, and is None if it did. `how` is "exit N" or "timeout"."""

    def __init__(self, script, log, how):
        self.tests = {}
        parts = re.split(r"^(\S[^\n]*?)\.\.\.(?= Ok$| Omitted$|$)", log, flags=re.M)
        for name, rest in zip(parts[1::2], parts[2::2]):
            name = re.sub(r"\s", "_", name).removeprefix(f"{script}-")
            if rest.startswith(" Ok"):
                self.add(name, OK)
            elif failure := re.search(r"^(! .* expected: |Error: )(?s:.*)", rest, re.M):
                self.add(name, plain_words(failure[0]))
        self.cut_short = self.why_cut_short(log, how)
        if leaks := re.findall(r"^(?:\d+ files were left open|Unfreed memory: .*)", log, re.M):
            self.add("LEAKS", " ".join(leaks))

    def add(self, name, report):
        key, again = name, 1
        while key in self.tests:
            again += 1
            key = f"{name}#{again}"
        self.tests[key] = report

    def why_cut_short(self, log, how):
        own = [test for test in self.tests if not test.endswith(("-closeallfiles", "-sharedcachesetting"))]
        summary = re.search(r"^(\d+) errors out of \d+ tests", log, re.M)
        if not own:
            return f"{how} without a test"
        if not summary or not has_exited(how) or "*** Giving up" in log:
            return f"{how} after {own[-1]}"
        if int(summary[1]) > sum(report != OK for report in self.tests.values()):
            return "it counts more errors than were found in its log"
        return None


def has_exited(how):
    """False if a script was ended by its time limit or by a signal."""
    return how in ("exit 0", "exit 1")


def plain_words(text):
    """A failure's report on one line, without the file names that the harness gives."""
    text = re.split(r"\nSQLite 20|\n\d+ errors out of|\n\S*testfixture: ", text)[0]
    text = re.sub(r"([^\s{}\[\]]*/)?t\d+-\d+\.db", "FILE", text)
    text = re.sub(r"/[^\s{}\[\]]*/work\d+/", "./", text)
    return re.sub(r"\s+", " ", text).strip()


def value(report):
    """What a test gave: "[…]" or "Error: …"."""
    got = re.match(r"! .*? got: (\[.*\])", report)
    return got[1] if got else report


def differences(replicated, plain):
    """Maps each test that fails as in none of the plain runs to its value. END stands for a script
    that was cut short, which no plain run excuses."""
    found = {test: value(report) for test, report in replicated.tests.items()
             if report != OK and all(report != p.tests.get(test) for p in plain)}
    if replicated.cut_short:
        found["END"] = replicated.cut_short
    return found


# ---- known.txt: its head describes the format ----------------------------------------


@dataclasses.dataclass
class Entry:
    name: str
    values: list
    varies: bool
    reason: str

    def covers(self, test):
        return matches(self.name, test)

    def allows(self, got):
        return any(matches(pattern, got) for pattern in self.values)


def matches(pattern, text):
    return bool(re.fullmatch(re.escape(pattern).replace("<n>", r"\d+").replace("<md5>", "[0-9a-f]{32}"), text))


def expand(name):
    """a{1,3..4} stands for a1, a3 and a4."""
    braces = re.fullmatch(r"(.*?)\{(.*?)\}(.*)", name)
    if not braces:
        return [name]
    choices = []
    for choice in braces[2].split(","):
        first, _, last = choice.partition("..")
        choices += range(int(first), int(last) + 1) if last else [choice]
    return [f"{braces[1]}{choice}{rest}" for choice in choices for rest in expand(braces[3])]


def read_known(text):
    """Maps each script to its entries."""
    known, script, reason = {}, None, None
    for number, line in enumerate(text.splitlines(), 1):
        if heading := re.fullmatch(r"([\w-]+): (\w+)", line):
            script, reason = heading.groups()
        elif line.strip() and not line.lstrip().startswith("#"):
            entry = re.fullmatch(r" +(\S.*?) ([=~]) (.+)", line)
            if not entry or not script:
                raise ValueError(f"known.txt:{number}: expected 'SCRIPT: REASON', or under it '  TESTS = VALUE'")
            known.setdefault(script, []).extend(
                Entry(name, entry[3].split(" | "), entry[2] == "~", reason)
                for names in entry[1].split() for name in expand(names))
    return known


# ---- The verdict -------------------------------------------------------------------


def objections(entries, replicated, found):
    """All that fails the run, a line each."""
    lines = []
    for test, got in found.items():
        named = [entry for entry in entries if entry.covers(test)]
        if not named:
            lines.append(f"{test} is not in known.txt: {replicated.tests.get(test, got)}")
        elif not any(entry.allows(got) for entry in named):
            lines.append(f"{test} gives {got}, but known.txt has {' | '.join(named[0].values)}")
    for entry in entries:
        covered = [test for test in {**replicated.tests, **found} if entry.covers(test)]
        if not covered:
            lines.append(f"{entry.name} is in known.txt, but did not occur")
        elif not entry.varies:
            lines += [f"{test} does not differ: remove it from known.txt" for test in covered if test not in found]
    return lines
