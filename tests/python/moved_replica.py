"""Benchmark of write latency while a replica moves to another node, at half of the cluster's top write rate.

Goal: with 2 GB, the p99 during the move is at most 1.5 times the p99 before it.

    STATOR_BINARY=target/release/stator $(setup/python)/bin/python tests/python/moved_replica.py --megabytes 2000

Each round starts three nodes with a table of one partition, and adds an empty fourth node. It then removes a follower
with `stator nodes remove`, which moves the follower's replica to the fourth node.
"""

import subprocess
import tempfile
import time
from pathlib import Path

import cluster as clusters
from measuring import log, log_medians, read_arguments

TOP_RATE_SECONDS = 5
TOP_RATE_ITEMS = 5000
# Flushes and compactions from loading the table must end before the quiet period is measured.
SETTLE_SECONDS = 20


def bench(cluster, latencies, *more):
    """Starts `stator bench` against the first node."""
    signed = ["--access-key", cluster.access_key, "--secret-key", cluster.secret_key]
    target = ["--endpoints", cluster.nodes[0].endpoint, "--no-discovery", *signed]
    command = [clusters.binary(), "bench", *target, "--workloads", "put", "--latencies", latencies, *more]
    return subprocess.Popen(list(map(str, command)), stdout=subprocess.DEVNULL)


def read_latencies(path, start=0.0, end=float("inf")):
    """Returns the sorted latencies in ms of the requests that were due between two Unix times."""
    lines = (line.replace(",", " ").split() for line in path.read_text().splitlines())
    return sorted(int(took) / 1000 for ended, took, *_ in lines if start <= (int(ended) - int(took)) / 1e6 < end)


def p99(name, times):
    assert times, f"no write was measured {name}"
    median, result = times[len(times) // 2], times[len(times) * 99 // 100]
    log(f"{name}: {len(times)} writes, median {median:.1f} ms, p99 {result:.1f}, slowest {times[-1]:.0f}")
    return result


def top_rate(cluster, folder, args):
    latencies = folder / "top-rate"
    sizes = ["--items", TOP_RATE_ITEMS, "--item-bytes", args.item_bytes]
    assert bench(cluster, latencies, *sizes, "--duration", TOP_RATE_SECONDS).wait() == 0
    return len(read_latencies(latencies)) // TOP_RATE_SECONDS


def move(cluster, seconds_max):
    """Moves a follower's replica to the fourth node. Returns the Unix times of the start and the end."""
    first = cluster.nodes[0]
    tables = [partition for partition in first.status()["partitions"] if partition["table"] == "stator-bench-items"]
    follower = 3 if tables[0]["leader"] == 2 else 2
    started_at = time.time()
    command = [clusters.binary(), "nodes", "remove", str(follower), "--data", first.data]
    subprocess.run(command, check=True, timeout=seconds_max, stdout=subprocess.DEVNULL)
    return started_at, time.time()


def measure(folder, args):
    flags = ["--partitions", "1", "--balance", "off", "--background-rate", args.background_rate]
    cluster, load = clusters.started_nodes(folder, 4, *flags), None
    items, latencies = args.megabytes * 10**6 // args.item_bytes, folder / "latencies"
    try:
        for node in cluster.nodes[:3]:
            node.start().wait_ready()
        rate = args.rate or top_rate(cluster, folder, args) // 2
        log(f"loading {items} items, and then writing {rate} a second")
        duration = SETTLE_SECONDS + args.quiet_seconds + args.seconds + 15
        sizes = ["--items", items, "--item-bytes", args.item_bytes, "--rate", rate]
        load = bench(cluster, latencies, *sizes, "--keep", "--warmup", "0s", "--duration", duration)
        while sum(table["items"] for table in cluster.nodes[0].status()["tables"]) < items:
            assert load.poll() is None, "`stator bench` exited early"
            time.sleep(2)
        new = cluster.nodes[3].start().wait_ready()
        time.sleep(SETTLE_SECONDS)
        quiet_from = time.time()
        time.sleep(args.quiet_seconds)
        quiet_until = time.time()
        started_at, ended_at = move(cluster, args.seconds)
        moved = clusters.Cluster([new], "", "").metric("stator_consensus_snapshot_received_bytes_total") / 10**6
        log(f"moved {moved:.0f} MB in {ended_at - started_at:.1f} s")
        if moved < args.megabytes / 2:
            log("the table is so small that the new replica replayed the Raft log: raise --megabytes")
        assert load.wait() == 0, "`stator bench` failed"
        quiet = p99("before the move", read_latencies(latencies, quiet_from, quiet_until))
        moving = p99("during the move", read_latencies(latencies, started_at, ended_at))
        return quiet, moving, moving / quiet, moved / (ended_at - started_at)
    finally:
        cluster.kill()
        if load:
            load.kill()


def main():
    args = read_arguments(
        __doc__,
        megabytes=(2000, "size of the replica"),
        item_bytes=(1024, "item size in bytes"),
        rate=(0, "writes per second; 0 measures the top rate and takes half of it"),
        background_rate=("256MiB", "the nodes' --background-rate"),
        quiet_seconds=(30, "duration of the measurement before the move"),
        seconds=(300, "timeout of the move; the writes always continue this long"),
    )
    rounds = []
    for _ in range(args.rounds):
        with tempfile.TemporaryDirectory() as temporary:
            rounds.append(measure(Path(temporary), args))
    log_medians(["the p99 before the move, ms", "the p99 during the move, ms", "their ratio", "MB/s"], rounds)


if __name__ == "__main__":
    main()
