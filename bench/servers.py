"""Starts Stator, etcd and Redis on empty directories. Each context manager removes its processes and files."""

import json
import os
import re
import shutil
import socket
import subprocess
import time
import urllib.request
from collections import Counter
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import cluster as clusters
from botocore.exceptions import ClientError
from host_faults import Disk
from iam import allow, create_user

from .measuring import cpu_seconds
from .run import BenchError, data_folder, output_of, version_of

ACTIONS = ["CreateTable", "DescribeTable", "DeleteTable"]
ACTIONS += ["GetItem", "PutItem", "UpdateItem", "BatchGetItem", "BatchWriteItem", "Query", "Scan", "SearchVectors"]
POLICY = [
    allow([f"dynamodb:{action}" for action in ACTIONS], "arn:aws:dynamodb:*:*:table/*"),
    allow(["dax:GetItem", "dax:Define*"]),
]
IDLE_SECONDS_MAX = 1_800
ARCHIVE = "archive"


@dataclass
class Server:
    """The processes of one database."""

    name: str
    processes: list
    ports: list
    folder: Path

    IDLE_CORES_MAX = 0.05

    @property
    def pids(self):
        return [process.pid for process in self.processes]

    @property
    def endpoints(self):
        return [f"http://127.0.0.1:{port}" for port in self.ports]

    def check_running(self):
        for process in self.processes:
            if process.poll() is not None:
                logs = "\n".join(log.read_text()[-1_000:] for log in self.folder.glob("*.log"))
                raise BenchError(f"{self.name} exited with status {process.returncode} (-9: out of memory?)\n{logs}")

    def wait_until(self, predicate, description, seconds_max=60):
        description = f"{description} of {self.name}"
        return clusters.wait_until(lambda: self.check_running() or predicate(), seconds_max, description)

    def usage(self):
        """Returns the CPU seconds used so far, and the bytes written to disk."""
        self.check_running()
        counters = [Path(f"/proc/{pid}/io").read_text() for pid in self.pids]
        written = sum(int(re.search(r"^write_bytes: (\d+)", text, re.MULTILINE)[1]) for text in counters)
        return sum(map(cpu_seconds, self.pids)), written

    def wait_idle(self, seconds=3):
        """Waits until compaction has ended: `seconds` pass with almost no CPU time and no writes."""

        def is_idle():
            cpu, written = self.usage()
            time.sleep(seconds)
            cpu_after, written_after = self.usage()
            return cpu_after - cpu < self.IDLE_CORES_MAX * seconds and written_after - written < 2**20

        self.wait_until(is_idle, "the end of compaction", IDLE_SECONDS_MAX)

    def directory_bytes(self):
        return int(output_of("du", "--summarize", "--block-size=1", str(self.folder)).split()[0])


class Stator(Server):
    """`credentials` are the environment variables of a client. `disk` injects faults into the last node, or is None."""

    def __init__(self, name, cluster, folder, disk=None):
        super().__init__(name, [node.process for node in cluster.nodes], [node.port for node in cluster.nodes], folder)
        self.cluster, self.disk, self.archive = cluster, disk, folder / ARCHIVE
        access_key, secret_key, self.has_iam = self._create_user()
        self.credentials = {"AWS_ACCESS_KEY_ID": access_key, "AWS_SECRET_ACCESS_KEY": secret_key}

    def _create_user(self):
        try:
            user = self.user = create_user(self.cluster, *POLICY)
        except ClientError:
            # A baseline from before IAM has only keys without a policy. The report says so.
            if self.name != "baseline":
                raise
            return self.cluster.access_key, self.cluster.secret_key, False
        for node in range(len(self.ports)):
            client = user.client("dynamodb", node)
            self.wait_until(lambda: _is_authorized(client), "the new user on every node")
        return user.access_key, user.secret_key, True

    def leader_counts(self):
        """Returns the number of table partitions that each node leads, once every partition has a leader."""

        def counts():
            status = self.cluster.nodes[0].status()
            if not status:
                return None
            leaders = Counter(partition["leader"] for partition in status["partitions"])
            return None if None in leaders else [leaders[node["id"]] for node in status["nodes"]]

        return self.wait_until(counts, "the leaders", 20)

    def metric(self, name):
        """Returns the sum of a metric over all labels and nodes. Fails if a node does not have it."""
        pattern = re.compile(rf"^{name}(?:{{.*}})? (\S+)", re.MULTILINE)
        found = [pattern.findall(node.metrics()) for node in self.cluster.nodes]
        if not all(found):
            raise BenchError(f"{self.name} has no metric {name}. Measure a build that has it.")
        return sum(float(value) for values in found for value in values)

    def memory_mib(self):
        """Returns a single node's resident memory without the binary, RocksDB's block cache and its write buffers."""
        status = Path(f"/proc/{self.pids[0]}/status").read_text()
        cache = self.cluster.metric("stator_storage_rows_cache_bytes")
        return int(re.search(r"^RssAnon:\s*(\d+)", status, re.MULTILINE)[1]) / 2**10 - cache / 2**20

    def restart(self):
        """Restarts the nodes, which moves all items from the write buffers to files."""
        for node in self.cluster.nodes:
            node.stop()
        self.processes = [node.process for node in clusters.start(self.cluster).nodes]


def _is_authorized(client):
    try:
        client.describe_table(TableName="missing")
    except ClientError as error:
        return error.response["Error"]["Code"] == "ResourceNotFoundException"
    return True


@contextmanager
def stator(
    run,
    name,
    *,
    nodes=1,
    partitions=1,
    memory_mib=2_048,
    wrapper=(),
    flags=(),
    accelerator=False,
    archive=False,
    faulty_disk=False,
    web_flags=(),
):
    """Yields a cluster of the build `name`. `wrapper` is a command prefix for its nodes.

    With `web_flags`, the nodes get a public listener and these flags.
    """
    with data_folder() as folder:
        flags = [*flags, *web_flags, *(["--archive", str(folder / ARCHIVE)] if archive else [])]
        cluster = clusters.started_nodes(folder, nodes, "--partitions", str(partitions), *flags)
        disk = Disk(cluster.nodes[-1]) if faulty_disk else None
        if web_flags:
            clusters.with_web(cluster)
        if accelerator:
            clusters.accelerated(cluster)
        for node in cluster.nodes:
            node.binary, node.wrapper = run.builds[name], list(wrapper)
            node.arguments[node.arguments.index("--memory") + 1] = f"{memory_mib}MiB"
        try:
            server = Stator(name, clusters.start(cluster), folder, disk)
            version = output_of(run.builds[name], "--version").removeprefix("stator ")
            run.versions[name] = version if server.has_iam else f"{version}, root key"
            yield server
        finally:
            cluster.kill()


def installed(program, package):
    path = shutil.which(program)
    if not path:
        raise BenchError(f"{program} is missing. On Debian, install it with `apt-get install {package}`.")
    return path


@contextmanager
def started(name, commands, ports, folder, seconds_max=60):
    """Yields a `Server` with one process for each command, once all ports accept connections."""
    with ExitStack() as stack:
        processes = []
        for number, command in enumerate(commands):
            log = stack.enter_context((folder / f"{name}-{number}.log").open("wb"))
            # Variables such as ETCD_NAME would change the server's settings.
            environment = {"PATH": os.environ["PATH"]}
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)
            stack.callback(stack.enter_context(process).kill)
            processes.append(process)
        server = Server(name, processes, ports, folder)
        server.wait_until(lambda: all(map(_is_listening, ports)), "the start", seconds_max)
        yield server


def _is_listening(port):
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def etcd(run, nodes):
    """Yields an etcd cluster. By default it syncs every write on a quorum, and its reads are linearizable."""
    program = installed("etcd", "etcd-server")
    run.versions["etcd"] = version_of(program)
    ports = clusters.free_ports(nodes)
    peer_urls = [f"http://127.0.0.1:{port}" for port in clusters.free_ports(nodes)]
    members = ",".join(f"e{number}={url}" for number, url in enumerate(peer_urls))
    with data_folder() as folder:
        commands = []
        for number, (port, peer_url) in enumerate(zip(ports, peer_urls)):
            url = f"http://127.0.0.1:{port}"
            command = [program, "--name", f"e{number}", "--data-dir", folder / f"e{number}"]
            command += ["--listen-client-urls", url, "--advertise-client-urls", url, "--initial-cluster", members]
            commands.append([*command, "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url])
        with started("etcd", commands, ports, folder) as server:
            server.wait_until(lambda: all(map(_is_healthy, server.endpoints)), "a leader")
            yield server


def _is_healthy(endpoint):
    try:
        with urllib.request.urlopen(f"{endpoint}/health", timeout=2) as reply:
            return json.load(reply)["health"] == "true"
    except OSError:
        return False


@contextmanager
def redis(run, wrapper):
    """Yields a Redis server that is only a cache: it writes nothing to disk."""
    program = installed("redis-server", "redis-server")
    run.versions["redis"] = version_of(program)
    ports = clusters.free_ports(1)
    with data_folder() as folder:
        command = [*wrapper, program, "--bind", "127.0.0.1", "--port", str(ports[0]), "--save", "", "--dir", folder]
        with started("redis", [command], ports, folder) as server:
            yield server
