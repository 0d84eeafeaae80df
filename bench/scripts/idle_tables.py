"""Benchmark of the idle cost and restart time of three nodes with many tables.

    bench/scripts/run idle_tables --tables 1000

`--data DIR` keeps the cluster and its logs there.
"""

import argparse
import re
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import cluster as clusters

from ..measuring import cpu_seconds, resident_mib, log


def pids(cluster):
    return [node.process.pid for node in cluster.nodes]


METRICS = {
    "groups": "replicas", "groups_led": "leading", "groups_quiescent": "quiescent",
    "leader_changes_total": "leader changes", "message_errors_total": "message errors",
}  # fmt: skip


def metrics(node):
    text = node.metrics()
    found = {}
    for name in METRICS:
        match = re.search(rf"^stator_consensus_{name} (\d+)", text, re.MULTILINE)
        found[name] = int(match.group(1)) if match else 0
    return found


def log_state(cluster):
    for number, node in enumerate(cluster.nodes, 1):
        summary = ", ".join(f"{METRICS[name]} {value}" for name, value in metrics(node).items())
        log(f"  node {number}: {resident_mib(node.process.pid):.0f} MiB, {summary}")
    log(f"  all: {sum(map(resident_mib, pids(cluster))):.0f} MiB")


def active_replicas(cluster):
    counts = [metrics(node) for node in cluster.nodes]
    return sum(count["groups"] - count["groups_quiescent"] for count in counts)


def led(cluster):
    return sum(metrics(node)["groups_led"] for node in cluster.nodes)


def create(cluster, tables, at_once):
    clients = threading.local()
    done = []

    def one(number):
        if not hasattr(clients, "all"):
            clients.all = [cluster.client(node, attempts_max=5, seconds_max=60) for node in range(3)]
        client, name = clients.all[number % 3], f"idle-{number:05}"
        key = [{"AttributeName": "id", "KeyType": "HASH"}], [{"AttributeName": "id", "AttributeType": "S"}]
        try:
            client.create_table(
                TableName=name, KeySchema=key[0], AttributeDefinitions=key[1], BillingMode="PAY_PER_REQUEST"
            )
        except client.exceptions.ResourceInUseException:
            pass  # The first attempt succeeded.
        while client.describe_table(TableName=name)["Table"]["TableStatus"] != "ACTIVE":
            time.sleep(0.5)
        client.put_item(TableName=name, Item={"id": {"S": "one"}, "number": {"N": str(number)}})
        done.append(number)
        if len(done) % 100 == 0:
            log(f"{len(done)} tables are ACTIVE and were written to")
            log_state(cluster)

    with ThreadPoolExecutor(at_once) as pool:
        list(pool.map(one, range(tables)))


def wait_quiescent(cluster, seconds_max=1_800):
    """Waits until all Raft groups are quiescent."""
    clusters.wait_until(lambda: active_replicas(cluster) == 0, seconds_max, "all groups to quiesce")


def measure(cluster, seconds):
    before = sum(map(cpu_seconds, pids(cluster)))
    began = time.monotonic()
    time.sleep(seconds)
    used = sum(map(cpu_seconds, pids(cluster))) - before
    log(f"idle for {seconds} s: {100 * used / (time.monotonic() - began):.1f} % of one core")
    log_state(cluster)


def watch_recovery(cluster, groups, label):
    """Prints the time from a restart until every group has a leader, and the peak number of active replicas."""
    began, most, used = time.monotonic(), 0, sum(map(cpu_seconds, pids(cluster)))
    for node in cluster.nodes:
        node.wait_ready(300)
    log(f"{label}: ready after {time.monotonic() - began:.1f} s")
    client = cluster.client(1, attempts_max=1, seconds_max=30)
    requested_at = time.monotonic()
    item = client.get_item(TableName="idle-00000", Key={"id": {"S": "one"}}, ConsistentRead=True)["Item"]
    assert item["number"]["N"] == "0"
    log(f"{label}: a table was read after {time.monotonic() - requested_at:.2f} s")
    while led(cluster) < groups and time.monotonic() < began + 1_800:
        most = max(most, active_replicas(cluster))
        time.sleep(1)
    spent = sum(map(cpu_seconds, pids(cluster))) - used
    log(
        f"{label}: {led(cluster)} of {groups} groups have a leader after {time.monotonic() - began:.0f} s, "
        f"at most {most} replicas active, {spent:.0f} s of CPU"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tables", type=int, default=1_000)
    parser.add_argument("--at-once", type=int, default=6)
    parser.add_argument("--seconds", type=int, default=60, help="how long the idle cluster is measured")
    parser.add_argument("--data", type=Path)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        folder = arguments.data or Path(temporary)
        folder.mkdir(parents=True, exist_ok=True)
        cluster = clusters.start(clusters.three_nodes(folder), 300)
        try:
            run(cluster, arguments)
        finally:
            cluster.kill()


def run(cluster, arguments):
    create(cluster, arguments.tables, arguments.at_once)
    # Each table has four Raft groups, and the catalog has one.
    groups = 4 * arguments.tables + 1
    wait_quiescent(cluster)
    log("all groups are quiescent")
    measure(cluster, arguments.seconds)

    cluster.nodes[0].kill()
    time.sleep(5)
    cluster.nodes[0].start()
    watch_recovery(cluster, groups, "kill and restart of one node")
    wait_quiescent(cluster)
    measure(cluster, arguments.seconds)

    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    watch_recovery(cluster, groups, "kill and restart of all nodes")
    wait_quiescent(cluster)
    measure(cluster, arguments.seconds)


if __name__ == "__main__":
    main()
