"""The notice about unrestricted keys and functions, `--isolation-timeout`, and `stator dev --enforce-policies`."""

import re
import signal
import subprocess
import sys
import time

import boto3
import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import ROOT_KEY, ROOT_SECRET, wait_until
from iam import allow, create_role, create_user, denied, iam_client
from test_functions import lambda_client, zipped
from test_status import probe

UNRESTRICTED = "arn:aws:iam::aws:policy/StatorUnrestrictedAccess"
CREDENTIALS = r"AWS_(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=(\S+)"
ISOLATED = "lost contact with the majority"


def stator(node, *words):
    command = [node.binary, *words, "--data", str(node.data)]
    return subprocess.run(command, capture_output=True, text=True, timeout=40)


def create_function(cluster, name, role):
    lambda_client(cluster).create_function(
        FunctionName=name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=role,
        Code={"ZipFile": zipped(app="def handle(event, context): pass")},
    )


def catalog_voters(node):
    """Returns the ids of the nodes that vote in the catalog's Raft group."""
    return [replica["node"] for replica in node.status()["catalog_replicas"] if replica["role"] != "learner"]


def error_of(call, **arguments):
    """Returns the HTTP status, code and message of a failed call, or None if it succeeds."""
    try:
        call(**arguments)
    except ClientError as error:
        details = error.response["Error"]
        return error.response["ResponseMetadata"]["HTTPStatusCode"], details["Code"], details["Message"]
    return None


@pytest.fixture
def start_node(tmp_path):
    """Returns a function that stops the previous node, and runs a `stator` command on the same data directory."""
    nodes = []

    def start(command, *flags):
        if nodes:
            nodes[-1].stop()
        port, peer_port = clusters.free_ports(2)
        data = tmp_path / "data"
        arguments = [command, "--data", str(data), "--listen", f"127.0.0.1:{port}", *flags]
        arguments += ["--memory", "512MiB", "--functions-sandbox", "best-effort"]
        if command == "start":
            arguments += ["--peer-listen", f"127.0.0.1:{peer_port}"]
        node = clusters.Node(arguments, port, tmp_path / f"node-{len(nodes)}.log", data)
        nodes.append(node)
        node.start().wait_ready()
        if command == "start":
            return clusters.Cluster([node], ROOT_KEY, ROOT_SECRET)
        wait_until(lambda: "unset AWS_PROFILE" in node.log.read_text(), description="the shell commands")
        return clusters.Cluster([node], *re.findall(CREDENTIALS, node.log.read_text()))

    yield start
    for node in nodes:
        node.kill()


def test_status_counts_unrestricted_keys_and_functions_until_they_are_narrowed(start_node):
    cluster = start_node("start")
    node, iam = cluster.nodes[0], iam_client(cluster)

    def subjects():
        return [notice.split(" can ")[0] for notice in node.status()["notices"]]

    assert subjects() == []
    printed = stator(node, "keys", "create").stdout
    assert re.search(r"^# This key can .*all tables.*\n# .*IAM user", printed, re.MULTILINE)
    key_id, _ = re.findall(CREDENTIALS, printed)
    assert subjects() == ["1 access key"]
    wait_until(lambda: stator(node, "status").returncode == 0, description="a healthy status")
    assert re.search(r"^note: 1 access key can .*docs/services/iam.md#", stator(node, "status").stdout, re.MULTILINE)

    create_user(cluster, allow("dynamodb:GetItem"))
    create_function(cluster, "narrow", create_role(cluster))
    assert subjects() == ["1 access key"], "the adopted key still counts"
    role = create_role(cluster, name="broad")
    iam.attach_role_policy(RoleName="broad", PolicyArn=UNRESTRICTED)
    create_function(cluster, "broad", role)
    assert subjects() == ["1 access key and 1 function"]

    iam.detach_user_policy(UserName=key_id, PolicyArn=UNRESTRICTED)
    assert subjects() == ["1 function"]
    iam.detach_role_policy(RoleName="broad", PolicyArn=UNRESTRICTED)
    assert subjects() == []

    iam.create_group(GroupName="broad")
    iam.attach_group_policy(GroupName="broad", PolicyArn=UNRESTRICTED)
    iam.add_user_to_group(GroupName="broad", UserName=key_id)
    assert subjects() == ["1 access key"]
    assert stator(node, "keys", "disable", key_id).returncode == 0
    assert subjects() == []
    assert re.search(rf"^{key_id} .* IAM user {key_id}", stator(node, "keys", "list").stdout, re.MULTILINE)

    iam.delete_role(RoleName="broad")
    (notice,) = node.status()["notices"]
    assert re.match("the role of 1 function .* does not exist or cannot be assumed by Lambda", notice)


def test_dev_enforces_policies_only_with_the_flag_and_start_deletes_its_root_key(start_node):
    default = start_node("dev")
    create_function(default, "early", "arn:aws:iam::000000000000:role/missing")
    assert default.nodes[0].status()["notices"] == []

    enforcing = start_node("dev", "--enforce-policies")
    root = {"access_key": enforcing.access_key, "secret_key": enforcing.secret_key}
    assert "Note: 1 function can " in enforcing.nodes[0].log.read_text()
    assert error_of(enforcing.client(access_key="any").list_tables)[1] == "UnrecognizedClientException"
    assert error_of(enforcing.client(secret_key="wrong").list_tables)[1] == "InvalidSignatureException"
    user = create_user(enforcing, allow("dynamodb:ListTables"))
    assert user.client("dynamodb").list_tables()["TableNames"] == []
    with denied():
        user.client("dynamodb").describe_limits()
    with pytest.raises(ClientError, match="cannot be assumed by Lambda"):
        create_function(enforcing, "late", "arn:aws:iam::000000000000:role/other")

    assert start_node("dev", "--enforce-policies").access_key == root["access_key"]

    production = start_node("start")
    assert error_of(production.client(**root).list_tables)[1] == "UnrecognizedClientException"
    assert iam_client(production).get_user(UserName=user.name)["User"]["Arn"] == user.arn

    again = start_node("dev", "--enforce-policies")
    assert again.access_key not in (root["access_key"], ROOT_KEY)
    assert ROOT_SECRET not in again.nodes[0].log.read_text()


def test_start_after_dev_with_users_creates_a_root_key_that_does_not_return_once_deleted(start_node):
    user = create_user(start_node("dev"))
    first = start_node("start")
    assert iam_client(first).get_user(UserName=user.name)["User"]["Arn"] == user.arn
    wait_until(lambda: "Using the root access key" in first.nodes[0].log.read_text(), description="the announcement")

    deleted = stator(first.nodes[0], "keys", "delete", ROOT_KEY)
    assert deleted.returncode == 0 and "`stator keys create --root`" in deleted.stderr
    second = start_node("start")
    wait_until(lambda: "has access keys but no root key" in second.nodes[0].log.read_text(), description="the warning")
    assert error_of(second.client().list_tables)[1] == "UnrecognizedClientException"


def test_keys_create_with_root_replaces_a_deleted_root_key(start_node):
    cluster = start_node("start")
    user, (node,) = create_user(cluster), cluster.nodes
    created = stator(node, "keys", "create", "--root")
    assert created.returncode == 0, created.stderr
    deleted = stator(node, "keys", "delete", ROOT_KEY)
    assert deleted.returncode == 0 and "last active root key" not in deleted.stderr
    cluster.access_key, cluster.secret_key = re.findall(CREDENTIALS, created.stdout)
    assert iam_client(cluster).get_user(UserName=user.name)["User"]["Arn"] == user.arn
    assert "`stator keys create --root`" in stator(node, "keys", "disable", cluster.access_key).stderr


@pytest.mark.slow
def test_node_without_majority_rejects_requests_after_the_timeout_and_then_resumes(tmp_path):
    cluster = clusters.three_nodes(tmp_path)
    first, *others = cluster.nodes
    first.arguments += ["--isolation-timeout", "5s"]
    clusters.start(cluster)
    try:
        # A node that is still the catalog's only voter is never isolated.
        wait_until(lambda: len(catalog_voters(first)) == 3, description="three voters of the catalog")
        client = cluster.client(attempts_max=1)
        wait_until(lambda: error_of(client.list_tables) is None, description="a successful request")
        for node in others:
            node.process.send_signal(signal.SIGSTOP)

        wait_until(lambda: "\nstator_node_isolated 1" in first.metrics(), description="the isolation")
        sts = boto3.client("sts", **cluster._settings(0, 1, 20, {}))
        web_identity = {"RoleArn": "arn:aws:iam::000000000000:role/any", "RoleSessionName": "test"}
        for status, _, message in [
            error_of(client.list_tables),
            error_of(cluster.client(attempts_max=1, access_key="AKIACREATEDELSEWHERE").list_tables),
            error_of(sts.assume_role_with_web_identity, **web_identity, WebIdentityToken="not-a-token"),
        ]:
            assert status == 503 and ISOLATED in message
        assert (probe(first, "/healthz")[0], probe(first, "/readyz")[0]) == (200, 503)
        assert "node 1 is isolated" in stator(first, "status").stdout

        for node in others:
            node.process.send_signal(signal.SIGCONT)
        wait_until(lambda: error_of(client.list_tables) is None, description="a successful request")
        wait_until(lambda: "has reached a majority again" in first.log.read_text(), description="the log line")
        assert "rejects all requests" in first.log.read_text()
    finally:
        cluster.kill()


@pytest.mark.slow
def test_catalog_without_a_leader_stops_changes_but_no_client(tmp_path):
    """Three of the catalog's five voters stop, and the other four nodes are still a majority of the cluster."""
    cluster = clusters.started_nodes(tmp_path, 7, "--isolation-timeout", "5s")
    clusters.start(cluster)
    try:
        wait_until(lambda: len(catalog_voters(cluster.nodes[0])) == 5, description="five voters of the catalog")
        user = create_user(cluster, allow("dynamodb:DescribeLimits"))
        clients = [user.client("dynamodb", node) for node in range(7)]
        wait_until(lambda: not any(error_of(client.describe_limits) for client in clients), description="the new key")
        # The nodes join concurrently, so their ids need not follow their order.
        ids = [node.status()["node_id"] for node in cluster.nodes]
        lost = [ids.index(voter) for voter in catalog_voters(cluster.nodes[0])[:3]]
        for node in lost:
            cluster.nodes[node].process.send_signal(signal.SIGSTOP)

        running = [node for node in range(7) if node not in lost]
        twice_the_timeout = time.monotonic() + 10
        while time.monotonic() < twice_the_timeout:
            assert error_of(iam_client(cluster, running[0]).create_user, UserName="late")[0] >= 500
        for node in running:
            wait_until(lambda: error_of(clients[node].describe_limits) is None, description="a successful request")
    finally:
        cluster.kill()
