"""A user without policies is refused by every operation of every API, and by every admin call on the client port."""

import re
from datetime import UTC, datetime
from pathlib import Path

import boto3
import botocore.session
import pytest
from botocore import xform_name
from botocore.exceptions import ClientError

import iam
import workflows
from cluster import REGION
from conftest import create_table, drop_table
from test_console_calls import Refused, call_all

ACCOUNT = "000000000000"
SERVICES = [
    "acm",
    "apigateway",
    "apigatewayv2",
    "application-autoscaling",
    "cloudfront",
    "cloudwatch",
    "cognito-idp",
    "dax",
    "dynamodb",
    "dynamodbstreams",
    "firehose",
    "iam",
    "kinesis",
    "kms",
    "lambda",
    "logs",
    "resourcegroupstaggingapi",
    "sns",
    "sqs",
    "stepfunctions",
    "sts",
]
ADMIN_SOURCE = Path(__file__).parents[2] / "node/admin/src/remote/operations.rs"
# The error codes with which the protocols reject an operation that Stator does not have.
UNKNOWN_OPERATION = ("UnknownOperationException", "InvalidAction")
# SNS has its own error code for a denial.
DENIED = (*iam.ACCESS_DENIED, "AuthorizationError")
# The operations that are not decided by the caller's policies, with their error code, or None if they succeed.
EXCEPTIONS = {
    "sts:GetCallerIdentity": None,
    "sts:GetSessionToken": None,
    # The token authenticates the request.
    "sts:AssumeRoleWithWebIdentity": "InvalidIdentityToken",
    # Stator has no SAML, and botocore does not sign the request.
    "sts:AssumeRoleWithSAML": "MissingAuthenticationToken",
}
# Stator has neither, and botocore sends them to a host name with a prefix.
OTHER_HOSTS = ("logs:GetLogObject", "logs:StartLiveTail")
KEY = {"h": {"S": "a"}, "r": {"N": "1"}}
POLICY = iam.policy(iam.allow("dynamodb:GetItem"))


def root_client(cluster, service):
    return boto3.client(service, **cluster._settings(0, 1, 20, {}))


@pytest.fixture(scope="module")
def user(three_nodes):
    return iam.create_user(three_nodes)


@pytest.fixture(scope="module")
def table(three_nodes):
    client, name = three_nodes.client(), iam.unique("every-operation")
    create_table(client, name, StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    description = client.describe_table(TableName=name)["Table"]
    streams, arn = (root_client(three_nodes, "dynamodbstreams"), description["LatestStreamArn"])
    shard = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"][0]["ShardId"]
    iterator = streams.get_shard_iterator(StreamArn=arn, ShardId=shard, ShardIteratorType="LATEST")["ShardIterator"]
    yield description | {"ShardId": shard, "ShardIterator": iterator}
    drop_table(client, name)


@pytest.fixture(scope="module")
def messaging_values(three_nodes):
    """Values for the members of SNS, Kinesis and Firehose, by service. They are sent even if they are optional."""
    kinesis, name = root_client(three_nodes, "kinesis"), iam.unique("every-operation")
    owner = f"{three_nodes.region}:{ACCOUNT}"
    stream, topic = f"arn:aws:kinesis:{owner}:stream/{name}", f"arn:aws:sns:{owner}:missing"
    kinesis.create_stream(StreamName=name, ShardCount=1)
    start = {"StreamARN": stream, "ShardId": "shardId-000000000000", "ShardIteratorType": "TRIM_HORIZON"}
    destination = {"RoleARN": f"arn:aws:iam::{ACCOUNT}:role/missing", "BucketARN": "arn:aws:s3:::missing"}
    yield {
        "firehose": {"CurrentDeliveryStreamVersionId": "1", "ExtendedS3DestinationConfiguration": destination},
        "kinesis": {
            **start,
            "ResourceARN": stream,
            "ConsumerARN": f"{stream}/consumer/missing:1700000000",
            "ChannelARN": f"arn:aws:kinesis:{owner}:channel/missing",
            "ShardIterator": kinesis.get_shard_iterator(**start)["ShardIterator"],
            "NewStartingHashKey": "1",
            "PartitionKey": "a",
            "Records": [{"PartitionKey": "a", "Data": b"a"}],
            "Policy": iam.policy(iam.deny("kinesis:GetRecords", stream) | {"Principal": "*"}),
        },
        "sns": {
            "TopicArn": topic,
            "ResourceArn": topic,
            "SubscriptionArn": f"{topic}:00000000-0000-4000-8000-000000000000",
            "Protocol": "sqs",
        },
    }
    kinesis.delete_stream(StreamName=name)


def member_values(service, table, region):
    """Returns values for the members whose rules are stricter than their shapes."""
    name, arn, suffix = table["TableName"], table["TableArn"], "01700000000000-0123abcd"
    role = f"arn:aws:iam::{ACCOUNT}:role/missing"
    statements = [{"Statement": f"SELECT * FROM \"{name}\" WHERE h = 'a' AND r = 1"}]
    function = f"arn:aws:lambda:{region}:{ACCOUNT}:function:missing"
    machine = f"arn:aws:states:{region}:{ACCOUNT}:stateMachine:missing"
    return {
        "acm": {"CertificateArn": f"arn:aws:acm:{region}:{ACCOUNT}:certificate/missing", "DomainName": "example.com"},
        "application-autoscaling": {
            "ServiceNamespace": "dynamodb",
            "ResourceId": f"table/{name}",
            "ScalableDimension": "dynamodb:table:ReadCapacityUnits",
            "ResourceARN": f"arn:aws:application-autoscaling:{region}:{ACCOUNT}:scalable-target/{1:016x}",
        },
        "cognito-idp": {
            "UserPoolId": f"{region}_missing",
            "ResourceArn": f"arn:aws:cognito-idp:{region}:{ACCOUNT}:userpool/{region}_missing",
        },
        "dynamodb": {
            "TableName": name,
            "GlobalTableName": name,
            "TableArn": arn,
            "ResourceArn": arn,
            "BackupArn": f"{arn}/backup/{suffix}",
            "ExportArn": f"{arn}/export/{suffix}",
            "ImportArn": f"{arn}/import/{suffix}",
            "BulkOperationArn": f"arn:aws:dynamodb:{region}:{ACCOUNT}:bulk-operation/{suffix}",
            "Key": KEY,
            "Item": KEY,
            "Tags": [{"Key": "team", "Value": "a"}],
            "Statement": statements[0]["Statement"],
            "Statements": statements,
            "TransactStatements": statements,
            "SearchVector": [{"N": "1"}],
            "Policy": iam.policy(iam.deny("dynamodb:Scan", arn) | {"Principal": "*"}),
        },
        "dynamodbstreams": {
            "StreamArn": table["LatestStreamArn"],
            "ShardId": table["ShardId"],
            "ShardIterator": table["ShardIterator"],
            "ShardIteratorType": "LATEST",
        },
        "iam": {
            "PolicyArn": f"arn:aws:iam::{ACCOUNT}:policy/missing",
            "PermissionsBoundary": f"arn:aws:iam::{ACCOUNT}:policy/missing",
            "PolicySourceArn": role,
            "PolicyDocument": POLICY,
            "PolicyInputList": [POLICY],
            "AssumeRolePolicyDocument": iam.LAMBDA_TRUST,
            "ActionNames": ["dynamodb:GetItem"],
            "VersionId": "v1",
            "Url": "https://id.example.com",
            "OpenIDConnectProviderArn": f"arn:aws:iam::{ACCOUNT}:oidc-provider/id.example.com",
            "ThumbprintList": ["a" * 40],
        },
        "lambda": {"Role": role, "Resource": function, "UUID": "00000000-0000-4000-8000-000000000000"},
        "sqs": {
            "SourceArn": f"arn:aws:sqs:{region}:{ACCOUNT}:missing",
            "Attributes": {"DelaySeconds": "1"},
        },
        "stepfunctions": {
            "stateMachineArn": machine,
            "stateMachineVersionArn": f"{machine}:1",
            "stateMachineAliasArn": f"{machine}:live",
            "routingConfiguration": [{"stateMachineVersionArn": f"{machine}:1", "weight": 100}],
            "resourceArn": machine,
            "executionArn": f"arn:aws:states:{region}:{ACCOUNT}:execution:missing:missing",
            "activityArn": f"arn:aws:states:{region}:{ACCOUNT}:activity:missing",
            "roleArn": role,
            "tags": [{"key": "team", "value": "a"}],
        },
        "sts": {"RoleArn": role},
    }.get(service, {})


def further_parameters(table):
    """Returns the parameters that an operation needs although its model has them as optional, or cannot express."""
    name = table["TableName"]
    schema = {
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
        "BillingMode": "PAY_PER_REQUEST",
    }
    tracking = {
        "TargetValue": 50,
        "PredefinedMetricSpecification": {"PredefinedMetricType": "DynamoDBReadCapacityUtilization"},
    }
    return {
        "application-autoscaling:PutScalingPolicy": {
            "PolicyType": "TargetTrackingScaling",
            "TargetTrackingScalingPolicyConfiguration": tracking,
        },
        "dynamodb:BatchGetItem": {"RequestItems": {name: {"Keys": [KEY]}}},
        "dynamodb:BatchWriteItem": {"RequestItems": {name: [{"PutRequest": {"Item": KEY}}]}},
        "dynamodb:CreateTable": schema,
        "dynamodb:ImportTable": {
            "InputFormat": "DYNAMODB_JSON",
            "TableCreationParameters": {"TableName": "missing", **schema},
        },
        "dynamodb:Query": {"KeyConditionExpression": "h = :a", "ExpressionAttributeValues": {":a": KEY["h"]}},
        "dynamodb:RestoreTableToPointInTime": {"SourceTableName": name, "UseLatestRestorableTime": True},
        "dynamodb:StartBulkPutItems": {"OutputS3Configuration": {"S3Bucket": "missing", "OutputType": ["ERROR"]}},
        "dynamodb:TransactGetItems": {"TransactItems": [{"Get": {"TableName": name, "Key": KEY}}]},
        "dynamodb:TransactWriteItems": {"TransactItems": [{"Put": {"TableName": name, "Item": KEY}}]},
        "dynamodb:UpdateTable": {"DeletionProtectionEnabled": False},
        "dynamodb:UpdateTableReplicaAutoScaling": {
            "ProvisionedWriteCapacityAutoScalingUpdate": {"AutoScalingDisabled": True}
        },
        "stepfunctions:ListExecutions": {"stateMachineArn": f"arn:aws:states:{REGION}:{ACCOUNT}:stateMachine:missing"},
    }


def minimal(shape, values):
    """Returns a value of the shape that has only required members. `values` overrides top-level members."""
    least = max(shape.metadata.get("min", 1), 1)
    match shape.type_name:
        case "structure":
            names = list(shape.members)[:1] if shape.is_tagged_union else shape.required_members
            return {name: values[name] if name in values else minimal(shape.members[name], {}) for name in names}
        case "list":
            return [minimal(shape.member, {})] * least
        case "map":
            return {minimal(shape.key, {}): minimal(shape.value, {})}
        case "string":
            return shape.enum[0] if shape.enum else "missing".ljust(least, "x")[: shape.metadata.get("max")]
        case "blob":
            return b"x" * least
        case "boolean":
            return True
        case "timestamp":
            return datetime(2026, 1, 1, tzinfo=UTC)
        case _:
            return least


def error_of(client, operation, parameters):
    """Returns the code and the message of the error, or `None` and the reply."""
    try:
        reply = getattr(client, xform_name(operation))(**parameters)
    except ClientError as error:
        return error.response["Error"]["Code"], error.response["Error"].get("Message", "")
    if operation == "BatchExecuteStatement":
        return reply["Responses"][0].get("Error", {}).get("Code"), str(reply)
    return None, "success"


@pytest.mark.parametrize("service", SERVICES)
def test_every_operation_is_denied_to_a_user_without_policies(user, table, messaging_values, service):
    model, client = (botocore.session.get_session().get_service_model(service), user.client(service))
    if service == "stepfunctions":
        client = workflows.connect(user.cluster, user=user)
    values, further = (member_values(service, table, client.meta.region_name), further_parameters(table))
    denied, wrong = [], {}
    for operation in map(model.operation_model, model.operation_names):
        action = f"{service}:{operation.name}"
        # IAM does not govern the operations with which Cognito's users sign in and manage their own accounts.
        if action in OTHER_HOSTS or (service == "cognito-idp" and operation.auth_type == "none"):
            continue
        parameters = minimal(operation.input_shape, values) if operation.input_shape else {}
        members = operation.input_shape.members if operation.input_shape else {}
        parameters |= {name: value for name, value in messaging_values.get(service, {}).items() if name in members}
        code, message = error_of(client, operation.name, parameters | further.get(action, {}))
        if action in EXCEPTIONS:
            is_expected = code == EXCEPTIONS[action]
        else:
            is_expected = code in DENIED + UNKNOWN_OPERATION or is_unsupported(service, operation.name, message)
        if not is_expected:
            wrong[action] = f"{code}: {message}"
        if f"User: {user.arn} is not authorized" in message:
            denied.append(action)
    assert wrong == {}
    assert denied, "no operation reached a decision"


def is_unsupported(service, operation, message):
    # API Gateway names the feature instead of the operation.
    return (operation in message or service.startswith("apigateway")) and "not support" in message


def test_every_admin_call_is_denied_to_a_user_without_policies(three_nodes, user):
    names = re.findall(r'\("(\w+)", Operation::', ADMIN_SOURCE.read_text())
    assert "RemoveNode" in names
    key = {"AWS_ACCESS_KEY_ID": user.access_key, "AWS_SECRET_ACCESS_KEY": user.secret_key}
    for name in names:
        with pytest.raises(Refused, match=f"no identity-based policy allows the stator:{name} action"):
            call_all(three_nodes.nodes[0], name, key=key)
