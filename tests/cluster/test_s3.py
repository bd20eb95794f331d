#!/usr/bin/python3
"""The archive in a bucket that fails and refuses as S3's providers document it (s3mock.py)."""
import dataclasses
import json
import pathlib
import re
import subprocess
import threading
import unittest

import harness
import s3mock
import suite
from harness import SLOWNESS, wait_for
from s3mock import Answer, error
from test_config import child_of

WEB_PAGE = Answer(200, b"<!doctype html><p>Down for maintenance", {"Content-Type": "text/html"})


# ---- Fixture ------------------------------------------------------------------


def profile(name, key=s3mock.KEY):
    return f"[{name}]\naws_access_key_id = {key}\naws_secret_access_key = {s3mock.SECRET}\n"


class Site:
    """A bucket, and a node that archives to it once start() is called."""

    def __init__(self, add_cleanup, root=""):
        self.add_cleanup = add_cleanup
        self.s3 = s3mock.Server(root)
        add_cleanup(self.s3.close)
        self.url = self.s3.url("a b+c")
        self.home = pathlib.Path(harness.make_directory())
        self.keys = self.home / "keys"
        self.keys.write_text(profile("default") + "aws_session_token = a+/=\n")

    def start(self, archives=True, **settings):
        if archives:
            settings["FLOTILLA_ARCHIVE"] = self.url
        self.cluster = harness.Cluster(1, {**self.s3.env, "FLOTILLA_ARCHIVE_KEYS": str(self.keys), **settings})
        self.add_cleanup(self.cluster.stop)

    def cli(self, *words, code=0):
        done = self.cluster.cli(*words)
        assert done.returncode == code, f"exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def insert(self, value="1", database="app"):
        """Returns when the node says that the row is archived."""
        node = self.cluster[1]
        before = set(self.s3.keys(".ltx"))
        with node.client(database, timeout=60.0) as client:
            for sql in "BEGIN", "CREATE TABLE IF NOT EXISTS t(x)", f"INSERT INTO t VALUES ({value})", "COMMIT":
                client.sql(sql, limit=60)

        def is_archived():
            node.http(f"/_db/{database}/history")  # the recorder writes its queue for this
            archive = node.http("/status")[1]["archive"]
            return set(self.s3.keys(".ltx")) - before and archive["behind_ms"] == 0 and not archive["error"]
        wait_for("the row to be archived", is_archived, 60)

    def restored_rows(self):
        done = self.cluster.cli("restore", "app", "--from", self.url, "--as", "restored")
        assert done.returncode == 0, done.stdout + done.stderr
        with self.cluster[1].client("restored") as client:
            return client.one("SELECT count(*) FROM t")

    def history(self, *words, url=None, code=0, **variables):
        """What `flotilla history --from` prints. It sees none of the tester's own AWS settings, and
        a request for any other host than the bucket's ends at the bucket, as its proxy."""
        env = {name: value for name, value in harness.child_environment().items() if not name.startswith("AWS_")}
        env.update(self.s3.env, HOME=str(self.home), https_proxy=self.s3.endpoint, **variables)
        done = subprocess.run([harness.CLI, "history", "--from", url or self.url, *words], env=env, cwd=self.home,
                              text=True, capture_output=True, timeout=60 * SLOWNESS)
        assert done.returncode == code, f"exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout if code == 0 else done.stdout + done.stderr


class Once:
    """A hook that spoils the first request of each named kind, with an answer or a function that makes one."""

    def __init__(self, **faults):
        self.left = faults

    def __call__(self, request):
        fault = self.left.pop(request.kind, None)
        return fault(request) if callable(fault) else fault


# ---- Tests --------------------------------------------------------------------


class TestReading(unittest.TestCase):

    @classmethod
    def setUpClass(cls):
        cls.site = Site(cls.addClassCleanup)
        cls.s3 = cls.site.s3
        cls.site.start()
        for database in "app", "other":
            cls.site.insert(database=database)
        cls.site.cluster.stop()
        cls.s3.page_size = 1

    def tearDown(self):
        self.s3.hook = None

    def read_all(self):
        """The first word of each line: the rest may depend on the time."""
        output = self.site.history() + self.site.history("--verify")
        return [line.split()[:1] for line in output.splitlines()]

    def assert_unnoticed(self, fault, kinds=("list", "peek", "get")):
        expected = self.read_all()
        self.s3.hook = Once(**dict.fromkeys(kinds, fault))
        self.assertEqual(self.read_all(), expected)
        self.assertFalse(self.s3.hook.left)

    def test_without_a_temporary_folder_the_error_names_the_variable(self):
        self.assertIn("set TMPDIR", self.site.history(code=1, TMPDIR=str(self.site.home / "nosuch")))

    def test_overload_is_waited_out(self):
        for answer in error(503, "SlowDown"), Answer(429):
            self.assert_unnoticed(answer)

    def test_a_read_is_repeated_when_its_connection_breaks(self):
        self.assert_unnoticed(lambda request: dataclasses.replace(self.s3.answer(request), is_cut=True))

    def test_an_error_with_the_status_200_is_not_taken_for_data(self):
        for answer in WEB_PAGE, error(200, "InternalError", "longer than the file" * 90):
            self.assert_unnoticed(answer)

    def test_an_unfinished_body_loses_nothing_and_doubles_nothing(self):
        def shorten(request):
            answer = self.s3.answer(request)
            return dataclasses.replace(answer, body=answer.body[:-5])
        self.assert_unnoticed(shorten, ["list", "peek"])

    def test_a_lasting_failure_is_reported(self):
        self.s3.hook = lambda _: WEB_PAGE
        self.assertIn("incomplete or not from S3", self.site.history(code=3))

    def test_a_file_in_cold_storage_is_explained(self):
        self.s3.hook = lambda request: request.key.endswith(".ltx") and error(403, "InvalidObjectState")
        self.assertIn("storage class", self.site.history("--verify", code=1))

    def test_endpoint_and_region_come_from_the_environment(self):
        regions = set()
        self.s3.hook = lambda request: regions.add(request.region)
        url = self.site.url.partition("?")[0]
        self.site.history(url=url, AWS_ENDPOINT_URL=self.s3.endpoint, AWS_DEFAULT_REGION="eu-north-1")
        self.assertEqual(regions, {"eu-north-1"})
        self.assertIn("AWS_ENDPOINT_URL", self.site.history(url=url, AWS_ENDPOINT_URL="not a URL", code=3))

    def test_without_other_keys_a_profile_of_the_credentials_file_is_used(self):
        no_keys = {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": ""}
        file = self.site.home / ".aws" / "credentials"
        file.parent.mkdir()
        file.write_text(profile("staging", "WRONG") + profile("default"))
        self.site.history(**no_keys)
        self.site.history(AWS_PROFILE="staging")
        self.assertIn("InvalidAccessKeyId", self.site.history(**no_keys, AWS_PROFILE="staging", code=1))
        self.assertIn("[typo]", self.site.history(**no_keys, AWS_PROFILE="typo", code=2))
        self.site.history(**no_keys, AWS_SHARED_CREDENTIALS_FILE=str(file.rename(file.with_name("moved"))))


class TestWriting(unittest.TestCase):

    def setUp(self):
        self.site = Site(self.addCleanup)
        self.s3 = self.site.s3

    def test_an_upload_in_parts_counts_only_when_it_is_completed(self):
        faults = Once(part=error(503, "SlowDown"), complete=Answer(200, s3mock.PROLOG + b"   "))
        checksums = []

        def hook(request):
            if request.kind == "part":
                checksums.append(request.headers["Content-MD5"])
            return faults(request)
        self.s3.hook = hook
        self.site.start()
        self.site.insert("randomblob(34000000)")
        self.assertFalse(faults.left)
        self.assertNotIn(None, checksums)
        wait_for("each upload to be completed or aborted", lambda: not self.s3.uploads, 60)
        self.site.history("--verify")

    def test_a_bucket_with_object_lock_and_no_conditional_writes_takes_the_files(self):
        def hook(request):
            if request.kind == "put" and "Content-MD5" not in request.headers:
                return error(400, "InvalidRequest", "Object Lock requires a checksum")
            return "If-None-Match" in request.headers and error(501, "NotImplemented")
        self.s3.hook = hook
        self.site.start()
        self.site.insert()
        self.assertEqual(self.site.restored_rows(), 1)

    def test_verify_waits_for_a_first_copy_that_is_on_its_way(self):
        is_held, was_missed = threading.Event(), threading.Event()

        def hook(request):
            if request.kind == "put" and request.key.endswith(".ltx"):
                is_held.set()
                was_missed.wait(60)
            elif request.key_id == "READER" and request.query.get("prefix", "").endswith("0/"):
                was_missed.set()  # level 0 is listed after the copies
        self.s3.secrets["READER"] = s3mock.SECRET
        self.s3.hook = hook
        self.site.start()
        with self.site.cluster[1].client("app", timeout=60.0) as client:
            client.sql("CREATE TABLE t(x)", limit=60)
        self.assertTrue(is_held.wait(60))
        self.assertIn("whole", self.site.history("app", "--verify", AWS_ACCESS_KEY_ID="READER"))

    def test_after_401_the_keys_are_read_again(self):
        self.site.start()
        self.site.insert()
        self.s3.secrets["NEW"] = s3mock.SECRET
        self.site.keys.write_text(profile("default", "NEW"))
        self.s3.hook = lambda request: request.key_id != "NEW" and error(401, "Unauthorized")
        self.site.insert()
        self.s3.hook = None
        self.assertEqual(self.site.restored_rows(), 2)

    def test_an_endpoint_may_have_a_path(self):
        site = Site(self.addCleanup, "/storage/v1/s3")
        site.start()
        site.insert()
        self.assertEqual(site.restored_rows(), 1)

    def test_commands_on_a_node_use_its_keys_for_its_bucket(self):
        self.site.start()
        self.site.insert()
        self.site.cluster.env["AWS_ACCESS_KEY_ID"] = "OF-ANOTHER-ACCOUNT"
        self.site.cli("history", "--verify")
        self.site.cli("history", "--from", self.site.url)
        self.site.cli("restore", "app", "--from", self.site.url, "--to", "app.db")
        self.assertEqual(self.site.restored_rows(), 1)
        with s3mock.Server() as other:
            self.assertIn("InvalidAccessKeyId", self.site.cli("history", "--from", other.url(), code=1))

        self.site.keys.unlink()
        self.site.cluster.env["AWS_ACCESS_KEY_ID"] = s3mock.KEY
        self.site.cli("history", "--verify")
        self.site.cluster.env["AWS_ACCESS_KEY_ID"] = ""
        self.assertIn(str(self.site.keys), self.site.cli("history", "--verify", code=2))

    def test_a_wrong_clock_stops_neither_archiving_nor_restoring(self):
        self.s3.clock_ahead_s = 86400
        self.site.start()
        self.site.insert()
        self.s3.clock_ahead_s = -3600
        self.site.insert()
        self.assertEqual(self.site.restored_rows(), 2)


class TestTrial(unittest.TestCase):
    """What `config set archive` finds out."""

    def setUp(self):
        self.site = Site(self.addCleanup)
        self.s3 = self.site.s3
        self.site.start(archives=False, FLOTILLA_HISTORY="0")

    def set_archive(self, code=0):
        return self.site.cli("config", "set", "archive", self.site.url, code=code)

    def test_a_bucket_that_replaces_no_file_is_refused_until_its_lock_is_lifted(self):
        for lock in error(409, "ObjectLockedByBucketPolicy"), error(403, "RetentionPolicyNotMet"):
            self.s3.hook = lambda r: r.kind in ("put", "delete") and r.key in self.s3.objects and lock
            self.assertRegex(self.set_archive(code=2), f"refuses to replace a file.* {lock.status} ")
            self.assertNotIn("s3://", self.site.cli("config", "archive"))
        self.s3.hook = None
        self.assertNotIn("lifecycle", self.set_archive())
        self.site.insert()

    def test_a_limit_on_writes_to_one_name_is_no_lock(self):
        limit = Once(put=error(429, "SlowDown"))
        self.s3.hook = lambda r: r.key in self.s3.objects and limit(r)
        self.set_archive()
        self.assertFalse(limit.left)
        self.assertFalse(self.s3.keys("trial"))

    def test_a_bucket_with_versions_is_told_its_rule(self):
        for version, needs_rule in ("null", False), ("3sL4kqtJ", True):
            self.s3.hook = lambda r: r.kind in ("put", "delete") and dataclasses.replace(
                self.s3.answer(r), headers={"x-amz-version-id": version})
            self.assertEqual("NoncurrentVersionExpiration" in self.set_archive(), needs_rule)


class TestCopies(unittest.TestCase):
    """An archive is copied file by file, as `aws s3 sync` does it."""

    def setUp(self):
        self.site = Site(self.addCleanup)
        self.s3 = self.site.s3
        self.folder = self.site.home / "archive"
        self.bucket, self.directory = self.s3.url("archive"), f"file://{self.folder}"
        self.site.start(archives=False, FLOTILLA_ARCHIVE_INTERVAL="100")

    def files(self, url):
        if url == self.bucket:
            return self.s3.keys()
        return [str(path.relative_to(self.site.home)) for path in self.folder.rglob("*") if path.is_file()]

    def move_to(self, url):
        """Returns the names of the LTX files."""
        self.site.cli("config", "unset", "archive")
        wait_for("the archiver to end", lambda: not child_of(self.site.cluster[1], b"flotilla-archiver"))
        if url == self.bucket:
            for name in self.files(self.directory):
                self.s3.store(name, (self.site.home / name).read_bytes())
        else:
            with self.s3.lock:
                for name, data in self.s3.objects.items():
                    (self.site.home / name).parent.mkdir(parents=True, exist_ok=True)
                    (self.site.home / name).write_bytes(data)
        return {name for name in self.files(url) if name.endswith(".ltx")}

    def restored(self, url, database):
        file = self.site.home / "restored.db"
        file.unlink(missing_ok=True)
        done = self.site.cluster.cli("restore", database, "--from", url, "--to", str(file))
        if done.returncode != 0:
            raise LookupError(done.stderr)
        rows = subprocess.run(["sqlite3", file, "SELECT x FROM t"], text=True, capture_output=True)
        return rows.stdout.splitlines()

    def add(self, url, value, database="app"):
        with self.site.cluster[1].client(database, timeout=60.0) as client:
            client.sql("CREATE TABLE IF NOT EXISTS t(x)", limit=60)
            client.sql("INSERT INTO t VALUES (?)", value, limit=60)
        wait_for("the row to be archived", lambda: value in self.restored(url, f"./{database}.db"), 60)

    def folders(self, url):
        return [line["folder"] for line in json.loads(self.site.history("-o", "json", url=url))["databases"]]

    def read_continue_and_prune(self, first, second):
        self.site.cli("config", "set", "archive", first)
        for value in "1", "2":
            self.add(first, value)
        copied = self.move_to(second)
        self.assertEqual(self.restored(second, "app"), ["1", "2"])
        self.site.cli("config", "set", "archive", second)
        self.add(second, "3")
        self.assertEqual(self.restored(second, "app"), ["1", "2", "3"])
        self.assertEqual(self.folders(second), ["app.db"])
        self.assertLess(copied, set(self.files(second)))
        wait_for("the roster, too", lambda: self.site.cluster.cli("history", "--verify").returncode == 0, 60)
        self.assertNotIn("archive_lost_files", self.site.cluster[1].log())

        self.site.cli("drop", "app", "--yes")
        self.site.cluster[1].kill()
        self.site.cluster[1].start(more_flags=["--archive-keep=1s"])
        wait_for("both layouts to expire", lambda: not any(name.endswith(".ltx") for name in self.files(second)), 60)

    def test_from_a_bucket_to_a_directory(self):
        self.read_continue_and_prune(self.bucket, self.directory)

    def test_from_a_directory_to_a_bucket(self):
        self.read_continue_and_prune(self.directory, self.bucket)

    def test_windows_takes_every_folder_and_tells_them_apart(self):
        names = ["app", "App", "APP", "aux", "COM1.old", "a:b*c", 'a"<>|\\ ', "Ä", "ä", "auxiliary", "Upper"]
        self.site.cli("config", "set", "archive", self.directory)
        for name in names:
            self.add(self.directory, name, name)
        folders = self.folders(self.directory)
        self.assertEqual(len({folder.casefold() for folder in folders}), len(names))
        self.assertLessEqual({"app.db", "%61ux.db", "auxiliary.db", "Upper.db"}, set(folders))
        for folder in folders:
            self.assertNotRegex(folder, re.compile(r'[:*?"<>|\\]|[. ]$|^(aux|com\d)(\.|$)', re.IGNORECASE))

        self.move_to(self.bucket)
        self.site.cli("config", "set", "archive", self.bucket)
        for name in names:
            self.add(self.bucket, "later", name)
            self.assertEqual(self.restored(self.bucket, f"./{name}.db"), [name, "later"])
        self.assertEqual(self.folders(self.bucket), folders)


if __name__ == "__main__":
    suite.main()
