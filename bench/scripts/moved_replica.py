"""Benchmark of write latency while a replica moves to another node, at half of the cluster's top write rate.

Goal: with 2 GB, the p99 during the move is at most 1.5 times the p99 before it.

    bench/scripts/run moved_replica --megabytes 2000

Each round starts three nodes, fills a table of one partition with large items, and adds an empty fourth node. It then
removes a follower with `stator nodes remove`, which moves the follower's replica to the fourth node. The measured
writes put items of 1 KiB into the same table.
"""

import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import cluster as clusters

from ..measuring import log, log_medians, read_arguments, wait_idle

TOP_RATE_SECONDS = 5
WARMUP_SECONDS = 3
WRITES = ("--reuse", "--items", 5000, "--item-bytes", 1024)
PROGRESS_SECONDS = 5
RECEIVED = "stator_consensus_snapshot_received_bytes_total"
LIMIT = "stator_background_limit_bytes_per_second"


def bench(cluster, latencies, *more):
    """Starts `stator bench` against the first node."""
    signed = ["--access-key", cluster.access_key, "--secret-key", cluster.secret_key]
    target = ["--endpoints", cluster.nodes[0].endpoint, "--no-discovery", "--keep", "--warmup", "0s", *signed]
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


def top_rate(cluster, latencies):
    assert bench(cluster, latencies, *WRITES, "--duration", TOP_RATE_SECONDS).wait() == 0
    return len(read_latencies(latencies)) // TOP_RATE_SECONDS


def move(cluster, seconds_max):
    """Moves a follower's replica to the fourth node. Returns the Unix times of the start and the end."""
    first = cluster.nodes[0]
    tables = [partition for partition in first.status()["partitions"] if partition["table"] == "stator-bench-items"]
    follower = 3 if tables[0]["leader"] == 2 else 2
    leader = cluster.nodes[tables[0]["leader"] - 1]
    started_at = time.time()
    command = [clusters.binary(), "nodes", "remove", str(follower), "--data", first.data]
    removal, new = subprocess.Popen(command, stdout=subprocess.DEVNULL), clusters.Cluster(cluster.nodes[3:], "", "")
    while removal.poll() is None and time.time() < started_at + seconds_max:
        with suppress(subprocess.TimeoutExpired):
            removal.wait(PROGRESS_SECONDS)
        limits = (clusters.Cluster([node], "", "").metric(LIMIT) / 10**6 for node in (leader, new.nodes[0]))
        log("received {:.0f} MB; limits: {:.0f} MB/s out, {:.0f} MB/s in".format(new.metric(RECEIVED) / 10**6, *limits))
    if removal.poll() != 0:
        removal.kill()
        log("the move has not ended, so the result covers only its first part: raise --seconds")
    return started_at, time.time()


def measure(folder, args):
    flags = ["--partitions", "1", "--balance", "off", "--background-rate", args.background_rate]
    cluster, load = clusters.started_nodes(folder, 4, *flags), None
    items, latencies = args.megabytes * 10**6 // args.item_bytes, folder / "latencies"
    try:
        for node in cluster.nodes[:3]:
            node.start().wait_ready()
        sizes = ["--items", items, "--item-bytes", args.item_bytes]
        assert bench(cluster, latencies, *sizes, "--duration", "100ms").wait() == 0
        new = cluster.nodes[3].start().wait_ready()
        wait_idle(cluster)
        rate = args.rate or top_rate(cluster, latencies) // 2
        wait_idle(cluster)
        log(f"writing {rate} items a second")
        duration = WARMUP_SECONDS + args.quiet_seconds + args.seconds
        load = bench(cluster, latencies, *WRITES, "--rate", rate, "--duration", duration)
        time.sleep(WARMUP_SECONDS)
        quiet_from = time.time()
        time.sleep(args.quiet_seconds)
        quiet_until = time.time()
        started_at, ended_at = move(cluster, args.seconds)
        moved = clusters.Cluster([new], "", "").metric(RECEIVED) / 10**6
        log(f"moved {moved:.0f} MB in {ended_at - started_at:.1f} s")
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
        item_bytes=(16_000, "size of the items that fill the table, in bytes"),
        rate=(0, "writes per second; 0 measures the top rate and takes half of it"),
        background_rate=("256MiB", "the nodes' --background-rate"),
        quiet_seconds=(30, "duration of the measurement before the move"),
        seconds=(120, "how long the writes continue from the start of the move"),
    )
    rounds = []
    for _ in range(args.rounds):
        with tempfile.TemporaryDirectory() as temporary:
            rounds.append(measure(Path(temporary), args))
    log_medians(["the p99 before the move, ms", "the p99 during the move, ms", "their ratio", "MB/s"], rounds)


if __name__ == "__main__":
    main()
