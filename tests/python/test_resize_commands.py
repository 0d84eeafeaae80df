"""`stator tables split` and `stator tables merge`, and how `stator status` shows their results."""

import json
import subprocess

import pytest

import cluster as clusters
from cluster import wait_until
from conftest import create_table, drop_table
from node_fixtures import cluster_sizes
from test_backup_commands import stator
from test_backups import BY_G, TYPES, fill, item, items
from test_streams import everything, shards, streams_client
from test_three_nodes import voters_everywhere
from test_triggers import STREAM

ITEMS = [item(number) for number in range(50)]
# The balancer is off, so that only the commands of a test change partitions.
FLAGS = ("--balance", "off")


@pytest.fixture(scope="module", params=cluster_sizes())
def cluster(request, tmp_path_factory):
    cluster = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("resize"), request.param, *FLAGS))
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def client(cluster):
    return cluster.client(node=-1)


@pytest.fixture
def node(cluster):
    return cluster.nodes[-1]


@pytest.fixture
def table(client, table_name):
    create_table(client, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, table_name, range(len(ITEMS)))
    yield table_name
    drop_table(client, table_name)


def partitions(node, table, retired=False):
    """Returns the partitions of a table, or of an index named TABLE/INDEX, in token order."""
    found = [one for one in node.status()["partitions"] if (one["table"], one["retired"]) == (table, retired)]
    return sorted(found, key=lambda partition: partition["first_token"])


def first_tokens(node, table):
    """Returns the first hexadecimal digit of each partition's range."""
    return "".join(partition["first_token"][0] for partition in partitions(node, table))


def summary(node, table):
    found = next(one for one in node.status()["tables"] if one["name"] == table)
    return found["partitions"], found["items"]


def nodes_of(partition):
    return {replica["node"] for replica in partition["replicas"]}


def test_split_and_merge_to_a_count_keep_all_items_and_counts(client, node, table):
    (source,) = partitions(node, table)
    done, total = stator(node, "tables", "split", table).splitlines()
    left, right = (partition["id"] for partition in partitions(node, table))
    assert done == f"split partition {source['id']} into partitions {left} and {right}"
    assert total == f"table {table} has 2 partitions"
    stator(node, "tables", "split", table, "--count", 4)
    assert first_tokens(node, table) == "048c" and items(client, table) == ITEMS
    assert stator(node, "tables", "split", table, "--count", 3) == f"table {table} has 4 partitions\n"
    wait_until(lambda: summary(node, table) == (4, len(ITEMS)), description="exact counts")

    assert "merged partitions" in stator(node, "tables", "merge", table)
    assert first_tokens(node, table) == "08c"
    stator(node, "tables", "merge", table, "--partition", partitions(node, table)[-1]["id"])
    assert first_tokens(node, table) == "08"
    assert stator(node, "tables", "merge", table, "--count", 1).endswith(f"table {table} has 1 partition\n")
    assert items(client, table) == ITEMS
    wait_until(lambda: summary(node, table) == (1, len(ITEMS)), description="exact counts")
    wait_until(lambda: not partitions(node, table, retired=True), 60, "the deletion of the retired partitions")


def test_merge_of_an_index_keeps_its_entries_and_later_writes_reach_it(client, node, table):
    stator(node, "tables", "split", table, "--index", "by-g", "--count", 3)
    merged = stator(node, "tables", "merge", table, "--index", "by-g", "--count", 1)
    assert merged.endswith(f"index {table}/by-g has 1 partition\n")
    fill(client, table, [len(ITEMS)])
    wait_until(lambda: items(client, table, IndexName="by-g") == [*ITEMS, item(len(ITEMS))], description="the index")


def test_table_traffic_does_not_create_the_system_table_of_messages(client, node, table):
    # No test of this file uses messages. test_kinesis.py checks that `partitions` lists the table once it exists.
    assert items(client, table) == ITEMS and partitions(node, table)
    assert partitions(node, "stator:messages") == []


def test_split_selects_a_partition_by_id_by_key_or_of_an_index(client, node, table):
    stator(node, "tables", "split", table)
    stator(node, "tables", "split", table, "--partition", partitions(node, table)[1]["id"])
    assert first_tokens(node, table) == "08c"
    # Segment 3 of 4 has the same tokens as the last partition.
    key = client.scan(TableName=table, Segment=3, TotalSegments=4, ConsistentRead=True)["Items"][0]["h"]["S"]
    stator(node, "tables", "split", table, "--key", key)
    assert first_tokens(node, table) == "08ce"
    assert f"index {table}/by-g has 2 partitions" in stator(node, "tables", "split", table, "--index", "by-g")
    fill(client, table, [len(ITEMS)])
    wait_until(lambda: items(client, table, IndexName="by-g") == [*ITEMS, item(len(ITEMS))], description="the index")
    events = [line for path in (node.data / "audit").glob("*.jsonl") for line in path.read_text().splitlines()]
    events = [event for event in map(json.loads, events) if event["eventName"] == "SplitTable"]
    assert any(event["requestParameters"]["tableName"] == table for event in events)
    assert key not in json.dumps(events)


def test_status_marks_a_retired_partition_and_does_not_count_it(cluster, client, node, table_name):
    arn = create_table(client, table_name, StreamSpecification=STREAM)["LatestStreamArn"]
    fill(client, table_name, range(len(ITEMS)))
    stator(node, "tables", "split", table_name)
    (retired,) = partitions(node, table_name, retired=True)
    wait_until(lambda: summary(node, table_name) == (2, len(ITEMS)), description="exact counts")
    wait_until(lambda: node.status()["health"] == "healthy", description="a healthy cluster")
    assert f"\n{retired['id']} (retired)  " in stator(node, "status", "--partitions")
    streams = streams_client(cluster)
    parent, *children = shards(streams, arn)
    assert [child["ParentShardId"] for child in children] == [parent["ShardId"]] * 2
    assert len(everything(streams, arn)) == len(ITEMS)
    stator(node, "tables", "merge", table_name)
    assert {one["ParentShardId"] for one in shards(streams, arn)[3:]} == {child["ShardId"] for child in children}
    refusal = stator(node, "tables", "split", table_name, "--partition", retired["id"], exits=1)
    assert "it was split or merged" in refusal


def test_status_lists_the_balance_of_every_node(cluster, node):
    balance = wait_until(lambda: node.status()["balance"]["nodes"], description="a report of the balancer")
    assert [one["presumed_lost"] for one in balance] == [False] * len(cluster.nodes)
    assert ("\nBALANCE " in stator(node, "status")) == (len(cluster.nodes) > 1)


def test_split_and_merge_reject_invalid_requests_and_change_nothing(node, table):
    for words, status, text in [
        (["split", "missing"], 1, "table missing does not exist"),
        (["merge", "missing"], 1, "table missing does not exist"),
        (["split", table, "--index", "missing"], 1, "has no global index missing"),
        (["split", table, "--index", "by-l"], 1, "is a local index"),
        (["split", table, "--partition", 0], 1, "has no partition 0"),
        (["split", table, "--key", ""], 1, "must be a non-empty string"),
        (["split", table, "--key", "a", "--key", "b"], 1, "pass --key once for each"),
        (["split", table, "--count", 0], 1, "must be from 1 to"),
        (["split", table, "--count", 2**63], 1, "must be from 1 to"),
        (["merge", table, "--count", 0], 1, "must be from 1 to"),
        (["merge", table], 1, "has only one partition"),
        (["split", table, "--count", 2, "--key", "a"], 2, "cannot be used with"),
    ]:
        assert text in stator(node, "tables", *words, exits=status), words
    assert len(partitions(node, table)) == 1


@pytest.mark.parametrize("cluster", [3], ids=["three_nodes"], indirect=True)
def test_raised_warm_throughput_splits_the_table_and_limits_merges(client, node, table_name):
    create_table(client, table_name)
    client.update_table(TableName=table_name, WarmThroughput={"WriteUnitsPerSecond": 5_000})
    wait_until(lambda: len(partitions(node, table_name)) == 5, description="the splits for the warm throughput")
    assert "needs 5 partitions" in stator(node, "tables", "merge", table_name, "--count", 4, exits=1)


def test_merge_moves_partitions_together_and_a_split_names_a_dead_node(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 4, "--partitions", "2", "--balance", "off"))
    try:
        client, node = cluster.client(), cluster.nodes[0]
        create_table(client, "spread")
        fill(client, "spread", range(len(ITEMS)))
        wait_until(lambda: voters_everywhere(cluster), description="three voters of every partition")
        left, right = partitions(node, "spread")
        assert nodes_of(left) != nodes_of(right)
        assert f"moving partition {right['id']} to the nodes of" in stator(node, "tables", "merge", "spread")
        (merged,) = partitions(node, "spread")
        assert nodes_of(merged) == nodes_of(left) and items(client, "spread") == ITEMS

        dead = max(nodes_of(merged))
        address = next(one["client_address"] for one in node.status()["nodes"] if one["id"] == dead)
        next(other for other in cluster.nodes if other.endpoint.endswith(address)).kill()
        # Until the missing heartbeats are noticed, a split is planned and then cancelled.
        refusal = f"there is no answer from node {dead}"
        wait_until(lambda: refusal in stator(node, "tables", "split", "spread", exits=1), description="the refusal")
        assert len(partitions(node, "spread")) == 1
    finally:
        cluster.kill()


@pytest.mark.slow
def test_more_than_sixteen_partitions_with_a_stream_merge_once_their_records_have_expired(tmp_path, request):
    cluster = clusters.started_nodes(tmp_path, 1, "--partitions", "20", "--balance", "off", "--time-scale", "20000")
    request.addfinalizer(cluster.kill)
    (node,) = clusters.start(cluster).nodes
    create_table(cluster.client(), "series", StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    merge = [node.binary, "tables", "merge", "series", "--count", "1", "--data", node.data]
    wait_until(lambda: subprocess.run(merge, capture_output=True).returncode == 0, 180, "a single partition")
