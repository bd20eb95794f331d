"""Runs the pods of a StatefulSet, in place of Kubernetes' controller and kubelet.

From the manifest it takes ordinals, names, the order of containers and sidecars, commands,
variables, users, volumes with fsGroup, probes, restarts and the time to stop. It refuses a field
that it does not know. Those in NOT_RUN it knows, and leaves out.
"""
import http.client
import itertools
import os
import re
import shutil
import stat
import threading
import time

import yaml

from container import Container
from pod_network import DOMAIN, RESOLV_CONF, Sandbox

NOT_RUN = {"affinity", "automountServiceAccountToken", "imagePullPolicy", "minReadySeconds",
           "resources", "seccompProfile", "updateStrategy"}
POWERLESS = {"readOnlyRootFilesystem": True, "allowPrivilegeEscalation": False,
             "capabilities": {"drop": ["ALL"]}}


def only(fields, known):
    unknown = set(fields) - set(known.split()) - NOT_RUN
    assert not unknown, f"the manifest has what is not carried out here: {unknown}"
    return fields


def give_to_group(top, group, bits):
    """What fsGroup does to a volume."""
    for path in top, *top.rglob("*"):
        if not path.is_symlink():
            os.chown(path, -1, group)
            path.chmod(path.stat().st_mode | bits | (stat.S_ISGID | 0o110 if path.is_dir() else 0))


def port_of(spec, port):
    return {p["name"]: p["containerPort"] for p in spec["ports"]}.get(port, port)


class Probe:
    def __init__(self, spec, kind, address):
        self.spec = only(spec[kind], "httpGet periodSeconds timeoutSeconds failureThreshold")
        self.get = only(self.spec["httpGet"], "path port")
        self.address, self.port = address, port_of(spec, self.get["port"])
        self.due = self.failures = 0
        self.passed = False

    def ask(self):
        """If it is time to."""
        if time.monotonic() < self.due:
            return
        self.due = time.monotonic() + self.spec["periodSeconds"]
        link = http.client.HTTPConnection(self.address, self.port, self.spec["timeoutSeconds"])
        try:
            link.request("GET", self.get["path"], headers={
                "User-Agent": "kube-probe/1.31", "Accept": "*/*", "Connection": "close"})
            good = 200 <= link.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            good = False
        link.close()
        self.failures = 0 if good else self.failures + 1
        self.passed = good or (self.passed and not self.failed())

    def failed(self):
        return self.failures >= self.spec["failureThreshold"]


class Kept:
    """A container that is probed, and started again when it ends or is not alive."""

    def __init__(self, pod, spec):
        self.pod, self.spec = pod, spec
        self.restarts = 0
        self.killed_by_probe = False
        self.start()

    def start(self):
        self.probes = {kind: Probe(self.spec, f"{kind}Probe", self.pod.sandbox.address)
                       for kind in ("startup", "liveness", "readiness") if f"{kind}Probe" in self.spec}
        self.container = self.pod.start_container(self.spec)

    def passed(self, kind):
        return kind not in self.probes or self.probes[kind].passed

    def tend(self):
        for kind, probe in self.probes.items():
            if (kind == "startup") != self.passed("startup"):
                probe.ask()
            if kind != "readiness" and probe.failed():
                self.killed_by_probe = True
                self.container.stop(self.pod.grace)
        if not self.container.running():
            self.restarts += 1
            assert self.restarts < 5, f"{self.spec['name']} ends again and again"
            self.start()


class Pod(threading.Thread):
    def __init__(self, owner, ordinal):
        super().__init__(daemon=True)
        self.owner, self.ordinal = owner, ordinal
        self.name = f"{owner.name}-{ordinal}"
        self.full_name = f"{self.name}.{owner.spec['serviceName']}.{DOMAIN}"
        self.spec = only(owner.spec["template"]["spec"], "initContainers containers volumes "
                         "securityContext terminationGracePeriodSeconds enableServiceLinks")
        self.security = only(self.spec["securityContext"],
                             "runAsNonRoot runAsUser runAsGroup fsGroup fsGroupChangePolicy")
        self.grace = self.spec["terminationGracePeriodSeconds"]
        self.directory = owner.directory / f"{next(owner.serial):02}-{self.name}"
        self.kept = {}
        self.exit_codes = {}
        self.error = None
        self.deleted = threading.Event()
        self.start()

    # -- volumes

    def claim(self, name):
        """A new one is an empty ext4."""
        top, group = self.owner.directory / f"{name}-{self.name}", self.security["fsGroup"]
        if not top.exists():
            top.mkdir(0o755)
            (top / "lost+found").mkdir(0o700)
        fits = top.stat().st_gid == group and top.stat().st_mode & 0o2770 == 0o2770
        if not (fits and self.security.get("fsGroupChangePolicy") == "OnRootMismatch"
                and self.owner.driver_obeys_policy):
            give_to_group(top, group, 0o660)
        return top

    def volume(self, spec):
        top = self.directory / only(spec, "name secret emptyDir")["name"]
        top.mkdir()
        top.chmod(0o777)
        if "secret" in spec:
            secret = only(spec["secret"], "secretName defaultMode")
            (top / "..data").mkdir()
            for name, text in self.owner.secrets[secret["secretName"]].items():
                (top / "..data" / name).write_text(text)
                (top / "..data" / name).chmod(secret.get("defaultMode", 0o644))
                (top / name).symlink_to(f"..data/{name}")
        give_to_group(top, self.security["fsGroup"], 0o440 if "secret" in spec else 0o660)
        return top

    def mounts(self, spec):
        for mount in spec["volumeMounts"]:
            only(mount, "name mountPath subPath readOnly")
            source = self.volumes[mount["name"]] / mount.get("subPath", "")
            source.mkdir(exist_ok=True)  # and then it is root's
            yield source, mount["mountPath"], "ro" if mount.get("readOnly") else "rw"
        for name in "hosts", "resolv.conf":
            yield self.directory / name, f"/etc/{name}", "ro"

    # -- containers

    def variables(self, spec):
        fields = {"metadata.labels['apps.kubernetes.io/pod-index']": str(self.ordinal)}
        env = {"HOSTNAME": self.name}
        if self.spec.get("enableServiceLinks", True):
            env.update({f"{name.upper()}_SERVICE_HOST": "10.96.0.20"
                        for name, service in self.owner.services.items() if "clusterIP" not in service})
        for v in spec.get("env", []):
            env[v["name"]] = v["value"] if "value" in v else fields[v["valueFrom"]["fieldRef"]["fieldPath"]]
        return env

    def start_container(self, spec):
        only(spec, "name image command args env ports volumeMounts securityContext restartPolicy "
                   "startupProbe livenessProbe readinessProbe")
        own = only(spec["securityContext"], "runAsUser runAsGroup " + " ".join(POWERLESS))
        security = {**self.security, **own}
        assert security["runAsUser"] != 0 and all(security[k] == v for k, v in POWERLESS.items())
        image, env = self.owner.images[spec["image"]], self.variables(spec)
        argv = (spec["command"] + spec.get("args", []) if "command" in spec
                else image.entrypoint + spec.get("args", image.cmd))
        argv = [re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), w) for w in argv]
        return Container(image, argv, self.directory / f"{spec['name']}.log", env=env,
                         mounts=list(self.mounts(spec)), beside=self.sandbox.enter,
                         user="{runAsUser}:{runAsGroup}".format(**security), groups=[security["fsGroup"]])

    # -- its life

    def set_up(self):
        self.directory.mkdir()
        self.volumes = {v["name"]: self.volume(v) for v in self.spec["volumes"]}
        for template in self.owner.spec["volumeClaimTemplates"]:
            self.volumes[template["metadata"]["name"]] = self.claim(template["metadata"]["name"])
        for name, text in (("resolv.conf", RESOLV_CONF), ("hosts", "127.0.0.1 localhost\n"
                           f"{self.sandbox.address} {self.full_name} {self.name}\n")):
            (self.directory / name).write_text(text)
            (self.directory / name).chmod(0o644)

    def tend_until(self, condition):
        while not condition() and not self.deleted.wait(0.1):
            for kept in self.kept.values():
                kept.tend()

    def live(self):
        self.set_up()
        headless = self.owner.services[self.owner.spec["serviceName"]]
        assert headless["clusterIP"] == "None"
        if headless.get("publishNotReadyAddresses"):
            self.owner.network.names.publish(self.full_name, self.sandbox.address)
        for spec in self.spec["initContainers"]:
            if spec.get("restartPolicy") == "Always":
                sidecar = self.kept[spec["name"]] = Kept(self, spec)
                self.tend_until(lambda: sidecar.passed("startup"))
            else:
                self.start_container(spec).finish(120)
        for spec in self.spec["containers"]:
            self.kept[spec["name"]] = Kept(self, spec)
        self.tend_until(lambda: False)
        deadline = time.monotonic() + self.grace
        for name, kept in reversed(self.kept.items()):
            self.exit_codes[name] = kept.container.stop(max(0, deadline - time.monotonic()))

    def run(self):
        try:
            self.sandbox = Sandbox(self.owner.network, self.name)
            try:
                self.live()
            finally:
                self.sandbox.close()
        except Exception as e:  # the test's thread raises it
            self.error = e

    def ready(self):
        if self.error:
            raise AssertionError(f"pod {self.name} failed") from self.error
        return (all(spec["name"] in self.kept for spec in self.spec["containers"])
                and all(kept.passed("readiness") for kept in list(self.kept.values())))

    def has_its_name(self):
        return self.owner.network.names.visible(self.full_name) == self.sandbox.address

    def container(self, name):
        return self.kept[name].container

    def kill(self):
        self.grace = 0
        self.deleted.set()


class StatefulSet:
    def __init__(self, manifest, images, network, directory):
        objects = list(yaml.safe_load_all(manifest))
        own, = (o for o in objects if o["kind"] == "StatefulSet")
        self.name = own["metadata"]["name"]
        self.spec = only(own["spec"], "serviceName replicas ordinals podManagementPolicy selector "
                                      "template volumeClaimTemplates")
        self.services = {o["metadata"]["name"]: o["spec"] for o in objects if o["kind"] == "Service"}
        labels = self.spec["template"]["metadata"]["labels"]
        for selector in (o["spec"]["selector"] for o in objects):
            assert selector.get("matchLabels", selector).items() <= labels.items(), selector
        assert self.spec["podManagementPolicy"] == "Parallel", "pods are started at once here"
        self.images, self.network, self.directory = images, network, directory
        self.secrets = {}  # name: {file: text}
        self.driver_obeys_policy = True  # some storage drivers apply fsGroup at every mount
        self.serial = itertools.count()
        self.pods = {}
        first = self.spec.get("ordinals", {}).get("start", 0)
        self.ordinals = range(first, first + self.spec["replicas"])
        directory.mkdir()

    def create(self, *ordinals):
        for ordinal in ordinals:
            self.pods[ordinal] = Pod(self, ordinal)

    def delete(self, *ordinals):
        """Returns the pods, when they have ended."""
        pods = [self.pods[ordinal] for ordinal in ordinals]
        for pod in pods:
            pod.deleted.set()
        for pod in pods:
            pod.join()
        return pods

    def logs(self, lines=40):
        return "".join(f"--- {log.parent.name}/{log.name}\n"
                       + "".join(log.read_text().splitlines(True)[-lines:])
                       for log in sorted(self.directory.glob("*/*.log")) if log.stat().st_size)

    def close(self):
        for pod in self.pods.values():
            pod.kill()
        self.delete(*self.pods)
        if not os.environ.get("TEST_KEEP"):
            shutil.rmtree(self.directory)
