"""Benchmark of the throughput and latency of stream triggers. Results are in docs/performance/results.md.

    bench/scripts/run triggered_records

The function logs when each invocation started and ended, and the benchmark reads that log afterwards. To measure
throughput, records are written while the mapping is disabled. To measure latency, items are written one at a time, each
after the previous one has been delivered.
"""

import json
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import boto3

from cluster import wait_until
from batches import write_batch
from test_functions import ROLE, lambda_client, zipped

from ..measuring import cpu_seconds, temporary_node, read_arguments, log, log_medians

TABLE = FUNCTION = "triggered"
BATCH = 25
WRITERS = 4
TIMING = """
import json
import time


def handle(event, context):
    began = time.time()
    keys = [record["dynamodb"]["Keys"]["pk"]["S"] for record in event["Records"]]
    print("CALL", json.dumps([began, time.time(), len(keys), keys[0]]))
"""


class Calls:
    """Reads the function's log. Each invocation is (start time, end time, number of records, first record's key)."""

    def __init__(self, cluster):
        self.logs = boto3.client("logs", **cluster._settings(0, 3, 20, {}))

    def since(self, at):
        pages = self.logs.get_paginator("filter_log_events").paginate(
            logGroupName=f"/aws/lambda/{FUNCTION}", startTime=int(at * 1_000), filterPattern="CALL"
        )
        try:
            messages = [event["message"].split(" ", 1)[1] for page in pages for event in page["events"]]
        except self.logs.exceptions.ResourceNotFoundException:
            return []
        return [json.loads(call) for call in messages]

    def with_records(self, at, count):
        """Waits until the invocations since `at` have received `count` records, and returns them."""

        def are_all_there():
            # Poll slowly, because reading the log also uses the node's CPU.
            time.sleep(0.5)
            calls = self.since(at)
            return calls if sum(records for _, _, records, _ in calls) >= count else None

        return wait_until(are_all_there, 120, f"{count} records")


def load(client, prefix, count):
    def write(first):
        puts = [
            {"PutRequest": {"Item": {"pk": {"S": f"{prefix}-{number}"}, "body": {"S": "x" * 200}}}}
            for number in range(first, min(first + BATCH, count))
        ]
        write_batch(client, TABLE, puts)

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, range(0, count, BATCH)))


def switch(functions, mapping, enabled):
    functions.update_event_source_mapping(UUID=mapping, Enabled=enabled)
    state = "Enabled" if enabled else "Disabled"
    wait_until(lambda: functions.get_event_source_mapping(UUID=mapping)["State"] == state, 30, state)


def throughput(cluster, functions, mapping, calls, number, arguments):
    """Returns the seconds to the end of the last invocation, from the start of the first and from enabling."""
    node = cluster.nodes[0].process.pid
    switch(functions, mapping, False)
    load(cluster.client(attempts_max=10), f"round-{number}", arguments.records)
    used, enabled = cpu_seconds(node), time.time()
    switch(functions, mapping, True)
    invocations = calls.with_records(enabled, arguments.records)
    used = cpu_seconds(node) - used
    end = max(ended for _, ended, _, _ in invocations)
    took, in_all = end - min(began for began, *_ in invocations), end - enabled
    log(
        f"{arguments.records} records in {len(invocations)} calls: {took:.2f} s, {in_all:.2f} s since enabled; "
        f"{used:.1f} s of the node's CPU"
    )
    return took, in_all


def latency(cluster, calls, number, arguments):
    """Returns the median milliseconds until the function starts, from a write's reply and from its request."""
    client, sent, answered = cluster.client(), {}, {}
    begin = time.time()
    for item in range(arguments.writes):
        key = f"single-{number}-{item}"
        sent[key] = time.time()
        client.put_item(TableName=TABLE, Item={"pk": {"S": key}})
        answered[key] = time.time()
        time.sleep(arguments.pause)
    invocations = {key: began for began, _, _, key in calls.with_records(begin, arguments.writes) if key in sent}
    after_reply = statistics.median(invocations[key] - answered[key] for key in invocations) * 1_000
    after_request = statistics.median(invocations[key] - sent[key] for key in invocations) * 1_000
    log(f"a function begins {after_reply:.1f} ms after the reply to a write, {after_request:.1f} ms after its request")
    return after_reply, after_request


def prepare(cluster, functions, arguments):
    client = cluster.client()
    client.create_table(
        TableName=TABLE,
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
    )
    client.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    functions.create_function(
        FunctionName=FUNCTION,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Code={"ZipFile": zipped(app=TIMING)},
        Timeout=20,
    )
    functions.get_waiter("function_active_v2").wait(FunctionName=FUNCTION)
    stream = client.describe_table(TableName=TABLE)["Table"]["LatestStreamArn"]
    return functions.create_event_source_mapping(
        FunctionName=FUNCTION, EventSourceArn=stream, BatchSize=arguments.batch, StartingPosition="TRIM_HORIZON"
    )["UUID"]


def main():
    arguments = read_arguments(
        __doc__,
        records=(10_000, "records per round"),
        batch=(100, "maximum records per invocation"),
        writes=(200, "single writes per round"),
        pause=(0.05, "seconds between single writes"),
    )
    with temporary_node() as (cluster, _):
        functions, calls = lambda_client(cluster), Calls(cluster)
        mapping = prepare(cluster, functions, arguments)
        # Warm up one instance of the function.
        cluster.client().put_item(TableName=TABLE, Item={"pk": {"S": "first"}})
        calls.with_records(0, 1)
        rounds = []
        for number in range(arguments.rounds):
            alone = latency(cluster, calls, number, arguments)
            rounds.append((*alone, *throughput(cluster, functions, mapping, calls, number, arguments)))
    log_medians(["ms after the reply", "ms after the request", "s for all records", "s since enabled"], rounds)


if __name__ == "__main__":
    main()
