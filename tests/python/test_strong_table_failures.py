"""Strongly consistent global tables while regions stop, are rolled back or lose nodes, and their files on disk."""

import contextlib
import shutil
import time

import pytest
from botocore.exceptions import ClientError

import markers
from cluster import wait_until
from refusals import refused
from test_backup_commands import stator
from test_encryption import encrypt, key_file, wait_encrypted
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
        wait_until(lambda: lost.name in warnings(survivor), description="a warning about the lost region")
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


def test_rolled_back_region_that_deletes_the_others_keeps_every_write(regions, tmp_path):
    roll_back(regions, tmp_path)
    delete_others(regions[1], regions[::2])
    assert keys(regions[1], TABLE, ConsistentRead=True) == ["new", "old"]


@pytest.mark.slow
def test_two_regions_can_end_the_table_after_the_third_has_detached(regions):
    make_strong(regions, TABLE)
    for other in regions[1:]:
        other.node.kill()
    assert "is now an ordinary table" in regions[0].run("detach", TABLE)
    for other in regions[1:]:
        other.node.start().wait_ready()
    put(regions[1], TABLE, "a")
    delete_others(regions[1], regions[2:])
    assert keys(regions[1], TABLE, ConsistentRead=True) == ["a"]


@pytest.mark.slow
def test_witness_cannot_unlink_a_region_that_is_down(regions):
    make_strong(regions, TABLE, has_witness=True)
    regions[1].node.kill()
    assert "strongly consistent table" in regions[2].run("remove", regions[1].name)


@pytest.mark.slow
def test_rolled_back_region_joins_again_and_votes(regions, tmp_path):
    home, rolled_back, third = regions
    roll_back(regions, tmp_path)
    put(rolled_back, TABLE, "after")
    assert "was rolled back or is damaged" in rolled_back.node.log.read_text()
    wait_until(lambda: keys(rolled_back, TABLE) == ["after", "new", "old"], 90, "the copy of the missing item")
    wait_until(lambda: "strongly consistent" not in warnings(home), 90, "three voters")
    third.node.kill()
    put(home, TABLE, "last")
    assert keys(rolled_back, TABLE, ConsistentRead=True) == ["after", "last", "new", "old"]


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
        wait_until(lambda: "strongly consistent" not in warnings(home), 120, "three voters")
        regions[2].node.kill()
        put(home, TABLE, "b")
        assert keys(regions[1], TABLE, ConsistentRead=True) == ["a", "b"]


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
