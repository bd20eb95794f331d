"""Tests own their nodes' directories. A node that requires tokens knows its owner only on its socket.

So importing this makes http.client and urllib connect there, instead of to the node's port. A connection whose
first request has a token, or X-Forwarded-For to mark a stranger, goes to the port, as do socket.create_connection()
and other programs.
"""
import contextlib
import http.client
import os
import socket

FILE = "flotilla.id.http"
nodes = []  # the newest first


def requiring_tokens(host, port):
    return [n for n in nodes if n.http_port == port and host in (n.host, "localhost") and (n.dir / "tls-only").exists()]


def at_socket(address, timeout):
    """None if no node that requires tokens listens at that address."""
    for node in requiring_tokens(*address):
        with contextlib.suppress(FileNotFoundError, ConnectionRefusedError), contextlib.ExitStack() as stack:
            directory = os.open(node.dir, os.O_PATH)  # its path may be too long for an address
            stack.callback(os.close, directory)
            s = stack.enter_context(socket.socket(socket.AF_UNIX))
            s.settimeout(timeout if isinstance(timeout, (int, float)) else None)
            s.connect(f"/proc/self/fd/{directory}/{FILE}")
            return s.dup()
    return None


def connect(address, timeout):
    if s := at_socket(address, timeout):
        return s
    if requiring_tokens(*address):  # a starting node listens on its port first, but answers only when it has its socket
        with socket.create_connection(address, timeout) as probe:
            probe.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
            probe.recv(1)
    return at_socket(address, timeout) or socket.create_connection(address, timeout)


def putheader(self, name, *values, original=http.client.HTTPConnection.putheader):
    self.is_stranger = self.is_stranger or name.lower() in ("authorization", "x-forwarded-for")
    original(self, name, *values)


def connect_http(self, original=http.client.HTTPConnection.connect):
    if self.is_stranger or self.source_address or not any(node.http_port == self.port for node in nodes):
        original(self)
        return
    self.sock = connect((self.host, self.port), self.timeout)
    if self.sock.family != socket.AF_UNIX:
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


http.client.HTTPConnection.is_stranger = False
http.client.HTTPConnection.putheader = putheader
http.client.HTTPConnection.connect = connect_http
