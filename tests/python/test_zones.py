"""One cluster in three zones that are 80 ms apart. The simulation's scenarios check the latencies."""

import re

import pytest

import cluster as clusters
from cluster import wait_until
from tcp_proxy import LOCALHOST, TcpProxy

ROUND_TRIP_SECONDS = 0.08
TABLE = "orders"


def in_zones(folder, *more):
    """Returns three unstarted nodes, each in its own zone, and the proxies through which they reach each other."""
    cluster, proxies = clusters.three_nodes(folder, *more), []
    for node, zone, port in zip(cluster.nodes, "abc", clusters.free_ports(3), strict=True):
        listening = node.arguments[node.arguments.index("--peer-listen") + 1]
        node.arguments += ["--zone", zone, "--peer-advertise", f"{LOCALHOST}:{port}"]
        proxies.append(TcpProxy(port, int(listening.rpartition(":")[2])))
        proxies[-1].delay_seconds = ROUND_TRIP_SECONDS / 2
    return cluster, proxies


def distance_seconds(node):
    return float(re.search(r"^stator_cluster_zone_distance_seconds (\S+)$", node.metrics(), re.MULTILINE)[1])


def leader_zones(node):
    status = node.status()
    zones = {other["id"]: other["zone"] for other in status["nodes"]}
    return {zones.get(partition["leader"]) for partition in status["partitions"] if partition["table"] == TABLE}


@pytest.mark.slow
def test_leaders_follow_the_client_and_the_loss_of_their_zone_loses_no_write(tmp_path):
    cluster, proxies = in_zones(tmp_path, "--balance-interval", "1s")
    clusters.start(cluster)
    try:
        client, written = cluster.client(1), []
        client.create_table(
            TableName=TABLE,
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "N"}],
            BillingMode="PAY_PER_REQUEST",
        )
        client.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1})
        assert all(distance_seconds(node) >= ROUND_TRIP_SECONDS for node in cluster.nodes)

        def write(client):
            for _ in range(10):
                client.put_item(TableName=TABLE, Item={"id": {"N": str(len(written))}})
                written.append(len(written))

        wait_until(lambda: write(client) or leader_zones(cluster.nodes[1]) == {"b"}, description="leaders in zone b")
        assert not [warning for warning in cluster.nodes[1].status()["warnings"] if "zone" in warning]

        cluster.nodes[1].kill()
        survivor = cluster.client(2)
        wait_until(lambda: write(survivor) or leader_zones(cluster.nodes[2]) == {"c"}, description="leaders in zone c")
        items = survivor.scan(TableName=TABLE, ConsistentRead=True)["Items"]
        assert sorted(int(item["id"]["N"]) for item in items) == written
    finally:
        cluster.kill()
        for proxy in proxies:
            proxy.cut()
