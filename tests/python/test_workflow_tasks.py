"""The tasks of workflows, their execution logs, and the services that start executions."""

import datetime
import json

import pytest

import workflows
from cluster import REGION, wait_until
from iam import allow, create_role, create_user, denied, trust_policy, unique
from refusals import refused
from test_api_integrations import add_method, direct, role_for
from test_triggers import create_table
from web import ACCOUNT, Function, HttpApi, RestApi, connect, create_log_group, log_lines
from workflows import Execution, Machine, chain, task

FUNCTION = """
import os

class OutOfStock(Exception):
    pass

def handle(event, context):
    if event == "fail":
        raise OutOfStock("no more pets")
    if event == "large":
        return "x" * 300_000
    print("received", event)
    return {"event": event, "id": context.aws_request_id, "trace": os.environ["_X_AMZN_TRACE_ID"]}
"""
PASS = {"Type": "Pass"}
KEY = {"pk": {"S": "rex"}}


@pytest.fixture(scope="module")
def sfn(web_node):
    return workflows.connect(web_node)


@pytest.fixture(scope="module")
def machine(web_node, sfn):
    """Creates a state machine from a sequence of states. Its role may do everything."""
    role = workflows.create_role(web_node, allow("*"))
    return lambda *states, **more: Machine(sfn, chain(*states), role, **more)


@pytest.fixture(scope="module")
def function(web_node):
    return Function(web_node, FUNCTION, is_permitted=False)


@pytest.fixture
def pets(web_node):
    name = unique("pets")
    create_table(connect("dynamodb", web_node), name)
    return name


class Queue:
    def __init__(self, cluster, principal=None):
        self.client, name = connect("sqs", cluster), unique("queue")
        self.arn = f"arn:aws:sqs:{REGION}:{ACCOUNT}:{name}"
        statement = allow("sqs:SendMessage", self.arn) | {"Principal": {"Service": principal}}
        attributes = {"Policy": json.dumps({"Version": "2012-10-17", "Statement": [statement]})} if principal else {}
        self.url = self.client.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]

    def receive(self):
        settings = {"WaitTimeSeconds": 20, "VisibilityTimeout": 600, "MessageAttributeNames": ["All"]}
        return self.client.receive_message(QueueUrl=self.url, **settings)["Messages"][0]


def add_rule(cluster, pattern, **target):
    events, name = connect("events", cluster), unique("rule")
    events.put_rule(Name=name, EventPattern=json.dumps(pattern))
    assert events.put_targets(Rule=name, Targets=[{"Id": "target", **target}])["FailedEntryCount"] == 0


def first_execution(started):
    found = wait_until(lambda: started.client.list_executions(stateMachineArn=started.arn)["executions"])
    return Execution(started.client, found[-1]["executionArn"])


def test_function_arn_returns_the_payload_and_invoke_wraps_it(machine, function):
    assert machine(task(function.arn)).run({"pet": 7})["event"] == {"pet": 7}
    version = function.client.publish_version(FunctionName=function.name)["Version"]
    result = machine(task("lambda:invoke", {"FunctionName": f"{function.name}:{version}", "Payload.$": "$"})).run([1])
    assert (result["StatusCode"], result["ExecutedVersion"], result["Payload"]["event"]) == (200, version, [1])
    assert result["SdkResponseMetadata"]["RequestId"] == result["Payload"]["id"]


# Source of the first two cases: a public recording of AWS.
def test_invoke_takes_a_string_payload_as_json_text_and_null_as_an_empty_object(machine, function):
    called = machine(task("lambda:invoke", {"FunctionName": function.name, "Payload.$": "$.body"}))
    for body, event in [('{"n":1}', {"n": 1}), (None, {}), ('"a"', "a"), ("not JSON", "not JSON")]:
        assert called.run({"body": body})["Payload"]["event"] == event


def test_invoke_with_the_type_event_runs_the_function_asynchronously(machine, function):
    text = unique("later")
    invoke = task("lambda:invoke", {"FunctionName": function.arn, "InvocationType": "Event", "Payload": text})
    assert machine(invoke).run()["StatusCode"] == 202
    function.log_lines(text)


def test_function_error_throttle_and_large_result_fail_the_task_by_name(web_node, machine, function):
    called = machine(task("lambda:invoke", {"FunctionName.$": "$[0]", "Payload.$": "$[1]"}))
    error, cause = called.start([function.name, "fail"]).failure()
    assert (error, json.loads(cause)["errorMessage"]) == ("OutOfStock", "no more pets")
    # Source: a public recording of AWS.
    assert cause.startswith('{"errorMessage":"no more pets","errorType":"OutOfStock",')
    assert called.start([function.name, "large"]).failure()[0] == "States.DataLimitExceeded"
    assert called.start(["absent", {}]).failure()[0] == "Lambda.ResourceNotFoundException"
    throttled = Function(web_node, FUNCTION)
    throttled.client.put_function_concurrency(FunctionName=throttled.name, ReservedConcurrentExecutions=0)
    assert called.start([throttled.name, {}]).failure()[0] == "Lambda.TooManyRequestsException"


def test_dynamodb_tasks_write_read_and_delete_an_item(machine, pets):
    named = {"TableName": pets, "Key": KEY}
    update = {"UpdateExpression": "ADD age :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
    output = machine(
        task("dynamodb:putItem", {"TableName": pets, "Item": KEY | {"calm": {"BOOL.$": "$.calm"}}}, ResultPath=None),
        task("dynamodb:updateItem", named | update, ResultPath=None),
        task("dynamodb:getItem", named | {"ConsistentRead": True}, ResultPath="$.read"),
        task("aws-sdk:dynamodb:scan", {"TableName": pets, "ConsistentRead": True}, ResultPath="$.scanned"),
        task("dynamodb:deleteItem", named | {"ReturnValues": "ALL_OLD"}, ResultPath="$.deleted"),
    ).run({"calm": True})
    item = KEY | {"calm": {"BOOL": True}, "age": {"N": "1"}}
    assert output["read"]["Item"] == output["deleted"]["Attributes"] == item
    assert output["scanned"]["Items"][0]["calm"] == {"Bool": True}


def test_failed_condition_and_cancelled_transaction_are_caught_by_name(machine, pets):
    put = {"TableName": pets, "Item": KEY, "ConditionExpression": "attribute_not_exists(pk)"}
    transaction = task("aws-sdk:dynamodb:transactWriteItems", {"TransactItems": [{"Put": put}]})

    def catching(state, error, next_state):
        return state | {"End": True, "Catch": [{"ErrorEquals": [error], "Next": next_state}]}

    output = machine(
        transaction,
        catching(task("dynamodb:putItem", put), "DynamoDB.ConditionalCheckFailedException", "S3"),
        catching(transaction, "DynamoDb.TransactionCanceledException", "S4"),
        PASS,
    ).run()
    assert "ConditionalCheckFailed" in output["Cause"]


def test_send_message_serializes_its_body_and_returns_the_id_of_the_message(web_node, machine):
    queue, attributes = Queue(web_node), {"kind": {"DataType": "String", "StringValue": "pet"}}
    send = {"QueueUrl": queue.url, "MessageBody": {"pet.$": "$.pet"}, "MessageAttributes": attributes}
    result = machine(task("sqs:sendMessage", send)).run({"pet": 7})
    message = queue.receive()
    assert (json.loads(message["Body"]), message["MessageAttributes"]) == ({"pet": 7}, attributes)
    assert (result["MessageId"], result["MD5OfMessageBody"]) == (message["MessageId"], message["MD5OfBody"])
    missing = machine(task("sqs:sendMessage", send | {"QueueUrl": queue.url + "x"}))
    assert missing.start({"pet": 7}).failure()[0] == "SQS.QueueDoesNotExistException"


def test_task_token_in_a_message_completes_the_task(web_node, sfn, machine):
    queue = Queue(web_node)
    send = {"QueueUrl": queue.url, "MessageBody.$": "$$.Task.Token"}
    execution = machine(task("sqs:sendMessage.waitForTaskToken", send)).start()
    sfn.send_task_success(taskToken=queue.receive()["Body"], output='"approved"')
    assert execution.output() == "approved"


def test_parallel_and_repeated_sends_to_one_queue_all_arrive(web_node, machine):
    queue = Queue(web_node)
    send = task("sqs:sendMessage", {"QueueUrl": queue.url, "MessageBody.$": "$"}, ResultPath=None)
    processor = {"StartAt": "First", "States": {"First": send | {"Next": "Second"}, "Second": send | {"End": True}}}
    sender = machine({"Type": "Map", "MaxConcurrency": 3, "ItemProcessor": processor})
    sender.run(list("abcde"))
    sender.run(["f"])
    assert sorted(queue.receive()["Body"] for _ in range(12)) == sorted("abcdef" * 2)


def test_publish_delivers_its_subject_and_attributes(web_node, machine):
    sns, queue = connect("sns", web_node), Queue(web_node, "sns.amazonaws.com")
    topic = sns.create_topic(Name=unique("topic"))["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=queue.arn)
    attributes = {"kind": {"DataType": "String", "StringValue": "a&b"}}
    publish = {"TopicArn": topic, "Subject": "New", "Message": {"pet": "é"}, "MessageAttributes": attributes}
    result, body = machine(task("sns:publish", publish)).run(), json.loads(queue.receive()["Body"])
    assert (body["MessageId"], body["Subject"], body["Message"]) == (result["MessageId"], "New", '{"pet":"é"}')
    assert body["MessageAttributes"]["kind"]["Value"] == "a&b"
    assert machine(task("aws-sdk:sns:getTopicAttributes", {"TopicArn": topic})).run()["Attributes"]["TopicArn"] == topic
    missing = machine(task("sns:publish", publish | {"TopicArn": topic + "x"}))
    assert missing.start().failure()[0] == "SNS.NotFoundException"


def test_put_events_names_the_execution_and_fails_for_an_invalid_entry(web_node, machine):
    queue, source = Queue(web_node, "events.amazonaws.com"), unique("shop")
    add_rule(web_node, {"source": [source]}, Arn=queue.arn)
    entry = {"Source": source, "DetailType": "sold", "Detail": {"pet": 7}}
    put = task("events:putEvents", {"Entries.$": "$"})
    execution = machine(put).start([entry])
    event = json.loads(queue.receive()["Body"])
    assert execution.output() == {"Entries": [{"EventId": event["id"]}], "FailedEntryCount": 0}
    assert event["detail"] == {"pet": 7} and execution.arn in event["resources"]
    error, cause = machine(put).start([entry | {"Detail": "text"}, entry]).failure()
    second = json.loads(cause)["Entries"][1]["EventId"]
    assert (error, second) == ("EventBridge.FailedEntry", json.loads(queue.receive()["Body"])["id"])


def test_sdk_tasks_carry_blobs_as_text_and_timestamps_in_iso_8601(web_node, machine):
    stream = unique("clicks")
    connect("kinesis", web_node).create_stream(StreamName=stream, ShardCount=1)
    start = {"StreamName": stream, "ShardId.$": "$.ShardId", "ShardIteratorType": "TRIM_HORIZON"}
    (record,) = machine(
        task("aws-sdk:kinesis:putRecord", {"StreamName": stream, "PartitionKey": "a", "Data": {"page": 1}}),
        task("aws-sdk:kinesis:getShardIterator", start),
        task("aws-sdk:kinesis:getRecords", {"ShardIterator.$": "$.ShardIterator"}),
    ).run()["Records"]
    assert record["Data"] == '{"page":1}'
    assert datetime.datetime.fromisoformat(record["ApproximateArrivalTimestamp"]).tzinfo == datetime.UTC


def test_sdk_tasks_reach_the_services_of_each_protocol(web_node, machine, function):
    (group, _), name, child = create_log_group(web_node), unique("group"), machine(PASS)
    output = machine(
        task("aws-sdk:cloudwatchlogs:describeLogGroups", {"LogGroupNamePrefix": group}, ResultPath="$.logs"),
        task("aws-sdk:scheduler:createScheduleGroup", {"Name": name}, ResultPath=None),
        task("aws-sdk:scheduler:listScheduleGroups", {"NamePrefix": name, "MaxResults": 5}, ResultPath="$.scheduler"),
        task("aws-sdk:lambda:getFunctionConfiguration", {"FunctionName": function.arn}, ResultPath="$.lambda"),
        task("aws-sdk:eventbridge:describeEventBus", {}, ResultPath="$.bus"),
        task("aws-sdk:firehose:listDeliveryStreams", {}, ResultPath="$.firehose"),
        task("aws-sdk:sfn:startExecution", {"StateMachineArn": child.arn, "Input": {"a": 1}}, ResultPath="$.sfn"),
    ).run({})
    assert output["logs"]["LogGroups"][0]["LogGroupName"] == group
    assert output["scheduler"]["ScheduleGroups"][0]["Name"] == name
    assert (output["lambda"]["FunctionName"], output["bus"]["Name"]) == (function.name, "default")
    assert "DeliveryStreamNames" in output["firehose"]
    assert Execution(child.client, output["sfn"]["ExecutionArn"]).output() == {"a": 1}


def test_task_fails_if_its_role_lacks_the_permission_or_the_trust(web_node, sfn, function, pets):
    role, put = workflows.create_role(web_node, allow("dynamodb:GetItem")), {"TableName": pets, "Item": KEY}
    for state, expected in [
        (task(function.arn), "Lambda.AWSLambdaException"),
        (task("dynamodb:putItem", put), "DynamoDB.AmazonDynamoDBException"),
        (task("aws-sdk:dynamodb:putItem", put), "DynamoDb.DynamoDbException"),
        (task("sqs:sendMessage", {"QueueUrl": Queue(web_node).url, "MessageBody": "a"}), "SQS.AmazonSQSException"),
    ]:
        error, cause = Machine(sfn, chain(state), role).start().failure()
        assert error == expected and "not authorized" in cause and role.split("/")[-1] in cause, cause
    untrusting = create_role(web_node, allow("*"))
    assert Machine(sfn, chain(task("dynamodb:putItem", put)), untrusting).start().failure()[0] == "States.TaskFailed"
    assert connect("dynamodb", web_node).scan(TableName=pets, ConsistentRead=True)["Items"] == []


def test_task_is_audited_as_a_session_of_its_role(web_node, machine):
    name = unique("audited")
    machine(task("aws-sdk:sqs:createQueue", {"QueueName": name})).run()

    def events():
        text = "".join(path.read_text() for path in web_node.nodes[0].data.glob("audit/*.jsonl"))
        return [line for line in text.splitlines() if name in line and "CreateQueue" in line]

    assert json.loads(wait_until(events)[0])["userIdentity"]["arn"].endswith("/StepFunctions")


@pytest.mark.parametrize(
    ("state", "named"),
    [
        (task("aws-sdk:s3:createBucket", {}), "s3:createBucket"),
        (task("sns:publish", {"PhoneNumber": "1", "Message": "a"}), "PhoneNumber"),
        (task("dynamodb:getItem", {"TableName": "pets"}), "'Key' is required"),
    ],
)
def test_unsupported_task_is_refused_by_name_at_creation(machine, state, named):
    with refused("InvalidDefinition", named):
        machine(state)


# Source of the names for SQS and for DynamoDB's TableName: a public recording of AWS.
def test_parameter_that_is_null_at_run_time_fails_with_an_error_that_can_be_caught(web_node, machine, pets):
    catch = [{"ErrorEquals": ["States.ALL"], "Next": "S2"}]
    for resource, parameters, error in [
        ("sqs:sendMessage", {"QueueUrl": Queue(web_node).url, "MessageBody.$": "$.v"}, "SQS.AmazonSQSException"),
        ("dynamodb:getItem", {"TableName.$": "$.v", "Key": KEY}, "DynamoDB.AmazonDynamoDBException"),
        ("dynamodb:putItem", {"TableName": pets, "Item": KEY | {"a.$": "$.v"}}, "DynamoDB.AmazonDynamoDBException"),
        ("aws-sdk:dynamodb:getItem", {"TableName": pets, "Key.$": "$.v"}, "DynamoDb.DynamoDbException"),
        ("lambda:invoke", {"FunctionName.$": "$.v"}, "Lambda.SdkClientException"),
    ]:
        assert machine(task(resource, parameters, Catch=catch), PASS).run({"v": None}).get("Error") == error, parameters


# Source: a public recording of AWS.
def test_metadata_of_a_result_has_the_content_type_the_length_and_the_date(web_node, machine, function, pets):
    for state in [
        task("lambda:invoke", {"FunctionName": function.name}),
        task("dynamodb:getItem", {"TableName": pets, "Key": KEY}),
        task("sqs:sendMessage", {"QueueUrl": Queue(web_node).url, "MessageBody": "a"}),
        task("states:startExecution", {"StateMachineArn": machine(PASS).arn}),
    ]:
        metadata = machine(state).run()["SdkHttpMetadata"]
        headers = metadata["HttpHeaders"]
        assert metadata["AllHttpHeaders"] == {name: [value] for name, value in headers.items()}
        assert "json" in headers["Content-Type"] and int(headers["Content-Length"]) > 0
        assert datetime.datetime.strptime(headers["Date"] + " +0000", "%a, %d %b %Y %H:%M:%S GMT %z")


def logging_to(group_arn, level, **more):
    return {"level": level, "destinations": [{"cloudWatchLogsLogGroup": {"logGroupArn": group_arn + ":*"}}], **more}


def test_express_execution_logs_all_events_with_their_data(web_node, machine):
    group, arn = create_log_group(web_node)
    logged = machine(PASS, type="EXPRESS", loggingConfiguration=logging_to(arn, "ALL", includeExecutionData=True))
    execution = logged.start({"pet": 7})
    log_lines(web_node, group, "ExecutionSucceeded")
    events = [json.loads(line) for line in log_lines(web_node, group, execution.arn)]
    types = ["ExecutionStarted", "PassStateEntered", "PassStateExited", "ExecutionSucceeded"]
    assert [(event["id"], event["type"]) for event in events] == list(zip("1234", types))
    assert json.loads(events[-1]["details"]["output"]) == {"pet": 7}


def test_level_error_logs_only_failures_and_no_data(web_node, machine):
    group, arn = create_log_group(web_node)
    machine(PASS, {"Type": "Fail", "Error": "Sold"}, loggingConfiguration=logging_to(arn, "ERROR")).start("secret")
    log_lines(web_node, group, "ExecutionFailed")
    lines = log_lines(web_node, group, "")
    assert [json.loads(line)["type"] for line in lines] == ["FailStateEntered", "ExecutionFailed"]
    assert "secret" not in "".join(lines)


# Source: a public recording of AWS.
def test_log_event_has_the_number_of_redrives(web_node, sfn, machine):
    group, arn = create_log_group(web_node)
    execution = machine({"Type": "Fail"}, loggingConfiguration=logging_to(arn, "FATAL")).start()
    execution.wait()
    sfn.redrive_execution(executionArn=execution.arn)
    lines = wait_until(lambda: len(found := log_lines(web_node, group, "ExecutionFailed")) == 2 and found)
    assert [json.loads(line).get("redrive_count") for line in lines] == ["0", "1"]


# Source: a public recording of AWS.
def test_logging_to_a_missing_log_group_is_refused_at_creation_and_in_an_update(web_node, sfn, machine):
    logging = logging_to(create_log_group(web_node)[1] + "-missing", "ALL")
    with refused("InvalidLoggingConfiguration", "-missing"):
        machine(PASS, loggingConfiguration=logging)
    with refused("InvalidLoggingConfiguration", "-missing"):
        sfn.update_state_machine(stateMachineArn=machine(PASS).arn, loggingConfiguration=logging)


def test_logging_configuration_needs_permission_for_the_log_group(web_node):
    client = workflows.connect(web_node, user=create_user(web_node, allow(["states:*", "iam:PassRole"])))
    with denied("logs:PutLogEvents"):
        Machine(client, chain(PASS), loggingConfiguration=logging_to(create_log_group(web_node)[1], "ALL"))


def test_end_of_an_execution_is_an_event_on_the_default_bus(web_node, machine):
    queue, watched = Queue(web_node, "events.amazonaws.com"), machine(PASS)
    pattern = {"source": ["aws.states"], "detail": {"stateMachineArn": [watched.arn], "status": ["SUCCEEDED"]}}
    add_rule(web_node, pattern, Arn=queue.arn)
    execution = watched.start({})
    event = json.loads(queue.receive()["Body"])
    assert (event["detail-type"], event["resources"]) == ("Step Functions Execution Status Change", [execution.arn])


def test_rule_starts_an_execution_whose_tasks_continue_its_lineage(web_node, machine, function):
    started, source = machine(task(function.arn)), unique("shop")
    role = create_role(web_node, allow("states:StartExecution"), trust=trust_policy(Service="events.amazonaws.com"))
    add_rule(web_node, {"source": [source]}, Arn=started.arn, RoleArn=role, InputPath="$.detail")
    connect("events", web_node).put_events(Entries=[{"Source": source, "DetailType": "a", "Detail": '{"pet": 7}'}])
    output = first_execution(started).output()
    assert output["event"] == {"pet": 7} and output["trace"].startswith("Root=")
    assert "Lineage=2:" in output["trace"], "the state machine and the function each count"


def test_chain_of_twenty_machines_and_rules_is_not_taken_for_a_loop(web_node, machine):
    role = create_role(web_node, allow("states:StartExecution"), trust=trust_policy(Service="events.amazonaws.com"))
    first = last = machine(PASS)
    for _ in range(19):
        source = unique("stage")
        add_rule(web_node, {"source": [source]}, Arn=first.arn, RoleArn=role)
        first = machine(task("events:putEvents", {"Entries": [{"Source": source, "DetailType": "a", "Detail": "{}"}]}))
    first.start()
    assert first_execution(last).wait()["status"] == "SUCCEEDED"


def test_schedule_starts_an_execution_with_its_input(web_node, machine):
    started, scheduler, name = machine(PASS), connect("scheduler", web_node), unique("schedule")
    role = create_role(web_node, allow("states:StartExecution"), trust=trust_policy(Service="scheduler.amazonaws.com"))
    target = {"Arn": started.arn, "RoleArn": role, "Input": '{"pet": 7}'}
    timing = {"ScheduleExpression": "rate(1 day)", "FlexibleTimeWindow": {"Mode": "OFF"}}
    scheduler.create_schedule(Name=name, Target=target, **timing)
    assert first_execution(started).output() == {"pet": 7}


def test_http_api_starts_runs_and_stops_executions(web_node, sfn, machine):
    api, role = HttpApi(web_node), role_for(web_node, "states:*")
    waiting, express = machine({"Type": "Wait", "Seconds": 600}), machine(PASS, type="EXPRESS")
    for action, parameters in {
        "StartExecution": {"StateMachineArn": waiting.arn, "Input": "$request.body"},
        "StartSyncExecution": {"StateMachineArn": express.arn, "Input": "$request.body"},
        "StopExecution": {"ExecutionArn": "$request.body.executionArn", "Error": "Cancelled"},
    }.items():
        settings = {"IntegrationType": "AWS_PROXY", "PayloadFormatVersion": "1.0", "CredentialsArn": role}
        settings |= {"IntegrationSubtype": f"StepFunctions-{action}", "RequestParameters": parameters}
        created = api.call("create_integration", **settings)
        api.call("create_route", RouteKey=f"POST /{action}", Target=f"integrations/{created['IntegrationId']}")
    assert json.loads(api.post("/StartSyncExecution", {"pet": 7}).json()["output"]) == {"pet": 7}
    started = api.post("/StartExecution", {"pet": 8}).json()
    assert api.post("/StopExecution", started).status == 200
    described = Execution(sfn, started["executionArn"]).wait()
    assert (described["status"], described["error"]) == ("ABORTED", "Cancelled")
    assert json.loads(described["input"]) == {"pet": 8}


def test_rest_api_starts_an_execution_if_its_role_may(web_node, sfn, machine):
    allowed, other, api = machine(PASS), machine(PASS), RestApi(web_node)
    role = role_for(web_node, "states:StartExecution", allowed.arn)
    for path, started in [("allowed", allowed), ("other", other)]:
        template = json.dumps({"stateMachineArn": started.arn, "input": "$util.escapeJavaScript($input.json('$'))"})
        add_method(api, f"POST /{path}", direct("states:action/StartExecution", role, template))
    assert Execution(sfn, api.deploy().post("/allowed", {"pet": 7}).json()["executionArn"]).output() == {"pet": 7}
    assert b"AccessDenied" in api.post("/other", {}).body
