"""Functions: streamed responses, the queue for instances, and buckets as failure destinations."""

import base64
import concurrent.futures
import io
import json
import re
import subprocess
import zipfile

import pytest
from botocore.exceptions import ReadTimeoutError

import cluster as clusters
from cluster import wait_until
from test_functions import ECHO, ROLE, lambda_client, refused
from test_triggers import STREAM, create_table

# Waits until the table that the event names exists, so that a test decides when the function returns.
WAITS = """
import time
import boto3

database = boto3.client("dynamodb")


def handle(event, context):
    while event not in database.list_tables()["TableNames"]:
        time.sleep(0.05)
    return event
"""
FAILS = "def handle(event, context):\n    raise ValueError('always')\n"
STREAMS = """
const fs = require('fs');
const { Readable, promises: { pipeline } } = require('stream');
const sleep = (ms) => new Promise((wake) => setTimeout(wake, ms));

exports.handle = awslambda.streamifyResponse(async (event, stream, context) => {
  if (event.early) throw new RangeError('early');
  if (event.megabytes) {
    return pipeline(Readable.from(Array(event.megabytes).fill(Buffer.alloc(1 << 20, 'x'))), stream);
  }
  stream.write('one,');
  await sleep(event.sleep || 0);
  stream.write('two');
  console.log('streamed');
  if (event.late) throw new TypeError(event.late);
  if (event.uncaught) await new Promise(() => stream.write('!', () => setImmediate(() => fs.statSync('/none'))));
  if (event.exit) await new Promise(() => stream.write('!', () => process.exit(3)));
  stream.end();
});
"""
TIME = r"\d{4}/\d\d/\d\d/\d{4}-\d\d-\d\dT\d\d\.\d\d\.\d\d"
UUID = r"[0-9a-f-]{36}"


@pytest.fixture(scope="module")
def buckets(tmp_path_factory):
    return tmp_path_factory.mktemp("buckets")


@pytest.fixture(scope="module")
def node(tmp_path_factory, buckets):
    """A single node whose memory for functions fits one instance of 1,024 MB."""
    nodes = clusters.one_node(tmp_path_factory.mktemp("node"), "--functions-memory", "1GiB", "--buckets", str(buckets))
    yield clusters.start(nodes)
    nodes.kill()


@pytest.fixture(scope="module")
def functions(node):
    return lambda_client(node)


def create(functions, name, code, file="app.py", **more):
    memory = io.BytesIO()
    with zipfile.ZipFile(memory, "w") as archive:
        archive.writestr(file, code)
    runtime = "python3.12" if file.endswith(".py") else "nodejs20.x"
    settings = {"Runtime": runtime, "Handler": "app.handle", "Role": ROLE, "Timeout": 60, "MemorySize": 1024} | more
    functions.create_function(FunctionName=name, Code={"ZipFile": memory.getvalue()}, **settings)
    return name


def streamed(functions, name, event, **more):
    """Returns the bytes of a streamed response, and its InvokeComplete event."""
    reply = functions.invoke_with_response_stream(FunctionName=name, Payload=json.dumps(event), **more)
    assert (reply["StatusCode"], reply["ExecutedVersion"]) == (200, more.get("Qualifier", "$LATEST"))
    *chunks, last = reply["EventStream"]
    return b"".join(chunk["PayloadChunk"]["Payload"] for chunk in chunks), last["InvokeComplete"]


def queued(node):
    return node.metric("stator_functions_queued_invocations")


def status(node):
    """Returns the output of `stator status`."""
    keys = {"AWS_ACCESS_KEY_ID": node.access_key, "AWS_SECRET_ACCESS_KEY": node.secret_key, "AWS_REGION": node.region}
    command = [clusters.binary(), "status", "--endpoint", node.nodes[0].endpoint]
    return subprocess.run(command, capture_output=True, text=True, timeout=20, env=keys).stdout


def test_burst_waits_for_an_instance_but_reserved_concurrency_is_refused_at_once(node, functions):
    name = create(functions, "burst", WAITS)
    functions.put_function_concurrency(FunctionName=name, ReservedConcurrentExecutions=12)
    clients = [lambda_client(node) for _ in range(12)]
    with concurrent.futures.ThreadPoolExecutor(12) as threads:
        calls = [threads.submit(client.invoke, FunctionName=name, Payload='"burst"') for client in clients]
        try:
            wait_until(lambda: queued(node) == 11)
            assert node.metric("stator_functions_queued_bytes") == 11 * len('"burst"')
            assert "functions: 11 invocations waiting for an instance on node" in status(node)
            assert refused(functions.invoke, FunctionName=name)[0] == 429
            assert refused(functions.invoke_with_response_stream, FunctionName=name)[0] == 429
        finally:
            create_table(node.client(), "burst")
        assert [call.result()["Payload"].read() for call in calls] == [b'"burst"'] * 12
    assert queued(node) == 0


def test_function_runs_at_once_while_a_slow_one_has_a_backlog(node, functions):
    slow, other = create(functions, "slow", WAITS, MemorySize=256), create(functions, "other", ECHO, MemorySize=256)
    clients = [lambda_client(node) for _ in range(5)]
    with concurrent.futures.ThreadPoolExecutor(5) as threads:
        calls = [threads.submit(client.invoke, FunctionName=slow, Payload='"slow"') for client in clients]
        try:
            started = 'stator_functions_cold_starts_total{function="slow"}'
            wait_until(lambda: node.metric(started) + queued(node) == 5)
            assert queued(node) == 3, "a function must leave half of the memory"
            assert "FunctionError" not in functions.invoke(FunctionName=other, Payload="{}")
        finally:
            create_table(node.client(), "slow")
        assert [call.result()["Payload"].read() for call in calls] == [b'"slow"'] * 5


def test_function_keeps_its_instance_and_passes_a_large_one_that_waits_for_room(node, functions):
    busy, small = create(functions, "busy", WAITS, MemorySize=128), create(functions, "small", ECHO, MemorySize=128)
    large, started = create(functions, "large", ECHO), 'stator_functions_cold_starts_total{{function="{}"}}'.format
    functions.invoke(FunctionName=small)
    with concurrent.futures.ThreadPoolExecutor(2) as threads:
        threads.submit(lambda_client(node).invoke, FunctionName=busy, Payload='"busy"')
        try:
            wait_until(lambda: node.metric(started(busy)) == 1)
            waiting = threads.submit(lambda_client(node).invoke, FunctionName=large)
            wait_until(lambda: queued(node) == 1)
            functions.invoke(FunctionName=small)
            assert node.metric(started(small)) == 1
        finally:
            create_table(node.client(), "busy")
        assert waiting.result()["StatusCode"] == 200


def test_event_waits_for_an_instance_of_a_full_node(node, functions):
    name = create(functions, "turns", WAITS)
    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        running = threads.submit(functions.invoke, FunctionName=name, Payload='"turns"')
        try:
            wait_until(lambda: node.metric('stator_functions_cold_starts_total{function="turns"}') == 1)
            functions.invoke(FunctionName=name, InvocationType="Event", Payload='"turns"')
            wait_until(lambda: queued(node) == 1)
        finally:
            create_table(node.client(), "turns")
        assert running.result()["StatusCode"] == 200
    wait_until(lambda: node.metric('stator_functions_invocations_total{function="turns"}') == 2)


def test_waiting_invocation_is_cancelled_when_its_client_disconnects(node, functions):
    name = create(functions, "left", WAITS)
    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        running = threads.submit(functions.invoke, FunctionName=name, Payload='"left"')
        try:
            wait_until(lambda: node.metric('stator_functions_cold_starts_total{function="left"}') == 1)
            with pytest.raises(ReadTimeoutError):
                lambda_client(node, seconds_max=1).invoke(FunctionName=name, Payload='"left"')
            wait_until(lambda: node.metric('stator_functions_queue_seconds_count{outcome="cancelled"}') == 1)
        finally:
            create_table(node.client(), "left")
        assert running.result()["StatusCode"] == 200
    assert (queued(node), node.metric('stator_functions_invocations_total{function="left"}')) == (0, 1)


def test_function_that_does_not_stream_can_be_invoked_with_a_response_stream(functions):
    name, large = create(functions, "buffered", ECHO), "x" * 3_000_000
    version = functions.publish_version(FunctionName=name)["Version"]
    assert streamed(functions, name, large, Qualifier=version) == (json.dumps(large).encode(), {})
    assert functions.invoke_with_response_stream(FunctionName=name, InvocationType="DryRun")["StatusCode"] == 204
    invalid = refused(functions.invoke_with_response_stream, FunctionName=name, InvocationType="Event")
    assert invalid[:2] == (400, "ValidationException")
    assert refused(functions.invoke_with_response_stream, FunctionName="missing")[0] == 404
    body, complete = streamed(functions, create(functions, "raises", FAILS), {})
    assert (body, complete["ErrorCode"]) == (b"", "ValueError")
    assert json.loads(complete["ErrorDetails"])["errorMessage"] == "always"


def test_streaming_function_answers_both_operations_and_only_a_stream_may_exceed_6_mb(functions):
    name = create(functions, "streams", STREAMS, "app.js")
    body, complete = streamed(functions, name, {}, LogType="Tail")
    assert body == b"one,two" and "ErrorCode" not in complete
    assert b"\tINFO\tstreamed\nEND RequestId" in base64.b64decode(complete["LogResult"])
    assert streamed(functions, name, {"megabytes": 20}) == (b"x" * (20 << 20), {})
    too_large = functions.invoke(FunctionName=name, Payload='{"megabytes": 7}')
    assert json.load(too_large["Payload"])["errorType"] == "Function.ResponseSizeTooLarge"
    assert functions.invoke(FunctionName=name)["Payload"].read() == b"one,two"


def test_error_of_a_streaming_function_follows_the_bytes_that_it_wrote(functions):
    name = create(functions, "errors", STREAMS, "app.js")
    for event, expected, code in [
        ({"early": True}, b"", "RangeError"),
        ({"late": "short"}, b"one,two", "TypeError"),
        ({"late": "long" * 10_000}, b"one,two", "TypeError"),
        ({"exit": True}, b"one,two!", "Runtime.ExitError"),
        ({"uncaught": True}, b"one,two!", "Error"),
    ]:
        body, complete = streamed(functions, name, event)
        assert complete["ErrorCode"] == code, event
        # An exit can overtake the last bytes.
        assert expected.startswith(body) if "exit" in event else body == expected, event


@pytest.mark.slow
def test_first_chunk_arrives_while_the_function_still_runs(node, functions):
    name = create(functions, "sleeps", STREAMS, "app.js", Timeout=10)
    events = iter(functions.invoke_with_response_stream(FunctionName=name, Payload='{"sleep": 600000}')["EventStream"])
    assert next(events) == {"PayloadChunk": {"Payload": b"one,"}}
    assert node.metric('stator_functions_invocations_total{function="sleeps"}') == 0
    assert next(events)["InvokeComplete"]["ErrorCode"] == "Sandbox.Timedout"


def only_object(bucket):
    """Waits for the only record in a bucket, and returns its key and its contents."""

    def records():
        return [path for path in bucket.glob("aws/lambda/**/20*T*") if path.is_file()]

    wait_until(records, 60)
    [path] = records()
    return str(path.relative_to(bucket)), json.loads(path.read_bytes())


def test_failed_event_is_written_to_the_on_failure_bucket(functions, buckets):
    name, target = create(functions, "failed-event", FAILS), {"Destination": "arn:aws:s3:::events"}
    configure = functions.put_function_event_invoke_config
    missing = refused(configure, FunctionName=name, DestinationConfig={"OnFailure": target})
    assert missing[1] == "InvalidParameterValueException"
    (buckets / "events").mkdir()
    assert refused(configure, FunctionName=name, DestinationConfig={"OnSuccess": target})[0] == 400
    configure(FunctionName=name, MaximumRetryAttempts=0, DestinationConfig={"OnFailure": target})
    event = "x" * ((1 << 20) - 2)
    reply = functions.invoke(FunctionName=name, InvocationType="Event", Payload=json.dumps(event))
    key, record = only_object(buckets / "events")
    assert re.fullmatch(f"aws/lambda/async/{name}/{TIME}-{reply['ResponseMetadata']['RequestId']}", key)
    assert (record["requestContext"]["condition"], record["requestPayload"]) == ("RetriesExhausted", event)
    assert record["responsePayload"]["errorType"] == "ValueError"


def test_failed_batch_is_written_to_the_on_failure_bucket(node, functions, buckets):
    client, destination = node.client(), {"OnFailure": {"Destination": "arn:aws:s3:::batches"}}
    create_table(client, "source", StreamSpecification=STREAM)
    client.put_item(TableName="source", Item={"pk": {"S": "a"}})
    settings = {
        "FunctionName": create(functions, "failed-batch", FAILS),
        "EventSourceArn": client.describe_table(TableName="source")["Table"]["LatestStreamArn"],
        "StartingPosition": "TRIM_HORIZON",
        "MaximumRetryAttempts": 0,
        "DestinationConfig": destination,
    }
    assert refused(functions.create_event_source_mapping, **settings)[1] == "InvalidParameterValueException"
    (buckets / "batches").mkdir()
    mapping = functions.create_event_source_mapping(**settings)
    assert mapping["DestinationConfig"] == destination
    key, record = only_object(buckets / "batches")
    assert re.fullmatch(f"aws/lambda/{mapping['UUID']}/{record['DDBStreamBatchInfo']['shardId']}/{TIME}-{UUID}", key)
    assert record["requestContext"]["condition"] == "RetryAttemptsExhausted"
    assert [change["dynamodb"]["Keys"] for change in json.loads(record["payload"])["Records"]] == [{"pk": {"S": "a"}}]
