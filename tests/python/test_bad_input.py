"""Calls each operation with each parameter missing, null, of the wrong type, or outside the limits in botocore's model.

The unit tests of `stator-dynamodb-model` check the exact messages. These tests check that every such request gets
HTTP 400 with the expected error type.
"""

import copy
import json
import urllib.error
import urllib.request

import boto3
import pytest

from cluster import REGION
from conftest import create_table

TABLE = "bad-input"
ARN = f"arn:aws:dynamodb:{REGION}:000000000000:table/{TABLE}"
KEY = {"h": {"S": "a"}, "r": {"N": "1"}}
OTHER = {"h": {"S": "b"}, "r": {"N": "1"}}
NAMES = {"ExpressionAttributeNames": {"#a": "a"}}
VALUES = {"ExpressionAttributeValues": {":a": {"S": "a"}}}
RETURNS = {"ReturnConsumedCapacity": "TOTAL", "ReturnItemCollectionMetrics": "SIZE"}
CONDITION = {"ConditionExpression": "#a <> :a", "ReturnValuesOnConditionCheckFailure": "ALL_OLD"} | NAMES | VALUES
UPDATE = {"UpdateExpression": "SET #a = :a"} | NAMES | VALUES
PAGE = {"Limit": 3, "Select": "SPECIFIC_ATTRIBUTES", "ProjectionExpression": "#a", "ExclusiveStartKey": KEY} | NAMES
SCHEMA = [{"AttributeName": "h", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}]
DEFINITIONS = [{"AttributeName": "h", "AttributeType": "S"}, {"AttributeName": "r", "AttributeType": "N"}]
INDEX = {
    "IndexName": "by-r",
    "KeySchema": [{"AttributeName": "r", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["a"]},
}
EQUAL = {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "a"}]}
STATEMENT = {"Statement": f'SELECT * FROM "{TABLE}" WHERE h = ? AND r = 1', "Parameters": [{"S": "a"}]}
UNITS = {"ReadCapacityUnits": 5, "WriteCapacityUnits": 5}
SCALING = {"MinimumUnits": 1, "MaximumUnits": 5, "AutoScalingDisabled": False}

# Request bodies with as many parameters as can be combined.
BODIES = [
    ("BatchExecuteStatement", {"Statements": [STATEMENT], "ReturnConsumedCapacity": "TOTAL"}),
    ("BatchGetItem", {"RequestItems": {TABLE: {"Keys": [KEY], "ProjectionExpression": "#a"} | NAMES}}),
    (
        "BatchWriteItem",
        {"RequestItems": {TABLE: [{"PutRequest": {"Item": KEY}}, {"DeleteRequest": {"Key": OTHER}}]}} | RETURNS,
    ),
    (
        "CreateTable",
        {
            "TableName": TABLE,
            "AttributeDefinitions": DEFINITIONS,
            "KeySchema": SCHEMA,
            "TableClass": "STANDARD",
            "BillingMode": "PROVISIONED",
            "ProvisionedThroughput": UNITS,
            "Tags": [{"Key": "a", "Value": "b"}],
            "GlobalSecondaryIndexes": [INDEX | {"ProvisionedThroughput": UNITS}],
            "DeletionProtectionEnabled": False,
            "StreamSpecification": {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"},
        },
    ),
    ("DeleteItem", {"TableName": TABLE, "Key": OTHER, "ReturnValues": "ALL_OLD"} | CONDITION | RETURNS),
    ("DeleteTable", {"TableName": TABLE}),
    ("DescribeContinuousBackups", {"TableName": TABLE}),
    ("DescribeContributorInsights", {"TableName": TABLE, "IndexName": "by-r"}),
    ("DescribeTable", {"TableName": TABLE}),
    ("DescribeTableReplicaAutoScaling", {"TableName": TABLE}),
    ("DescribeTimeToLive", {"TableName": TABLE}),
    ("ExecuteStatement", STATEMENT | {"ConsistentRead": True, "Limit": 3, "ReturnConsumedCapacity": "TOTAL"}),
    ("ExecuteTransaction", {"TransactStatements": [STATEMENT], "ClientRequestToken": "token"}),
    ("GetItem", {"TableName": TABLE, "Key": KEY, "ConsistentRead": True, "ProjectionExpression": "#a"} | NAMES),
    ("ListContributorInsights", {"TableName": TABLE, "MaxResults": 5}),
    ("ListTables", {"ExclusiveStartTableName": TABLE, "Limit": 5}),
    ("ListTagsOfResource", {"ResourceArn": ARN}),
    ("PutItem", {"TableName": TABLE, "Item": KEY, "ReturnValues": "ALL_OLD"} | CONDITION | RETURNS),
    (
        "PutItem",
        {
            "TableName": TABLE,
            "Item": KEY,
            "Expected": {"a": EQUAL, "b": {"Exists": False}},
            "ConditionalOperator": "OR",
        },
    ),
    ("Query", {"TableName": TABLE, "KeyConditionExpression": "h = :a", "ScanIndexForward": False} | PAGE | VALUES),
    (
        "Query",
        {"TableName": TABLE, "KeyConditions": {"h": EQUAL}, "QueryFilter": {"a": EQUAL}, "AttributesToGet": ["a"]},
    ),
    ("Scan", {"TableName": TABLE, "FilterExpression": "#a = :a", "Segment": 0, "TotalSegments": 1} | PAGE | VALUES),
    ("TagResource", {"ResourceArn": ARN, "Tags": [{"Key": "a", "Value": "b"}]}),
    (
        "TransactGetItems",
        {"TransactItems": [{"Get": {"TableName": TABLE, "Key": KEY, "ProjectionExpression": "#a"} | NAMES}]},
    ),
    (
        "TransactWriteItems",
        {"TransactItems": [{"Put": {"TableName": TABLE, "Item": KEY} | CONDITION}], "ClientRequestToken": "a"},
    ),
    ("TransactWriteItems", {"TransactItems": [{"Update": {"TableName": TABLE, "Key": KEY} | UPDATE}]}),
    ("TransactWriteItems", {"TransactItems": [{"Delete": {"TableName": TABLE, "Key": KEY} | CONDITION}]}),
    ("TransactWriteItems", {"TransactItems": [{"ConditionCheck": {"TableName": TABLE, "Key": KEY} | CONDITION}]}),
    ("UntagResource", {"ResourceArn": ARN, "TagKeys": ["a"]}),
    ("UpdateContributorInsights", {"TableName": TABLE, "IndexName": "by-r", "ContributorInsightsAction": "DISABLE"}),
    ("UpdateItem", {"TableName": TABLE, "Key": KEY, "ReturnValues": "ALL_NEW"} | UPDATE | RETURNS),
    ("UpdateItem", {"TableName": TABLE, "Key": KEY, "AttributeUpdates": {"a": {"Value": {"S": "a"}, "Action": "PUT"}}}),
    (
        "UpdateTable",
        {"TableName": TABLE, "AttributeDefinitions": DEFINITIONS, "GlobalSecondaryIndexUpdates": [{"Create": INDEX}]},
    ),
    ("UpdateTableReplicaAutoScaling", {"TableName": TABLE, "ProvisionedWriteCapacityAutoScalingUpdate": SCALING}),
    ("UpdateTimeToLive", {"TableName": TABLE, "TimeToLiveSpecification": {"Enabled": True, "AttributeName": "a"}}),
]

STREAM = {"StreamArn": f"{ARN}/stream/2026-01-01T00:00:00.000"}
SHARD = {"ShardId": "shardId-00000001700000000000-00000000"}
STREAMS_BODIES = [
    ("DescribeStream", STREAM | {"Limit": 3, "ShardFilter": {"Type": "CHILD_SHARDS"} | SHARD}),
    ("GetRecords", {"ShardIterator": "a", "Limit": 3}),
    ("GetShardIterator", STREAM | SHARD | {"ShardIteratorType": "AT_SEQUENCE_NUMBER", "SequenceNumber": "1" * 21}),
    ("ListStreams", {"TableName": TABLE, "Limit": 3, "ExclusiveStartStreamArn": STREAM["StreamArn"]}),
]

READS = {
    "ServiceNamespace": "dynamodb",
    "ResourceId": f"table/{TABLE}",
    "ScalableDimension": "dynamodb:table:ReadCapacityUnits",
}
TRACKING = {
    "TargetValue": 50.0,
    "PredefinedMetricSpecification": {"PredefinedMetricType": "DynamoDBReadCapacityUtilization"},
}
SCALING_BODIES = [
    ("DeleteScalingPolicy", READS | {"PolicyName": "a"}),
    ("DeregisterScalableTarget", READS),
    (
        "DescribeScalableTargets",
        {"ServiceNamespace": "dynamodb", "ResourceIds": [READS["ResourceId"]], "MaxResults": 3},
    ),
    ("DescribeScalingActivities", READS | {"MaxResults": 3}),
    ("DescribeScalingPolicies", READS | {"PolicyNames": ["a"]}),
    ("PutScalingPolicy", READS | {"PolicyName": "a", "TargetTrackingScalingPolicyConfiguration": TRACKING}),
    ("RegisterScalableTarget", READS | {"MinCapacity": 1, "MaxCapacity": 5}),
]

# Maps botocore's service name to the `X-Amz-Target` prefix, the JSON protocol version and the request bodies.
SERVICES = {
    "dynamodb": ("DynamoDB_20120810", "1.0", BODIES),
    "dynamodbstreams": ("DynamoDBStreams_20120810", "1.0", STREAMS_BODIES),
    "application-autoscaling": ("AnyScaleFrontendService", "1.1", SCALING_BODIES),
}
CALLS = [(service, *call) for service, (_, _, bodies) in SERVICES.items() for call in bodies]

MISSING = object()
# A fractional number is not a type error for an integer parameter, because it is truncated.
WRONG_TYPE_VALUES = {
    "string": [5, 2.5, True, [], {}],
    "integer": ["x", True, [], {}],
    "long": ["x", True, [], {}],
    "double": ["x", True, [], {}],
    "boolean": ["true", 1, [], {}],
    "blob": [1, [], {}],
    "list": ["x", 1, True, {}],
    "map": ["x", 1, True, []],
    "structure": ["x", 1, True, []],
}


def beyond_limits(shape, value):
    minimum, maximum = shape.metadata.get("min"), shape.metadata.get("max")
    if shape.type_name == "string":
        if shape.enum:
            yield "NOTHING"
        if minimum:
            yield ""
        if maximum:
            yield "a" * (maximum + 1)
    elif shape.type_name in ("integer", "long"):
        if minimum is not None:
            yield minimum - 1
        if maximum is not None:
            yield maximum + 1
    elif shape.type_name == "list":
        if minimum:
            yield []
        if maximum:
            yield value[:1] * (maximum + 1)


def invalid_inputs(shape, value, path=()):
    """Yields (path in the body, invalid value, expected error type)."""
    for other in WRONG_TYPE_VALUES[shape.type_name]:
        yield path, other, "SerializationException"
    for other in beyond_limits(shape, value):
        yield path, other, "ValidationException"
    if shape.type_name == "structure":
        for name in value:
            if name in shape.required_members:
                yield (*path, name), MISSING, "ValidationException"
                yield (*path, name), None, "ValidationException"
            yield from invalid_inputs(shape.members[name], value[name], (*path, name))
    elif shape.type_name == "map":
        for name, inner in value.items():
            yield (*path, name), None, "ValidationException"
            yield from invalid_inputs(shape.value, inner, (*path, name))
    elif shape.type_name == "list":
        for number, inner in enumerate(value):
            yield (*path, number), None, "ValidationException"
            yield from invalid_inputs(shape.member, inner, (*path, number))


def changed(body, path, value):
    if not path:
        return value
    body = copy.deepcopy(body)
    *outer, last = path
    inside = body
    for step in outer:
        inside = inside[step]
    if value is MISSING:
        del inside[last]
    else:
        inside[last] = value
    return body


@pytest.fixture(scope="module")
def send(one_node):
    """Returns a function that sends a body without client-side validation. `stator dev` requires no signature."""
    create_table(one_node.client(), TABLE)

    def send(service, operation, body):
        prefix, version, _ = SERVICES[service]
        headers = {"X-Amz-Target": f"{prefix}.{operation}", "Content-Type": f"application/x-amz-json-{version}"}
        request = urllib.request.Request(one_node.nodes[0].endpoint, json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=20) as reply:
                return reply.status, reply.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, json.load(error)["__type"].split("#")[-1]

    yield send
    one_node.client().delete_table(TableName=TABLE)


@pytest.mark.parametrize("service, operation, body", CALLS, ids=[f"{at}-{call[1]}" for at, call in enumerate(CALLS)])
def test_parameter_that_violates_the_aws_api_model_gets_http_400(send, service, operation, body):
    model = boto3.client(service, region_name=REGION).meta.service_model
    mismatches = []
    for path, value, expected in invalid_inputs(model.operation_model(operation).input_shape, body):
        answer = send(service, operation, changed(body, path, value))
        if answer != (400, expected):
            mismatches.append((path, "missing" if value is MISSING else str(value)[:50], answer))
    assert mismatches == []
