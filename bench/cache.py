"""The section that compares a cache hit of a DAX client with Redis's GET.

`stator bench` speaks neither protocol, so one Python loop drives both. The servers share one core and the loop has
another.
"""

import os
import socket
import statistics
from contextlib import ExitStack
from functools import partial

from . import servers
from .measuring import cpu_seconds
from .run import CONNECTIONS, BenchError, alternate
from .scripts import accelerated_hits as hits

ROUNDS = 5
MISSES = 'stator_accelerator_misses_total{kind="item"}'


def keys(count):
    return [hits.item(number)["k"]["S"] for number in range(count)]


def cache(run):
    cores = sorted(os.sched_getaffinity(0))
    pinned = ["taskset", "--cpu-list", str(cores[0])]
    item_keys = keys(run.items(hits.ITEMS))
    with ExitStack() as stack:
        targets = [_redis_target(stack.enter_context(servers.redis(run, pinned)), item_keys)]
        builds = [
            stack.enter_context(servers.stator(run, name, wrapper=pinned, accelerator=True)) for name in run.builds
        ]
        targets += [stator_target(stator, item_keys) for stator in builds]
        misses = [stator.cluster.metric(MISSES) for stator in builds]
        os.sched_setaffinity(0, cores[-1:])
        stack.callback(os.sched_setaffinity, 0, cores)
        for number in range(ROUNDS):
            for target in alternate(targets, number):
                run.record(_measure(target, run.seconds(2)))
        for stator, before in zip(builds, misses):
            operations = sum(sample["operations"] for sample in run.samples if sample["database"] == stator.name)
            if (missed := stator.cluster.metric(MISSES) - before) > operations / 100:
                raise BenchError(f"{missed:.0f} of {operations} reads missed the cache of {stator.name}")


def _redis_target(redis, keys):
    with socket.create_connection(("127.0.0.1", redis.ports[0]), timeout=10) as connection:
        for key in keys:
            connection.sendall(hits.resp("SET", key, "x" * hits.VALUE_BYTES))
            if (reply := connection.recv(100)) != b"+OK\r\n":
                raise BenchError(f"Redis refused a SET: {reply}")
    return hits.Target("redis", redis.pids[0], redis.ports[0], bytes, [hits.resp("GET", key) for key in keys])


def stator_target(stator, keys):
    """Stores an item for each key, and fills the cache with them."""
    hits.load(stator.cluster.client(), hits.TABLE, len(keys))
    port = int(stator.cluster.nodes[0].accelerator.split(":")[1])
    credentials = stator.credentials
    handshake = partial(hits.handshake, credentials["AWS_ACCESS_KEY_ID"], credentials["AWS_SECRET_ACCESS_KEY"])
    target = hits.Target(stator.name, stator.pids[0], port, handshake, [hits.dax_get(key) for key in keys])
    with socket.create_connection(("127.0.0.1", port), timeout=10) as connection, connection.makefile("rb") as replies:
        connection.sendall(handshake())
        for request in target.requests:
            connection.sendall(request)
            replies.read(len(target.reply))
    return target


def _measure(target, seconds):
    before = cpu_seconds(target.pid)
    rate, latencies = hits.drive(target.port, target.first(), target.requests, target.reply, seconds, CONNECTIONS)
    used, percentiles = cpu_seconds(target.pid) - before, statistics.quantiles(latencies, n=100, method="inclusive")
    return {
        "database": target.name,
        "workload": "hit",
        "operations": len(latencies),
        "failed": 0,
        "per_second": rate,
        "p50_ms": percentiles[49] * 1e3,
        "p99_ms": percentiles[98] * 1e3,
        "cpu_us": used / len(latencies) * 1e6,
    }
