"""A partition key that outgrows the split size is split by sort key, or is reported if it has a local index."""

import os

import pytest

import cluster as clusters
from cluster import wait_until
from conftest import create_table

ITEMS = 150
KEY = {":k": {"S": "one-large-key"}}
BY_STATUS = {
    "IndexName": "by-status",
    "KeySchema": [{"AttributeName": "s", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}],
    "Projection": {"ProjectionType": "ALL"},
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    flags = ["--balance-interval", "1s", "--split-size", "1MiB"]
    cluster = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("sort-keys"), 1, *flags))
    yield cluster
    cluster.kill()


def fill(client, table):
    for number in range(ITEMS):
        item = {"h": KEY[":k"], "s": KEY[":k"], "r": {"N": str(number)}, "data": {"B": os.urandom(40_000)}}
        client.put_item(TableName=table, Item=item)


def shares_a_token(node, name):
    live = [one for one in node.status()["partitions"] if one["table"] == name and not one["retired"]]
    return any(one["last_token"] == other["first_token"] for one in live for other in live if one is not other)


@pytest.mark.slow
def test_large_key_of_a_table_and_of_an_index_splits_and_is_queried_in_both_directions(cluster):
    client, node = cluster.client(), cluster.nodes[0]
    client.create_table(
        TableName="orders",
        KeySchema=[{"AttributeName": "h", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": kind} for name, kind in ("hS", "rN", "sS")],
        GlobalSecondaryIndexes=[BY_STATUS],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName="orders", WaiterConfig={"Delay": 1})
    fill(client, "orders")
    for name in ("orders", "orders/by-status"):
        wait_until(lambda name=name: shares_a_token(node, name), 120, f"a split of {name} by sort key")

    def sort_keys(**query):
        pages = client.get_paginator("query").paginate(TableName="orders", ExpressionAttributeValues=KEY, **query)
        return [[int(item["r"]["N"]) for item in page["Items"]] for page in pages]

    of_index = {"IndexName": "by-status", "KeyConditionExpression": "s = :k"}
    wait_until(lambda: sum(map(len, sort_keys(**of_index))) == ITEMS, 60, "all entries in the index")
    for source in ({"KeyConditionExpression": "h = :k", "ConsistentRead": True}, of_index):
        for forward in (True, False):
            pages = sort_keys(ScanIndexForward=forward, **source)
            assert [key for page in pages for key in page] == sorted(range(ITEMS), reverse=not forward)
            assert [len(page) for page in pages] == [27] * 5 + [15], "a page ends with the item that reaches 1 MB"


@pytest.mark.slow
def test_large_key_with_a_local_index_stays_in_one_partition_and_is_reported(cluster):
    client, node = cluster.client(), cluster.nodes[0]
    create_table(client, "indexed")
    fill(client, "indexed")

    def warnings():
        return [text for text in node.status()["warnings"] if "of indexed has" in text and "cannot split" in text]

    assert "one-large-key" not in wait_until(warnings, 120, "a warning")[0]
    assert not shares_a_token(node, "indexed")
