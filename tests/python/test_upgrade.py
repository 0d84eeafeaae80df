"""A cluster is upgraded node by node under load: docs/design/formats.md.

The next release is this binary with `STATOR_FORMAT` one higher, which only a build with debug assertions accepts.
"""

import json
import random
import socket
import threading

import boto3
import pytest

import cluster as clusters
from cluster import wait_until
from conftest import create_table
from test_three_nodes import voters_everywhere

CLIENTS = 2
ALL_NODES = "all-nodes.test"
TABLE = "upgraded"


class Client(threading.Thread):
    """Sends requests in a loop until `ends` is set or a request fails."""

    def __init__(self, cluster, name):
        super().__init__(daemon=True)
        settings = cluster._settings(0, 3, 20, {}) | {"endpoint_url": f"http://{ALL_NODES}:8000"}
        self.client = boto3.client("dynamodb", **settings)
        self.prefix, self.acknowledged, self.failure = name, [], None
        self.ends = threading.Event()

    def run(self):
        try:
            while not self.ends.is_set():
                self.work({"N": str(len(self.acknowledged))})
        except Exception as error:
            self.failure = error

    def work(self, number):
        """Puts, updates and reads one item, then writes two more in a transaction and queries one of them."""
        names = [f"{self.prefix}-{name}" for name in ("single", "left", "right")]
        single, left, right = ({"h": {"S": name}, "r": number} for name in names)
        self.client.put_item(TableName=TABLE, Item=single)
        change = {"UpdateExpression": "SET n = :n", "ExpressionAttributeValues": {":n": number}}
        self.client.update_item(TableName=TABLE, Key=single, **change)
        got = self.client.get_item(TableName=TABLE, Key=single, ConsistentRead=True)
        assert got["Item"] == single | {"n": number}
        puts = [{"Put": {"TableName": TABLE, "Item": item}} for item in (left, right)]
        self.client.transact_write_items(TransactItems=puts)
        right_query = {"KeyConditionExpression": "h = :h", "ExpressionAttributeValues": {":h": right["h"]}}
        found = self.client.query(TableName=TABLE, ConsistentRead=True, ScanIndexForward=False, Limit=1, **right_query)
        assert found["Items"] == [right]
        self.acknowledged.append([single | {"n": number}, left, right])


def wait_for_progress(clients):
    """Waits until every client has made more progress, and asserts that none has failed."""
    before = [len(client.acknowledged) for client in clients]

    def have_progressed():
        failures = [client.failure for client in clients if client.failure]
        assert not failures, failures
        return all(len(client.acknowledged) > count + 5 for client, count in zip(clients, before))

    wait_until(have_progressed, description="progress of all clients")


def end_without_loss(cluster, clients):
    """Stops the clients, and asserts that no request failed and that every acknowledged write is stored."""
    for client in clients:
        client.ends.set()
    for client in clients:
        client.join(30)
        assert (client.is_alive(), client.failure) == (False, None)
    pages = cluster.client().get_paginator("scan").paginate(TableName=TABLE, ConsistentRead=True)
    stored = {json.dumps(item, sort_keys=True) for page in pages for item in page["Items"]}
    written = [item for client in clients for items in client.acknowledged for item in items]
    assert [item for item in written if json.dumps(item, sort_keys=True) not in stored] == []


def all_nodes_by_one_name(cluster, monkeypatch):
    """Makes the host name ALL_NODES resolve to all nodes, like round-robin DNS."""
    addresses = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", node.port)) for node in cluster.nodes]
    system = socket.getaddrinfo

    def look_up(host, *more, **named):
        return random.sample(addresses, len(addresses)) if host == ALL_NODES else system(host, *more, **named)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)


@pytest.fixture
def old_cluster(tmp_path, monkeypatch):
    cluster = clusters.started_nodes(tmp_path, 3)
    all_nodes_by_one_name(cluster, monkeypatch)
    yield clusters.start(cluster)
    cluster.kill()


def test_rolling_upgrade_under_load_loses_no_writes_and_raises_the_format_after_the_last_node(old_cluster):
    nodes = old_cluster.nodes

    def formats():
        return {wait_until(node.status, description="the node's status")["format"] for node in nodes}

    (old,) = formats()
    create_table(old_cluster.client(), TABLE)
    wait_until(lambda: voters_everywhere(old_cluster), description="three voters of every partition")
    clients = [Client(old_cluster, f"client-{number}") for number in range(CLIENTS)]
    for client in clients:
        client.start()
    for node in nodes:
        wait_for_progress(clients)
        assert formats() == {old}
        node.stop()
        wait_for_progress(clients)
        node.variables["STATOR_FORMAT"] = str(old + 1)
        node.start().wait_ready()
    wait_until(lambda: formats() == {old + 1}, description="the new format")
    wait_for_progress(clients)
    end_without_loss(old_cluster, clients)

    node = nodes[-1]
    node.stop()
    node.variables["STATOR_FORMAT"] = str(old)
    assert node.start().process.wait(60) == 1
    assert f"only supports up to {old}: upgrade stator on this node" in node.log.read_text()
    node.variables["STATOR_FORMAT"] = str(old + 1)
    node.start().wait_ready()
