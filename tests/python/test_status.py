"""Cluster health as reported to operators, load balancers and clients, both locally and remotely."""

import json
import os
import re
import subprocess
import sys
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import DEGRADED, ROOT_KEY, ROOT_SECRET, UNAVAILABLE, binary, wait_until
from test_functions import ROLE, lambda_client, zipped
from test_triggers import STREAM, create_table

ROOT = {"AWS_ACCESS_KEY_ID": ROOT_KEY, "AWS_SECRET_ACCESS_KEY": ROOT_SECRET}
# Fails on stream records, and returns its credentials to any other caller.
LEAKY_CODE = """
import os


def handle(event, context):
    assert "Records" not in event, "no records, please"
    return {name: os.environ[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")}
"""


def stator(*words, **variables):
    return subprocess.run([binary(), *map(str, words)], capture_output=True, text=True, timeout=40, env=variables)


def remote(node, *words, key=ROOT):
    return stator(*words, "--endpoint", node.endpoint, **key)


def new_key(node):
    output = stator("keys", "create", "--data", node.data).stdout
    return {name: re.search(rf"{name}=(\S+)", output).group(1) for name in ROOT}


def deny(client, arn, key, action):
    user = f"arn:aws:iam::000000000000:user/{key['AWS_ACCESS_KEY_ID']}"
    statement = {"Effect": "Deny", "Principal": {"AWS": user}, "Action": action, "Resource": arn}
    client.put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def create_function(cluster, name, code=LEAKY_CODE, **more):
    lambda_client(cluster).create_function(
        FunctionName=name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Code={"ZipFile": zipped(app=code)},
        Timeout=20,
        **more,
    )


def probe(node, path):
    try:
        with urllib.request.urlopen(node.endpoint + path, timeout=20) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError:
        return None, ""


def wait_for_verdict(node, status, words):
    """Waits until `stator status` exits with `status` and has `words` in its first line. Returns its output."""

    def matching_output():
        done = remote(node, "status")
        return done.returncode == status and words in done.stdout.splitlines()[0] and done.stdout

    return wait_until(matching_output, 60, f"the verdict {words}")


@pytest.fixture(scope="module")
def single_node(tmp_path_factory):
    cluster = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("status"), 1, "--partitions", "3"))
    yield cluster
    cluster.kill()


@pytest.fixture
def three_node_cluster(tmp_path):
    cluster = clusters.start(clusters.three_nodes(tmp_path))
    yield cluster
    cluster.kill()


@pytest.fixture
def stream_table(single_node, table_name):
    client = single_node.client()
    create_table(client, table_name, StreamSpecification=STREAM)
    client.update_contributor_insights(TableName=table_name, ContributorInsightsAction="ENABLE")
    client.put_item(TableName=table_name, Item={"pk": {"S": "first"}})
    return client.describe_table(TableName=table_name)["Table"]


def test_status_and_probes_report_quorum_loss_and_recovery(three_node_cluster):
    first, second, third = three_node_cluster.nodes
    client, item = three_node_cluster.client(attempts_max=1), {"TableName": "orders", "Item": {"pk": {"S": "a"}}}
    create_table(client, "orders", StreamSpecification=STREAM)
    assert "EPOCH" not in wait_for_verdict(first, 0, "HEALTHY: all 3 nodes")
    assert "EPOCH" in remote(first, "status", "--partitions").stdout
    assert "partitions" not in first.ask("status")

    client.put_item(**item)
    third.stop()
    assert not re.search("WARN|ERROR", third.log.read_text().split("stopping")[-1])
    assert "start it again" in wait_for_verdict(first, DEGRADED, "does not answer")
    assert probe(first, "/readyz") == (200, "ready\n")

    second.kill()
    missing = "no majority: nodes 2 and 3 do not answer"
    assert "table orders, the catalog" in wait_for_verdict(first, UNAVAILABLE, missing)
    wait_until(
        lambda: probe(first, "/readyz") == (503, f"not ready: {missing}\n"),
        description="/readyz to report the lost quorum",
    )
    assert "\nstator_node_ready 0" in first.metrics()
    with ThreadPoolExecutor(9) as pool:
        calls = [pool.submit(client.put_item, **item) for _ in range(8)] + [pool.submit(create_table, client, "other")]
        assert missing in remote(first, "tail", "orders", "--from", "beginning").stderr
    assert {call.exception().response["Error"]["Message"] for call in calls} == {missing}
    assert first.log.read_text().count("request failed") < len(calls)

    first.kill()
    first.start()
    wait_until(lambda: probe(first, "/healthz")[0] == 200, description="/healthz to return 200")
    status, reason = probe(first, "/readyz")
    assert status == 503 and missing in reason and "\nstator_node_ready 0" in first.metrics()
    assert "stator recover" in wait_for_verdict(first, UNAVAILABLE, missing)
    assert "node 2 was at 127.0.0.1:" in wait_until(lambda: first.ask("status"), description="the socket")["summary"]
    with pytest.raises(ClientError, match=missing):
        client.get_item(TableName="orders", Key=item["Item"])

    second.start()
    third.start()
    wait_for_verdict(first, 0, "HEALTHY")
    three_node_cluster.client().put_item(**item)
    assert first.status()["node_id"] == 1
    assert not [node.log for node in three_node_cluster.nodes if "ERROR" in node.log.read_text()]


def test_status_reports_a_failing_function_until_its_mapping_is_deleted(single_node, stream_table):
    (node,), functions = single_node.nodes, lambda_client(single_node)
    create_function(single_node, "bad")
    source = {"EventSourceArn": stream_table["LatestStreamArn"], "StartingPosition": "TRIM_HORIZON"}
    mapping = functions.create_event_source_mapping(FunctionName="bad", **source)["UUID"]
    output = wait_for_verdict(node, DEGRADED, f"function bad fails on table {stream_table['TableName']}")
    assert f"`stator logs bad --endpoint {node.endpoint}`" in output
    assert single_node.metric('stator_triggers_failing{function="bad"}') == 1
    wait_until(lambda: "no records, please" in remote(node, "logs", "bad").stdout, description="the function's log")

    session = json.load(functions.invoke(FunctionName="bad", Payload=b"{}")["Payload"])
    for words in (["status"], ["logs", "bad"], ["nodes", "remove", 1], ["tail", stream_table["TableName"]]):
        assert "is not authorized to perform: stator:" in remote(node, *words, key=session).stderr
    functions.delete_function(FunctionName="bad")
    assert f"--uuid {mapping}" in remote(node, "status").stdout
    functions.delete_event_source_mapping(UUID=mapping)
    wait_for_verdict(node, 0, "HEALTHY")


def test_status_becomes_healthy_once_a_failing_function_is_fixed(single_node, stream_table):
    (node,), functions = single_node.nodes, lambda_client(single_node)
    create_function(single_node, "fixed")
    source = {"EventSourceArn": stream_table["LatestStreamArn"], "StartingPosition": "TRIM_HORIZON"}
    mapping = functions.create_event_source_mapping(FunctionName="fixed", **source)["UUID"]
    wait_for_verdict(node, DEGRADED, "function fixed fails")
    functions.update_function_code(FunctionName="fixed", ZipFile=zipped(app="def handle(event, context): pass"))
    wait_for_verdict(node, 0, "HEALTHY")
    functions.delete_event_source_mapping(UUID=mapping)


def test_status_lists_a_stuck_event_source_mapping_until_it_is_deleted(single_node, stream_table):
    (node,), functions = single_node.nodes, lambda_client(single_node)
    create_function(single_node, "blocked")
    source = {"EventSourceArn": stream_table["LatestStreamArn"], "StartingPosition": "TRIM_HORIZON"}
    mapping = functions.create_event_source_mapping(FunctionName="blocked", **source)["UUID"]
    name = f"mapping {mapping} from table {stream_table['TableName']} to function blocked"

    def listed():
        return [work for work in node.status()["work"] if work["name"] == name]

    try:
        [work] = wait_until(
            lambda: [work for work in listed() if work["idle_ms"] > 0], description="the mapping's work"
        )
        assert (work["kind"], work["state"]) == ("mapping", "running")
        assert single_node.metric('stator_work_oldest_age_seconds{kind="mapping"}') > 0
        assert re.search(r'^stator_work_stalled_seconds\{kind="mapping",work=""\} 0', node.metrics(), re.MULTILINE)
    finally:
        functions.delete_event_source_mapping(UUID=mapping)
    wait_until(lambda: not listed(), description="the mapping to leave the work list")


def test_remote_commands_enforce_same_permissions_as_api(single_node, stream_table):
    (node,), client, table = single_node.nodes, single_node.client(), stream_table["TableName"]
    user, tail = new_key(node), ["tail", table, "--from", "beginning", "--limit", 1]
    for key, words in [({}, "set AWS_ACCESS_KEY_ID"), (user | {"AWS_SECRET_ACCESS_KEY": "wrong"}, "signature")]:
        done = remote(node, "status", key=key)
        assert (done.returncode, done.stdout) == (1, "") and words in done.stderr
    assert table in stator("status", AWS_ENDPOINT_URL=node.endpoint, **user).stdout
    assert str(node.port) in remote(node, "nodes", "list", key=user).stdout
    assert "is not authorized to perform: stator:RemoveNode" in remote(node, "nodes", "remove", 1, key=user).stderr
    assert "the last storage node" in remote(node, "nodes", "remove", 1).stderr
    assert "first" in remote(node, *tail, key=user).stdout
    assert remote(node, "insights", table, key=user).returncode == 0

    deny(client, stream_table["TableArn"], user, ["dynamodb:Scan", "dynamodb:DescribeTable"])
    assert table not in remote(node, "status", key=user).stdout
    other = new_key(node)
    deny(client, stream_table["LatestStreamArn"], other, "dynamodb:GetRecords")
    for key, words in [(user, tail), (user, ["insights", table]), (other, tail)]:
        done = remote(node, *words, key=key)
        assert done.stdout == "" and "explicit deny" in done.stderr


def test_tail_command_prints_new_records_until_its_access_key_is_disabled(single_node, stream_table):
    (node,), client, table = single_node.nodes, single_node.client(), stream_table["TableName"]
    user, command = new_key(node), [binary(), "tail", table, "--from", "beginning", "--endpoint", node.endpoint]
    tail = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=user)
    try:
        assert "first" in tail.stdout.readline()
        for name in ("second", "third", "fourth"):
            client.put_item(TableName=table, Item={"pk": {"S": name}})
            assert name in tail.stdout.readline()
        stator("keys", "disable", user["AWS_ACCESS_KEY_ID"], "--data", node.data)
        stdout, stderr = tail.communicate(timeout=30)
        assert (tail.returncode, stdout) == (1, "") and "resume with --from" in stderr
    finally:
        tail.kill()


def test_status_watch_over_https_reports_node_startup(tmp_path):
    for name in ("own", "other"):
        request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
        subject = ["-subj", "/CN=stator", "-addext", "subjectAltName=IP:127.0.0.1"]
        subprocess.run(
            [*request, *subject, "-keyout", f"{name}.key", "-out", name], check=True, capture_output=True, cwd=tmp_path
        )
    own, other = os.fspath(tmp_path / "own"), os.fspath(tmp_path / "other")
    (node,) = clusters.started_nodes(tmp_path, 1, "--tls-cert", own, "--tls-key", f"{own}.key").nodes
    command = [binary(), "status", "--watch", "--json", "--endpoint", f"https://127.0.0.1:{node.port}"]
    watch = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=ROOT | {"AWS_CA_BUNDLE": own})
    try:
        assert json.loads(watch.stdout.readline())["health"] == "unknown"
        node.start()
        wait_until(lambda: json.loads(watch.stdout.readline())["health"] == "healthy", description="the node")
        for host, trusted in [("127.0.0.1", other), ("localhost", own)]:
            done = stator("status", "--endpoint", f"https://{host}:{node.port}", AWS_CA_BUNDLE=trusted, **ROOT)
            assert done.returncode == 1 and "invalid peer certificate" in done.stderr
            assert "set AWS_CA_BUNDLE" in done.stderr
    finally:
        watch.kill()
        node.kill()


def test_shutdown_logs_no_error_for_interrupted_function(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        (node,), client = cluster.nodes, cluster.client()
        create_table(client, "orders", StreamSpecification=STREAM)
        create_function(
            cluster, "slow", "import time\ndef handle(*_):\n    print('at work', flush=True)\n    time.sleep(19)"
        )
        stream = client.describe_table(TableName="orders")["Table"]["LatestStreamArn"]
        lambda_client(cluster).create_event_source_mapping(
            FunctionName="slow", EventSourceArn=stream, StartingPosition="TRIM_HORIZON"
        )
        client.put_item(TableName="orders", Item={"pk": {"S": "a"}})
        wait_until(
            lambda: "at work" in stator("logs", "slow", "--data", node.data).stdout, description="the invocation"
        )
        node.stop()
        assert not re.search("WARN|ERROR", node.log.read_text().split("stopping")[-1])
    finally:
        cluster.kill()
