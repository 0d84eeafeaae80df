"""Strongly consistent global tables while regions stop, are rolled back or lose nodes, and their files on disk."""

import contextlib
import json
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError

import markers
from cluster import wait_until
from refusals import refused
from test_backup_commands import back_up, stator
from test_check import checked
from test_encryption import encrypt, key_file, wait_encrypted
from test_removing import is_healthy
from test_strong_tables import BY_COLOUR
from three_regions import create_table, describe, keys, linked, make_strong, put, update_regions

TABLE = "accounts"


@pytest.fixture
def regions(tmp_path):
    with linked(tmp_path) as regions:
        create_table(regions[0], TABLE)
        yield regions


def warnings(region):
    return " ".join((region.node.status() or {}).get("warnings", ["no status"]))


@pytest.mark.slow
def test_two_regions_go_on_while_each_in_turn_is_killed(regions):
    make_strong(regions, TABLE)
    for at, lost in enumerate(regions):
        put(lost, TABLE, f"before-{at}")
        lost.node.kill()
        survivor = regions[at - 1]
        put(survivor, TABLE, f"without-{at}")
        assert f"before-{at}" in keys(survivor, TABLE, ConsistentRead=True)
        wait_until(lambda: f"{lost.name} has no working voter" in warnings(survivor), description="the warning")
        lost.node.start().wait_ready()
    expected = sorted(f"{when}-{at}" for when in ("before", "without") for at in range(3))
    for region in regions:
        wait_until(lambda: keys(region, TABLE) == expected, description=f"the replica in {region.name}")


@pytest.mark.slow
def test_last_region_serves_only_eventual_reads_until_it_detaches_the_table(regions):
    home, client = regions[0], regions[0].cluster.client(attempts_max=1)
    make_strong(regions, TABLE)
    put(home, TABLE, "a")
    wait_until(lambda: keys(home, TABLE) == ["a"], description="the replica")
    for other in regions[1:]:
        other.node.kill()
    with pytest.raises(ClientError) as failure:
        client.put_item(TableName=TABLE, Item={"h": {"S": "alone"}})
    assert failure.value.response["ResponseMetadata"]["HTTPStatusCode"] >= 500
    assert keys(home, TABLE) == ["a"]
    create_table(home, "local")
    put(home, "local", "works")
    assert "is now an ordinary table" in home.run("detach", TABLE)
    put(home, TABLE, "b")
    assert keys(home, TABLE, ConsistentRead=True) == ["a", "b"]
    for other in regions[1:]:
        assert "unlinked" in home.run("remove", other.name)
    wait_until(lambda: not any((home.node.data / "shared").iterdir()), description="the deletion of the shared data")


@pytest.mark.slow
def test_creation_is_refused_while_a_region_is_down(regions):
    regions[2].node.kill()
    with refused("ValidationException", f"Region {regions[2].name} does not answer"):
        update_regions(regions[0], TABLE, "Create", regions[1:])
    assert "Replicas" not in describe(regions[0], TABLE) and not describe(regions[1], TABLE)


def roll_back(regions, tmp_path):
    """Makes the table strong, and takes the second region back to a time between the writes `old` and `new`."""
    home, rolled_back, _ = regions
    make_strong(regions, TABLE)
    put(home, TABLE, "old")
    rolled_back.node.stop()
    shutil.copytree(rolled_back.node.data, tmp_path / "snapshot")
    rolled_back.node.start().wait_ready()
    put(rolled_back, TABLE, "new")
    wait_until(lambda: keys(rolled_back, TABLE) == ["new", "old"], description="the replica")
    # The harder case is the one in which the sender has saved its position, which it does once a second.
    time.sleep(2)
    rolled_back.node.kill()
    shutil.rmtree(rolled_back.node.data)
    shutil.copytree(tmp_path / "snapshot", rolled_back.node.data)
    rolled_back.node.start().wait_ready()


def delete_others(region, others):
    """Repeats the request while the region is still joining or catching up, and waits until the table has ended."""

    def has_ended():
        with contextlib.suppress(ClientError):
            update_regions(region, TABLE, "Delete", others)
        return "Replicas" not in describe(region, TABLE)

    wait_until(has_ended, 120, "the end of the table")


@pytest.mark.slow
def test_rolled_back_region_that_deletes_the_others_keeps_every_write(regions, tmp_path):
    roll_back(regions, tmp_path)
    delete_others(regions[1], regions[::2])
    assert keys(regions[1], TABLE, ConsistentRead=True) == ["new", "old"]


@pytest.mark.slow
def test_two_regions_warn_and_can_end_the_table_after_the_third_has_detached(regions):
    make_strong(regions, TABLE)
    for other in regions[1:]:
        other.node.kill()
    assert "is now an ordinary table" in regions[0].run("detach", TABLE)
    for other in regions[1:]:
        other.node.start().wait_ready()
    for other in regions[1:]:
        wait_until(lambda: f"region {regions[0].name} has left" in warnings(other), description="the warning")
    put(regions[1], TABLE, "a")
    delete_others(regions[1], regions[2:])
    assert keys(regions[1], TABLE, ConsistentRead=True) == ["a"]


@pytest.mark.slow
def test_witness_cannot_unlink_a_region_that_is_down(regions):
    make_strong(regions, TABLE, has_witness=True)
    regions[1].node.kill()
    assert "strongly consistent table" in regions[2].run("remove", regions[1].name)


def kill_once_redundant(lost, writer):
    """Kills `lost` and writes `last` without it. Starts it again if a vote has yet to move to its new node."""

    def writes_without():
        lost.node.kill()
        with contextlib.suppress(ClientError):
            return writer.cluster.client().put_item(TableName=TABLE, Item={"h": {"S": "last"}})
        lost.node.start().wait_ready()
        put(lost, TABLE, "last")
        time.sleep(5)

    wait_until(writes_without, 120, "a voter in every region")


@pytest.mark.slow
def test_rolled_back_region_joins_again_and_votes(regions, tmp_path):
    home, rolled_back, third = regions
    roll_back(regions, tmp_path)
    put(rolled_back, TABLE, "after")
    assert "was rolled back or is damaged" in rolled_back.node.log.read_text()
    wait_until(lambda: keys(rolled_back, TABLE) == ["after", "new", "old"], 90, "the copy of the missing item")
    kill_once_redundant(third, home)
    assert keys(rolled_back, TABLE, ConsistentRead=True) == ["after", "last", "new", "old"]


@pytest.mark.slow
def test_region_that_recovers_from_a_lost_majority_gets_every_write_and_votes_again(tmp_path):
    with linked(tmp_path, home_nodes=3) as regions:
        home = regions[0]
        create_table(home, TABLE)
        make_strong(regions, TABLE)
        put(home, TABLE, "old")
        wait_until(lambda: is_healthy(home.node), description="three replicas of every partition")
        home.node.kill()
        put(regions[1], TABLE, "new")
        home.cluster.nodes.reverse()
        wait_until(lambda: keys(home, TABLE) == ["new", "old"], description="the write that the survivor lacks")
        home.cluster.kill()
        home.cluster.nodes[:] = [home.node.start()]
        plan = [home.node.binary, "recover", "--data", home.node.data]
        wait_until(lambda: "--lost 2,3" in subprocess.run(plan, capture_output=True, text=True).stdout)
        assert "the cluster is recovered" in stator(home.node, "recover", "--lost", "2,3")
        home.node.wait_ready()
        put(home, TABLE, "after")
        wait_until(lambda: keys(home, TABLE) == ["after", "new", "old"], description="the copy of the missing item")
        kill_once_redundant(regions[2], home)


@pytest.mark.slow
def test_removed_node_hands_its_votes_to_another_node_of_its_region(tmp_path):
    with linked(tmp_path, home_nodes=2) as regions:
        home = regions[0]
        create_table(home, TABLE)
        make_strong(regions, TABLE)
        put(home, TABLE, "a")
        first, home.node = home.cluster.nodes
        stator(home.node, "nodes", "remove", 1)
        wait_until(lambda: first.process.poll() is not None, 120, "the removal")
        home.cluster.nodes.remove(first)
        kill_once_redundant(regions[2], home)
        assert keys(regions[1], TABLE, ConsistentRead=True) == ["a", "last"]


@pytest.mark.slow
def test_shared_data_is_encrypted_once_a_node_gets_a_master_key(regions, tmp_path):
    witness, value = regions[2].node, "marker-value-Qw83nZt5Lc0y"
    make_strong(regions, TABLE, has_witness=True)
    regions[1].node.kill()
    put(regions[0], TABLE, "a", secret=value)
    witness.stop()
    assert markers.find({"value": value.encode()}, witness.data / "shared")
    encrypt(witness, key_file(tmp_path / "key"))
    witness.start().wait_ready()
    wait_encrypted(witness)
    stator(witness, "encryption", "rotate-data-key")
    wait_encrypted(witness)
    witness.stop()
    assert markers.find({"value": value.encode()}, witness.data) == []
    # This start removes the old data key, which no file may need any more.
    witness.start().wait_ready()
    put(regions[0], TABLE, "b")
    assert "rolled back or is damaged" not in witness.log.read_text()


@pytest.mark.slow
def test_accelerator_that_gets_the_request_stores_no_items_and_does_not_vote(tmp_path):
    def make_accelerator(region):
        for node in region.cluster.nodes[1:]:
            node.arguments[0] = "accelerator"

    with linked(tmp_path, home_nodes=2, prepare=make_accelerator) as regions:
        home, value = regions[0], "marker-value-Hn27xKd9Rb4e"
        storage, accelerator = home.cluster.nodes
        create_table(home, TABLE)
        # The helpers send their requests to the first node of the list.
        home.cluster.nodes.reverse()
        make_strong(regions, TABLE)
        put(home, TABLE, "a", secret=value)
        assert keys(home, TABLE, ConsistentRead=True) == ["a"]
        home.cluster.nodes.reverse()
        accelerator.stop()
        regions[2].node.kill()
        put(home, TABLE, "b")
        storage.stop()
        assert markers.find({"value": value.encode()}, storage.data / "shared")
        assert markers.find({"value": value.encode()}, accelerator.data) == []


@pytest.mark.slow
def test_conflicting_indexes_of_two_regions_are_reported_until_one_is_deleted(regions):
    first, second, third = regions
    make_strong(regions, TABLE)

    def add_index(region, kind):
        region.cluster.client().update_table(
            TableName=TABLE,
            AttributeDefinitions=[{"AttributeName": "colour", "AttributeType": kind}],
            GlobalSecondaryIndexUpdates=[{"Create": BY_COLOUR | {"IndexName": f"by-{kind}"}}],
        )

    def indexes(region):
        return {it["IndexName"]: it["IndexStatus"] for it in describe(region, TABLE).get("GlobalSecondaryIndexes", [])}

    # Each region is alone when it adds its index, so that it cannot know of the other.
    second.node.kill()
    third.node.kill()
    add_index(first, "S")
    first.node.kill()
    second.node.start().wait_ready()
    add_index(second, "N")
    for region in (first, third):
        region.node.start().wait_ready()
    for region in regions:
        wait_until(lambda: "cannot adopt a setting" in warnings(region), description=f"the warning in {region.name}")
    put(first, TABLE, "a", colour="red")
    wait_until(lambda: keys(second, TABLE) == ["a"], description="an item that the region's index cannot hold")
    second.cluster.client().update_table(
        TableName=TABLE, GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "by-N"}}]
    )
    for region in regions:
        wait_until(lambda: "cannot adopt" not in warnings(region), description=f"no warning in {region.name}")
        wait_until(lambda: indexes(region) == {"by-S": "ACTIVE"}, description=f"the other index in {region.name}")
        assert keys(region, TABLE, IndexName="by-S") == ["a"]


@pytest.mark.slow
def test_backup_in_a_rolled_back_region_has_every_acknowledged_write(regions, tmp_path):
    roll_back(regions, tmp_path)
    node = regions[1].node
    stator(node, "restore", TABLE, "--backup", back_up(node, TABLE), "--to", "restored")
    assert keys(regions[1], "restored", ConsistentRead=True) == ["new", "old"]


@pytest.mark.slow
def test_eventual_reads_in_a_rolled_back_region_recover_without_a_new_write(regions, tmp_path):
    roll_back(regions, tmp_path)
    # The periodic probe of an idle partition would take 60 seconds.
    wait_until(lambda: keys(regions[1], TABLE) == ["new", "old"], 50, "the copy of the missing item")


def fill_disk(region):
    region.node.stop()
    region.node.arguments += ["--disk-reserve", "1000000GiB"]
    region.node.start().wait_ready()
    wait_until(lambda: 'impaired{reason="disk_full"} 1' in region.node.metrics(), description="a full disk")


@pytest.mark.slow
def test_region_with_a_full_disk_can_keep_the_table_only_once_it_has_every_write(regions):
    home, full, _ = regions
    make_strong(regions, TABLE)
    fill_disk(full)

    def error():
        with pytest.raises(ClientError) as caught:
            full.cluster.client(attempts_max=1).put_item(TableName=TABLE, Item={"h": {"S": "a"}})
        return caught.value.response["Error"]["Message"]

    put(home, TABLE, "a")
    wait_until(lambda: f"disk of node 1 in region {full.name} is nearly full" in error(), description="the error")
    with refused("ResourceInUseException"):
        update_regions(full, TABLE, "Delete", regions[::2])
    assert "a second region answers" in full.run("detach", TABLE)
    put(home, TABLE, "b")
    wait_until(lambda: f"in region {full.name} takes no changes" in warnings(home), description="the warning")
    full.node.stop()
    del full.node.arguments[-2:]
    full.node.start().wait_ready()
    delete_others(full, regions[::2])
    assert keys(full, TABLE, ConsistentRead=True) == ["a", "b"]


@pytest.mark.slow
def test_no_write_is_lost_if_a_region_with_a_full_disk_starts_the_removal_and_detaches(regions):
    (home, full, third), table, expected = regions, "sorted", set()
    client, key = home.cluster.client(attempts_max=10), lambda h, r: {"h": {"S": h}, "r": {"S": r}}
    schema = [{"AttributeName": "h", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}]
    types = [{"AttributeName": name, "AttributeType": "S"} for name in "hr"]
    create_table(home, table, KeySchema=schema, AttributeDefinitions=types)
    make_strong(regions, table)
    stator(home.node, "tables", "split", table, "--shared", "--count", 4)
    for r in "12":
        client.put_item(TableName=table, Item=key("old", r))
    wait_until(lambda: len(keys(full, table)) == 2, description="the replica")
    # Otherwise the sender has not saved its position, and repeats the puts.
    time.sleep(2)
    fill_disk(full)
    # A full disk takes deletes. The removal waits a second for the saved position of the second one. A put to another
    # partition in that time lets the removal start, but not finish.
    for r in "12":
        client.delete_item(TableName=table, Key=key("old", r))
        wait_until(lambda: len(keys(full, table)) == 2 - int(r), description="the deletion")
    with ThreadPoolExecutor(1) as pool, contextlib.suppress(ClientError):
        pool.submit(update_regions, full, table, "Delete", [home, third])
        time.sleep(0.4)
        client.put_item(TableName=table, Item=key("later", "1"))
        expected.add("later")
    full.run("detach", table)

    def has_the_write(region):
        with contextlib.suppress(ClientError):
            is_active = describe(region, table).get("TableStatus") == "ACTIVE"
            return is_active and set(keys(region, table, ConsistentRead=True)) >= expected

    wait_until(lambda: any(map(has_the_write, regions)), description="a table with the acknowledged write")


@pytest.mark.slow
def test_failed_creation_leaves_an_ordinary_table_and_one_delete_clears_it(regions):
    home, replica, broken = regions
    # The region answers, but cannot create its folder for the shared cluster.
    (broken.node.data / "shared").touch()
    create_table(home, "witnessed")
    update_regions(home, TABLE, "Create", [replica, broken])
    update_regions(home, "witnessed", "Create", [replica], broken)
    for table, count in ((TABLE, 2), ("witnessed", 1)):

        def has_failed():
            found = describe(home, table)
            statuses = [it["ReplicaStatus"] for it in found["Replicas"]]
            return (found["TableStatus"], statuses) == ("ACTIVE", ["CREATION_FAILED"] * count) and found

        found = wait_until(has_failed, 150, "the failure")
        assert not found.keys() & {"MultiRegionConsistency", "GlobalTableWitnesses"}
        assert broken.name in found["Replicas"][0]["ReplicaStatusDescription"]
        assert f"table {table} are CREATION_FAILED" in warnings(home)
        put(home, table, "a")
        update_regions(home, table, "Delete", [replica])
        assert "Replicas" not in describe(home, table) and keys(home, table, ConsistentRead=True) == ["a"]
        wait_until(lambda: not describe(replica, table), description="the deletion of the other region's table")
    assert "CREATION_FAILED" not in warnings(home)


@pytest.mark.slow
def test_detach_right_after_a_restart_is_refused_while_the_other_regions_are_up(regions):
    make_strong(regions, TABLE)
    for region in regions:
        region.node.kill()
        region.node.start().wait_ready()
        assert "a second region answers" in region.run("detach", TABLE)


@pytest.mark.slow
def test_check_passes_with_a_strong_table_and_reports_its_overwritten_files(regions):
    node = regions[0].node
    make_strong(regions, TABLE)
    put(regions[0], TABLE, "a")
    node.stop()
    assert any("of strongly consistent global tables" in note for note in checked(node)["notes"])
    for pattern in ("rows/*.sst", "log/*.log"):
        file = min(node.data.glob(f"shared/*/*/{pattern}"))
        content = file.read_bytes()
        file.write_bytes(content[:200] + b"x" * 100 + content[300:])
        done = subprocess.run([node.binary, "check", node.data, "--json"], capture_output=True, timeout=60)
        findings = json.loads(done.stdout)["findings"]
        assert done.returncode == 3 and all(finding.startswith("shared/") for finding in findings), pattern
        file.write_bytes(content)


@pytest.mark.slow
@pytest.mark.parametrize("homes", [(0, 0, 0), (0, 1, 0, 1)], ids=["one_region", "two_regions"])
def test_first_tables_that_are_created_in_parallel_all_become_active(regions, homes):
    tables = {f"parallel-{number}": regions[home:] + regions[:home] for number, home in enumerate(homes)}
    for table, order in tables.items():
        create_table(order[0], table)
    with ThreadPoolExecutor(len(tables)) as pool:
        list(pool.map(make_strong, tables.values(), tables))
    for table, order in tables.items():
        put(order[1], table, table)
        assert keys(order[2], table, ConsistentRead=True) == [table]
    assert len(list((regions[2].node.data / "shared").iterdir())) <= len(set(homes))
