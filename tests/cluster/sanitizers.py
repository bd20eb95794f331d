"""Collects the sanitizers' reports from every process that a test program starts. Otherwise a report is
lost if nobody reads that process's stderr, as with a worker, or a command that is expected to fail."""
import os
import pathlib
import re
import tempfile


class Reports:
    def __init__(self):
        self.folder = tempfile.TemporaryDirectory(prefix="flo-reports-", ignore_cleanup_errors=True)
        os.chmod(self.folder.name, 0o1777)  # some tests run programs as other users
        self.taken = {}  # characters of each file
        # gcc's UBSan writes only its summary there, and the rest to stderr.
        for name in "ASAN_OPTIONS", "UBSAN_OPTIONS", "TSAN_OPTIONS":
            os.environ[name] = f"{os.environ.get(name, '')}:print_summary=1:log_path={self.folder.name}/pid"
        os.environ["TSAN_OPTIONS"] += f":suppressions={pathlib.Path(__file__).resolve().with_name('tsan.supp')}"

    def take(self):
        """The reports since the last call. A process that is killed during its leak check writes
        warnings, which are none."""
        found = []
        for file in sorted(pathlib.Path(self.folder.name).iterdir()):
            text = file.read_text(errors="replace")
            new = text[self.taken.get(file, 0):]
            if re.search(r"(ERROR|SUMMARY): \w+Sanitizer|WARNING: ThreadSanitizer|CHECK failed", new):
                self.taken[file] = len(text)
                found.append(new)
        return "\n".join(found)
