"""The web console's admin calls on the client port: proto/stator/console.proto and docs/operations/security.md."""

import json
import struct
import urllib.error
import urllib.request

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

import cluster as clusters
from cluster import REGION, ROOT_KEY, ROOT_SECRET, wait_until
from conftest import create_table, drop_table
from protobuf_wire import decode, encode, frame
from test_audit import events, last
from test_functions import lambda_client
from test_status import create_function, deny, new_key

ROOT = {"AWS_ACCESS_KEY_ID": ROOT_KEY, "AWS_SECRET_ACCESS_KEY": ROOT_SECRET}
CHANGES = ["AccelerateTable", "SplitTable", "MergeTable"]
POLLED = [
    "DescribeCluster",
    "DescribeTableBackups",
    "DescribeTableRestore",
    "GetHeatMap",
    "GetMetrics",
    "ListMappingLags",
    "ListRegions",
]
DENIED = "AccessDeniedException"


class Refused(Exception):
    """An error response. Its text has the error's type and message."""


def call_all(node, name, fields=None, key=ROOT):
    """Makes an admin call, unsigned if `key` is None, and returns all messages of the reply."""
    body = frame(encode(fields or {}))
    headers = {"X-Amz-Target": f"StatorAdmin.{name}", "Content-Type": "application/octet-stream"}
    request = AWSRequest("POST", node.endpoint, headers, body)
    if key:
        credentials = Credentials(key["AWS_ACCESS_KEY_ID"], key["AWS_SECRET_ACCESS_KEY"])
        SigV4Auth(credentials, "dynamodb", REGION).add_auth(request)
    try:
        with urllib.request.urlopen(urllib.request.Request(request.url, body, dict(request.headers)), timeout=30) as ok:
            data, messages = ok.read(), []
    except urllib.error.HTTPError as error:
        raise Refused(json.loads(error.read())) from None
    while data:
        end = 5 + struct.unpack_from(">BI", data)[1]
        messages.append(decode(data[5:end]))
        data = data[end:]
    return messages


def call(node, name, fields=None, key=ROOT):
    (reply,) = call_all(node, name, fields, key)
    return reply


def page(node, table, offset=0, limit=200, key=ROOT):
    """Returns the number of partitions that DescribeCluster selects, their first tokens and the tables' names."""
    reply = call(node, "DescribeCluster", {1: table, 3: offset, 4: limit}, key)
    status = decode(reply[2][0])
    tokens = [sum(decode(partition)[4]) for partition in status[11]]
    return sum(reply[3]), tokens, [decode(one)[2][0].decode() for one in status[10]]


def wait_for_partitions(node, table, count):
    wait_until(lambda: page(node, table)[0] == count, description=f"{count} partitions of {table}")


def accelerator_settings(node, key=ROOT):
    return {decode(one)[1][0].decode(): decode(one) for one in call(node, "ListTables", key=key)[1]}


@pytest.fixture(scope="module")
def single(tmp_path_factory):
    """One node that verifies signatures. Tables have four partitions."""
    folder = tmp_path_factory.mktemp("console-calls")
    cluster = clusters.start(clusters.started_nodes(folder, 1, "--partitions", "4", "--archive-interval", "1s"))
    create_table(cluster.client(), "orders")
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def node(single):
    return single.nodes[0]


@pytest.fixture(scope="module")
def user(node):
    return new_key(node)


def deny_on_orders(cluster, key, action):
    client = cluster.client()
    deny(client, client.describe_table(TableName="orders")["Table"]["TableArn"], key, f"dynamodb:{action}")


def test_unsigned_calls_are_refused(node):
    for name in [*CHANGES, *POLLED, "ListConflicts", "ListTables"]:
        with pytest.raises(Refused, match="MissingAuthenticationToken"):
            call(node, name, key=None)


def test_changes_are_refused_without_the_root_key(node, user):
    for name in CHANGES:
        with pytest.raises(Refused, match=f"{DENIED}.*allows the stator:{name} action"):
            call(node, name, {1: "orders"}, user)
        assert last(node, name, errorCode=DENIED)["requestParameters"]["tableName"] == "orders"


def test_describe_cluster_returns_the_verdict_and_pages_of_partitions(node):
    wait_for_partitions(node, "orders", 4)
    _, tokens, tables = page(node, "orders")
    assert (len(tokens), tokens, tables) == (4, sorted(tokens), ["orders"])
    assert page(node, "orders", offset=1, limit=2) == (4, tokens[1:3], ["orders"])
    assert page(node, "missing") == (0, [], [])
    wait_until(lambda: decode(call(node, "DescribeCluster")[1][0])[1] == [1], description="a healthy cluster")


def test_lists_omit_a_table_whose_policy_denies_describe_table(single, node, user):
    wait_for_partitions(node, "orders", 4)
    deny_on_orders(single, user, "DescribeTable")
    assert (page(node, "orders")[2], page(node, "orders", key=user)[2]) == (["orders"], [])
    assert "orders" in accelerator_settings(node)
    assert "orders" not in accelerator_settings(node, user)


@pytest.mark.parametrize(
    ("name", "action"),
    [
        ("DescribeTableBackups", "DescribeContinuousBackups"),
        ("DescribeTableRestore", "DescribeTable"),
        ("GetHeatMap", "DescribeTable"),
        ("ListConflicts", "Scan"),
    ],
)
def test_call_about_a_table_is_refused_and_audited_if_its_policy_denies_the_action(single, node, user, name, action):
    deny_on_orders(single, user, action)
    with pytest.raises(Refused, match=f"{DENIED}.*dynamodb:{action} "):
        call(node, name, {1: "orders"}, user)
    assert last(node, name, errorCode=DENIED)["requestParameters"] == {"tableName": "orders"}


def test_polled_reads_are_allowed_for_any_key_and_not_audited_but_list_conflicts_is(single, node, user):
    deny_on_orders(single, user, "PutItem")
    for name in POLLED:
        call(node, name, {} if name == "GetMetrics" else {1: "orders"}, user)
    with pytest.raises(Refused, match="no replica in another region"):
        call(node, "ListConflicts", {1: "orders"}, user)
    last(node, "ListConflicts", errorCode="ValidationException")
    assert [event for event in events(node) if event["eventName"] in POLLED and "errorCode" not in event] == []


def test_root_key_accelerates_splits_and_merges_a_table(single, node, table_name):
    create_table(single.client(), table_name)
    call(node, "AccelerateTable", {1: table_name, 3: 1})
    assert accelerator_settings(node)[table_name][3] == [1]
    for name, count in [("MergeTable", 3), ("SplitTable", 4)]:
        # The merge may still be ending when its result becomes visible.
        def start(name=name):
            try:
                return call_all(node, name, {1: table_name})
            except Refused as refusal:
                assert "still running" in str(refusal)
                return None

        final = wait_until(start, description=f"the start of {name}")[-1]
        assert final[2] == [1] or final[1] == [f"table {table_name} has {count} partitions".encode()]
        wait_for_partitions(node, table_name, count)
    with pytest.raises(Refused, match="ResourceNotFoundException"):
        call(node, "SplitTable", {1: "missing"})


def test_describe_table_backups_returns_the_window_once_recovery_is_enabled(single, node):
    reply = call(node, "DescribeTableBackups", {1: "orders"})
    assert (reply[1], reply[2], reply[3]) == ([1], [], [])
    enabled = {"PointInTimeRecoveryEnabled": True}
    single.client().update_continuous_backups(TableName="orders", PointInTimeRecoverySpecification=enabled)
    (window,) = wait_until(lambda: call(node, "DescribeTableBackups", {1: "orders"})[2], description="a window")
    assert decode(window)[2] == [35]
    assert call(node, "DescribeTableRestore", {1: "orders"})[1] == []
    for name in ("DescribeTableBackups", "DescribeTableRestore"):
        with pytest.raises(Refused, match="ResourceNotFoundException"):
            call(node, name, {1: "missing"})


@pytest.mark.slow
def test_every_node_reports_the_lag_of_a_mapping_whose_function_fails(three_nodes, table_name):
    client, functions = three_nodes.client(), lambda_client(three_nodes)
    stream = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    arn = create_table(client, table_name, StreamSpecification=stream)["LatestStreamArn"]
    create_function(three_nodes, table_name, "def handle(event, context):\n    raise ValueError\n")
    settings = {"FunctionName": table_name, "EventSourceArn": arn, "StartingPosition": "TRIM_HORIZON"}
    mapping = functions.create_event_source_mapping(**settings)["UUID"]

    def lag_ms(node):
        entries = map(decode, call(node, "ListMappingLags", {1: table_name})[1])
        return {entry[1][0].decode(): sum(entry[2]) for entry in entries}.get(mapping)

    try:
        wait_until(lambda: lag_ms(three_nodes.nodes[0]) == 0, description="a mapping without lag")
        client.put_item(TableName=table_name, Item={"h": {"S": "a"}, "r": {"N": "1"}})
        wait_until(lambda: all(map(lag_ms, three_nodes.nodes)), description="a lag on every node")
    finally:
        functions.delete_event_source_mapping(UUID=mapping)
        functions.delete_function(FunctionName=table_name)
        drop_table(client, table_name)


@pytest.mark.slow
def test_starting_node_without_majority_refuses_describe_cluster_with_the_reason(tmp_path):
    cluster = clusters.start(clusters.three_nodes(tmp_path))
    try:
        wait_until(lambda: (cluster.nodes[0].status() or {}).get("health") == "healthy", description="three voters")
        cluster.kill()
        node = cluster.nodes[0].start()

        def refusal():
            try:
                call(node, "DescribeCluster")
            except (Refused, OSError) as error:
                return str(error)
            return ""

        wait_until(lambda: "the node is starting and has found no majority" in refusal(), description="the reason")
    finally:
        cluster.kill()
