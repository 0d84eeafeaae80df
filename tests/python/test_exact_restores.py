"""A restore is either exact or refused, and cannot bypass a policy.

Covers wrong clocks, global tables and deleted tables.
"""

import json
import subprocess

import pytest

import cluster as clusters
from cluster import wait_until
from conftest import create_table, drop_table
from host_faults import set_clock
from refusals import refused
from region import Region
from test_backup_commands import point_in_time, back_up, backups, drop_copy, numbered, started, stator, warnings
from test_backups import fill, items, recover


@pytest.fixture
def cluster(tmp_path):
    cluster = started(tmp_path)
    yield cluster
    cluster.kill()


def restart(node, offset):
    node.stop()
    set_clock(node, offset)
    node.start().wait_ready()


def test_restore_to_a_time_with_clock_skew_is_refused_without_ignore_clock_skew(cluster):
    (node,), client = cluster.nodes, cluster.client(attempts_max=10)
    create_table(client, "orders")
    recover(client, "orders")
    fill(client, "orders", range(1))
    back_up(node, "orders")
    restart(node, "+10m")
    fill(client, "orders", range(1, 2))
    restart(node, "+0")
    fill(client, "orders", range(2, 5))
    moment = point_in_time()

    with refused("InvalidRestoreTimeException", "A clock was wrong"):
        client.restore_table_to_point_in_time(SourceTableName="orders", TargetTableName="then", RestoreDateTime=moment)
    assert "the timestamps of table orders are ahead of the clock" in warnings(node)
    assert cluster.metric("stator_archive_skewed_tables") == 1
    assert "when a clock was wrong" in stator(node, "backup", "list")
    stator(node, "restore", "orders", "--to", "now")
    assert items(client, "now") == numbered(5)

    archive, then = node.data / "archive", ["--time", moment.isoformat(), "--to", "then"]
    wait_until(lambda: list(archive.glob("data/orders/*/skew-*")), description="the marker")
    for command in (["restore", "orders"], ["archive", "restore", archive, "--table", "orders"]):
        assert "--ignore-clock-skew restores it anyway" in stator(node, *command, *then, exits=1)
    assert "is restored with 1 item." in stator(node, "restore", "orders", *then, "--ignore-clock-skew")


def test_restore_is_refused_if_writes_with_future_timestamps_are_archived_before_the_skew_is_detected(cluster):
    (node,), client = cluster.nodes, cluster.client(attempts_max=10)
    create_table(client, "orders")
    recover(client, "orders")
    back_up(node, "orders")
    restart(node, "+10m")
    fill(client, "orders", range(1))
    restart(node, "+0")
    fill(client, "orders", range(1, 2))
    moment = point_in_time()
    # Do not restore yet, because a restore would detect the skew itself.
    wait_until(lambda: cluster.metric("stator_archive_skewed_tables") == 1, description="the skew")

    with refused("InvalidRestoreTimeException", "A clock was wrong"):
        client.restore_table_to_point_in_time(SourceTableName="orders", TargetTableName="then", RestoreDateTime=moment)


def test_restart_with_the_clock_40_days_ahead_does_not_expire_backups(cluster):
    (node,), client = cluster.nodes, cluster.client()
    create_table(client, "orders")
    fill(client, "orders", range(3))
    recover(client, "orders")
    drop_table(client, "orders")
    wait_until(
        lambda: [one["status"] for one in backups(node, "orders")] == ["AVAILABLE"], description="its last backup"
    )
    restart(node, "+40d")
    wait_until(lambda: "the clock jumped forward by 40d" in warnings(node), description="the warning")
    restart(node, "+0")
    wait_until(lambda: warnings(node) == "", description="the end of the warning")
    assert "is restored with 3 items" in stator(node, "restore", "orders")


def test_table_policy_also_protects_its_backups_and_test_restores(cluster):
    (node,), client = cluster.nodes, cluster.client()
    create_table(client, "salaries")
    fill(client, "salaries", range(3))
    recover(client, "salaries")
    arn = client.describe_table(TableName="salaries")["Table"]["TableArn"]
    actions = ["dynamodb:Scan", "dynamodb:RestoreTableFromBackup"]
    statement = {"Effect": "Deny", "Principal": "*", "Action": actions, "Resource": arn}
    client.put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))

    def interrupted_test_restore_leaves_its_copy():
        command = [clusters.binary(), "archive", "test-restore", "salaries", "--data", node.data]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as test_restore:
            test_restore.stdout.readline()
            test_restore.kill()
        return "salaries.stator-drill" in client.list_tables()["TableNames"]  # vocabulary: allow

    wait_until(interrupted_test_restore_leaves_its_copy)
    wait_until(lambda: all(table["status"] == "ACTIVE" for table in node.status()["tables"]), description="the restore")
    with refused("AccessDeniedException"):
        client.scan(TableName="salaries.stator-drill")  # vocabulary: allow

    client.delete_table(TableName="salaries")
    wait_until(lambda: "salaries" not in client.list_tables()["TableNames"])
    (last,) = client.list_backups(BackupType="SYSTEM")["BackupSummaries"]
    with refused("AccessDeniedException"):
        client.restore_table_from_backup(TargetTableName="mine", BackupArn=last["BackupArn"])
    # The CLI restore ignores policies. The new table has no policy, but the old backup stays protected.
    stator(node, "restore", "salaries")
    with refused("AccessDeniedException"):
        client.restore_table_from_backup(TargetTableName="mine", BackupArn=last["BackupArn"])


@pytest.fixture
def regions(tmp_path):
    both = []
    try:
        for name in ("us-east-1", "eu-west-1"):
            (tmp_path / name).mkdir()
            both.append(Region(tmp_path / name, name))
            clusters.start(both[-1].cluster)
        both[0].link(both[1])
        yield both
    finally:
        for region in both:
            region.cluster.kill()


def test_verifying_a_global_table_backup_tolerates_late_replicated_writes(regions):
    home, away = regions
    client, away_client = (region.cluster.client(attempts_max=10) for region in regions)
    create_table(client, "orders")
    fill(client, "orders", range(5))
    client.update_table(TableName="orders", ReplicaUpdates=[{"Create": {"RegionName": away.name}}])

    def is_replicated():
        table = client.describe_table(TableName="orders")["Table"]
        return {table["TableStatus"], *(replica["ReplicaStatus"] for replica in table["Replicas"])} == {"ACTIVE"}

    wait_until(is_replicated, description="the replica")
    home.node.stop()
    fill(away_client, "orders", range(5, 8))
    away.node.stop()
    home.node.start().wait_ready()
    recover(client, "orders")
    backup = back_up(home.node, "orders")
    away.node.start()
    wait_until(lambda: items(client, "orders") == numbered(8), description="the other region's writes")
    test_restore = ["archive", "test-restore", "orders", "--backup", backup]
    assert "5 items equal; 3 written and 0 deleted since" in stator(home.node, *test_restore)

    (path,) = (home.node.data / "archive" / "manifests" / "orders").glob("*/backup-*.json")
    drop_copy(path, 0)
    assert "has different contents for 5 items" in stator(home.node, *test_restore, exits=1)
