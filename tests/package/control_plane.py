"""Kubernetes' own API server and controllers, from PATH, in a network with only loopback.

There are no kubelets, so no container runs. The test says which pods are ready, and a deleted pod
is gone at once.
"""
import ctypes
import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import time
import unittest

from harness import wait_for

CLONE_NEWNET = 0x40000000
PROGRAMS = "etcd", "kube-apiserver", "kube-controller-manager", "kubectl"
PATIENCE = 180
CONFIG = {"apiVersion": "v1", "kind": "Config", "current-context": "test",
          "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
          "clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1:6443",
                                                    "certificate-authority": "apiserver.crt"}}],
          "users": [{"name": "test", "user": {"token": "test"}}]}


class ControlPlane:
    def __init__(self):
        """Moves this process out of the machine's network, so the usual ports are free."""
        if not all(map(shutil.which, PROGRAMS)):
            raise unittest.SkipTest("needs Kubernetes' programs; ./check --all fetches them with micromamba")
        if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
            raise unittest.SkipTest("needs root, for a network namespace")
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        self.home = pathlib.Path(tempfile.mkdtemp())
        self.env = {"PATH": os.environ["PATH"], "HOME": str(self.home), "KUBECONFIG": str(self.home / "config")}
        self.processes = []

    def spawn(self, command):
        argv = command.split()
        with open(self.home / f"{argv[0]}.log", "w") as log:
            self.processes.append(subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *argv], cwd=self.home,
                                                   env=self.env, stdout=log, stderr=log))

    def start(self):
        (self.home / "config").write_text(json.dumps(CONFIG))
        (self.home / "tokens").write_text("test,test,1,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", self.home / "key"], check=True, capture_output=True)
        self.spawn("etcd --unsafe-no-fsync")
        self.spawn("kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 "
                   "--advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir=. "
                   "--token-auth-file=tokens --service-account-issuer=test --service-account-key-file=key "
                   "--service-account-signing-key-file=key --disable-admission-plugins=ServiceAccount")
        wait_for("the API server", lambda: time.sleep(1) or self.kubectl("get", "--raw", "/readyz"), PATIENCE)
        self.spawn("kube-controller-manager --kubeconfig=config --controllers=statefulset,disruption "
                   "--leader-elect=false --secure-port=0")

    def kubectl(self, *words, text=""):
        done = subprocess.run(["kubectl", *words], input=text, env=self.env, text=True, capture_output=True,
                              timeout=PATIENCE)
        if done.returncode != 0:
            raise LookupError(done.stderr)
        return done.stdout

    def close(self):
        for process in self.processes:
            process.kill()
            process.wait()
        shutil.rmtree(self.home)
