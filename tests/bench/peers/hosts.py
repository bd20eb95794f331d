"""Three hosts on this machine, with a round trip between them (wire.c). Needs root."""
import contextlib
import os
import pathlib
import subprocess
from collections.abc import Iterator

from machine import Failed, Network, kill, spawn, wait_for
from peer import NODES


class Hosts(Network):
    """As a Network, it is the host of node 1."""

    def __init__(self, wire: pathlib.Path, round_trip_ms: float, log: pathlib.Path) -> None:
        super().__init__()
        if not self.own:
            raise Failed("a delayed network needs root")
        self.others = {node: Network() for node in NODES[1:]}
        self.wire = spawn(["nice", "-n", "-10", wire, round(round_trip_ms * 500),
                           *map(self.namespace, NODES)], log)
        wait_for("the delayed network", lambda: "ready" in log.read_text(), 10)
        for node in NODES:
            with self.on(node):
                subprocess.run(["ip", "-batch", "-"], text=True, check=True, timeout=10, input=(
                    f"link set wire up mtu 9000\naddress add {self.address(node)}/24 dev wire\n"))
        self._go(self.outside)

    def address(self, node: int) -> str:
        return f"10.77.0.{node}"

    def namespace(self, node: int) -> str:
        return f"/proc/{os.getpid()}/fd/{self.others.get(node, self).inside}"

    @contextlib.contextmanager
    def on(self, node: int) -> Iterator[None]:
        self._go(self.others.get(node, self).inside)
        try:
            yield
        finally:
            self._go(self.inside)

    def close(self) -> None:
        kill(self.wire)
        for host in self.others.values():
            host.close()
        super().close()
