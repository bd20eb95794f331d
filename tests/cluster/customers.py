"""Customers of one node, as they arrive through a proxy: all from one address, over TLS, each with its token.
For test_neighbours.py and tests/bench/neighbours."""
import contextlib
import http.client
import json
import resource
import select
import ssl

import harness

INSERT = "INSERT INTO t VALUES (1)"
ENDLESS = "WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r) SELECT count(*) FROM r"
PATIENCE_S = 20 * harness.SLOWNESS

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def token_for(cluster, role, name, *databases):
    done = cluster.cli("token", role, name, "--with-history", *(f"--database={d}" for d in databases))
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def answered(connections):
    """Those on which an answer has begun to arrive."""
    poll = select.poll()
    for c in connections:
        poll.register(c.sock, select.POLLIN)
    ready = {fd for fd, _ in poll.poll(0)}
    return [c for c in connections if c.sock.fileno() in ready]


class Customer(contextlib.ExitStack):
    """It has a database with the table t. Closing it ends all that it has begun."""

    def __init__(self, cluster, database, token=None):
        super().__init__()
        self.node, self.database = cluster[1], database
        self.token = token or token_for(cluster, "write", database, database)
        self.tls = ssl.create_default_context(cafile=cluster.dir / "authority.pem")
        self.own = self.connect()
        self.ask("PUT", "")
        self.sql("CREATE TABLE IF NOT EXISTS t(x)")

    def connect(self):
        c = http.client.HTTPSConnection("127.0.0.1", self.node.http_port, context=self.tls, timeout=PATIENCE_S)
        return self.enter_context(contextlib.closing(c))

    def send(self, method, route, body=None, on=None, **headers):
        c = on or self.connect()
        c.request(method, f"/_db/{self.database}{route}", body and json.dumps(body).encode(),
                  {"Authorization": f"Bearer {self.token}", "X-Forwarded-For": "192.0.2.1", **headers})
        return c

    def ask(self, method, route, body=None):
        reply = self.send(method, route, body, self.own).getresponse()
        text = reply.read()
        assert reply.status in (200, 201), (self.database, route, reply.status, text)
        return text

    def sql(self, sql, arguments="", **more):
        return json.loads(self.ask("POST", f"/sql{arguments}", {**more, "sql": sql}))

    # ---- Ordinary work ----

    def read(self):
        self.sql("SELECT x FROM t LIMIT 1")

    def fresh_read(self):
        self.sql("SELECT x FROM t LIMIT 1", "?level=linearizable")

    def write(self):
        self.sql(INSERT)

    def transaction(self):
        baton = None
        for sql in "BEGIN IMMEDIATE", INSERT, "COMMIT":
            baton = self.sql(sql, baton=baton).get("baton")

    def changes(self):
        self.ask("GET", "/changes?from=0&to=1")

    # ---- Ways to take much ----

    def lock(self):
        """As a migration does. Returns the connection that holds the write lock."""
        migration = self.node.client(self.database)
        self.callback(migration.close)
        migration.sql("BEGIN IMMEDIATE")
        return migration

    def send_many(self, n, sql, arguments="", **more):
        return [self.send("POST", f"/sql?timeout=600{arguments}", {**more, "sql": sql}) for _ in range(n)]

    def listen(self, arguments="", **headers):
        return self.enter_context(self.send("GET", f"/changes{arguments}", **headers).getresponse())

    def waiting_transactions(self):
        self.lock()
        self.send_many(20, "BEGIN IMMEDIATE", baton=None)

    def waiting_writes(self):
        self.lock()
        self.send_many(220, INSERT)

    def open_transactions(self):
        self.send_many(80, "BEGIN", baton=None)

    def slow_reads(self):
        self.send_many(20, ENDLESS)

    def slow_fresh_reads(self):
        self.send_many(20, ENDLESS, "&level=linearizable")

    def idle_streams(self):
        for _ in range(290):
            self.listen()

    def different_streams(self):
        for i in range(96):
            self.listen(f"?table=t{i}")

    def idle_connections(self):
        for _ in range(700):
            self.send("POST", "/sql", {"sql": "SELECT 1"}).getresponse().read()


WORK = Customer.read, Customer.fresh_read, Customer.write, Customer.transaction, Customer.changes
EXCESSES = (Customer.waiting_transactions, Customer.waiting_writes, Customer.open_transactions, Customer.slow_reads,
            Customer.slow_fresh_reads, Customer.idle_streams, Customer.different_streams, Customer.idle_connections)
