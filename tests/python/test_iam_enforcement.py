"""IAM policies on admin calls, Logs, auto scaling and the DAX control API, and revocation on every node."""

import boto3
import pytest
from botocore.exceptions import ClientError

import iam
from cluster import wait_until
from conftest import create_table, drop_table
from iam import allow, create_user, denied, deny
from test_audit import last
from test_console_calls import Refused, call_all
from test_iam_every_operation import ACCOUNT, KEY, root_client


@pytest.fixture(scope="module")
def table(three_nodes):
    client, name = three_nodes.client(), iam.unique("enforcement")
    create_table(client, name, StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    yield client.describe_table(TableName=name)["Table"]
    drop_table(client, name)


def admin_call(user, name, fields):
    key = {"AWS_ACCESS_KEY_ID": user.access_key, "AWS_SECRET_ACCESS_KEY": user.secret_key}
    return call_all(user.cluster.nodes[0], name, fields, key)


def wait_for_error(clients, table, expected):
    """Waits until GetItem fails with the code `expected` on every node, or succeeds if that is None."""

    def code(client):
        try:
            client.get_item(TableName=table["TableName"], Key=KEY)
        except ClientError as error:
            return error.response["Error"]["Code"]
        return None

    wait_until(lambda: all(code(client) == expected for client in clients), description=f"{expected} on every node")


def test_deleted_policy_and_inactive_key_stop_working_on_every_node(three_nodes, table):
    user, root = (create_user(three_nodes, allow("dynamodb:GetItem", table["TableArn"])), iam.iam_client(three_nodes))
    clients = [user.client("dynamodb", node) for node in range(3)]
    wait_for_error(clients, table, None)
    root.delete_user_policy(UserName=user.name, PolicyName="test")
    wait_for_error(clients, table, "AccessDeniedException")
    root.update_access_key(UserName=user.name, AccessKeyId=user.access_key, Status="Inactive")
    wait_for_error(clients, table, "UnrecognizedClientException")


def test_sessions_of_a_deleted_role_stop_working_on_every_node(three_nodes, table):
    user, root, name = (create_user(three_nodes), iam.iam_client(three_nodes), iam.unique("role"))
    role = iam.create_role(three_nodes, allow("dynamodb:GetItem"), trust=iam.trust_policy(AWS=user.arn), name=name)
    assumed = user.client("sts").assume_role(RoleArn=role, RoleSessionName="reader")
    issued = assumed["Credentials"]
    keys = {"access_key": issued["AccessKeyId"], "secret_key": issued["SecretAccessKey"]}
    clients = [
        boto3.client("dynamodb", aws_session_token=issued["SessionToken"], **three_nodes._settings(node, 1, 20, keys))
        for node in range(3)
    ]
    wait_for_error(clients, table, None)

    with denied() as refusal:
        clients[0].list_tables()
    event = last(three_nodes.nodes[0], "ListTables", requestID=refusal.value.response["ResponseMetadata"]["RequestId"])
    identity = event["userIdentity"]
    assert (identity["type"], identity["principalId"]) == ("AssumedRole", assumed["AssumedRoleUser"]["AssumedRoleId"])
    assert identity["sessionContext"]["sessionIssuer"]["arn"] == role
    decision = {"action": "dynamodb:ListTables", "resource": "*", "allowed": False}
    assert event["additionalEventData"] == {"authorizations": [decision]}

    root.delete_role_policy(RoleName=name, PolicyName="test")
    root.delete_role(RoleName=name)
    wait_for_error(clients, table, "UnrecognizedClientException")


@pytest.mark.parametrize("name", ["Tail", "Insights", "ListConflicts"])
def test_admin_call_that_shows_items_is_denied_to_a_caller_with_fine_grained_access(three_nodes, table, name):
    only_own = {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": ["${aws:username}"]}}
    secret = {"ForAnyValue:StringEquals": {"dynamodb:Attributes": ["salary"]}}
    call = allow(f"stator:{name}", table["TableArn"])
    for statements in ([allow("dynamodb:*", **only_own)], [allow("dynamodb:*"), deny("dynamodb:*", **secret)]):
        with pytest.raises(Refused, match="not authorized to perform: dynamodb:"):
            admin_call(create_user(three_nodes, call, *statements), name, {1: table["TableName"]})


def test_admin_call_on_a_table_is_allowed_by_the_table_arn(three_nodes, table):
    user = create_user(three_nodes, allow("stator:GetHeatMap", table["TableArn"]), allow("dynamodb:DescribeTable"))
    admin_call(user, "GetHeatMap", {1: table["TableName"]})
    with pytest.raises(Refused, match=r"stator:GetHeatMap on resource: \S+:table/other "):
        admin_call(user, "GetHeatMap", {1: "other"})


def test_log_group_arn_with_a_wildcard_allows_reading_only_that_group(three_nodes):
    root, function = root_client(three_nodes, "logs"), iam.unique("function")
    group = f"/aws/lambda/{function}"
    arn = f"arn:aws:logs:{three_nodes.region}:{ACCOUNT}:log-group:{group}"
    user = create_user(three_nodes, allow("logs:*", f"{arn}:*"), allow("stator:FindLogs"))
    logs = user.client("logs")
    root.create_log_group(logGroupName=group)
    try:
        assert logs.filter_log_events(logGroupIdentifier=arn)["events"] == []
        admin_call(user, "FindLogs", {1: function})
        with denied():
            logs.filter_log_events(logGroupName=f"{group}-other")
        with pytest.raises(Refused, match="logs:FilterLogEvents"):
            admin_call(user, "FindLogs", {1: f"{function}-other"})
    finally:
        root.delete_log_group(logGroupName=group)


def test_auto_scaling_needs_permission_to_update_the_table(three_nodes, table):
    scaling = create_user(three_nodes, allow("application-autoscaling:*")).client("application-autoscaling")
    target = {"ResourceId": f"table/{table['TableName']}", "ScalableDimension": "dynamodb:table:ReadCapacityUnits"}
    with denied("dynamodb:UpdateTable"):
        scaling.register_scalable_target(ServiceNamespace="dynamodb", MinCapacity=1, MaxCapacity=9, **target)


def test_deny_on_a_dax_cluster_applies_to_every_spelling_of_its_name(three_nodes):
    prefix = f"arn:aws:dax:{three_nodes.region}:{ACCOUNT}:cache/"
    dax = create_user(three_nodes, allow("dax:*"), deny("dax:*", f"{prefix}secret")).client("dax")
    with denied():
        dax.list_tags(ResourceName=f"{prefix}SECRET")
    with denied():
        dax.describe_clusters(ClusterNames=["Secret"])
