#!/usr/bin/python3
"""tests/bench/peers: its arithmetic, its table and picture, its client against a
server that refuses, and a run so short that its figures mean nothing; such a
run of tests/bench/http, too.

Environment: TEST_BUILDDIR (where tests/bench/peers/client is; default: the source
tree).
"""
import http.server
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import types
import unittest
import xml.etree.ElementTree

SOURCE = pathlib.Path(os.environ.get("TEST_SRCDIR") or pathlib.Path(__file__).parents[2]).resolve()
BUILD = pathlib.Path(os.environ.get("TEST_BUILDDIR") or SOURCE).resolve()
PEERS = SOURCE / "tests/bench" / "peers"
CLIENT = BUILD / "tests/bench" / "peers" / "client"
LIMIT_S = 120

sys.dont_write_bytecode = True
sys.path[:0] = [str(PEERS), str(SOURCE / "tests" / "cluster")]

import figures
import suite
import svg
import table
from results import Results
from work import Row

# ---- Fixture ------------------------------------------------------------------


def peer(name, replicated=True):
    return types.SimpleNamespace(name=name, label=f"the {name}", replicated=replicated)


def results(more_is_better=True, **rounds):
    """Of one row: a peer's name, and its value in each round."""
    r = Results([peer(name, name != "full") for name in rounds])
    row = Row("row", "things per second", "/s", more_is_better, None, None, digits=1)
    r.row(row)
    for p in r.peers:
        for value in rounds[p.name]:
            r.add(row, p, {"value": value, "p50_us": 2000, "p99_us": 9000, "busy": 3,
                           "unknown": 0, "errors": 0})
    return r, row


class Server(http.server.ThreadingHTTPServer):
    """Stands for an rqlite node: answers as the list says, and then well."""

    LOCKED = (200, {"results": [{"error": "database is locked"}]})
    NOT_LEADER = (503, {"error": "leader not found"})
    DIED = (200, {"results": [], "error": "node failed to process Execute on remote node"})
    WRONG = (200, {"results": [{"error": "no such table: load"}]})
    GOOD = (200, {"results": [{"last_insert_id": 1, "rows_affected": 1}]})

    def __init__(self, *answers):
        super().__init__(("127.0.0.1", 0), Handler)
        self.answers = list(answers)
        self.requests = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def rows(self):
        """How many different ones it was asked to write; a row is random text."""
        return len(set(self.requests))

    def url(self):
        return f"http://127.0.0.1:{self.server_address[1]}"


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.server.requests.append(self.rfile.read(int(self.headers["Content-Length"])))
        status, document = self.server.answers.pop(0) if self.server.answers else Server.GOOD
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass


# ---- Tests ---------------------------------------------------------------------


class TestFigures(unittest.TestCase):
    # A quantile is a value that was measured, and not exceeded by its part.
    def test_quantile(self):
        values = [5, 1, 4, 2, 3]
        self.assertEqual([figures.quantile(values, q) for q in (0, 0.2, 0.21, 0.5, 0.99, 1)],
                         [1, 1, 2, 3, 5, 5])
        with self.assertRaises(ValueError):
            figures.quantile([], 0.5)

    # A ratio is the median of the rounds' ratios, not the ratio of the medians.
    def test_ratio(self):
        self.assertEqual(figures.median([1, 100, 10]), 10)
        self.assertEqual(figures.ratio([10, 20, 90], [1, 20, 30]), 3)
        self.assertNotEqual(figures.median([10, 20, 90]) / figures.median([1, 20, 30]), 3)

    # Without as many rounds of the other, or with a 0 in it, there is no ratio.
    def test_no_ratio(self):
        for other in ([], [1, 2], [1, 0, 3]):
            self.assertIsNone(figures.ratio([1, 2, 3], other))

    # More is better or less is better, and how many times better is 1 or more.
    def test_rank(self):
        medians = {"a": 2, "b": 8, "c": 4}
        self.assertEqual(figures.rank(medians, True), ["b", "c", "a"])
        self.assertEqual(figures.rank(medians, False), ["a", "c", "b"])
        self.assertEqual(figures.behind(2, 8, True), 4)
        self.assertEqual(figures.behind(8, 2, False), 4)


class TestTable(unittest.TestCase):
    # Each peer has its median, range and ratios, and who has nothing has a dash.
    def test_block(self):
        r, row = results(full=[100, 200, 300], flotilla=[50, 100, 90], etcd=[150, 50, 90],
                         dqlite=[])
        lines = {line.split()[1]: line for line in table.block(r, row) if "the " in line[:8]}
        self.assertEqual(lines["full"].split()[2:6], ["200.0", "[100.0..300.0]", "1", "2"])
        self.assertEqual(lines["flotilla"].split()[2:6], ["90.0", "[50.0..100.0]", "0.5", "1"])
        self.assertEqual(lines["dqlite"].split()[2:], ["-"])
        self.assertEqual(lines["etcd"].split()[-5:], ["2.00", "9.0", "9", "0", "0"])

    # First is the best of those with the same guarantee, whichever way is better.
    def test_verdict(self):
        for more, first in ((True, "etcd, 2 times better"), (False, "Flotilla; then the dqlite")):
            r, row = results(more, full=[1000], flotilla=[50], etcd=[100], dqlite=[60])
            self.assertIn(f"first: {first.replace('etcd', 'the etcd')}", table.verdict(r, row))
        r, row = results(full=[1000], flotilla=[50], etcd=[100], dqlite=[75])
        self.assertIn("3. of 3", "\n".join(table.summary(r)))

    # Everything measured is in the document, and the document is JSON.
    def test_document(self):
        r, _ = results(full=[1, 2], flotilla=[3, 4])
        document = json.loads(json.dumps(r.document()))
        self.assertEqual([m["value"] for m in document["rows"][0]["peers"]["flotilla"]], [3, 4])


class TestPicture(unittest.TestCase):
    # It is XML, whatever is in a name, with one bar for each peer with a value,
    # and the bars are as long as the values say.
    def test_bars(self):
        r, _ = results(full=[400], flotilla=[100, 200, 300], dqlite=[])
        r.peers[0].label = "<plain & simple>"
        root = xml.etree.ElementTree.fromstring(svg.render(r).encode())
        bars = [e for e in root.iter("{http://www.w3.org/2000/svg}rect") if "y" in e.attrib]
        longest = svg.WIDTH - svg.LABEL - svg.VALUE
        self.assertEqual([round(float(b.get("width"))) for b in bars], [longest, longest / 2])

    # Plain NORMAL, many times faster, does not make the others too small to see.
    def test_cut(self):
        r, _ = results(normal=[100000], flotilla=[100])
        root = xml.etree.ElementTree.fromstring(svg.render(r).encode())
        widths = [float(e.get("width")) for e in root.iter("{http://www.w3.org/2000/svg}rect")
                  if "y" in e.attrib]
        self.assertEqual(widths[0], widths[1])
        self.assertIn("» 100000", svg.render(r))


@suite.extra
class TestClient(unittest.TestCase):
    def client(self, *servers, verb="write", arguments=("-t", "0.3"), driver="rqlite"):
        for s in servers:
            self.addCleanup(s.server_close)
            self.addCleanup(s.shutdown)
        urls = [s.url() + ("/" if driver == "libsql" else "") for s in servers]
        p = subprocess.run([CLIENT, verb, driver, *arguments, *urls],
                           capture_output=True, text=True, timeout=LIMIT_S, check=False)
        self.assertEqual(p.returncode, 0, p.stderr)
        return json.loads(p.stdout)

    # A refused write is counted each time, and tried again until it is done: one
    # that was refused is neither lost nor an error.
    def test_refused(self):
        server = Server(*[Server.LOCKED] * 7)
        r = self.client(server)
        self.assertEqual((r["busy"], r["errors"], r["unknown"]), (7, 0, 0))
        self.assertEqual(r["acknowledged"], len(server.requests) - 7)
        self.assertEqual(r["acknowledged"], server.rows())

    # A write whose outcome nobody knows is counted, and not written again.
    def test_unknown(self):
        server = Server(Server.DIED)
        r = self.client(server)
        self.assertEqual((r["busy"], r["errors"], r["unknown"]), (0, 0, 1))
        self.assertEqual(r["acknowledged"], len(server.requests) - 1)
        self.assertEqual(server.rows(), len(server.requests))

    # A node that has no leader is left for the next.
    def test_moved(self):
        alone, good = Server(*[Server.NOT_LEADER] * 1000), Server()
        r = self.client(alone, good)
        self.assertEqual((len(alone.requests), r["errors"], r["unknown"]), (1, 0, 0))
        self.assertEqual(r["acknowledged"], len(good.requests))

    # An error is an error, and after a hundred of them the client stops.
    def test_errors(self):
        r = self.client(Server(Server.GOOD, *[Server.WRONG] * 1000), arguments=("-t", "30"))
        self.assertEqual((r["errors"], r["acknowledged"]), (100, 1))
        self.assertIn("no such table", r["first_error"])

    # libSQL's protocol answers 200 whatever happens: a batch counts only if no step has
    # failed or was skipped.
    def test_libsql_batch(self):
        def answer(done, code=None):
            steps = {"step_results": [{"affected_row_count": 0}] * done + [None] * (5 - done),
                     "step_errors": [code and {"message": "no", "code": code}]}
            return 200, {"results": [{"type": "ok", "response": {"result": steps}}]}
        server = Server(answer(0, "SQLITE_BUSY"), answer(4), answer(3, "COMMIT_UNKNOWN"),
                        answer(3), *[answer(4, "SQLITE_CONSTRAINT")] * 99)
        r = self.client(server, driver="libsql", arguments=("-t", "30", "-x", "-r", "2"))
        self.assertEqual([r[k] for k in ("acknowledged", "busy", "unknown", "errors")],
                         [2, 1, 1, 100])

    # What passes between client and node is counted: at least the rows, and not
    # many times as much.
    def test_traffic(self):
        r = self.client(Server(), arguments=("-t", "0.3", "-b", "10000"))
        self.assertGreater(r["traffic_bytes"], 10000 * r["acknowledged"])
        self.assertLess(r["traffic_bytes"], 12000 * r["acknowledged"])


@suite.extra
class TestRun(unittest.TestCase):
    def run_it(self, directory, *arguments, program=PEERS / "run"):
        return subprocess.run([sys.executable, program, "--build", BUILD, "--dir", directory,
                               *arguments], capture_output=True, text=True, timeout=LIMIT_S,
                              check=False)

    # The whole of it, short: rows that were acknowledged are found again, the
    # table, the picture and the document are there, and nothing is left behind.
    def test_quick(self):
        with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as d:
            d = pathlib.Path(d)
            p = self.run_it(d, "--quick", "--only", "flotilla,sqlite", "--rows",
                            "leader,many,newest,failover", "--json", d / "json", "--svg", d / "svg")
            self.assertEqual(p.returncode, 0, p.stdout + p.stderr)
            document = json.loads((d / "json").read_text())
            xml.etree.ElementTree.parse(d / "svg")
            self.assertEqual(sorted(f.name for f in d.iterdir()), ["json", "svg"])
        for label in ("plain FULL", "plain NORMAL", "Flotilla"):
            self.assertIn(f"checked:  {label} has all", p.stdout)
        rows = {r["key"]: r["peers"] for r in document["rows"]}
        self.assertEqual(sorted(rows["leader 4"]), ["flotilla", "full", "normal"])
        self.assertGreater(rows["wire 1"]["flotilla"][0]["value"], 100)
        self.assertGreater(rows["failover"]["flotilla"][0]["value"], 50)
        self.assertEqual(document["failures"], [])

    # Another build is measured in the same rounds and not ranked; explicit transactions
    # are compared with single statements.
    def test_beside(self):
        with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as d:
            p = self.run_it(d, "--quick", "--only", "flotilla,full", "--beside", BUILD, "--rows",
                            "leader 1,explicit 1,pipelined spread", "--json", f"{d}/json")
            self.assertEqual(p.returncode, 0, p.stdout + p.stderr)
            rows = {r["key"]: r for r in json.loads(pathlib.Path(d, "json").read_text())["rows"]}
        self.assertRegex(p.stdout, r"over single statements: plain FULL .*, other build \d")
        self.assertEqual(sorted(rows["p99"]["peers"]), ["beside", "flotilla", "full"])
        for key in ("pipelined spread 16", "cpu", "idle node"):
            self.assertEqual(sorted(rows[key]["peers"]), ["beside", "flotilla"])
            self.assertEqual(rows[key]["ranking"], ["flotilla"])
            self.assertGreater(rows[key]["peers"]["beside"][0]["value"], 0)

    # tests/bench/http: Flotilla does each kind of work by libSQL's protocol and has the rows.
    # Without the others, nobody is called first.
    def test_http(self):
        with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as d:
            p = self.run_it(d, "--only", "flotilla", "--rounds", "1", "--seconds", "0.1",
                            "--clients", "2", "--points", "100", "--json", f"{d}/json",
                            program=SOURCE / "tests/bench" / "http")
            self.assertEqual(p.returncode, 0, p.stdout + p.stderr)
            rows = json.loads(pathlib.Path(d, "json").read_text())["rows"]
        self.assertEqual([r["key"] for r in rows], ["insert 2", "batch 2", "values 2", "read 2"])
        for r in rows:
            self.assertGreater(r["peers"]["flotilla"][0]["acknowledged"], 0, r)
        self.assertIn("checked:  Flotilla has all", p.stdout)
        self.assertIn("first in 0 of the 0 rows", p.stdout)

    # A peer that is not installed is skipped and said to be; nothing is
    # installed for it.
    def test_skipped(self):
        with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as d:
            env_path, os.environ["PATH"] = os.environ["PATH"], d
            self.addCleanup(os.environ.__setitem__, "PATH", env_path)
            p = self.run_it(d, "--quick", "--only", "etcd,go-dqlite,full", "--rows", "local 1")
        self.assertEqual(p.returncode, 0, p.stdout + p.stderr)
        self.assertIn("skipped:  etcd", p.stdout)
        self.assertIn("skipped:  go-dqlite demo: dqlite-demo is not installed", p.stdout)

    # A wrong name or number is a usage error, before anything is started.
    def test_usage(self):
        for arguments in (["--only", "nobody"], ["--rounds", "0"], ["--clients", "65"]):
            self.assertEqual(self.run_it("/nonexistent", *arguments).returncode, 2)


if __name__ == "__main__":
    suite.main()
