"""Benchmark of steady writes during a node fault: its disk stalls, or it is lost and replaced.

    bench/scripts/run writes_under_faults \\
        --fault replace --rounds 1
"""

import json
import subprocess
import tempfile
import time
from pathlib import Path

import cluster as clusters
from host_faults import Disk

from ..measuring import read_arguments, resident_mib, log

QUIET_SECONDS = 30


def bench(cluster, *more):
    """Starts `stator bench` against the first two nodes."""
    endpoints = ",".join(node.endpoint for node in cluster.nodes[:2])
    signed = ["--access-key", cluster.access_key, "--secret-key", cluster.secret_key]
    command = [clusters.binary(), "bench", "--endpoints", endpoints, "--no-discovery", *signed, "--workloads", "put"]
    return subprocess.Popen([*command, "--keep", *map(str, more)])


def is_fully_replicated(node):
    """Whether every partition has three up-to-date voters, none of them on the third node."""
    partitions = (node.status() or {}).get("partitions")
    keeps_up = lambda one: one["node"] != 3 and one["role"] != "learner" and one["lag"] is not None and one["lag"] < 500
    return partitions and all(sum(map(keeps_up, partition["replicas"])) == 3 for partition in partitions)


def replace(cluster, seconds):
    first, _, lost, new = cluster.nodes
    new.start().wait_ready()
    lost.kill()
    subprocess.run([clusters.binary(), "nodes", "remove", "3", "--data", first.data], check=True)
    # Exclude the election that follows the node's crash from the measurement.
    time.sleep(5)
    started_at = time.time()
    while not is_fully_replicated(first) and time.time() < started_at + seconds:
        time.sleep(2)
    log(f"fully replicated after {time.time() - started_at + 5:.0f} s: {json.dumps(bool(is_fully_replicated(first)))}")
    return started_at


def stall(cluster, disk, seconds):
    led = [
        partition
        for partition in cluster.nodes[0].status()["partitions"]
        if partition["table"] and partition["leader"] == 3
    ]
    assert led, "the third node leads no partition of the table, so the stall would not affect clients"
    log(f"the third node leads {len(led)} partitions")
    started_at, pid = time.time(), cluster.nodes[2].process.pid
    before = resident_mib(pid)
    disk.stall(10 * seconds)
    time.sleep(seconds)
    log(f"the stalled node has grown by {resident_mib(pid) - before:.0f} MiB")
    return started_at


def log_latencies(name, latencies, started_at, ended):
    lines = (line.replace(",", " ").split() for line in latencies.read_text().splitlines())
    times = sorted(int(took) / 1000 for end, took, *_ in lines if started_at <= int(end) / 1e6 < ended) or [0]
    rate = len(times) / (ended - started_at)
    log(f"{name}: {rate:.0f} writes per second, p99 {times[len(times) * 99 // 100]:.1f} ms, slowest {times[-1]:.0f} ms")


def measure(folder, args):
    cluster = clusters.started_nodes(folder, 4, "--partitions", "4")
    disk = Disk(cluster.nodes[2]) if args.fault == "stall" else None
    latencies, load = folder / "latencies", None
    try:
        for node in cluster.nodes[:3]:
            node.start().wait_ready()
        sizes = ["--items", args.items, "--item-bytes", args.item_bytes, "--rate", args.rate]
        duration = f"{QUIET_SECONDS + args.seconds + 15}s"
        load = bench(cluster, *sizes, "--warmup", "0s", "--duration", duration, "--latencies", latencies)
        while sum(table["items"] for table in cluster.nodes[0].status()["tables"]) < args.items:
            assert load.poll() is None, "`stator bench` exited early"
            time.sleep(2)
        log("the table is loaded")
        time.sleep(QUIET_SECONDS)
        quiet_until = time.time()
        started_at = stall(cluster, disk, args.seconds) if disk else replace(cluster, args.seconds)
        ended = time.time()
        load.wait()
        log_latencies("baseline", latencies, quiet_until - QUIET_SECONDS / 2, quiet_until)
        log_latencies("during the fault", latencies, started_at, ended)
    finally:
        cluster.kill()
        if load:
            load.kill()


if __name__ == "__main__":
    arguments = read_arguments(
        __doc__,
        fault=("replace", "replace or stall"),
        items=(500_000, "items in the table"),
        item_bytes=(4096, "item size in bytes"),
        rate=(1000, "writes per second"),
        seconds=(120, "duration of the disk stall, or timeout for the new replicas"),
    )
    for _ in range(arguments.rounds):
        with tempfile.TemporaryDirectory() as temporary:
            measure(Path(temporary), arguments)
