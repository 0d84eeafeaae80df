"""What a function reaches: the destinations of its `VpcConfig`, and Stator under AWS's host names."""

import base64
import os
import socket
import struct
import threading
import urllib.parse

import boto3
import pytest

import cluster as clusters
from cluster import REGION, free_ports, wait_until
from execution_role import ROLE
from iam import allow, create_user, denied, deny, unique
from namespaces import HAS_NAMESPACES
from refusals import refused
from test_iam_every_operation import SERVICES
from test_sandbox_https import invoke
from web import Function, Upstream

pytestmark = pytest.mark.skipif(not HAS_NAMESPACES, reason="the machine forbids namespaces")

CLIENT = """
import socket, ssl, urllib.error, urllib.request

def fetch(url, size):
    try:
        return len(urllib.request.urlopen(url, b"x" * size, timeout=20).read())
    except urllib.error.HTTPError as error:
        return error.headers["x-amzn-requestid"] and "Stator"
    except OSError as error:
        return type(getattr(error, "reason", error)).__name__

def handle(event, context):
    if "hold" in event:
        host, port, count = event["hold"]
        handle.held += [socket.create_connection((host, port), 20) for _ in range(count)]
    if "roots" in event:
        return ssl.create_default_context(cafile="/var/https/ca.pem").cert_store_stats()["x509"]
    return [fetch(url, event.get("size", 2)) for url in event.get("urls", [])]

handle.held = []
"""
READS_TO_THE_END = """
import socket

def handle(event, context):
    connection = socket.create_connection(("db.internal", 1), 20)
    connection.sendall(connection.recv(1))
    try:
        return connection.recv(1).decode()
    except OSError as error:
        return type(error).__name__
"""
USES_AWS_HOSTS = """
import boto3, os, urllib.request

def handle(event, context):
    for name in [name for name in os.environ if name.startswith("AWS_ENDPOINT_URL")]:
        del os.environ[name]
    functions = boto3.client("lambda")
    code = urllib.request.urlopen(functions.get_function(FunctionName=context.function_name)["Code"]["Location"])
    return [code.read(2).decode(), boto3.client("sqs").create_queue(QueueName="hosts")["QueueUrl"]]
"""


def vpc(*groups, subnet="subnet-1"):
    return {"SecurityGroupIds": list(groups), "SubnetIds": [subnet] if groups else []}


@pytest.fixture(scope="module")
def server():
    with Upstream() as server:
        yield server


@pytest.fixture(scope="module")
def silent():
    """The address of a server that never answers."""
    with socket.create_server(("127.0.0.1", 0), backlog=512) as listener:
        yield f"127.0.0.1:{listener.getsockname()[1]}"


@pytest.fixture(scope="module")
def node(tmp_path_factory, server, silent):
    """A node without a public listener."""
    target, (closed,) = server.url.removeprefix("http://"), free_ports(1)
    destinations = [f"sg-db=db.internal:5432@{target}", f"sg-db=10.9.8.7:80@{target}", f"sg-own={target}"]
    destinations += [f"sg-down=down.internal:80@127.0.0.1:{closed}"]
    destinations += [f"sg-silent=silent.internal:{port}@{silent}" for port in (1, 2)]
    flags = ["--functions-destinations", ",".join(destinations)]
    nodes = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("networks"), 1, *flags))
    yield nodes
    nodes.kill()


@pytest.fixture
def start(tmp_path, request):
    """Returns a function that starts another node, with the destinations of `sg-db`."""

    def start_node(*destinations, wrapper=(), **variables):
        listed = ",".join(f"sg-db={destination}" for destination in destinations)
        nodes = clusters.started_nodes(tmp_path, 1, "--functions-destinations", listed)
        nodes.nodes[0].wrapper, nodes.nodes[0].variables = wrapper, variables
        request.addfinalizer(nodes.kill)
        return clusters.start(nodes)

    return start_node


def test_function_reaches_the_destinations_of_its_groups_and_no_others(node, server):
    urls = ["http://db.internal:5432", "http://10.9.8.7", server.url, "http://db.internal:5433"]
    # The address that the name has in a function with the group.
    urls.append("http://127.1.0.1:5432")
    function, unknown, closed = Function(node, CLIENT, VpcConfig=vpc("sg-db")), "gaierror", "ConnectionRefusedError"
    assert invoke(function, urls=urls, size=300_000) == [300_000, 300_000, closed, closed, 300_000]
    assert invoke(Function(node, CLIENT), urls=urls) == [unknown, closed, closed, unknown, closed]
    version = function.client.publish_version(FunctionName=function.name)["FunctionArn"]
    for groups, expected in [(["sg-own", "sg-unknown"], 2), (["sg-unknown"], closed)]:
        function.client.update_function_configuration(FunctionName=function.name, VpcConfig=vpc(*groups))
        assert invoke(function, urls=urls) == [unknown, closed, expected, unknown, closed]
    function.log_lines("this node has no destinations for sg-unknown")
    function.name = version
    assert invoke(function, urls=urls[:1]) == [2]
    assert node.metric("stator_functions_destination_bytes_total") > 6 * 300_000


def test_failed_lookups_and_connections_are_explained_once_and_at_a_limited_rate(node):
    function = Function(node, CLIENT, VpcConfig=vpc("sg-down"))
    for url, text in [
        ("http://down.internal", "down.internal:80 was closed. The node cannot reach it"),
        ("http://down.internal:81", "down.internal:81 was refused"),
        ("http://192.0.2.1", "192.0.2.1:80 was refused"),
        ("http://example.test", "example.test was not resolved"),
    ]:
        invoke(function, urls=[url, url])
        (line,) = function.log_lines(text)
    assert "VpcConfig" in line and "stator:network" in line and "destinations of sg-down" in line
    invoke(function, urls=[f"http://host-{number}.test" for number in range(30)])
    wait_until(lambda: len(function.log_lines("REPORT")) == 5)
    assert len(function.log_lines("[WARNING] The name")) + len(function.log_lines("[WARNING] A connection")) == 10
    assert node.metric('stator_functions_network_failures_total{reason="unknown_name"}') >= 32


def test_function_that_holds_its_share_of_connections_leaves_room_for_others(node):
    greedy, open_count = Function(node, CLIENT, VpcConfig=vpc("sg-silent")), "stator_functions_destination_connections"
    for port in (1, 2):
        invoke(greedy, hold=["silent.internal", port, 130])
    greedy.log_lines("used up its share")
    wait_until(lambda: node.metric(open_count) == 256)
    assert invoke(Function(node, CLIENT, VpcConfig=vpc("sg-db")), urls=["http://10.9.8.7"]) == [2]
    greedy.client.delete_function(FunctionName=greedy.name)
    wait_until(lambda: node.metric(open_count) == 0)


def test_connections_of_a_function_leave_open_files_for_the_node_and_other_functions(start, silent, server):
    destinations = [f"silent.internal:1@{silent}", f"db.internal:80@{server.url.removeprefix('http://')}"]
    node = start(*destinations, wrapper=["prlimit", "--nofile=1024"])
    greedy = Function(node, CLIENT, VpcConfig=vpc("sg-db"))
    # Each of these would take two of the node's descriptors, or one until its TLS handshake.
    for address in [("silent.internal", 1), ("127.0.0.1", 9002), (f"sqs.{REGION}.amazonaws.com", 443)]:
        invoke(greedy, hold=[*address, 120])
    greedy.log_lines("share of this node's open files")
    assert len(os.listdir(f"/proc/{node.nodes[0].process.pid}/fd")) < 256
    assert invoke(Function(node, CLIENT, VpcConfig=vpc("sg-db")), urls=["http://db.internal"]) == [2]


def test_name_lookup_that_hangs_leaves_threads_for_other_functions(start, tmp_path):
    # Before glibc asks DNS for a name without a period, it opens this file. That blocks, because it is a pipe.
    os.mkfifo(tmp_path / "aliases")
    node = start("db.internal:1@unknown:1", HOSTALIASES=str(tmp_path / "aliases"))
    invoke(Function(node, CLIENT, VpcConfig=vpc("sg-db")), hold=["db.internal", 1, 200])
    waiting_or_failed = ["destination_connections", 'network_failures_total{reason="unreachable"}']
    wait_until(lambda: sum(node.metric(f"stator_functions_{name}") for name in waiting_or_failed) >= 200)
    assert invoke(Function(node, CLIENT)) == []


def test_reset_by_a_destination_is_an_error_and_not_the_end_of_the_data(start):
    def reset_after_one_byte():
        with listener.accept()[0] as connection:
            connection.sendall(b"a")
            connection.recv(1)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

    with socket.create_server(("127.0.0.1", 0)) as listener:
        node = start(f"db.internal:1@localhost:{listener.getsockname()[1]}")
        threading.Thread(target=reset_after_one_byte, daemon=True).start()
        assert invoke(Function(node, READS_TO_THE_END, VpcConfig=vpc("sg-db"))) == "ConnectionResetError"


def test_removing_a_group_closes_the_connections_of_warm_instances(node):
    function = Function(node, CLIENT, VpcConfig=vpc("sg-silent"))
    open_count = "stator_functions_destination_connections"
    invoke(function, hold=["silent.internal", 1, 3])
    wait_until(lambda: node.metric(open_count) == 3)
    function.client.update_function_configuration(FunctionName=function.name, VpcConfig=vpc())
    wait_until(lambda: node.metric(open_count) == 0)


def test_only_a_function_with_destinations_trusts_the_roots_of_the_system(node):
    assert invoke(Function(node, CLIENT), roots=True) == 1
    assert invoke(Function(node, CLIENT, VpcConfig=vpc("sg-db")), roots=True) > 1


def test_open_network_logs_that_vpc_config_has_no_effect(node):
    function = Function(node, CLIENT, VpcConfig=vpc("sg-db"), Tags={"stator:network": "open"})
    tail = function.client.invoke(FunctionName=function.name, LogType="Tail")["LogResult"]
    assert b"VpcConfig has no effect" in base64.b64decode(tail)


def test_vpc_config_is_returned_kept_by_other_updates_and_removed_by_empty_lists(node):
    # Terraform's `vpc_config` compares these three members, and is removed with empty lists.
    given = vpc("sg-b", "sg-a") | {"Ipv6AllowedForDualStack": True}
    function = Function(node, VpcConfig=given)

    def update(**more):
        return function.client.update_function_configuration(FunctionName=function.name, **more)

    assert update(Timeout=5)["VpcConfig"] == given | {"VpcId": "vpc-00000000000000000"}
    with refused("InvalidParameterValueException", "must coexist"):
        update(VpcConfig={"SecurityGroupIds": ["sg-db"]})
    assert "VpcConfig" not in update(VpcConfig=vpc() | {"Ipv6AllowedForDualStack": False})


def test_policy_decides_on_the_groups_and_subnets_of_a_new_or_changed_function(node):
    # Source of the keys: "Using IAM condition keys for VPC settings" in Lambda's Developer Guide.
    actions, function = ["lambda:CreateFunction", "lambda:UpdateFunctionConfiguration"], Function(node)
    client = create_user(
        node,
        allow([*actions, "iam:PassRole"]),
        deny(actions, **{"ForAnyValue:StringEquals": {"lambda:SecurityGroupIds": "sg-db"}}),
        deny(actions, **{"ForAnyValue:StringNotEquals": {"lambda:SubnetIds": "subnet-1"}}),
        deny(actions, Null={"lambda:VpcIds": "true"}),
    ).client("lambda")
    new = {"Runtime": "python3.12", "Handler": "app.handle", "Role": ROLE, "Code": {"ZipFile": b"unread"}}
    for config in [vpc("sg-own", "sg-db"), vpc("sg-own", subnet="subnet-2"), vpc()]:
        with denied("lambda:CreateFunction"):
            client.create_function(FunctionName=unique("vpc"), VpcConfig=config, **new)
        with denied("lambda:UpdateFunctionConfiguration"):
            client.update_function_configuration(FunctionName=function.name, VpcConfig=config)
    client.update_function_configuration(FunctionName=function.name, VpcConfig=vpc("sg-own"))


def test_aws_host_name_of_every_service_leads_to_stator(node):
    session = boto3.Session("a", "b", region_name=REGION)
    urls = [session.client(name).meta.endpoint_url for name in [*SERVICES, "events", "scheduler"]]
    labels = ["000000000000.ddb", "000000000000.data-kinesis", "000000000000.control-kinesis", "sync-states", "sts"]
    urls += [f"https://{label}.{REGION}.amazonaws.com" for label in labels]
    # Before version 1.29, botocore uses these for SQS.
    urls += ["https://queue.amazonaws.com", f"https://{REGION}.queue.amazonaws.com"]
    assert all(urllib.parse.urlsplit(url).hostname.endswith(".amazonaws.com") for url in urls)
    others = [f"https://ssm.{REGION}.amazonaws.com", "https://dynamodb.eu-north-1.amazonaws.com"]
    assert invoke(Function(node, CLIENT), urls=urls + others) == ["Stator"] * len(urls) + ["gaierror"] * 2


def test_sdk_without_an_endpoint_gets_urls_that_it_can_reach(one_node):
    # `stator dev` accepts only the host names that it knows.
    queue_url = f"https://sqs.{REGION}.amazonaws.com/000000000000/hosts"
    assert invoke(Function(one_node, USES_AWS_HOSTS)) == ["PK", queue_url]
