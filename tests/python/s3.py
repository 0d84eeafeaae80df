"""An S3 server for tests (moto), and a fault-injecting proxy in front of it."""

import http.client
import http.server
import itertools
import re
import socket
import subprocess
import sys
import threading
from dataclasses import dataclass, field

import boto3
from botocore.config import Config

from cluster import REGION, free_ports, wait_until

CREDENTIALS = {"AWS_ACCESS_KEY_ID": "AKIATESTS3", "AWS_SECRET_ACCESS_KEY": "test-s3-secret", "AWS_REGION": REGION}
REFUSALS = {
    "error": (500, "InternalError", "We encountered an internal error."),
    "refuse": (403, "AccessDenied", "Access Denied"),
    "vanish": (404, "NoSuchBucket", "The specified bucket does not exist"),
    "full": (507, "InsufficientStorage", "The storage is full."),
}
NUMBERS = itertools.count(1)


class S3:
    """A moto server, which stores everything in memory and accepts any credentials. `client` bypasses the proxies."""

    def __init__(self, folder):
        (self.port,) = free_ports(1)
        self.endpoint = f"http://127.0.0.1:{self.port}"
        command = [sys.executable, "-m", "moto.server", "--host", "127.0.0.1", "--port", str(self.port)]
        with (folder / "moto.log").open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.client = boto3.client(
            "s3",
            endpoint_url=self.endpoint,
            region_name=REGION,
            aws_access_key_id=CREDENTIALS["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=CREDENTIALS["AWS_SECRET_ACCESS_KEY"],
            config=Config(s3={"addressing_style": "path"}),
        )

    def wait_ready(self):
        def listens():
            assert self.process.poll() is None, "moto exited"
            with socket.socket() as connection:
                return connection.connect_ex(("127.0.0.1", self.port)) == 0

        wait_until(listens, 120, "moto")
        self.client.list_buckets()

    def bucket(self):
        """Creates a bucket and returns its name."""
        name = f"bucket-{next(NUMBERS)}"
        self.client.create_bucket(Bucket=name)
        return name

    def keys(self, bucket, prefix=""):
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
        return [listed["Key"] for page in pages for listed in page.get("Contents", [])]

    def read(self, bucket, key):
        return self.client.get_object(Bucket=bucket, Key=key)["Body"].read()

    def kill(self):
        self.process.kill()
        self.process.wait(10)


@dataclass
class Fault:
    """A fault that affects matching requests until `end` is called or its `with` block exits. `hits` counts them."""

    kind: str
    method: str
    path: str
    after: int
    times: float
    seconds: float
    offset: int | None
    hits: int = 0
    ended: threading.Event = field(default_factory=threading.Event)

    def applies_to(self, method, path, requested_range):
        if self.ended.is_set() or self.hits >= self.times:
            return False
        if not re.fullmatch(self.method, method) or not re.search(self.path, path):
            return False
        if self.offset is not None and not requested_range.startswith(f"bytes={self.offset}-"):
            return False
        self.after -= 1
        self.hits += self.after < 0
        return self.after < 0

    def wait_hit(self, count=1):
        wait_until(lambda: self.hits >= count, 60, f"a request for the fault `{self.kind}`")

    def end(self):
        self.ended.set()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()


class Proxy(http.server.ThreadingHTTPServer):
    """Forwards requests to S3. `requests` records the (method, path, headers) of each."""

    request_queue_size = 128

    def __init__(self, s3):
        super().__init__(("127.0.0.1", 0), Handler)
        self.s3, self.faults, self.requests, self.lock = s3, [], [], threading.Lock()
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def serve(self, cluster):
        """Configures the nodes of an unstarted cluster to use this proxy as their S3 endpoint."""
        for node in cluster.nodes:
            node.arguments += ["--s3-endpoint", self.endpoint, "--buckets", "s3://"]
            node.variables |= CREDENTIALS
        return cluster

    def fault(self, kind, method=".*", path="", after=0, times=float("inf"), seconds=None, offset=None):
        """Injects a fault into requests whose method and path (`/bucket/key?query`) match these regular expressions.

        The first `after` matching requests pass, and the next `times` are affected. With `offset`, only requests for a
        range that starts at that byte match. The kinds are:

        error, refuse, vanish, full: returns the corresponding error from REFUSALS.
        cut: closes the connection without forwarding the request.
        lose: forwards the request, then closes the connection without a reply.
        halve: closes the connection in the middle of the reply.
        slow: waits for `seconds`, or until the fault ends, and then forwards the request.
        unconditional: forwards the request without its header If-None-Match.
        """
        assert kind in (*REFUSALS, "cut", "lose", "halve", "slow", "unconditional")
        self.faults.append(Fault(kind, method, path, after, times, seconds, offset))
        return self.faults[-1]

    def heal(self):
        for fault in self.faults:
            fault.end()

    def close(self):
        self.heal()
        self.shutdown()
        self.server_close()

    def handle_error(self, request, client_address):
        # Nodes are killed in the middle of their requests.
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle_request(self):
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        with self.server.lock:
            self.server.requests.append((self.command, self.path, self.headers))
            request = (self.command, self.path, self.headers.get("Range", ""))
            fault = next((fault for fault in self.server.faults if fault.applies_to(*request)), None)
        kind = fault and fault.kind
        if kind in REFUSALS:
            status, code, message = REFUSALS[kind]
            return self.reply(status, [], f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())
        if kind == "unconditional":
            del self.headers["If-None-Match"]
        if kind == "slow":
            fault.ended.wait(fault.seconds)
        self.close_connection = kind in ("cut", "lose", "halve") or len(body) < length
        if kind == "cut" or len(body) < length:
            return None
        connection = http.client.HTTPConnection("127.0.0.1", self.server.s3.port, timeout=60)
        try:
            connection.request(self.command, self.path, body, dict(self.headers))
            reply = connection.getresponse()
            content = reply.read()
        finally:
            connection.close()
        if kind != "lose":
            self.reply(reply.status, reply.getheaders(), content, len(content) // 2 if kind == "halve" else None)
        return None

    def reply(self, status, headers, content, bytes_sent=None):
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("connection", "content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content[:bytes_sent])

    do_GET = do_PUT = do_DELETE = handle_request
