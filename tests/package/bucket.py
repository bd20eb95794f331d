"""An empty S3 bucket that checks signatures of version 4, as Amazon describes them.

libcurl sends the requests, and each release has another libcurl. The server of
../cluster/test_archive.py stores files, but takes any signature.
"""
import contextlib
import hashlib
import hmac
import http.server
import re
import threading
from urllib.parse import quote, unquote

KEY = "the-key"
SECRET = "the-secret"


def sha256(text):
    return hashlib.sha256(text.encode()).hexdigest()


def is_signed(method, target, headers):
    scope, names, signature = re.search(
        rf"Credential={KEY}/(.*), ?SignedHeaders=(.*), ?Signature=(.*)",
        headers["Authorization"]).groups()
    if any(name.lower().startswith("x-amz-") and name.lower() not in names for name in headers):
        return False
    path, _, query = target.partition("?")
    arguments = sorted([quote(unquote(part), safe="") for part in argument.partition("=")[::2]]
                       for argument in query.split("&") if argument)
    request = "\n".join([method, quote(unquote(path)), "&".join(map("=".join, arguments)),
                         *(f"{name}:{headers[name]}" for name in names.split(";")), "",
                         names, headers["x-amz-content-sha256"]])
    signed = "\n".join(["AWS4-HMAC-SHA256", headers["x-amz-date"], scope, sha256(request)])
    key = f"AWS4{SECRET}".encode()
    for part in *scope.split("/"), signed:
        key = hmac.digest(key, part.encode(), "sha256")
    return key.hex() == signature


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.verdicts.append(is_signed(self.command, self.path, self.headers))
        body = b"<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>"
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serve():
    """Yields its URL, and a list that says of each request whether its signature was right."""
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.verdicts = []
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", server.verdicts
        finally:
            server.shutdown()
