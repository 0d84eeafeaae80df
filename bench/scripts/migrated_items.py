"""How fast `stator migrate` copies a table between two clusters, and how much memory it takes.

Goal: at least 0.7 times as fast as a parallel Scan piped into BatchWriteItem by a Rust client, in at most 256 MB.

    bench/scripts/run migrated_items

Each round copies the table with both clients, each time into a new node, and alternates which goes first. Both times
include the start of the process; that of the migration also includes its checks and checkpoints.
"""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import REGION, binary
from batches import write_batch

from ..measuring import log, log_medians, peak_resident_mib, read_arguments, temporary_node

TABLE = "items"
BATCH = 25
LOADERS = 4


def create_table(client):
    client.create_table(
        TableName=TABLE,
        KeySchema=[{"AttributeName": "h", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "h", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 20})


def load(client, arguments):
    def write(first):
        numbers = range(first, min(first + BATCH, arguments.items))
        items = ({"h": {"S": str(number)}, "body": {"S": "x" * arguments.item_bytes}} for number in numbers)
        write_batch(client, TABLE, [{"PutRequest": {"Item": item}} for item in items])

    create_table(client)
    with ThreadPoolExecutor(LOADERS) as pool:
        list(pool.map(write, range(0, arguments.items, BATCH)))


def copy(source, arguments, name):
    """Copies the table into a new node. Returns the items per second, and the client's peak memory in MiB."""
    with temporary_node() as (cluster, folder):
        client, target = cluster.client(), cluster.nodes[0].endpoint
        create_table(client)
        commands = {
            "baseline": [arguments.baseline, source, target, TABLE],
            "migration": [binary(), "migrate", TABLE, "--source-endpoint", source, "--target-endpoint", target]
            + ["--copy-only", "--read-capacity", "1000000000"],
        }
        variables = {"HOME": str(folder), "AWS_REGION": REGION}
        for prefix in ("AWS", "STATOR_TARGET"):
            variables |= {f"{prefix}_ACCESS_KEY_ID": "any", f"{prefix}_SECRET_ACCESS_KEY": "any"}
        started_at, peak_mib = time.monotonic(), 0
        process = subprocess.Popen(commands[name], env=variables, stdout=subprocess.DEVNULL)
        while process.poll() is None:
            try:
                peak_mib = peak_resident_mib(process.pid)
            except (StopIteration, OSError):
                pass  # The process has just exited.
            time.sleep(0.02)
        seconds = time.monotonic() - started_at
        assert process.returncode == 0, f"the {name} failed"
        pages = client.get_paginator("scan").paginate(TableName=TABLE, Select="COUNT", ConsistentRead=True)
        assert sum(page["Count"] for page in pages) == arguments.items, f"the {name} lost items"
    log(f"{name}: {arguments.items / seconds:.0f} items per second, {peak_mib:.0f} MiB")
    return arguments.items / seconds, peak_mib


def build_baseline():
    """Returns the path of the executable."""
    command = ["cargo", "bench", "--bench=scan_to_batch_write", "--no-run", "--message-format=json-render-diagnostics"]
    lines = subprocess.check_output(command, cwd=Path(__file__).parents[1] / "micro").splitlines()
    return next(message["executable"] for message in map(json.loads, lines) if message.get("executable"))


def main():
    arguments = read_arguments(
        __doc__,
        items=(300_000, "items to copy"),
        item_bytes=(1_000, "item size in bytes"),
        baseline=("", "the baseline's executable; by default, scan_to_batch_write of bench/micro is built"),
    )
    arguments.baseline = arguments.baseline or build_baseline()
    rounds = []
    with temporary_node() as (cluster, _):
        load(cluster.client(attempts_max=10), arguments)
        log(f"{arguments.items} items are loaded")
        for number in range(arguments.rounds):
            names = ["baseline", "migration"][:: -1 if number % 2 else 1]
            results = {name: copy(cluster.nodes[0].endpoint, arguments, name) for name in names}
            (baseline, _), (rate, peak_mib) = results["baseline"], results["migration"]
            rounds.append((baseline, rate, rate / baseline, peak_mib))
    names = ["items per second of the baseline", "items per second of the migration"]
    log_medians([*names, "their ratio (goal: at least 0.7)", "peak MiB (goal: at most 244)"], rounds)


if __name__ == "__main__":
    main()
