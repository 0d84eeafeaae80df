"""How long the backfill of a global index takes under the heaviest writes, and without any.

Goal: at most 5 times as long.

    bench/scripts/run index_backfill

Each round adds an index to the idle table, drops it, and adds it again while clients change the index's key of a few
large items as fast as they can.
"""

import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import ClientError

from cluster import wait_until
from batches import write_batch

from ..measuring import temporary_node, read_arguments, log, log_medians

TABLE, INDEX = "items", "by-g"
BATCH = 25
LOADERS = 4
BACKFILL_SECONDS_MAX = 600


def load(client, arguments):
    def item(key, group, size):
        return {"h": {"S": key}, "g": {"S": str(group)}, "body": {"S": "x" * size}}

    def write(first):
        items = (item(str(number), first, arguments.item_bytes) for number in range(first, first + BATCH))
        write_batch(client, TABLE, [{"PutRequest": {"Item": each}} for each in items])

    client.create_table(
        TableName=TABLE,
        KeySchema=[{"AttributeName": "h", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "h", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    with ThreadPoolExecutor(LOADERS) as pool:
        list(pool.map(write, range(0, arguments.items, BATCH)))
    for writer in range(arguments.writers):
        client.put_item(TableName=TABLE, Item=item(f"hot-{writer}", 0, arguments.hot_bytes))


def index_statuses(client):
    indexes = client.describe_table(TableName=TABLE)["Table"].get("GlobalSecondaryIndexes", [])
    return [index["IndexStatus"] for index in indexes]


def backfill(client, projection):
    """Adds the index. Returns the seconds until it was active."""
    index = {
        "IndexName": INDEX,
        "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": projection},
    }
    started_at = time.monotonic()
    client.update_table(
        TableName=TABLE,
        AttributeDefinitions=[{"AttributeName": "g", "AttributeType": "S"}],
        GlobalSecondaryIndexUpdates=[{"Create": index}],
    )
    wait_until(lambda: index_statuses(client) == ["ACTIVE"], BACKFILL_SECONDS_MAX, "the backfill")
    return time.monotonic() - started_at


def drop_index(client):
    client.update_table(TableName=TABLE, GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": INDEX}}])
    wait_until(lambda: not index_statuses(client), description="the index's deletion")


def update(client, writer, stop):
    """Updates one item until `stop` is set. Returns how many updates were not throttled."""
    accepted = 0
    for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
        try:
            client.update_item(
                TableName=TABLE,
                Key={"h": {"S": f"hot-{writer}"}},
                UpdateExpression="SET g = :g",
                ExpressionAttributeValues={":g": {"S": str(number)}},
            )
            accepted += 1
        except ClientError as error:
            if error.response["Error"]["Code"] != "ThrottlingException":
                raise
    return accepted


def backfill_under_writes(cluster, client, arguments):
    """Returns the seconds of the backfill, and the updates per second."""
    clients = [cluster.client(attempts_max=1) for _ in range(arguments.writers)]
    stop, started_at = threading.Event(), time.monotonic()
    with ThreadPoolExecutor(arguments.writers) as pool:
        writers = [pool.submit(update, own, writer, stop) for writer, own in enumerate(clients)]
        try:
            time.sleep(1)
            seconds = backfill(client, arguments.projection)
        finally:
            stop.set()
    return seconds, sum(writer.result() for writer in writers) / (time.monotonic() - started_at)


def main():
    arguments = read_arguments(
        __doc__,
        items=(200_000, "items that the backfill copies"),
        item_bytes=(1_000, "item size in bytes"),
        writers=(24, "clients that update one item each"),
        hot_bytes=(200_000, "the size of the updated items"),
        projection=("ALL", "ALL or KEYS_ONLY"),
    )
    rounds = []
    with temporary_node() as (cluster, _):
        client = cluster.client(attempts_max=10)
        load(client, arguments)
        log(f"{arguments.items} items are loaded")
        for _ in range(arguments.rounds):
            idle = backfill(client, arguments.projection)
            drop_index(client)
            loaded, rate = backfill_under_writes(cluster, client, arguments)
            drop_index(client)
            log(f"{idle:.2f} s without writes, {loaded:.2f} s under {rate:.0f} updates per second")
            rounds.append((idle, loaded, loaded / idle))
    log_medians(["seconds without writes", "seconds under writes", "their ratio (goal: at most 5)"], rounds)


if __name__ == "__main__":
    main()
