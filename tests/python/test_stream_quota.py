"""The disk space of stream records: compression, the nodes' quota, the balancer's sizes, and the archive."""

import os

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import DEGRADED, wait_until
from test_backup_commands import stator
from test_streams import drain, iterator, latest, shards, streams_client
from test_triggers import create_table

MIB = 1 << 20
STREAM = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}


@pytest.fixture
def start(tmp_path):
    started = []

    def start_cluster(count, *flags, last_node=()):
        cluster = clusters.started_nodes(tmp_path, count, "--balance-interval", "1s", *flags)
        cluster.nodes[-1].arguments += last_node
        started.append(clusters.start(cluster))
        return cluster, cluster.client(attempts_max=1)

    yield start_cluster
    for cluster in started:
        cluster.kill()


def is_throttled(client, table, value, key="a"):
    try:
        client.put_item(TableName=table, Item={"pk": {"S": key}, "value": {"B": value}})
    except ClientError as error:
        assert "ThrottlingException" in str(error) and "quota" in str(error)
        return True
    return False


def fill(client, table, key="a"):
    """Writes incompressible items until the table is throttled."""
    wait_until(lambda: is_throttled(client, table, os.urandom(100_000), key), description="the throttling")


def test_quota_counts_records_after_compression(start):
    cluster, client = start(1, "--stream-quota", "8MiB")
    create_table(client, "orders", StreamSpecification=STREAM)
    value = os.urandom(20_000)
    for version in range(300):
        # Records count in full until the node has seen how well they compress.
        wait_until(lambda: not is_throttled(client, "orders", value + str(version).encode()), description="a write")
        if version == 140:
            wait_until(lambda: 2 * MIB < cluster.metric("stator_streams_bytes") < 4 * MIB, description="a measurement")
    # The 12 MB of records have two nearly equal images each.
    wait_until(lambda: 5 * MIB < cluster.metric("stator_streams_bytes") < 7 * MIB, description="the last measurement")


@pytest.mark.slow
def test_full_quota_throttles_only_the_largest_stream_until_its_records_are_dropped(start):
    cluster, client = start(1, "--stream-quota", "4MiB", "--balance", "off")
    (node,) = cluster.nodes
    for table in ("large", "small"):
        create_table(client, table, StreamSpecification=STREAM)
    assert not is_throttled(client, "small", b"1")
    fill(client, "large")
    assert not is_throttled(client, "small", b"2")
    status = stator(node, "status", exits=DEGRADED)
    assert "node 1 has reached its stream quota of 4 MiB, and throttles writes to table large:" in status
    assert "of its quota of 4 MiB" in status and " STREAM" in status
    assert cluster.metric("stator_streams_quota_bytes") == 4 * MIB
    assert cluster.metric("stator_streams_throttled_tables") == 1

    stator(node, "tables", "split", "large")
    wait_until(lambda: is_throttled(client, "large", os.urandom(1)), description="the throttling of the successor")

    assert "delete the table first" in stator(node, "tables", "drop-streams", "large", exits=1)
    client.delete_table(TableName="large")
    client.get_waiter("table_not_exists").wait(TableName="large", WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    status = stator(node, "status", exits=DEGRADED)
    assert "of it for deleted tables" in status and "stator tables drop-streams large" in status
    stator(node, "tables", "drop-streams", "large")
    wait_until(lambda: cluster.metric("stator_streams_bytes") < MIB, description="the records to be dropped")


def test_status_warns_before_the_quota_until_the_stream_is_disabled_and_the_balancer_counts_the_records(start):
    cluster, client = start(1, "--stream-quota", "64MiB")
    (node,) = cluster.nodes
    create_table(client, "jobs", StreamSpecification=STREAM)

    def is_predicted():
        assert not is_throttled(client, "jobs", os.urandom(20_000))
        client.delete_item(TableName="jobs", Key={"pk": {"S": "a"}})
        return cluster.metric("stator_streams_projected_bytes") > 80 * MIB

    wait_until(is_predicted, description="the forecast")
    status = stator(node, "status", exits=DEGRADED)
    assert "node 1 will in about" in status and "table jobs has the most records" in status
    wait_until(lambda: node.ask("status")["balance"]["nodes"][0]["bytes"] > MIB, description="the balancer's size")
    client.update_table(TableName="jobs", StreamSpecification={"StreamEnabled": False})
    wait_until(lambda: cluster.metric("stator_streams_projected_bytes") < 64 * MIB, description="the forecast to end")


@pytest.mark.slow
def test_full_quota_of_one_node_throttles_the_partitions_that_others_lead(start):
    cluster, client = start(3, "--partitions", "6", "--balance", "off", last_node=["--stream-quota", "4MiB"])
    create_table(client, "orders", StreamSpecification=STREAM)
    fill(client, "orders")
    keys = [str(number) for number in range(40)]
    wait_until(lambda: all(is_throttled(client, "orders", os.urandom(8), key) for key in keys), description="all keys")


@pytest.mark.slow
def test_stream_larger_than_the_quota_moves_to_the_archive_and_stays_readable(start, tmp_path):
    archive, key = tmp_path / "archive", tmp_path / "archive.key"
    key.write_text(os.urandom(32).hex())
    key.chmod(0o600)
    flags = ["--archive", str(archive), "--archive-interval", "1s", "--archive-key-file", str(key)]
    cluster, client = start(1, "--stream-quota", "16MiB", "--balance", "off", *flags)
    create_table(client, "orders", StreamSpecification=STREAM | {"StreamViewType": "NEW_IMAGE"})
    values = [os.urandom(100_000) for _ in range(300)]
    for number, value in enumerate(values):
        assert not is_throttled(client, "orders", value)
        if number % 50 == 49:
            # The partition uploads once it has a quarter of the quota.
            moved = number * len(value) - 4 * MIB
            wait_until(lambda: cluster.metric("stator_streams_archived_bytes_total") > moved, description="the upload")
    assert not any(values[0][:32] in path.read_bytes() for path in (archive / "streams").iterdir())

    cluster.nodes[0].kill()
    cluster.nodes[0].start().wait_ready()
    streams, arn = streams_client(cluster), latest(client, "orders")
    (shard,) = shards(streams, arn)
    records, _ = drain(streams, iterator(streams, arn, shard))
    assert [record["dynamodb"]["NewImage"]["value"]["B"] for record in records] == values
    assert cluster.metric("stator_streams_archive_reads_total") > 0
    assert stator(cluster.nodes[0], "status").startswith("HEALTHY")
