"""Route hints, and the client that routes by partition. See docs/design/routing.md."""

import os
import subprocess

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from conftest import create_table
from iam import allow, create_user
from test_backup_commands import stator
from test_three_nodes import voters_everywhere

HEADER = "x-stator-route"
KEY = {"h": {"S": "a"}, "r": {"N": "0"}}
# The number of requests over which the share of forwarded ones is measured.
WINDOW_REQUESTS = 200


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A separate cluster, because the last test kills a node."""
    cluster = clusters.start(clusters.three_nodes(tmp_path_factory.mktemp("routing"), "--balance", "off"))
    yield cluster
    cluster.kill()


def opted_in(client):
    client.meta.events.register("before-send", lambda request, **_: request.headers.update({HEADER: "1"}))
    return client


def call(operation, **arguments):
    """Returns the reply's error code and route hint. Each is None if the reply has none."""
    try:
        reply = operation(**arguments)
    except ClientError as error:
        reply = error.response
    return reply.get("Error", {}).get("Code"), reply["ResponseMetadata"]["HTTPHeaders"].get(HEADER)


def test_hint_names_the_leader_only_to_authorized_callers_that_opt_in(cluster, table_name):
    create_table(cluster.client(), table_name)
    wait_until(lambda: voters_everywhere(cluster), description="three voters and a leader in every partition")
    user = create_user(cluster, allow(["dynamodb:PutItem", "dynamodb:Query"]))
    clients = [opted_in(user.client("dynamodb", node)) for node in range(3)]

    def agreed_hint():
        """Returns the leader's index and the hint, if the two other nodes name it and it sends no hint itself."""
        errors, hints = zip(*(call(client.put_item, TableName=table_name, Item=KEY) for client in clients))
        if any(errors) or hints.count(None) != 1 or len(set(hints)) != 2:
            return None
        return hints.index(None), next(filter(None, hints))

    leader, hint = wait_until(agreed_hint, description="the same hint from both followers")
    fields = dict(field.split("=") for field in hint.split("; "))
    nodes = fields["nodes"].split(",")
    assert (fields["key"], len(nodes), nodes[0]) == ("h", 3, f"127.0.0.1:{cluster.nodes[leader].port}")

    follower = clients[leader - 1]
    failing = {"TableName": table_name, "Item": KEY, "ConditionExpression": "attribute_not_exists(h)"}
    assert call(follower.put_item, **failing) == ("ConditionalCheckFailedException", hint)
    query = {"KeyConditionExpression": "h = :h", "ExpressionAttributeValues": {":h": KEY["h"]}}
    assert call(follower.query, TableName=table_name, ConsistentRead=True, **query) == (None, hint)
    assert call(follower.query, TableName=table_name, **query) == (None, None)
    assert call(follower.delete_item, TableName=table_name, Key=KEY) == ("AccessDeniedException", None)
    assert call(cluster.client(node=leader - 1).put_item, TableName=table_name, Item=KEY) == (None, None)


def counters(nodes):
    """Returns the numbers of puts, of failed requests and of forwarded commands, summed over the nodes."""
    lines = [line for node in nodes for line in node.metrics().splitlines()]
    names = (
        'stator_gateway_requests_total{operation="PutItem"',
        "stator_gateway_errors_total",
        "stator_cluster_commands_forwarded_total",
    )
    return [sum(float(line.split()[-1]) for line in lines if line.startswith(name)) for name in names]


def wait_for_direct_puts(nodes):
    """Waits for a window in which all puts succeed and almost nothing is forwarded.

    Round-robin would forward at least half of the puts. The margin is for the commands of background jobs.
    """

    def is_next_window_direct():
        before = counters(nodes)
        wait_until(lambda: counters(nodes)[0] >= before[0] + WINDOW_REQUESTS, 60, "more puts")
        puts, errors, forwarded = (now - then for now, then in zip(counters(nodes), before, strict=True))
        return errors == 0 and forwarded <= puts / 20

    wait_until(is_next_window_direct, 60, "puts that are not forwarded")


def test_routed_puts_are_not_forwarded_even_after_a_split_and_the_death_of_a_leader(cluster):
    first = cluster.nodes[0]
    command = [clusters.binary(), "bench", "--route-by-partition", "--endpoints", first.endpoint, "--workloads", "put"]
    command += ["--table-prefix", "routed", "--items", "500", "--item-bytes", "64", "--connections", "4"]
    command += ["--rate", "400", "--duration", "10m"]
    key = {"AWS_ACCESS_KEY_ID": cluster.access_key, "AWS_SECRET_ACCESS_KEY": cluster.secret_key}
    bench = subprocess.Popen(command, env=os.environ | key | {"AWS_SESSION_TOKEN": ""})
    try:
        wait_for_direct_puts(cluster.nodes)

        stator(first, "tables", "split", "routed-items", "--count", 6)
        wait_for_direct_puts(cluster.nodes)

        wait_until(lambda: voters_everywhere(cluster), description="three voters and a leader in every partition")
        # A node that still receives puts leads a partition.
        before = {node: counters([node])[0] for node in cluster.nodes}
        wait_for_direct_puts(cluster.nodes)
        leader = max(cluster.nodes, key=lambda node: counters([node])[0] - before[node])
        leader.kill()
        wait_for_direct_puts([node for node in cluster.nodes if node is not leader])
    finally:
        bench.kill()
        bench.wait()
