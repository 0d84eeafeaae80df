"""The balancer on real processes: its flags, `stator nodes hold`, and hot keys in `stator insights`."""

import subprocess

import cluster as clusters
from cluster import wait_until
from conftest import create_table

TABLE = "orders"


def run(node, *command):
    done = subprocess.run([clusters.binary(), *command, "--data", node.data], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def replicas_on(observer, node_id):
    """Counts the catalog's replica too, as the balancer does. It moves to the new node if another node stalls."""
    status = wait_until(observer.status, description="a status")
    groups = [status["catalog_replicas"], *(one["replicas"] for one in status["partitions"] if one["table"])]
    return sum(replica["node"] == node_id for replicas in groups for replica in replicas)


def test_new_node_fills_itself_and_is_replaced_only_after_a_hold_is_released(tmp_path):
    flags = ["--partitions", "4", "--balance-interval", "1s", "--replace-after", "2s"]
    cluster = clusters.started_nodes(tmp_path, 4, *flags)
    first, last = cluster.nodes[0], cluster.nodes[3]
    try:
        clusters.start(clusters.Cluster(cluster.nodes[:3], cluster.access_key, cluster.secret_key))
        create_table(cluster.client(), TABLE)
        last.start().wait_ready()
        wait_until(lambda: replicas_on(first, 4) >= 3, 60, "replicas on the new node")

        assert "on hold until" in run(first, "nodes", "hold", "1h")
        last.kill()
        assert "on hold until" in run(first, "nodes", "list")
        assert "released" in run(first, "nodes", "release")
        assert "on hold" not in run(first, "nodes", "list")
        wait_until(lambda: replicas_on(first, 4) == 0 and replicas_on(first, 1) == 5, 90, "the node's replacement")
    finally:
        cluster.kill()


def test_insights_names_a_hot_key_without_contributor_insights(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1, "--balance-interval", "1s", "--split-load", "5"))
    try:
        client, key = cluster.client(), {"h": {"S": "hot"}}
        create_table(client, TABLE)

        def hot_keys():
            for _ in range(50):
                client.get_item(TableName=TABLE, Key=key | {"r": {"N": "1"}})
            return (cluster.nodes[0].ask("insights", TABLE) or {}).get("hot_keys")

        assert [hot["key"] for hot in wait_until(hot_keys, 90, "a hot key")] == [key]
    finally:
        cluster.kill()
