"""Three nodes act as one database, and lose no data when one or all of them are killed."""

import threading
import time

import pytest
from botocore.exceptions import BotoCoreError, ClientError

import cluster as clusters
from conftest import create_table

WRITERS = 4
LONGEST_GAP_SECONDS_MAX = 15


@pytest.fixture(scope="module")
def own_three_nodes(tmp_path_factory):
    """A separate cluster whose nodes the tests may kill."""
    cluster = clusters.start(clusters.three_nodes(tmp_path_factory.mktemp("broken-nodes")))
    yield cluster
    cluster.kill()


def voters_everywhere(cluster, node=0):
    """Whether every partition has its three voters and a leader."""
    status = cluster.nodes[node].status()
    return bool(status and status["partitions"]) and all(
        partition["leader"] and sum(replica["role"] in ("leader", "voter") for replica in partition["replicas"]) == 3
        for partition in status["partitions"]
    )


def test_write_on_one_node_is_readable_on_the_others(three_nodes, table_name):
    clients = [three_nodes.client(node=node) for node in range(3)]
    create_table(clients[0], table_name)
    for number in range(30):
        key = {"h": {"S": f"h{number}"}, "r": {"N": "0"}}
        clients[number % 3].put_item(TableName=table_name, Item=key | {"n": {"N": str(number)}})
        reply = clients[(number + 1) % 3].get_item(TableName=table_name, Key=key, ConsistentRead=True)
        assert reply["Item"]["n"] == {"N": str(number)}
    counted = clients[2].scan(TableName=table_name, ConsistentRead=True, Select="COUNT")
    assert counted["Count"] == 30
    clients[1].delete_table(TableName=table_name)


def test_contributor_insights_include_requests_from_all_nodes(three_nodes, table_name):
    client = three_nodes.client()
    create_table(client, table_name)
    assert three_nodes.nodes[1].ask("insights", table_name) is None, "insights are not enabled yet"
    client.update_contributor_insights(TableName=table_name, ContributorInsightsAction="ENABLE")
    keys = [{"h": {"S": f"h{number}"}, "r": {"N": "0"}} for number in range(8)]

    def are_all_counted():
        """A replica starts counting only after its node learns that insights are enabled."""
        for key in keys:
            client.put_item(TableName=table_name, Item=key)
        insights = three_nodes.nodes[1].ask("insights", table_name, "--top", "100")
        assert insights["unresponsive_nodes"] == []
        items = {item["key"]["h"]["S"]: item["requests"] for item in insights["accessed_items"]}
        return items if len(items) == len(keys) else None

    before = clusters.wait_until(are_all_counted, description="counts of all keys")
    gets = max(before.values()) - before["h3"] + 5
    for _ in range(gets):
        three_nodes.client(node=2).get_item(TableName=table_name, Key=keys[3], ConsistentRead=True)
    # Every node reports the same counts, whichever partitions it leads.
    for node in three_nodes.nodes:
        insights = node.ask("insights", table_name, "--top", "1")
        (hottest,) = insights["accessed_items"]
        assert (hottest["key"], hottest["requests"]) == (keys[3], before["h3"] + gets)
        assert insights["accessed_partition_keys"][0]["key"] == {"h": {"S": "h3"}}
    client.delete_table(TableName=table_name)


def test_contributor_insights_of_an_index_count_requests_by_index_key(three_nodes, table_name):
    client = three_nodes.client()
    names = {"c": "S", "y": "N", "g": "S"}
    by_all = {
        "IndexName": "by-all",
        "KeySchema": [
            {"AttributeName": name, "KeyType": kind} for name, kind in (("c", "HASH"), ("y", "HASH"), ("g", "RANGE"))
        ],
        "Projection": {"ProjectionType": "KEYS_ONLY"},
    }
    defined = {"h": "S", "r": "N", "l": "S"} | names
    create_table(
        client,
        table_name,
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": kind} for name, kind in defined.items()],
        GlobalSecondaryIndexes=[by_all],
    )
    client.update_contributor_insights(TableName=table_name, IndexName="by-all", ContributorInsightsAction="ENABLE")
    assert three_nodes.nodes[1].ask("insights", table_name) is None, "insights are enabled only for the index"
    hot = {"c": {"S": "Rome"}, "y": {"N": "1999"}}

    def insights(node=1):
        return three_nodes.nodes[node].ask("insights", table_name, "--index", "by-all", "--top", "100")

    def count(section, key):
        return next((one["requests"] for one in insights()[section] if one["key"] == key), 0)

    def are_writes_counted():
        """A node starts counting once it learns of the setting. Each put deletes one index entry and adds one."""
        before = count("accessed_partition_keys", hot)
        for number in range(8):
            last = {"g": {"S": str(time.monotonic_ns())}}
            client.put_item(TableName=table_name, Item={"h": {"S": f"h{number}"}, "r": {"N": "0"}} | hot | last)
        return count("accessed_partition_keys", hot) == before + 16 and count("accessed_items", hot | last) == 1

    def are_queries_counted():
        before = count("accessed_partition_keys", hot)
        for node in range(3):
            three_nodes.client(node=node).query(
                TableName=table_name,
                IndexName="by-all",
                KeyConditionExpression="c = :c AND y = :y",
                ExpressionAttributeValues={":c": hot["c"], ":y": hot["y"]},
            )
        return count("accessed_partition_keys", hot) == before + 3

    clusters.wait_until(are_writes_counted, description="counts of writes")
    clusters.wait_until(are_queries_counted, description="counts of queries")
    assert insights(0)["accessed_partition_keys"] == insights(2)["accessed_partition_keys"]
    client.delete_table(TableName=table_name)


class Writer(threading.Thread):
    """Writes items sequentially, switches to another node after an error, and records the acknowledged writes."""

    def __init__(self, cluster, table, name, nodes):
        super().__init__(daemon=True)
        self.clients = [cluster.client(node=node, attempts_max=1, seconds_max=10) for node in nodes]
        self.table, self.prefix = table, name
        self.acknowledged, self.times, self.failures = [], [], []
        self.ends = threading.Event()

    def run(self):
        turn = number = 0
        while not self.ends.is_set():
            name = f"{self.prefix}-{number}"
            try:
                client = self.clients[turn % len(self.clients)]
                client.put_item(TableName=self.table, Item={"h": {"S": name}, "r": {"N": "0"}})
            except (ClientError, BotoCoreError) as error:
                # The write may or may not have been applied, so the tests do not check this item.
                self.failures.append(error)
                turn += 1
                time.sleep(0.02)
            else:
                self.acknowledged.append(name)
                self.times.append(time.monotonic())
            number += 1

    def end(self):
        self.ends.set()
        self.join(30)
        assert not self.is_alive()


def items(client, table):
    pages = client.get_paginator("scan").paginate(TableName=table, ConsistentRead=True, ProjectionExpression="h")
    return {item["h"]["S"] for page in pages for item in page["Items"]}


def test_killing_one_node_loses_no_writes_and_keeps_cluster_available(own_three_nodes):
    cluster = own_three_nodes
    table = "survivors"
    create_table(cluster.client(), table)
    clusters.wait_until(lambda: voters_everywhere(cluster), description="three voters of every partition")
    status = cluster.nodes[0].status()
    # Kill the node that leads the most partitions, for the largest impact. Node 0 stays up to report the status.
    leaders = {node["client_address"]: node["leaders"] for node in status["nodes"]}
    victim = max((1, 2), key=lambda number: leaders[f"127.0.0.1:{cluster.nodes[number].port}"])
    writers = [Writer(cluster, table, f"w{number}", range(3)) for number in range(WRITERS)]
    for writer in writers:
        writer.start()
    clusters.wait_until(lambda: all(len(writer.acknowledged) > 20 for writer in writers), description="writes")
    cluster.nodes[victim].kill()
    killed_at = time.monotonic()
    before = [len(writer.acknowledged) for writer in writers]

    def writes_continue():
        return all(len(writer.acknowledged) > count + 20 for writer, count in zip(writers, before))

    clusters.wait_until(writes_continue, description="writes after a node was killed")
    for writer in writers:
        writer.end()
    times = sorted(timestamp for writer in writers for timestamp in writer.times if timestamp > killed_at)
    assert times[0] - killed_at < LONGEST_GAP_SECONDS_MAX
    acknowledged = {name for writer in writers for name in writer.acknowledged}
    survivor = next(number for number in range(3) if number != victim)
    assert acknowledged - items(cluster.client(node=survivor), table) == set()

    cluster.nodes[victim].start().wait_ready()
    assert acknowledged - items(cluster.client(node=victim), table) == set()


def test_stopped_node_shuts_down_cleanly_and_restarts(own_three_nodes):
    node = own_three_nodes.nodes[2]
    node.stop()
    own_three_nodes.client(attempts_max=10).list_tables()
    node.start().wait_ready()


def test_all_items_survive_killing_all_nodes(tmp_path):
    cluster = clusters.start(clusters.three_nodes(tmp_path))
    try:
        table = "restarted"
        create_table(cluster.client(), table)
        client = cluster.client(node=1)
        for number in range(50):
            client.put_item(TableName=table, Item={"h": {"S": f"h{number}"}, "r": {"N": "0"}})
        clusters.wait_until(lambda: voters_everywhere(cluster), description="three voters of every partition")
        cluster.kill()
        clusters.start(cluster)
        client = cluster.client(node=2, attempts_max=10)
        assert items(client, table) == {f"h{number}" for number in range(50)}
        client.put_item(TableName=table, Item={"h": {"S": "after"}, "r": {"N": "0"}})
        assert len(items(cluster.client(), table)) == 51
    finally:
        cluster.kill()


def test_join_on_the_same_port_requires_a_secret_only_from_another_host(tmp_path, monkeypatch):
    cluster = clusters.started_nodes(tmp_path, 2)
    first, second = cluster.nodes
    port = first.arguments[first.arguments.index("--peer-listen") + 1].rpartition(":")[2]
    second.arguments[second.arguments.index("--peer-listen") + 1] = f"127.0.0.2:{port}"
    try:
        first.start().wait_ready()
        with monkeypatch.context() as other_host:
            # Local nodes find each other through the temporary folder, which hosts do not share.
            other_host.setenv("TMPDIR", str(tmp_path))
            assert second.start().process.wait(50) == 2 and "--join-secret-file" in second.log.read_text()
        second.start().wait_ready()
    finally:
        cluster.kill()
