"""The caller's permissions for each row of the table in docs/services/iam-connections.md."""

import functools
import json
import re
import zipfile
from pathlib import Path

import boto3
import pytest
from botocore import xform_name
from botocore.config import Config
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from dax_wire import TABLE, create_table, dax_get
from iam import allow, create_role, create_user, deny, iam_client, policy, trust_policy, unique
from pebble import self_signed
from region import Region
from test_cached_replies import ACCESS_DENIED, OK, SCAN, dax_client
from test_cloudfront_api import config, create_function, items
from test_iam_indirect import STREAM, Queue, kinesis_source, new_table
from web import ACCOUNT, Function, HttpApi, RestApi, connect, create_log_group, edge_function, replacements

PAGE = Path(__file__).parents[2] / "docs/services/iam-connections.md"
HOME, AWAY = "us-east-1", "eu-west-1"
# The sets of DynamoDB actions that the page defines below its table.
READS = "GetItem BatchGetItem Query Scan PartiQLSelect"
ITEM_ACTIONS = "GetItem Query Scan PutItem UpdateItem DeleteItem BatchWriteItem"
IAM_PREFIXES = {"apigatewayv2": "apigateway", "stepfunctions": "states"}
ROWS = {}


def on(resource, service, names):
    """Returns an (action, resource) pair for each word of `names`."""
    return [(f"{service}:{name}", resource) for name in names.split()]


def pass_role(role):
    return on(role, "iam", "PassRole")


def arn(service, name, region=HOME):
    return f"arn:aws:{service}:{region}:{ACCOUNT}:{name}"


def actions_in(cell):
    sets = [names for term, names in [("The reads", READS), ("The item actions", ITEM_ACTIONS)] if term in cell]
    return {*re.findall(r"`(\w+:\w+)`", cell), *(f"dynamodb:{name}" for names in sets for name in names.split())}


def documented_rows(text):
    """Returns each connection with a set of (operation, actions that need an Allow, actions that a Deny refuses)."""
    lines = text.split("\n## ")[0].splitlines()
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines if line.startswith("| ")]
    return [
        (name, {(one, frozenset(actions_in(needs)), frozenset(actions_in(refused))) for one in operations.split(", ")})
        for name, operations, needs, refused, _ in rows[1:]
    ]


def not_authorized(action):
    """Expects a denial of `action`. The error's code differs between services, but its message does not."""
    return pytest.raises(ClientError, match=f"not authorized to perform: {action} ")


class Caller:
    """A user whose policy is replaced before each request. `checked` has the format of `documented_rows`."""

    def __init__(self, cluster):
        self.user, self.iam, self.checked = create_user(cluster), iam_client(cluster), set()
        settings = cluster._settings(0, 1, 60, vars(self.user))
        # botocore would send TestState to the host `sync-127.0.0.1`.
        settings["config"] = settings["config"].merge(Config(inject_host_prefix=False))
        self.client = functools.cache(functools.partial(boto3.client, **settings))

    def set_policy(self, allowed, *statements):
        # One statement for each resource keeps the policy within the size limit.
        resources = {resource for _, resource in allowed}
        allows = [allow([action for action, other in allowed if other == one], one) for one in resources]
        self.iam.put_user_policy(UserName=self.user.name, PolicyName="a", PolicyDocument=policy(*allows, *statements))

    def check(self, service, operation, resource, arguments, needs=(), refused_by=(), action=None, unlisted=()):
        """Asserts that a request has exactly these checks, and returns the response to the one that is allowed.

        The operation's own action is on `resource`, and is named `action` if that differs from the operation.
        `unlisted` are needed pairs that belong to another row.
        """
        send = functools.partial(getattr(self.client(service), xform_name(operation)), **arguments)
        allowed = [*on(resource, IAM_PREFIXES.get(service, service), action or operation), *needs, *unlisted]
        for pair in [*allowed, *refused_by]:
            self.set_policy(allowed, deny(*pair))
            with not_authorized(pair[0]):
                send()
        for pair in needs:
            self.set_policy([other for other in allowed if other != pair])
            with not_authorized(pair[0]):
                send()
        # Deny all other actions, so that a check that the page lacks fails the test.
        listed = sorted({name for name, _ in [*allowed, *refused_by]})
        self.set_policy(allowed, {"Effect": "Deny", "NotAction": listed, "Resource": "*"})
        self.checked.add((operation, *(frozenset(name for name, _ in pairs) for pairs in (needs, refused_by))))
        return send()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node that is linked with a second region. `role` may do everything, and every service may assume it."""
    buckets = tmp_path_factory.mktemp("buckets")
    home = Region(tmp_path_factory.mktemp(HOME), HOME, "--buckets", str(buckets))
    away = Region(tmp_path_factory.mktemp(AWAY), AWAY)
    try:
        cluster = clusters.start(clusters.with_web(clusters.accelerated(home.cluster)))
        clusters.start(away.cluster)
        away.link(home)
        home.wait_for_links(eu_west_1=True)
        cluster.buckets, cluster.role = buckets, new_role(cluster)
        yield cluster
    finally:
        home.cluster.kill()
        away.cluster.kill()


@pytest.fixture(scope="module")
def caller(node):
    return Caller(node)


def row(name):
    """Registers a function that makes the row's connection with each of its operations, through `Caller.check`."""
    return lambda function: ROWS.setdefault(name, function)


def new_role(node):
    services = [f"{name}.amazonaws.com" for name in "lambda events scheduler firehose states apigateway".split()]
    return create_role(node, allow("*"), trust=trust_policy(Service=services))


def new_function(node):
    return Function(node, Role=node.role)


def new_bucket(node):
    """Returns the name and the ARN of a bucket that has the object `code.zip`."""
    name = unique("bucket")
    (node.buckets / name).mkdir()
    with zipfile.ZipFile(node.buckets / name / "code.zip", "w") as archive:
        archive.writestr("app.py", "")
    return name, f"arn:aws:s3:::{name}"


def new_kinesis_stream(node):
    return kinesis_source(node)[0]["EventSourceArn"]


def new_topic(node):
    return connect("sns", node).create_topic(Name=unique("topic"))["TopicArn"]


def check_mapping(node, check, source, reads, **settings):
    function = new_function(node)
    refused_by = reads + on(function.arn, "lambda", "InvokeFunction")
    request = {"FunctionName": function.name, "EventSourceArn": source, "Enabled": False, **settings}
    created = check("lambda", "CreateEventSourceMapping", "*", request, refused_by=refused_by)
    change = {"UUID": created["UUID"], "BatchSize": 5}
    check("lambda", "UpdateEventSourceMapping", created["EventSourceMappingArn"], change, refused_by=refused_by)


@row("Table's stream to function")
def map_table_stream(node, check):
    table = new_table(node, **STREAM)
    stream = table["LatestStreamArn"]
    reads = on(stream, "dynamodb", "GetRecords GetShardIterator") + on(table["TableArn"], "dynamodb", READS)
    check_mapping(node, check, stream, reads, StartingPosition="LATEST")


@row("Queue to function")
def map_queue(node, check):
    queue = Queue(node).arn
    check_mapping(node, check, queue, on(queue, "sqs", "ReceiveMessage DeleteMessage"))


@row("Kinesis stream to function")
def map_kinesis_stream(node, check):
    stream = new_kinesis_stream(node)
    check_mapping(node, check, stream, on(stream, "kinesis", "GetRecords GetShardIterator"), StartingPosition="LATEST")


@row("Kinesis consumer to function")
def map_kinesis_consumer(node, check):
    stream = new_kinesis_stream(node)
    registered = connect("kinesis", node).register_stream_consumer(StreamARN=stream, ConsumerName="reader")
    consumer = registered["Consumer"]["ConsumerARN"]
    reads = on(stream, "kinesis", "GetRecords GetShardIterator SubscribeToShard")
    reads += on(consumer, "kinesis", "SubscribeToShard")
    check_mapping(node, check, consumer, reads, StartingPosition="LATEST")


def zipped_code(node):
    return {"ZipFile": (node.buckets / new_bucket(node)[0] / "code.zip").read_bytes()}


def check_new_function(node, check, settings, needs=(), **checks):
    name = unique("function")
    request = {"FunctionName": name, "Runtime": "python3.12", "Handler": "app.handle", "Role": node.role}
    request |= {"Code": zipped_code(node)} | settings
    function, unlisted = arn("lambda", f"function:{name}"), [] if "Role" in settings else pass_role(node.role)
    return check("lambda", "CreateFunction", function, request, needs, **checks, unlisted=unlisted)


def check_function_settings(node, check, settings, **checks):
    check_new_function(node, check, settings, **checks)
    function, unlisted = new_function(node), [] if "Role" in settings else pass_role(node.role)
    request = {"FunctionName": function.name, **settings}
    check("lambda", "UpdateFunctionConfiguration", function.arn, request, **checks, unlisted=unlisted)


@row("Role to function")
def set_function_role(node, check):
    role = new_role(node)
    check_function_settings(node, check, {"Role": role}, needs=pass_role(role))


@row("Code or configuration to the current role")
def change_function_with_role(node, check):
    function, code = new_function(node), zipped_code(node)
    for operation, change in [("UpdateFunctionCode", code), ("UpdateFunctionConfiguration", {"Handler": "a.b"})]:
        request = {"FunctionName": function.name, **change}
        check("lambda", operation, function.arn, request, refused_by=pass_role(node.role))


@row("Layer to function")
def add_layer(node, check):
    published = connect("lambda", node).publish_layer_version(LayerName=unique("layer"), Content=zipped_code(node))
    layer = published["LayerVersionArn"]
    check_function_settings(node, check, {"Layers": [layer]}, needs=on(layer, "lambda", "GetLayerVersion"))


@row("Object to code")
def read_code(node, check):
    (bucket, bucket_arn), layer = new_bucket(node), unique("layer")
    code, needs = {"S3Bucket": bucket, "S3Key": "code.zip"}, on(f"{bucket_arn}/code.zip", "s3", "GetObject")
    function = check_new_function(node, check, {"Code": code}, needs)["FunctionArn"]
    request = {"FunctionName": function, **code}
    check("lambda", "UpdateFunctionCode", function, request, needs, unlisted=pass_role(node.role))
    request = {"LayerName": layer, "Content": code}
    check("lambda", "PublishLayerVersion", arn("lambda", f"layer:{layer}"), request, needs)


@row("Function to log group")
def set_function_log_group(node, check):
    check_function_settings(node, check, {"LoggingConfig": {"LogGroup": create_log_group(node)[0]}})


def new_bus(node):
    return connect("events", node).create_event_bus(Name=unique("bus"))["EventBusArn"]


def new_destinations(node):
    """Returns the ARN of a queue, topic, function, table, bucket and bus, each with the pair that writes to it."""
    key = {"KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}], "BillingMode": "PAY_PER_REQUEST"}
    key["AttributeDefinitions"] = [{"AttributeName": "h", "AttributeType": "S"}]
    table = connect("dynamodb", node).create_table(TableName=unique("table"), **key)["TableDescription"]["TableArn"]
    queue, topic, function, bucket = Queue(node).arn, new_topic(node), new_function(node).arn, new_bucket(node)[1]
    bus = new_bus(node)
    return [
        (queue, on(queue, "sqs", "SendMessage")),
        (topic, on(topic, "sns", "Publish")),
        (function, on(function, "lambda", "InvokeFunction")),
        (table, on(table, "dynamodb", "PutItem")),
        (bucket, on(f"{bucket}/aws/lambda/*", "s3", "PutObject")),
        (bus, on(bus, "events", "PutEvents")),
    ]


@row("Mapping to failure destination")
def set_mapping_destination(node, check):
    stream = new_kinesis_stream(node)
    for destination, write in new_destinations(node)[:5]:
        function, settings = new_function(node), {"DestinationConfig": {"OnFailure": {"Destination": destination}}}
        # These belong to the row of the source.
        source = on(stream, "kinesis", "GetRecords GetShardIterator") + on(function.arn, "lambda", "InvokeFunction")
        request = {"FunctionName": function.name, "EventSourceArn": stream, "StartingPosition": "LATEST"}
        checks = {"refused_by": write, "unlisted": source}
        created = check("lambda", "CreateEventSourceMapping", "*", request | settings | {"Enabled": False}, **checks)
        mapping = {"UUID": created["UUID"]}
        function.client.update_event_source_mapping(**mapping, DestinationConfig={"OnFailure": {}})
        check("lambda", "UpdateEventSourceMapping", created["EventSourceMappingArn"], mapping | settings, **checks)


@row("Function to destination")
def set_function_destination(node, check):
    function = new_function(node)
    for operation in ("PutFunctionEventInvokeConfig", "UpdateFunctionEventInvokeConfig"):
        for destination, write in new_destinations(node):
            request = {"FunctionName": function.name, "DestinationConfig": {"OnFailure": {"Destination": destination}}}
            check("lambda", operation, f"{function.arn}*", request, refused_by=write)


@row("Function to dead-letter target")
def set_dead_letter_target(node, check):
    for target, write in new_destinations(node)[:2]:
        check_function_settings(node, check, {"DeadLetterConfig": {"TargetArn": target}}, refused_by=write)


def redrive_policy(queue):
    return {"RedrivePolicy": json.dumps({"deadLetterTargetArn": queue, "maxReceiveCount": 1})}


@row("New queue to dead-letter queue")
def create_queue_with_redrive_policy(node, check):
    name, target = unique("queue"), Queue(node).arn
    request = {"QueueName": name, "Attributes": redrive_policy(target)}
    check("sqs", "CreateQueue", arn("sqs", name), request, refused_by=on(target, "sqs", "SendMessage"))


@row("Queue to dead-letter queue")
def set_redrive_policy(node, check):
    source, target = Queue(node), Queue(node).arn
    request = {"QueueUrl": source.name, "Attributes": redrive_policy(target)}
    moves = on(source.arn, "sqs", "ReceiveMessage DeleteMessage") + on(target, "sqs", "SendMessage")
    check("sqs", "SetQueueAttributes", source.arn, request, refused_by=moves)


@row("Redrive between queues")
def start_redrive(node, check):
    source, target = Queue(node).arn, Queue(node).arn
    needs = on(source, "sqs", "ReceiveMessage DeleteMessage GetQueueAttributes") + on(target, "sqs", "SendMessage")
    check("sqs", "StartMessageMoveTask", source, {"SourceArn": source, "DestinationArn": target}, needs)


@row("Topic to subscriber")
def subscribe(node, check):
    topic = new_topic(node)
    for protocol, endpoint in [("sqs", Queue(node).arn), ("lambda", new_function(node).arn)]:
        check("sns", "Subscribe", topic, {"TopicArn": topic, "Protocol": protocol, "Endpoint": endpoint})


@row("Subscription to dead-letter queue")
def set_subscription_redrive_policy(node, check):
    topic = new_topic(node)
    subscribed = connect("sns", node).subscribe(TopicArn=topic, Protocol="sqs", Endpoint=Queue(node).arn)
    request = {"SubscriptionArn": subscribed["SubscriptionArn"], "AttributeName": "RedrivePolicy"}
    request["AttributeValue"] = json.dumps({"deadLetterTargetArn": Queue(node).arn})
    check("sns", "SetSubscriptionAttributes", topic, request, on(topic, "sns", "Subscribe"))


def bus_rule(node):
    """Returns the ARN of a new bus, and the settings and the ARN of a rule for all its events."""
    bus = new_bus(node)
    rule = {"Name": "all", "EventBusName": bus.split("/")[1], "EventPattern": json.dumps({"account": [ACCOUNT]})}
    return bus, rule, arn("events", f"rule/{rule['EventBusName']}/all")


@row("Bus to rule")
def put_rule_on_bus(node, check):
    bus, rule, rule_arn = bus_rule(node)
    check("events", "PutRule", rule_arn, rule, refused_by=on(bus, "events", "PutRule"))


@row("Bus to the target of a rule")
def put_target_on_bus(node, check):
    bus, rule, rule_arn = bus_rule(node)
    connect("events", node).put_rule(**rule)
    request = {"Rule": "all", "EventBusName": rule["EventBusName"], "Targets": [{"Id": "1", "Arn": Queue(node).arn}]}
    check("events", "PutTargets", rule_arn, request, refused_by=on(bus, "events", "PutTargets"))


def check_service_events(node, check, source, refused_by):
    rule = {"Name": unique("rule"), "EventPattern": json.dumps({"source": [source]}), "State": "DISABLED"}
    rule_arn = check("events", "PutRule", arn("events", f"rule/{rule['Name']}"), rule, refused_by=refused_by)["RuleArn"]
    request = {"Rule": rule["Name"], "Targets": [{"Id": "1", "Arn": Queue(node).arn}]}
    check("events", "PutTargets", rule_arn, request, refused_by=refused_by)


@row("Executions to rule")
def match_executions(node, check):
    settings = machine_settings(node)
    connect("stepfunctions", node).create_state_machine(**settings)
    executions = arn("states", f"execution:{settings['name']}:*")
    check_service_events(node, check, "aws.states", on(executions, "states", "DescribeExecution"))


@row("Object events to rule")
def match_object_events(node, check):
    (bucket, bucket_arn), configuration = new_bucket(node), {"EventBridgeConfiguration": {}}
    connect("s3", node).put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=configuration)
    check_service_events(node, check, "aws.s3", on(bucket_arn, "s3", "ListBucket"))


@row("Pattern or schedule to the roles of targets")
def change_rule_with_roles(node, check):
    events, rule = connect("events", node), rule_settings()
    rule_arn = events.put_rule(**rule)["RuleArn"]
    events.put_targets(Rule=rule["Name"], Targets=[{"Id": "1", "Arn": Queue(node).arn, "RoleArn": node.role}])
    for change in ({"ScheduleExpression": "rate(2 days)"}, {"EventPattern": '{"source": ["shop"]}'}):
        rule |= change
        check("events", "PutRule", rule_arn, rule, refused_by=pass_role(node.role))


def rule_settings(**more):
    return {"Name": unique("rule"), "ScheduleExpression": "rate(1 day)", "State": "DISABLED", **more}


def check_target(node, check, rule, target, needs=()):
    rule_arn = connect("events", node).put_rule(**rule)["RuleArn"]
    request = {"Rule": rule["Name"], "Targets": [{"Id": "1", "Arn": Queue(node).arn, **target}]}
    check("events", "PutTargets", rule_arn, request, needs)


@row("Role to rule")
def set_rule_role(node, check):
    rule = rule_settings(RoleArn=node.role)
    check("events", "PutRule", arn("events", f"rule/{rule['Name']}"), rule, pass_role(node.role))


@row("Rule to target, with a role")
def put_target_with_role(node, check):
    check_target(node, check, rule_settings(), {"RoleArn": node.role}, pass_role(node.role))
    check_target(node, check, rule_settings(RoleArn=node.role), {}, pass_role(node.role))


@row("Rule to target without a role, or to dead-letter queue")
def put_target_without_role(node, check):
    check_target(node, check, rule_settings(), {"DeadLetterConfig": {"Arn": Queue(node).arn}})


@row("Schedule to target or dead-letter queue")
def put_schedule(node, check):
    target = {"Arn": Queue(node).arn, "RoleArn": node.role, "DeadLetterConfig": {"Arn": Queue(node).arn}}
    request = rule_settings(Target=target, FlexibleTimeWindow={"Mode": "OFF"})
    schedule = arn("scheduler", f"schedule/default/{request['Name']}")
    for operation in ("CreateSchedule", "UpdateSchedule"):
        check("scheduler", operation, schedule, request, pass_role(node.role))


@row("Kinesis stream to consumer")
def register_consumer(node, check):
    stream = new_kinesis_stream(node)
    check("kinesis", "RegisterStreamConsumer", stream, {"StreamARN": stream, "ConsumerName": "reader"})


def check_firehose(node, check, source, **checks):
    name = unique("firehose")
    stream, named = arn("firehose", f"deliverystream/{name}"), {"DeliveryStreamName": name}
    destination = {"RoleARN": node.role, "BucketARN": new_bucket(node)[1]}
    request = named | source | {"ExtendedS3DestinationConfiguration": destination}
    check("firehose", "CreateDeliveryStream", stream, request, **checks)
    request = named | {"CurrentDeliveryStreamVersionId": "1", "DestinationId": "destinationId-000000000001"}
    request["ExtendedS3DestinationUpdate"] = {"BucketARN": new_bucket(node)[1]}
    check("firehose", "UpdateDestination", stream, request, **checks)


@row("Kinesis stream to Firehose stream")
def read_kinesis_with_firehose(node, check):
    stream, role = new_kinesis_stream(node), new_role(node)
    source = {"KinesisStreamSourceConfiguration": {"KinesisStreamARN": stream, "RoleARN": role}}
    source["DeliveryStreamType"] = "KinesisStreamAsSource"
    reads = on(stream, "kinesis", "GetRecords GetShardIterator")
    check_firehose(node, check, source, needs=pass_role(role), refused_by=reads, unlisted=pass_role(node.role))


@row("Firehose stream to bucket")
def write_bucket_with_firehose(node, check):
    check_firehose(node, check, {}, needs=pass_role(node.role))


def check_notification(node, check, configuration):
    bucket, bucket_arn = new_bucket(node)
    request = {"Bucket": bucket, "NotificationConfiguration": configuration}
    more = {"action": "PutBucketNotification", "refused_by": on(bucket_arn, "s3", "ListBucket")}
    check("s3", "PutBucketNotificationConfiguration", bucket_arn, request, **more)


@row("Bucket to queue, topic or function")
def notify_receiver(node, check):
    function = new_function(node)
    function.permit("s3.amazonaws.com")
    rule = {"LambdaFunctionArn": function.arn, "Events": ["s3:ObjectRemoved:*"]}
    check_notification(node, check, {"LambdaFunctionConfigurations": [rule]})


@row("Bucket to default bus")
def notify_bus(node, check):
    check_notification(node, check, {"EventBridgeConfiguration": {}})


def new_named_table(node, **more):
    """Returns the argument that names a new table, and the table's ARN."""
    table = new_table(node, **more)
    return {"TableName": table["TableName"]}, table["TableArn"]


def new_recoverable_table(node):
    (named, table), client = new_named_table(node), connect("dynamodb", node)
    client.update_continuous_backups(**named, PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": True})
    wait_until(lambda: "LatestRestorableDateTime" in str(client.describe_continuous_backups(**named)), 120, "recovery")
    return named, table


@row("Table to Kinesis stream")
def enable_kinesis_destination(node, check):
    (named, table), stream = new_named_table(node), new_kinesis_stream(node)
    needs, reads = on(stream, "kinesis", "PutRecords DescribeStream"), on(table, "dynamodb", READS)
    check("dynamodb", "EnableKinesisStreamingDestination", table, named | {"StreamArn": stream}, needs, reads)


@row("Table to bucket")
def export_table(node, check):
    (_, table), (bucket, bucket_arn) = new_recoverable_table(node), new_bucket(node)
    needs, reads = on(f"{bucket_arn}/AWSDynamoDB/*", "s3", "PutObject"), on(table, "dynamodb", READS)
    check("dynamodb", "ExportTableToPointInTime", table, {"TableArn": table, "S3Bucket": bucket}, needs, reads)


def new_input(node):
    """Returns a location without objects, and the permissions to read it."""
    bucket, bucket_arn = new_bucket(node)
    needs = on(bucket_arn, "s3", "ListBucket") + on(f"{bucket_arn}/input/*", "s3", "GetObject")
    return {"S3Bucket": bucket, "S3KeyPrefix": "input/"}, needs


@row("Bucket to new table")
def import_table(node, check):
    (source, needs), name = new_input(node), unique("table")
    table = {"TableName": name, "BillingMode": "PAY_PER_REQUEST"}
    table["KeySchema"] = [{"AttributeName": "h", "KeyType": "HASH"}]
    table["AttributeDefinitions"] = [{"AttributeName": "h", "AttributeType": "S"}]
    request = {"S3BucketSource": source, "InputFormat": "CSV", "TableCreationParameters": table}
    check("dynamodb", "ImportTable", arn("dynamodb", f"table/{name}"), request, needs)


@row("Bucket to table")
def start_bulk_put(node, check):
    (source, needs), (request, table), (bucket, bucket_arn) = new_input(node), new_named_table(node), new_bucket(node)
    request["InputS3Configuration"] = source | {"InputFormat": "DYNAMODB_JSON"}
    request["OutputS3Configuration"] = {"S3Bucket": bucket, "OutputType": ["ERROR"]}
    # Source of the actions: "Bulk put items considerations, quotas, and permissions" in AWS's Developer Guide.
    needs += on(arn("dynamodb", "bulk-operation/*"), "dynamodb", "StartBulkOperation")
    needs += on(f"{bucket_arn}/AWSDynamoDB/*", "s3", "PutObject")
    refused_by = on(table, "dynamodb", "PutItem StartBulkPutItems")
    check("dynamodb", "StartBulkPutItems", table, request, needs, refused_by, action="BulkPutItems")


@row("Table to backup")
def create_backup(node, check):
    named, table = new_named_table(node)
    check("dynamodb", "CreateBackup", table, named | {"BackupName": "copy"})


@row("Table or backup to new table")
def restore_table(node, check):
    (named, table), client = new_recoverable_table(node), connect("dynamodb", node)
    backup = client.create_backup(**named, BackupName="copy")["BackupDetails"]["BackupArn"]
    wait_until(lambda: "AVAILABLE" in str(client.describe_backup(BackupArn=backup)), 120, "the backup")
    for operation, resource, request in [
        ("RestoreTableToPointInTime", table, {"SourceTableArn": table, "UseLatestRestorableTime": True}),
        ("RestoreTableFromBackup", backup, {"BackupArn": backup}),
    ]:
        name = unique("table")
        needs, reads = on(arn("dynamodb", f"table/{name}"), "dynamodb", ITEM_ACTIONS), on(table, "dynamodb", READS)
        check("dynamodb", operation, resource, request | {"TargetTableName": name}, needs, reads)


@row("Table to replica")
def add_replica(node, check):
    table = new_table(node, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"})
    source, both = table["TableArn"], f"{ITEM_ACTIONS} CreateTableReplica"
    needs = on(source, "dynamodb", both) + on(source.replace(HOME, AWAY), "dynamodb", f"{both} CreateTable")
    needs += on(table["LatestStreamArn"], "dynamodb", "GetRecords")
    request = {"TableName": table["TableName"], "ReplicaUpdates": [{"Create": {"RegionName": AWAY}}]}
    check("dynamodb", "UpdateTable", source, request, needs)


@row("Auto scaling to table")
def scale_table(node, check):
    units = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1}
    named, table = new_named_table(node, BillingMode="PROVISIONED", ProvisionedThroughput=units)
    target = {"ServiceNamespace": "dynamodb", "ResourceId": f"table/{named['TableName']}"}
    target["ScalableDimension"] = "dynamodb:table:WriteCapacityUnits"
    service, needs = "application-autoscaling", on(table, "dynamodb", "UpdateTable")
    request = target | {"MinCapacity": 1, "MaxCapacity": 2, "RoleARN": node.role}
    registered = check(service, "RegisterScalableTarget", arn(service, "scalable-target/*"), request, needs)
    metric = {"PredefinedMetricSpecification": {"PredefinedMetricType": "DynamoDBWriteCapacityUtilization"}}
    request = target | {"PolicyName": "writes", "PolicyType": "TargetTrackingScaling"}
    request["TargetTrackingScalingPolicyConfiguration"] = metric | {"TargetValue": 50}
    check(service, "PutScalingPolicy", registered["ScalableTargetARN"], request, needs)
    request = named | {"ProvisionedWriteCapacityAutoScalingUpdate": {"AutoScalingDisabled": True}}
    check("dynamodb", "UpdateTableReplicaAutoScaling", table, request, needs)


@row("DAX cluster to tables")
def create_dax_cluster(node, check):
    request = {"ClusterName": "cache", "NodeType": "dax.t3.small", "ReplicationFactor": 1, "IamRoleArn": node.role}
    check("dax", "CreateCluster", arn("dax", "cache/cache"), request, pass_role(node.role))


def definition(**state):
    return json.dumps({"StartAt": "a", "States": {"a": {"Type": "Pass", "End": True} | state}})


def machine_settings(node):
    return {"name": unique("machine"), "definition": definition(), "roleArn": node.role}


def check_machine_update(node, check, settings, **checks):
    machine = connect("stepfunctions", node).create_state_machine(**machine_settings(node))["stateMachineArn"]
    request = {"stateMachineArn": machine, "definition": definition()} | settings
    check("stepfunctions", "UpdateStateMachine", machine, request, **checks)


def check_machine_settings(node, check, settings, **checks):
    request, unlisted = machine_settings(node) | settings, [] if "roleArn" in settings else pass_role(node.role)
    machine = arn("states", f"stateMachine:{request['name']}")
    check("stepfunctions", "CreateStateMachine", machine, request, **checks, unlisted=unlisted)
    check_machine_update(node, check, settings, **checks, unlisted=unlisted if "definition" in settings else [])


@row("Role to state machine")
def set_machine_role(node, check):
    role = new_role(node)
    check_machine_settings(node, check, {"roleArn": role}, needs=pass_role(role))
    check("stepfunctions", "TestState", "*", {"definition": '{"Type": "Succeed"}', "roleArn": role}, pass_role(role))


@row("State machine to the resources of its tasks")
def set_machine_task(node, check):
    settings = {"definition": definition(Type="Task", Resource=new_function(node).arn)}
    check_machine_update(node, check, settings, refused_by=pass_role(node.role))


@row("State machine to log group")
def set_machine_log_group(node, check):
    group = create_log_group(node)[1] + ":*"
    logging = {"level": "ALL", "destinations": [{"cloudWatchLogsLogGroup": {"logGroupArn": group}}]}
    settings = {"loggingConfiguration": logging | {"includeExecutionData": True}}
    reads = on(arn("states", "execution:*"), "states", "DescribeExecution GetExecutionHistory")
    check_machine_settings(node, check, settings, needs=on(group, "logs", "PutLogEvents"), refused_by=reads)


@row("State machine to activity")
def set_machine_activity(node, check):
    activity = connect("stepfunctions", node).create_activity(name=unique("activity"))["activityArn"]
    settings = {"definition": definition(Type="Task", Resource=activity)}
    check_machine_settings(node, check, settings, refused_by=on(activity, "states", "GetActivityTask"))


def api_arn(path):
    return f"arn:aws:apigateway:{HOME}::{path}"


def new_api_without_stage(node):
    """Returns an HTTP API whose changes are not deployed, so that they are no changes of a stage."""
    api = HttpApi(node)
    api.call("delete_stage", StageName="$default")
    return api


def check_api_backends(node, check, role=None):
    function, needs = new_function(node), pass_role(role) if role else []

    def with_role(member):
        return {member: role} if role else {}

    rest = RestApi(node)
    rest.call("put_method", **rest.method("GET /"), authorizationType="NONE")
    proxy = {"type": "AWS_PROXY", "uri": function.uri} | with_role("credentials")
    request = {"restApiId": rest.id, "integrationHttpMethod": "POST"} | rest.method("GET /") | proxy
    check("apigateway", "PutIntegration", api_arn(f"/restapis/{rest.id}/*"), request, needs, action="PUT")
    paths = {"/": {"get": {"x-amazon-apigateway-integration": proxy | {"httpMethod": "POST"}}}}
    document = json.dumps({"openapi": "3.0.1", "info": {"title": "shop", "version": "1"}, "paths": paths})
    request, methods = {"body": document}, on(api_arn("/restapis/*/methods/*"), "apigateway", "PUT")
    check("apigateway", "ImportRestApi", api_arn("/restapis"), request, needs, action="POST", unlisted=methods)

    integration = {"IntegrationType": "AWS_PROXY", "IntegrationUri": function.arn, "PayloadFormatVersion": "2.0"}
    authorizer = {"AuthorizerType": "REQUEST", "AuthorizerUri": function.uri, "AuthorizerPayloadFormatVersion": "2.0"}
    authorizer |= {"Name": "users", "IdentitySource": ["$request.header.Authorization"]}
    named, other = {"ApiId": new_api_without_stage(node).id}, new_function(node)
    parts = api_arn(f"/apis/{named['ApiId']}/*")
    for kind, settings, change in [
        ("Integration", integration | with_role("CredentialsArn"), {"IntegrationUri": other.arn}),
        ("Authorizer", authorizer | with_role("AuthorizerCredentialsArn"), {"AuthorizerUri": other.uri}),
    ]:
        created = check("apigatewayv2", f"Create{kind}", parts, named | settings, needs, action="POST")
        request = named | change | {f"{kind}Id": created[f"{kind}Id"]}
        check("apigatewayv2", f"Update{kind}", parts, request, needs, action="PATCH")


@row("API to integration or authorizer, with a role")
def set_api_backends_with_role(node, check):
    check_api_backends(node, check, node.role)


@row("API to integration or authorizer, without a role")
def set_api_backends_without_role(node, check):
    check_api_backends(node, check)


@row("Route or authorizer to the role of an integration")
def change_route_with_role(node, check):
    api, function = new_api_without_stage(node), new_function(node)
    named, parts, role = {"ApiId": api.id}, api_arn(f"/apis/{api.id}/*"), pass_role(node.role)
    target = api.call("get_route", RouteId=api.route("GET /", function, {"CredentialsArn": node.role}))["Target"]
    request = named | {"RouteKey": "POST /", "Target": target}
    route = check("apigatewayv2", "CreateRoute", parts, request, refused_by=role, action="POST")["RouteId"]
    settings = {"AuthorizerType": "REQUEST", "AuthorizerUri": function.uri, "AuthorizerPayloadFormatVersion": "2.0"}
    authorizer = api.call("create_authorizer", Name="users", IdentitySource=["$request.header.A"], **settings)
    named |= {"AuthorizerId": authorizer["AuthorizerId"]}
    request = named | {"RouteId": route, "AuthorizationType": "CUSTOM"}
    check("apigatewayv2", "UpdateRoute", parts, request, refused_by=role, action="PATCH")
    request = named | {"AuthorizerUri": new_function(node).uri}
    check("apigatewayv2", "UpdateAuthorizer", parts, request, refused_by=role, action="PATCH")


def check_stage_update(check, api, values, needs=(), **checks):
    request = {"restApiId": api.id, "stageName": "live", "patchOperations": replacements(values)}
    check("apigateway", "UpdateStage", live_stage(api), request, needs, **checks, action="PATCH")


def live_stage(api):
    return api_arn(f"/restapis/{api.id}/stages/live")


@row("Stage to the roles of its deployment")
def change_stage_with_role(node, check):
    api, role = RestApi(node).route("GET /", new_function(node), {"credentials": node.role}), pass_role(node.role)
    request = {"restApiId": api.id, "stageName": "live", "deploymentId": api.call("create_deployment")["id"]}
    check("apigateway", "CreateStage", api_arn(f"/restapis/{api.id}/stages"), request, refused_by=role, action="POST")
    check_stage_update(check, api, {"/variables/table": "other"}, refused_by=role)


@row("New deployment to stage")
def deploy_to_stage(node, check):
    api = RestApi(node).mock("GET /").deploy()
    request, deployments = {"restApiId": api.id, "stageName": "live"}, api_arn(f"/restapis/{api.id}/deployments")
    change = on(live_stage(api), "apigateway", "PATCH")
    check("apigateway", "CreateDeployment", deployments, request, refused_by=change, action="POST")


@row("Earlier deployment to stage")
def restore_deployment(node, check):
    api = RestApi(node).route("GET /", new_function(node), {"credentials": node.role})
    earlier = api.call("create_deployment")["id"]
    api.call("delete_method", **api.method("GET /"))
    closed = policy(deny("execute-api:Invoke") | {"Principal": "*"})
    api.call("update_rest_api", patchOperations=replacements({"/policy": closed}))
    api.mock("GET /").deploy()
    needs = pass_role(node.role) + on(api_arn(f"/restapis/{api.id}"), "apigateway", "UpdateRestApiPolicy")
    request = {"restApiId": api.id, "stageName": "old", "deploymentId": earlier}
    check("apigateway", "CreateStage", api_arn(f"/restapis/{api.id}/stages"), request, needs, action="POST")
    check_stage_update(check, api, {"/deploymentId": earlier}, needs)


@row("Stage to log group")
def set_access_log(node, check):
    api, (_, group) = RestApi(node).mock("GET /").deploy(), create_log_group(node)
    values = {"/accessLogSettings/destinationArn": group, "/accessLogSettings/format": "$context.requestId"}
    check_stage_update(check, api, values, on(f"{group}:*", "logs", "PutLogEvents"))


@row("Stage to usage plan")
def add_stage_to_plan(node, check):
    def new_stage():
        api = RestApi(node).mock("GET /").deploy().id
        return api, on(api_arn(f"/restapis/{api}/stages/live"), "apigateway", "PATCH")

    api, needs = new_stage()
    request = {"name": "plan", "apiStages": [{"apiId": api, "stage": "live"}]}
    plan = check("apigateway", "CreateUsagePlan", api_arn("/usageplans"), request, needs, action="POST")["id"]
    api, needs = new_stage()
    request = {"usagePlanId": plan, "patchOperations": [{"op": "add", "path": "/apiStages", "value": f"{api}:live"}]}
    check("apigateway", "UpdateUsagePlan", api_arn(f"/usageplans/{plan}"), request, needs, action="PATCH")


@row("API key to usage plan")
def add_key_to_plan(node, check):
    client = connect("apigateway", node)
    key, plan = client.create_api_key(name="key")["id"], client.create_usage_plan(name="plan")["id"]
    request = {"usagePlanId": plan, "keyId": key, "keyType": "API_KEY"}
    needs = on(api_arn(f"/apikeys/{key}"), "apigateway", "GET")
    check("apigateway", "CreateUsagePlanKey", api_arn(f"/usageplans/{plan}/keys"), request, needs, action="POST")


def new_certificate(node):
    """Returns a domain name, and the ARN of a certificate for it."""
    name = unique("www") + ".test"
    return name, connect("acm", node).import_certificate(**self_signed(name))["CertificateArn"]


@row("Domain to API")
def map_domain(node, check):
    (name, certificate), api = new_certificate(node), RestApi(node).mock("GET /").deploy()
    api.client.create_domain_name(domainName=name, certificateArn=certificate)
    mappings, stage = api_arn(f"/domainnames/{name}/*"), on(live_stage(api), "apigateway", "PATCH")
    request = {"DomainName": name, "ApiId": api.id, "Stage": "live", "ApiMappingKey": "one"}
    created = check("apigatewayv2", "CreateApiMapping", mappings, request, refused_by=stage, action="POST")
    request |= {"ApiMappingId": created["ApiMappingId"], "ApiMappingKey": "two"}
    check("apigatewayv2", "UpdateApiMapping", mappings, request, refused_by=stage, action="PATCH")
    named, whole = {"domainName": name, "basePath": "all"}, on(api_arn(f"/restapis/{api.id}"), "apigateway", "PATCH")
    request = named | {"restApiId": api.id}
    check("apigateway", "CreateBasePathMapping", mappings, request, refused_by=stage + whole, action="POST")
    request = named | {"patchOperations": replacements({"/stage": "live"})}
    check("apigateway", "UpdateBasePathMapping", mappings, request, refused_by=stage, action="PATCH")


@row("Certificate to domain or distribution")
def attach_certificate(node, check):
    def use(certificate):
        return {"refused_by": on(certificate, "acm", "DescribeCertificate")}

    def with_certificate(settings, name, certificate):
        viewer = {"ACMCertificateArn": certificate, "SSLSupportMethod": "sni-only"}
        return {"DistributionConfig": settings | {"Aliases": items(name), "ViewerCertificate": viewer}}

    name, first = new_certificate(node)
    request = {"domainName": name, "certificateArn": first}
    check("apigateway", "CreateDomainName", api_arn("/domainnames"), request, **use(first), action="POST")
    second = connect("acm", node).import_certificate(**self_signed(name))["CertificateArn"]
    request = {"domainName": name, "patchOperations": replacements({"/certificateArn": second})}
    check("apigateway", "UpdateDomainName", api_arn(f"/domainnames/{name}"), request, **use(second), action="PATCH")

    settings, (name, first) = config(), new_certificate(node)
    created = check("cloudfront", "CreateDistribution", "*", with_certificate(settings, name, first), **use(first))
    distribution, (name, second) = created["Distribution"], new_certificate(node)
    request = {"Id": distribution["Id"], "IfMatch": created["ETag"]} | with_certificate(settings, name, second)
    check("cloudfront", "UpdateDistribution", distribution["ARN"], request, **use(second))


def check_distribution(check, settings, **checks):
    created = check("cloudfront", "CreateDistribution", "*", {"DistributionConfig": settings}, **checks)
    distribution, changed = created["Distribution"], settings | {"Comment": "changed"}
    request = {"Id": distribution["Id"], "IfMatch": created["ETag"], "DistributionConfig": changed}
    check("cloudfront", "UpdateDistribution", distribution["ARN"], request, **checks)


@row("Distribution to origin")
def set_origin(node, check):
    check_distribution(check, config({"DomainName": RestApi(node).origin.removeprefix("http://")}))


@row("Distribution to CloudFront function")
def associate_function(node, check):
    selected, function = create_function(connect("cloudfront", node))
    connect("cloudfront", node).publish_function(**selected)
    behavior = {"FunctionAssociations": items({"EventType": "viewer-request", "FunctionARN": function})}
    check_distribution(check, config(behavior=behavior), refused_by=on(function, "cloudfront", "TestFunction"))


@row("Distribution to Lambda@Edge function")
def associate_edge_function(node, check):
    version = edge_function(node).version
    behavior = {"LambdaFunctionAssociations": items({"EventType": "origin-request", "LambdaFunctionARN": version})}
    needs, invoke = on(version, "lambda", "GetFunction EnableReplication"), on(version, "lambda", "InvokeFunction")
    check_distribution(check, config(behavior=behavior), needs=needs, refused_by=invoke)


def merged(checked):
    """Joins the requests of each operation, for rows whose action depends on the kind of resource."""
    return {
        (name, *(frozenset().union(*(one[column] for one in checked if one[0] == name)) for column in (1, 2)))
        for name, _, _ in checked
    }


def test_mapping_is_refused_by_a_deny_of_direct_invocations(node):
    function, direct = new_function(node), {"Bool": {"lambda:InvokedViaFunctionUrl": "false"}}
    client = create_user(node, allow("lambda:*"), deny("lambda:InvokeFunction", **direct)).client("lambda")
    with not_authorized("lambda:InvokeFunction"):
        client.invoke(FunctionName=function.name)
    with not_authorized("lambda:InvokeFunction"):
        client.create_event_source_mapping(FunctionName=function.name, EventSourceArn=Queue(node).arn)


def test_dax_request_needs_an_allow_in_one_cluster_role_and_a_deny_in_none(tmp_path):
    cluster = clusters.start(clusters.accelerated(clusters.started_nodes(tmp_path, 1)))
    try:
        create_table(cluster.client(), TABLE)
        dax, only_own = connect("dax", cluster), {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": ["own"]}}

        def create_cluster(name, role):
            dax.create_cluster(ClusterName=name, NodeType="dax.t3.small", ReplicationFactor=1, IamRoleArn=role)

        with dax_client(cluster) as ask:

            def allowed():
                """Sends each request several times, so that the cache answers it."""
                requests = {"own": dax_get("own"), "foreign": dax_get("foreign"), "scan": SCAN}
                replies = [(name, ask(request)) for name, request in requests.items() for _ in range(4)]
                assert all(reply.startswith((OK, ACCESS_DENIED)) for _, reply in replies), replies
                return {name for name, reply in replies if reply.startswith(OK)}

            assert allowed() == {"own", "foreign", "scan"}
            role = create_role(cluster, allow("dynamodb:GetItem", **only_own), name="narrow")
            create_cluster("narrow", role)
            assert allowed() == {"own"}
            create_cluster("missing", role + "-missing")
            assert allowed() == {"own", "foreign", "scan"}
            no_gets = policy(deny("dynamodb:GetItem"))
            iam_client(cluster).put_role_policy(RoleName="narrow", PolicyName="test", PolicyDocument=no_gets)
            assert allowed() == {"scan"}
            assert "Item" not in cluster.client().get_item(TableName=TABLE, Key={"k": {"S": "own"}})
            dax.delete_cluster(ClusterName="narrow")
            assert allowed() == {"own", "foreign", "scan"}
    finally:
        cluster.kill()


def test_deny_of_a_dax_action_applies_without_a_cluster_and_on_any_cluster(tmp_path):
    # Source of the actions: "DAX access control" in AWS's Developer Guide.
    cluster = clusters.start(clusters.accelerated(clusters.started_nodes(tmp_path, 1)))
    try:
        create_table(cluster.client(), TABLE)

        def allowed(*denials):
            user = create_user(cluster, allow("dynamodb:*"), *denials)
            with dax_client(cluster, user.access_key, user.secret_key) as ask:
                replies = {"get": ask(dax_get("a")), "scan": ask(SCAN)}
            assert all(reply.startswith((OK, ACCESS_DENIED)) for reply in replies.values()), replies
            return {name for name, reply in replies.items() if reply.startswith(OK)}

        no_scans = deny("dax:Scan", arn("dax", "cache/two"))
        assert allowed(deny("dax:GetItem"), no_scans) == {"scan"}
        settings = {"NodeType": "dax.t3.small", "ReplicationFactor": 1, "IamRoleArn": arn("iam", "role/missing", "")}
        for name in ("one", "two"):
            connect("dax", cluster).create_cluster(ClusterName=name, **settings)
        assert allowed(no_scans) == {"get"}
    finally:
        cluster.kill()


def test_deny_of_pass_role_explains_the_role_and_spares_changes_that_do_not_affect_it(node):
    role, function = create_role(node, Tags=[{"Key": "level", "Value": "high"}]), new_function(node)
    guardrail = deny("iam:*", StringEquals={"iam:ResourceTag/level": "high"})
    client = create_user(node, allow("lambda:*"), guardrail).client("lambda")
    client.update_function_code(FunctionName=function.name, **zipped_code(node))
    function.client.update_function_configuration(FunctionName=function.name, Role=role)
    with pytest.raises(ClientError, match=f"{role} .* changes what {function.arn} does with this role"):
        client.update_function_code(FunctionName=function.name, **zipped_code(node))

    user, api = create_user(node, allow("*"), deny("iam:*")), RestApi(node)
    api.route("GET /", function, {"credentials": node.role}).deploy().mock("GET /health")
    user.client("apigateway").create_deployment(restApiId=api.id, stageName="live")


def test_rule_for_executions_is_refused_by_the_tag_of_a_state_machine_unless_its_pattern_excludes_them(node):
    team = unique("team")
    connect("stepfunctions", node).create_state_machine(**machine_settings(node), tags=[{"key": "team", "value": team}])
    user = create_user(node, allow("events:*"), deny("states:*", StringEquals={"aws:ResourceTag/team": team}))
    put = functools.partial(user.client("events").put_rule, Name=unique("rule"), State="DISABLED")
    put(EventPattern='{"source": [{"prefix": "shop."}]}')
    with not_authorized("states:DescribeExecution"):
        put(EventPattern='{"detail": {"status": ["SUCCEEDED"]}}')


def test_page_and_tests_have_the_same_rows():
    assert [name for name, _ in documented_rows(PAGE.read_text())] == list(ROWS)


@pytest.mark.parametrize("name", ROWS, ids=lambda name: ROWS[name].__name__)
def test_connection_needs_exactly_the_permissions_on_the_page(node, caller, name):
    caller.checked.clear()
    ROWS[name](node, caller.check)
    assert merged(caller.checked) == dict(documented_rows(PAGE.read_text()))[name]
