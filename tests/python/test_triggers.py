"""Event source mappings: changes to a table invoke a function, on one node and on three."""

import json
import os
import pathlib
import re
import subprocess
import sys
import time

import pytest
from botocore.exceptions import ClientError

from cluster import wait_until
from conftest import drop_table
from node_fixtures import on_one_and_three_nodes, on_three_nodes
from test_functions import ROLE, lambda_client, zipped

EXAMPLE = pathlib.Path(__file__).parents[2] / "examples" / "orders" / "run.py"
# Writes each stream record to a table, and fails on items that have a `fails` attribute.
RECORDER_CODE = """
import os
import boto3

database = boto3.client("dynamodb")


def handle(event, context):
    for record in event["Records"]:
        change = record["dynamodb"]
        if change.get("NewImage", {}).get("fails"):
            raise ValueError("this one fails")
        database.put_item(TableName=os.environ["NOTES"], Item={
            "pk": {"S": record["eventID"]}, "name": {"S": record["eventName"]},
            "of": change["Keys"]["pk"], "source": {"S": record["eventSourceARN"]}})
"""
# Writes the records that an on-failure destination receives to a table.
DESTINATION_CODE = """
import os
import boto3

database = boto3.client("dynamodb")


def handle(event, context):
    for record in event["payload"]["Records"]:
        database.put_item(TableName=os.environ["NOTES"], Item={
            "pk": {"S": record["eventID"]}, "name": {"S": event["requestContext"]["condition"]},
            "of": record["dynamodb"]["Keys"]["pk"]})
"""
# A function that triggers itself: for each number, it writes the next one through one of three APIs, up to 20 in a row.
# It fails on the number 120.
LOOP_CODE = """
import boto3

database = boto3.client("dynamodb")


def handle(event, context):
    for record in event["Records"]:
        table = record["eventSourceARN"].split("/")[1]
        number = int(record["dynamodb"]["Keys"]["pk"]["S"]) + 1
        item = {"pk": {"S": str(number)}}
        assert number != 121
        if number % 100 > 20:
            continue
        if number % 3 == 0:
            database.put_item(TableName=table, Item=item)
        elif number % 3 == 1:
            database.transact_write_items(TransactItems=[{"Put": {"TableName": table, "Item": item}}])
        else:
            database.batch_write_item(RequestItems={table: [{"PutRequest": {"Item": item}}]})
"""

STREAM = {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}


def create_table(client, name, **more):
    """Creates a table with only a string partition key, as an on-failure destination requires."""
    client.create_table(
        TableName=name,
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[{"AttributeName": "pk", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}],
        **more,
    )
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})


@pytest.fixture(scope="module")
def functions(cluster):
    return lambda_client(cluster)


@pytest.fixture
def source(client, table_name):
    create_table(client, table_name, StreamSpecification=STREAM)
    yield client.describe_table(TableName=table_name)["Table"]
    drop_table(client, table_name)


@pytest.fixture
def notes(client, table_name):
    create_table(client, f"{table_name}-notes")
    yield f"{table_name}-notes"
    drop_table(client, f"{table_name}-notes")


@pytest.fixture
def function(functions, table_name, notes):
    functions.create_function(
        FunctionName=table_name,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Code={"ZipFile": zipped(app=RECORDER_CODE)},
        Timeout=20,
        Environment={"Variables": {"NOTES": notes}},
    )
    yield table_name
    functions.delete_function(FunctionName=table_name)


@pytest.fixture
def mapping(functions, source, function):
    created = []

    def create(**more):
        parameters = {"StartingPosition": "TRIM_HORIZON", **more}
        created.append(
            functions.create_event_source_mapping(
                FunctionName=function, EventSourceArn=source["LatestStreamArn"], **parameters
            )
        )
        return created[-1]

    yield create
    for one in created:
        functions.delete_event_source_mapping(UUID=one["UUID"])


def recorded_events(client, notes):
    items = client.scan(TableName=notes, ConsistentRead=True)["Items"]
    return sorted((item["name"]["S"], item["of"]["S"]) for item in items)


def code_of(error):
    return error.value.response["Error"]["Code"], error.value.response["Error"]["Message"]


def test_table_changes_invoke_function(client, source, mapping, notes):
    name, arn = source["TableName"], source["LatestStreamArn"]
    client.put_item(TableName=name, Item={"pk": {"S": "before"}})
    mapping()
    client.put_item(TableName=name, Item={"pk": {"S": "after"}})
    client.delete_item(TableName=name, Key={"pk": {"S": "before"}})
    expected = [("INSERT", "after"), ("INSERT", "before"), ("REMOVE", "before")]
    wait_until(lambda: recorded_events(client, notes) == expected, 60)
    assert {item["source"]["S"] for item in client.scan(TableName=notes, ConsistentRead=True)["Items"]} == {arn}


def test_filter_criteria_pass_only_matching_records(client, source, mapping, notes):
    name = source["TableName"]
    pattern = json.dumps({"dynamodb": {"NewImage": {"kind": {"S": [{"prefix": "good"}]}}}})
    mapping(FilterCriteria={"Filters": [{"Pattern": pattern}]})
    for number, kind in enumerate(["bad", "good", "goodbye", "no good"]):
        client.put_item(TableName=name, Item={"pk": {"S": str(number)}, "kind": {"S": kind}})
    wait_until(lambda: recorded_events(client, notes) == [("INSERT", "1"), ("INSERT", "2")], 60)


def test_record_that_always_fails_is_sent_to_the_on_failure_table(client, source, mapping, notes, table_name):
    sink = f"{table_name}-sink"
    create_table(client, sink)
    try:
        table = client.describe_table(TableName=sink)["Table"]["TableArn"]
        mapping(
            MaximumRetryAttempts=1,
            BisectBatchOnFunctionError=True,
            DestinationConfig={"OnFailure": {"Destination": table}},
        )
        for number in range(6):
            item = {"pk": {"S": str(number)}} | ({"fails": {"BOOL": True}} if number == 3 else {})
            client.put_item(TableName=source["TableName"], Item=item)
        wait_until(lambda: {of for _, of in recorded_events(client, notes)} == {"0", "1", "2", "4", "5"}, 60)
        wait_until(lambda: client.scan(TableName=sink, ConsistentRead=True)["Count"] == 1, 60)
        [discarded] = client.scan(TableName=sink, ConsistentRead=True)["Items"]
        assert json.loads(discarded["payload"]["S"])["dynamodb"]["Keys"] == {"pk": {"S": "3"}}
    finally:
        drop_table(client, sink)


def test_discarded_record_is_sent_to_failure_function(client, functions, source, mapping, notes, table_name):
    destination = f"{table_name}-told"
    functions.create_function(
        FunctionName=destination,
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Code={"ZipFile": zipped(app=DESTINATION_CODE)},
        Timeout=20,
        Environment={"Variables": {"NOTES": notes}},
    )
    try:
        mapping(
            MaximumRetryAttempts=0,
            BatchSize=1,
            DestinationConfig={
                "OnFailure": {
                    "Destination": functions.get_function(FunctionName=destination)["Configuration"]["FunctionArn"]
                }
            },
        )
        for name in "abc":
            item = {"pk": {"S": name}} | ({"fails": {"BOOL": True}} if name == "b" else {})
            client.put_item(TableName=source["TableName"], Item=item)
        calls = [("INSERT", "a"), ("INSERT", "c"), ("RetryAttemptsExhausted", "b")]
        wait_until(lambda: recorded_events(client, notes) == calls, 60)
    finally:
        functions.delete_function(FunctionName=destination)


@on_one_and_three_nodes
def test_mapping_reads_stream_with_function_role(cluster, client, functions, source, mapping, notes):
    name, arn, uuid = source["TableName"], source["LatestStreamArn"], mapping()["UUID"]
    statement = {"Effect": "Deny", "Principal": {"AWS": ROLE}, "Action": "dynamodb:GetRecords", "Resource": "arn:aws:*"}
    client.put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": statement}))

    def is_denied():
        client.put_item(TableName=name, Item={"pk": {"S": "a"}, "at": {"N": str(time.time())}})
        return "denies" in functions.get_event_source_mapping(UUID=uuid)["LastProcessingResult"]

    # `stator dev` does not enforce policies.
    is_enforced = len(cluster.nodes) > 1
    if is_enforced:
        wait_until(is_denied, 60)
    client.put_item(TableName=name, Item={"pk": {"S": "a"}})
    client.delete_item(TableName=name, Key={"pk": {"S": "a"}})
    if is_enforced:
        assert ("REMOVE", "a") not in recorded_events(client, notes)
        client.delete_resource_policy(ResourceArn=arn)
    wait_until(lambda: ("REMOVE", "a") in recorded_events(client, notes), 60)


def test_mapping_pauses_while_function_is_missing_or_mapping_is_disabled(
    client, functions, source, function, mapping, notes
):
    name, uuid = source["TableName"], mapping()["UUID"]
    state = lambda: functions.get_event_source_mapping(UUID=uuid)  # noqa: E731

    def switch(enabled):
        functions.update_event_source_mapping(UUID=uuid, Enabled=enabled)
        wait_until(lambda: state()["State"] == ("Enabled" if enabled else "Disabled"), 30)

    def write_and_wait(key, meanwhile):
        """Writes an item, calls `meanwhile` to check and end the pause, and waits for the item to be delivered."""
        client.put_item(TableName=name, Item={"pk": {"S": key}})
        expected = [("INSERT", each) for each in "abc" if each <= key]
        meanwhile(expected[:-1])
        wait_until(lambda: recorded_events(client, notes) == expected, 90)

    write_and_wait("a", lambda _: None)
    configuration = functions.get_function(FunctionName=function)["Configuration"]
    functions.delete_function(FunctionName=function)

    def recreate_function(before):
        wait_until(lambda: state()["LastProcessingResult"].startswith("PROBLEM"), 30)
        assert recorded_events(client, notes) == before
        kept = {
            member: configuration[member]
            for member in ("FunctionName", "Runtime", "Handler", "Role", "Timeout", "Environment")
        }
        functions.create_function(Code={"ZipFile": zipped(app=RECORDER_CODE)}, **kept)

    write_and_wait("b", recreate_function)
    switch(False)

    def enable(before):
        assert recorded_events(client, notes) == before
        switch(True)

    write_and_wait("c", enable)


@on_one_and_three_nodes
def test_client_cannot_forge_the_recursion_depth_in_the_trace_header(cluster, source, mapping, notes):
    """Otherwise a client could hide its changes from functions. Nodes that skip signature checks trust every caller."""
    mapping()
    client = cluster.client()
    trace = {"X-Amzn-Trace-Id": "Root=1-5759e988-bd862e3fe1be46a994272793;Lineage=250:1c168adb:1"}
    client.meta.events.register("before-call.dynamodb.PutItem", lambda params, **_: params["headers"].update(trace))
    client.put_item(TableName=source["TableName"], Item={"pk": {"S": "claims"}})
    client = cluster.client()
    client.put_item(TableName=source["TableName"], Item={"pk": {"S": "plain"}})
    expected = [("INSERT", "plain")] if len(cluster.nodes) == 1 else [("INSERT", "claims"), ("INSERT", "plain")]
    wait_until(lambda: recorded_events(client, notes) == expected, 60)


def numbers(client, table):
    return sorted(int(item["pk"]["S"]) for item in client.scan(TableName=table, ConsistentRead=True)["Items"])


def test_recursive_loop_is_stopped_unless_allowed(client, functions, source, function, mapping, table_name):
    functions.update_function_code(FunctionName=function, ZipFile=zipped(app=LOOP_CODE))
    name, sink = source["TableName"], f"{table_name}-sink"
    create_table(client, sink)
    try:
        table = client.describe_table(TableName=sink)["Table"]["TableArn"]
        mapping(MaximumRetryAttempts=2, DestinationConfig={"OnFailure": {"Destination": table}})
        client.put_item(TableName=name, Item={"pk": {"S": "0"}})
        wait_until(lambda: client.scan(TableName=sink, ConsistentRead=True)["Count"] == 1, 60)
        [discarded] = client.scan(TableName=sink, ConsistentRead=True)["Items"]
        assert discarded["condition"] == {"S": "RecursiveInvocation"}
        assert json.loads(discarded["payload"]["S"])["dynamodb"]["Keys"] == {"pk": {"S": "16"}}
        assert numbers(client, name) == list(range(17))
        functions.put_function_recursion_config(FunctionName=function, RecursiveLoop="Allow")
        client.put_item(TableName=name, Item={"pk": {"S": "100"}})
        wait_until(lambda: numbers(client, name)[17:] == list(range(100, 121)), 60)
        # A record that fails late in an allowed recursive loop also reaches the on-failure destination.
        wait_until(lambda: client.scan(TableName=sink, ConsistentRead=True)["Count"] == 2, 60)
        conditions = {item["condition"]["S"] for item in client.scan(TableName=sink, ConsistentRead=True)["Items"]}
        assert conditions == {"RecursiveInvocation", "RetryAttemptsExhausted"}
    finally:
        drop_table(client, sink)


def metric(node, name, function):
    """Returns the node's value of a per-function metric as a list, which is empty if there is no such series."""
    pattern = rf'^stator_{name}{{function="{function}"}} (\S+)'
    return [float(number) for number in re.findall(pattern, node.metrics(), re.MULTILINE)]


# An ephemeral node has no admin socket.
@on_three_nodes
def test_status_reports_trigger_lag(cluster, client, source, function, mapping, notes):
    def lag():
        return {one["name"]: one for one in cluster.nodes[0].status()["tables"]}[source["TableName"]]["lags_ms"].get(
            "triggers"
        )

    assert lag() is None
    mapping()
    wait_until(lambda: lag() == 0, 60)
    client.put_item(TableName=source["TableName"], Item={"pk": {"S": "a"}, "fails": {"BOOL": True}})
    wait_until(lambda: lag() > 1_000, 60)

    def ages():
        return [age for node in cluster.nodes for age in metric(node, "triggers_age_seconds", function)]

    wait_until(lambda: max(ages()) > 1, 20)


def test_event_source_mapping_supports_create_get_list_and_update(functions, source, function, mapping):
    created = mapping()
    assert re.fullmatch(r"[0-9a-f-]{36}", created["UUID"]) and created["State"] == "Creating"
    assert (created["BatchSize"], created["MaximumRetryAttempts"], created["ParallelizationFactor"]) == (100, -1, 1)
    get = lambda: functions.get_event_source_mapping(UUID=created["UUID"])  # noqa: E731
    wait_until(lambda: get()["State"] == "Enabled", 30)
    listed = functions.list_event_source_mappings(FunctionName=function)["EventSourceMappings"]
    assert [one["UUID"] for one in listed] == [created["UUID"]]
    changed = functions.update_event_source_mapping(UUID=created["UUID"], BatchSize=7, Enabled=False)
    assert changed["BatchSize"] == 7
    wait_until(lambda: get()["State"] == "Disabled", 30)
    with pytest.raises(ClientError) as error:
        mapping()
    kind, text = code_of(error)
    assert kind == "ResourceConflictException" and created["UUID"] in text


@pytest.mark.parametrize(
    "more, kind, words",
    [
        (
            {"EventSourceArn": "arn:aws:kafka:us-east-1:000000000000:cluster/c"},
            "InvalidParameterValueException",
            "event source",
        ),
        (
            {"FilterCriteria": {"Filters": [{"Pattern": "{"}]}},
            "InvalidParameterValueException",
            "Invalid filter pattern definition.",
        ),
        ({"BatchSize": 10_001}, "ValidationException", "batchSize"),
        (
            {"TumblingWindowInSeconds": 5, "ParallelizationFactor": 2},
            "InvalidParameterValueException",
            "ParallelizationFactor",
        ),
    ],
)
def test_create_mapping_rejects_invalid_parameters(functions, source, function, more, kind, words):
    parameters = {"EventSourceArn": source["LatestStreamArn"], "StartingPosition": "LATEST", **more}
    with pytest.raises(ClientError) as error:
        functions.create_event_source_mapping(FunctionName=function, **parameters)
    code, text = code_of(error)
    assert code == kind and words.lower() in text.lower(), text


@pytest.mark.parametrize("language", [[], pytest.param(["--rust"], marks=pytest.mark.slow)], ids=["python", "rust"])
def test_orders_example_runs(cluster, language):
    keys = {"AWS_ACCESS_KEY_ID": cluster.access_key, "AWS_SECRET_ACCESS_KEY": cluster.secret_key}
    command = [sys.executable, EXAMPLE, cluster.nodes[-1].endpoint, *language]
    ran = subprocess.run(command, env={**os.environ, **keys}, capture_output=True, text=True, timeout=120)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert "Ada: " in ran.stdout
