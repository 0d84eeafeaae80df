"""`make test-counts`: compares the instructions and allocations of PutItem, GetItem and Query with recorded values.

One node runs under callgrind, and an IAM user sends it one request at a time. The node's timers do more work per
request on a slow machine, so windows of requests alternate with idle windows, which show the timers' call stacks.
"""

import argparse
import json
import platform
import re
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import cluster as clusters
from batches import write_batch
from callgrind import SECONDS_MAX, Callgrind
from iam import allow, create_user

RECORDED = Path(__file__).with_suffix(".json")
TOLERANCE = 0.03
TABLE = "counted"
WINDOWS = 3
# The requests in a window.
REQUESTS = 50
# An idle window is this many times as long, so that it has every timer that ran among the requests.
IDLE_FACTOR = 2
# Each request has its own item of 1 KB, also in the window that warms up. Query reads a whole collection.
ITEMS = (WINDOWS + 1) * REQUESTS
COLLECTION_ITEMS = 10


def build_name(binary):
    """Returns a name such as `x86_64, rustc 1.95.0, debug`. Only counts of builds with the same name are comparable."""
    comments = subprocess.check_output(["readelf", "--string-dump=.comment", binary], text=True)
    compiler = re.search(r"rustc version (\S+)", comments)[1]
    profile = re.search(r"(\w+)\)", subprocess.check_output([binary, "--version"], text=True))[1]
    return f"{platform.machine()}, rustc {compiler}, {profile}"


def key(number):
    return {"pk": {"S": f"user-{number // COLLECTION_ITEMS:04}"}, "sk": {"S": f"order-{number:04}"}}


def item(number, letter):
    return key(number) | {f"field{field}": {"S": letter * 94} for field in range(10)}


def operations(client):
    """Maps each operation to a function that sends its request for an item's number."""

    def get(number):
        assert "Item" in client.get_item(TableName=TABLE, Key=key(number), ConsistentRead=True)

    def query(number):
        values = {":pk": key(number)["pk"]}
        page = client.query(TableName=TABLE, KeyConditionExpression="pk = :pk", ExpressionAttributeValues=values)
        assert page["Count"] == COLLECTION_ITEMS

    def put(number):
        client.put_item(TableName=TABLE, Item=item(number, "b"))

    # PutItem is last, because the cost of a read would depend on whether the written items have been flushed yet.
    return {"GetItem": get, "Query": query, "PutItem": put}


def per_request(busy, idle):
    """Returns the count per request. Both arguments have a Counter of call stacks for each window."""
    total = 0
    for stack in set().union(*busy):
        with_requests, without = ([window[stack] for window in windows] for windows in (busy, idle))
        # Most stacks belong either to requests or to timers. From the few that both use, subtract the timers' share.
        if min(with_requests) > max(without):
            total += statistics.median(with_requests) - statistics.median(without) / IDLE_FACTOR
    return round(total / REQUESTS, 1)


def count(send, callgrind):
    """Returns the counts per request of one operation."""
    # The windows' items interleave, so that the first window brings all blocks into the cache.
    for number in range(0, ITEMS, WINDOWS + 1):
        send(number)
    callgrind.take_counts()
    busy, idle = [], []
    for window in range(1, WINDOWS + 1):
        started = time.monotonic()
        for number in range(window, ITEMS, WINDOWS + 1):
            send(number)
        seconds = time.monotonic() - started
        busy.append(callgrind.take_counts())
        time.sleep(IDLE_FACTOR * seconds)
        idle.append(callgrind.take_counts())
    return {unit: per_request([of[unit] for of in busy], [of[unit] for of in idle]) for unit in busy[0]}


def load(cluster):
    """Creates the table and its items, and returns a user who may use them."""
    root = cluster.client()
    root.create_table(
        TableName=TABLE,
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("pk", "sk")],
        BillingMode="PAY_PER_REQUEST",
    )
    root.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": SECONDS_MAX})
    for first in range(0, ITEMS, 25):
        write_batch(root, TABLE, [{"PutRequest": {"Item": item(number, "a")}} for number in range(first, first + 25)])
    actions = ["dynamodb:PutItem", "dynamodb:GetItem", "dynamodb:Query"]
    return create_user(cluster, allow(actions, f"arn:aws:dynamodb:*:*:table/{TABLE}"), name="application")


def measure(folder):
    """Returns {operation: {"instructions": count, "allocations": count}}."""
    cluster = clusters.start(clusters.started_nodes(folder, 1, "--threads", "1"))
    (node,) = cluster.nodes
    try:
        user = load(cluster)
        # Stopping flushes the items to a file. A timer would otherwise do that during the measurement.
        node.stop()
        callgrind = Callgrind(node, folder)
        node.start().wait_ready(SECONDS_MAX)
        client = cluster.client(seconds_max=SECONDS_MAX, access_key=user.access_key, secret_key=user.secret_key)
        callgrind.start_counting()
        measured = {operation: count(send, callgrind) for operation, send in operations(client).items()}
    finally:
        cluster.kill()
    assert all(all(counts.values()) for counts in measured.values()), f"callgrind.py recognised no calls: {measured}"
    return measured


def compare(measured, recorded):
    """Prints all counts beside the recorded ones, and returns a message for each that is out of tolerance."""
    errors = []
    for operation, counts in measured.items():
        for unit, value in counts.items():
            expected = recorded[operation][unit]
            change = (value - expected) / expected
            print(f"{operation:8}{value:12,.1f} {unit:13}recorded: {expected:11,.1f} {change:+7.1%}")
            if change > TOLERANCE:
                advice = "Remove the extra work, or run `make record-counts` and justify it in the commit."
                errors.append(f"{operation} takes {change:.1%} more {unit}. {advice}")
            elif change < -TOLERANCE:
                errors.append(f"{operation} takes {-change:.1%} fewer {unit}. Run `make record-counts`.")
    return errors


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help=f"write the counts to {RECORDED.name}")
    is_recording = parser.parse_args().record
    name, recorded = build_name(clusters.binary()), json.loads(RECORDED.read_text())
    if name not in recorded and not is_recording:
        return print(f"skipped: no counts are recorded for {name}. Run `make record-counts` on an unchanged checkout.")
    with tempfile.TemporaryDirectory() as folder:
        measured = measure(Path(folder))
    errors = compare(measured, recorded.get(name, measured))
    if is_recording:
        RECORDED.write_text(json.dumps(recorded | {name: measured}, indent=2) + "\n")
        return print(f"Recorded the counts for {name}.")
    sys.exit("\n".join(errors) or None)


if __name__ == "__main__":
    main()
