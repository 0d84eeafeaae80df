"""A node whose disk hangs or is nearly full, or whose clock is wrong."""

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from machines import Disk, set_clock
from test_formats import TABLE
from test_removing import KEY, form, run


@pytest.fixture
def three(tmp_path):
    """Not started yet."""
    cluster = clusters.three_nodes(tmp_path)
    yield cluster
    cluster.kill()


def write_through(cluster, nodes):
    for node in nodes:
        cluster.client(node=node).put_item(TableName=TABLE, Item=KEY)


def third_is_impaired(cluster, reason):
    """And the others lead everything."""
    status = cluster.nodes[0].status()
    leaders = {status["catalog_leader"], *(partition["leader"] for partition in status["partitions"])}
    return reason in status["nodes"][2]["impairments"] and leaders <= {1, 2}


def test_a_node_whose_disk_hangs_leads_nothing_and_serves_through_the_others(three):
    disk = Disk(three.nodes[2])
    form(three, 3)
    wait_until(lambda: three.nodes[0].status()["nodes"][2]["leaders"], what="a leader on the third node")
    disk.stall(600)
    write_through(three, [0])
    wait_until(lambda: third_is_impaired(three, "disk_stalled"), what="a hand-over")
    write_through(three, [0, 1, 2])
    assert 'stator_cluster_impaired{reason="disk_stalled"} 1' in three.nodes[2].metrics()


def test_a_node_with_a_wrong_clock_takes_signed_writes_and_one_without_room_only_deletes(three):
    form(three, 3)
    third = three.nodes[2]
    for offset in ["+30d", "@1970-01-02 00:00:00"]:
        third.stop()
        set_clock(third, offset)
        third.start().wait_ready()
        wait_until(lambda: third_is_impaired(three, "clock_wrong"), what="a wrong clock")
        write_through(three, [0, 1, 2])

    third.stop()
    third.arguments += ["--disk-reserve", "1000000GiB"]
    third.start()
    wait_until(lambda: third_is_impaired(three, "disk_full") and third.status(), what="a full disk")
    with pytest.raises(ClientError, match="ThrottlingException.*The disk of node 3 is nearly full"):
        write_through(three, [2])
    three.client(node=2).delete_item(TableName=TABLE, Key=KEY)
    write_through(three, [0, 1])
    assert "the disk of node 3 is nearly full" in run(three.nodes[0], "status", status=3)
