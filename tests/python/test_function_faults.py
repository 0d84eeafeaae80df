"""Functions and triggers on three nodes, while nodes crash and functions are updated and deleted under load."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from test_functions import ROLE, invoke, lambda_client, zipped
from test_triggers import STREAM, create_table, metric

KEYS, COUNT = "abcde", 8
# A function that appends each version of an item to that item's `seen` list.
RECORDING_FUNCTION = """
import os
import time

import boto3

database = boto3.client("dynamodb")


def handle(event, context):
    for record in event["Records"]:
        image = record["dynamodb"]["NewImage"]
        database.update_item(
            TableName=os.environ["NOTES"], Key={"pk": image["pk"]},
            UpdateExpression="SET seen = list_append(if_not_exists(seen, :none), :version)",
            ExpressionAttributeValues={":none": {"L": []}, ":version": {"L": [image["version"]]}})
        time.sleep(0.1)
"""
# A function that records its start in the table `started`, and then sleeps for `event` seconds.
SLEEPING_FUNCTION = """
import time

import boto3


def handle(event, context):
    boto3.client("dynamodb").put_item(TableName="started", Item={"pk": {"S": str(event)}})
    time.sleep(event)
    return event
"""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """A cluster whose nodes the tests may kill.

    Each table has one partition, so one leader processes all its records.
    """
    cluster = clusters.start(clusters.three_nodes(tmp_path_factory.mktemp("function-faults"), "--partitions", "1"))
    yield cluster
    cluster.kill()


def create_function(functions, name, code, **more):
    functions.create_function(
        FunctionName=name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Timeout=60,
        Code={"ZipFile": zipped(app=code)},
        **more,
    )


def test_trigger_delivers_all_records_in_order_despite_node_crashes(nodes):
    client, functions = nodes.client(attempts_max=20), lambda_client(nodes)
    create_table(client, "source", StreamSpecification=STREAM)
    create_table(client, "notes")
    create_function(functions, "listing", RECORDING_FUNCTION, Environment={"Variables": {"NOTES": "notes"}})
    stream = client.describe_table(TableName="source")["Table"]["LatestStreamArn"]
    functions.create_event_source_mapping(
        FunctionName="listing", EventSourceArn=stream, StartingPosition="TRIM_HORIZON"
    )

    def seen():
        """Returns each item's versions in order of first delivery."""
        items = client.scan(TableName="notes", ConsistentRead=True)["Items"]
        return {item["pk"]["S"]: list(dict.fromkeys(int(each["N"]) for each in item["seen"]["L"])) for item in items}

    def write(first):
        for version in range(first, first + COUNT):
            for key in KEYS:
                client.put_item(TableName="source", Item={"pk": {"S": key}, "version": {"N": str(version)}})

    def wait_for(versions):
        wait_until(lambda: sum(map(len, seen().values())) >= versions, 120, f"{versions} versions")

    def leader():
        """The node that leads the partition, where the function runs."""
        status = next(filter(None, (node.status() for node in nodes.nodes)))
        leaders = [partition["leader"] for partition in status["partitions"] if partition["table"] == "source"]
        return next((node for node in nodes.nodes if leaders == [node.status()["node_id"]]), None)

    write(0)
    wait_for(3)
    victim = wait_until(leader, description="a leader")
    client = nodes.client(node=nodes.nodes.index(victim) - 1, attempts_max=20)  # A surviving node.
    victim.kill()
    wait_for(COUNT * len(KEYS))
    victim.start().wait_ready()
    write(COUNT)
    wait_for(COUNT * len(KEYS) + 3)
    nodes.kill()
    for node in nodes.nodes:
        node.start()
    for node in nodes.nodes:
        node.wait_ready()
    wait_for(2 * COUNT * len(KEYS))
    assert seen() == {key: list(range(2 * COUNT)) for key in KEYS}


def test_a_function_is_updated_and_deleted_under_load(nodes):
    functions = lambda_client(nodes)
    code_returning = "def handle(event, context):\n    return {}\n".format
    create_function(functions, "loaded", code_returning(0))
    answers, stop = [[] for _ in nodes.nodes], threading.Event()

    def call(node):
        """Invokes the function in a loop and records each result or error code."""
        client = lambda_client(nodes, node)
        while not stop.is_set():
            try:
                answers[node].append(invoke(client, "loaded")[1])
            except ClientError as error:
                answers[node].append(error.response["Error"]["Code"])

    def all_answer(expected):
        wait_until(
            lambda: all(responses and responses[-1] == expected for responses in answers),
            60,
            f"{expected} of all nodes",
        )

    with ThreadPoolExecutor(len(nodes.nodes)) as pool:
        calls = [pool.submit(call, node) for node in range(len(nodes.nodes))]
        try:
            all_answer(0)
            for version in range(1, 4):
                functions.update_function_code(FunctionName="loaded", ZipFile=zipped(app=code_returning(version)))
                assert invoke(functions, "loaded")[1] == version, "the updating node must run the new code at once"
                all_answer(version)
            functions.delete_function(FunctionName="loaded")
            all_answer("ResourceNotFoundException")
        finally:
            stop.set()
        for called in calls:
            called.result()
    for responses in answers:
        assert list(dict.fromkeys(responses)) == [0, 1, 2, 3, "ResourceNotFoundException"], (
            "unexpected error or version order"
        )

    def invocation_counts():
        return [metric(node, "functions_invocations_total", "loaded") for node in nodes.nodes]

    wait_until(lambda: not any(invocation_counts()), description="the removal of the function's metrics")


def test_invocation_that_outlives_its_function_leaves_no_metrics(nodes):
    functions, client = lambda_client(nodes), nodes.client()
    create_table(client, "started")
    create_function(functions, "outliving", SLEEPING_FUNCTION)
    assert invoke(functions, "outliving", 0)[1] == 0

    def invocation_counts():
        return [metric(node, "functions_invocations_total", "outliving") for node in nodes.nodes]

    assert any(invocation_counts())
    with ThreadPoolExecutor(1) as pool:
        answer = pool.submit(invoke, functions, "outliving", 6)
        wait_until(lambda: client.scan(TableName="started")["Count"] == 2, description="the second invocation")
        functions.delete_function(FunctionName="outliving")
        wait_until(lambda: not any(invocation_counts()), description="the removal of the function's metrics")
        assert answer.result()[1] == 6
    wait_until(lambda: not any(invocation_counts()), description="the removal of the function's metrics")


def test_deleting_a_function_revokes_its_credentials(nodes):
    functions = lambda_client(nodes)
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    create_function(
        functions,
        "telling",
        f"import os\ndef handle(event, context):\n    return [os.environ[name] for name in {names}]\n",
    )
    access_key, secret_key, token = invoke(functions, "telling")[1]
    credentials = {"access_key": access_key, "secret_key": secret_key}
    client = boto3.client("dynamodb", **nodes._settings(0, 1, 20, credentials), aws_session_token=token)
    client.list_tables()
    functions.delete_function(FunctionName="telling")

    def refused():
        try:
            return not client.list_tables()
        except ClientError as error:
            return error.response["Error"]["Code"]

    assert wait_until(refused, description="the revocation of the credentials") == "UnrecognizedClientException"
