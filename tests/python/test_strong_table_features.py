"""Other services and commands on strongly consistent global tables. The first region has three nodes."""

import json
import subprocess
import sys
from types import SimpleNamespace

import pytest

import cluster as clusters
import dax_wire
import workflows
from cluster import ROOT_KEY, ROOT_SECRET, wait_until
from exports import Files, ended, recoverable
from iam import allow
from refusals import refused
from test_accelerator import accelerate
from test_auto_scaling import policy, target_of
from test_backup_commands import point_in_time, stator
from test_cached_replies import SCAN, dax_client
from test_capacity import LARGE
from test_cluster_backup import wait_until_resolved
from test_export import command as export_command
from test_export import in_folder
from test_functions import ROLE, lambda_client, zipped
from test_global_tables import PING_PONG_CODE
from test_imports import start_puts
from test_kinesis_destination import Stream
from test_migrate import Migration, Source
from test_strong_tables import BY_COLOUR, COLOUR, enable_stream
from test_vector_indexes import index, numbers, vector
from three_regions import PK, create_table, describe, keys, linked, make_strong, put, update_regions
from workflows import Machine, chain, task

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def lake(tmp_path_factory):
    """The folder of the bucket `lake`, which all regions share."""
    folder = tmp_path_factory.mktemp("buckets") / "lake"
    folder.mkdir()
    return folder


@pytest.fixture(scope="module")
def regions(tmp_path_factory, lake):
    folder = tmp_path_factory.mktemp("features")
    options = ("--buckets", str(lake.parent), "--throttling", "enforce", "--archive-interval", "1s")
    with linked(folder, *options, home_nodes=3, prepare=lambda it: clusters.accelerated(it.cluster)) as regions:
        yield regions


@pytest.fixture
def clients(regions):
    return [region.cluster.client() for region in regions]


def strong_table(regions, name, **more):
    create_table(regions[0], name, **more)
    make_strong(regions, name)
    return name


@pytest.fixture
def table(regions, table_name):
    return strong_table(regions, table_name)


def create_function(region, name, code, **more):
    functions = lambda_client(region.cluster)
    functions.create_function(
        FunctionName=name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Code={"ZipFile": zipped(app=code)},
        Timeout=30,
        **more,
    )
    return functions


def test_kinesis_destination_gets_the_writes_of_all_regions_in_order(regions, clients, table):
    stream = Stream(regions[1].cluster)
    clients[1].enable_kinesis_streaming_destination(TableName=table, StreamArn=stream.arn)
    described = lambda: clients[1].describe_kinesis_streaming_destination(TableName=table)
    wait_until(lambda: described()["KinesisDataStreamDestinations"][0]["DestinationStatus"] == "ACTIVE")
    for region in regions:
        put(region, table, "a", writer=region.name)
    writers = [record["dynamodb"]["NewImage"]["writer"]["S"] for _, record in stream.wait_for(3)]
    assert writers == [region.name for region in regions]


def test_workflow_tasks_read_and_change_the_write_of_another_region(regions, table):
    cluster, named = regions[1].cluster, {"TableName": table, "Key": {"h": {"S": "a"}}}
    definition = chain(
        task("dynamodb:getItem", named | {"ConsistentRead": True}, ResultPath="$.read"),
        task("dynamodb:putItem", {"TableName": table, "Item": {"h": {"S": "b"}}}, ResultPath=None),
        task("dynamodb:deleteItem", named | {"ConditionExpression": "attribute_exists(h)"}, ResultPath=None),
    )
    machine = Machine(workflows.connect(cluster), definition, workflows.create_role(cluster, allow("*")))
    put(regions[2], table, "a")
    assert machine.run({})["read"]["Item"] == named["Key"]
    assert keys(regions[0], table, ConsistentRead=True) == ["b"]


def test_table_gets_the_failures_of_an_invocation_and_of_a_trigger(regions, table):
    region, source = regions[1], table + "-source"
    functions = create_function(region, table, "def handle(event, context):\n    raise ValueError\n")
    destination = {"OnFailure": {"Destination": describe(region, table)["TableArn"]}}
    settings = {"FunctionName": table, "MaximumRetryAttempts": 0, "DestinationConfig": destination}
    functions.put_function_event_invoke_config(**settings)
    functions.invoke(FunctionName=table, InvocationType="Event", Payload="{}")
    create_table(region, source)
    enable_stream(region, source)
    stream = describe(region, source)["LatestStreamArn"]
    functions.create_event_source_mapping(**settings, EventSourceArn=stream, StartingPosition="TRIM_HORIZON")
    put(region, source, "a")
    wait_until(lambda: len(keys(regions[2], table)) == 2, description="both records in another region")


def test_recursive_function_loop_across_two_regions_is_stopped(regions, table):
    for parity, region in enumerate(regions[1:]):
        enable_stream(region, table)
        functions = create_function(region, table, PING_PONG_CODE, Environment={"Variables": {"PARITY": str(parity)}})
        stream = describe(region, table)["LatestStreamArn"]
        functions.create_event_source_mapping(
            FunctionName=table, EventSourceArn=stream, StartingPosition="TRIM_HORIZON", BatchSize=1
        )
    put(regions[0], table, "0")

    def is_stopped():
        assert len(keys(regions[0], table, ConsistentRead=True)) <= 17
        return "invoking each other" in regions[1].node.log.read_text()

    wait_until(is_stopped, description="the end of the loop")
    assert sorted(map(int, keys(regions[0], table, ConsistentRead=True))) == list(range(17))


def test_vector_index_of_every_region_finds_the_nearest_item(regions, clients, table_name):
    table = strong_table(regions, table_name, VectorIndexes=[index("near", "EUCLIDEAN")])
    for seed, client in enumerate(clients):
        client.put_item(TableName=table, Item={"h": {"S": str(seed)}, "embedding": {"L": numbers(vector(seed))}})
    with refused("ValidationException"):
        clients[1].put_item(TableName=table, Item={"h": {"S": "short"}, "embedding": {"L": numbers([1.0])}})
    search = {"TableName": table, "IndexName": "near", "SearchVector": numbers(vector(2)), "TopK": 3}
    for client in clients:
        found = lambda: [it["Item"]["h"]["S"] for it in client.search_vectors(**search)["SearchResults"]]
        wait_until(lambda: len(found()) == 3, description="the index")
        assert found()[0] == "2"


def test_dax_read_returns_the_latest_write_of_another_region(regions):
    table = strong_table(regions, dax_wire.TABLE)
    assert accelerate(regions[0].cluster, table).returncode == 0
    with dax_client(regions[0].cluster) as ask:
        for number in range(6):
            put(regions[number % 3], table, "a", v=f"value-{number}")
            for request in (dax_wire.dax_get("a"), SCAN) * 3:
                assert f"value-{number}".encode() in ask(request)


def test_global_index_throttles_the_writes_that_exceed_its_capacity(regions, table_name):
    units = lambda count: {"ProvisionedThroughput": {"ReadCapacityUnits": count, "WriteCapacityUnits": count}}
    attributes = PK["AttributeDefinitions"] + COLOUR
    indexed = {"AttributeDefinitions": attributes, "GlobalSecondaryIndexes": [BY_COLOUR | units(1)]}
    create_table(regions[0], table_name, BillingMode="PROVISIONED", **units(1000), **indexed)
    make_strong(regions, table_name)
    client = regions[1].cluster.client(attempts_max=1)
    client.put_item(TableName=table_name, Item={"h": {"S": "a"}, "colour": {"S": "red"}, "v": LARGE})
    with refused("ProvisionedThroughputExceededException", "global secondary indexes"):
        client.put_item(TableName=table_name, Item={"h": {"S": "b"}, "colour": {"S": "red"}})


def test_each_region_throttles_its_own_clients_and_follows_auto_scaling(regions, table_name):
    units = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}
    table = strong_table(regions, table_name, BillingMode="PROVISIONED", ProvisionedThroughput=units)
    for region in regions[1:]:
        client = region.cluster.client(attempts_max=1)
        client.put_item(TableName=table, Item={"h": {"S": region.name}, "v": LARGE})
        with refused("ProvisionedThroughputExceededException"):
            client.put_item(TableName=table, Item={"h": {"S": "throttled"}})
    assert keys(regions[0], table, ConsistentRead=True) == sorted(region.name for region in regions[1:])
    scaling = regions[1].cluster.auto_scaling()
    scaling.register_scalable_target(**target_of(table), MinCapacity=5, MaxCapacity=20)
    scaling.put_scaling_policy(**target_of(table), **policy())
    for region in regions:
        capacity = lambda: describe(region, table)["ProvisionedThroughput"]["WriteCapacityUnits"]
        wait_until(lambda: capacity() == 5, description=f"the minimum capacity in {region.name}")
        targets = region.cluster.auto_scaling().describe_scalable_targets
        limits = lambda: [it["MaxCapacity"] for it in targets(ServiceNamespace="dynamodb")["ScalableTargets"]]
        wait_until(lambda: limits() == [20], description=f"the scalable target in {region.name}")


def test_full_and_incremental_exports_have_the_latest_write_of_another_region(regions, clients, table, lake):
    arn = recoverable(clients[1], table)
    put(regions[0], table, "a")
    started = clients[1].export_table_to_point_in_time(TableArn=arn, S3Bucket=lake.name)["ExportDescription"]
    files = Files(lambda key: (lake / key).read_bytes(), ended(clients[1], started)["ExportManifest"])
    assert files.items() == [{"h": {"S": "a"}}]
    since = point_in_time()
    put(regions[2], table, "b")
    done = export_command(regions[1].node, table, "--to", lake, "--from", since.isoformat())
    assert [record["NewImage"] for record in in_folder(lake, done).records()] == [{"h": {"S": "b"}}]
    # The deletion of a replica with point-in-time recovery needs a last barrier, after the shared table is gone.
    update_regions(regions[2], table, "Delete", regions[:2])
    wait_until(lambda: not describe(regions[1], table), description="the deletion of the replica")


def test_import_command_fills_the_table_and_bulk_puts_are_refused(regions, clients, table, lake):
    file = lake / f"{table}.json"
    file.write_text("".join(json.dumps({"Item": {"h": {"S": key}}}) + "\n" for key in "abc"))
    with refused("ValidationException", "Bulk operations are not supported for global tables"):
        start_puts(clients[1], table, lake.name, source={"S3KeyPrefix": file.name})
    variables = {"AWS_ACCESS_KEY_ID": ROOT_KEY, "AWS_SECRET_ACCESS_KEY": ROOT_SECRET, "XDG_STATE_HOME": str(lake)}
    assert "3 items were written" in stator(regions[1].node, "import", file, "--table", table, **variables)
    assert keys(regions[2], table, ConsistentRead=True) == ["a", "b", "c"]


def test_migration_copies_items_and_follows_changes_into_the_table(regions, table, one_node, tmp_path):
    source, origin = Source(one_node.nodes[0].endpoint), SimpleNamespace(cluster=one_node, name="origin")
    create_table(origin, table, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"})
    migration = Migration(source, regions[0].cluster, table, tmp_path)
    try:
        for key in "ab":
            put(origin, table, key)
            migration.run("--until-idle", "1s")
        migration.assert_equal()
    finally:
        migration.kill()
        source.client.delete_table(TableName=table)
    assert keys(regions[2], table, ConsistentRead=True) == ["a", "b"]


def assert_ordinary_copy(copy, regions, table):
    """Asserts that the cluster `copy` has the item `a` in an ordinary table, which is independent of `regions`."""
    client = copy.client()
    wait_until(lambda: client.describe_table(TableName=table)["Table"]["TableStatus"] == "ACTIVE")
    assert not client.describe_table(TableName=table)["Table"].keys() & {"Replicas", "MultiRegionConsistency"}
    client.transact_write_items(TransactItems=[{"Put": {"TableName": table, "Item": {"h": {"S": "copy"}}}}])
    put(regions[1], table, "original")
    assert sorted(it["h"]["S"] for it in client.scan(TableName=table, ConsistentRead=True)["Items"]) == ["a", "copy"]
    assert keys(regions[0], table, ConsistentRead=True) == ["a", "original"]


def test_clone_has_an_ordinary_table_and_no_shared_data(regions, table, tmp_path, request):
    node, copy = regions[1].node, clusters.started_nodes(tmp_path, 1, "--region", regions[1].name)
    request.addfinalizer(copy.kill)
    put(regions[0], table, "a")
    wait_until(lambda: keys(regions[1], table) == ["a"], description="the replica")
    node.stop()
    done = subprocess.run([node.binary, "clone", "--from", node.data, "--to", copy.nodes[0].data], capture_output=True)
    node.start().wait_ready()
    assert done.returncode == 0, done.stderr
    assert not (copy.nodes[0].data / "shared").exists()
    assert_ordinary_copy(clusters.start(copy), regions, table)


def test_restored_cluster_has_an_ordinary_table(regions, clients, table, tmp_path, request):
    region, archive = regions[2], regions[2].node.data.parent / "archive"
    recoverable(clients[2], table)
    put(regions[0], table, "a")
    wait_until(lambda: keys(region, table) == ["a"], description="the replica")
    wait_until(lambda: any(archive.glob("metadata/snapshots/0*")), description="a snapshot of the metadata")
    wait_until_resolved(region.cluster)
    copy = clusters.start(clusters.started_nodes(tmp_path, 1, "--region", region.name))
    request.addfinalizer(copy.kill)
    # The tables of other tests have no backups, so the exit status depends on which tests have run.
    command = [clusters.binary(), "archive", "restore-cluster", archive, "--allow-missing"]
    done = subprocess.run([*command, "--data", copy.nodes[0].data], capture_output=True, text=True, timeout=120)
    assert f"table {table} was a global table" in done.stdout + done.stderr
    assert_ordinary_copy(copy, regions, table)


def test_region_of_three_nodes_serves_the_table_while_each_in_turn_is_killed(regions, table):
    home, written = regions[0], []
    for _ in range(3):
        lost = home.cluster.nodes.pop(0)
        lost.kill()
        try:
            for region in regions:
                written.append(str(len(written)))
                put(region, table, written[-1])
            assert keys(home, table, ConsistentRead=True) == written
            wait_until(lambda: keys(home, table) == written, description="the replica")
        finally:
            home.cluster.nodes.append(lost.start().wait_ready())
