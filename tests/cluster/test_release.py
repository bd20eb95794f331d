#!/usr/bin/python3
"""From the releases that are out there to this one, and from the first of them to encryption, node
by node and under load: the released programs are built from git, and no operation of their clients
fails. And every name that a program could use with a release is still there."""
import itertools
import re
import subprocess
import unittest
from unittest import mock

import harness
import suite
from consumer import events
from leases import INSERT, Runners
from releases import FIRST, FOURTH, SECOND, THIRD, released
from rollout import Rollout
from test_any_name import CANTOPEN, NAMES, Files, make_plain
from test_archive import ArchiveTest
from test_limits import insert_megabytes
from test_rewind import backup
from test_security import install
from test_tokens import TokenTest
from test_upgrade import UpgradeTest
from test_verdict import wait_verdict


@suite.release
class ReleasedTest(UpgradeTest):
    """Nodes stay upgraded for the rest of a class: a test that needs old ones has its own."""
    commit = FIRST
    env = {}

    @classmethod
    def setUpClass(cls):
        cls.env = {**cls.env, "FLOTILLAD": str(released(cls.commit) / "daemon" / "flotillad")}
        super().setUpClass()

    def setUp(self):
        super().setUp()
        current = harness.EXTENSION
        harness.EXTENSION = released(self.commit) / "ext" / "flotilla.so"
        self.addCleanup(setattr, harness, "EXTENSION", current)
        self.current_extension = current


class TestFromTheRelease(ReleasedTest):
    def encrypt(self):
        """Each node gets a certificate, and then nobody is spoken to without."""
        for node in self.cluster:
            install(self, node, self.cluster.dir / "authority.pem")
        done = self.cluster.cli("cert", "require")
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_a_rolling_restart_fails_no_operation_and_keeps_all(self):
        for node in self.cluster:
            (node.dir / "flotilla.pem").unlink()  # the released command makes none
        load = Rollout(self, self.cluster, self.database)
        load.start()
        for node in [*self.cluster.followers(), self.cluster.leader()]:
            self.change(node, harness.DAEMON)
            self.cluster.leader()
            wait_verdict(node, "work", 1)  # by what the old ones report
        self.encrypt()
        load.stop()
        harness.figure(f"from {self.commit}: {load.figures()}")
        load.assert_nobody_noticed()
        harness.EXTENSION = self.current_extension
        for node in self.cluster:
            new = self.client(node)
            new.sql("INSERT INTO t VALUES ('new', ?)", node.id)
        self.client(1, "another").sql("CREATE TABLE t(a)")
        self.cluster.assert_same_bytes(self, self.database)
        self.there_is_no_way_back(self.cluster[1])

    def test_old_and_new_clients_of_a_node_take_turns(self):
        for node in self.cluster:
            self.change(node, harness.DAEMON)
        leader = self.cluster.leader()
        clients = [self.client(leader, timeout=20.0) for _ in range(2)]
        clients[0].sql("CREATE TABLE counter(n)")
        clients[0].sql("INSERT INTO counter VALUES (0)")
        harness.EXTENSION = self.current_extension
        clients += [self.client(leader, timeout=20.0) for _ in range(3)]
        for c in clients:
            c.send("repeat", "main", "UPDATE counter SET n = n + 1", 200)
        for c in clients:
            c.receive(60)
        self.assertEqual(clients[0].one("SELECT n FROM counter"), 200 * len(clients))
        self.cluster.assert_same_bytes(self, self.database)

    def there_is_no_way_back(self, node):
        """The released daemon would begin with an empty log."""
        node.kill()
        before = sorted((f.name, f.stat().st_mtime_ns) for f in (node.dir / "raft").iterdir())
        done = subprocess.run([self.env["FLOTILLAD"], *node.argv[1:]], capture_output=True, text=True,
                              timeout=30 * harness.SLOWNESS, env=harness.child_environment())
        self.assertEqual(done.returncode, 2, done.stderr)
        self.assertIn("metadata1: bad format version 2", done.stderr)
        self.assertEqual(before, sorted((f.name, f.stat().st_mtime_ns)
                                        for f in (node.dir / "raft").iterdir()))
        node.start()
        self.cluster.assert_same_bytes(self, self.database)


class TestFromTheSecond(ReleasedTest):
    commit = SECOND

    def test_a_rolling_restart_fails_no_operation_and_keeps_all(self):
        """Also while the new nodes follow an old one, and while they lead one."""
        load = Rollout(self, self.cluster, self.database)
        load.start()
        for node in [*self.cluster.followers(), self.cluster.leader()]:
            self.change(node, harness.DAEMON)
            self.cluster.leader()
        load.stop()
        harness.figure(f"from {self.commit}: {load.figures()}")
        load.assert_nobody_noticed()
        harness.EXTENSION = self.current_extension
        for node in self.cluster:
            self.client(node).sql("INSERT INTO t VALUES ('new', ?)", node.id)
        self.cluster.assert_same_bytes(self, self.database)


class TestFromTheThird(TestFromTheSecond):
    commit = THIRD


class JoinedCluster(harness.Cluster):
    """Made by `init` and `join` of the fourth release, the first to have them."""

    def start_all(self):
        command = ["init"]
        for node in self:
            with programs_of(released(FOURTH)):
                output(self, *command, "--dir", node.dir, "--address", f"{node.host}:{node.port}")
                command = ["join", output(self, "invite", "--dir", node.dir).strip()]


class TestFromTheFourth(Runners, ReleasedTest, TokenTest):
    commit = FOURTH
    env = harness.PATIENT
    cluster_type, by_hand = JoinedCluster, True

    def old_cli(self, *arguments):
        with programs_of(released(FOURTH)):
            return output(self.cluster, *arguments, "--dir", self.cluster[1].dir).strip()

    def start_singleton(self):
        """The release's runner on every node. Returns the instance that has the lease."""
        self.runs = {}
        for node in self.cluster:
            self.start_runner(node, [], before=[released(FOURTH) / "cli" / "flotilla", "run",
                                                "--singleton=job", "--dir", node.dir, "--"])
        return self.running(ignores=False)[1]

    def write_large_between(self, *nodes):
        """Each one leads while the other writes."""
        for leader, writer in itertools.permutations(nodes):
            self.cluster.make_lead(leader)
            with self.client(writer, timeout=30.0) as c:
                c.sql("REPLACE INTO large(rowid, b) VALUES (1, randomblob(5 << 20))")
            self.cluster.wait_caught_up(self.database)

    def assert_tokens_hold(self, tokens, node):
        def ask(name, database):
            return self.ask(tokens[name], f"/_db/{database}/sql", "POST", {"sql": "SELECT 1"}, node.id)
        self.ok(ask("kept", self.database))
        self.assertEqual(ask("kept", "another")[0], 403)
        self.assert_error(ask("revoked", self.database), "token_revoked")

    def test_a_rolling_restart_fails_no_operation_and_keeps_lease_cursor_and_tokens(self):
        load = Rollout(self, self.cluster, self.database)
        tokens = {name: self.old_cli("token", "read", name, "--database", self.database)
                  for name in ("kept", "revoked")}
        self.old_cli("token", "revoke", "revoked", "--timeout", "60")
        job = self.start_singleton()
        for sql in ".timeout 30000", "CREATE TABLE large(b)", "CREATE TABLE job AS SELECT 'read' step":
            job.do(sql)
        txid, _ = self.cluster.wait_converged(self.database)
        *_, last_read = events(self.cluster[1], self.database, f"from={int(txid) - 1}&to={txid}")
        job.do("INSERT INTO job VALUES (0)")

        load.start()
        for node in self.cluster:
            self.change(node, harness.DAEMON)
            self.cluster.wait_caught_up(self.database)
            if node.id < 3:
                self.write_large_between(node, self.cluster[3])
            job.do(f"INSERT INTO job VALUES ({node.id})")
            self.assert_tokens_hold(tokens, node)
        load.stop()
        harness.figure(f"from {self.commit}: {load.figures()}")
        load.assert_nobody_noticed()

        self.assertEqual(job.pid(), job.program)
        self.assertFalse([node.id for node, p in self.runs.items() if p.has_answer(0)], "a second instance")
        harness.EXTENSION = self.current_extension
        for node in self.cluster:
            resumed = events(node, self.database, f"from={last_read['cursor']}&to=now&table=job")
            self.assertEqual([c["after"]["step"] for e in resumed for c in e["changes"]], [0, 1, 2, 3])
            self.client(node, timeout=30.0).sql("INSERT INTO t VALUES ('new', ?)", node.id)
        self.cluster.assert_same_bytes(self, self.database)


class TestChecksBesideTheFourth(Runners, ReleasedTest):
    commit = FOURTH
    env = harness.PATIENT

    def test_old_daemons_follow_a_check_and_an_old_runner_can_be_stopped(self):
        home, other, ok = self.cluster[1], self.cluster[2], self.cluster.base / "ok"

        def wait_state(state, code):
            harness.wait_for(state, lambda: self.cluster[3].http("/status")[1]["programs"][0]["state"] == state and
                             home.http("/readyz?program=job")[0] == code, 30)

        self.runs = {}
        self.start_runner(home, ["--singleton=job", "--check", f"cat {ok}", "--check-timeout=100"])
        _, job = self.running(ignores=False)
        for upgraded in home, other, self.cluster[3]:
            self.cluster.make_lead(other)
            wait_state("stopping", 503)
            ok.touch()
            wait_state("running", 200)
            ok.unlink()
            self.assertIn("older release", self.cluster.cli("program", "stop", "job").stderr)
            self.change(upgraded, harness.DAEMON)
            self.cluster.wait_healthy()
        wait_state("failing", 503)
        self.assertEqual(job.pid(), job.program)

        self.runs.pop(home).close()
        self.start_runner(home, [], before=[released(FOURTH) / "cli" / "flotilla", "run", "--singleton=job",
                                            "--dir", home.dir, "--"])
        _, job = self.running(ignores=False)
        for verb in "stop", "start":
            done = self.cluster.cli("program", verb, "job")
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertTrue(harness.has_ended(job.program))


class TestRunnersOfTheThird(Runners, ReleasedTest):
    commit = THIRD
    env = harness.PATIENT

    def test_where_leads_moves_between_old_and_new_runners_and_daemons(self):
        """A singleton starts once all daemons are new."""
        def move_to(node):
            self.cluster.make_lead(node)
            started, p = self.running(ignores=False)
            self.assertIs(started, node)
            p.do(INSERT)
            for last in instances[-1:]:
                self.assertTrue(harness.has_ended(last.program))
                last.send(".pid")
            instances.append(p)

        first, (old, third) = self.cluster.leader(), self.cluster.followers()
        options, instances, self.runs = ["--where-leads", "--grace=1"], [], {}
        self.make_table()
        self.start_runner(old, [], before=[released(THIRD) / "cli" / "flotilla", "run", *options, "--dir", old.dir, "--"])
        for node in first, third:
            self.start_runner(node, options)
        singleton = self.start(options=["--singleton=new", "--dir", third.dir])
        move_to(first)
        harness.wait_for("the reason", lambda: "older release" in singleton.stderr())
        for node in old, third:
            self.change(node, harness.DAEMON)
        move_to(third)
        self.assertNotIn("starting", singleton.stderr())
        self.change(first, harness.DAEMON)
        singleton.pid()
        move_to(old)
        harness.wait_for("status to miss no program", lambda: self.cluster.cli("status").returncode == 0)
        move_to(first)
        self.assertRegex(first.log(), r"program_lease_granted.*program-static@leader")


class TestScriptsOnTheSecond(ReleasedTest):
    commit = SECOND

    def script(self, program, text):
        done = subprocess.run([program, "sql", self.database, "--dir", self.cluster.dir, "-o", "csv"],
                              input=text, capture_output=True, text=True, timeout=60 * harness.SLOWNESS,
                              env=harness.child_environment())
        return done.returncode, done.stdout + done.stderr

    def test_each_command_runs_scripts_on_the_other_nodes_or_says_why_not(self):
        self.client(1).sql("CREATE TABLE t(id INTEGER PRIMARY KEY)")
        self.cluster.wait_converged(self.database)
        both = "INSERT INTO t VALUES (41); INSERT INTO t VALUES (last_insert_rowid() + 1);"
        whole = f"PRAGMA foreign_keys=OFF; DELETE FROM t; BEGIN; {both} COMMIT; SELECT id FROM t;"
        self.assertEqual(self.script(harness.CLI, whole), (0, "id\n41\n42\n"))
        self.assertEqual(self.script(harness.CLI, "BEGIN; DELETE FROM t; nonsense; COMMIT;")[0], 1)
        self.script(harness.CLI, "BEGIN; CREATE TEMP TABLE t(x); COMMIT; DELETE FROM t;")
        self.assertEqual(self.script(harness.CLI, "SELECT id FROM t;"), (0, "id\n41\n42\n"))
        self.assertIn("older release", self.script(harness.CLI, f"DELETE FROM t; {both}")[1])
        if self.commit != SECOND:
            (self.cluster.base / "a.csv").write_text("a\n1\n")
            self.assertEqual(self.script(harness.CLI, f".import {self.cluster.base}/a.csv u\nSELECT * FROM u"),
                             (0, "a\n1\n"))
        for node in self.cluster:
            self.change(node, harness.DAEMON)
        self.assertEqual(self.script(released(self.commit) / "cli" / "flotilla", whole), (0, "id\n41\n42\n"))


class TestScriptsOnTheThird(TestScriptsOnTheSecond):
    commit = THIRD


class TestPastOfTheThird(ArchiveTest, ReleasedTest):
    commit = THIRD

    def test_its_history_and_archive_are_restored_and_continued(self):
        moments = {}
        def write(sql):
            with self.client(1, timeout=30.0) as c:
                c.sql(sql)
            self.cluster.wait_converged(self.database)
            self.wait_sent()
            moments.update([backup(self.cluster[1], self.database)])
        write("CREATE TABLE t AS SELECT 'old' x")
        for node in self.cluster:
            write("INSERT INTO t VALUES (randomblob(9000))")
            self.change(node, harness.DAEMON)
        write("DELETE FROM t")
        sources = [("--from", self.place.url), *(("--node", node.id) for node in self.cluster)]
        for number, (txid, source) in enumerate(itertools.product(moments, sources)):
            name = f"restored{number}"
            self.run_cli("restore", self.database, *source, "--at", txid, "--as", name)
            self.cluster.wait_converged(name)
            self.assertTrue(backup(self.cluster[1], name)[1] == moments[txid], f"{txid} {source}")
        self.assertFalse(self.place.files(f"{self.database}.db~2", 9), "the archive has started over")


class TestPastOfTheFourth(TestPastOfTheThird):
    commit = FOURTH


class TestFoldersOfTheThird(Files, ArchiveTest, ReleasedTest):
    commit = THIRD

    def folders(self):
        histories = [node.dir / "flotilla.history" / "databases" for node in self.cluster]
        return {folder.name for place in (self.place.root, *histories) for folder in place.glob("*%*")}

    def test_names_with_folders_keep_their_rows_their_history_and_their_archive(self):
        """They are written on every node before and after each step of the upgrade."""
        names, rows = [name for name in NAMES if "/" in name and len(name) < 100], [0]
        for name in names:
            self.make(self.cluster[1], name, 0)
            self.everywhere(name, rows)
        first = {name: self.cluster.wait_converged(name)[0] for name in names}
        for name in names:  # the first copy may be older, and only the end of a file can be restored
            folder = self.place.root / name.replace("/", "%2F")
            harness.wait_for(f"{name} to be archived", lambda: self.place.files(folder.name, 9) and
                             list(folder.rglob(f"*-{int(first[name]):016x}.ltx")), 30)

        def write_on_each_node():
            for node in self.cluster:
                rows.append(len(rows))
                for name in names:
                    with harness.Client(node.dir / name, timeout=30.0) as c:
                        c.sql("INSERT INTO t VALUES (?)", rows[-1])

        write_on_each_node()
        folders = self.folders()
        for upgraded in self.cluster:
            self.change(upgraded, harness.DAEMON)
            write_on_each_node()
        for name in names:
            self.everywhere(name, rows)
        self.wait_sent()
        # A node that did not find its folders would fill new ones from raft's log.
        self.assertEqual(self.folders(), folders)
        for number, name in enumerate(names):
            for i, (source, expected) in enumerate([(("--at", first[name]), [0]),
                                                    (("--from", self.place.url, "--at", first[name]), [0]),
                                                    (("--from", self.place.url), rows)]):
                copy = f"restored/{number}/{i}.db"
                self.run_cli("restore", name, *source, "--as", copy)
                self.everywhere(copy, expected)
        self.run_cli("verify", "--pages")


class TestCheckpointsOfTheFirst(ReleasedTest):
    def test_a_new_client_asks_an_old_daemon_for_none(self):
        harness.EXTENSION = self.current_extension
        for sql in "CREATE TABLE t(x)", "INSERT INTO t VALUES (1)", "SELECT * FROM t":
            with self.client(1) as c:
                c.sql(sql)
                self.assertEqual(c.one("PRAGMA wal_checkpoint(TRUNCATE)"), 1)
        self.assertNotIn("client_protocol", self.cluster[1].log())


class TestSnapshotsOfTheSecond(ReleasedTest):
    commit = SECOND

    def test_a_snapshot_of_each_is_understood_by_the_other(self):
        """The newest node is down until the others' logs begin behind what it has."""
        late, *others = self.cluster
        for old, new in ((late, others[0]), (others[1], late)):
            writer = self.client(others[0], timeout=30.0)
            writer.sql("CREATE TABLE IF NOT EXISTS t(b)")
            self.cluster.wait_converged(self.database)
            old.kill()
            self.change(new, harness.DAEMON)
            self.cluster.make_lead(new)
            insert_megabytes(writer, 10)
            old.start()
            self.cluster.wait_healthy()
            self.cluster.assert_same_bytes(self, self.database)


class TestBesideTheFirst(ReleasedTest):
    env = harness.PATIENT

    def test_old_and_new_make_databases(self):
        """Each extension on each daemon, under each leader, while a second writer waits."""
        old, new, _ = self.cluster
        self.change(new, harness.DAEMON)
        self.assert_knows_versions(new)
        extensions = (harness.EXTENSION, self.current_extension)
        cases = itertools.product((old, new), ((old, new), (new, old)), extensions, extensions)
        for number, (leader, nodes, *loaded) in enumerate(cases):
            self.cluster.make_lead(leader)
            name, clients = f"new{number}", []
            for node, harness.EXTENSION in zip(nodes, loaded):
                clients.append(self.client(node, name, timeout=30.0))
            first, second = clients
            first.sql("BEGIN IMMEDIATE")
            first.sql("CREATE TABLE t(n)")
            second.send("sql", "main", "CREATE TABLE u(n)")
            self.assertTrue(second.waiting(0.1))
            first.sql("COMMIT")
            second.receive()
            self.assertEqual(second.one("SELECT count(*) FROM sqlite_schema"), 2)
            self.cluster.wait_converged(name)


class TestBesideTheSecond(TestBesideTheFirst):
    commit = SECOND


class TestBesideTheThird(TestBesideTheFirst):
    commit = THIRD


class TestBesideTheFourth(TestBesideTheFirst):
    commit = FOURTH


class TestPathsBesideTheFirst(Files, ReleasedTest):
    def assert_path_refused(self, node):
        status, answer = node.http("/_db/b.sqlite3", "PUT")
        self.assertEqual((status, answer["error"]["code"]), (409, "older_member"))
        self.assert_sql_fails([CANTOPEN], lambda: self.make(node, "b.sqlite3", 2))

    def test_a_name_that_is_a_path_is_made_only_when_all_nodes_know_them(self):
        harness.EXTENSION = self.current_extension
        *new, old = self.cluster
        for node in new:
            self.change(node, harness.DAEMON)
        make_plain(new[0].dir / "found/a.sqlite3", 1)
        for leader in new[0], old:
            self.cluster.make_lead(leader)
            self.assert_path_refused(new[1])
        for node in new[0], old:  # without a leader the answer is the same
            node.kill()
        harness.wait_for("the leader to be missed", lambda: not new[1].ready())
        self.assert_path_refused(new[1])
        self.revive()
        self.assertEqual(new[1].http("/_db/plain", "PUT")[0], 201)
        harness.wait_for("the file to be shown", lambda: any(
            "older release" in f["state"] for f in new[0].http("/status")[1]["files"]))
        self.change(old, harness.DAEMON)
        self.everywhere("found/a.sqlite3", [1])
        self.make(new[1], "b.sqlite3", 2)
        self.everywhere("b.sqlite3", [2])


class TestPathsBesideTheSecond(TestPathsBesideTheFirst):
    commit = SECOND


class TestLargeTransactions(ReleasedTest):
    def test_large_transactions_begin_when_all_nodes_know_them(self):
        """Until then they have the released limit; then those of old clients are large, too."""
        old_node, *others = self.cluster
        for node in others:
            self.change(node, harness.DAEMON)
        self.cluster.wait_healthy()
        old = self.client(others[0], timeout=30.0)
        harness.EXTENSION = self.current_extension
        new = self.client(others[1], timeout=30.0)
        new.sql("CREATE TABLE t(b)")
        insert_megabytes(new, 10)
        error = self.assert_sql_fails([harness.TOOBIG], lambda: insert_megabytes(new, 70))
        self.assertIn("too big", error.message)
        self.assertIn("older release", new.one("SELECT last_error FROM flotilla_client"))
        self.change(old_node, harness.DAEMON)
        self.cluster.wait_healthy()
        for client in (new, old):
            insert_megabytes(client, 70)
        for node in self.cluster:
            self.wait_rows(node, 150, seconds=60)
        self.cluster.assert_same_bytes(self, self.database)


def shape(value, path=""):
    """The path of every member of a JSON document, and its type unless it is null."""
    children = (value.items() if isinstance(value, dict) else
                [("[]", v) for v in value] if isinstance(value, list) else [])
    own = {path} if value is None else {path, f"{path}: {type(value).__name__}"}
    return own.union(*(shape(v, f"{path}/{k}") for k, v in children))


def programs_of(build):
    return mock.patch.multiple(harness, DAEMON=build / "daemon" / "flotillad",
                               CLI=build / "cli" / "flotilla", EXTENSION=build / "ext" / "flotilla.so")


def output(cluster, *arguments):
    done = cluster.cli(*arguments)
    if done.returncode != 0:  # a node may lag for a moment: for wait_for, "not yet"
        raise LookupError(f"{arguments}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


@suite.release
class TestNamesOfTheFirst(unittest.TestCase):
    """A cluster of the release and one of this build get the same questions. This build may answer
    with more, but not with less."""
    commit = FIRST

    @classmethod
    def setUpClass(cls):
        cls.clusters = {}
        for build in (released(cls.commit), harness.BUILD):
            with programs_of(build):
                cluster = cls.clusters[build] = harness.Cluster(env={"FLOTILLA_KV": "kv"})
                cls.addClassCleanup(programs_of(build)(cluster.stop))
                with cluster[1].client(timeout=30.0) as c:
                    c.sql("CREATE TABLE t(x)")
                cluster.wait_converged()

    def assert_kept(self, ask, questions):
        """ask(cluster, question) returns a set. Some members are there only in some states, so both
        clusters are asked again until they agree."""
        def kept():
            old, new = (programs_of(build)(ask)(cluster, question)
                        for build, cluster in self.clusters.items())
            if old - new:
                raise LookupError(f"missing: {sorted(old - new)}")
            return old
        for question in questions:
            with self.subTest(question):
                harness.wait_for(f"all that {self.commit} answers", kept, 30)

    def test_sql_functions_columns_and_options(self):
        """Columns keep their places, too, for SELECT *. flotilla_encoding() was internal."""
        def ask(cluster, sql):
            with cluster[1].client() as c:
                return set(c.sql(sql))
        self.assert_kept(ask, [
            "SELECT name, narg, flags FROM pragma_function_list "
            "WHERE name GLOB 'flotilla*' AND name <> 'flotilla_encoding'",
            "SELECT m.name, c.cid, c.name, c.type FROM pragma_module_list m, pragma_table_info(m.name) c "
            "WHERE m.name GLOB 'flotilla*'",
            *(f"PRAGMA flotilla_{o}" for o in ("read", "commit_timeout", "buffer_timeout", "buffer_size"))])

    def test_settings_and_their_defaults(self):
        """Except for the limits on a transaction's size and on databases, which were lifted."""
        def ask(_, flags):
            text = subprocess.check_output([harness.DAEMON, *flags.split()], text=True, env={}, timeout=60)
            return set(re.findall(r"^max_transaction =|^max_databases =|^\w+ = .*;|(?<=  )--[a-z-]+", text, re.M))
        self.assert_kept(ask, ["--help", "--print-config --dir d --id 1 --members 1=127.0.0.1:7400"])

    def test_commands_and_their_flags(self):
        """--socket and --target have newer names in the help, and are tried below."""
        def ask(cluster, command):
            text = output(cluster, *command.split(), "--help")
            return {"--help", "--socket", "--target", *re.findall(r"--[a-z-]+", text)}
        listed = programs_of(released(self.commit))(output)(self.clusters[harness.BUILD], "--help")
        self.assert_kept(ask, ["cluster start", "cluster stop", *re.findall(r"^  (\S+)  ", listed, re.M)])

    def test_json_of_the_commands(self):
        numbers = itertools.count()
        def ask(cluster, command):
            line = command.format(follower=cluster.followers()[0].id, new=next(numbers))
            document = harness.parse(output(cluster, *line.split(), "--output", "json").encode())
            # Databases are keys, and each import makes another.
            return {path for path in shape(document) if "imported" not in path}
        self.assert_kept(ask, [
            "cluster start", "cluster status", "cluster sync-status", "member list", "watch --count 1",
            "verify --pages --database app", "cluster resync --target {follower}",
            "drain --node {follower} --off", "backup app copy --force", "verify --db copy,copy",
            "import copy imported{new} --socket run/node1", "transfer --target {follower}",
            "flood --count 4 --concurrency 1 --history history", "verify --history history"])

    def test_http_documents_and_status_codes(self):
        def ask(cluster, request):
            method, path = request.split()
            found = set()
            for role, node in (("leader", cluster.leader()), ("follower", cluster.followers()[0])):
                status, document = node.http(path, method)
                found |= shape(document, f"{role} {status} ")
                if status >= 400:
                    found.add(f"{role} {document['error']['code']}")
            return {path for path in found if "imported" not in path}
        self.assert_kept(ask, [
            "GET /status", "GET /_raft/health", "GET /_raft/sync-status", "GET /_raft/members",
            "GET /_raft/resync_stats", "GET /_db/app/pages?at=x", "GET /_db/none/backup", "GET /api/kv",
            "GET /api/kv?limit=0", "POST /status", "POST /_raft/force-resync?target=9",
            "POST /_raft/transfer?to=9", "POST /_raft/members/remove?id=9", "POST /_raft/lame-duck?off"])

    def test_metrics_with_their_types_and_labels(self):
        def ask(cluster, path):
            text = re.sub(r'\b(?!result=|le=)(\w+)="[^"]*"', r"\1", cluster.leader().http(path)[1])
            return set(re.findall(r"^# TYPE .*|^flotilla_\S+", text, re.M))
        self.assert_kept(ask, ["/metrics"])


class TestNamesOfTheSecond(TestNamesOfTheFirst):
    commit = SECOND


class TestNamesOfTheThird(TestNamesOfTheFirst):
    commit = THIRD


class TestNamesOfTheFourth(TestNamesOfTheFirst):
    commit = FOURTH


if __name__ == "__main__":
    harness.main()
