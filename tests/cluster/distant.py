"""A cluster with a round trip between its nodes."""
import re
import struct
import time

import faultproxy


def counter(node, name):
    return int(re.search(rf"^flotilla_{name}_total (\d+)", node.http("/metrics")[1], re.M)[1])


def has_read_lease(node):
    until, = struct.unpack_from("=q", (node.dir / "flotilla.id.reads").read_bytes(), 8)
    return until > time.clock_gettime(time.CLOCK_BOOTTIME) * 1000


class DistantTest(faultproxy.PartitionTest):
    """Node 1 leads, and all have the table t."""

    trip_ms = 60
    env = {"FLOTILLA_ELECTION": "2000"}

    def setUp(self):
        super().setUp()
        self.proxy.set_round_trip(self.trip_ms)
        self.cluster.make_lead(self.cluster[1])
        self.client(1).sql("CREATE TABLE t(n)")
        self.cluster.wait_converged(self.database)
