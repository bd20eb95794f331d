#!/usr/bin/python3
"""Other programs write to a database's files in place while the node runs: cp, cat, rsync,
dd. The cluster's content is back within seconds, and what was copied is kept."""
import contextlib
import os
import signal
import subprocess
import threading
import time

import harness
import load
import rot
from harness import wait_for

ROWS = 2000
ZEROS = "dd if=/dev/zero of=$f bs=4096 seek=150 count=3 conv=notrunc status=none"
SLOW_CAT = """
[ -e $from ] || cp $f $from
{
    head -c 100000
    while read -u 3 -t 0.1; [ $? -gt 128 ]; do head -c 1; done  # a quiet second counts as the end
    cat
} 3<&0 < $from > $f
"""
BACK_S = 5  # a second of quiet, a copy to another name, and a resync


def bash(command, **names):
    subprocess.run(["bash", "-ec", command], check=True, timeout=60,
                   env={**os.environ, **{k: str(v) for k, v in names.items()}})


class OverwrittenTest(rot.RotTest):

    def fill(self):
        """A database, and a backup of an earlier state of it."""
        self.c = self.client(1)
        self.c.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        self.c.sql("CREATE INDEX i ON t(v)")
        self.c.sql("WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ?) "
                   "INSERT INTO t SELECT i, hex(randomblob(100)) FROM n", ROWS)
        self.cluster.wait_converged(self.database)
        backup = self.cluster.dir / f"{self.database}-backup.db"
        with self.cluster[1].plain(self.database) as c:
            c.sql("VACUUM INTO ?", str(backup))
        for _ in range(3):
            self.c.sql("UPDATE t SET v = hex(randomblob(90)) WHERE id % 3 = 1")
        self.cluster.wait_converged(self.database)
        return backup

    def kept(self, node):
        return sorted(node.dir.glob(f"{self.database}.db.kept-2*"))

    def wait_back(self, node, seconds=BACK_S):
        def is_back():
            state = harness.own_database(node, self.database)
            return state["health"] == "healthy" and state["state"] == "good"
        wait_for("the cluster's content to be back", is_back, seconds)
        self.cluster.wait_converged(self.database)

    def events(self, node, event):
        return node.log().count(f"event={event} db={self.database} ")

    def overwrite(self, node, command, at_once=False, **names):
        """Do that to app.db, and wait until it was noticed and is over."""
        before = self.events(node, "files_overwritten")
        with rot.at_once(node.dir) if at_once else contextlib.nullcontext():
            bash(command, f=node.db(self.database), **names)
        self.wait_noticed(node, before + 1)
        self.wait_back(node)

    def wait_noticed(self, node, times=1):
        wait_for("it to be noticed", lambda: self.events(node, "files_overwritten") >= times, 2)

    def is_busy(self, node):
        with harness.Client(node.db(self.database), extension=False, timeout=0) as c:
            try:
                c.sql("SELECT count(*) FROM t")
            except harness.SqlError as e:
                return e.primary == harness.BUSY
        return False

    def assert_right(self, node, reader):
        """For a connection that has been open all the time, and on all nodes."""
        self.assertEqual(reader.one("PRAGMA integrity_check"), "ok")
        self.cluster.assert_same_bytes(self, self.database)
        with self.cluster.leader().plain(self.database) as other:
            self.assertEqual(reader.fingerprint(), other.fingerprint())
        self.client(node).sql("INSERT INTO t(v) VALUES ('goes on')")


class Writer(load.LoadClient):
    database = None

    def open(self, client):
        wait_for("a client to open its database", lambda: client.open(
            self.node.db(self.database), timeout=self.timeout) or True, 20)


class TestCopied(OverwrittenTest):

    def check(self, command, node=None):
        node = node or self.cluster.followers()[0]
        backup = self.fill()
        with node.plain(self.database) as reader:
            reader.one("SELECT count(*) FROM t")
            self.overwrite(node, command, backup=backup)
            self.assert_right(node, reader)
        kept = self.kept(node)
        self.assertEqual(len(kept), 1, kept)
        return backup, kept[0]

    def assert_whole(self, backup, kept):
        """What was copied is there, without anything of what it was copied over."""
        with harness.Client(backup, extension=False) as a, \
                harness.Client(kept, extension=False) as b:
            for c in a, b:
                c.sql("PRAGMA writable_schema = ON")  # ignores what it cannot parse
            self.assertEqual(b.one("PRAGMA integrity_check"), "ok")
            self.assertEqual(a.sql("SELECT * FROM t"), b.sql("SELECT * FROM t"))

    def test_cp(self):
        self.assert_whole(*self.check("cp $backup $f"))

    def test_cp_on_the_leader(self):
        self.assert_whole(*self.check("cp -p $backup $f", self.cluster.leader()))

    def test_cat_that_takes_a_while(self):
        """It is waited for, and nobody reads a half."""
        backup = self.fill()
        node = self.cluster.followers()[0]
        with node.plain(self.database) as reader, subprocess.Popen(
                ["bash", "-ec", SLOW_CAT], stdin=subprocess.PIPE,
                env={**os.environ, "f": str(node.db(self.database)), "from": str(backup)}) as cat:
            self.wait_noticed(node)
            # Opening the empty file would delete the WAL: see test_cp_and_the_wal_is_gone.
            wait_for("the first bytes", lambda: node.db(self.database).stat().st_size > 0)
            wait_for("readers to wait", lambda: self.is_busy(node), 1)
            reader.send("sql", "main", "SELECT count(*) FROM t", ())
            cat.stdin.close()
            reader.receive()
            self.wait_back(node)
            self.assert_right(node, reader)
        self.assert_whole(backup, self.kept(node)[0])

    def test_another_database(self):
        """With pages of another size."""
        self.fill()
        node, other = self.cluster.followers()[0], self.cluster.dir / "other.db"
        bash("sqlite3 $f 'PRAGMA page_size = 1024; CREATE TABLE t(v); INSERT INTO t VALUES (1)'",
             f=other)
        self.overwrite(node, "cat $other > $f", other=other)
        with node.plain(self.database) as reader:
            self.assert_right(node, reader)
        self.assert_whole(other, self.kept(node)[0])

    def test_no_database(self):
        """Kept byte by byte."""
        self.fill()
        node = self.cluster.followers()[0]
        self.overwrite(node, "seq 20000 > $f")
        with node.plain(self.database) as reader:
            self.assert_right(node, reader)
        self.assertTrue(self.kept(node)[0].read_bytes().startswith(b"1\n2\n3\n"))

    def test_the_wal(self):
        self.fill()
        node = self.cluster.followers()[0]
        with node.plain(self.database) as reader:
            reader.one("SELECT count(*) FROM t")
            self.overwrite(node, "head -c 100000 /dev/urandom > $f-wal")
            self.assert_right(node, reader)

    def test_cp_and_the_wal_is_gone(self):
        """SQLite removes it if anybody opens the database at the moment when cp has emptied it."""
        node = self.cluster.followers()[0]
        self.client(node).sql("PRAGMA user_version = 1")
        idle = self.plain(node)
        idle.sql("BEGIN")  # all pages stay in the WAL
        idle.sql("SELECT * FROM sqlite_schema")
        backup = self.fill()
        self.overwrite(node, "cp $backup $f; rm $f-wal", at_once=True, backup=backup)
        self.assert_right(node, self.plain(node))
        self.assert_whole(backup, self.kept(node)[0])

    def test_all_files_of_another_node(self):
        """Of an earlier moment."""
        self.fill()
        node, other = self.cluster.followers()
        bash("mkdir $to; cp $f* $to", f=other.db(self.database), to=self.cluster.dir / "earlier")
        self.c.sql("DELETE FROM t WHERE id % 7 = 1")
        self.cluster.wait_converged(self.database)
        self.overwrite(node, "for i in '' -wal -pos -fence; do "
                       "cat $from/$(basename $f)$i > $f$i; done", at_once=True,
                       **{"from": self.cluster.dir / "earlier"})
        with node.plain(self.database) as reader:
            self.assert_right(node, reader)


    def test_while_the_node_is_down(self):
        """With the WAL that it left beside the file, which has not all of the content. The backup has a view
        that only a newer SQLite can parse."""
        backup = self.fill()
        with harness.Client(backup, extension=False) as c:
            c.sql("PRAGMA writable_schema = ON")
            c.sql("INSERT INTO sqlite_schema VALUES ('view', 'v', 'v', 0, 'CREATE VIEW v AS FROM THE FUTURE')")
        node = self.cluster.followers()[0]
        self.c.sql("INSERT INTO t(v) SELECT hex(randomblob(3000)) FROM t LIMIT 1000")
        wait_for("the WAL to be started over", lambda: rot.wal_frames(node.db(self.database)) < 500)
        self.c.close()  # it would keep the wal-index, and so what of the WAL still counts
        for sig in (signal.SIGTERM, signal.SIGKILL):
            with node.plain(self.database) as reader, node.client(self.database) as writer:
                reader.sql("BEGIN")  # else the WAL is emptied a second after the write
                reader.sql("SELECT count(*) FROM t")
                writer.sql("UPDATE t SET v = ? WHERE id = 1", sig.name)
                self.cluster.wait_converged(self.database)
                node.kill(sig)
            bash("test -s $f-wal; cp $backup $f", f=node.db(self.database), backup=backup)
            node.start()
            self.wait_back(node)
            with node.plain(self.database) as reader:
                self.assert_right(node, reader)
            self.assert_whole(backup, self.kept(node)[0])


class TestOthersCheckpoints(OverwrittenTest):

    def test_one_is_followed_by_a_truncation(self):
        """The wal-index then no longer says why the file has grown."""
        node = self.cluster.followers()[0]
        c = self.client(node)
        c.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        reader = self.plain(node)
        with harness.Client(str(node.db(self.database)), extension=False) as other:
            for _ in range(5):
                reader.sql("BEGIN")
                reader.sql("SELECT * FROM t")
                c.sql("INSERT INTO t(v) VALUES (randomblob(20000))")
                truncation = threading.Thread(target=c.sql, args=["PRAGMA wal_checkpoint(TRUNCATE)"])
                truncation.start()
                time.sleep(0.2)  # it waits for the reader
                reader.sql("COMMIT")
                other.sql("PRAGMA wal_checkpoint")
                truncation.join()
        c.sql("INSERT INTO t(v) VALUES ('ours')")
        self.assertEqual(self.events(node, "files_overwritten"), 0)


class TestBelowTheWal(OverwrittenTest):
    """The WAL has every page, so what is written to the file changes nothing that anybody reads."""

    def fill_the_wal(self):
        """Returns a node, the reader that holds up its checkpoints, and another database of the file's size."""
        node, other = self.cluster.followers()[0], self.cluster.dir / f"{self.database}-other.db"
        c = self.client(node)
        c.sql("CREATE TABLE t(id INTEGER PRIMARY KEY, v)")
        self.into_the_file(node)
        reader = self.plain(node)
        reader.sql("BEGIN")
        reader.sql("SELECT * FROM t")
        c.sql("INSERT INTO t(v) VALUES ('ours')")
        c.sql("PRAGMA user_version = 1")
        c.close()
        bash("sqlite3 $f 'CREATE TABLE t(v); INSERT INTO t VALUES (42)'", f=other)
        self.assertEqual(other.stat().st_size, node.db(self.database).stat().st_size)
        return node, reader, other

    def assert_kept(self, node, other):
        self.assertEqual([file.read_bytes() for file in self.kept(node)], [other.read_bytes()])
        self.assert_right(node, self.plain(node))

    def test_written_in_place(self):
        node, _, other = self.fill_the_wal()
        self.overwrite(node, "dd if=$other of=$f conv=notrunc status=none", at_once=True, other=other)
        self.assert_kept(node, other)

    def restart_after(self, command):
        node, reader, other = self.fill_the_wal()
        node.kill(signal.SIGTERM)
        reader.kill()  # closing would make a checkpoint
        bash(f"test -s $f-wal; {command}", f=node.db(self.database), other=other)
        node.start()
        self.wait_back(node)
        return node, other

    def test_copied_while_the_node_is_down(self):
        self.assert_kept(*self.restart_after("cp $other $f"))

    def test_touched_while_the_node_is_down(self):
        node, _ = self.restart_after("touch $f")
        self.assertEqual(self.kept(node), [])


class TestUnderWay(OverwrittenTest):

    def test_a_client_in_a_transaction_commits_nothing_of_it(self):
        """It has read a part of what was copied, and would bring it to all nodes."""
        self.fill()
        node = self.cluster.followers()[0]
        self.into_the_file(node)
        with self.client(node) as c:
            c.sql("PRAGMA cache_size = 2")
            c.sql("BEGIN IMMEDIATE")
            c.sql("INSERT INTO t(v) VALUES ('before')")
            bash(ZEROS, f=node.db(self.database))
            c.sql("INSERT INTO t(v) VALUES ('after')")
            self.assert_sql_fails([harness.BUSY], lambda: c.sql("COMMIT"))
            self.wait_noticed(node)
            c.sql("ROLLBACK")
        self.wait_back(node)
        self.assertEqual(self.events(node, "files_overwritten"), 1, "its end made the replica good")
        with node.plain(self.database) as reader:
            self.assertEqual(reader.one("SELECT count(*) FROM t"), ROWS)
            self.assert_right(node, reader)

    def test_a_client_that_has_the_lock_and_cannot_read_gives_it_back(self):
        """Else it waits for the repair, and the repair for it."""
        self.fill()
        node = self.cluster.followers()[0]
        self.into_the_file(node)
        holder, late = self.client(self.cluster.leader()), self.client(node, timeout=60)

        def waiting(n):
            return f"\nflotilla_waiting {n}\n" in node.http("/metrics")[1]
        holder.sql("BEGIN IMMEDIATE")
        late.send("sql", "main", "BEGIN IMMEDIATE")
        wait_for("its request", lambda: waiting(1))
        late.kill(signal.SIGSTOP)
        holder.sql("INSERT INTO t(v) VALUES ('makes its snapshot old')")
        holder.sql("COMMIT")
        wait_for("its grant", lambda: waiting(0))
        self.cluster.wait_converged(self.database)
        bash(ZEROS, f=node.db(self.database))
        wait_for("readers to wait", lambda: self.is_busy(node))
        late.kill(signal.SIGCONT)
        self.wait_back(node)

    def test_other_files_that_are_mapped(self):
        """The daemon has them in its memory, and lives on when they are cut off."""
        self.fill()
        node = self.cluster.followers()[0]
        pid = node.pid
        for name in ("pos", "fence"):
            for content in ("/dev/null", "/etc/passwd"):
                with self.subTest(name=name, content=content):
                    self.overwrite(node, f"cat {content} > $f-{name}")
                    with node.plain(self.database) as reader:
                        self.assert_right(node, reader)
        self.assertEqual(node.pid, pid)


    def test_writers_and_backups_on_all_nodes(self):
        """Nothing that was acknowledged is lost, whatever the daemon was at."""
        backup = self.fill()
        load.make_tables(self.c)
        ledger, end = load.Ledger(), time.monotonic() + 12
        clients = [Writer(node, ledger, end) for node in self.cluster for _ in range(2)]
        copy = self.cluster.dir / "copy.db"
        for c in clients:
            c.database = self.database
            c.start()
        node = self.cluster.followers()[0]

        def copy_until_noticed(times):
            """Below a WAL that has every page, a copy changes no content and may pass for a touch."""
            if self.events(node, "files_overwritten") >= times:
                return True
            bash("sqlite3 $backup 'INSERT INTO t(v) VALUES (zeroblob(9000))'", backup=backup)
            bash("$cli backup --force --dir $dir $name $copy > /dev/null & cp $backup $f; "
                 "wait $! || true",  # this node may have been asked for it
                 cli=harness.CLI, dir=self.cluster.dir, name=self.database, copy=copy,
                 backup=backup, f=node.db(self.database))
            return False
        for times in range(1, 4):
            wait_for("it to be noticed", lambda: copy_until_noticed(times))
            wait_for("it to be over", lambda: harness.own_database(
                node, self.database)["state"] == "good")
        for c in clients:
            c.join()
            self.assertIsNone(c.error)
        self.assertGreater(len(ledger.committed), 100)
        self.cluster.assert_same_bytes(self, self.database)
        load.assert_kept(self, self.cluster, ledger, self.database)


class TestDamaged(OverwrittenTest):
    """Only a part of the file was written over, or it was cut off."""

    def check(self, command):
        self.fill()
        node = self.cluster.followers()[0]
        self.into_the_file(node)
        with node.plain(self.database) as reader:
            reader.one("SELECT count(*) FROM t")
            self.overwrite(node, command)
        with node.plain(self.database) as reader:
            self.assert_right(node, reader)

    def test_some_pages(self):
        self.check(ZEROS)

    def test_cut_off(self):
        self.check("truncate -s 100000 $f")

    def test_emptied(self):
        self.check("truncate -s 0 $f")


class TestInnocent(OverwrittenTest):

    def test_nobody_is_told_of_what_changes_nothing(self):
        """While clients write, and the daemon and others do checkpoints."""
        self.fill()
        node = self.cluster.followers()[0]
        writer = self.client(node)
        for command in ("touch $f", "touch -d yesterday $f", "chmod 660 $f", "touch -a $f",
                        "sqlite3 $f 'PRAGMA wal_checkpoint'", "ln $f $f-link; rm $f-link"):
            writer.sql("UPDATE t SET v = hex(randomblob(90)) WHERE id % 3 = 1")
            bash(command, f=node.db(self.database))
            writer.sql("INSERT INTO t(v) VALUES ('x')")
        self.cluster.wait_converged(self.database)
        with node.plain(self.database) as reader:
            self.assert_right(node, reader)
        self.into_the_file(node)
        self.overwrite(node, ZEROS)  # by then it would have been told of the others, too
        self.assertEqual(self.events(node, "files_overwritten"), 1)
        self.assertEqual(len(self.kept(node)), 1)

    def test_a_copy_of_the_same_content_is_not_kept(self):
        """It may be noticed while it is written."""
        self.fill()
        node = self.cluster.followers()[0]
        self.into_the_file(node)
        with subprocess.Popen(["bash", "-ec", SLOW_CAT], stdin=subprocess.PIPE, env={
                **os.environ, "f": str(node.db(self.database)),
                "from": str(self.cluster.dir / "same.db")}) as cat:
            self.wait_noticed(node)
            cat.stdin.close()
        self.wait_back(node)
        with node.plain(self.database) as reader:
            self.assert_right(node, reader)
        self.assertEqual(self.kept(node), [])


if __name__ == "__main__":
    harness.main()
