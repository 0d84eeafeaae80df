"""Measures the peak resident size of a node with `--memory 512MiB` while 32 connections send worst-case valid requests.

Each workload gets a new node. One more connection writes and reads a small item meanwhile. Linux only. Exits with 1 if
a peak is above 512 MiB, a small request failed, or no large request succeeded.

    bench/scripts/run worst_case_requests --rounds 1
"""

import http.client
import json
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

import cluster as clusters

from ..measuring import peak_resident_mib, read_arguments, log

LIMIT_MIB = 512
TABLE = "worst"
INDEXES = [f"index{number}" for number in range(5)]
# Partitions of the table in the `large_effects` scenario, which needs many.
PARTITIONS = 16
STORED_ITEMS = 32


def key(number):
    return {"pk": {"S": str(number)}, "sk": {"S": "s"}}


def item(number, **attributes):
    """An item that is in every index."""
    return key(number) | {name: {"S": "i"} for name in INDEXES} | attributes


def tiny_sets(count):
    """Each set counts one byte."""
    return {"L": [{"SS": [""]}] * count}


def nested_maps(count):
    """Each element counts 151 bytes."""
    value = {"S": ""}
    for _ in range(30):
        value = {"M": {"a": value}}
    return {"L": [value] * count}


def batch(items):
    return "BatchWriteItem", {"RequestItems": {TABLE: [{"PutRequest": {"Item": one}} for one in items]}}


def update(**members):
    return "UpdateItem", {"TableName": TABLE, "Key": key("stored"), **members}


def reused_placeholders():
    condition = "NOT (" + " OR ".join(["a IN (" + ",".join([":v"] * 100) + ")"] * 6) + ")"
    put = {"TableName": TABLE, "ConditionExpression": condition, "ExpressionAttributeValues": {":v": tiny_sets(80)}}
    return "TransactWriteItems", {"TransactItems": [{"Put": put | {"Item": item(number)}} for number in range(20)]}


def large_effects():
    """Tiny updates, each of which rewrites a stored item, its five index entries and both images for the stream."""
    change = {"UpdateExpression": "ADD n :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
    return [update(Key=key(f"stored{number}"), **change) for number in range(STORED_ITEMS)]


WORKLOADS = {
    "tiny_values": lambda: batch(item(number, v=tiny_sets(400_000)) for number in range(3)),
    "deep_nesting": lambda: batch(item(number, v=nested_maps(2_600)) for number in range(16)),
    "many_attributes": lambda: batch(
        item(number, **{f"{name:x}_": {"S": ""} for name in range(40_000)}) for number in range(22)
    ),
    "reused_placeholders": reused_placeholders,
    "stored_item": lambda: update(
        UpdateExpression="SET v = list_append(v, :none)",
        ConditionExpression="size(v) > :zero",
        ExpressionAttributeValues={":none": {"L": []}, ":zero": {"N": "0"}},
    ),
    "large_effects": large_effects,
    "legacy": lambda: update(AttributeUpdates={"v": {"Value": tiny_sets(400_000)}}),
    "partiql": lambda: (
        "BatchExecuteStatement",
        {
            "Statements": [
                {
                    "Statement": f"DELETE FROM {TABLE} WHERE pk = '{number}' AND sk = 's' AND v = ?",
                    "Parameters": [nested_maps(2_600)],
                }
                for number in range(16)
            ]
        },
    ),
}


def sender(cluster, operation, members):
    """Returns a function that sends the request and returns "ok" or the error's name. Signs only once."""
    node, body = cluster.nodes[0], json.dumps(members, separators=(",", ":")).encode()
    headers = {"X-Amz-Target": f"DynamoDB_20120810.{operation}", "Content-Type": "application/x-amz-json-1.0"}
    request = AWSRequest("POST", node.endpoint, headers, body)
    SigV4Auth(Credentials(cluster.access_key, cluster.secret_key), "dynamodb", cluster.region).add_auth(request)

    def send(connection):
        try:
            connection.request("POST", "/", body, dict(request.headers))
            reply = connection.getresponse()
            text = reply.read()
            return "ok" if reply.status == 200 else json.loads(text)["__type"].rpartition("#")[2]
        except (OSError, http.client.HTTPException):
            # The node closes a connection when it refuses a body that is still arriving.
            connection.close()
            return "closed"

    return send


def repeat(cluster, sends, seconds):
    """Sends the requests in turn on one connection. Returns the count of each outcome, and the longest wait."""
    connection = http.client.HTTPConnection("127.0.0.1", cluster.nodes[0].port, timeout=60)
    outcomes, longest, end = Counter(), 0, time.monotonic() + seconds
    while time.monotonic() < end:
        for send in sends:
            began = time.monotonic()
            outcome = send(connection)
            outcomes[outcome] += 1
            longest = max(longest, time.monotonic() - began)
            time.sleep(0.01 if outcome == "ok" else 0.2)
    connection.close()
    return outcomes, longest


def create_table(client, **more):
    def schema(sort_key):
        return [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": sort_key, "KeyType": "RANGE"}]

    client.create_table(
        TableName=TABLE,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=schema("sk"),
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ["pk", "sk", *INDEXES]],
        LocalSecondaryIndexes=[
            {"IndexName": name, "KeySchema": schema(name), "Projection": {"ProjectionType": "ALL"}} for name in INDEXES
        ],
        **more,
    )
    client.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 20})


def start(folder, stack, name):
    """Starts a node with the table and the items that the workload needs."""
    is_spread = name == "large_effects"
    options = ["--partitions", str(PARTITIONS)] if is_spread else []
    stream = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}}
    cluster = clusters.start(clusters.started_nodes(folder, 1, *options))
    stack.callback(cluster.kill)
    create_table(cluster.client(), **(stream if is_spread else {}))
    for stored in [f"stored{number}" for number in range(STORED_ITEMS)] if is_spread else ["stored"]:
        put = sender(cluster, "PutItem", {"TableName": TABLE, "Item": item(stored, v=tiny_sets(400_000))})
        with closing(http.client.HTTPConnection("127.0.0.1", cluster.nodes[0].port, timeout=60)) as connection:
            assert put(connection) == "ok"
    return cluster


def measure(name, arguments):
    """Returns whether the workload met the target."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        cluster = start(Path(folder), stack, name)
        requests = WORKLOADS[name]()
        large = [sender(cluster, *request) for request in (requests if isinstance(requests, list) else [requests])]
        small = [
            sender(cluster, "PutItem", {"TableName": TABLE, "Item": key("small")}),
            sender(cluster, "GetItem", {"TableName": TABLE, "Key": key("small")}),
        ]
        with ThreadPoolExecutor(arguments.connections) as pool:
            loads = [
                pool.submit(repeat, cluster, [large[number % len(large)]], arguments.seconds)
                for number in range(arguments.connections)
            ]
            ordinary, longest = repeat(cluster, small, arguments.seconds)
        outcomes = sum((load.result()[0] for load in loads), Counter())
        peak = peak_resident_mib(cluster.nodes[0].process.pid)
    log(f"{name}: peak {peak:.0f} MiB; large {dict(outcomes)}; small {dict(ordinary)}, slowest {longest:.2f} s")
    return peak <= LIMIT_MIB and outcomes["ok"] > 0 and set(ordinary) == {"ok"}


if __name__ == "__main__":
    arguments = read_arguments(
        __doc__,
        workloads=(",".join(WORKLOADS), "comma-separated workload names"),
        connections=(32, "connections that send large requests"),
        seconds=(15, "duration of each workload"),
    )
    met = [measure(name, arguments) for _ in range(arguments.rounds) for name in arguments.workloads.split(",")]
    sys.exit(0 if all(met) else 1)
