"""The copy of the sources that ./check builds, so that edits and builds in the checkout do no harm."""
import filecmp
import hashlib
import shutil
import subprocess

from processes import TOP, WORK

COPY = WORK / "src"


def ask(script):
    return subprocess.check_output([TOP / "build-aux" / script], text=True, timeout=600)


def digest(folder, names, commit):
    whole = hashlib.sha256(commit.encode())
    for name in sorted(names):
        file = folder / name
        content = bytes(file.readlink()) if file.is_symlink() else file.read_bytes()
        whole.update(f"\0{name}\0{file.lstat().st_mode}\0{len(content)}\0".encode() + content)
    return whole.hexdigest()


def source_files():
    return [name for name in ask("source-files").splitlines() if not name.endswith("/")]  # others' clones


def fingerprint():
    """Changes with the commit, and with every edit that is not committed yet."""
    return digest(TOP, source_files(), ask("commit"))


def copy_file(source, target):
    """A changed file gets the present time, so that make notices it even if it is an older version."""
    if source.is_symlink() or not (target.is_file() and filecmp.cmp(source, target, shallow=False)):
        target.parent.mkdir(parents=True, exist_ok=True)
        target.unlink(missing_ok=True)
        shutil.copyfile(source, target, follow_symlinks=False)
    shutil.copymode(source, target, follow_symlinks=False)


def copy():
    """Returns the fingerprint of the copy."""
    names, commit, listing = source_files(), ask("commit"), WORK / "files.copied"
    if listing.exists():
        for name in set(listing.read_text().splitlines()) - set(names):
            (COPY / name).unlink(missing_ok=True)
    listing.write_text("\n".join(names))
    for name in names:
        copy_file(TOP / name, COPY / name)
    (COPY / ".commit").write_text(commit)
    return digest(COPY, names, commit)
