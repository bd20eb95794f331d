#!/usr/bin/python3
"""The faults of lab.py take effect, and end."""
import socket
import subprocess

import lab


class TestLab(lab.LabTest):
    disks = {2: lab.NO_JOURNAL, 3: lab.JOURNAL}

    def test_a_read_waits_until_the_disk_is_released(self):
        for disk in self.cluster[2].disk, self.cluster[3].disk:
            file = disk.mount_point / "file"
            file.write_text("content")
            lab.evict(file)
            disk.hang()
            reader = subprocess.Popen(["cat", file], stdout=subprocess.PIPE)
            self.assertRaises(subprocess.TimeoutExpired, reader.wait, 1)
            disk.release()
            self.assertEqual(reader.communicate(timeout=30)[0], b"content")
        self.writer(3)
        self.assertIn(self.cluster[3].host, self.cluster.cli("status").stdout)

    def test_a_firewall_forgets_only_open_connections(self):
        def connect():
            with self.cluster[1].inside():
                return self.enterContext(socket.create_connection(server.getsockname(), 2))
        with self.cluster[3].inside():
            server = self.enterContext(socket.create_server((self.cluster[3].host, 0)))
        old = connect()
        self.cluster.forget_connections()
        self.enterContext(server.accept()[0]).sendall(b"x")
        self.assertRaises(TimeoutError, old.recv, 1)
        connect()
        self.cluster.cut(self.cluster[3])
        self.assertRaises(TimeoutError, connect)
        self.cluster.heal()
        connect()


if __name__ == "__main__":
    lab.main()
