"""Measures large objects through Stator, beside its store alone, and the node's memory during large uploads."""

import hashlib
import http.client
import os
import re
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace

import web
from cluster import REGION
from iam import allow, create_user
from seaweedfs import STORE_KEY, SeaweedFS

from .. import servers
from ..http_client import REPLY_SECONDS_MAX
from ..measuring import cpu_seconds, peak_resident_mib, resident_mib
from ..run import BenchError, alternate, data_folder

MIB = 2**20
OBJECT_MIB = 64
ROUNDS = 3
CLIENTS = (1, 4)
# A turn writes this many objects, and then reads each of them several times, because reads are faster.
OBJECTS, READS = 4, 4
LARGE_UPLOADS, LARGE_UPLOAD_MIB = 8, 1_024
BUCKET = "bench"
# SeaweedFS's default.
VOLUME_MIB = 30_000


class S3Client:
    """Signs only the heads of requests, and copies no bytes, so that it leaves the cores to the servers."""

    def __init__(self, name, port, user, pids):
        """`pids` maps the name of a metric to the process whose CPU time it is."""
        self.name, self.host, self.user, self.pids = name, f"127.0.0.1:{port}", user, pids

    @contextmanager
    def _request(self, method, path, pieces=()):
        headers = {"X-Amz-Content-SHA256": "UNSIGNED-PAYLOAD", "Content-Length": str(sum(map(len, pieces)))}
        headers = web.sign(self.user, f"http://{self.host}/{path}", method, headers, region=REGION, service="s3")
        with closing(http.client.HTTPConnection(self.host, timeout=REPLY_SECONDS_MAX)) as connection:
            connection.request(method, f"/{path}", pieces, headers)
            with connection.getresponse() as response:
                if response.status != 200:
                    raise BenchError(f"{method} on {self.name} failed with {response.status}: {response.read(500)}")
                yield response

    def write(self, path, pieces):
        with self._request("PUT", path, pieces) as response:
            response.read()

    def open(self, path):
        return self._request("GET", path)


class Files:
    """Writes and syncs plain files in the benchmark's process."""

    name, pids = "files", {}

    def __init__(self, folder):
        self.folder = folder
        (folder / BUCKET).mkdir()

    def write(self, path, pieces):
        with (self.folder / path).open("wb", buffering=0) as file:
            file.writelines(pieces)
            os.fsync(file.fileno())

    def open(self, path):
        return (self.folder / path).open("rb", buffering=0)


def _read(side, path):
    buffer, size = bytearray(MIB), 0
    with side.open(path) as source:
        while count := source.readinto(buffer):
            size += count
    if size != OBJECT_MIB * MIB:
        raise BenchError(f"{side.name} returned {size:,} bytes of an object of {OBJECT_MIB} MiB")


def _in_threads(count, function, arguments):
    with ThreadPoolExecutor(count) as threads:
        list(threads.map(function, arguments))


def _measure(run, side, workload, clients, transfer, paths):
    pids = side.pids | {"client_cpu_s": os.getpid()}
    # Otherwise the kernel would write the bytes of the previous turn during this one.
    os.sync()
    before, started = {metric: cpu_seconds(pid) for metric, pid in pids.items()}, time.monotonic()
    _in_threads(clients, transfer, paths)
    seconds, mib = time.monotonic() - started, len(paths) * OBJECT_MIB
    per_gib = {metric: (cpu_seconds(pid) - before[metric]) / mib * 1_024 for metric, pid in pids.items()}
    run.record_values(side.name, f"{workload}-{clients}", len(paths), mib_per_second=mib / seconds, **per_gib)


def _turn(run, side, store, clients, body, number):
    paths = [f"{BUCKET}/{side.name}-{clients}-{number}-{index}" for index in range(run.rounds(OBJECTS))]
    _measure(run, side, f"{store}-put", clients, lambda path: side.write(path, [body]), paths)
    _measure(run, side, f"{store}-get", clients, lambda path: _read(side, path), paths * READS)


def _throughput(run, store, sides, body):
    for side in sides:
        side.write(f"{BUCKET}/first", [body])
        with side.open(f"{BUCKET}/first") as source:
            if hashlib.file_digest(source, "sha256").digest() != hashlib.sha256(body).digest():
                raise BenchError(f"{side.name} returned other bytes than it was given")
    for number in range(run.rounds(ROUNDS)):
        for clients in CLIENTS:
            for side in alternate(sides, number):
                _turn(run, side, store, clients, body, number)


def _memory(run, store, client, body):
    """Each upload has its own bucket, because one bucket may use only half of the node's buffers."""
    buckets = [f"{BUCKET}-{number}" for number in range(LARGE_UPLOADS)]
    for bucket in buckets:
        client.write(bucket, [])
    pid, pieces = client.pids["node_cpu_s"], [body[:MIB]] * run.rounds(LARGE_UPLOAD_MIB)
    before = resident_mib(pid)
    _in_threads(LARGE_UPLOADS, lambda bucket: client.write(f"{bucket}/large", pieces), buckets)
    run.record_values("stator", f"{store}-memory", LARGE_UPLOADS, growth_mib=peak_resident_mib(pid) - before)


@contextmanager
def _seaweedfs(run, body):
    with data_folder() as folder, ExitStack() as stack:
        store = SeaweedFS(folder, VOLUME_MIB)
        version = subprocess.run([store.command[0], "version"], capture_output=True, text=True, check=True).stdout
        run.versions["seaweedfs"] = re.search(r"\d+\.\d+", version)[0]
        stack.callback(store.kill)
        store.start()
        store.client.create_bucket(Bucket=BUCKET)
        user = SimpleNamespace(access_key=STORE_KEY["AWS_ACCESS_KEY_ID"], secret_key=STORE_KEY["AWS_SECRET_ACCESS_KEY"])
        client = S3Client("seaweedfs", store.endpoint.rpartition(":")[2], user, {"store_cpu_s": store.process.pid})
        # Concurrent uploads can fail until the master has warmed up and created the bucket's volumes.
        server = servers.Server("seaweedfs", [store.process], [], folder)
        server.wait_until(lambda: _accepts_uploads(client, body), "the first uploads")
        yield client


def _accepts_uploads(client, body):
    try:
        _in_threads(OBJECTS, lambda number: client.write(f"{BUCKET}/warm-{number}", [body]), range(OBJECTS))
    except (BenchError, OSError):
        return False
    return True


@contextmanager
def _stator(run, store=None, prefix=""):
    """Yields the client of a new node whose store is the server of the client `store`, or the default folder."""
    flags = ["--object-store", f"s3://{BUCKET}/{prefix}", "--s3-endpoint", f"http://{store.host}"] if store else []
    variables = [f"{name}={value}" for name, value in (STORE_KEY | {"AWS_REGION": REGION}).items()]
    with servers.stator(run, "stator", flags=flags, wrapper=["env", *variables]) as stator:
        pids = {"node_cpu_s": stator.pids[0]} | (store.pids if store else {})
        client = S3Client("stator", stator.ports[0], create_user(stator.cluster, allow("s3:*")), pids)
        client.write(BUCKET, [])
        yield client


def objects(run):
    """Memory is measured on new nodes, because a used one keeps memory that it has freed."""
    body = os.urandom(OBJECT_MIB * MIB)
    with _seaweedfs(run, body) as store:
        with _stator(run, store, "throughput") as stator:
            _throughput(run, "seaweedfs", [stator, store], body)
        with _stator(run, store, "memory") as stator:
            _memory(run, "seaweedfs", stator, body)
    with data_folder() as folder, _stator(run) as stator:
        _throughput(run, "folder", [stator, Files(folder)], body)
    with _stator(run) as stator:
        _memory(run, "folder", stator, body)
