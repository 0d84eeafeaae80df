"""Linked regions that are started from a snapshot of their disk: docs/services/global-tables.md."""

import shutil

import pytest

import cluster as clusters
from cluster import DEGRADED, REGION, wait_until
from region import Region
from test_backup_commands import stator, warnings
from test_global_table_safety import drop, remove_replica, replicate
from test_global_tables import AWAY, has, make_table

TABLE = "orders"


@pytest.fixture
def start(tmp_path):
    """Starts a region of one node in a folder of `tmp_path`, which may hold a data directory already."""
    started = []

    def start(folder, name):
        (tmp_path / folder).mkdir(exist_ok=True)
        started.append(Region(tmp_path / folder, name))
        clusters.start(started[-1].cluster)
        return started[-1]

    yield start
    for region in started:
        region.cluster.kill()


def snapshot(region, folder):
    """Copies the data directory into `folder`, and restarts the region."""
    region.node.stop()
    shutil.copytree(region.node.data, folder / region.node.data.name)
    region.node.start().wait_ready()


def put(region, key):
    region.cluster.client().put_item(TableName=TABLE, Item={"h": {"S": key}})


@pytest.mark.slow
def test_status_is_degraded_if_a_region_lost_its_replica_in_a_rollback(start, tmp_path):
    home, away = start("home", REGION), start("away", AWAY)
    home.link(away)
    snapshot(away, tmp_path / "rolled-back")
    here = home.cluster.client()
    make_table(here, TABLE)
    put(home, "before")
    replicate(here, TABLE)
    away.node.stop()
    shutil.rmtree(away.node.data)
    (tmp_path / "rolled-back" / away.node.data.name).rename(away.node.data)
    away.node.start().wait_ready()
    there = away.cluster.client()
    make_table(there, TABLE)

    problem, fix = f"the replica of table {TABLE} in region {AWAY} does not accept writes", "create it again"
    wait_until(lambda: problem in warnings(home.node), 60, "the warning about an idle table")
    assert fix in stator(home.node, "status", exits=DEGRADED) and problem in home.node.log.read_text()
    assert home.cluster.metric("stator_regions_failing_replicas") == 1
    wait_until(
        lambda: fix in home.run("verify", TABLE, "--timeout", "2s"), description="the fix in the error of verify"
    )

    put(home, "after")
    drop(there, TABLE)
    remove_replica(here, TABLE)
    replicate(here, TABLE)
    assert has(there, TABLE, "before") and has(there, TABLE, "after")
    assert warnings(home.node) == ""


def test_linked_region_rejects_a_cluster_started_from_a_copy_of_its_peer(start, tmp_path):
    home, away = start("home", REGION), start("away", AWAY)
    home.link(away)
    here, there = home.cluster.client(), away.cluster.client()
    make_table(here, TABLE)
    replicate(here, TABLE)
    snapshot(home, tmp_path / "copy")
    copy = start("copy", REGION)
    put(copy, "of the copy")

    wait_until(lambda: "stator clone" in warnings(copy.node), description="the reason in the status of the copy")
    assert "stator clone" in copy.node.log.read_text() and "may be a copy" in away.node.log.read_text()
    assert away.cluster.metric("stator_transport_refused_region_calls_total") > 0

    # The copied region stays rejected even while the original region restarts.
    home.node.stop()
    assert copy.linked() == {AWAY: False}
    home.node.start().wait_ready()
    put(home, "of the original")
    wait_until(lambda: has(there, TABLE, "of the original"), description="the write of the original")
    assert not has(there, TABLE, "of the copy")
    assert away.node.ask("regions", "list")["regions"][0]["addresses"] == [home.address]
