"""A partition key that outgrows the split size is split by sort key, or is reported if it has a local index."""

import os
import sys

import pytest

import cluster as clusters
from cluster import REGION, wait_until
from conftest import create_table
from exports import ordered, recoverable
from region import Region
from test_backup_commands import back_up, point_in_time
from test_export import command as export, in_folder
from test_feature_pairs import enable_cache, restore_to, wait_cached
from test_functions import ROLE, lambda_client, zipped
from test_global_table_safety import replicate
from test_global_tables import AWAY

pytestmark = pytest.mark.slow

FLAGS = ["--balance-interval", "1s", "--split-size", "1MiB"]
ITEMS = 150
KEY = {":k": {"S": "one-large-key"}}
# Items of the first and the last partition of the key.
ENDS = (0, ITEMS - 1)
BY_STATUS = {
    "IndexName": "by-status",
    "KeySchema": [{"AttributeName": "s", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}],
    "Projection": {"ProjectionType": "ALL"},
}
# Appends the versions of each item, in the order of their records, to an item of the table `versions`.
RECORDER_CODE = """
import boto3

versions = boto3.resource("dynamodb").Table("versions")


def handle(event, context):
    for record in event["Records"]:
        image = record["dynamodb"]["NewImage"]
        versions.update_item(
            Key={"h": "all", "r": int(image["r"]["N"])},
            UpdateExpression="SET seen = list_append(if_not_exists(seen, :none), :one)",
            ExpressionAttributeValues={":none": [], ":one": [int(image["version"]["N"])]},
        )
"""


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    region = Region(tmp_path_factory.mktemp(REGION), REGION, *FLAGS)
    clusters.start(region.cluster)
    yield region
    region.cluster.kill()


@pytest.fixture(scope="module")
def cluster(home):
    return home.cluster


def create_without_local_index(client, table, keys=("hS", "rN"), **more):
    client.create_table(
        TableName=table,
        KeySchema=[{"AttributeName": "h", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": kind} for name, kind in keys],
        BillingMode="PAY_PER_REQUEST",
        **more,
    )
    client.get_waiter("table_exists").wait(TableName=table, WaiterConfig={"Delay": 1})


def put(client, table, number, version, size=0):
    item = {"h": KEY[":k"], "s": KEY[":k"], "r": {"N": str(number)}, "version": {"N": str(version)}}
    client.put_item(TableName=table, Item=item | {"data": {"S": os.urandom(size // 2).hex()}})


def fill(client, table):
    for number in range(ITEMS):
        put(client, table, number, 1, 40_000)


def shares_a_token(node, name):
    live = [one for one in node.status()["partitions"] if one["table"] == name and not one["retired"]]
    return any(one["last_token"] == other["first_token"] for one in live for other in live if one is not other)


def wait_split(node, name):
    wait_until(lambda: shares_a_token(node, name), 120, f"a split of {name} by sort key")


def query(client, table, condition="h = :k", **more):
    """Returns the items of each page."""
    request = {"TableName": table, "KeyConditionExpression": condition, "ExpressionAttributeValues": KEY} | more
    return [page["Items"] for page in client.get_paginator("query").paginate(**request)]


def items(client, table, **more):
    return [item for page in query(client, table, **more) for item in page]


def versions(found):
    return [int(item["version"]["N"]) for item in found]


def test_large_key_of_a_table_and_of_an_index_splits_and_is_queried_in_both_directions(home, client):
    create_without_local_index(client, "orders", ("hS", "rN", "sS"), GlobalSecondaryIndexes=[BY_STATUS])
    fill(client, "orders")
    for name in ("orders", "orders/by-status"):
        wait_split(home.node, name)

    of_index = {"IndexName": "by-status", "condition": "s = :k"}
    wait_until(lambda: len(items(client, "orders", **of_index)) == ITEMS, 60, "all entries in the index")
    for source in ({"ConsistentRead": True}, of_index):
        for forward in (True, False):
            pages = query(client, "orders", ScanIndexForward=forward, **source)
            assert [int(item["r"]["N"]) for page in pages for item in page] == sorted(range(ITEMS), reverse=not forward)
            assert [len(page) for page in pages] == [27] * 5 + [15], "a page ends with the item that reaches 1 MB"


def test_cached_query_of_a_split_key_shows_a_write_to_each_of_its_partitions(home, client):
    create_without_local_index(client, "cached")
    enable_cache(home.cluster, "cached")
    fill(client, "cached")
    wait_split(home.node, "cached")

    read = lambda: versions(items(client, "cached", ProjectionExpression="version"))
    expected = [1] * ITEMS
    for number in ENDS:
        assert wait_cached(home.cluster, "query", read) == expected
        put(client, "cached", number, 2)
        expected[number] = 2
        wait_until(lambda: read() == expected, description="the write in the cached pages")


def test_trigger_gets_the_changes_of_each_item_in_order_across_splits_of_their_key(home, client):
    stream = {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}
    create_without_local_index(client, "streamed", StreamSpecification=stream)
    create_without_local_index(client, "versions")
    fill(client, "streamed")
    wait_split(home.node, "streamed")
    for number in ENDS:
        put(client, "streamed", number, 2)

    functions, runtime = lambda_client(home.cluster), f"python3.{sys.version_info.minor}"
    code = {"ZipFile": zipped(app=RECORDER_CODE)}
    functions.create_function(
        FunctionName="recorder", Runtime=runtime, Handler="app.handle", Role=ROLE, Timeout=60, Code=code
    )
    arn = client.describe_table(TableName="streamed")["Table"]["LatestStreamArn"]
    functions.create_event_source_mapping(FunctionName="recorder", EventSourceArn=arn, StartingPosition="TRIM_HORIZON")

    def seen():
        notes = items(client, "versions", ExpressionAttributeValues={":k": {"S": "all"}})
        return [[int(version["N"]) for version in note["seen"]["L"]] for note in notes]

    wait_until(lambda: sum(map(len, seen())) >= ITEMS + len(ENDS), 120, "the calls for all records")
    assert seen() == [[1, 2] if number in ENDS else [1] for number in range(ITEMS)]


def test_export_and_restore_of_a_split_key_have_its_items_as_of_the_chosen_time(home, client, tmp_path):
    create_without_local_index(client, "archived")
    recoverable(client, "archived")
    back_up(home.node, "archived")
    fill(client, "archived")
    wait_split(home.node, "archived")
    for number in ENDS:
        put(client, "archived", number, 2)
    expected, moment = items(client, "archived", ConsistentRead=True), point_in_time()
    for number in ENDS:
        put(client, "archived", number, 3)

    exported = in_folder(tmp_path, export(home.node, "archived", "--to", tmp_path, "--time", moment.isoformat()))
    assert exported.items() == ordered(expected)
    assert items(client, restore_to(home.node, "archived", moment), ConsistentRead=True) == expected


def test_split_key_is_copied_to_a_new_region_and_takes_writes_in_both(home, client, tmp_path, request):
    away = Region(tmp_path, AWAY, *FLAGS)
    request.addfinalizer(away.cluster.kill)
    clusters.start(away.cluster)
    home.link(away)
    home.wait_for_links(eu_west_1=True)
    create_without_local_index(client, "global")
    fill(client, "global")
    wait_split(home.node, "global")
    replicate(client, "global")
    wait_split(away.node, "global")

    clients = (client, away.cluster.client())
    for writer, number in zip(clients, ENDS):
        put(writer, "global", number, 2)
    expected = [2 if number in ENDS else 1 for number in range(ITEMS)]
    wait_until(lambda: all(versions(items(one, "global")) == expected for one in clients), 60, "equal regions")


def test_large_key_with_a_local_index_stays_in_one_partition_and_is_reported(home, client):
    create_table(client, "indexed")
    fill(client, "indexed")

    def warnings():
        return [text for text in home.node.status()["warnings"] if "of indexed has" in text and "cannot split" in text]

    assert "one-large-key" not in wait_until(warnings, 120, "a warning")[0]
    assert not shares_a_token(home.node, "indexed")
