"""The audit log: events that are always recorded, events that are optional, and data that is never recorded."""

import base64
import json
import shutil
import socket
import subprocess

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import DEGRADED, ROOT_KEY, ROOT_SECRET, wait_until
from test_functions import lambda_client
from test_status import create_function, deny, new_key, remote, wait_for_verdict, stator
from test_triggers import STREAM, create_table

# Marker placed in every value that must not appear in the audit log.
HIDDEN = "hush-hush"


def text(node):
    return "".join(path.read_text() for path in sorted(node.data.glob("audit/*.jsonl")))


def events(node, name=None):
    found = map(json.loads, text(node).split("\n")[:-1])
    return [event for event in found if name in (None, event["eventName"])]


def last(node, name, **members):
    def find():
        return [event for event in events(node, name) if all(event.get(key) == value for key, value in members.items())]

    return wait_until(find, description=f"the event {name} {members}")[-1]


def assert_audited_without_payload(node, service, name, parameters, **members):
    """Waits for an event that has at least `parameters`. `HIDDEN` must not be in the log, as text or as Base64."""
    members["eventSource"] = f"{service}.amazonaws.com"

    def matches(event):
        return members.items() <= event.items() and parameters.items() <= (event.get("requestParameters") or {}).items()

    wait_until(lambda: any(map(matches, events(node, name))), description=f"the event {name} {parameters} {members}")
    log = text(node)
    assert HIDDEN not in log and base64.b64encode(HIDDEN.encode()).decode() not in log


@pytest.fixture(scope="module")
def audited(tmp_path_factory):
    chosen = ["--audit-writes", "orders,carts", "--audit-reads", "orders"]
    cluster = clusters.start(clusters.accelerated(clusters.started_nodes(tmp_path_factory.mktemp("audit"), 1, *chosen)))
    for name in ("orders", "carts", "music"):
        create_table(cluster.client(), name)
    yield cluster
    cluster.kill()


def send_dax_request(node):
    """Sends an unsigned DAX GetItem request for item `a` of table `music`."""
    host, port = node.accelerator.split(":")
    with socket.create_connection((host, int(port)), timeout=20) as connection:
        greeting = b"\x67J7yne5G\x00\x50................\xa1\x69UserAgent\x75DaxPythonClient-2.1.0\x00"
        connection.sendall(greeting + b"\x01\x1a\x0f\xb0\xcc\x6a\x45music\x41a\xf6")
        assert connection.recv(1)


def test_management_and_key_operations_are_audited_without_secrets(audited):
    (node,) = audited.nodes
    user = new_key(node)
    secrets = [stator(*words, "--data", node.data).stdout.strip() for words in (["join-secret"], ["regions", "secret"])]
    stator("keys", "delete", user["AWS_SECRET_ACCESS_KEY"], "--data", node.data)
    stator("join-secret", "revoke", secrets[0], "--data", node.data)
    stator("regions", "add", "127.0.0.1:1", "--data", node.data, STATOR_REGION_SECRET=HIDDEN)
    create_function(audited, "careless", Environment={"Variables": {"PASSWORD": HIDDEN}})
    session = json.load(lambda_client(audited).invoke(FunctionName="careless", Payload=json.dumps(HIDDEN))["Payload"])
    remote(node, "logs", "careless", "--filter", HIDDEN, key=session)
    lambda_client(audited).delete_function(FunctionName="careless")
    remote(node, "nodes", "remove", 1, key=user)

    removal = last(node, "RemoveNode", errorCode="AccessDeniedException", requestParameters={"node": 1})
    assert removal["userIdentity"]["userName"] == user["AWS_ACCESS_KEY_ID"]
    created = last(node, "CreateTable", readOnly=False, eventCategory="Management", sourceIPAddress="127.0.0.1")
    assert (created["userIdentity"]["type"], created["requestParameters"]["billingMode"]) == ("Root", "PAY_PER_REQUEST")
    assert created["resources"][0]["ARN"].endswith(":table/music")
    assert last(node, "CreateKey", responseElements={"accessKeyId": ROOT_KEY})
    assert last(
        node,
        "CreateKey",
        responseElements={"accessKeyId": user["AWS_ACCESS_KEY_ID"]},
        userIdentity={"type": "Operator"},
    )
    assert last(node, "FindLogs")["userIdentity"]["type"] == "AssumedRole"
    for name in ("CreateFunction", "DeleteFunction"):
        assert last(node, name, eventSource="lambda.amazonaws.com")["requestParameters"]["functionName"] == "careless"
    assert last(node, "RevokeJoinSecret")["requestParameters"]["id"]
    assert all(events(node, name) for name in ("JoinSecret", "RegionSecret", "AddRegion", "DeleteKey"))
    secrets += [
        HIDDEN,
        ROOT_SECRET,
        user["AWS_SECRET_ACCESS_KEY"],
        session["AWS_SECRET_ACCESS_KEY"],
        session["AWS_SESSION_TOKEN"],
    ]
    assert not [secret for secret in secrets if secret[:20] in text(node)]


def test_item_operations_are_audited_for_selected_tables_without_values(audited):
    (node,), client = audited.nodes, audited.client()
    key, value = {"pk": {"S": "a"}}, {"S": HIDDEN}
    item, one = key | {"card": value}, {"TableName": "orders", "Key": key}
    for table in ("music", "carts", "orders"):
        client.put_item(TableName=table, Item=item)
        client.get_item(TableName=table, Key=key)
    client.update_item(
        **one, UpdateExpression="SET card = :v", ExpressionAttributeValues={":v": value}, ReturnValues="ALL_NEW"
    )
    client.scan(TableName="orders", ScanFilter={"card": {"ComparisonOperator": "EQ", "AttributeValueList": [value]}})
    client.execute_statement(Statement=f"UPDATE orders SET card = '{HIDDEN}' WHERE pk = 'a'")
    client.batch_write_item(RequestItems={table: [{"PutRequest": {"Item": item}}] for table in ("music", "carts")})
    for condition in (f"card = '{HIDDEN}'", "attribute_not_exists(card)"):
        with pytest.raises(ClientError):
            client.delete_item(**one, ConditionExpression=condition, ReturnValuesOnConditionCheckFailure="ALL_OLD")
    client.transact_write_items(TransactItems=[{"Delete": one}, {"Put": {"TableName": "carts", "Item": item}}])

    put = {"tableName": "carts", "operation": "PutItem", "key": {"pk": "a"}, "item": ["card", "pk"]}
    assert last(node, "TransactWriteItems", readOnly=False)["requestParameters"]["requestItems"][1] == put
    assert last(node, "BatchWriteItem", eventCategory="Data")["requestParameters"] == put
    for name, tables in [("PutItem", ["carts", "orders"]), ("GetItem", ["orders"]), ("Scan", ["orders"])]:
        assert [
            event["requestParameters"]["tableName"] for event in events(node, name) if "errorCode" not in event
        ] == tables
    assert last(node, "UpdateItem")["requestParameters"]["updateExpression"] == "SET card = :v"
    assert last(node, "ExecuteStatement", readOnly=False)["requestParameters"]["key"] == {"pk": "a"}
    assert last(node, "DeleteItem", errorCode="ConditionalCheckFailedException")
    assert HIDDEN not in text(node)


def test_refused_requests_are_audited_over_http_and_dax(audited):
    (node,), key = audited.nodes, {"pk": {"S": "a"}}
    user = new_key(node)
    deny(audited.client(), "arn:aws:dynamodb:us-east-1:000000000000:table/music", user, "dynamodb:*")
    denied = audited.client(access_key=user["AWS_ACCESS_KEY_ID"], secret_key=user["AWS_SECRET_ACCESS_KEY"])
    denied.batch_execute_statement(Statements=[{"Statement": "SELECT * FROM music WHERE pk = 'a'"}])
    forger = audited.client(secret_key="wrong")

    def refused(client):
        with pytest.raises(ClientError):
            client.get_item(TableName="music", Key=key)

    refused(denied)
    refused(audited.client(access_key=HIDDEN * 3))
    send_dax_request(node)
    for name in ("GetItem", "BatchExecuteStatement"):
        assert "explicit deny" in last(node, name, errorCode="AccessDeniedException")["errorMessage"]
    assert last(node, "GetItem", errorCode="UnrecognizedClientException", userIdentity={"type": "Unknown"})
    assert last(node, "GetItem", errorCode="MissingAuthenticationTokenException", eventSource="dax.amazonaws.com")
    wait_until(
        lambda: refused(forger) or "suppressedCount" in text(node), description="refusals that were only counted"
    )
    assert last(node, "GetItem", errorCode="InvalidSignatureException")["userIdentity"]["accessKeyId"] == ROOT_KEY


def test_joins_are_audited_and_verify_detects_a_modified_log(tmp_path):
    cluster = clusters.started_nodes(tmp_path, 2)
    first, second = cluster.nodes
    try:
        first.start().wait_ready()
        token, fingerprint = stator("join-secret", "--data", first.data).stdout.strip().split(".")
        assert stator(*second.arguments, STATOR_JOIN_SECRET=f"{token[::-1]}.{fingerprint}").returncode == 1
        assert last(first, "JoinNode", errorCode="WrongSecret", sourceIPAddress="127.0.0.1")
        first.kill()
        first.start().wait_ready()
        second.start().wait_ready()
        assert last(first, "JoinNode", responseElements={"node": 2}, userIdentity={"type": "SecretHolder"})
        first.stop()
    finally:
        cluster.kill()
    verified = stator("audit", "verify", "--data", first.data).stdout
    assert "events 1 to" in verified and "all events are sealed" in verified
    assert last(first, "Seal")["previousHash"] in first.log.read_text()
    (path,) = shutil.copytree(first.data / "audit", tmp_path / "copy").iterdir()
    verify = ["audit", "verify", "--folder", path.parent, "--public-key", verified.split()[-1]]
    assert stator(*verify).returncode == 0
    path.write_text(path.read_text().replace("WrongSecret", "Unavailable"))
    done = stator(*verify)
    assert done.returncode == 1 and "the previous line was modified" in done.stderr


def test_requests_fail_while_a_required_audit_log_is_unwritable(tmp_path):
    (port,), data = clusters.free_ports(1), tmp_path / "data"
    arguments = [
        "dev",
        "--data",
        str(data),
        "--listen",
        f"127.0.0.1:{port}",
        "--audit",
        "required",
        "--audit-reads",
        "*",
    ]
    node = clusters.Node(arguments, port, tmp_path / "log", data)
    cluster = clusters.start(clusters.accelerated(clusters.Cluster([node], "anything", "goes")))
    try:
        node.stop()
        shutil.rmtree(data / "audit")
        (data / "audit").write_text("in the way")
        node.start().wait_ready()
        wait_for_verdict(node, DEGRADED, "the audit log of node 1 is not being written")
        with pytest.raises(ClientError, match="audit log"):
            create_table(cluster.client(attempts_max=1), "music")
        (data / "audit").unlink()
        create_table(cluster.client(), "music")
        send_dax_request(node)
        assert last(node, "GetItem", eventSource="dax.amazonaws.com")["requestParameters"]["key"] == {"pk": "a"}
        assert len(events(node, "CreateTable")) == 1
    finally:
        cluster.kill()


def test_request_is_audited_when_the_client_disconnects(audited):
    (node,) = audited.nodes
    create_table(audited.client(), "tailed", StreamSpecification=STREAM)
    # Tail blocks until records arrive. Over HTTP/2, closing the connection cancels the request.
    call = [
        "curl",
        "--http2-prior-knowledge",
        "--aws-sigv4",
        "aws:amz:us-east-1:dynamodb",
        "--user",
        f"{ROOT_KEY}:{ROOT_SECRET}",
    ]
    call += [
        "--max-time",
        "0.5",
        "--header",
        "X-Amz-Target: StatorAdmin.Tail",
        "--data-binary",
        "@-",
        f"{node.endpoint}/",
    ]

    def is_recorded():
        subprocess.run(call, input=b"\0\0\0\0\x08\x0a\x06tailed", capture_output=True)
        return "OutcomeUnknown" in text(node)

    wait_until(is_recorded, description="the event of the cancelled request")
    assert last(node, "Tail", errorCode="OutcomeUnknown", requestParameters={"tableName": "tailed"})
