"""A small S3 on loopback, in the test's own process, with one bucket in memory.

    with s3mock.Server() as s3:
        harness.Cluster(1, {**s3.env, "FLOTILLA_ARCHIVE": s3.url()})

Like Amazon's, it checks signatures, checksums and the time of a request. It has no faults of its
own: a test sets `hook`, which sees each valid request and may answer in the server's place.
"""
import base64
import bisect
import collections
import dataclasses
import datetime
import hashlib
import hmac
import http.server
import re
import sys
import threading
import time
import uuid
from urllib.parse import parse_qsl, quote, unquote
from xml.sax.saxutils import escape

BUCKET = "backups"
KEY = "MOCKKEY"
SECRET = "mock/secret+"
PROLOG = b'<?xml version="1.0" encoding="UTF-8"?>\n'
SKEW_MAX_S = 900
LAST_CHARACTER = chr(sys.maxunicode)

# kind: list, peek, get, put, delete; and for an upload in parts begin, part, complete, abort.
Request = collections.namedtuple("Request", "kind key query headers body key_id region")


@dataclasses.dataclass
class Answer:
    status: int = 200
    body: bytes = b""
    headers: dict = dataclasses.field(default_factory=dict)
    is_cut: bool = False  # the connection ends in the middle of the body


def elements(**texts):
    return "".join(f"<{name}>{escape(str(text))}</{name}>" for name, text in texts.items())


def document(root, content, status=200):
    return Answer(status, PROLOG + f"<{root}>{content}</{root}>".encode())


def error(status, code, message=""):
    return document("Error", elements(Code=code, Message=message), status)


def etag(data):
    return {"ETag": f'"{hashlib.md5(data).hexdigest()}"'}


def kind_of(method, query, headers):
    if "uploadId" in query:
        return {"PUT": "part", "POST": "complete", "DELETE": "abort"}[method]
    if "list-type" in query:
        return "list"
    if "Range" in headers:
        return "peek"
    return "begin" if "uploads" in query else method.lower()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def date_time_string(self, timestamp=None):
        return super().date_time_string(time.time() + self.server.clock_ahead_s)

    def signature(self, request, scope, names):
        lines = [self.command, quote(unquote(self.path.partition("?")[0])),
                 "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(request.query.items()))]
        lines += [f"{name}:{self.headers[name]}" for name in names]
        lines += ["", ";".join(names), hashlib.sha256(request.body).hexdigest()]
        digest = hashlib.sha256("\n".join(lines).encode()).hexdigest()
        key = f"AWS4{self.server.secrets[request.key_id]}".encode()
        for step in scope.split("/"):
            key = hmac.digest(key, step.encode(), "sha256")
        text = f"AWS4-HMAC-SHA256\n{self.headers['x-amz-date']}\n{scope}\n{digest}"
        return hmac.digest(key, text.encode(), "sha256").hex()

    def refusal(self, request, scope, fields):
        names = sorted(fields["SignedHeaders"].split(";"))
        if request.key_id not in self.server.secrets:
            return error(403, "InvalidAccessKeyId")
        if any(name.startswith("x-amz-") and name not in names for name in map(str.lower, self.headers)):
            return error(403, "AccessDenied", "There were headers present which were not signed")
        if fields["Signature"] != self.signature(request, scope, names):
            return error(403, "SignatureDoesNotMatch")
        signed_at = datetime.datetime.fromisoformat(self.headers["x-amz-date"]).timestamp()
        if abs(time.time() + self.server.clock_ahead_s - signed_at) > SKEW_MAX_S:
            return error(403, "RequestTimeTooSkewed")
        md5 = self.headers["Content-MD5"]
        if md5 and base64.b64decode(md5) != hashlib.md5(request.body).digest():
            return error(400, "BadDigest")
        return None

    def decide(self):
        s3 = self.server
        path, _, arguments = self.path.partition("?")
        if not path.startswith(f"{s3.root}/"):
            return Answer(404)
        bucket, _, key = unquote(path[len(s3.root) + 1:]).partition("/")
        query = dict(parse_qsl(arguments, keep_blank_values=True))
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        fields = dict(re.findall(r"(\w+)=([^, ]+)", self.headers.get("Authorization", "")))
        if not fields:
            return error(403, "AccessDenied")
        key_id, scope = fields["Credential"].split("/", 1)
        request = Request(kind_of(self.command, query, self.headers), key, query, self.headers, body,
                          key_id, scope.split("/")[1])
        with s3.lock:
            s3.requests[request.kind] += 1
        if bucket != BUCKET:
            return error(404, "NoSuchBucket")
        return self.refusal(request, scope, fields) or (s3.hook and s3.hook(request)) or s3.answer(request)

    def respond(self):
        time.sleep(self.server.delay_s)
        answer = self.decide()
        self.send_response(answer.status)
        for name, value in {**answer.headers, "Content-Length": len(answer.body)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer.body[:len(answer.body) // 2] if answer.is_cut else answer.body)
        self.close_connection |= answer.is_cut

    do_GET = do_PUT = do_POST = do_DELETE = respond


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, root=""):
        super().__init__(("127.0.0.1", 0), Handler)
        self.root = root  # the endpoint's path
        self.endpoint = f"http://127.0.0.1:{self.server_port}{root}"
        self.env = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": SECRET, "no_proxy": "127.0.0.1"}
        self.secrets = {KEY: SECRET}
        self.hook = None  # takes a Request, on any thread; returns an Answer or None
        self.delay_s = 0  # of each request
        self.clock_ahead_s = 0
        self.page_size = 1000
        self.requests = collections.Counter()  # by kind
        self.objects = {}  # change it only through store() and remove()
        self.sorted_keys = []
        self.uploads = {}
        self.lock = threading.RLock()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address):
        if not isinstance(sys.exception(), ConnectionError):  # tests kill their clients
            super().handle_error(request, client_address)

    def url(self, path="archive"):
        return f"s3://{BUCKET}/{quote(path)}?endpoint={self.endpoint}"

    def keys(self, containing=""):
        with self.lock:
            return [key for key in self.sorted_keys if containing in key]

    def store(self, key, data):
        with self.lock:
            if key not in self.objects:
                bisect.insort(self.sorted_keys, key)
            self.objects[key] = data

    def remove(self, key):
        with self.lock:
            if self.objects.pop(key, None) is not None:
                del self.sorted_keys[bisect.bisect_left(self.sorted_keys, key)]

    def answer(self, request):
        """Carries the request out. A hook may call this, and spoil the result."""
        with self.lock:
            if request.kind in ("get", "peek") and request.key not in self.objects:
                return error(404, "NoSuchKey")
            if "uploadId" in request.query and request.query["uploadId"] not in self.uploads:
                return error(404, "NoSuchUpload")
            return getattr(self, f"on_{request.kind}")(request)

    def on_list(self, request):
        keys, prefix = self.sorted_keys, request.query.get("prefix", "")
        token = request.query.get("continuation-token")
        after = base64.b64decode(token).decode() if token else request.query.get("start-after", "")
        first = bisect.bisect_left(keys, prefix)
        entries = []
        while True:
            at = bisect.bisect_right(keys, after, first)
            has_more = at < len(keys) and keys[at].startswith(prefix)
            if not has_more or len(entries) == self.page_size:
                break
            after = keys[at]
            folder = after[:after.find("/", len(prefix)) + 1]
            if folder and "delimiter" in request.query:
                entries.append(f"<CommonPrefixes>{elements(Prefix=folder)}</CommonPrefixes>")
                after = folder + LAST_CHARACTER
            else:
                entries.append(f"<Contents>{elements(Key=after, Size=len(self.objects[after]))}</Contents>")
        if has_more:
            entries.append(elements(NextContinuationToken=base64.b64encode(after.encode()).decode()))
        return document("ListBucketResult", elements(IsTruncated=str(has_more).lower()) + "".join(entries))

    def on_get(self, request):
        return Answer(200, self.objects[request.key])

    def on_peek(self, request):
        data = self.objects[request.key]
        first, last = map(int, re.findall(r"\d+", request.headers["Range"]))
        last = min(last, len(data) - 1)
        if first > last:
            return error(416, "InvalidRange")
        return Answer(206, data[first:last + 1], {"Content-Range": f"bytes {first}-{last}/{len(data)}"})

    def on_put(self, request):
        if request.headers["If-None-Match"] == "*" and request.key in self.objects:
            return error(412, "PreconditionFailed")
        self.store(request.key, request.body)
        return Answer(headers=etag(request.body))

    def on_delete(self, request):
        self.remove(request.key)
        return Answer(204)

    def on_begin(self, _):
        upload = f"{uuid.uuid4()}+/="
        self.uploads[upload] = {}
        return document("InitiateMultipartUploadResult", elements(UploadId=upload))

    def on_part(self, request):
        headers = etag(request.body)
        self.uploads[request.query["uploadId"]][request.query["partNumber"], headers["ETag"]] = request.body
        return Answer(headers=headers)

    def on_complete(self, request):
        parts = self.uploads[request.query["uploadId"]]
        wanted = re.findall(r"<PartNumber>(\d+)</PartNumber><ETag>(.*?)</ETag>", request.body.decode())
        if not wanted or any(part not in parts for part in wanted):
            return error(400, "InvalidPart")
        self.store(request.key, b"".join(parts[part] for part in wanted))
        del self.uploads[request.query["uploadId"]]
        return document("CompleteMultipartUploadResult", elements(Key=request.key))

    def on_abort(self, request):
        del self.uploads[request.query["uploadId"]]
        return Answer(204)
