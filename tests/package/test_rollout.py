#!/usr/bin/python3
"""With Kubernetes' own controllers, upgrading doc/kubernetes.yaml never costs the majority."""
import json
import pathlib
import re
import shlex
import subprocess
import sys
import time
import unittest

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "cluster"))
from control_plane import PATIENCE, ControlPlane
from harness import SOURCE, figure, main, wait_for

MIN_READY_S = 3
MANIFEST = re.sub(r"minReadySeconds: \d+", f"minReadySeconds: {MIN_READY_S}",
                  (SOURCE / "doc/kubernetes.yaml").read_text())
# Release ffbe68a left the strategy to Kubernetes.
RELEASED = re.sub(r"(?m)^  updateStrategy:.*\n", "", MANIFEST)
PAGES = "".join((SOURCE / page).read_text() for page in ("doc/guides/containers.md", "doc/guides/upgrading.md", "CHANGELOG.md"))


class TestRollout(unittest.TestCase):

    @classmethod
    def setUpClass(cls):
        cls.plane = ControlPlane()
        cls.addClassCleanup(cls.plane.close)
        cls.plane.start()
        figure(cls.plane.kubectl("version").splitlines()[-1])

    def setUp(self):
        self.namespace = self.id().split(".")[-1].replace("_", "-")[:60].strip("-")
        self.kubectl("create", "namespace", self.namespace)
        self.kubectl("label", "namespace", self.namespace, "pod-security.kubernetes.io/enforce=restricted")

    # ---- Helpers

    def kubectl(self, *words, text=""):
        return self.plane.kubectl("-n", self.namespace, *words, text=text)

    def documented(self, verb):
        self.kubectl(*shlex.split(re.search(rf"\$ kubectl ({verb} .*)", PAGES)[1]))

    def uids(self):
        def of_all():
            pods = json.loads(self.kubectl("get", "pods", "-o", "json"))["items"]
            return len(pods) == 3 and {int(p["metadata"]["name"][-1]): p["metadata"]["uid"] for p in pods}
        return wait_for("three pods", of_all, PATIENCE)

    def replaced(self):
        """The pods that are new since the last call."""
        before, self.known = self.known, self.uids()
        return [n for n in before if before[n] != self.known[n]]

    def set_ready(self, n, ready=True):
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        self.kubectl("patch", "pod", f"flotilla-{n}", "--subresource=status", "-p",
                     json.dumps({"status": {"phase": "Running", "conditions": [condition]}}))

    def install(self, manifest=MANIFEST):
        """No pod is ready before all exist."""
        self.kubectl("apply", "-f", "-", text=manifest)
        self.known = self.uids()
        for n in self.known:
            self.set_ready(n)
        self.documented("wait")

    def upgrade(self):
        self.kubectl("apply", "-f", "-", text=MANIFEST.replace("image: flotilla\n", "image: flotilla:next\n"))

    def roll_out(self, patience=PATIENCE):
        script = subprocess.Popen(["bash", SOURCE / "doc/kubernetes-rollout.sh", "-n", self.namespace],
                                  env={**self.plane.env, "PATIENCE": str(patience)}, text=True,
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.addCleanup(script.communicate)
        self.addCleanup(script.kill)
        return script

    def assert_next(self, n):
        self.assertEqual(wait_for("a new pod", lambda: time.sleep(0.5) or self.replaced(), PATIENCE), [n])

    def assert_waits(self, for_what):
        script = self.roll_out(patience=3 * MIN_READY_S)
        self.assertEqual(script.wait(PATIENCE), 1)
        self.assertIn(f"waiting for {for_what}", script.stdout.read())
        self.assertEqual(self.replaced(), [])

    # ---- Tests

    def test_all_pods_come_back_while_none_is_ready(self):
        self.install()
        self.kubectl("delete", "pods", "--all")
        self.assertEqual(self.replaced(), [1, 2, 3])

    def test_a_pod_that_is_down_goes_first_and_the_others_wait_for_it(self):
        self.install()
        self.set_ready(1, False)
        self.upgrade()
        script = self.roll_out()
        self.assert_next(1)
        self.assert_waits("flotilla-1")
        for back, following in (1, 3), (3, 2):
            ready_at = time.monotonic()
            self.set_ready(back)
            self.assert_next(following)
            self.assertGreater(time.monotonic(), ready_at + MIN_READY_S)
        self.assertIsNone(script.poll())
        self.set_ready(2)
        self.assertEqual(script.wait(PATIENCE), 0)

    def test_a_bad_image_reaches_one_pod_and_is_taken_back(self):
        self.install()
        self.upgrade()
        script = self.roll_out()
        self.assert_next(3)
        self.kubectl("rollout", "undo", "statefulset/flotilla")
        self.assert_next(3)
        self.set_ready(3)
        self.assertEqual(script.wait(PATIENCE), 0)
        self.assertEqual(self.replaced(), [])

    def test_the_disruption_budget_has_the_last_word(self):
        self.install(MANIFEST.replace("maxUnavailable: 1", "maxUnavailable: 0"))
        self.kubectl("rollout", "restart", "statefulset/flotilla")
        self.assertTrue(any("disruption budget" in line for line in self.roll_out().stdout))
        self.assertEqual(self.replaced(), [])

    def check_released(self, change):
        self.install(RELEASED)
        self.set_ready(1, False)
        self.set_ready(2, False)
        change()
        self.kubectl("rollout", "restart", "statefulset/flotilla")
        self.assert_waits("flotilla-2 flotilla-1")

    def test_the_manifest_applies_over_the_released_one(self):
        self.check_released(self.upgrade)

    def test_the_released_manifest_can_be_patched(self):
        self.check_released(lambda: self.documented("patch"))

    def test_an_older_release_is_replaced_in_all_pods_together(self):
        self.install(RELEASED)
        self.documented("scale")
        self.documented("wait pod")
        self.assertEqual(self.kubectl("get", "pods", "-o", "name"), "")
        self.upgrade()
        self.assertEqual(self.replaced(), [1, 2, 3])
        images = self.kubectl("get", "pods", "-o", "jsonpath={.items[*].spec.initContainers[*].image}")
        self.assertEqual(set(images.split()), {"flotilla:next"})
        self.assertEqual(len(self.kubectl("get", "pvc", "-o", "name").split()), 3)


if __name__ == "__main__":
    main()
