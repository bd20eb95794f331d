#!/usr/bin/python3
"""doc/flotilla-alerts.yml: promtool evaluates the rules on a real node's metrics, with one of them changed at a time."""
import json
import re
import subprocess
import time

import harness
import suite
from harness import wait_for

RULES = harness.SOURCE / "doc/flotilla-alerts.yml"
DAY, GROWS = 86400, "0+1"
FAULTS = {
    "NodeDown": {"up": 0},
    "NoLeader": {"has_leader": 0},
    "WritesFail": {"writes_work": 0},
    "NotReady": {"ready": 0},
    "NotWell": {"well": 0},
    "NoNodeMayFail": {"nodes_may_fail": 0},
    "Sick": {'sick{cause="dns"}': 1},
    "LacksPages": {'sick{cause="lacks_pages"}': 1},
    "DatabaseSick": {"databases_sick": 1},
    "DiskLow": {"disk_low": 1},
    "CorruptPage": {"corrupt_pages_total": GROWS},
    "ProgramDown": {"program_running": 0},
    "ProgramWithoutStandby": {"program_standbys": 0},
    "ProgramFails": {"program_failed_standbys": 1},
    "Drained": {"lame_duck": 1},
    "WritersWait": {"waiting": 1},
    "WritersRefused": {"buffer_refused_total": GROWS},
    "UnknownOutcomes": {'txn_total{result="unknown"}': GROWS},
    "LateCommits": {"late_commits_total": GROWS},
    "ArchiveFails": {"archive_failing": 1},
    "ArchiveBehind": {"archive_behind_seconds": "0+60"},
    "ArchiveLostFiles": {"archive_losses_total": GROWS},
    "CertificateExpires": {"certificate_expires_seconds": 30 * DAY + 600},  # only `- time()` brings it below the limit
    "AuthorityExpires": {"certificate_expires_seconds": DAY, "authority_expires_seconds": DAY},
}


def case(healthy, alert):
    changed = {'up{job="flotilla"}' if name == "up" else f"flotilla_{name}": v for name, v in FAULTS.get(alert, {}).items()}
    series = [{"series": name, "values": f"{value}x70"} for name, value in {**healthy, **changed}.items()]
    firing = [{"labels": f'{{alertname="Flotilla{alert}"}}', "value": 1}] if alert else []
    return {"name": alert, "interval": "1m", "input_series": series, "promql_expr_test": [
        {"expr": 'max by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "65m", "exp_samples": firing}]}


class TestAlerts(harness.ClusterTest):

    def test_none_fires_for_a_healthy_node_and_each_for_its_fault(self):
        self.client(1).sql("CREATE TABLE t(x)")
        self.cluster.cli("config", "set", "archive", f"file://{self.cluster.base}/archive")
        metrics = wait_for("health", lambda: re.search(r"(?s).*may_fail 1\n.*_well 1\n.*", self.cluster[1].http("/metrics")[1]))[0]
        used = set(re.findall(r"flotilla_\w+", RULES.read_text()))
        self.assertLessEqual(used, set(re.findall(r"# TYPE (\w+)", metrics)))
        # Of many databases only a few have series, and a closed one forgets its counters.
        self.assertEqual(used & set(re.findall(r"(\w+)\{db=", metrics)), set())
        self.assertEqual(set(re.findall(r"alert: Flotilla(\w+)", RULES.read_text())), set(FAULTS))

        healthy = {name + labels: int(value) - int(time.time()) * ("expires" in name)  # promtool's clock begins at 0
                   for name, labels, value in re.findall(r"(?m)^(\w+)(\S*) (\d+)$", metrics) if name in used}
        file = self.cluster.base / "alerts.json"
        file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case(healthy, alert) for alert in ("", *FAULTS)]}))
        for command in ("check", "rules", RULES), ("test", "rules", file):
            done = subprocess.run(["promtool", *command], capture_output=True, text=True, timeout=120)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)


if __name__ == "__main__":
    suite.main()
