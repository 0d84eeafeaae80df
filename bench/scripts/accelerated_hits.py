"""Benchmark of the accelerator's hits, misses and writes, compared with the same node's HTTP API.

    bench/scripts/run accelerated_hits

The server and the client each have one core. The same epoll loop drives every target, with 64 connections and one
request at a time on each. The targets take turns, and their median CPU times per request are compared. Values are 1 KB.
The loop replays prepared bytes, because a Python library cannot keep the node busy. So it is not used for other
systems: `make bench ONLY=cache` compares with Redis.
"""

import argparse
import contextlib
import json
import os
import random
import select
import socket
import statistics
import tempfile
import time
from pathlib import Path

import cluster as clusters
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from dax_wire import TABLE, create_table, dax_get, handshake, head, method, text
from batches import write_batch

from ..measuring import cpu_seconds, resident_mib, log

ITEMS = 10_000
VALUE_BYTES = 1_024
# This table is never read through the cache, so its writes send no invalidations.
PLAIN = "plain"


def dax_put(key, list_id):
    parts = (TABLE.encode(), key.encode(), list_id + text("x" * VALUE_BYTES))
    return method(-2106490455) + b"".join(head(2, len(part)) + part for part in parts) + b"\xf6"


def http(cluster, operation, body):
    """Returns the bytes of a signed HTTP request."""
    url = cluster.nodes[0].endpoint
    headers = {"X-Amz-Target": f"DynamoDB_20120810.{operation}", "Content-Type": "application/x-amz-json-1.0"}
    request = AWSRequest("POST", f"{url}/", data=body, headers=headers)
    SigV4Auth(Credentials(cluster.access_key, cluster.secret_key), "dynamodb", clusters.REGION).add_auth(request)
    lines = [f"{name}: {value}" for name, value in request.headers.items()]
    lines += [f"Host: {url.split('//')[1]}", f"Content-Length: {len(body)}"]
    return ("POST / HTTP/1.1\r\n" + "\r\n".join(lines) + "\r\n\r\n" + body).encode()


def exchange(port, first, request):
    """Sends one request and returns the reply, reading until the connection is idle."""
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(first + request)
        reply = connection.recv(1 << 16)
        connection.settimeout(0.3)
        try:
            while part := connection.recv(1 << 16):
                reply += part
        except TimeoutError:
            pass
    return reply


def drive(port, first, requests, reply, seconds, connections=64):
    """Generates load. Returns the operations per second and the latency of each, in seconds."""
    poll, states = select.epoll(), {}
    for _ in range(connections):
        connection = socket.create_connection(("127.0.0.1", port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.sendall(first + random.choice(requests))
        poll.register(connection.fileno(), select.EPOLLIN)
        states[connection.fileno()] = [connection, 0, time.perf_counter()]
    latencies, started_at = [], time.perf_counter()
    until = started_at + seconds
    while (now := time.perf_counter()) < until:
        for descriptor, _ in poll.poll(1):
            state = states[descriptor]
            part = state[0].recv(1 << 16)
            state[1] += len(part)
            # The length of replies varies, because the checksum in the header may have fewer digits.
            if state[1] >= len(reply) - 4 and part.endswith(reply[-2:]):
                now = time.perf_counter()
                latencies.append(now - state[2])
                state[1], state[2] = 0, now
                state[0].sendall(random.choice(requests))
    for connection, *_ in states.values():
        connection.close()
    return len(latencies) / (time.perf_counter() - started_at), latencies


class Target:
    """One way to read or write an item: the port, the requests, and the process whose CPU time is measured."""

    def __init__(self, name, pid, port, first, requests):
        self.name, self.pid, self.port, self.first, self.requests = name, pid, port, first, requests
        reply = exchange(port, first(), requests[0])
        assert VALUE_BYTES < len(reply) + len(requests[0]) and reply.startswith((b"\x80", b"HTTP/1.1 200")), (
            name,
            reply[:300],
        )
        self.reply, self.costs, self.medians = reply, [], []

    def measure(self, seconds):
        before = cpu_seconds(self.pid)
        rate, latencies = drive(self.port, self.first(), self.requests, self.reply, seconds)
        median = statistics.median(latencies) * 1e6
        self.costs.append((cpu_seconds(self.pid) - before) / (rate * seconds) * 1e6)
        self.medians.append(median)
        log(f"{self.name}: {rate:.0f} per second, {self.costs[-1]:.1f} us of CPU time each, median {median:.0f} us")

    def cost(self):
        return statistics.median(self.costs)


def item(number):
    return {"k": {"S": f"key-{number:08}"}, "v": {"S": "x" * VALUE_BYTES}}


def load(client, table, items):
    create_table(client, table)
    for first in range(0, items, 25):
        write_batch(client, table, [{"PutRequest": {"Item": item(number)}} for number in range(first, first + 25)])


def signed():
    return handshake(clusters.ROOT_KEY, clusters.ROOT_SECRET)


@contextlib.contextmanager
def loaded_node(memory, items=ITEMS):
    """Starts one node with a loaded table. Yields the cluster, the node's process id and its DAX port."""
    with tempfile.TemporaryDirectory() as folder:
        (port,) = clusters.free_ports(1)
        flags = ["--accelerator", f"127.0.0.1:{port}", "--accelerator-memory", memory]
        cluster = clusters.start(clusters.started_nodes(Path(folder), 1, *flags))
        try:
            load(cluster.client(), TABLE, items)
            yield cluster, cluster.nodes[0].process.pid, port
        finally:
            cluster.kill()


def over_http(name, cluster, operation, bodies):
    node = cluster.nodes[0]
    return Target(
        name, node.process.pid, node.port, bytes, [http(cluster, operation, json.dumps(body)) for body in bodies]
    )


def gets(cluster, pid, port, name, is_strong):
    """Returns two targets that read all items: one through DAX and one over HTTP."""
    keys = [item(number)["k"] for number in range(ITEMS)]
    bodies = [{"TableName": TABLE, "Key": {"k": key}, "ConsistentRead": is_strong} for key in keys]
    by_dax = Target(name, pid, port, signed, [dax_get(key["S"]) for key in keys])
    return [by_dax, over_http("strong GetItem" if is_strong else "GetItem", cluster, "GetItem", bodies)]


def compare(targets, options, before_round=lambda: None):
    """Measures the targets in turns, and prints each one's cost relative to the last target."""
    os.sched_setaffinity(0, {1})
    drive(targets[0].port, targets[0].first(), targets[0].requests, targets[0].reply, 5)
    for _ in range(options.rounds):
        before_round()
        for target in targets:
            target.measure(options.seconds)
    for target in targets:
        ratio = statistics.median(cost / other for cost, other in zip(target.costs, targets[-1].costs))
        log(f"median of {target.name}: {target.cost():.1f} us, {ratio:.2f} x {targets[-1].name}")


def hits(options):
    with loaded_node("256MiB") as node:
        compare(gets(*node, "hit", is_strong=True), options)


def misses(options):
    # The cache holds 1 % of the items.
    with loaded_node("140KB") as node:
        compare(gets(*node, "miss", is_strong=False), options)


def writes(options):
    with loaded_node("256MiB") as (cluster, pid, port):
        load(cluster.client(), PLAIN, ITEMS)
        list_id = exchange(port, signed(), method(-1230579644) + head(4, 1) + text("v"))[1:]
        items = [item(number) for number in range(2_000)]
        targets = [Target("put by DAX, fresh", pid, port, signed, [dax_put(one["k"]["S"], list_id) for one in items])]
        for name, table in (("PutItem, fresh", TABLE), ("PutItem", PLAIN)):
            targets.append(over_http(name, cluster, "PutItem", [{"TableName": table, "Item": one} for one in items]))
        # Writes send invalidations only for a table that is being read through the cache.
        reads = Target("reads", pid, port, signed, [dax_get(one["k"]["S"]) for one in items])
        compare(targets, options, lambda: drive(port, signed(), reads.requests, reads.reply, 1))


def memory(_options):
    items, step = 100_000, 20_000
    with loaded_node("256MiB", items) as (cluster, pid, port):
        # Only the cache should grow: the restart empties the write buffers, and the first pass warms up the storage.
        cluster.nodes[0].stop()
        pid = clusters.start(cluster).nodes[0].process.pid
        length = len(exchange(port, signed(), dax_get("key-00000000")))
        with socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(signed())
            for ending in (b"\xbf\x02\xf5\xff", b"\xf6"):  # With ConsistentRead, and without.
                sizes = []
                for number in range(items):
                    connection.sendall(dax_get(f"key-{number:08}")[:-1] + ending)
                    connection.recv(length, socket.MSG_WAITALL)
                    if (number + 1) % step == 0:
                        sizes.append(resident_mib(pid))
        each = [round((after - before) * 2**20 / step) for before, after in zip(sizes, sizes[1:])]
        log(f"bytes per additional item: {each}, {statistics.mean(each) / (12 + VALUE_BYTES):.2f} x key and value")


def main():
    parts = {part.__name__: part for part in (hits, misses, writes, memory)}
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--only", choices=parts, nargs="+", default=parts)
    options.add_argument("--rounds", type=int, default=5)
    options.add_argument("--seconds", type=float, default=4)
    options = options.parse_args()
    for name in options.only:
        os.sched_setaffinity(0, {0})  # Pin to one CPU. The servers inherit this.
        parts[name](options)


if __name__ == "__main__":
    main()
