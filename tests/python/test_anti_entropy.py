"""`stator regions verify`, `differences` and `resolve` with two real regions."""

import itertools
import json
import shutil
import subprocess

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
import two_regions
from cluster import wait_until
from region import Region
from two_regions import TABLE

ALL_REPAIRED, SOME_UNDECIDED = 3, 4


def stator(region, *words):
    command = [clusters.binary(), *words, "--data", str(region.node.data)]
    return subprocess.run(command, capture_output=True, text=True, timeout=180)


def verify(region, *more):
    done = stator(region, "regions", "verify", TABLE, "--json", *more)
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def completed_pass(region, after):
    """The region's last complete pass, if its number is above `after`."""
    tables = json.loads(stator(region, "status", "--json").stdout).get("anti_entropy", [])
    return next((one["finished"] for one in tables if one["finished"] and one["finished"]["pass"] > after), None)


def key(name):
    return {"writer": {"S": name}, "number": {"N": "0"}}


def put(region, name, value):
    region.cluster.client().put_item(TableName=TABLE, Item=key(name) | {"value": {"S": value}})


def items(region):
    found = region.cluster.client().scan(TableName=TABLE, ConsistentRead=True)["Items"]
    return {item["writer"]["S"]: item["value"]["S"] for item in found}


def await_delivery(region):
    def is_delivered():
        (other,) = region.node.ask("regions", "list")["regions"]
        return other["reachable"] and other["waiting_changes"] == other["unknown_partitions"] == 0

    wait_until(is_delivered, description=f"the delivery of the writes of {region.name}")


@pytest.fixture
def start(tmp_path):
    """Starts two linked regions with different partition counts, and a global table."""
    regions = []

    def start(*more_away):
        regions.append(Region(tmp_path / "home", "us-east-1", "--partitions", "2"))
        regions.append(Region(tmp_path / "away", "eu-west-1", "--partitions", "3", *more_away))
        for region in regions:
            region.node.log.parent.mkdir()
            region.client = region.cluster.client
            clusters.start(region.cluster)
        assert regions[0].link(regions[1]) == "linked with eu-west-1"
        two_regions.make_table(*regions)
        return regions

    yield start
    for region in regions:
        region.cluster.kill()


def test_anti_entropy_after_a_rollback_keeps_newer_versions_and_lists_items_it_cannot_repair(start, tmp_path):
    home, away = start()
    for name in ("same", "updated", "deleted"):
        put(home, name, "old")
    wait_until(lambda: verify(home)[1]["compared"] == 3, description="a watermark above the writes")
    status, report = verify(away)
    assert (status, report["result"], report["compared"]) == (0, "equal", 3)

    # Roll the second region back to a copy of its disk, so that it loses acknowledged writes.
    away.node.stop()
    shutil.copytree(away.node.data, tmp_path / "copy")
    away.node.start().wait_ready()
    for name in ("updated", "keep", "drop", "bulk"):
        put(home, name, "new")
    home.client().delete_item(TableName=TABLE, Key=key("deleted"))
    await_delivery(home)
    away.node.stop()
    shutil.rmtree(away.node.data)
    (tmp_path / "copy").rename(away.node.data)
    away.node.start().wait_ready()

    report = wait_until(lambda: completed_pass(away, after=report["pass"]), 60, "the automatic pass after startup")
    assert (report["repaired"], report["undecided"]) == (2, 3)
    assert items(away) == {"same": "old", "updated": "new"} and len(items(home)) == 5
    status_result = stator(away, "status")
    assert (
        status_result.returncode == clusters.DEGRADED
        and f"table {TABLE} differs between regions in 3" in status_result.stdout
    )
    assert "differences: 2 repaired, 3 undecided" in status_result.stdout
    assert away.cluster.metric(f'stator_anti_entropy_undecided_items{{table="{TABLE}"}}') == 3
    assert away.cluster.metric("stator_anti_entropy_differences_total") == 5

    with pytest.raises(ClientError, match="which the remaining regions would never get"):
        away.client().update_table(TableName=TABLE, ReplicaUpdates=[{"Delete": {"RegionName": home.name}}])

    status, report = verify(home)
    assert (status, report["repaired"], report["undecided"]) == (SOME_UNDECIDED, 0, 3)
    assert stator(home, "status").returncode == clusters.DEGRADED
    listed = {one["key"]["writer"]["S"]: one for one in home.node.ask("regions", "differences", TABLE)["differences"]}
    assert sorted(listed) == ["bulk", "drop", "keep"] and all(one["regions"] == [home.name] for one in listed.values())
    assert "only in us-east-1" in home.run("differences", TABLE)
    assert "no item with id 123 is listed" in home.run("resolve", TABLE, "delete", "123")
    assert home.run("resolve", TABLE, "keep", listed["keep"]["id"]) == "1 kept, 2 still undecided"
    assert home.run("resolve", TABLE, "delete", listed["drop"]["id"]) == "1 deleted, 1 still undecided"
    status, report = verify(away, "--resolve", "keep")
    assert (status, report["resolved"]) == (ALL_REPAIRED, 1)

    wait_until(lambda: stator(home, "status").returncode == 0, description="a healthy status")
    done = stator(home, "regions", "verify", TABLE)
    assert done.returncode == 0 and done.stdout.startswith(f"{TABLE}: no differences\n")
    assert items(home) == items(away) == {"same": "old", "updated": "new", "keep": "new", "bulk": "new"}


@pytest.mark.slow
def test_rolled_back_region_does_not_revive_an_item_whose_tombstone_was_dropped(start, tmp_path):
    home, away = start()
    home.node.stop()
    put(away, "erased", "unsent")
    away.node.stop()
    shutil.copytree(away.node.data, tmp_path / "copy")
    for region in (home, away):
        region.node.start().wait_ready()
    wait_until(lambda: "erased" in items(home), description="the write's delivery")
    home.client().delete_item(TableName=TABLE, Key=key("erased"))

    def has_dropped_tombstone():
        # Only writes advance the watermarks. These keys reach all partitions.
        for region, name in itertools.product((home, away), "abcdefghijklmnop"):
            put(region, name, "traffic")
        return verify(home)[1]["tombstones_dropped"]

    wait_until(has_dropped_tombstone, 120, "a pass that drops the tombstone")
    for region in (home, away):
        region.node.stop()
    shutil.rmtree(away.node.data)
    (tmp_path / "copy").rename(away.node.data)
    for region in (home, away):
        region.node.start().wait_ready()
    await_delivery(away)
    assert "erased" not in items(home) and home.cluster.metric("stator_regions_replayed_writes_total") > 0
    assert verify(home)[0] == SOME_UNDECIDED
    listed = home.node.ask("regions", "differences", TABLE)["differences"]
    assert [one["regions"] for one in listed if one["key"]["writer"]["S"] == "erased"] == [[away.name]]


def test_verify_of_a_missing_table_fails_and_names_it(start):
    home, _ = start()
    assert "table missing does not exist" in home.run("verify", "missing")
