"""Parameters that would change a result at AWS are refused by name instead of being dropped."""

import boto3
import pytest
from botocore.exceptions import ClientError

from test_sqs import create, receive, sqs_client

RUNTIME = {"UpdateRuntimeOn": "Auto", "RuntimeVersionArn": "arn:aws:lambda:us-east-1::runtime:1"}
DOMAIN = {"DomainName": "a.example.com", "MutualTlsAuthentication": {"TruststoreVersion": "1"}}


@pytest.mark.parametrize(
    ("service", "operation", "parameters", "name"),
    [
        ("apigatewayv2", "create_domain_name", DOMAIN, "truststoreVersion"),
        ("dax", "update_cluster", {"ClusterName": "a", "SecurityGroupIds": ["sg-1"]}, "SecurityGroupIds"),
        ("dax", "update_cluster", {"ClusterName": "a", "NotificationTopicArn": "a"}, "NotificationTopicArn"),
        ("lambda", "list_functions", {"MasterRegion": "us-east-1", "FunctionVersion": "ALL"}, "MasterRegion"),
        ("lambda", "put_runtime_management_config", {"FunctionName": "a", **RUNTIME}, "RuntimeVersionArn"),
        ("logs", "filter_log_events", {"logGroupName": "a", "startFromHead": False}, "startFromHead"),
    ],
)
def test_unsupported_parameter_is_refused_by_name(one_node, service, operation, parameters, name):
    client = boto3.client(service, **one_node._settings(0, 1, 30, {}))
    with pytest.raises(ClientError, match=name):
        getattr(client, operation)(**parameters)


@pytest.mark.parametrize("member", ["StringListValues", "BinaryListValues"])
def test_send_message_refuses_list_values_of_an_attribute_unless_they_are_empty(one_node, member):
    sqs = sqs_client(one_node)
    url, attribute = create(sqs), {"DataType": "String", "StringValue": "a"}
    with pytest.raises(ClientError, match=member):
        sqs.send_message(QueueUrl=url, MessageBody="m", MessageAttributes={"a": attribute | {member: ["b"]}})
    sqs.send_message(QueueUrl=url, MessageBody="m", MessageAttributes={"a": attribute | {member: []}})
    (message,) = receive(sqs, url, MessageAttributeNames=["All"], WaitTimeSeconds=20)
    assert message["MessageAttributes"] == {"a": attribute}
