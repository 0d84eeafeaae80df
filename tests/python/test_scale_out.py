"""A loaded cluster grows from one node to six and shrinks to three, while a table with every feature splits."""

import datetime
import random
import threading
import time
from collections import defaultdict

import boto3
import pytest

import cluster as clusters
import test_upgrade as upgrade
import test_triggers as triggers
from cluster import wait_until
from conftest import create_table
from exports import recoverable
from test_backup_commands import stator
from test_backups import BY_G, TYPES, window
from test_check import checked
from test_functions import ROLE, lambda_client, zipped
from test_resize_commands import nodes_of, partitions
from test_streams import drain, iterator, shards, streams_client

pytestmark = pytest.mark.slow
TABLE, RECORDS = "everything", "records"
RECORDER = triggers.RECORDER_CODE.replace('["Keys"]["pk"]', '["Keys"]["h"]')
KEYS_PER_WRITER = 60
SECONDS_MAX = 180
# The delays of the balancer are short, and a partition splits at a size that this test reaches.
FLAGS = ("--archive-interval", "1s", "--balance-interval", "1s", "--replace-after", "10s", "--split-size", "32KiB")


class Writer(threading.Thread):
    """Writes its own keys through any node, and records every version that was acknowledged.

    A write sets a version instead of adding to one, so that a retry by the SDK gives the same item. No request may fail
    after the SDK's retries, of which DynamoDB clients make ten by default.
    """

    def __init__(self, cluster, name):
        super().__init__(daemon=True)
        settings = cluster._settings(0, 11, 20, {}) | {"endpoint_url": f"http://{upgrade.ALL_NODES}:8000"}
        self.client, self.prefix, self.random = boto3.client("dynamodb", **settings), name, random.Random(name)
        self.acknowledged, self.failure, self.ends = [], None, threading.Event()
        self.items, self.versions, self.expired = {}, defaultdict(list), set()

    def run(self):
        try:
            while not self.ends.wait(0.05):
                self.work(len(self.acknowledged))
        except Exception as error:
            self.failure = error

    def work(self, version):
        names = [f"{self.prefix}-{number}" for number in self.random.sample(range(KEYS_PER_WRITER), 3)]
        single, *pair = written = [self.item(name, version) for name in names]
        self.client.put_item(TableName=TABLE, Item=single)
        self.client.transact_write_items(TransactItems=[{"Put": {"TableName": TABLE, "Item": one}} for one in pair])
        key = {name: pair[0][name] for name in "hr"}
        assert self.client.get_item(TableName=TABLE, Key=key, ConsistentRead=True)["Item"] == pair[0]
        if version % 10 == 0:
            name = f"{self.prefix}-expired-{version}"
            expires = {"expires": {"N": str(int(time.time()) + 2)}}
            self.client.put_item(TableName=TABLE, Item=self.item(name, version) | expires)
            self.expired.add(name)
        for name, one in zip(names, written, strict=True):
            self.items[name] = one
            self.versions[name].append(version)
        self.acknowledged.append(version)

    @staticmethod
    def item(name, version):
        strings = {"h": name, "l": f"local-{version}", "g": f"global-{version % 20}", "padding": "." * 1_000}
        return {name: {"S": text} for name, text in strings.items()} | {"r": {"N": "0"}, "v": {"N": str(version)}}


def scan(client, table, key="h", **more):
    """Returns the items by their partition key, and asserts that none is returned twice."""
    found = [one for page in client.get_paginator("scan").paginate(TableName=table, **more) for one in page["Items"]]
    by_key = {one[key]["S"]: one for one in found}
    assert len(by_key) == len(found)
    return by_key


def create_everything(cluster):
    """Creates the table, with a trigger that copies the ids of its stream records. Returns the stream's ARN."""
    client, functions = cluster.client(), lambda_client(cluster, 0)
    indexes = {"AttributeDefinitions": TYPES, "GlobalSecondaryIndexes": [BY_G]}
    stream = create_table(client, TABLE, StreamSpecification=triggers.STREAM, **indexes)["LatestStreamArn"]
    client.update_time_to_live(TableName=TABLE, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})
    recoverable(client, TABLE)
    triggers.create_table(client, RECORDS)
    code = {"Runtime": "python3.12", "Handler": "app.handle", "Code": {"ZipFile": zipped(app=RECORDER)}}
    environment = {"Variables": {"NOTES": RECORDS}}
    functions.create_function(FunctionName="record", Role=ROLE, Timeout=30, Environment=environment, **code)
    functions.get_waiter("function_active_v2").wait(FunctionName="record")
    functions.create_event_source_mapping(FunctionName="record", EventSourceArn=stream, StartingPosition="TRIM_HORIZON")
    return stream


def read_stream(streams, arn):
    """Returns all records, reading each shard after its parent."""
    unread, read, records = shards(streams, arn), {None}, []
    while unread:
        shard = next(shard for shard in unread if shard.get("ParentShardId") in read)
        records += drain(streams, iterator(streams, arn, shard))[0]
        unread.remove(shard)
        read.add(shard["ShardId"])
    return records


def check_stream(records, writers):
    """Asserts that the stream has each key's versions once and in order, and one deletion for each expired item."""
    versions, removed = defaultdict(list), []
    for record in records:
        name = record["dynamodb"]["Keys"]["h"]["S"]
        if record["eventName"] == "REMOVE":
            removed.append(name)
        elif "expired" not in name:
            versions[name].append(int(record["dynamodb"]["NewImage"]["v"]["N"]))
    assert versions == {name: written for writer in writers for name, written in writer.versions.items()}
    # A retried put may write an item again after it has expired.
    assert set(removed) == {name for writer in writers for name in writer.expired}


def grow_and_shrink(cluster, spares, wait):
    """Adds five nodes, kills one for good, and removes two more. `wait` waits for a condition under load."""
    first = cluster.nodes[0]

    def holders():
        return set().union(*map(nodes_of, first.status()["partitions"]))

    def is_healthy():
        return first.status()["health"] == "healthy"

    wait(lambda: len(partitions(first, TABLE)) > 1, "a split by size on one node")
    for spare in spares:
        cluster.nodes.append(spare.start().wait_ready())
    wait(is_healthy, "three replicas of every partition")
    stator(first, "tables", "split", TABLE, "--count", 8)
    stator(first, "tables", "split", TABLE, "--index", "by-g")
    wait(lambda: holders() == {1, 2, 3, 4, 5, 6} and is_healthy(), "replicas on all six nodes")
    cluster.nodes.pop(1).kill()
    wait(lambda: 2 not in holders(), "the replacement of the dead node's replicas")
    stator(first, "tables", "split", TABLE)
    stator(first, "nodes", "remove", 2)
    for number in (6, 5):
        stator(first, "nodes", "remove", number)
        assert cluster.nodes.pop().process.wait(SECONDS_MAX) == 0
    wait(lambda: holders() == {1, 3, 4} and is_healthy(), "a healthy cluster of three nodes")


@pytest.mark.serial
def test_loaded_cluster_grows_to_six_nodes_and_shrinks_to_three_without_losing_data(tmp_path, monkeypatch):
    cluster = clusters.started_nodes(tmp_path, 6, "--archive", str(tmp_path / "archive"), *FLAGS)
    upgrade.all_nodes_by_one_name(cluster, monkeypatch)
    all_nodes, cluster.nodes = cluster.nodes, cluster.nodes[:1]
    writers = [Writer(cluster, name) for name in ("a", "b")]

    def wait(predicate, description):
        wait_until(lambda: upgrade.wait_for_progress(writers) or predicate(), SECONDS_MAX, description)

    try:
        clusters.start(cluster)
        client, stream = cluster.client(attempts_max=11), create_everything(cluster)
        assert len(partitions(cluster.nodes[0], TABLE)) == 1
        for writer in writers:
            writer.start()
        grow_and_shrink(cluster, all_nodes[1:], wait)
        for writer in writers:
            writer.ends.set()
            writer.join(SECONDS_MAX)
            assert (writer.is_alive(), writer.failure) == (False, None)

        expected = {name: one for writer in writers for name, one in writer.items.items()}
        wait_until(lambda: scan(client, TABLE, ConsistentRead=True) == expected, SECONDS_MAX, "the expected items")
        moment = datetime.datetime.now(datetime.UTC) + datetime.timedelta(seconds=1)
        assert scan(client, TABLE, IndexName="by-l", ConsistentRead=True) == expected
        wait_until(lambda: scan(client, TABLE, IndexName="by-g") == expected, SECONDS_MAX, "the global index")
        records = read_stream(streams_client(cluster), stream)
        check_stream(records, writers)
        ids = {record["eventID"] for record in records}
        wait_until(lambda: set(scan(client, RECORDS, "pk")) == ids, SECONDS_MAX, "the trigger's copy of the stream")

        wait_until(lambda: window(client, TABLE)["LatestRestorableDateTime"] > moment, SECONDS_MAX, "the archive")
        client.restore_table_to_point_in_time(SourceTableName=TABLE, TargetTableName="restored", RestoreDateTime=moment)
        client.get_waiter("table_exists").wait(TableName="restored", WaiterConfig={"Delay": 1, "MaxAttempts": 180})
        assert scan(client, "restored", ConsistentRead=True) == expected
        for node in cluster.nodes:
            node.stop()
            checked(node)
    finally:
        for writer in writers:
            writer.ends.set()
        for node in all_nodes:
            node.kill()
