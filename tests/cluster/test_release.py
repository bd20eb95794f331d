#!/usr/bin/python3
"""From the last release to this one, node by node and under load: its programs are built from git, and no
operation fails. Old and new programs work together. And every name that a program could use with the
release is still there. For what the releases have stored, see test_stored.py."""
import itertools
import re
import signal
import subprocess
import unittest

import harness
import suite
from backups import make_key
from consumer import events
from harness import wait_for
from leases import INSERT, Runners
from releases import LAST, programs_of, released
from rollout import HttpWriter, Rollout, RunWriter
from running import SHARED, STATIC
from test_archive import ArchiveTest
from test_limits import insert_megabytes
from test_rewind import backup
from test_tokens import TokenTest
from test_upgrade import UpgradeTest
from test_verdict import wait_verdict


def old_run(*options):
    return [released() / "cli" / "flotilla", "run", *options, "--"]


@suite.release
class ReleasedTest(UpgradeTest):
    """Nodes stay upgraded for the rest of a class: a test that needs old ones has its own. Clients load the
    release's extension, unless a test says otherwise."""
    env = harness.PATIENT

    @classmethod
    def setUpClass(cls):
        cls.env = {**cls.env, "FLOTILLAD": str(released() / "daemon" / "flotillad")}
        super().setUpClass()

    def setUp(self):
        super().setUp()
        current = harness.EXTENSION
        harness.EXTENSION = released() / "ext" / "flotilla.so"
        self.addCleanup(setattr, harness, "EXTENSION", current)
        self.current_extension = current


class LoadedTest(Runners, ReleasedTest):
    """On each node, programs write with the old and the new extension, under the old and the new `flotilla run`,
    and over HTTP. None of them is restarted."""

    def start_load(self):
        self.load = load = Rollout(self, self.cluster, self.database)
        # Under the release's seccomp and without its daemon, a program gets no turn beside a writer that never pauses.
        self.calm = Rollout(self, self.cluster, "calm")
        load.start()
        harness.EXTENSION = self.current_extension
        self.http = {node: HttpWriter(load, node) for node in self.cluster}
        for node, (kind, part) in zip(self.cluster, ((STATIC, self.calm), (STATIC, self.calm), (SHARED, load))):
            load.add_writer(node, f"{node.id}.new", 50, 200)
            RunWriter(part, node, f"{node.id}.old run", self.start(kind, before=old_run()))
            RunWriter(load, node, f"{node.id}.new run", self.start(kind))
        self.wait_served()

    def wait_served(self):
        self.load.wait_served()
        self.calm.wait_served()

    def restart(self, node, sig, daemon=None):
        """Everybody is served while it is down, and afterwards."""
        if sig == signal.SIGTERM:
            self.http[node].avoid_node()
        else:
            self.http[node].expect_kill()
        node.kill(sig)
        self.wait_served()
        node.argv[0] = str(daemon or node.argv[0])
        node.start()  # until /readyz says ok, as the manual asks
        self.http[node].use_node()
        self.wait_served()

    def assert_nobody_noticed(self):
        self.load.stop()
        self.calm.stop()
        harness.figure(f"from {LAST}: {self.load.figures()}")
        self.load.assert_nobody_noticed()
        self.calm.assert_nobody_noticed()


class TestFromTheRelease(LoadedTest):

    def test_a_rolling_restart_fails_no_operation_and_keeps_all(self):
        """In the manual's order, so the new nodes follow an old one."""
        self.start_load()
        for node in [*self.cluster.followers(), self.cluster.leader()]:
            self.restart(node, signal.SIGTERM, harness.DAEMON)
            wait_verdict(node, "work", 1)  # by what the old ones report
        self.assert_nobody_noticed()


class TestKilledOnTheWay(LoadedTest):

    def test_only_requests_to_the_killed_node_fail_and_nothing_is_lost(self):
        """An old leader dies, then a new one, then the last old node."""
        first, second, third = self.cluster
        self.start_load()
        for upgraded, killed in (first, second), (second, first):
            self.restart(upgraded, signal.SIGTERM, harness.DAEMON)
            self.cluster.make_lead(killed)
            self.restart(killed, signal.SIGKILL)
        self.restart(third, signal.SIGKILL, harness.DAEMON)
        self.assert_nobody_noticed()


class JoinedCluster(harness.Cluster):
    """Made by `init` and `join` of the release."""

    def start_all(self):
        command = ["init"]
        for node in self:
            with programs_of(released()):
                output(self, *command, "--dir", node.dir, "--address", f"{node.host}:{node.port}")
                command = ["join", output(self, "invite", "--dir", node.dir).strip()]


class TestFromAJoinedCluster(Runners, ReleasedTest, TokenTest):
    cluster_type, by_hand = JoinedCluster, True

    def old_cli(self, *arguments):
        with programs_of(released()):
            return output(self.cluster, *arguments, "--dir", self.cluster[1].dir).strip()

    def start_singleton(self):
        """The release's runner on every node. Returns the instance that has the lease."""
        self.runs = {}
        for node in self.cluster:
            self.start_runner(node, [], before=old_run("--singleton=job", "--dir", node.dir))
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
        harness.figure(f"from {LAST}: {load.figures()}")
        load.assert_nobody_noticed()

        self.assertEqual(job.pid(), job.program)
        self.assertFalse([node.id for node, p in self.runs.items() if p.has_answer(0)], "a second instance")
        harness.EXTENSION = self.current_extension
        for node in self.cluster:
            resumed = events(node, self.database, f"from={last_read['cursor']}&to=now&table=job")
            self.assertEqual([c["after"]["step"] for e in resumed for c in e["changes"]], [0, 1, 2, 3])
            self.client(node, timeout=30.0).sql("INSERT INTO t VALUES ('new', ?)", node.id)
        self.cluster.assert_same_bytes(self, self.database)


class TestClientsOfTheRelease(ReleasedTest):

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

    def test_an_old_guest_catches_up_on_transactions_that_name_their_author(self):
        for node in self.cluster:
            self.change(node, harness.DAEMON)
        follower = self.cluster.followers()[0]
        old = self.client(follower, timeout=20.0)
        old.sql("CREATE TABLE t(v)")
        harness.EXTENSION = self.current_extension
        new = self.client(self.cluster.leader(), timeout=20.0)
        follower.kill()
        for c in new, old, new, old:
            c.sql("INSERT INTO t VALUES (1)")
        self.assertEqual(new.sql("SELECT by IS NOT NULL FROM flotilla_changes(2)"), [(1,), (0,), (1,), (0,)])


class TestRunnersOfTheRelease(Runners, ReleasedTest):

    def test_where_leads_moves_between_old_and_new_runners_and_daemons(self):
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
        self.start_runner(old, [], before=old_run(*options, "--dir", old.dir))
        for node in first, third:
            self.start_runner(node, options)
        move_to(first)
        for node in old, third:
            self.change(node, harness.DAEMON)
        move_to(third)
        self.change(first, harness.DAEMON)
        move_to(old)
        harness.wait_for("status to miss no program", lambda: self.cluster.cli("status").returncode == 0)
        move_to(first)
        self.assertRegex(first.log(), r"program_lease_granted.*program-static@leader")


class TestChecksBesideTheRelease(Runners, ReleasedTest):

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
            ok.touch()
            wait_state("running", 200)
            ok.unlink()
            wait_state("failing", 503)
            self.change(upgraded, harness.DAEMON)
            self.cluster.wait_healthy()
        wait_state("failing", 503)
        self.assertEqual(job.pid(), job.program)

        self.runs.pop(home).close()
        self.start_runner(home, [], before=old_run("--singleton=job", "--dir", home.dir))
        _, job = self.running(ignores=False)
        for verb in "stop", "start":
            done = self.cluster.cli("program", verb, "job")
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertTrue(harness.has_ended(job.program))


class TestScriptsOnTheRelease(ReleasedTest):

    def script(self, program, text):
        done = subprocess.run([program, "sql", self.database, "--dir", self.cluster.dir, "-o", "csv"],
                              input=text, capture_output=True, text=True, timeout=60 * harness.SLOWNESS,
                              env=harness.child_environment())
        return done.returncode, done.stdout + done.stderr

    def test_each_command_runs_scripts_on_the_other_nodes(self):
        def check(program, table):
            script = (f"BEGIN; CREATE TABLE {table}(id INTEGER PRIMARY KEY); INSERT INTO {table} VALUES (41);"
                      f"INSERT INTO {table} VALUES (last_insert_rowid() + 1); COMMIT;\n"
                      f".import {self.cluster.base}/a.csv {table}\nSELECT id FROM {table};")
            self.assertEqual(self.script(program, script), (0, "id\n41\n42\n43\n"))
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        (self.cluster.base / "a.csv").write_text("43\n")
        check(harness.CLI, "by_new")
        for node in self.cluster:
            self.change(node, harness.DAEMON)
        check(released() / "cli" / "flotilla", "by_old")


class TestPastOfTheRelease(ArchiveTest, ReleasedTest):
    settings = {"FLOTILLA_ARCHIVE_RECIPIENTS": ""}  # the release has no such setting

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


class TestEncryptionBesideTheRelease(ArchiveTest, ReleasedTest):

    def test_a_recipient_is_refused_or_warned_of_until_all_can_encrypt(self):
        def set_it():
            return new.http(f"/_raft/config?name=archive_recipients&value={recipient}", "POST")
        recipient, new = make_key(self.cluster.base / "key"), self.cluster[1]
        self.cluster.env["FLOTILLA_ARCHIVE_RECIPIENTS"] = recipient
        self.change(new, harness.DAEMON)
        self.cluster.make_lead(new)
        wait_for("the refusal", lambda: "0.5.0" in str(set_it()))
        wait_for("the notice", lambda: "archive_clear" in str(new.http("/status")))
        for node in self.cluster[2], self.cluster[3]:
            self.change(node, harness.DAEMON)
        self.cluster.make_lead(new)
        wait_for("the change", lambda: set_it()[0] == 200)
        self.assertNotIn("archive_clear", str(new.http("/status")))


class TestFoldersOfTheRelease(ArchiveTest, ReleasedTest):

    def test_old_and_new_leaders_continue_each_others_folders(self):
        """This release would name them otherwise."""
        names, n_rows = ["aux", "a:b"], itertools.count(1)
        def write_under(leader):
            self.cluster.make_lead(leader)
            n = next(n_rows)
            for name in names:
                with self.client(leader, name, timeout=30.0) as c:
                    c.sql("CREATE TABLE IF NOT EXISTS t(x)")
                    c.sql("INSERT INTO t VALUES (?)", n)
                file = self.cluster.base / "restored.db"
                def is_restored():
                    file.unlink(missing_ok=True)
                    self.cluster.cli("restore", f"./{name}.db", "--from", self.place.url, "--to", str(file))
                    return subprocess.run(["sqlite3", file, "SELECT max(x) FROM t"], text=True,
                                          capture_output=True).stdout == f"{n}\n"
                wait_for(f"row {n} of {name}", is_restored, 60)
        first, second, third = self.cluster
        self.change(first, harness.DAEMON)
        write_under(first)
        write_under(second)
        for node in second, third:
            self.change(node, harness.DAEMON)
        write_under(first)
        self.assertEqual({path.name for path in self.place.root.glob("*.db*")}, {"aux.db", "a:b.db"})


class TestModesOfTheRelease(ReleasedTest):

    def test_where_nodes_differ_the_most_closed_one_wins(self):
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.wait_converged(self.database)
        for node, mode in zip(self.cluster, (0o640, 0o600, 0o660)):
            node.db(self.database).chmod(mode)
        for node in self.cluster:
            self.change(node, harness.DAEMON)
            self.client(node, timeout=10).sql("INSERT INTO t VALUES (1)")
            self.assertEqual(self.cluster[2].db(self.database).stat().st_mode & 0o777, 0o600)
        wait_for("all to follow", lambda: {n.db(self.database).stat().st_mode & 0o777 for n in self.cluster} == {0o600})


class TestSnapshotsOfTheRelease(ReleasedTest):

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


class TestBesideTheRelease(ReleasedTest):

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


def shape(value, path=""):
    """The path of every member of a JSON document, and its type unless it is null."""
    children = (value.items() if isinstance(value, dict) else
                [("[]", v) for v in value] if isinstance(value, list) else [])
    own = {path} if value is None else {path, f"{path}: {type(value).__name__}"}
    return own.union(*(shape(v, f"{path}/{k}") for k, v in children))


def output(cluster, *arguments):
    done = cluster.cli(*arguments)
    if done.returncode != 0:  # a node may lag for a moment: for wait_for, "not yet"
        raise LookupError(f"{arguments}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


@suite.release
class TestNamesOfTheRelease(unittest.TestCase):
    """A cluster of the release and one of this build get the same questions. This build may answer
    with more, but not with less."""

    @classmethod
    def setUpClass(cls):
        cls.clusters = {}
        for build in (released(), harness.BUILD):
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
                harness.wait_for(f"all that {LAST} answers", kept, 30)

    def test_sql_functions_columns_and_options(self):
        """Columns keep their places, too, for SELECT *."""
        def ask(cluster, sql):
            with cluster[1].client() as c:
                return set(c.sql(sql))
        self.assert_kept(ask, [
            "SELECT name, narg, flags FROM pragma_function_list WHERE name GLOB 'flotilla*'",
            "SELECT m.name, c.cid, c.name, c.type FROM pragma_module_list m, pragma_table_info(m.name) c "
            "WHERE m.name GLOB 'flotilla*'",
            *(f"PRAGMA flotilla_{o}" for o in ("commit_timeout", "buffer_timeout", "buffer_size"))])

    def test_settings_and_their_defaults(self):
        def ask(_, flags):
            text = subprocess.check_output([harness.DAEMON, *flags.split()], text=True, env={}, timeout=60)
            text = re.sub(r'"(\d+)d";', lambda days: f"{int(days[1]) * 86400};", text)  # 0.5.0 prints seconds
            return set(re.findall(r"^\w+ = .*;|(?<=  )--[a-z-]+", text, re.M))
        self.assert_kept(ask, ["--help", "--print-config --dir d --id 1 --members 1=127.0.0.1:7400"])

    def test_commands_and_their_flags(self):
        def ask(cluster, command):
            text = output(cluster, *command.split(), "--help")
            return {"--help", *re.findall(r"--[a-z-]+", text)}
        listed = programs_of(released())(output)(self.clusters[harness.BUILD], "--help")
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

    def test_each_command_works_with_the_other_cluster(self):
        for build, cluster in zip(self.clusters, reversed(self.clusters.values())):
            for command in ("status", "member list", "verify --pages", "history app", "config", "program list",
                            "create crossed", "backup app crossed.db --force", "restore crossed.db crossed --yes",
                            "changes app --snapshot --to now", "drop crossed --yes", "token revoke crossed"):
                with self.subTest(command, build=build), programs_of(build):
                    harness.wait_for("it to succeed", lambda: [output(cluster, *command.split())], 30)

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


if __name__ == "__main__":
    harness.main()
