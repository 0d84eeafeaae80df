"""Benchmark of a table used as a queue: reading the first items must not slow down as more items are deleted.

    bench/scripts/run queued_items
"""

import statistics
import time

from batches import write_batch

from ..measuring import temporary_node, read_arguments, log, log_medians

TABLE = "queue"
QUEUE = {"queue": {"S": "jobs"}}
BATCH = 25
# The constant length of the queue.
WAITING = 1_000


def put(client, numbers):
    items = [QUEUE | {"number": {"N": str(number)}, "job": {"S": "x" * 200}} for number in numbers]
    write_batch(client, TABLE, [{"PutRequest": {"Item": item}} for item in items])


def take(client, expected):
    """Reads and deletes the first items. Returns the latency of the Query in ms."""
    began = time.monotonic()
    found = client.query(
        TableName=TABLE,
        KeyConditionExpression="queue = :queue",
        ExpressionAttributeValues={":queue": QUEUE["queue"]},
        Limit=BATCH,
    )["Items"]
    took = time.monotonic() - began
    assert [int(item["number"]["N"]) for item in found] == expected
    write_batch(
        client,
        TABLE,
        [{"DeleteRequest": {"Key": {name: item[name] for name in ("queue", "number")}}} for item in found],
    )
    return took * 1e3


def main():
    arguments = read_arguments(__doc__, items=(50_000, "items dequeued in each round"))
    rounds = []
    with temporary_node() as (cluster, _):
        client = cluster.client()
        client.create_table(
            TableName=TABLE,
            KeySchema=[{"AttributeName": "queue", "KeyType": "HASH"}, {"AttributeName": "number", "KeyType": "RANGE"}],
            AttributeDefinitions=[
                {"AttributeName": "queue", "AttributeType": "S"},
                {"AttributeName": "number", "AttributeType": "N"},
            ],
            BillingMode="PAY_PER_REQUEST",
        )
        client.get_waiter("table_exists").wait(TableName=TABLE)
        for first in range(0, WAITING, BATCH):
            put(client, range(first, first + BATCH))
        for number in range(arguments.rounds):
            took = []
            for first in range(number * arguments.items, (number + 1) * arguments.items, BATCH):
                put(client, range(first + WAITING, first + WAITING + BATCH))
                took.append(take(client, list(range(first, first + BATCH))))
            rounds.append((statistics.median(took), max(took)))
            log(f"{(number + 1) * arguments.items} dequeued: Query p50 {rounds[-1][0]:.2f} ms, max {rounds[-1][1]:.2f}")
    log_medians(("Query p50 in ms", "Query maximum in ms"), rounds)


if __name__ == "__main__":
    main()
