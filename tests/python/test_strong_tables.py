"""Strongly consistent global tables through AWS's API, in three healthy regions."""

import json
import sys

import boto3
import pytest

from cluster import wait_until
from iam import allow, create_user
from refusals import refused
from test_backup_commands import stator
from test_functions import ROLE, lambda_client, zipped
from three_regions import PK, create_table, describe, keys, linked, make_strong, put, update_regions

FOR_STRONG = "for global tables with MultiRegionConsistency set to STRONG."
BY_COLOUR = {
    "IndexName": "by-colour",
    "KeySchema": [{"AttributeName": "colour", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "ALL"},
}
COLOUR = [{"AttributeName": "colour", "AttributeType": "S"}]
STREAM = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
COPY_KEYS = """
import boto3

def handle(event, context):
    for record in event["Records"]:
        boto3.client("dynamodb").put_item(TableName=context.function_name + "-seen", Item=record["dynamodb"]["Keys"])
"""


@pytest.fixture(scope="module")
def regions(tmp_path_factory):
    with linked(tmp_path_factory.mktemp("strong")) as regions:
        yield regions


@pytest.fixture
def clients(regions):
    return [region.cluster.client() for region in regions]


@pytest.fixture
def table(regions, table_name):
    create_table(regions[0], table_name)
    make_strong(regions, table_name)
    return table_name


def test_every_region_reads_and_checks_the_latest_write(regions, clients, table):
    key = {"h": {"S": "counter"}}
    for number in range(9):
        writer, reader = clients[number % 3], clients[(number + 1) % 3]
        writer.update_item(
            TableName=table,
            Key=key,
            UpdateExpression="ADD n :one",
            ConditionExpression="attribute_not_exists(n) OR n = :before",
            ExpressionAttributeValues={":one": {"N": "1"}, ":before": {"N": str(number)}},
        )
        assert reader.get_item(TableName=table, Key=key, ConsistentRead=True)["Item"]["n"] == {"N": str(number + 1)}
    with refused("ConditionalCheckFailedException"):
        clients[1].put_item(TableName=table, Item=key, ConditionExpression="attribute_not_exists(h)")
    clients[2].batch_write_item(RequestItems={table: [{"PutRequest": {"Item": {"h": {"S": it}}}} for it in "ab"]})
    clients[1].execute_statement(Statement=f"INSERT INTO \"{table}\" VALUE {{'h': 'c'}}")
    assert keys(regions[0], table, ConsistentRead=True, Limit=1) == ["a", "b", "c", "counter"]
    read = clients[0].batch_get_item(RequestItems={table: {"Keys": [{"h": {"S": "c"}}], "ConsistentRead": True}})
    assert read["Responses"][table] == [{"h": {"S": "c"}}]
    clients[0].delete_item(TableName=table, Key=key)
    query = {"KeyConditionExpression": "h = :h", "ExpressionAttributeValues": {":h": key["h"]}, "ConsistentRead": True}
    assert clients[2].query(TableName=table, **query)["Count"] == 0
    for region in regions:
        wait_until(lambda: keys(region, table) == ["a", "b", "c"], description=f"the replica in {region.name}")
        found = describe(region, table)
        assert found["MultiRegionConsistency"] == "STRONG" and "GlobalTableWitnesses" not in found
        assert {it["RegionName"] for it in found["Replicas"]} == {it.name for it in regions} - {region.name}
        assert region.node.status()["warnings"] == []


def test_creation_is_refused_and_changes_nothing_unless_the_table_qualifies(regions, clients, table_name):
    home, others = regions[0], regions[1:]

    def check(name, text):
        with refused("ValidationException", text):
            update_regions(home, name, "Create", others)
        assert "Replicas" not in describe(home, name) and not describe(others[0], name)

    create_table(home, table_name)
    put(home, table_name, "a")
    check(table_name, "empty")
    clients[0].delete_item(TableName=table_name, Key={"h": {"S": "a"}})
    create_table(others[1], table_name)
    check(table_name, "already existed as tables")
    clients[0].update_time_to_live(
        TableName=table_name, TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"}
    )
    check(table_name, f"Time To Live is not supported {FOR_STRONG}")
    schema = [*PK["KeySchema"], {"AttributeName": "r", "KeyType": "RANGE"}]
    index = BY_COLOUR | {"KeySchema": [schema[0], {"AttributeName": "colour", "KeyType": "RANGE"}]}
    attributes = [*PK["AttributeDefinitions"], {"AttributeName": "r", "AttributeType": "S"}, *COLOUR]
    definition = {"KeySchema": schema, "AttributeDefinitions": attributes, "LocalSecondaryIndexes": [index]}
    create_table(home, table_name + "-l", **definition)
    check(table_name + "-l", f"Local secondary indexes are not supported {FOR_STRONG}")


def test_operations_that_dynamodb_forbids_are_refused(regions, clients, table):
    client, key = clients[1], {"h": {"S": "a"}}
    with refused("ValidationException", f"Transactions are not supported {FOR_STRONG}"):
        client.transact_write_items(TransactItems=[{"Put": {"TableName": table, "Item": key}}])
    with refused("ValidationException", f"Transactions are not supported {FOR_STRONG}"):
        client.transact_get_items(TransactItems=[{"Get": {"TableName": table, "Key": key}}])
    with refused("ValidationException", f"Transactions are not supported {FOR_STRONG}"):
        client.execute_transaction(TransactStatements=[{"Statement": f"INSERT INTO \"{table}\" VALUE {{'h': 'a'}}"}])
    with refused("ValidationException", f"Time To Live is not supported {FOR_STRONG}"):
        client.update_time_to_live(TableName=table, TimeToLiveSpecification={"Enabled": True, "AttributeName": "t"})
    with refused("ValidationException", "Deletion of only one table replica is not supported"):
        client.delete_table(TableName=table)
    with refused("ValidationException", "Deletion of only one table replica is not supported"):
        update_regions(regions[1], table, "Delete", regions[:1])
    with refused("ValidationException", "Cannot add replicas to a global table with strong"):
        client.update_table(TableName=table, ReplicaUpdates=[{"Create": {"RegionName": "eu-west-2"}}])
    with refused("ValidationException", "MultiRegionConsistency parameter is unsupported on existing global table"):
        update_regions(regions[0], table, "Create", regions[1:])
    assert "strongly consistent table" in regions[0].run("remove", regions[2].name)
    assert "a second region answers" in regions[0].run("detach", table)
    assert keys(regions[0], table, ConsistentRead=True) == []


@pytest.mark.slow
def test_deleting_the_other_regions_leaves_an_ordinary_table_with_all_items(regions, clients, table_name):
    home, replica, witness = regions
    create_table(home, table_name)
    make_strong(regions, table_name, has_witness=True)
    assert describe(replica, table_name)["GlobalTableWitnesses"] == [
        {"RegionName": witness.name, "WitnessStatus": "ACTIVE"}
    ]
    assert table_name not in clients[2].list_tables()["TableNames"]
    put(home, table_name, "a")
    with refused("ValidationException", "Deletion of only one table replica is not supported"):
        update_regions(replica, table_name, "Delete", [home])
    update_regions(replica, table_name, "Delete", [home], witness)
    wait_until(lambda: not describe(home, table_name), description="the deletion of the other replica")
    wait_until(lambda: "Replicas" not in describe(replica, table_name), description="an ordinary table")
    assert "MultiRegionConsistency" not in describe(replica, table_name)
    clients[1].transact_write_items(TransactItems=[{"Put": {"TableName": table_name, "Item": {"h": {"S": "b"}}}}])
    assert keys(replica, table_name, ConsistentRead=True) == ["a", "b"]
    clients[1].delete_table(TableName=table_name)


def enable_stream(region, table):
    region.cluster.client().update_table(TableName=table, StreamSpecification=STREAM)
    wait_until(lambda: describe(region, table)["TableStatus"] == "ACTIVE", description="the stream")


def stream_records(region, table):
    """Returns the event name, key and new value of each record in the table's stream, by key."""
    streams = boto3.client("dynamodbstreams", **region.cluster._settings(0, 3, 20, {}))
    arn, found = describe(region, table)["LatestStreamArn"], {}
    for shard in streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]:
        at = streams.get_shard_iterator(StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON")
        for record in streams.get_records(ShardIterator=at["ShardIterator"])["Records"]:
            colour = record["dynamodb"].get("NewImage", {}).get("colour", {}).get("S")
            found.setdefault(record["dynamodb"]["Keys"]["h"]["S"], []).append((record["eventName"], colour))
    return found


@pytest.mark.slow
def test_indexes_and_streams_of_all_regions_get_every_change_across_splits(regions, clients, table_name):
    attributes = PK["AttributeDefinitions"] + COLOUR
    create_table(regions[0], table_name, AttributeDefinitions=attributes, GlobalSecondaryIndexes=[BY_COLOUR])
    make_strong(regions, table_name)
    for region in regions:
        assert "LatestStreamArn" not in describe(region, table_name)
        enable_stream(region, table_name)
    names = [f"k{number}" for number in range(8)]
    for at, colour in enumerate(["red", "green", "blue"]):
        for name in names:
            put(regions[at], table_name, name, colour=colour)
        split = stator(regions[at].node, "tables", "split", table_name, "--shared", "--count", at + 2)
        assert f"the shared table of {table_name} has" in split
    clients[1].delete_item(TableName=table_name, Key={"h": {"S": "k0"}})
    with refused("ValidationException", "Type mismatch for Index Key"):
        clients[2].update_item(
            TableName=table_name,
            Key={"h": {"S": "k1"}},
            UpdateExpression="SET colour = :n",
            ExpressionAttributeValues={":n": {"N": "1"}},
        )
    changes = [("INSERT", "red"), ("MODIFY", "green"), ("MODIFY", "blue")]
    expected = {name: changes for name in names} | {"k0": [*changes, ("REMOVE", None)]}
    for region in regions:
        wait_until(lambda: stream_records(region, table_name) == expected, description=f"the stream in {region.name}")
        wait_until(lambda: keys(region, table_name, IndexName="by-colour") == names[1:], description="the index")


@pytest.mark.slow
def test_index_added_in_one_region_appears_in_all(regions, clients, table):
    put(regions[0], table, "a", colour="red")
    clients[2].update_table(
        TableName=table, AttributeDefinitions=COLOUR, GlobalSecondaryIndexUpdates=[{"Create": BY_COLOUR}]
    )
    for region in regions:
        statuses = lambda: [it["IndexStatus"] for it in describe(region, table).get("GlobalSecondaryIndexes", [])]
        wait_until(lambda: statuses() == ["ACTIVE"], description=f"the index in {region.name}")
        assert keys(region, table, IndexName="by-colour") == ["a"]


@pytest.mark.slow
def test_trigger_sees_the_writes_of_other_regions(regions, table_name):
    create_table(regions[0], table_name)
    make_strong(regions, table_name)
    enable_stream(regions[1], table_name)
    create_table(regions[1], table_name + "-seen")
    functions = lambda_client(regions[1].cluster)
    functions.create_function(
        FunctionName=table_name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Code={"ZipFile": zipped(app=COPY_KEYS)},
        Timeout=30,
    )
    stream = describe(regions[1], table_name)["LatestStreamArn"]
    functions.create_event_source_mapping(
        FunctionName=table_name, EventSourceArn=stream, StartingPosition="TRIM_HORIZON"
    )
    for region in regions:
        put(region, table_name, region.name)
    expected = sorted(region.name for region in regions)
    wait_until(lambda: keys(regions[1], table_name + "-seen") == expected, 90, "the function's writes")


@pytest.mark.slow
def test_backup_has_a_write_that_another_region_has_just_acknowledged(regions, clients, table):
    put(regions[0], table, "a")
    arn = clients[2].create_backup(TableName=table, BackupName="now")["BackupDetails"]["BackupArn"]
    put(regions[0], table, "later")
    status = lambda: clients[2].describe_backup(BackupArn=arn)["BackupDescription"]["BackupDetails"]["BackupStatus"]
    wait_until(lambda: status() == "AVAILABLE", description="the backup")
    clients[2].restore_table_from_backup(TargetTableName=table + "-r", BackupArn=arn)
    wait_until(lambda: describe(regions[2], table + "-r")["TableStatus"] == "ACTIVE", description="the restore")
    assert keys(regions[2], table + "-r") == ["a"] and "Replicas" not in describe(regions[2], table + "-r")


def test_policies_guard_the_witness_and_every_replica(regions, clients, table_name):
    home = regions[0]
    deny = {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:DescribeTimeToLive", "Resource": "*"}
    create_table(home, table_name, ResourcePolicy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))
    denies_witness = {"Effect": "Deny", "Action": "dynamodb:CreateGlobalTableWitness", "Resource": "*"}
    user = create_user(home.cluster, allow("dynamodb:*"), denies_witness)
    with refused("AccessDeniedException"):
        user.client("dynamodb").update_table(
            TableName=table_name,
            MultiRegionConsistency="STRONG",
            ReplicaUpdates=[{"Create": {"RegionName": regions[1].name}}],
            GlobalTableWitnessUpdates=[{"Create": {"RegionName": regions[2].name}}],
        )
    make_strong(regions, table_name)
    user = create_user(regions[1].cluster, allow("dynamodb:*"))
    with refused("AccessDeniedException"):
        user.client("dynamodb").describe_time_to_live(TableName=table_name)
