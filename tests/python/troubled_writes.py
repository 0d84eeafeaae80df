"""Measures what steady writes notice of a node's trouble: its disk stalls, or it is lost and replaced.

    STATOR_BINARY=target/debug/stator $(setup/python)/bin/python tests/python/troubled_writes.py --trouble replace --rounds 1
"""

import json
import subprocess
import tempfile
import time
from pathlib import Path

import cluster as clusters
from machines import Disk
from measuring import read_arguments, resident_mib, say

QUIET_SECONDS = 30


def bench(cluster, *more):
    """Through the first two nodes."""
    endpoints = ",".join(node.endpoint for node in cluster.nodes[:2])
    signed = ["--access-key", cluster.access_key, "--secret-key", cluster.secret_key]
    command = [clusters.binary(), "bench", "--endpoints", endpoints, "--no-discovery", *signed, "--cells", "put"]
    return subprocess.Popen([*command, "--keep", *map(str, more)])


def is_whole(node):
    """Whether every partition has three voters that keep up, none of them on the third node."""
    partitions = (node.status() or {}).get("partitions")
    keeps_up = lambda one: one["node"] != 3 and one["role"] != "learner" and one["lag"] is not None and one["lag"] < 500
    return partitions and all(sum(map(keeps_up, partition["replicas"])) == 3 for partition in partitions)


def replace(cluster, seconds):
    first, _, lost, new = cluster.nodes
    new.start().wait_ready()
    lost.kill()
    subprocess.run([clusters.binary(), "nodes", "remove", "3", "--data", first.data], check=True)
    # The election after the node's death is not what is measured.
    time.sleep(5)
    begun = time.time()
    while not is_whole(first) and time.time() < begun + seconds:
        time.sleep(2)
    say(f"three whole replicas after {time.time() - begun + 5:.0f} s: {json.dumps(bool(is_whole(first)))}")
    return begun


def stall(cluster, disk, seconds):
    led = [partition for partition in cluster.nodes[0].status()["partitions"] if partition["table"] and partition["leader"] == 3]
    assert led, "the third node leads nothing of the table, so clients would not notice"
    say(f"the third node leads {len(led)} partitions")
    begun, pid = time.time(), cluster.nodes[2].process.pid
    before = resident_mib(pid)
    disk.stall(10 * seconds)
    time.sleep(seconds)
    say(f"the stalled node has grown by {resident_mib(pid) - before:.0f} MiB")
    return begun


def tell(name, latencies, begun, ended):
    lines = (line.replace(",", " ").split() for line in latencies.read_text().splitlines())
    times = sorted(int(took) / 1000 for end, took, *_ in lines if begun <= int(end) / 1e6 < ended) or [0]
    rate = len(times) / (ended - begun)
    say(f"{name}: {rate:.0f} writes a second, p99 {times[len(times) * 99 // 100]:.1f} ms, slowest {times[-1]:.0f} ms")


def measure(folder, wanted):
    cluster = clusters.started_nodes(folder, 4)
    disk = Disk(cluster.nodes[2]) if wanted.trouble == "stall" else None
    latencies, load = folder / "latencies", None
    try:
        for node in cluster.nodes[:3]:
            node.start().wait_ready()
        sizes = ["--items", wanted.items, "--item-bytes", wanted.item_bytes, "--rate", wanted.rate]
        duration = f"{QUIET_SECONDS + wanted.seconds + 15}s"
        load = bench(cluster, *sizes, "--warmup", "0s", "--duration", duration, "--latencies", latencies)
        while sum(table["items"] for table in cluster.nodes[0].status()["tables"]) < wanted.items:
            assert load.poll() is None, "the bench has ended"
            time.sleep(2)
        say("the table is loaded")
        time.sleep(QUIET_SECONDS)
        quiet_until = time.time()
        begun = stall(cluster, disk, wanted.seconds) if disk else replace(cluster, wanted.seconds)
        ended = time.time()
        load.wait()
        tell("quiet", latencies, quiet_until - QUIET_SECONDS / 2, quiet_until)
        tell("meanwhile", latencies, begun, ended)
    finally:
        cluster.kill()
        if load:
            load.kill()


if __name__ == "__main__":
    arguments = read_arguments(
        __doc__,
        trouble=("replace", "replace or stall"),
        items=(500_000, "in the table"),
        item_bytes=(4096, "of each"),
        rate=(1000, "writes a second"),
        seconds=(120, "for which the disk stalls, or the new replicas are waited for"),
    )
    for _ in range(arguments.rounds):
        with tempfile.TemporaryDirectory() as temporary:
            measure(Path(temporary), arguments)
