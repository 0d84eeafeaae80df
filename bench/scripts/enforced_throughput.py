"""Throughput of requests over twelve partitions with `--throttling enforce`. A benchmark, not a test.

    bench/scripts/run enforced_throughput

For each kind of request, on one node and on three, one client retries without backoff. The result is the
ConsumedCapacity of its successful requests divided by the capacity. The exit status is 1 if a median is outside
0.8 to 1.2.
"""

import itertools
import statistics
import sys
import tempfile
import time
from pathlib import Path

import cluster as clusters
from botocore.exceptions import ClientError
from batches import write_batch

from ..measuring import read_arguments, log

THROTTLED = {"ProvisionedThroughputExceededException", "ThrottlingException", "TransactionCanceledException"}
# Time after throttling starts in which the remaining burst capacity is used up.
WARM_UP_SECONDS = 3
KEYS = [{"pk": {"S": str(number)}} for number in range(24)]
ITEMS = [key | {"g": key["pk"], "body": {"S": "x" * 3_900}} for key in KEYS]


def requests(table):
    """Maps the name of each case to the client method and its arguments."""
    puts = [{"Put": {"TableName": table, "Item": item}} for item in ITEMS[:10]]
    gets = [{"Get": {"TableName": table, "Key": key}} for key in KEYS]
    selects = [{"Statement": f'SELECT * FROM "{table}" WHERE pk = ?', "Parameters": [key["pk"]]} for key in KEYS]
    updates = [{"Statement": f'UPDATE "{table}" SET n = 1 WHERE pk = ?', "Parameters": [key["pk"]]} for key in KEYS]
    in_list = f'SELECT * FROM "{table}" WHERE pk IN [{", ".join("?" * len(KEYS))}]'
    return {
        "TransactWriteItems": ("transact_write_items", {"TransactItems": puts}),
        "TransactGetItems": ("transact_get_items", {"TransactItems": gets}),
        "BatchWriteItem": ("batch_write_item", {"RequestItems": {table: [{"PutRequest": {"Item": i}} for i in ITEMS]}}),
        "BatchGetItem": ("batch_get_item", {"RequestItems": {table: {"Keys": KEYS, "ConsistentRead": True}}}),
        "Scan": ("scan", {"TableName": table, "ConsistentRead": True}),
        "Scan in pages": ("scan", {"TableName": table, "ConsistentRead": True, "Limit": 7}),
        "Scan of an index": ("scan", {"TableName": table, "IndexName": "by-g"}),
        "SELECT with IN": ("execute_statement", {"Statement": in_list, "Parameters": [key["pk"] for key in KEYS]}),
        "ExecuteTransaction of writes": ("execute_transaction", {"TransactStatements": updates[:10]}),
        "ExecuteTransaction of reads": ("execute_transaction", {"TransactStatements": selects}),
        "BatchExecuteStatement": ("batch_execute_statement", {"Statements": updates}),
    }


def create_table(client, name, units):
    """Creates and fills an on-demand table, then limits it to `units` read and write units per second."""
    index = {"IndexName": "by-g", "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}]}
    index |= {"Projection": {"ProjectionType": "ALL"}, "OnDemandThroughput": {"MaxReadRequestUnits": units}}
    client.create_table(
        TableName=name,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": attribute, "AttributeType": "S"} for attribute in ("pk", "g")],
        GlobalSecondaryIndexes=[index],
    )

    def is_active():
        return client.describe_table(TableName=name)["Table"]["TableStatus"] == "ACTIVE"

    clusters.wait_until(is_active, description="the table")
    write_batch(client, name, [{"PutRequest": {"Item": item}} for item in ITEMS])
    limits = {"MaxReadRequestUnits": units, "MaxWriteRequestUnits": units}
    client.update_table(TableName=name, OnDemandThroughput=limits)
    clusters.wait_until(is_active, description="the table's limits")


def consumed_units(client, method, arguments):
    """Repeats the request forever and yields the units that each consumed, or 0 if it was throttled."""
    start = {}
    while True:
        try:
            reply = getattr(client, method)(**arguments, **start, ReturnConsumedCapacity="INDEXES")
        except ClientError as error:
            if error.response["Error"]["Code"] not in THROTTLED:
                raise
            yield 0
            continue
        start = {"ExclusiveStartKey": reply["LastEvaluatedKey"]} if "LastEvaluatedKey" in reply else {}
        consumed = reply.get("ConsumedCapacity", [])
        consumed = consumed if isinstance(consumed, list) else [consumed]
        # Writes to the index are not limited, so they do not count.
        yield sum((one if "IndexName" in arguments else one.get("Table", one))["CapacityUnits"] for one in consumed)


def sum_for(seconds, units):
    end = time.monotonic() + seconds
    return sum(itertools.takewhile(lambda _: time.monotonic() < end, units))


def measure(client, table, case, args):
    """The throughput of each round, as a fraction of the capacity."""
    create_table(client, table, args.units)
    units = consumed_units(client, *requests(table)[case])
    if all(sum_for(1, units) > 1.5 * args.units for _ in range(60)):
        sys.exit(f"{case} is still not throttled to its capacity after a minute")
    sum_for(WARM_UP_SECONDS, units)
    rounds = [sum_for(args.seconds, units) / (args.units * args.seconds) for _ in range(args.rounds)]
    client.delete_table(TableName=table)
    return rounds


def main():
    args = read_arguments(
        __doc__, units=(200, "read and write units per second"), seconds=(5, "duration of each round")
    )
    is_met = True
    for label, count in (("one node", 1), ("three nodes", 3)):
        with tempfile.TemporaryDirectory() as folder:
            options = ("--throttling", "enforce", "--partitions", "12")
            cluster = clusters.start(clusters.started_nodes(Path(folder), count, *options))
            try:
                for number, case in enumerate(requests("")):
                    median = statistics.median(measure(cluster.client(attempts_max=1), f"case-{number}", case, args))
                    log(f"{label}, {case}: {median:.2f} of the capacity")
                    is_met &= 0.8 <= median <= 1.2
            finally:
                cluster.kill()
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
