"""The partitions of restored tables, and the bytes that a restore reads: docs/design/archive.md."""

import json
import os

import pytest

import cluster as clusters
from conftest import create_table
from test_backup_commands import back_up, started, stator, wait_archived
from test_backups import BY_G, TYPES, fill, item, items, recover


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = started(tmp_path_factory.mktemp("large"))
    yield cluster
    cluster.kill()


def partitions(node, name):
    return [one for one in node.ask("status", "--partitions")["partitions"] if one["table"] == name]


def test_restore_gives_a_small_index_one_partition_although_its_table_has_many(cluster, table_name):
    (node,), client = cluster.nodes, cluster.client()
    create_table(client, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, table_name, range(5))
    stator(node, "tables", "split", table_name, "--count", 4)
    back_up(node, table_name)
    stator(node, "restore", table_name, "--to", f"{table_name}-back")
    assert [len(partitions(node, f"{table_name}-back{index}")) for index in ("", "/by-g")] == [4, 1]


@pytest.mark.slow
def test_restore_into_more_partitions_reads_changes_that_exceed_its_memory_once(tmp_path, table_name):
    archive = tmp_path / "archive"
    cluster = clusters.start(clusters.started_nodes(tmp_path, 3, "--archive", str(archive), "--archive-interval", "1s"))
    node, client = cluster.nodes[0], cluster.client()
    create_table(client, table_name)
    recover(client, table_name)
    for number in range(220):
        client.put_item(TableName=table_name, Item=item(number, noise={"B": os.urandom(320 << 10)}))
    stator(node, "tables", "split", table_name, "--count", 4)
    wait_archived(node, table_name, archive)
    read_before = cluster.metric("stator_archive_read_bytes_total")
    stator(node, "restore", table_name, "--to", f"{table_name}-back")
    stored = sum(path.stat().st_size for path in (archive / "data").rglob("log-*"))
    assert cluster.metric("stator_archive_read_bytes_total") - read_before <= 1.2 * stored
    assert cluster.metric("stator_archive_sorted_bytes_total") > 60 << 20
    assert items(client, f"{table_name}-back") == items(client, table_name)
    cluster.kill()


@pytest.mark.slow
def test_backup_of_a_recovery_chain_merges_the_small_segments_that_it_keeps(tmp_path, table_name, request):
    archive = tmp_path / "archive"
    cluster = clusters.started_nodes(tmp_path, 1, "--archive", str(archive), "--partitions", "1")
    request.addfinalizer(cluster.kill)
    (node,), client = clusters.start(cluster).nodes, cluster.client()
    create_table(client, table_name)
    recover(client, table_name)
    back_up(node, table_name)
    for number in range(20):
        fill(client, table_name, [number])
        wait_archived(node, table_name, archive)
    backup = back_up(node, table_name)

    (path,) = archive.glob(f"manifests/*/*/backup-{backup}.json")
    assert all(len(part["segments"]) <= 17 for part in json.loads(path.read_text().splitlines()[0])["parts"])
    stator(node, "restore", table_name, "--backup", backup, "--to", f"{table_name}-back")
    assert items(client, f"{table_name}-back") == items(client, table_name)
