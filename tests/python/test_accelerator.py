"""Reads over HTTP that are answered from memory: as new as was promised, on every node, also on one that stores nothing."""

import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import cluster as clusters
import pytest
from cluster import binary, wait_until
from conftest import NUMBERS, create_table


@pytest.fixture(scope="module")
def beside(tmp_path_factory):
    """Three nodes, of which the last one only answers reads from memory."""
    cluster = clusters.started_nodes(tmp_path_factory.mktemp("accelerator"), 3)
    cluster.nodes[-1].arguments[0] = "accelerator"
    yield clusters.start(cluster)
    cluster.kill()


def accelerate(cluster, table, *options):
    command = [binary(), "tables", "accelerate", table, *options, "--data", str(cluster.nodes[0].data)]
    return subprocess.run(command, capture_output=True, text=True, timeout=20)


@pytest.fixture
def table(beside):
    """An accelerated table, which all nodes know as such."""
    name = f"accelerated-{next(NUMBERS)}"
    create_table(beside.client(), name)
    assert accelerate(beside, name).returncode == 0
    listed = {"name": name, "promise": "fresh", "for_http": True}
    wait_until(lambda: all(listed in node.ask("tables", "list") for node in beside.nodes), what="an accelerated table")
    return name


def put(client, table, number, value):
    client.put_item(TableName=table, Item={"h": {"S": "a"}, "r": {"N": str(number)}, "v": {"N": str(value)}})


def get(client, table, number, **more):
    item = client.get_item(TableName=table, Key={"h": {"S": "a"}, "r": {"N": str(number)}}, **more).get("Item")
    return item and int(item["v"]["N"])


def query(client, table):
    asked = {"KeyConditionExpression": "h = :h", "ExpressionAttributeValues": {":h": {"S": "a"}}}
    return [int(item["v"]["N"]) for item in client.query(TableName=table, **asked)["Items"]]


def hits(cluster, kind):
    return cluster.metric(f'stator_accelerator_hits_total{{kind="{kind}"}}')


def warm(cluster, table, clients):
    """Reads until every node answers from memory."""
    for client, node in zip(clients, cluster.nodes):
        alone = clusters.Cluster([node], None, None)

        def is_hit():
            before = hits(alone, "item")
            get(client, table, 1)
            return hits(alone, "item") > before

        wait_until(is_hit, what="a read from memory")


def test_whoever_reads_after_a_write_sees_it_on_every_node(beside, table):
    clients = [beside.client(node=node) for node in range(3)]
    put(clients[0], table, 1, 0)
    warm(beside, table, clients)
    queried = hits(beside, "query")
    for value in range(1, 41):
        put(clients[value % 3], table, 1, value)
        assert [get(client, table, 1) for client in clients] == [value] * 3
        assert [query(client, table) for client in clients] == [[value]] * 3
        assert [query(client, table) for client in clients] == [[value]] * 3
    assert hits(beside, "query") > queried
    clients[1].delete_item(TableName=table, Key={"h": {"S": "a"}, "r": {"N": "1"}})
    assert [get(client, table, 1) for client in clients] == [None] * 3
    assert [query(client, table) for client in clients] == [[]] * 3


def test_items_of_a_transaction_are_seen_once_it_is_acknowledged(beside, table):
    clients = [beside.client(node=node) for node in range(3)]
    put(clients[0], table, 1, 0)
    warm(beside, table, clients)
    for value in range(1, 11):
        items = [{"h": {"S": "a"}, "r": {"N": str(number)}, "v": {"N": str(value)}} for number in (1, 2)]
        clients[value % 3].transact_write_items(
            TransactItems=[{"Put": {"TableName": table, "Item": item}} for item in items]
        )
        assert [(get(client, table, 1), get(client, table, 2)) for client in clients] == [(value, value)] * 3


def test_a_node_that_stores_nothing_gets_no_replicas_and_may_die(beside, table):
    clients = [beside.client(node=node) for node in range(3)]
    put(clients[0], table, 1, 0)
    warm(beside, table, clients)
    status, last = beside.nodes[0].status(), beside.nodes[-1].status()["node_id"]
    members = {member["node"] for partition in status["partitions"] for member in partition["replicas"]}
    assert len(members) == 2 and last not in members, status
    assert [node["id"] for node in status["nodes"] if node["accelerator"]] == [last]
    beside.nodes[-1].kill()
    try:
        for value in range(1, 6):
            put(clients[0], table, 1, value)
            assert [get(client, table, 1) for client in clients[:2]] == [value] * 2
    finally:
        beside.nodes[-1].start().wait_ready()


def test_what_cannot_be_accelerated_is_refused(beside):
    refused = accelerate(beside, "no-such-table")
    assert refused.returncode != 0 and "no-such-table" in refused.stderr, refused


def test_what_was_kept_under_a_looser_promise_is_not_used(beside, table):
    clients = [beside.client(node=node) for node in range(3)]
    for promise, before in (("dax", 1), ("bounded", 2), ("fresh", 3)):
        put(clients[0], table, 1, before)
        wait_until(lambda: [get(client, table, 1) for client in clients] == [before] * 3, what="the item everywhere")
        assert accelerate(beside, table, "--promise", promise).returncode == 0
        listed = {"name": table, "promise": promise, "for_http": True}
        wait_until(lambda: all(listed in node.ask("tables", "list") for node in beside.nodes), what="the promise")
        if promise == "dax":
            # Written past the nodes that have it.
            warm(beside, table, clients)
    put(clients[0], table, 1, 4)
    assert [get(client, table, 1) for client in clients] == [4] * 3


def test_a_consistent_read_asks_the_partition_where_memory_may_be_old(beside, table):
    clients = [beside.client(node=node) for node in range(3)]
    put(clients[0], table, 1, 1)
    assert accelerate(beside, table, "--promise", "dax").returncode == 0
    listed = {"name": table, "promise": "dax", "for_http": True}
    wait_until(lambda: all(listed in node.ask("tables", "list") for node in beside.nodes), what="the promise")
    warm(beside, table, clients)
    put(clients[0], table, 1, 2)
    assert [get(client, table, 1) for client in clients] == [2, 1, 1]
    assert [get(client, table, 1, ConsistentRead=True) for client in clients] == [2] * 3


def test_under_dax_a_node_sees_its_own_transactions_despite_concurrent_reads(beside, table):
    client, other, done = beside.client(), f"{table}-other", threading.Event()
    # With two tables the transaction has two phases, and a read can come between them.
    create_table(client, other)
    assert accelerate(beside, table, "--promise", "dax").returncode == 0
    listed = {"name": table, "promise": "dax", "for_http": True}
    wait_until(lambda: listed in beside.nodes[0].ask("tables", "list"), what="the promise")
    put(client, table, 1, 0)
    warm(beside, table, [client])

    def keep_reading(reader):
        while not done.is_set():
            get(reader, table, 1)

    with ThreadPoolExecutor() as pool:
        reading = pool.submit(keep_reading, beside.client())
        try:
            for value in range(1, 31):
                item = {"h": {"S": "a"}, "r": {"N": "1"}, "v": {"N": str(value)}}
                # The first item's partition decides the transaction, so the cached item is only prepared at first.
                puts = [{"Put": {"TableName": name, "Item": item}} for name in (other, table)]
                client.transact_write_items(TransactItems=puts)
                assert get(client, table, 1) == value
        finally:
            done.set()
        reading.result()


def test_partiql_reads_bypass_the_cache_and_its_writes_invalidate_items(beside, table):
    client = beside.client()
    assert accelerate(beside, table, "--promise", "dax").returncode == 0
    put(client, table, 1, 1)
    warm(beside, table, [client])
    where = "WHERE h = 'a' AND r = 1"
    select = {"Statement": f'SELECT v FROM "{table}" {where}'}

    def selected():
        single = client.execute_statement(**select)["Items"][0]
        batch = client.batch_execute_statement(Statements=[select])["Responses"][0]["Item"]
        return [int(item["v"]["N"]) for item in (single, batch)]

    wait_until(lambda: selected() == [1, 1], what="the item")
    client.execute_statement(Statement=f'UPDATE "{table}" SET v = 2 {where}')
    assert get(client, table, 1) == 2
    wait_until(lambda: selected() == [2, 2], what="the updated item")


def test_a_table_that_is_made_again_has_none_of_the_old_items(beside, table):
    client = beside.client()
    put(client, table, 1, 1)
    warm(beside, table, [client])
    client.delete_table(TableName=table)
    wait_until(lambda: table not in client.list_tables()["TableNames"], what="the end of the table")
    create_table(client, table)
    assert accelerate(beside, table).returncode == 0
    assert get(client, table, 1) is None


def test_an_item_that_expires_leaves_memory(beside, table):
    clients = [beside.client(node=node) for node in range(3)]
    put(clients[0], table, 1, int(time.time()) - 10)
    warm(beside, table, clients)
    clients[0].update_time_to_live(TableName=table, TimeToLiveSpecification={"Enabled": True, "AttributeName": "v"})
    wait_until(lambda: [get(client, table, 1) for client in clients] == [None] * 3, what="its end on all nodes")


@pytest.mark.parametrize("memory", ["0", "650"], ids=["no item", "one item"])
def test_answers_are_right_however_little_fits(tmp_path, memory):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1, "--accelerator-memory", memory))
    try:
        client = cluster.client()
        create_table(client, "small")
        assert accelerate(cluster, "small").returncode == 0
        for value in range(1, 10):
            for number in (1, 2):
                put(client, "small", number, value)
            assert [get(client, "small", number) for number in (1, 1, 2, 2)] == [value] * 4
            assert query(client, "small") == [value] * 2
    finally:
        cluster.kill()


def test_a_node_that_stores_nothing_says_why_it_ends_when_it_is_removed(beside):
    """The last test, as the node does not come back."""
    node = beside.nodes[-1]
    command = [binary(), "nodes", "remove", str(node.status()["node_id"]), "--data", str(beside.nodes[0].data)]
    node.kill()
    subprocess.run(command, check=True, capture_output=True, timeout=20)
    assert node.start().process.wait(30) != 0
    assert "was removed" in node.log.read_text().splitlines()[-1]
