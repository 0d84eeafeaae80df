"""A node whose disk hangs or is nearly full, or whose clock is wrong."""

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from host_faults import Disk, set_clock
from test_upgrade import TABLE
from test_removing import KEY, form, run


@pytest.fixture
def three_node_cluster(tmp_path):
    """A three-node cluster that is not started yet."""
    cluster = clusters.three_nodes(tmp_path)
    yield cluster
    cluster.kill()


def write_through(cluster, nodes):
    for node in nodes:
        cluster.client(node=node).put_item(TableName=TABLE, Item=KEY)


def third_is_impaired(cluster, reason):
    """Returns whether node 3 reports the impairment `reason` and nodes 1 and 2 hold all leaderships."""
    status = cluster.nodes[0].status()
    leaders = {status["catalog_leader"], *(partition["leader"] for partition in status["partitions"])}
    return reason in status["nodes"][2]["impairments"] and leaders <= {1, 2}


def test_node_with_stalled_disk_transfers_leadership_and_forwards_writes(three_node_cluster):
    disk = Disk(three_node_cluster.nodes[2])
    form(three_node_cluster, 3)
    wait_until(
        lambda: three_node_cluster.nodes[0].status()["nodes"][2]["leaders"], description="a leader on the third node"
    )
    disk.stall(600)
    write_through(three_node_cluster, [0])
    wait_until(lambda: third_is_impaired(three_node_cluster, "disk_stalled"), description="a leadership transfer")
    write_through(three_node_cluster, [0, 1, 2])
    assert 'stator_cluster_impaired{reason="disk_stalled"} 1' in three_node_cluster.nodes[2].metrics()


def test_node_refuses_puts_if_its_disk_is_full_but_not_if_its_clock_is_off(three_node_cluster):
    form(three_node_cluster, 3)
    third = three_node_cluster.nodes[2]
    for offset in ["+30d", "@1970-01-02 00:00:00"]:
        third.stop()
        set_clock(third, offset)
        third.start().wait_ready()
        wait_until(lambda: third_is_impaired(three_node_cluster, "clock_wrong"), description="a wrong clock")
        write_through(three_node_cluster, [0, 1, 2])

    third.stop()
    third.arguments += ["--disk-reserve", "1000000GiB"]
    third.start()
    wait_until(lambda: third_is_impaired(three_node_cluster, "disk_full") and third.status(), description="a full disk")
    with pytest.raises(ClientError, match="ThrottlingException.*The disk of node 3 is nearly full"):
        write_through(three_node_cluster, [2])
    three_node_cluster.client(node=2).delete_item(TableName=TABLE, Key=KEY)
    write_through(three_node_cluster, [0, 1])
    assert "the disk of node 3 is nearly full" in run(three_node_cluster.nodes[0], "status", status=3)
