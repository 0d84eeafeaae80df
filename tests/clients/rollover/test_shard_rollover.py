"""Each stream reader in docs/services/compatibility.md reads while its shard rolls over."""

import json
import os
import subprocess
import sys
from pathlib import Path

import boto3
import pytest
from bloop import BaseModel, Column, Engine, String

import cluster as clusters
from cluster import wait_until
from host_faults import set_clock
from test_functions import zipped

SECONDS_MAX = 120
PRINTING = """
def handle(event, context):
    for record in event["Records"]:
        print("got", record["dynamodb"]["Keys"]["step"]["S"])
"""


class Event(BaseModel):
    class Meta:
        table_name = "events"
        billing = {"mode": "on_demand"}
        stream = {"include": ["new"]}

    source = Column(String, hash_key=True)
    step = Column(String, range_key=True)


@pytest.fixture
def cluster(tmp_path):
    """One node with a table whose shards are five hours old but empty, so each rolls over after its first write."""
    cluster = clusters.one_node(tmp_path)
    (node,) = cluster.nodes
    node.arguments = ["dev", "--data", str(tmp_path / "data"), "--listen", f"127.0.0.1:{node.port}"]
    set_clock(node, "-5h")
    try:
        clusters.start(cluster)
        streams = boto3.client("dynamodbstreams", **cluster._settings(0, 3, 20, {}))
        Engine(dynamodb=cluster.client(), dynamodbstreams=streams).bind(Event)
        node.stop()
        node.variables = {}
        yield clusters.start(cluster)
    finally:
        cluster.kill()


@pytest.fixture
def javascript_readers(environment):
    """The process of readers.js, once it has listed the shards."""
    command = [os.environ["STATOR_NODE"], Path(__file__).with_name("readers.js"), Event.Meta.stream["arn"]]
    variables = environment | {"NODE_PATH": os.environ["STATOR_NODE_MODULES"]}
    with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "listed\n"
            yield process
        finally:
            process.kill()


def next_step(stream):
    return wait_until(lambda: next(stream), SECONDS_MAX, "a record")["new"].step


def test_all_readers_except_dynamodb_streams_readable_continue_in_the_child_shard(aws, role, javascript_readers):
    """One test covers all readers, because a node looks for old shards only every 30 seconds."""
    arn, streams, functions = Event.Meta.stream["arn"], boto3.client("dynamodbstreams"), boto3.client("lambda")
    functions.create_function(
        FunctionName="printing",
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=role,
        Code={"ZipFile": zipped(app=PRINTING)},
        Timeout=30,
    )
    functions.create_event_source_mapping(FunctionName="printing", EventSourceArn=arn, StartingPosition="TRIM_HORIZON")
    engine = Engine(dynamodb=boto3.client("dynamodb"), dynamodbstreams=streams)
    engine.bind(Event)
    stream = engine.stream(Event, "trim_horizon")

    def has_rolled_over():
        shards = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
        return any("ParentShardId" in shard for shard in shards)

    engine.save(Event(source="one", step="before"))
    assert next_step(stream) == "before"
    token = json.dumps(stream.token)
    wait_until(has_rolled_over, SECONDS_MAX, "the shard to roll over")
    engine.save(Event(source="one", step="after"))

    assert next_step(stream) == "after"
    assert next_step(engine.stream(Event, json.loads(token))) == "after"
    output, _ = javascript_readers.communicate(timeout=SECONDS_MAX)
    assert json.loads(output) == {"sdk": ["before", "after"], "library": ["before"]}

    logs = boto3.client("logs")

    def delivered():
        events = logs.filter_log_events(logGroupName="/aws/lambda/printing", filterPattern="got")["events"]
        return {event["message"].strip() for event in events}

    wait_until(lambda: logs.describe_log_groups()["logGroups"], SECONDS_MAX, "the function's log group")
    wait_until(lambda: delivered() == {"got before", "got after"}, SECONDS_MAX, "both records in the function's log")
