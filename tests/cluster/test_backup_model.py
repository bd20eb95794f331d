#!/usr/bin/python3
"""What status says can be restored, can be restored: a seeded sequence of writes and faults on three
nodes, with a record of every state of every database.

Each write adds a word that no other has, so a state's words tell which life of which name it is
from. The faults come between the writes, so every write's outcome is known. Afterwards the test asks
each node and the archive what they claim, and asks them for every recorded state: by its txid, by the
time shown for it, and by the true time. What is claimed must be there. What is not may be refused,
but never be another state. Last, a new cluster restores everything.

A wrong clock excuses two things. A true time may be refused, with the word "clock", for a name that
was written during a jump. And it is not asked for if the name was created or dropped during one:
nothing contradicts the wrong times then.

TEST_SEED chooses the sequence and TEST_STEPS its length. The seed does not fix who wins an election.
"""
import collections
import dataclasses
import hashlib
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import unittest

import harness
import suite
from backups import (DAY, HOUR, LARGE, PATIENCE_S, BackupTest, EncryptedDirectory, ask, ask_at, seconds_of, true_time, words_in,
                     words_of)
from harness import wait_for
from ports import free_base_port
from test_rewind import history

NAMES = ["app.db", "App.db", "orders.db", "users.db", "db.sqlite3", "tenants/ACME GmbH/main.db",
         "tenants/b/main.db", "Größe & Maß?.db", "it's 100% \"so\" [1]*.db", "a+b=c#d.db", "app.db~2", "no ending"]
NEVER_WRITTEN = "unwritten.db"
LIVES_MAX = 5  # of one name, because a node lists only its last 16 stretches
# How often each step is taken, after each has been taken once.
WEIGHTS = {"write": 50, "catch_up": 5, "large": 1, "drop": 4, "recreate": 4, "restore": 4, "restart": 2,
           "kill": 2, "kill_all": 0.5, "absence": 1, "outage": 1, "jump_ahead": 1, "jump_back": 1,
           "recreate_in_jump": 0.2}


def digest(data):
    return hashlib.sha256(data).hexdigest()


# ---- The record ---------------------------------------------------------------


@dataclasses.dataclass
class State:
    txid: int
    words: list
    digest: str  # of the database's bytes
    time: str  # a true one, at which the database was in this state
    is_sent: bool = False  # status said "up to date" in this state, so a file of the archive ends with it
    nodes: set = dataclasses.field(default_factory=set)  # whose history claims it


@dataclasses.dataclass(eq=False)
class Life:
    """From a database's creation to its drop. Its transaction 1, which makes an empty file, is left out."""
    name: str
    states: list = dataclasses.field(default_factory=list)
    is_dropped: bool = False


class Story:
    """Takes the steps, and records what they did."""

    def __init__(self, site, place):
        self.site, self.place = site, place
        self.random = random.Random(suite.SEED)
        self.lives = {name: [] for name in NAMES}
        self.fired = collections.Counter()
        self.n_words = 0
        self.written_in_jump = set()  # names
        self.misdated = set()  # names

    def tell(self, n_steps):
        self.site.create(NEVER_WRITTEN)
        for name in NAMES:
            self.write(name)
        self.catch_up()
        steps = [*WEIGHTS, *self.random.choices(list(WEIGHTS), WEIGHTS.values(), k=n_steps - len(WEIGHTS))]
        self.random.shuffle(steps)
        for step in steps:
            print(f"{true_time()} {step}", flush=True)
            getattr(self, step)()
            self.fired[step] += 1
        self.catch_up()

    def live(self):
        return [lives[-1] for lives in self.lives.values() if lives and not lives[-1].is_dropped]

    def record(self, life, words):
        txid, data = self.site.backup(life.name)
        life.states.append(State(txid, words, digest(data), true_time()))
        print(f"    {life.name}, life {len(self.lives[life.name])}: txid {txid} ends with {words[-1]}")

    def any_node(self):
        """The leader every second time, because it is the one that archives."""
        return self.random.choice(2 * [self.site.leader()] + self.site.followers())

    # ---- What users do

    def write(self, name=None, n_bytes=None):
        name = name or self.random.choice(NAMES)
        lives = self.lives[name]
        if not lives or lives[-1].is_dropped:
            self.site.create(name)
            lives.append(Life(name))
        self.n_words += 1
        life, word = lives[-1], f"w{self.n_words}"
        self.site.add(name, word, n_bytes or self.random.choice([0, 100, 9000]))
        self.record(life, [*(life.states[-1].words if life.states else []), word])

    def large(self):
        life = min(self.live(), key=lambda life: len(life.states))
        self.write(life.name, LARGE)
        # A node that dies before it has recorded the parcel may have a gap, so one has to have it.
        self.site.words_at(life.name, life.states[-1].txid)

    def drop(self):
        """Returns the name. Half of the databases stay, so that the other steps have some to choose from."""
        while len(self.live()) <= len(NAMES) // 2:
            self.write()
        life = min(self.live(), key=lambda life: (len(self.lives[life.name]) >= LIVES_MAX, self.random.random()))
        self.site.drop(life.name)
        life.is_dropped = True
        print(f"    {life.name} is dropped")
        return life.name

    def recreate(self):
        self.write(self.drop())

    def restore(self):
        life = self.random.choice(self.live())
        state = self.random.choice(life.states)
        self.write(life.name)  # so that the restore changes something
        node = wait_for(f"a node that has {life.name} at {state.txid}", lambda: next(
            (node for node in self.site if ask_at(node, life.name, state.txid)[0] == 200), None), PATIENCE_S)
        self.site.run("restore", f"./{life.name}", "--at", state.txid, "--yes", node=node)
        self.record(life, state.words)

    def catch_up(self):
        self.site.wait_sent()
        for life in self.live():
            life.states[-1].is_sent = True

    # ---- Faults

    def restart(self):
        self.site.restart(self.any_node())

    def kill(self):
        self.site.restart(self.any_node(), signal.SIGKILL)

    def kill_all(self):
        self.site.kill_all()
        self.site.start(*self.site)

    def absence(self):
        """A node misses a drop and a parcel. The parcel may cost it a resync, and so a gap."""
        node = self.any_node()
        node.kill()
        self.recreate()
        self.large()
        self.write()
        self.site.start(node)
        self.site.wait_healthy(PATIENCE_S)

    def outage(self):
        self.place.stop()
        self.write()
        wait_for("the outage to show", lambda: self.site.archive()["error"], PATIENCE_S)
        for step in self.random.sample([self.write, self.write, self.recreate, self.drop, self.kill], 5):
            step()
        self.place.start()

    def settled_leader(self):
        """A copy after a gap is dated by the node's own clock, so that must not be wrong meanwhile."""
        leader = self.site.leader()
        for life in self.live():
            wait_for(f"the leader to have {life.name}",
                     lambda: ask_at(leader, life.name, life.states[-1].txid)[0] == 200, PATIENCE_S)
        return leader

    def jump(self, sign):
        leader = self.settled_leader()
        self.site.shift_clock(leader, sign * self.random.choice([90, HOUR, 30 * DAY]))
        for life in self.random.choices(self.live(), k=3):
            self.written_in_jump.add(life.name)
            self.write(life.name)
        self.site.shift_clock(leader, 0)

    def jump_ahead(self):
        self.jump(1)

    def jump_back(self):
        self.jump(-1)

    def recreate_in_jump(self):
        leader, name = self.settled_leader(), self.drop()
        self.site.shift_clock(leader, self.random.choice([-HOUR, HOUR]))
        self.misdated.add(name)
        self.write(name)
        self.site.shift_clock(leader, 0)
        self.write(name)


# ---- The judgement ------------------------------------------------------------


class Model:
    steps = None

    def test_all_that_is_claimed_is_restored_as_it_was(self):
        steps = int(os.environ.get("TEST_STEPS") or self.steps)
        self.addCleanup(print, f"again: TEST_SEED={suite.SEED} TEST_STEPS={steps} "
                               f"tests/cluster/test_backup_model.py {type(self).__name__}")
        site = self.site(3)
        self.story, self.checked = Story(site, self.place), collections.Counter()
        self.story.tell(steps)
        self.assertEqual(set(self.story.fired), set(WEIGHTS))
        wait_for("status to be content", lambda: site.run("status", code=None).returncode == 0, PATIENCE_S)

        for name, lives in self.story.lives.items():
            with self.subTest("history", name=name):
                for node in site:
                    self.check_history(node, name)
                self.assertEqual([s for life in lives for s in life.states if not s.nodes], [], "no node has these")
        site.wait_sent()
        site.kill_all()
        rows = self.listing()
        for name in NAMES:
            with self.subTest("archive", name=name):
                self.check_archive(name, [row for row in rows if row["database"] in (name, name.removesuffix(".db"))])
        if not any(row["gaps"] for row in rows):
            self.read_archive("history", "--verify")
        self.check_new_cluster()

        harness.figure(f"steps: {dict(self.story.fired)}; moments: {dict(self.checked)}")
        for source in "history", "archive":
            for way in "txid", "shown time", "true time":
                self.assertGreater(self.checked[f"{source} by {way}"], 0, f"{source} by {way}")

    def blames_clock(self, name, refusal):
        return name in self.story.written_in_jump and "clock" in refusal

    # ---- A node's history

    def note_claims(self, node, name):
        """Enters the node in the states of its stretches. Returns those whose true time it must have, too."""
        lives, timed = self.story.lives[name], []
        def caught_up():
            stretches = ask(node, name, "/history")[1]["stretches"]
            if lives[-1].is_dropped or int(stretches[-1]["to"]["txid"]) == lives[-1].states[-1].txid:
                return [stretches]
            raise LookupError(stretches)
        for stretch in wait_for(f"node {node.id} to record the last of {name}", caught_up, PATIENCE_S)[0]:
            first, last = (int(stretch[end]["txid"]) for end in ("from", "to"))
            if last <= 1:
                continue
            end = last, self.story.site.words_at(name, stretch["to"]["time"], node)
            life = next((life for life in lives if end in [(s.txid, s.words) for s in life.states]), None)
            self.assertTrue(life, f"node {node.id}: {stretch} ends with {end}, which never was")
            for state in life.states:
                if first <= state.txid <= last:
                    state.nodes.add(node.id)
                    # Beside a gap, the node cannot know how long a state lasted.
                    is_final = state is life.states[-1] and (stretch["dropped_at"] or not life.is_dropped)
                    if first < state.txid and (state.txid < last or is_final):
                        timed.append(state)
        return timed

    def check_history(self, node, name):
        lives, timed = self.story.lives[name], self.note_claims(node, name)
        since = seconds_of(wait_for("status to date the history", lambda: history(node)["since"], PATIENCE_S))
        for life in lives:
            for state in life.states:
                shown = set()
                if life is lives[-1]:
                    shown |= self.check_moment(node, name, state, "txid", state.txid, node.id in state.nodes)
                if name not in self.story.misdated:
                    in_status = not life.is_dropped and seconds_of(state.time) >= since
                    shown |= self.check_moment(node, name, state, "true time", state.time, in_status or state in timed)
                for time in shown:
                    self.check_moment(node, name, state, "shown time", time, True)
        beyond = lives[-1].states[-1].txid + 1
        self.assertEqual(ask_at(node, name, beyond)[0], 404, f"node {node.id} has an earlier life's txid {beyond}")

    def check_moment(self, node, name, state, way, at, is_claimed):
        """Returns a set with the time that the node shows for the state; an empty one if it refuses."""
        status, answer = ask_at(node, name, at)
        what = f"node {node.id}, txid {state.txid} by {way} {at}: {answer}"
        if status != 200:
            is_excused = way == "true time" and self.blames_clock(name, str(answer))
            is_gap = status == 404 or ".parcel is missing" in str(answer)
            self.assertTrue(is_excused or (is_gap and not is_claimed), what)
            self.checked["history refused"] += 1
            return set()
        self.assertEqual((int(answer["at"]["txid"]), words_of(answer)), (state.txid, state.words), what)
        self.checked[f"history by {way}"] += 1
        return {answer["at"]["time"]}

    # ---- The archive

    def check_archive(self, name, rows):
        lives = self.story.lives[name]
        rows.sort(key=lambda row: int(row["folder"].partition("~")[2] or 1))
        self.assertEqual([bool(row["dropped_at"]) for row in rows], [life.is_dropped for life in lives], rows)
        for life, row in zip(lives, rows):
            # Only a leader whose own history has a gap may leave something out.
            is_whole = all(len(state.nodes) == 3 for state in life.states)
            if is_whole:
                self.assertEqual(row["gaps"], [], row)
            if is_whole or not life.is_dropped:
                self.assertEqual(int(row["to"]["txid"]), life.states[-1].txid, row)
            if row["to"]:
                ends = self.check_txids(life, row)
                if name not in self.story.misdated:
                    self.check_true_times(life, ends, is_whole)

    def retrieve(self, life, way, at, *words):
        """(state, its shown time), or (None, the refusal). The state has to be one of this life's."""
        done = self.fetch(f"./{life.name}", "--at", at, *words, code=None)
        if done.returncode != 0:
            self.checked["archive refused"] += 1
            return None, done.said
        restored = json.loads(done.stdout)["restored"]
        found = int(restored["txid"]), words_in(done.file), digest(done.file.read_bytes())
        state = next((s for s in life.states if (s.txid, s.words, s.digest) == found), None)
        self.assertTrue(state, f"by {way} {at}: {found} is not of {life}")
        self.checked[f"archive by {way}"] += 1
        return state, restored["time"]

    def check_txids(self, life, row):
        """Returns the states that the archive is bound to have."""
        folder = () if life is self.story.lives[life.name][-1] else ("--folder", row["folder"])
        listed = {int(row[end]["txid"]) for end in ("from", "to")}
        ends = [state for state in life.states if state.is_sent or state.txid in listed]
        for state in life.states:
            found, text = self.retrieve(life, "txid", state.txid, *folder)
            if found or state in ends:
                self.assertIs(found, state, f"{text}; {row}")
                found, text = self.retrieve(life, "shown time", text)
                self.assertIs(found, state, f"{text}; {row}")
        return ends

    def check_true_times(self, life, ends, is_whole):
        """A time gives the last end of a file that is not after it."""
        for state in life.states:
            earlier = [end.txid for end in ends if end.txid <= state.txid]
            if not earlier:
                continue
            found, text = self.retrieve(life, "true time", state.time)
            if found:
                self.assertIn(found.txid, range(earlier[-1], state.txid + 1), state)
            else:
                self.assertTrue(not is_whole or self.blames_clock(life.name, text), f"{state}: {text}")

    def check_new_cluster(self):
        site, live = self.recovered(), self.story.live()
        self.assertEqual({name.removesuffix(".db") for name in site.databases()},
                         {name.removesuffix(".db") for name in [NEVER_WRITTEN, *(life.name for life in live)]})
        for life in live:
            self.assertEqual(site.words(life.name), life.states[-1].words, life.name)
            self.assertEqual(digest(site.backup(life.name)[1]), life.states[-1].digest, life.name)
        self.restore(site)


# ---- The places ---------------------------------------------------------------


class Rclone:
    """A bucket of `rclone serve s3`, which checks signatures."""

    def __init__(self, base):
        if not shutil.which("rclone") or b"--auth-key" not in subprocess.run(
                ["rclone", "serve", "s3", "--help"], capture_output=True).stdout:
            raise unittest.SkipTest("needs an rclone that serves S3; ./check --all fetches one with micromamba")
        self.base, self.port = base, free_base_port(1)
        self.url = f"s3://backups/model?endpoint=http://127.0.0.1:{self.port}&region=us-east-1"
        self.env = {"AWS_ACCESS_KEY_ID": "MODELKEY", "AWS_SECRET_ACCESS_KEY": "model-secret"}
        (base / "s3" / "backups").mkdir(parents=True)
        self.start()

    def start(self):
        self.process = subprocess.Popen(
            ["rclone", "serve", "s3", self.base / "s3", "--addr", f"127.0.0.1:{self.port}", "--auth-key",
             ",".join(self.env.values()), "--log-file", self.base / "rclone.log"],
            env={"PATH": os.environ["PATH"], "HOME": str(self.base)})
        harness.started_processes.append(self.process)
        wait_for("rclone to listen",
                 lambda: socket.create_connection(("127.0.0.1", self.port)).close() or True, PATIENCE_S)

    def stop(self):
        """Not by SIGKILL: rclone would keep half an object, which S3 never does."""
        self.process.terminate()
        self.process.wait(PATIENCE_S)


class TestDirectory(Model, BackupTest):
    place_type = EncryptedDirectory
    steps = 50


@suite.extra
class TestBucket(Model, BackupTest):
    place_type = Rclone
    steps = 250


if __name__ == "__main__":
    harness.main()
