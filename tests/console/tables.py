"""Creates tables and load for the browser tests."""

import contextlib
import itertools
import random
import threading

from botocore.exceptions import BotoCoreError, ClientError

from cluster import wait_until


def key_schema(*names):
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ["HASH", "RANGE"], strict=False)]


def describe(client, name):
    return client.describe_table(TableName=name)["Table"]


def create_table(client, name, keys=("id",), ids=(), **more):
    """Creates an on-demand table with string keys and an item for each of `ids`, and returns its ARN."""
    definitions = [{"AttributeName": key, "AttributeType": "S"} for key in keys]
    request = {"AttributeDefinitions": definitions, "KeySchema": key_schema(*keys), "BillingMode": "PAY_PER_REQUEST"}
    client.create_table(TableName=name, **request | more)
    wait_until(lambda: describe(client, name)["TableStatus"] == "ACTIVE", 60, f"the creation of {name}")
    for key in ids:
        client.put_item(TableName=name, Item={"id": {"S": key}})
    return describe(client, name)["TableArn"]


def recreate_table(client, name):
    """Deletes a table, and creates another with the same name."""
    client.delete_table(TableName=name)
    wait_until(lambda: name not in client.list_tables()["TableNames"], 60, f"the deletion of {name}")
    create_table(client, name)


@contextlib.contextmanager
def workload(client, table, hot_key, keys=5_000):
    """Reads and writes a table in the background. A few keys are popular, and `hot_key` most of all."""
    stop = threading.Event()

    def run():
        for number in itertools.takewhile(lambda _: not stop.wait(0.002), itertools.count()):
            others = [{"id": {"S": f"order-{other}"}} for other in random.sample(range(keys), 40)]
            popular = random.choices([hot_key, "order-1042", "order-311", "order-2718"], [12, 4, 2, 1])[0]
            key = {"id": {"S": popular}} if random.random() < 0.5 else others[0]
            # Requests fail while a node is down.
            with contextlib.suppress(BotoCoreError, ClientError):
                if number % 10 == 0:
                    client.batch_get_item(RequestItems={table: {"Keys": others}})
                elif number % 3:
                    client.get_item(TableName=table, Key=key)
                else:
                    client.put_item(TableName=table, Item=key | {"customer": {"S": f"c-{number % 90}"}})

    threads = [threading.Thread(target=run) for _ in range(2)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()
