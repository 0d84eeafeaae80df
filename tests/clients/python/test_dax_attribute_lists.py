"""Tests the attribute list size limit and `stator tables clear-attribute-lists` with AWS's DAX client for Python."""

import subprocess

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
import dax_clients
from test_dax_faults import TABLE, make_table


@pytest.fixture
def nodes(tmp_path):
    """A dedicated cluster, because clearing the lists breaks the clients of other tests.

    It has one node, because the client caches list IDs per node and picks a node at random.
    """
    nodes = clusters.start(clusters.accelerated(clusters.started_nodes(tmp_path, 1)))
    yield nodes
    nodes.kill()


def clear(nodes):
    command = [clusters.binary(), "tables", "clear-attribute-lists", "--data", nodes.nodes[0].data]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, timeout=60).stdout


def test_dax_attribute_name_lists_are_limited_in_size_and_can_be_cleared_safely(nodes):
    make_table(nodes.client())
    key = {"id": {"S": "a"}}
    item = key | {"title": {"S": "kept"}}
    assert "no attribute lists" in clear(nodes)
    with dax_clients.imported("2.1.0") as amazondax:
        with amazondax.AmazonDaxClient(**dax_clients.settings(nodes)) as dax:
            with pytest.raises(ClientError, match="the accelerator allows 65536"):
                dax.put_item(TableName=TABLE, Item=key | {letter * 40_000: {"NULL": True} for letter in "ab"})
            dax.put_item(TableName=TABLE, Item=item)
            assert "Restart all DAX clients" in clear(nodes)
            with pytest.raises(ClientError, match="restart this client"):
                dax.put_item(TableName=TABLE, Item=item)
        with amazondax.AmazonDaxClient(**dax_clients.settings(nodes)) as restarted:
            assert restarted.get_item(TableName=TABLE, Key=key, ConsistentRead=True)["Item"] == item
            restarted.put_item(TableName=TABLE, Item=item)
