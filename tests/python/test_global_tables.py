"""Global tables: errors from a cluster without linked regions, and replication between two linked clusters."""

import json
import os
import subprocess
import sys

import boto3
import pytest

import cluster as clusters
from cluster import REGION, binary, wait_until
from refusals import refused
from region import Region
from test_functions import ROLE, lambda_client, zipped

AWAY = "eu-west-1"


def create_replica(client, table, region=AWAY, **more):
    return client.update_table(TableName=table, ReplicaUpdates=[{"Create": {"RegionName": region} | more}])


def delete_replica(client, table, region=AWAY):
    return client.update_table(TableName=table, ReplicaUpdates=[{"Delete": {"RegionName": region}}])


def replicas(client, table):
    """Returns the status of each remote replica by region, or None if the table is not a global table."""
    described = client.describe_table(TableName=table)["Table"]
    if "Replicas" not in described:
        assert "GlobalTableVersion" not in described
        return None
    assert described["GlobalTableVersion"] == "2019.11.21"
    return {replica["RegionName"]: replica["ReplicaStatus"] for replica in described["Replicas"]}


def test_replica_updates_are_rejected_without_linked_regions(client, table):
    with refused("ValidationException", f"Region {AWAY} is not supported. The latest version of global tables"):
        create_replica(client, table)
    with refused("ValidationException", "Cannot add or delete the local region through ReplicaUpdates."):
        create_replica(client, table, REGION)
    with refused("ValidationException", "must not also modify other fields"):
        client.update_table(
            TableName=table, BillingMode="PAY_PER_REQUEST", ReplicaUpdates=[{"Create": {"RegionName": AWAY}}]
        )
    with refused("ValidationException", "Local secondary indexes are not supported for global tables with Multi"):
        client.update_table(
            TableName=table,
            MultiRegionConsistency="STRONG",
            ReplicaUpdates=[{"Create": {"RegionName": AWAY}}],
            GlobalTableWitnessUpdates=[{"Create": {"RegionName": "eu-west-2"}}],
        )
    with refused("ResourceNotFoundException"):
        create_replica(client, "no-such-table")
    assert replicas(client, table) is None


def test_global_tables_version_2017_is_rejected(client, table):
    region = {"RegionName": AWAY}
    with refused("ValidationException", "We recommend using DynamoDB global tables version 2019.11.21"):
        client.create_global_table(GlobalTableName=table, ReplicationGroup=[region])
    with refused("ValidationException", "version 2017.11.29 is not supported"):
        client.update_global_table(GlobalTableName=table, ReplicaUpdates=[{"Create": region}])
    for call, more in [
        (client.describe_global_table, {}),
        (client.describe_global_table_settings, {}),
        (client.update_global_table_settings, {}),
        (client.update_global_table, {"ReplicaUpdates": [{"Delete": region}]}),
    ]:
        with refused("GlobalTableNotFoundException", f"Global table with name: '{table}' does not exist."):
            call(GlobalTableName=table, **more)
    assert client.list_global_tables()["GlobalTables"] == []


def test_disabling_point_in_time_recovery_succeeds_when_already_disabled(client, table):
    """Terraform sends this request for every replica that it creates."""
    off = {"PointInTimeRecoveryEnabled": False}
    reply = client.update_continuous_backups(TableName=table, PointInTimeRecoverySpecification=off)
    described = client.describe_continuous_backups(TableName=table)
    assert reply["ContinuousBackupsDescription"] == described["ContinuousBackupsDescription"]
    assert (
        described["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]["PointInTimeRecoveryStatus"]
        == "DISABLED"
    )
    with refused("TableNotFoundException"):
        client.update_continuous_backups(TableName="no-such-table", PointInTimeRecoverySpecification=off)


@pytest.fixture(scope="module")
def linked(tmp_path_factory):
    """Two linked clusters of one node each."""
    started = []
    try:
        for name in (REGION, AWAY):
            folder = tmp_path_factory.mktemp(name)
            started.append(clusters.start(clusters.started_nodes(folder, 1, "--region", name)))
        home, away = (cluster.nodes[0] for cluster in started)
        secret = regions_command(away, "secret")
        address = away.arguments[away.arguments.index("--peer-listen") + 1]
        regions_command(home, "add", address, STATOR_REGION_SECRET=secret)
        yield started
    finally:
        for cluster in started:
            cluster.kill()


@pytest.fixture(scope="module")
def regions(linked):
    """One client for each of the linked clusters."""
    return [cluster.client() for cluster in linked]


def regions_command(node, *arguments, **variables):
    command = [binary(), "regions", *arguments, "--data", str(node.data)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, env=os.environ | variables)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def make_table(client, name):
    client.create_table(
        TableName=name,
        KeySchema=[{"AttributeName": "h", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "h", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})


@pytest.fixture
def global_table(regions, table_name):
    """A table with one item and an active replica in the other region."""
    home, _ = regions
    make_table(home, table_name)
    home.put_item(TableName=table_name, Item={"h": {"S": "before"}})
    reply = create_replica(home, table_name)["TableDescription"]
    assert (reply["TableStatus"], reply["Replicas"]) == ("UPDATING", [])
    wait_until(lambda: replicas(home, table_name) == {AWAY: "ACTIVE"}, description="an active replica")
    return table_name


def has(client, table, hash_value):
    return "Item" in client.get_item(TableName=table, Key={"h": {"S": hash_value}}, ConsistentRead=True)


def records(cluster, table):
    """Returns the records in the table's stream."""
    streams = boto3.client("dynamodbstreams", **cluster._settings(0, 3, 30, {}))
    arn = table["LatestStreamArn"]
    found = []
    for shard in streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]:
        position = {"StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
        iterator = streams.get_shard_iterator(**position)["ShardIterator"]
        found += [record["dynamodb"] for record in streams.get_records(ShardIterator=iterator)["Records"]]
    return found


def test_replica_is_created_replicates_writes_and_is_deleted(linked, regions, global_table):
    home, away = regions
    assert replicas(away, global_table) == {REGION: "ACTIVE"}
    here, there = (client.describe_table(TableName=global_table)["Table"] for client in regions)
    assert here["TableId"] != there["TableId"] and here["TableArn"] != there["TableArn"]
    assert here["StreamSpecification"] == there["StreamSpecification"]
    assert there["StreamSpecification"]["StreamViewType"] == "NEW_AND_OLD_IMAGES"
    assert has(away, global_table, "before")
    away.put_item(TableName=global_table, Item={"h": {"S": "after"}})
    wait_until(lambda: has(home, global_table, "after"), description="the write from the other region")
    assert [record["Keys"]["h"]["S"] for record in records(linked[1], there)] == ["after"], (
        "items copied at replica creation must not appear in the stream"
    )

    with refused("ValidationException", "one or more replicas already existed as tables"):
        create_replica(home, global_table)
    with refused("ValidationException", "Disabling Stream is not allowed for a Global Table replica"):
        home.update_table(TableName=global_table, StreamSpecification={"StreamEnabled": False})
    scaling = home.describe_table_replica_auto_scaling(TableName=global_table)["TableAutoScalingDescription"]
    assert {replica["RegionName"] for replica in scaling["Replicas"]} == {REGION, AWAY}

    delete_replica(home, global_table)
    wait_until(lambda: replicas(home, global_table) is None, description="a table in one region")
    with refused("ResourceNotFoundException"):
        away.describe_table(TableName=global_table)
    assert has(home, global_table, "after")


def test_table_settings_replicate_from_either_region(regions, global_table):
    home, away = regions

    def wait_for_table(client, predicate, description):
        def is_ready():
            table = client.describe_table(TableName=global_table)["Table"]
            return table["TableStatus"] == "ACTIVE" and predicate(table)

        wait_until(is_ready, 60, description)

    index = {
        "IndexName": "by-kind",
        "KeySchema": [{"AttributeName": "kind", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "ALL"},
    }
    home.update_table(
        TableName=global_table,
        AttributeDefinitions=[{"AttributeName": "kind", "AttributeType": "S"}],
        GlobalSecondaryIndexUpdates=[{"Create": index}],
    )
    for client in regions:
        wait_for_table(
            client,
            lambda table: [index["IndexStatus"] for index in table.get("GlobalSecondaryIndexes", [])] == ["ACTIVE"],
            "an active index",
        )
    away.put_item(TableName=global_table, Item={"h": {"S": "apple"}, "kind": {"S": "fruit"}})
    query = {
        "TableName": global_table,
        "IndexName": "by-kind",
        "KeyConditionExpression": "kind = :kind",
        "ExpressionAttributeValues": {":kind": {"S": "fruit"}},
    }
    for client in regions:
        wait_until(lambda client=client: client.query(**query)["Count"] == 1, description="the item in the index")

    expiry = {"Enabled": True, "AttributeName": "expires"}
    away.update_time_to_live(TableName=global_table, TimeToLiveSpecification=expiry)
    wait_until(
        lambda: (
            home.describe_time_to_live(TableName=global_table)["TimeToLiveDescription"]
            == {"TimeToLiveStatus": "ENABLED", "AttributeName": "expires"}
        ),
        description="time to live",
    )
    wait_for_table(away, lambda table: True, "a table that can be changed")
    units = {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}
    away.update_table(
        TableName=global_table,
        BillingMode="PROVISIONED",
        ProvisionedThroughput=units,
        GlobalSecondaryIndexUpdates=[{"Update": {"IndexName": "by-kind", "ProvisionedThroughput": units}}],
    )
    wait_for_table(
        home, lambda table: table["ProvisionedThroughput"]["WriteCapacityUnits"] == 4, "the replicated capacity"
    )
    wait_for_table(away, lambda table: True, "a table that can be changed")
    away.update_table(TableName=global_table, GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "by-kind"}}])
    wait_for_table(home, lambda table: "GlobalSecondaryIndexes" not in table, "a table without index")

    home.update_table(TableName=global_table, DeletionProtectionEnabled=True)
    wait_for_table(home, lambda table: table["DeletionProtectionEnabled"], "a protected table")
    assert not away.describe_table(TableName=global_table)["Table"]["DeletionProtectionEnabled"], (
        "deletion protection must not replicate"
    )


def test_delete_table_in_one_region_keeps_the_other_replica(regions, global_table):
    home, away = regions
    home.delete_table(TableName=global_table)
    wait_until(lambda: replicas(away, global_table) is None, 60, "a table in one region")
    assert has(away, global_table, "before")


def test_disassociated_replica_becomes_standalone_table_with_its_items(regions, global_table):
    home, away = regions

    def disassociate():
        action = {"RegionName": AWAY, "DisassociationMode": "WAIT_FOR_REPLICATION"}
        return away.update_table(TableName=global_table, ReplicaUpdates=[{"Disassociate": action}])

    with refused("ValidationException", "protected from disassociation"):
        disassociate()
    assert away.describe_table(TableName=global_table)["Table"]["DisassociationProtectionEnabled"]
    away.update_table(TableName=global_table, DisassociationProtectionEnabled=False)
    away.put_item(TableName=global_table, Item={"h": {"S": "last"}})
    disassociate()
    wait_until(lambda: replicas(away, global_table) is None, description="a standalone table")
    assert away.describe_table(TableName=global_table)["Table"]["TableStatus"] == "ACTIVE"
    assert has(home, global_table, "last") and has(away, global_table, "before")
    wait_until(lambda: replicas(home, global_table) is None, 60, "a table in one region")
    away.put_item(TableName=global_table, Item={"h": {"S": "own"}})
    home.delete_table(TableName=global_table)
    assert has(away, global_table, "own") and not replicas(away, global_table)


def test_replica_can_override_read_capacity(regions, table_name):
    home, away = regions
    make_table(home, table_name)
    units = {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}
    home.update_table(TableName=table_name, BillingMode="PROVISIONED", ProvisionedThroughput=units)
    home.get_waiter("table_exists").wait(TableName=table_name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    create_replica(home, table_name, ProvisionedThroughputOverride={"ReadCapacityUnits": 9})
    wait_until(lambda: replicas(home, table_name) == {AWAY: "ACTIVE"}, description="an active replica")
    (replica,) = home.describe_table(TableName=table_name)["Table"]["Replicas"]
    assert replica["ProvisionedThroughputOverride"] == {"ReadCapacityUnits": 9}

    def capacity():
        throughput = away.describe_table(TableName=table_name)["Table"]["ProvisionedThroughput"]
        return throughput["ReadCapacityUnits"], throughput["WriteCapacityUnits"]

    wait_until(lambda: capacity() == (9, 4), description="the overridden read capacity")


def test_write_auto_scaling_settings_replicate_to_all_regions(linked, regions, table_name):
    home = regions[0]
    here, there = (cluster.auto_scaling() for cluster in linked)
    key = [{"AttributeName": "h", "KeyType": "HASH"}]
    shape = {"KeySchema": key, "ProvisionedThroughput": {"ReadCapacityUnits": 5, "WriteCapacityUnits": 5}}
    index = {"IndexName": "again", "Projection": {"ProjectionType": "ALL"}} | shape
    attributes = [{"AttributeName": "h", "AttributeType": "S"}]
    home.create_table(TableName=table_name, AttributeDefinitions=attributes, GlobalSecondaryIndexes=[index], **shape)
    home.get_waiter("table_exists").wait(TableName=table_name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    writes, index_writes, reads = (
        {
            "ServiceNamespace": "dynamodb",
            "ResourceId": f"table/{table_name}{path}",
            "ScalableDimension": f"dynamodb:{of}CapacityUnits",
        }
        for path, of in (("", "table:Write"), ("/index/again", "index:Write"), ("", "table:Read"))
    )

    def maxima(client):
        targets = client.describe_scalable_targets(ServiceNamespace="dynamodb")["ScalableTargets"]
        return sorted(target["MaxCapacity"] for target in targets)

    for target, maximum in ((writes, 10), (index_writes, 20), (reads, 30)):
        here.register_scalable_target(**target, MinCapacity=5, MaxCapacity=maximum)
    create_replica(home, table_name)
    wait_until(lambda: maxima(there) == [10, 20], description="the targets for writes")
    tracking = {
        "TargetValue": 60,
        "PredefinedMetricSpecification": {"PredefinedMetricType": "DynamoDBWriteCapacityUtilization"},
    }
    there.put_scaling_policy(
        **writes,
        PolicyName="sixty",
        PolicyType="TargetTrackingScaling",
        TargetTrackingScalingPolicyConfiguration=tracking,
    )
    wait_until(lambda: here.describe_scaling_policies(**writes)["ScalingPolicies"], description="the policy")
    there.deregister_scalable_target(**index_writes)
    wait_until(lambda: maxima(here) == [10, 30], description="the target to be deregistered")
    here.delete_scaling_policy(**writes, PolicyName="sixty")
    wait_until(
        lambda: not there.describe_scaling_policies(**writes)["ScalingPolicies"], description="the policy to be deleted"
    )


def test_deleted_replica_replicates_pending_writes_before_removal(linked, regions, global_table):
    (home, away), node = regions, linked[0].nodes[0]
    node.kill()
    names = [f"late-{number}" for number in range(30)]
    for name in names:
        away.put_item(TableName=global_table, Item={"h": {"S": name}})
    assert away.delete_table(TableName=global_table)["TableDescription"]["TableStatus"] == "DELETING"
    node.start().wait_ready()
    wait_until(lambda: replicas(home, global_table) is None, 60, "a table in one region")
    assert all(has(home, global_table, name) for name in names)


def test_bench_measures_replication_latency(linked, tmp_path):
    home, away = linked
    report = tmp_path / "report.json"
    command = [binary(), "bench", "--endpoints", home.nodes[0].endpoint, "--no-discovery"]
    command += ["--workloads", "put,replication-latency"]
    command += ["--replica", f"{AWAY}={away.nodes[0].endpoint}", "--access-key", home.access_key]
    command += ["--items", "100", "--connections", "2", "--warmup", "100ms", "--duration", "1s", "--json", str(report)]
    variables = os.environ | {"AWS_SECRET_ACCESS_KEY": home.secret_key}
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, env=variables)
    assert done.returncode == 0, done.stderr
    workloads = {one["workload"]: one for one in json.loads(report.read_text())["measurements"]}
    latency = workloads["replication-latency"]
    assert latency["operations"] > 0 and latency["failed"] == 0, workloads


def test_create_replica_fails_if_target_region_has_table_of_same_name(regions, global_table):
    home, away = regions
    delete_replica(home, global_table)
    wait_until(lambda: replicas(home, global_table) is None, description="a table in one region")
    away.create_table(
        TableName=global_table,
        KeySchema=[{"AttributeName": "other", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "other", "AttributeType": "N"}],
        BillingMode="PAY_PER_REQUEST",
    )
    create_replica(home, global_table)
    wait_until(lambda: replicas(home, global_table) == {AWAY: "CREATION_FAILED"}, description="a replica that failed")
    (replica,) = home.describe_table(TableName=global_table)["Table"]["Replicas"]
    assert "already existed as tables" in replica["ReplicaStatusDescription"]
    delete_replica(home, global_table)
    wait_until(lambda: replicas(home, global_table) is None, description="the failed replica to be removed")
    assert away.describe_table(TableName=global_table)["Table"]["KeySchema"][0]["AttributeName"] == "other"


def test_replica_changes_complete_after_unreachable_region_restarts(linked, regions, table_name):
    (home, away), node = regions, linked[1].nodes[0]
    make_table(home, table_name)
    node.kill()
    create_replica(home, table_name)
    wait_until(lambda: replicas(home, table_name) == {AWAY: "CREATING"}, description="a replica in state CREATING")
    home.put_item(TableName=table_name, Item={"h": {"S": "meanwhile"}})
    with refused("ResourceInUseException", "The resource which you are attempting to change is in use."):
        home.delete_table(TableName=table_name)
    node.start().wait_ready()
    wait_until(lambda: replicas(home, table_name) == {AWAY: "ACTIVE"}, 60, "an active replica")
    assert has(away, table_name, "meanwhile")

    node.kill()
    for number in range(3):
        home.put_item(TableName=table_name, Item={"h": {"S": f"waits-{number}"}})

    def lag():
        (region,) = linked[0].nodes[0].ask("regions", "list")["regions"]
        return region["tables"] >= 1 and region["waiting_changes"] >= 3 and region["lag_ms"] > 2_000

    wait_until(lag, description="the backlog and lag to be reported")
    delete_replica(home, table_name)
    wait_until(lambda: replicas(home, table_name) == {AWAY: "DELETING"}, description="a replica in state DELETING")
    node.start().wait_ready()
    wait_until(lambda: replicas(home, table_name) is None, 60, "a table in one region")


def test_conflicts_command_lists_same_conflicts_on_every_node(tmp_path):
    for name in (REGION, AWAY):
        (tmp_path / name).mkdir()
    home, away = Region(tmp_path / REGION, REGION, nodes=2), Region(tmp_path / AWAY, AWAY)
    # The conflicts on these items are too large for one reply, so listing them needs several pages.
    items = [{"h": {"S": name}, "v": {"S": "x" * 200_000}} for name in "abc"]

    def conflicts(node, *more):
        lines = regions_command(node, "conflicts", "both", "--json", *more).splitlines()
        return sorted(map(json.loads, lines), key=lambda conflict: conflict["key"]["h"]["S"])

    try:
        here, there = (clusters.start(one.cluster).client() for one in (home, away))
        home.link(away)
        make_table(here, "both")
        create_replica(here, "both")
        wait_until(lambda: replicas(here, "both") == {AWAY: "ACTIVE"}, description="an active replica")
        home.cluster.kill()
        for item in items:
            there.put_item(TableName="both", Item=item)
        away.cluster.kill()
        clusters.start(home.cluster)
        for item in items:
            here.put_item(TableName="both", Item={"h": item["h"]})
        clusters.start(away.cluster)
        first, second = home.cluster.nodes
        wait_until(lambda: len(conflicts(first)) == 3, description="three conflicts")
        assert conflicts(first) == conflicts(second) and conflicts(away.node) == []
        assert [(one["lost"]["region"], one["winner"]["region"]) for one in conflicts(first)] == [(AWAY, REGION)] * 3
        assert "item" not in conflicts(first)[0]["lost"]
        assert [one["lost"]["item"] for one in conflicts(second, "--values")] == items
        second.kill()
        command = [binary(), "regions", "conflicts", "both", "--data", str(first.data)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=30)
        assert done.returncode == 3 and "node 2 does not answer" in done.stderr
    finally:
        home.cluster.kill()
        away.cluster.kill()


# Each region handles either even or odd numbers, and writes the next number, which triggers the other region.
PING_PONG_CODE = """
import os
import boto3

database = boto3.client("dynamodb")


def handle(event, context):
    for record in event["Records"]:
        number = int(record["dynamodb"]["Keys"]["h"]["S"])
        if number % 2 == int(os.environ["PARITY"]):
            database.put_item(TableName=context.function_name, Item={"h": {"S": str(number + 1)}})
"""


def test_recursive_function_loop_across_two_regions_is_stopped(linked, regions, global_table):
    for parity, (cluster, client) in enumerate(zip(linked, regions)):
        functions = lambda_client(cluster)
        functions.create_function(
            FunctionName=global_table,
            Runtime=f"python3.{sys.version_info.minor}",
            Handler="app.handle",
            Role=ROLE,
            Code={"ZipFile": zipped(app=PING_PONG_CODE)},
            Timeout=20,
            Environment={"Variables": {"PARITY": str(parity)}},
        )
        stream = client.describe_table(TableName=global_table)["Table"]["LatestStreamArn"]
        # A batch has the lowest recursion depth of its records, so larger batches would let the loop run longer.
        functions.create_event_source_mapping(
            FunctionName=global_table, EventSourceArn=stream, StartingPosition="TRIM_HORIZON", BatchSize=1
        )
    home = regions[0]
    home.put_item(TableName=global_table, Item={"h": {"S": "0"}})
    wait_until(
        lambda: "invoking each other" in linked[0].nodes[0].log.read_text(), 60, "the loop to be stopped"
    )
    assert has(home, global_table, "16") and not has(home, global_table, "17")
