"""Removing nodes from a cluster, and recovering a cluster that has lost its quorum."""

import subprocess

import pytest

import cluster as clusters
from cluster import wait_until
from conftest import create_table
from test_backups import BY_G, TYPES, item, items
from test_check import checked
from test_upgrade import TABLE, Client, all_nodes_by_one_name, end_without_loss, wait_for_progress
from test_three_nodes import voters_everywhere

KEY = {"h": {"S": "kept"}, "r": {"N": "1"}}


def run(node, *words, status=0):
    command = [clusters.binary(), *map(str, words), "--data", str(node.data)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == status, done
    return done.stdout + done.stderr


def is_healthy(node):
    return subprocess.run([clusters.binary(), "status", "--data", node.data], capture_output=True).returncode == 0


@pytest.fixture
def five_nodes(tmp_path):
    """Five nodes that are not started yet. If they are started in order, their IDs are 1 to 5."""
    cluster = clusters.started_nodes(tmp_path, 5, "--partitions", "4")
    yield cluster
    cluster.kill()


def form(cluster, count):
    for node in cluster.nodes[:count]:
        node.start().wait_ready()
    create_table(cluster.client(), TABLE)
    wait_until(
        lambda: voters_everywhere(cluster) and is_healthy(cluster.nodes[0]), 60, "a healthy, fully replicated cluster"
    )


def test_table_created_on_two_nodes_has_replica_on_both(five_nodes):
    first, second = five_nodes.nodes[:2]
    for node in first, second:
        node.start().wait_ready()
    create_table(five_nodes.client(), TABLE)
    five_nodes.client().put_item(TableName=TABLE, Item=KEY)

    def is_copied():
        partitions = (first.status() or {}).get("partitions", [])
        lags = [[replica["lag"] for replica in partition["replicas"]] for partition in partitions if partition["table"]]
        return lags and all(partition_lags == [0, 0] for partition_lags in lags)

    wait_until(is_copied, 40, "a second replica")


def test_removing_two_of_five_nodes_under_load_loses_no_writes(five_nodes, monkeypatch):
    form(five_nodes, 5)
    all_nodes_by_one_name(five_nodes, monkeypatch)
    first = five_nodes.nodes[0]
    clients = [Client(five_nodes, f"client-{number}") for number in range(2)]
    for client in clients:
        client.start()
    wait_for_progress(clients)
    run(first, "nodes", "remove", 2, "--no-wait")
    assert "node 3 is removed" in run(first, "nodes", "remove", 3)
    for node in five_nodes.nodes[1:3]:
        assert node.process.wait(60) == 0, "a removed node must exit with 0 so that it is not restarted"
        assert "all events are sealed" in run(node, "audit", "verify")
    wait_for_progress(clients)
    end_without_loss(five_nodes, clients)

    five_nodes.nodes[4].kill()
    assert "no answer from node 5" in run(first, "nodes", "remove", 4, status=1)
    assert "two nodes are left" in run(first, "nodes", "remove", 5)
    assert "all data is on one node" in run(first, "nodes", "remove", 4)
    five_nodes.client().put_item(TableName=TABLE, Item=KEY)


def test_status_counts_the_replicas_of_a_dead_node(five_nodes):
    """A count of 0 would make the status claim that no data depends on the node."""
    form(five_nodes, 3)
    five_nodes.nodes[2].kill()
    dead_nodes = lambda: [node for node in five_nodes.nodes[0].status()["nodes"] if not node["alive"]]
    (dead,) = wait_until(dead_nodes, description="the node to be reported as dead")
    assert dead["replicas"] > 0


def test_recover_restores_cluster_from_single_surviving_node(five_nodes):
    form(five_nodes, 3)
    survivor = five_nodes.nodes[0]
    five_nodes.client().put_item(TableName=TABLE, Item=KEY)
    lags = lambda: [replica["lag"] for one in survivor.status()["partitions"] for replica in one["replicas"]]
    wait_until(lambda: set(lags()) == {0}, description="the item on all nodes")
    assert "nothing to recover" in run(survivor, "recover", "--lost", "2,3", status=1)
    five_nodes.kill()
    survivor.start()
    command = [clusters.binary(), "recover", "--data", survivor.data]
    plan = wait_until(
        lambda: subprocess.run(command, capture_output=True, text=True).stdout, description="a recovery plan"
    )
    assert "without nodes 2 and 3" in plan and f"table {TABLE}: " in plan and "--lost 2,3" in plan, plan
    assert "no answer from nodes 2 and 3" in run(survivor, "recover", "--lost", "2", status=1)

    assert "the cluster is recovered" in run(survivor, "recover", "--lost", "2,3")
    survivor.wait_ready()
    assert "without nodes 2 and 3" in run(survivor, "recover"), "the recovery must be recorded"
    returning = five_nodes.nodes[1].start()
    assert returning.process.wait(30) == 1 and "was removed" in returning.log.read_text()
    for node in five_nodes.nodes[3:]:
        node.start().wait_ready()
    wait_until(lambda: voters_everywhere(five_nodes) and is_healthy(survivor), 60, "three replicas again")
    survivor.stop()
    checked(survivor)
    assert five_nodes.client(node=3).get_item(TableName=TABLE, Key=KEY, ConsistentRead=True)["Item"] == KEY


@pytest.mark.slow
def test_table_with_five_replicas_and_its_index_survive_the_loss_of_any_two_nodes(five_nodes):
    form(five_nodes, 3)
    first, client = five_nodes.nodes[0], five_nodes.client(attempts_max=10)
    create_table(client, "vital", AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    assert "need five storage nodes" in run(first, "tables", "replicas", "vital", 5, status=1)
    for node in five_nodes.nodes[3:]:
        node.start().wait_ready()
    assert "3 or 5" in run(first, "tables", "replicas", "vital", 4, status=1)
    run(first, "tables", "replicas", "vital", 5)
    client.transact_write_items(TransactItems=[{"Put": {"TableName": "vital", "Item": item(0)}}])
    wait_until(lambda: "still to change" not in run(first, "tables", "replicas", "vital"), 120, "five replicas")
    run(first, "tables", "split", "vital")

    def is_complete():
        status = first.status() or {"partitions": []}
        needed = [one for one in status["partitions"] if one["table"].startswith(("vital", "stator:request-tokens"))]
        return {len(one["replicas"]) for one in needed} == {5} and is_healthy(first)

    wait_until(is_complete, 120, "five replicas of all partitions")
    assert "has five replicas" in run(first, "nodes", "remove", 5, status=1)
    for node in five_nodes.nodes[1:3]:
        node.kill()
    client.transact_write_items(TransactItems=[{"Put": {"TableName": "vital", "Item": item(n)}} for n in range(1, 20)])
    wait_until(lambda: items(client, "vital", IndexName="by-g") == [item(n) for n in range(20)], 60, "the index")
