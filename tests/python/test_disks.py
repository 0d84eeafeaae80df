"""Damaged files, little space, and flushes that hang, with RocksDB in real processes. See docs/design/disks.md."""

import base64
import os
import shutil
import subprocess
import time

import pytest
from botocore.exceptions import BotoCoreError, ClientError

import cluster as clusters
from cluster import wait_until
from conftest import create_table
from host_faults import Disk
from region import Region
from test_global_tables import AWAY
from test_removing import is_healthy, run

pytestmark = pytest.mark.slow
ITEMS = 30


@pytest.fixture
def unstarted(request, tmp_path):
    """As many unstarted nodes as the test's parameter says. Each table has one partition."""
    cluster = clusters.started_nodes(tmp_path, request.param, "--partitions", "1")
    yield cluster
    cluster.kill()


def key(number):
    return {"h": {"S": "h"}, "r": {"N": str(number)}}


def put(client, table, number, kilobytes):
    text = base64.b64encode(os.urandom(kilobytes * 750)).decode()
    client.put_item(TableName=table, Item=key(number) | {"text": {"S": text}})


def scan(client, table, **options):
    pages = client.get_paginator("scan").paginate(TableName=table, **options)
    return [item for page in pages for item in page["Items"]]


def flip_bit(file, offset):
    content = bytearray(file.read_bytes())
    content[offset] ^= 1
    file.write_bytes(content)


def damage_large_table(cluster):
    """Fills the tables `large` and `small`, and flips a bit of `large` in the first node's file that holds both."""
    clusters.start(cluster)
    client, first = cluster.client(), cluster.nodes[0]
    for table, kilobytes in (("large", 30), ("small", 1)):
        create_table(client, table)
        for number in range(ITEMS):
            put(client, table, number, kilobytes)
    items = {table: scan(client, table, ConsistentRead=True) for table in ("large", "small")}
    wait_until(lambda: is_healthy(first), description="replicas that have caught up")
    first.stop()
    file = max((first.data / "rows").glob("*.sst"), key=lambda path: path.stat().st_size)
    flip_bit(file, file.stat().st_size // 2)
    first.start().wait_ready()
    return file, items


@pytest.mark.parametrize("unstarted", [3], indirect=True)
def test_damaged_file_is_removed_and_only_the_replica_that_needs_it_is_rebuilt(unstarted):
    file, items = damage_large_table(unstarted)
    client, first = unstarted.client(), unstarted.nodes[0]

    def is_removed():
        # An eventually consistent read tries the node's own replica first.
        assert scan(client, "large") == items["large"]
        return not file.exists()

    wait_until(is_removed, 60, "the removal of the file")
    wait_until(lambda: is_healthy(first), 60, "a rebuilt replica")
    assert "stator_disk_damaged_replicas_discarded_total 1\n" in first.metrics()
    assert {table: scan(client, table) for table in items} == items
    first.stop()
    checked = subprocess.run([first.binary, "check", first.data], capture_output=True, text=True)
    assert checked.returncode == 0, checked


@pytest.mark.parametrize("unstarted", [1], indirect=True)
def test_damaged_file_on_a_single_node_fails_only_its_table_until_that_is_deleted(unstarted):
    file, items = damage_large_table(unstarted)
    client, (node,) = unstarted.client(attempts_max=1, seconds_max=2), unstarted.nodes
    with pytest.raises((BotoCoreError, ClientError)):
        scan(client, "large")
    wait_until(lambda: "stator_disk_damaged_files 1\n" in node.metrics(), description="the report")
    warning = "table large needs the damaged file"
    wait_until(lambda: warning in run(node, "status", status=3), description="the warning")
    client = unstarted.client()
    assert scan(client, "small") == items["small"]
    client.delete_table(TableName="large")
    wait_until(lambda: not file.exists() and is_healthy(node), 60, "the removal of the file")
    assert scan(client, "small") == items["small"]


def damage_for_start(node, part):
    """Flips a bit that keeps a stopped node from opening its data. Returns the file and the offset."""
    # The last byte of an SST file is in its footer. The other offsets are in one of the first records.
    places = {"log": ("raft-log/*.log", 300), "manifest": ("rows/MANIFEST-*", 100), "footer": ("rows/*.sst", -1)}
    pattern, offset = places[part]
    file = max(node.data.glob(pattern))
    flip_bit(file, offset)
    return file, offset


def is_rebuilt(node):
    return "stator_disk_recent_rebuilds 1\n" in node.metrics() and is_healthy(node)


@pytest.mark.parametrize("unstarted", [3], indirect=True)
def test_each_node_that_cannot_open_its_data_is_rebuilt_and_no_write_is_lost(unstarted):
    clusters.start(unstarted)
    create_table(unstarted.client(), "orders")
    for turn, (node, part) in enumerate(zip(unstarted.nodes, ("log", "manifest", "footer"), strict=True)):
        for number in range(ITEMS):
            put(unstarted.client(turn), "orders", turn * ITEMS + number, 1)
        items = scan(unstarted.client(turn), "orders", ConsistentRead=True)
        assert len(items) == (turn + 1) * ITEMS
        node.stop()
        damage_for_start(node, part)
        node.start().wait_ready()
        wait_until(lambda node=node: is_rebuilt(node), description=f"the rebuild after damage in the {part}")
        status = node.status()
        for replicas in [status["catalog_replicas"], *(partition["replicas"] for partition in status["partitions"])]:
            assert sorted(replica["node"] for replica in replicas) == [1, 2, 3]
        assert scan(unstarted.client(turn), "orders", ConsistentRead=True) == items


@pytest.mark.parametrize("unstarted", [3], indirect=True)
def test_damaged_node_keeps_its_data_until_the_others_have_a_majority_without_it(unstarted):
    clusters.start(unstarted)
    _, second, third = unstarted.nodes
    create_table(unstarted.client(), "orders")
    third.stop()
    put(unstarted.client(attempts_max=10), "orders", 1, 1)
    second.stop()
    file, _ = damage_for_start(second, "log")
    content = file.read_bytes()
    second.start()
    wait_until(lambda: "the catalog has no leader: start" in second.log.read_text(), description="the refusal")
    assert file.read_bytes() == content
    third.start().wait_ready()
    wait_until(lambda: is_rebuilt(second.wait_ready()), description="the rebuild")
    assert len(scan(unstarted.client(1), "orders", ConsistentRead=True)) == 1


@pytest.mark.parametrize("unstarted", [1], indirect=True)
def test_single_node_that_cannot_open_its_data_exits_and_keeps_it(unstarted):
    (node,) = clusters.start(unstarted).nodes
    create_table(unstarted.client(), "orders")
    put(unstarted.client(), "orders", 1, 1)
    node.stop()
    for part in ("log", "manifest", "footer"):
        file, offset = damage_for_start(node, part)
        node.log.write_text("")
        assert node.start().process.wait(clusters.READY_SECONDS_MAX) == 1
        assert "no other node has a copy" in node.log.read_text()
        flip_bit(file, offset)
    node.start().wait_ready()
    assert len(scan(unstarted.client(), "orders", ConsistentRead=True)) == 1


def without_room(folder):
    """Returns options with which clients can write, while background work would use the margin above the reserve."""
    return "--disk-reserve", f"{shutil.disk_usage(folder).free * 82 // 100 >> 20}MiB"


def test_items_expire_although_background_work_has_no_room(tmp_path, request):
    cluster = clusters.started_nodes(tmp_path, 1, *without_room(tmp_path))
    request.addfinalizer(cluster.kill)
    client = clusters.start(cluster).client()
    create_table(client, "orders")
    client.put_item(TableName="orders", Item=key(1) | {"expires": {"N": str(int(time.time()) - 60)}})
    specification = {"Enabled": True, "AttributeName": "expires"}
    client.update_time_to_live(TableName="orders", TimeToLiveSpecification=specification)
    wait_until(lambda: not scan(client, "orders"), description="the expiry")


def test_first_copy_to_a_region_waits_until_background_work_has_room(tmp_path_factory, request):
    folder = tmp_path_factory.mktemp(AWAY)
    home, away = Region(tmp_path_factory.mktemp("home"), clusters.REGION), Region(folder, AWAY, *without_room(folder))
    for region in (home, away):
        request.addfinalizer(region.cluster.kill)
        clusters.start(region.cluster)
    home.link(away)
    home.wait_for_links(eu_west_1=True)
    client = home.cluster.client()
    create_table(client, "orders")
    put(client, "orders", 1, 1)
    client.update_table(TableName="orders", ReplicaUpdates=[{"Create": {"RegionName": AWAY}}])
    states = lambda: [one["ReplicaStatus"] for one in client.describe_table(TableName="orders")["Table"]["Replicas"]]
    wait_until(lambda: any("disk" in text for text in home.node.status()["warnings"]), 180, "the reason in the status")
    assert states() == ["CREATING"]

    away.node.stop()
    away.node.arguments[away.node.arguments.index("--disk-reserve") + 1] = "64MiB"
    away.node.start().wait_ready()
    wait_until(lambda: states() == ["ACTIVE"], description="the replica")
    assert scan(away.cluster.client(), "orders") == scan(client, "orders")


@pytest.mark.parametrize("unstarted", [1], indirect=True)
def test_blocked_flushes_throttle_writes_but_stop_neither_reads_nor_metrics(unstarted):
    (node,) = unstarted.nodes
    disk = Disk(node)
    clusters.start(unstarted)
    client = unstarted.client(attempts_max=1)
    create_table(client, "orders")
    disk.block_flushes()
    with pytest.raises(ClientError, match="ThrottlingException"):
        for number in range(2_000):
            put(client, "orders", number, 350)
    wait_until(lambda: 'stator_cluster_impaired{reason="disk_slow"} 1' in node.metrics(), description="a slow disk")
    assert "stator_storage_rows_stalled 1\n" in node.wait_ready().metrics()
    assert "Item" in client.get_item(TableName="orders", Key=key(number - 1), ConsistentRead=True)
    disk.heal()
    wait_until(lambda: 'stator_cluster_impaired{reason="disk_slow"} 0' in node.metrics(), 60, "a finished flush")
    put(unstarted.client(), "orders", number, 1)
