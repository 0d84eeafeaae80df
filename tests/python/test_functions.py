"""Functions: boto3's Lambda client against one node and three, with Python functions that call Stator themselves."""

import base64
import hashlib
import io
import itertools
import json
import subprocess
import urllib.error
import urllib.request
import zipfile

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError, EndpointConnectionError

import cluster as clusters
from cluster import REGION, wait_until
from execution_role import ROLE, create_role, create_role_in

NUMBERS = itertools.count(1)
ECHO = "def handle(event, context):\n    return event\n"


def zipped(**files):
    """Returns a zip of Python files. Each keyword is a file name without its extension: `app` becomes `app.py`."""
    memory = io.BytesIO()
    with zipfile.ZipFile(memory, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, text in files.items():
            archive.writestr(f"{name}.py", text)
    return memory.getvalue()


def lambda_client(cluster, node=0, seconds_max=60):
    """Returns a Lambda client that creates `ROLE` before it creates a function with that role."""

    def prepare_role(params, **_):
        if params.get("Role") == ROLE:
            create_role_in(cluster, node)

    client = boto3.client(
        "lambda",
        endpoint_url=cluster.nodes[node].endpoint,
        region_name=cluster.region,
        aws_access_key_id=cluster.access_key,
        aws_secret_access_key=cluster.secret_key,
        config=Config(retries={"total_max_attempts": 1}, connect_timeout=2, read_timeout=seconds_max),
    )
    client.meta.events.register("provide-client-params.lambda.CreateFunction", prepare_role)
    return client


@pytest.fixture(scope="module")
def functions(cluster):
    return lambda_client(cluster)


@pytest.fixture
def name():
    return f"function-{next(NUMBERS)}"


@pytest.fixture
def create_function(functions):
    """Returns a helper that creates functions. They are deleted after the test."""
    created = []

    def create_function(name, code=ECHO, **more):
        arguments = {
            "FunctionName": name,
            "Role": ROLE,
            "Runtime": "python3.12",
            "Handler": "app.handle",
            "Code": {"ZipFile": zipped(app=code)},
            "Timeout": 30,
        }
        reply = functions.create_function(**(arguments | more))
        created.append(name)
        functions.get_waiter("function_active_v2").wait(FunctionName=name)
        return reply

    yield create_function
    for name in created:
        try:
            functions.delete_function(FunctionName=name)
        except functions.exceptions.ResourceNotFoundException:
            pass


def invoke(functions, name, event=None, **more):
    reply = functions.invoke(FunctionName=name, Payload=json.dumps(event), **more)
    return reply, json.loads(reply["Payload"].read() or b"null")


def refused(call, **arguments):
    with pytest.raises(ClientError) as reported:
        call(**arguments)
    error = reported.value.response
    return error["ResponseMetadata"]["HTTPStatusCode"], error["Error"]["Code"], error["Error"]["Message"]


def test_function_can_be_created_read_updated_and_deleted(functions, create_function, name):
    created = create_function(name, Environment={"Variables": {"COLOUR": "red"}}, Tags={"team": "a"})
    code = zipped(app=ECHO)
    assert created["CodeSize"] == len(code)
    assert created["FunctionArn"] == f"arn:aws:lambda:{REGION}:000000000000:function:{name}"
    assert (created["State"], created["LastUpdateStatus"], created["Version"]) == ("Active", "Successful", "$LATEST")
    assert refused(create_function, name=name)[:2] == (409, "ResourceConflictException")

    described = functions.get_function(FunctionName=created["FunctionArn"])
    assert described["Tags"] == {"team": "a"}
    fetched = urllib.request.urlopen(described["Code"]["Location"]).read()
    assert base64.b64encode(hashlib.sha256(fetched).digest()).decode() == described["Configuration"]["CodeSha256"]
    with pytest.raises(urllib.error.HTTPError):
        urllib.request.urlopen(described["Code"]["Location"][:-4] + "AAAA")

    changed = functions.update_function_configuration(FunctionName=name, Timeout=20, RevisionId=created["RevisionId"])
    assert (changed["Timeout"], changed["Environment"]) == (20, {"Variables": {"COLOUR": "red"}})
    stale = {"FunctionName": name, "Timeout": 21, "RevisionId": created["RevisionId"]}
    assert refused(functions.update_function_configuration, **stale)[:2] == (412, "PreconditionFailedException")
    assert name in [each["FunctionName"] for page in pages(functions, "list_functions") for each in page["Functions"]]

    functions.delete_function(FunctionName=name)
    status, code, message = refused(functions.get_function, FunctionName=name)
    assert (status, code) == (404, "ResourceNotFoundException")
    assert message == f"Function not found: {created['FunctionArn']}"


def pages(functions, operation, **arguments):
    return functions.get_paginator(operation).paginate(**arguments)


def test_invalid_function_requests_return_lambda_error_messages(functions, create_function, name):
    status, code, message = refused(create_function, name="not a name")
    assert (status, code) == (400, "ValidationException")
    assert "at 'functionName' failed to satisfy constraint: Member must satisfy regular expression pattern" in message
    invalid = "InvalidParameterValueException"
    for code, words in [
        (b"no zip", "Could not unzip uploaded file. Please check your file, then try to upload again."),
        (
            zip_with_path("../out.py"),
            "Could not unzip uploaded file. Please check your file, then try to upload again.",
        ),
        (zip_bomb(), "Unzipped size must be smaller than 262144000 bytes"),
    ]:
        assert refused(create_function, name=name, Code={"ZipFile": code}) == (400, invalid, words)
    assert refused(create_function, name=name, Runtime="java21")[1] == invalid
    assert "NoSuchBucket" in refused(create_function, name=name, Code={"S3Bucket": "bucket", "S3Key": "key"})[2]
    assert refused(functions.invoke, FunctionName=name)[:2] == (404, "ResourceNotFoundException")


def zip_with_path(path):
    memory = io.BytesIO()
    with zipfile.ZipFile(memory, "w") as archive:
        archive.writestr(path, "")
    return memory.getvalue()


def zip_bomb():
    memory = io.BytesIO()
    with zipfile.ZipFile(memory, "w", zipfile.ZIP_DEFLATED) as archive:
        with archive.open("zeros", "w") as file:
            for _ in range(251):
                file.write(bytes(1 << 20))
    return memory.getvalue()


def test_large_zip_is_stored_and_downloaded_intact(functions, create_function, name):
    memory = io.BytesIO()
    with zipfile.ZipFile(memory, "w", zipfile.ZIP_STORED) as archive:
        archive.writestr("app.py", ECHO)
        archive.writestr("data", hashlib.shake_256(b"any").digest(3 << 20))
    created = create_function(name, Code={"ZipFile": memory.getvalue()})
    assert created["CodeSize"] == len(memory.getvalue())
    fetched = urllib.request.urlopen(functions.get_function(FunctionName=name)["Code"]["Location"]).read()
    assert fetched == memory.getvalue()


def test_invoke_returns_the_result_and_log_and_rejects_invalid_payloads(functions, create_function, name):
    create_function(name)
    reply, answer = invoke(functions, name, {"a": [1, "ü", None]}, LogType="Tail")
    assert answer == {"a": [1, "ü", None]}
    assert (reply["StatusCode"], reply["ExecutedVersion"]) == (200, "$LATEST")
    assert "FunctionError" not in reply
    log = base64.b64decode(reply["LogResult"]).decode()
    request_id = reply["ResponseMetadata"]["RequestId"]
    assert f"START RequestId: {request_id} Version: $LATEST" in log and "REPORT RequestId:" in log
    assert functions.invoke(FunctionName=name, InvocationType="DryRun")["StatusCode"] == 204
    status, code, _ = refused(functions.invoke, FunctionName=name, Payload=b"{")
    assert (status, code) == (400, "InvalidRequestContentException")
    assert refused(functions.invoke, FunctionName=name, Payload=b'"' + bytes(7 << 20) + b'"')[0] == 413


def test_invoke_reports_an_exception_as_a_function_error(functions, create_function, name):
    create_function(name, "def handle(event, context):\n    raise ValueError('no ' + event)\n")
    reply, answer = invoke(functions, name, "luck")
    assert reply["FunctionError"] == "Unhandled"
    assert (answer["errorType"], answer["errorMessage"]) == ("ValueError", "no luck")


def test_function_calls_stator_with_its_own_credentials(cluster, functions, create_function, name):
    table = f"table-of-{name}"
    client = cluster.client()
    client.create_table(
        TableName=table,
        KeySchema=[{"AttributeName": "h", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "h", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=table, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    code = (
        "import boto3, os\n"
        "table = boto3.resource('dynamodb').Table(os.environ['TABLE'])\n"
        "def handle(event, context):\n"
        "    table.put_item(Item={'h': event})\n"
        "    return table.get_item(Key={'h': event}, ConsistentRead=True)['Item']\n"
    )
    create_function(name, code, Environment={"Variables": {"TABLE": table}}, MemorySize=256)
    reply, answer = invoke(functions, name, "k")
    assert answer == {"h": "k"}, answer
    client.delete_table(TableName=table)


@pytest.fixture
def client_of_tls_node(tmp_path):
    """Returns a function that creates clients for a node that serves HTTPS."""
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-nodes",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-days",
            "2",
            "-subj",
            "/CN=stator",
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-out",
            certificate,
            "-keyout",
            key,
        ],
        check=True,
        capture_output=True,
    )
    cluster = clusters.started_nodes(tmp_path, 1, "--tls-cert", str(certificate), "--tls-key", str(key))
    node = cluster.nodes[0].start()

    def client(service):
        return boto3.client(
            service,
            endpoint_url=f"https://127.0.0.1:{node.port}",
            verify=str(certificate),
            region_name=REGION,
            aws_access_key_id=cluster.access_key,
            aws_secret_access_key=cluster.secret_key,
        )

    def is_ready():
        try:
            return client("dynamodb").list_tables()
        except EndpointConnectionError:
            return False

    wait_until(is_ready, description="a node that serves HTTPS")
    yield client
    cluster.kill()


def test_function_can_call_a_tls_node_without_configuring_a_certificate(client_of_tls_node, name):
    database, functions = client_of_tls_node("dynamodb"), client_of_tls_node("lambda")
    create_role(client_of_tls_node("iam"))
    records_table(database, name)
    code = (
        "import boto3\n"
        "def handle(event, context):\n"
        "    boto3.client('dynamodb').put_item(TableName=event, Item={'id': {'S': 'k'}})\n"
    )
    functions.create_function(
        FunctionName=name,
        Role=ROLE,
        Runtime="python3.12",
        Handler="app.handle",
        Timeout=30,
        Code={"ZipFile": zipped(app=code)},
    )
    reply, answer = invoke(functions, name, name)
    assert "FunctionError" not in reply, answer
    assert database.scan(TableName=name)["Count"] == 1


def test_publish_version_after_a_new_description_creates_a_version(functions, create_function, name):
    create_function(name, "def handle(event, context):\n    return 1\n")

    def publish(**more):
        version = functions.publish_version(FunctionName=name, **more)
        return version["Version"], version["Description"]

    assert publish(Description="first") == publish() == ("1", "first")
    functions.update_function_configuration(FunctionName=name, Description="build 2")
    assert publish() == publish() == ("2", "build 2")


def test_published_versions_are_immutable_and_aliases_can_be_rerouted(functions, create_function, name):
    create_function(name, "def handle(event, context):\n    return 'one'\n")
    first = functions.publish_version(FunctionName=name)
    assert first["Version"] == "1"
    assert functions.publish_version(FunctionName=name)["Version"] == "1", "unchanged code must not create a version"
    code = zipped(app="def handle(event, context):\n    return 'two'\n")
    updated = functions.update_function_code(FunctionName=name, ZipFile=code, Publish=True)
    assert updated["Version"] == "2"
    assert [invoke(functions, name, Qualifier=each)[1] for each in ("1", "2")] == ["one", "two"]
    alias = functions.create_alias(FunctionName=name, Name="live", FunctionVersion="1")
    reply, answer = invoke(functions, alias["AliasArn"])
    assert (answer, reply["ExecutedVersion"]) == ("one", "1")
    routing = {"AdditionalVersionWeights": {"2": 1.0}}
    functions.update_alias(FunctionName=name, Name="live", RoutingConfig=routing)
    assert invoke(functions, f"{name}:live")[0]["ExecutedVersion"] == "2"
    assert refused(functions.delete_function, FunctionName=name, Qualifier="1")[1] == "ResourceConflictException"
    functions.delete_alias(FunctionName=name, Name="live")
    functions.delete_function(FunctionName=name, Qualifier="1")
    versions = [
        each["Version"]
        for page in pages(functions, "list_versions_by_function", FunctionName=name)
        for each in page["Versions"]
    ]
    assert versions == ["$LATEST", "2"]
    assert refused(functions.invoke, FunctionName=name, Qualifier="1")[0] == 404


def test_reserved_concurrency_is_enforced(functions, create_function, name):
    create_function(name)
    functions.put_function_concurrency(FunctionName=name, ReservedConcurrentExecutions=0)
    assert functions.get_function(FunctionName=name)["Concurrency"] == {"ReservedConcurrentExecutions": 0}
    with pytest.raises(functions.exceptions.TooManyRequestsException) as reported:
        functions.invoke(FunctionName=name)
    assert reported.value.response["Reason"] == "ReservedFunctionConcurrentInvocationLimitExceeded"
    functions.delete_function_concurrency(FunctionName=name)
    assert invoke(functions, name, 1)[1] == 1
    too_many = {"FunctionName": name, "ReservedConcurrentExecutions": 901}
    assert refused(functions.put_function_concurrency, **too_many)[1] == "InvalidParameterValueException"


def test_function_tags_permissions_and_settings_are_stored(functions, create_function, name):
    arn = create_function(name)["FunctionArn"]
    functions.tag_resource(Resource=arn, Tags={"a": "1", "b": "2"})
    functions.untag_resource(Resource=arn, TagKeys=["a"])
    assert functions.list_tags(Resource=arn)["Tags"] == {"b": "2"}
    functions.add_permission(
        FunctionName=name, StatementId="s", Action="lambda:InvokeFunction", Principal="s3.amazonaws.com"
    )
    policy = json.loads(functions.get_policy(FunctionName=name)["Policy"])
    assert policy["Statement"][0]["Principal"] == {"Service": "s3.amazonaws.com"}
    functions.remove_permission(FunctionName=name, StatementId="s")
    assert refused(functions.get_policy, FunctionName=name)[0] == 404
    functions.put_function_recursion_config(FunctionName=name, RecursiveLoop="Allow")
    assert functions.get_function_recursion_config(FunctionName=name)["RecursiveLoop"] == "Allow"
    assert functions.get_runtime_management_config(FunctionName=name)["UpdateRuntimeOn"] == "Auto"
    functions.get_function_code_signing_config(FunctionName=name)
    assert functions.get_account_settings()["AccountLimit"]["ConcurrentExecutions"] == 1000
    configured = functions.put_function_event_invoke_config(FunctionName=name, MaximumRetryAttempts=1)
    assert configured["FunctionArn"] == f"{arn}:$LATEST" and configured["MaximumRetryAttempts"] == 1
    assert len(functions.list_function_event_invoke_configs(FunctionName=name)["FunctionEventInvokeConfigs"]) == 1
    functions.delete_function_event_invoke_config(FunctionName=name)
    assert refused(functions.get_function_event_invoke_config, FunctionName=name)[0] == 404
    queue = {"OnFailure": {"Destination": f"arn:aws:sqs:{REGION}:000000000000:queue"}}
    reported = refused(functions.put_function_event_invoke_config, FunctionName=name, DestinationConfig=queue)
    assert reported[1] == "InvalidParameterValueException" and "arn:aws:sqs" in reported[2]


def records_table(client, table):
    client.create_table(
        TableName=table,
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=table, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    return f"arn:aws:dynamodb:{REGION}:000000000000:table/{table}"


def test_async_invocation_results_are_sent_to_their_destinations(cluster, functions, create_function, name):
    client = cluster.client()
    table = f"records-of-{name}"
    arn = records_table(client, table)
    create_function(name, "def handle(event, context):\n    return 1 / event['by']\n")
    functions.put_function_event_invoke_config(
        FunctionName=name,
        MaximumRetryAttempts=0,
        DestinationConfig={"OnSuccess": {"Destination": arn}, "OnFailure": {"Destination": arn}},
    )
    sent = {}
    for by, padding in ((2, ""), (0, ""), (4, "x" * 700_000)):
        payload = json.dumps({"by": by, "padding": padding})
        reply = functions.invoke(FunctionName=name, InvocationType="Event", Payload=payload)
        assert reply["StatusCode"] == 202
        sent[reply["ResponseMetadata"]["RequestId"]] = by
    reported = {}

    def all_are_recorded():
        for item in client.scan(TableName=table, ConsistentRead=True)["Items"]:
            reported[item["id"]["S"]] = json.loads(item["record"]["S"])
        return len(reported) == len(sent)

    wait_until(all_are_recorded, description="records of all events")
    for request, by in sent.items():
        record = reported[request]
        assert record["requestContext"]["condition"] == ("Success" if by else "RetriesExhausted")
        assert record["requestContext"]["functionArn"].endswith(f":{name}:$LATEST")
        if by == 0:
            assert record["responseContext"]["functionError"] == "Unhandled"
            assert record["requestPayload"]["by"] == 0
    client.delete_table(TableName=table)


def test_node_without_a_sandbox_serves_tables_and_refuses_functions_with_a_warning(tmp_path, monkeypatch):
    """Simulates a machine that forbids user namespaces, without the `best-effort` flag that other tests pass."""
    if subprocess.run(["unshare", "--user", "true"]).returncode == 0:
        forbid = 'echo 0 > /proc/sys/user/max_user_namespaces && exec "$0" "$@"'
        program = tmp_path / "stator"
        program.write_text(
            f"#!/bin/sh\nexec unshare --user --map-root-user sh -c '{forbid}' {clusters.binary()} \"$@\"\n"
        )
        program.chmod(0o755)
        monkeypatch.setenv("STATOR_BINARY", str(program))
        # The node appears to run as root, and must not use the real root's folders in /tmp.
        monkeypatch.setenv("TMPDIR", str(tmp_path))
    cluster = clusters.started_nodes(tmp_path, 1)
    (node,) = cluster.nodes
    node.arguments = [argument for argument in node.arguments if argument not in ("--functions-sandbox", "best-effort")]
    clusters.start(cluster)
    try:
        assert cluster.client().list_tables()["TableNames"] == []
        assert node.status()["warnings"] == [], "no warning is expected before functions are used"
        function = {"Runtime": "python3.12", "Handler": "app.handle", "Code": {"ZipFile": zipped(app=ECHO)}}
        code, kind, text = refused(lambda_client(cluster).create_function, FunctionName="f", Role=ROLE, **function)
        assert (code, kind) == (400, "InvalidParameterValueException")
        assert "namespaces" in text and "--functions-sandbox best-effort" in text
        (warning,) = node.status()["warnings"]
        assert warning.replace("node 1", "this node", 1) in text
    finally:
        cluster.kill()


@pytest.fixture
def dedicated_node(tmp_path):
    """A single `stator start` node that retries failed events after one second."""
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1, "--functions-retry-delay", "1"))
    yield cluster
    cluster.kill()


def test_accepted_async_events_survive_a_node_crash(dedicated_node, name):
    cluster = dedicated_node
    functions, client = lambda_client(cluster), cluster.client()
    arn = records_table(client, "records")
    functions.create_function(
        FunctionName=name,
        Role=ROLE,
        Runtime="python3.12",
        Handler="app.handle",
        Timeout=30,
        Code={"ZipFile": zipped(app="import time\ndef handle(event, context):\n    time.sleep(1)\n    return event\n")},
    )
    functions.put_function_event_invoke_config(FunctionName=name, DestinationConfig={"OnSuccess": {"Destination": arn}})
    sent = set()
    for number in range(5):
        reply = functions.invoke(FunctionName=name, InvocationType="Event", Payload=json.dumps(number))
        sent.add(reply["ResponseMetadata"]["RequestId"])
    cluster.nodes[0].kill()
    cluster.nodes[0].start().wait_ready()

    def reported():
        items = client.scan(TableName="records", ConsistentRead=True)["Items"]
        return {item["id"]["S"] for item in items}

    wait_until(lambda: reported() == sent, seconds_max=60, description="records of all events")


def test_failed_async_event_is_retried_twice_and_then_dead_lettered(dedicated_node, name):
    cluster = dedicated_node
    functions, client = lambda_client(cluster), cluster.client()
    arn = records_table(client, "records")
    functions.create_function(
        FunctionName=name,
        Role=ROLE,
        Runtime="python3.12",
        Handler="app.handle",
        Timeout=30,
        Code={"ZipFile": zipped(app="def handle(event, context):\n    raise KeyError(event)\n")},
        DeadLetterConfig={"TargetArn": arn},
    )
    reply = functions.invoke(FunctionName=name, InvocationType="Event", Payload=b'"poison"')
    request = reply["ResponseMetadata"]["RequestId"]

    def dead_letter():
        return client.get_item(TableName="records", Key={"id": {"S": request}}, ConsistentRead=True).get("Item")

    item = wait_until(dead_letter, seconds_max=60, description="a dead letter")
    assert json.loads(item["record"]["S"]) == "poison"
    assert f'stator_functions_errors_total{{function="{name}"}} 3' in cluster.nodes[0].metrics(), (
        "expected one attempt and two retries"
    )


def test_function_code_is_available_on_other_nodes_after_a_crash(tmp_path, name):
    cluster = clusters.start(clusters.three_nodes(tmp_path))
    try:
        lambda_client(cluster).create_function(
            FunctionName=name,
            Role=ROLE,
            Runtime="python3.12",
            Handler="app.handle",
            Timeout=30,
            Code={"ZipFile": zipped(app=ECHO)},
        )
        assert invoke(lambda_client(cluster, node=1), name, 1)[1] == 1
        cluster.nodes[0].kill()

        def answered():
            try:
                return invoke(lambda_client(cluster, node=2), name, {"a": 2})[1] == {"a": 2}
            except ClientError:
                return False

        wait_until(answered, seconds_max=60, description="a response from another node")
        reply = lambda_client(cluster, node=1).get_function(FunctionName=name)
        assert urllib.request.urlopen(reply["Code"]["Location"]).status == 200
    finally:
        cluster.kill()
