#!/usr/bin/python3
"""Soak: chaos in rounds on one cluster until the time is up, and what the
daemons hold must not grow.

    soak.py [--hours 1] [--round 60] [--series 20] [--nodes 3] [--seed N]

Each round is a run of chaos.py with tables of its own: judged at its end, with
nothing forgotten or invented. The first of every --series rounds deals all faults,
so that the daemons are young after it; the others deal those that end no
daemon, so that the same processes live through them. After each round, when no
client is connected and all replicas are equal, each daemon is measured.

A leak grows with time, what malloc does not give back after a peak does not. So
the peak of the second half of a series (without its first two rounds, which warm
everything up) is compared with that of the first half:

  memory            anonymous and resident: at most 8 MB more
  open descriptors  at most 8 more: connections being made just then, raft's
                    segments being renamed

and always:

  memory            at most 128 MB. What a daemon may hold by design: replica-queue
                    (4 MB here) and raft's log between two snapshots (1.5 × 4 MB)
                    of four databases, 16 MB on its way to each of two peers, and
                    what malloc does not give back
  WAL               at most 64 MB per database: the daemon starts it over at 4 MB
                    when it can; a client that is stopped in a read, for up to 3 s,
                    keeps it while the others write 3 MB transactions
  raft's directory  at most 64 MB: two snapshots, 1.5 × 4 MB of log in segments of
                    8 MB, three prepared ones
"""
import argparse
import os
import pathlib
import shutil
import sys
import time

import chaos

MB = 1 << 20
MEMORY_GROWTH = 8 * MB
MEMORY_MAX = 128 * MB
FDS_GROWTH = 8
WAL_MAX = 64 * MB
RAFT_MAX = 64 * MB

# Faults that end a daemon.
ENDING = {"kill a follower", "kill the leader", "kill a majority", "kill all", "restart",
          "wipe and replace", "hang"}


class Sample:
    def __init__(self, node):
        pid = node.pid()
        self.pid = pid
        self.memory = anonymous_bytes(pid)
        self.fds = len(os.listdir(f"/proc/{pid}/fd"))
        self.wal = max(p.stat().st_size for p in node.dir.glob("*.db-wal"))
        self.databases = sum(p.stat().st_size for p in node.dir.glob("*.db"))
        self.raft = sum(p.stat().st_size for p in (node.dir / "raft").iterdir())


def anonymous_bytes(pid):
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            return int(line.split()[1]) * 1024
    raise AssertionError("/proc tells no RssAnon")


def all_kinds():
    return {k for lane in (chaos.nemesis.Processes, chaos.nemesis.Network, chaos.nemesis.Disks)
            for k in lane.all_kinds(lane)}


class Soak:
    def __init__(self, options, cluster):
        self.options, self.cluster = options, cluster
        self.samples = []  # of each round: {node: Sample}
        self.wrong = []
        self.totals = []

    def run(self):
        end = time.monotonic() + self.options.hours * 3600
        number = 0
        while time.monotonic() < end or number < self.options.series:
            number += 1
            if not self.round(number):
                return False
            self.samples.append({n.id: Sample(n) for n in self.cluster})
            self.check(number)
        return not self.wrong

    def round(self, number):
        self.options.seconds = self.options.round
        full = number % self.options.series == 1
        self.options.kinds = None if full else ",".join(sorted(all_kinds() - ENDING))
        run = chaos.Run(self.cluster, self.options, number)
        good = False
        try:
            good = run.run()
        except Exception as e:
            run.wrong(repr(e))
            raise
        finally:
            if good:
                shutil.rmtree(run.dir)
            else:
                chaos.finish(run, good)
        n_ok = sum(op["outcome"] == "ok" for ops in run.ops.values() for op in ops)
        n_faults = sum(sum(lane.fired.values()) for lane in run.lanes)
        self.totals.append((n_ok, n_faults))
        print(f"round {number}{' (all faults)' if full else ''}: {n_ok} operations ok, {n_faults} faults, "
              f"{len(run.verdicts)} verdicts valid, {run.seconds_taken['judge']:.1f} s to judge", flush=True)
        return good

    def check(self, number):
        """The bounds of each sample, and at the end of a series its growth."""
        for id_, s in self.samples[-1].items():
            for what, value, most in (("a WAL", s.wal, WAL_MAX), ("raft/", s.raft, RAFT_MAX),
                                      ("memory", s.memory, MEMORY_MAX)):
                if value > most:
                    self.wrong.append(f"round {number}, node {id_}: {what} of {value} bytes")
        if number % self.options.series == 0:
            self.check_growth(number)

    def check_growth(self, number):
        for id_ in self.samples[-1]:
            series = [s[id_] for s in self.samples[number - self.options.series:]]
            if len({s.pid for s in series}) > 1:
                self.wrong.append(f"series to round {number}, node {id_}: its daemon ended by itself")
            warm = series[2:]
            first, second = warm[:len(warm) // 2], warm[len(warm) // 2:]
            for what, most in (("memory", MEMORY_GROWTH), ("fds", FDS_GROWTH)):
                before, after = (max(getattr(s, what) for s in half) for half in (first, second))
                print(f"series to round {number}, node {id_}: {what} at most {before}, then {after}")
                if after - before > most:
                    self.wrong.append(f"series to round {number}, node {id_}: {what} grew from "
                                      f"{before} to {after}")

    def report(self):
        print(f"{'ROUND':>5} {'NODE':>4} {'PID':>7} {'ANON MB':>8} {'FDS':>4} {'WAL MB':>7} {'RAFT MB':>8} {'DBS MB':>7}")
        for number, sample in enumerate(self.samples, 1):
            for id_, s in sample.items():
                print(f"{number:5} {id_:4} {s.pid:7} {s.memory / MB:8.1f} {s.fds:4} {s.wal / MB:7.1f} "
                      f"{s.raft / MB:8.1f} {s.databases / MB:7.1f}")
        print(f"{len(self.totals)} rounds, {sum(a for a, _ in self.totals)} operations ok, "
              f"{sum(b for _, b in self.totals)} faults")
        for text in self.wrong:
            print(f"WRONG {text}")


def main():
    chaos.enter_namespace()
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--hours", type=float, default=1)
    parser.add_argument("--round", type=float, default=60)
    parser.add_argument("--series", type=int, default=20, help="rounds without the end of a daemon")
    options = chaos.parse_options(parser)
    if options.series < 6:
        parser.error("--series: 6 or more")
    print(options.again, flush=True)
    cluster = chaos.make_cluster(options)
    soak = Soak(options, cluster)
    good = False
    try:
        good = soak.run()
    finally:
        soak.report()
        try:
            if good:
                cluster.stop()
        finally:
            print(f"{'passed' if good else 'FAILED'}; {options.again}", flush=True)
    sys.exit(0 if good else 1)


if __name__ == "__main__":
    main()
