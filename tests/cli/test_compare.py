#!/usr/bin/python3
"""flotilla verify says of nodes that are equal that they are, of nodes that are
not which page of which node, and of nodes that it could not compare neither.
Nodes that take writes are the business of tests/cluster/test_verify.py."""
import json

from fixture import OK, REFUSED, TIMEOUT, UNREACHABLE, CliTest
import suite  # fixture.py has put its folder on the path


class CompareTest(CliTest):

    def verify(self, *arguments, code=OK):
        """(the only database's object, stderr)"""
        out, err = self.cli("verify", *arguments, "-o", "json", code=code)
        database, = json.loads(out)["databases"]
        return database, err


class TestEqual(CompareTest):

    def test_equal_nodes_are_identical_by_position_and_by_page(self):
        self.start()
        database, err = self.verify()
        self.assertEqual((database["result"], database["pages_read"], err),
                         ("identical", False, ""))
        database, _ = self.verify("--pages")
        self.assertEqual((database["result"], database["pages_read"], database["pages"]),
                         ("identical", True, 1000))
        self.assertEqual([n["id"] for n in database["nodes"]], [1, 2, 3])
        out, _ = self.cli("verify", "--pages", "--database", "app")
        self.assertEqual(self.row(out, "app")[:2], ["app", "1,2,3"])
        self.assertIn("1000 pages  identical", out)
        # Files and nodes in one go.
        (self.base / "h.jsonl").write_text("".join(json.dumps(
            {"process": i, "op": 1, "start_ns": 10 * i, "end_ns": 10 * i + 5, "outcome": "ok",
             "kind": "register", "key": "x", "f": f, "value": 1}) + "\n"
            for i, f in enumerate(("write", "read"))))
        out, _ = self.cli("verify", "--history", "h.jsonl", "--dir", "run")
        self.assertEqual(self.row(out, "register")[1], "valid")
        self.assertEqual(self.row(out, "app")[1], "1,2,3")

    def test_nodes_that_move_are_compared_at_one_transaction(self):
        """Each answer to /status is of a later transaction, so no two agree."""
        self.start(FAKE_LOAD="1")
        for arguments in ((), ("--pages",)):
            database, _ = self.verify(*arguments)
            self.assertEqual(database["result"], "identical")
            self.assertEqual({n["txid"] for n in database["nodes"]}, {database["txid"]})


class TestDifferent(CompareTest):

    def test_the_page_and_the_node_are_named(self):
        self.start(FAKE_PAGES="2:5")
        self.verify()  # the positions do not show it
        database, _ = self.verify("--pages", code=REFUSED)
        self.assertEqual(database["result"], "differ")
        difference, = database["differences"]
        self.assertEqual(difference["page"], 5)
        self.assertEqual(difference["hashes"]["2"], "00000000000000ff")
        self.assertEqual(difference["hashes"]["1"], difference["hashes"]["3"])
        self.assertNotEqual(difference["hashes"]["1"], "00000000000000ff")
        out, _ = self.cli("verify", "--pages", code=REFUSED)
        self.assertIn("app page 5: nodes 1, 3: ", out)
        self.assertIn("; node 2: 00000000000000ff", out)
        self.assertIn("node 2 does not hold what was written", out)
        self.assertIn("the node now repairs it", out)

    def test_two_checksums_of_one_transaction_lead_to_the_page(self):
        self.start(FAKE_CHECKSUM="2", FAKE_PAGES="2:5")
        out, _ = self.cli("verify", code=REFUSED)
        self.assertIn("--pages says which pages", out)
        database, _ = self.verify("--pages", code=REFUSED)
        self.assertEqual([d["page"] for d in database["differences"]], [5])

    def test_two_checksums_of_one_transaction_count_if_the_pages_are_equal_by_now(self):
        self.start(FAKE_CHECKSUM="2")
        database, _ = self.verify("--pages", code=REFUSED)
        self.assertEqual((database["result"], database["pages_read"], database["differing_pages"]),
                         ("differ", True, 0))
        self.assertIn("are now equal", database["note"])

    def test_two_checksums_of_one_transaction_count_if_no_pages_can_be_compared(self):
        self.start(FAKE_CHECKSUM="2", FAKE_BEHIND="3")
        database, _ = self.verify("--pages", "--timeout", "1", code=REFUSED)
        self.assertEqual((database["result"], database["pages_read"]), ("differ", False))
        self.assertIn("node 3 is at 9007199254740988, 5 behind", database["note"])
        out, _ = self.cli("verify", "--pages", "--timeout", "1", code=REFUSED)
        self.assertIn("the pages could not be compared", out)

    def test_a_difference_outweighs_a_good_history_and_json_has_both(self):
        self.start("--nodes", "2", FAKE_PAGES="1:1000")
        (self.base / "h.jsonl").write_text("")
        out, _ = self.cli("verify", "--pages", "--history", "h.jsonl", "-o", "json", code=REFUSED)
        document = json.loads(out)
        self.assertEqual(document["databases"][0]["differences"][0]["page"], 1000)
        self.assertEqual(document["verdicts"][0]["verdict"], "undecided")


class TestNotCompared(CompareTest):

    def test_one_that_lags_is_named_after_the_deadline(self):
        self.start(FAKE_BEHIND="3")
        for arguments, why in ((), "HTTP 503: it did not reach that transaction in time"), (
                ("--pages",), "HTTP 503: it did not come"):
            database, _ = self.verify("--timeout", "1", *arguments, code=TIMEOUT)
            self.assertEqual(database["result"], "timed_out")
            self.assertIn("node 3 is at 9007199254740988, 5 behind", database["note"])
            self.assertIn(f"node 3: {why}", database["note"])

    def test_one_that_does_not_answer_is_3(self):
        self.start("--nodes", "2")
        nodes = f"{self.http(1)},{self.http(2)},127.0.0.1:1"
        out, err = self.cli("verify", "--nodes", nodes, code=UNREACHABLE)
        self.assertEqual(out, "")
        self.assert_one_line(err, "127.0.0.1:1", "refused")


if __name__ == "__main__":
    suite.main()
