"""PostgreSQL, Debian's: node 1 is the primary, and a commit waits for one of two standbys."""
import os
import pathlib
import shutil
import signal
import subprocess

from machine import Failed, first_line, free_ports, wait_for
from peer import NODES, START_S, Peer

AS_USER = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=QUIT"]
SETTINGS = "unix_socket_directories=''\nsynchronous_standby_names='ANY 1 (*)'\n"


class Postgresql(Peer):
    name, label, driver = "postgresql", "PostgreSQL", "postgresql"
    form = "the same statements, through libpq; the clients of every host connect to the primary"
    programs = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"), default=pathlib.Path("/none"))

    def missing(self) -> str:
        if not self.tools.has_driver(self.driver):
            return "the client was built without it (Debian: libpq-dev, then configure, make clean, make)"
        if os.getuid() != 0:
            return "only root can start it as its own user"
        return "" if (self.programs / "postgres").exists() else "it is not installed (Debian: postgresql)"

    def version(self) -> str:
        return str(first_line([self.programs / "postgres", "--version"]))

    def settings(self) -> str:
        return "defaults, synchronous_standby_names='ANY 1 (*)'"

    def run(self, program: str, *arguments: object) -> str:
        p = subprocess.run([*AS_USER, str(self.programs / program), *map(str, arguments)], cwd="/",
                           capture_output=True, text=True, check=False, timeout=180)
        if p.returncode != 0:
            raise Failed(f"{program}: {p.stderr.strip()}")
        return p.stdout

    def sql(self, statement: str) -> str:
        return self.run("psql", "-qAt", self.target(1), "-c", statement).strip()

    def start(self) -> None:
        self.ports = dict(zip(NODES, free_ports(len(NODES))))
        self.dir.parent.chmod(0o711)
        shutil.chown(self.dir, "postgres")
        self.run("initdb", "-A", "trust", "-N", self.node_dir(1))
        with open(self.node_dir(1) / "pg_hba.conf", "a") as f:
            f.write("host all,replication all samenet trust\n")
        with open(self.node_dir(1) / "postgresql.conf", "a") as f:
            f.write(SETTINGS)
        self.start_node(1)
        for node in NODES[1:]:
            self.run("pg_basebackup", "-d", self.target(1), "-c", "fast", "-N", "-R", "-D", self.node_dir(node))
            self.start_node(node)
        wait_for("two standbys", lambda: self.sql(
            "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'") == "2", START_S)
        self.sql("CREATE TABLE load(id BIGSERIAL PRIMARY KEY, body TEXT)")

    def start_node(self, node: int) -> None:
        self.spawn_node(node, [*AS_USER, self.programs / "postgres", "-D", self.node_dir(node),
                               "-p", self.ports[node], "-h", self.network.address(node)], cwd="/")
        wait_for(f"PostgreSQL's node {node}", lambda: "ready to accept" in self.log(node).read_text(), START_S)

    def stop(self) -> None:
        for process in self.processes.values():
            process.send_signal(signal.SIGQUIT)
        super().stop()

    def leader(self) -> int:
        return 1

    def server(self, node: int) -> str:
        return f"postgresql://postgres@{self.network.address(node)}:{self.ports[node]}?sslmode=disable"

    def target(self, node: int) -> str:
        return self.server(1)

    def count(self) -> int:
        return int(self.sql("SELECT count(*) FROM load"))
