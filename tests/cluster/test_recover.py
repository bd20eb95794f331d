#!/usr/bin/python3
"""--recover on a survivor whose log names pages that it lacks. To get one without a race, a node's
replica is put back to an earlier state while it is down."""
import contextlib
import os
import re
import shutil
import signal
import sqlite3
import subprocess

import harness
import test_membership
from harness import wait_for

SMALL, FRAGMENTS, PARCEL = 10, 2_500_000, 5_000_000  # bytes of a row


class RecoverTest(test_membership.MembershipTest):
    nodes = 1

    def setUp(self):
        super().setUp()
        self.database = "app"
        self.node = self.cluster[1]

    def write(self, *sizes, database="app"):
        """One transaction for each size. Returns the last txid."""
        with self.node.client(database, timeout=20.0) as c:
            c.sql("CREATE TABLE IF NOT EXISTS t(v)")
            for size in sizes:
                c.sql("INSERT INTO t VALUES (randomblob(?))", size)
        return int(self.cluster.wait_converged(database)[0])

    def cli(self, *arguments):
        done = self.cluster.cli(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)

    def files(self):
        paths = (self.node.dir / f"app.db{suffix}" for suffix in ("", "-wal", "-pos"))
        return {path: path.read_bytes() for path in paths if path.exists()}

    def save(self):
        self.node.kill(signal.SIGTERM)
        saved = self.files()
        self.node.start()
        return saved

    def stop_with(self, saved):
        """The node is down, with these files as its replica, and without parcels."""
        wait_for("the parcels to be freed", lambda: not list(self.node.dir.glob("parcels/*")))
        self.node.kill(signal.SIGTERM)
        for path in set(self.node.dir.glob("app.db*")) - set(saved):
            path.unlink()
        for path, content in saved.items():
            path.write_bytes(content)

    def run_recover(self, what, code=0):
        done = subprocess.run([*self.node.argv, "--recover", what], text=True, capture_output=True,
                              timeout=60 * harness.SLOWNESS, env=harness.child_environment())
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout

    def recover(self, line, code=0):
        """Both steps print this about the database, and the first changes no data."""
        def data():
            return {p: b for p, b in self.files().items() if b and p.name != "app.db-pos"}
        before = data()
        shown = self.run_recover("show")
        self.assertIn(f"  app: {line}", shown)
        self.assertTrue(data() == before)
        token = re.search(r"--recover (\S+)", shown)[1]
        self.assertIn(f"  app: {line}", self.run_recover(token, code))
        return token

    def assert_continues(self, sizes, txid):
        """After a start, it has these rows at this txid, and takes a write."""
        self.node.start()
        self.assertEqual(self.write(1), txid + 1)
        self.assertEqual(rows(self.node.db()), [*sizes, 1])


def rows(path):
    with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as c:
        return [size for size, in c.execute("SELECT length(v) FROM t")]


def partly(built, end):
    return f"up to txid {built}; MISSING: txid {built + 1} to {end}\n"


class TestLog(RecoverTest):
    def lose_a_parcel(self):
        self.write(SMALL)
        saved = self.save()
        built, end = self.write(FRAGMENTS), self.write(PARCEL, SMALL)
        self.stop_with(saved)
        return built, end

    def test_it_continues_before_a_missing_parcel_and_takes_new_nodes(self):
        built, end = self.lose_a_parcel()
        self.recover(partly(built, end))
        [folder] = self.node.dir.glob("raft.recovered-*")
        self.assertTrue(list(folder.glob("journal-*")))
        self.assertIn(partly(built, end), (folder / "report.txt").read_text())
        self.assertEqual([rows(p) for p in list(self.node.dir.glob("app.db.kept-*"))], [[SMALL]])
        self.assert_continues([SMALL, FRAGMENTS], end + 1)
        self.node.kill()
        self.assert_continues([SMALL, FRAGMENTS, 1], end + 2)
        new = self.new_node(7)
        self.member("add", f"7=127.0.0.1:{new.port}")
        self.assert_equal_on([self.node, new])

    def test_an_intact_parcel_is_applied_and_a_damaged_one_is_kept(self):
        self.write(SMALL)
        saved = self.save()
        built, end = self.write(PARCEL), self.write(PARCEL + 1)
        wait_for("the history to have both", lambda: len(list(self.node.dir.rglob("*.parcel"))) == 2)
        self.stop_with(saved)
        # The history has them, as SERIAL-TIME-COMMITID.parcel.
        for path in sorted(self.node.dir.rglob("*.parcel"), key=os.path.getmtime):
            last = self.node.dir / "parcels" / f"{path.stem.split('-')[2]:0>16}-app"
            shutil.copy(path, last)
        damaged = bytearray(last.read_bytes())
        damaged[-100] ^= 1
        last.write_bytes(damaged)
        self.recover(partly(built, end))
        self.assert_continues([SMALL, PARCEL], end + 1)
        self.assertEqual([p.name for p in self.node.dir.glob("raft.recovered-*/*-app")], [last.name])

    def test_a_replica_is_found_by_its_checksum(self):
        built, end = self.lose_a_parcel()
        (self.node.dir / "app.db-pos").write_bytes(b"")
        self.recover(partly(built, end))
        self.assert_continues([SMALL, FRAGMENTS], end + 1)

    def test_the_new_txid_survives_a_reboot(self):
        built, end = self.lose_a_parcel()
        self.recover(partly(built, end))
        with open(self.node.dir / "app.db-pos", "r+b") as file:
            os.pwrite(file.fileno(), b"another boot id.", 8)
        self.assert_continues([SMALL, FRAGMENTS], end + 1)

    def test_the_token_finishes_an_incomplete_run_until_the_node_starts(self):
        built, end = self.lose_a_parcel()
        with harness.Client(self.node.db(), extension=False) as writer:
            writer.sql("BEGIN IMMEDIATE")
            token = self.recover("unknown", code=2)
        self.assertIn(partly(built, end), self.run_recover(token))
        self.run_recover(token)
        self.assert_continues([SMALL, FRAGMENTS], end + 1)
        self.node.kill()
        self.run_recover(token, code=2)

    def test_the_files_of_a_dropped_database_do_not_count_for_its_successor(self):
        self.write(*[SMALL] * 8)
        saved = self.save()
        self.cli("drop", "app", "--yes")
        built, end = self.write(7), self.write(PARCEL)
        self.stop_with(saved)
        self.recover(partly(built, end))
        self.assert_continues([7], end + 1)

    def test_an_unreadable_replica_is_built_from_a_complete_log(self):
        end = self.write(SMALL)
        self.stop_with({self.node.db(): b"no database" * 1000})
        self.recover(f"up to txid {end}\n")
        self.assert_continues([SMALL], end)

    def test_a_file_that_was_changed_offline_stays(self):
        end = self.write(SMALL)
        self.node.kill(signal.SIGTERM)
        with contextlib.closing(sqlite3.connect(self.node.db())) as c, c:
            c.execute("INSERT INTO t VALUES ('abc')")
        self.recover("its file as it is")
        self.assert_continues([SMALL, 3], end + 1)


class TestManifest(RecoverTest):
    env = {"FLOTILLA_SNAPSHOT_BYTES": "1M"}

    def compact(self):
        """Returns a txid. The log no longer has the transactions before this call."""
        return self.write(*[50_000] * 100)

    def test_it_continues_from_a_replica_behind_the_manifest(self):
        built = self.write(SMALL)
        saved = self.save()
        end = self.compact()
        self.stop_with(saved)
        self.recover(partly(built, end))
        self.assert_continues([SMALL], end + 1)

    def test_a_database_without_files_stops_no_other_and_can_be_restored(self):
        other = self.write(SMALL, database="other")
        end = self.compact()
        self.stop_with({})
        self.recover(f"nothing; MISSING: txid 1 to {end}.")
        backup = shutil.copy(self.node.db("other"), self.cluster.base / "best.db")
        self.node.start()
        self.assertEqual(self.write(SMALL, database="other"), other + 1)
        self.cli("restore", str(backup), "app", "--yes")
        self.write(1)
        self.assertEqual(rows(self.node.db()), [SMALL, 1])


if __name__ == "__main__":
    harness.main()
