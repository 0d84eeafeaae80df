"""Fixtures: a cluster of one node, a cluster of three, and tables that no other test uses."""

import itertools

import pytest

import cluster as clusters
import oidc
import web
from cluster import wait_until
from s3 import S3, Proxy

pytest_plugins = ["node_fixtures"]

NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def client(cluster):
    # Use the last node, which forwards requests for the partitions that it does not lead.
    return cluster.client(node=-1)


@pytest.fixture(scope="session")
def s3(tmp_path_factory):
    server = S3(tmp_path_factory.mktemp("s3"))
    try:
        server.wait_ready()
        yield server
    finally:
        server.kill()


@pytest.fixture(scope="module")
def s3_proxy(s3):
    """The S3 endpoint for the nodes of one test file."""
    proxy = Proxy(s3)
    yield proxy
    proxy.close()


@pytest.fixture(scope="session")
def oidc_server(tmp_path_factory):
    server = oidc.Server(tmp_path_factory.mktemp("oidc-server"))
    yield server
    server.close()


@pytest.fixture(scope="session")
def web_node(tmp_path_factory, oidc_server):
    """A node for tests of APIs. It enforces policies, may call servers on 127.0.0.1, and trusts `oidc_server`."""
    flags = ["--web-upstream-hosts", "127.0.0.1", "--oidc-ca-file", str(oidc_server.ca_file)]
    nodes = clusters.start(clusters.with_web(clusters.started_nodes(tmp_path_factory.mktemp("web"), 1, *flags)))
    yield nodes
    nodes.kill()


@pytest.fixture(scope="session")
def web_function(web_node):
    """`web.ECHO` on `web_node`. Every API may invoke it."""
    return web.Function(web_node)


@pytest.fixture
def table_name():
    return f"table-{next(NUMBERS)}"


@pytest.fixture(scope="module")
def shared_table(cluster, client):
    """A table with a local index, shared by the tests of one file. Each test uses its own partition keys."""
    name = f"shared-{next(NUMBERS)}"
    create_table(client, name)
    yield name
    drop_table(client, name)


@pytest.fixture
def table(client, table_name):
    """A table for a single test."""
    create_table(client, table_name)
    yield table_name
    client.delete_table(TableName=table_name)


@pytest.fixture
def hash_value(request):
    """A partition key that no other test uses."""
    return {"S": f"{request.node.name}-{next(NUMBERS)}"}


@pytest.fixture
def key(hash_value):
    """The key of this test's item in the shared table."""
    return {"h": hash_value, "r": {"N": "1"}}


@pytest.fixture
def stored(client, shared_table, key):
    """A function that reads the item under `key` and returns it without its key attributes."""

    def stored():
        item = client.get_item(TableName=shared_table, Key=key, ConsistentRead=True).get("Item")
        return item and {name: value for name, value in item.items() if name not in key}

    return stored


def drop_table(client, name):
    """Deletes a table. If a test or auto scaling is updating it, waits for the update to finish."""

    def try_delete():
        try:
            return client.delete_table(TableName=name)
        except client.exceptions.ResourceInUseException:
            return None

    wait_until(try_delete, description=f"the deletion of {name}")


def create_table(client, name, **more):
    """Creates a table with the keys `h` (string) and `r` (number), and a local index on `l` (string) projecting ALL."""
    arguments = {
        "TableName": name,
        "KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}],
        "AttributeDefinitions": [
            {"AttributeName": "h", "AttributeType": "S"},
            {"AttributeName": "r", "AttributeType": "N"},
            {"AttributeName": "l", "AttributeType": "S"},
        ],
        "LocalSecondaryIndexes": [
            {
                "IndexName": "by-l",
                "KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}, {"AttributeName": "l", "KeyType": "RANGE"}],
                "Projection": {"ProjectionType": "ALL"},
            }
        ],
        "BillingMode": "PAY_PER_REQUEST",
    }
    reply = client.create_table(**(arguments | more))
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    return reply["TableDescription"]
