"""Compares the server's CPU time for puts and gets with and without encryption at rest.

    bench/scripts/run encrypted_items [--items 1000000]

A plain and an encrypted node take turns, first with a table that fits into the cache and then with one that does not.
The server and the client each have one core. Items have 1 KB. The goal is a ratio of at most 1.1 in every case.
"""

import json
import os
import statistics
import subprocess
import tempfile
from pathlib import Path

import cluster as clusters

from ..measuring import log, read_arguments, wait_idle

CACHED_ITEMS = 10_000
WORKLOADS = ["strong-get", "put"]


def bench(cluster, items, workload, seconds, *more):
    """Returns the server's CPU time for one request, in microseconds. It includes flushes and compactions."""
    (node,) = cluster.nodes
    report = node.data.with_suffix(".json")
    command = [clusters.binary(), "bench", "--endpoints", node.endpoint, "--workloads", workload, "--items", items]
    command += ["--duration", f"{seconds}s", "--pids", node.process.pid, "--keep", "--json", report, *more]
    keys = {"AWS_ACCESS_KEY_ID": cluster.access_key, "AWS_SECRET_ACCESS_KEY": cluster.secret_key}
    subprocess.run([str(word) for word in command], env=keys, stdout=subprocess.DEVNULL, check=True)
    wait_idle(cluster)
    return json.loads(report.read_text())["measurements"][0]["server_cpu_us_per_operation"]


def compare(both, items, arguments):
    for workload in WORKLOADS:
        for cluster in both:
            bench(cluster, items, workload, 1)
        rounds = [
            [bench(cluster, items, workload, arguments.seconds, "--reuse") for cluster in both]
            for _ in range(arguments.rounds)
        ]
        plain, encrypted = map(statistics.median, zip(*rounds))
        ratio = statistics.median(cost / base for base, cost in rounds)
        log(f"median of {workload}, {items} items: {encrypted:.1f} us, {ratio:.2f} x plain ({plain:.1f} us)")


def main():
    arguments = read_arguments(
        __doc__,
        items=(1_000_000, "the size of the larger table; a node has 512 MiB of memory"),
        seconds=(20, "the length of one measurement"),
    )
    with tempfile.TemporaryDirectory() as first, tempfile.TemporaryDirectory() as second:
        both = [clusters.started_nodes(Path(folder), 1) for folder in (first, second)]
        both[1].nodes[0].variables = {"STATOR_MASTER_KEY": "env:KEY", "KEY": "5a" * 32, "STATOR_ARCHIVE_KEY": "c3" * 32}
        try:
            os.sched_setaffinity(0, {0})  # The servers inherit this.
            for cluster in both:
                clusters.start(cluster)
            os.sched_setaffinity(0, {1})
            for items in (CACHED_ITEMS, arguments.items):
                compare(both, items, arguments)
        finally:
            for cluster in both:
                cluster.kill()


if __name__ == "__main__":
    main()
