"""A load balancer for libSQL's protocol that gives each request to the next node, even within a
transaction.

Like a real one, it skips a node that refuses the connection, answers 502 if a node dies after it
has got the request, and never sends a request twice. It adds X-Forwarded-For, so its clients need
a token although they run as the nodes' user.
"""
import collections
import http.client
import http.server
import itertools
import json
import threading

import harness

# `home` is the node that opened the request's stream; None if the request opens one.
Request = collections.namedtuple("Request", "node home body")


class Balancer(http.server.ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, nodes):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.nodes = list(nodes)
        self.turns = itertools.count()
        self.homes = {}  # by baton
        self.answered = []  # Requests
        # For faults: called with each Request before it is sent, and before its answer is read.
        self.before = self.after = lambda request: None
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()

    def restart(self, node):
        """Starts a dead node. As with a health check, it gets requests once /readyz says so."""
        everybody = self.nodes
        self.nodes = [n for n in everybody if n is not node]
        node.start()
        self.nodes = everybody

    def forward(self, method, path, headers, body):
        """(status, content type, body)"""
        home = self.homes.get(json.loads(body).get("baton")) if body else None
        nodes = self.nodes
        turn = next(self.turns) % len(nodes)
        for node in nodes[turn:] + nodes[:turn]:
            request = Request(node, home, body)
            self.before(request)
            link = http.client.HTTPConnection("127.0.0.1", request.node.http_port,
                                              timeout=60 * harness.SLOWNESS)
            try:
                link.request(method, path, body, headers)
                self.after(request)
                answer = link.getresponse()
                content = answer.read()
            except ConnectionRefusedError:
                continue
            except (ConnectionError, http.client.IncompleteRead) as e:
                return 502, "text/plain", repr(e).encode()
            finally:
                link.close()
            self.answered.append(request)
            # A cursor's answer has the baton in the first of its lines.
            if body and answer.status == 200:
                baton = json.JSONDecoder().raw_decode(content.decode())[0]["baton"]
                if baton:
                    self.homes[baton] = home or request.node
            return answer.status, answer.getheader("Content-Type", "text/plain"), content
        return 502, "text/plain", b"no node takes the connection"


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {**self.headers, "X-Forwarded-For": "192.0.2.1"}
        status, kind, content = self.server.forward(self.command, self.path, headers, body)
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST

    def log_request(self, *_):
        pass
