"""IAM policies on admin calls, Logs, auto scaling and the DAX control API, and revocation on every node."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
from botocore.exceptions import ClientError

import iam
from cluster import wait_until
from conftest import create_table, drop_table
from execution_role import ROLE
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


def error_code(client, table):
    """Returns the error code of a GetItem, or None if it succeeds."""
    try:
        client.get_item(TableName=table["TableName"], Key=KEY)
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def wait_for_error(clients, table, expected):
    """Waits until GetItem fails with the code `expected` on every node, or succeeds if that is None."""
    wait_until(
        lambda: all(error_code(client, table) == expected for client in clients),
        description=f"{expected} on every node",
    )


@contextlib.contextmanager
def revoking_under_load(clients, table, expected):
    """Reads with every client during the block, until all get `expected`. None may succeed after its first refusal."""
    done = threading.Event()

    def read(client):
        codes = []
        while not done.is_set():
            codes.append(error_code(client, table))
        return codes

    with ThreadPoolExecutor(len(clients)) as threads:
        readers = [threads.submit(read, client) for client in clients]
        try:
            yield
            wait_for_error(clients, table, expected)
        finally:
            done.set()
    for reader in readers:
        assert None not in itertools.dropwhile(lambda code: code != expected, reader.result())


def test_detached_policy_and_inactive_key_stop_working_on_every_node(three_nodes, table):
    user, root = create_user(three_nodes), iam.iam_client(three_nodes)
    attachment = {"UserName": user.name, "PolicyArn": "arn:aws:iam::aws:policy/AmazonDynamoDBReadOnlyAccess"}
    clients = [user.client("dynamodb", node) for node in range(3)]
    root.attach_user_policy(**attachment)
    wait_for_error(clients, table, None)
    with revoking_under_load(clients, table, "AccessDeniedException"):
        root.detach_user_policy(**attachment)
    root.attach_user_policy(**attachment)
    wait_for_error(clients, table, None)
    with revoking_under_load(clients, table, "UnrecognizedClientException"):
        root.update_access_key(UserName=user.name, AccessKeyId=user.access_key, Status="Inactive")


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

    with revoking_under_load(clients, table, "UnrecognizedClientException"):
        root.delete_role_policy(RoleName=name, PolicyName="test")
        root.delete_role(RoleName=name)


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


@pytest.fixture
def log_group(three_nodes):
    """The name and ARN of a function's log group with the tag `team=red`."""
    root, name = root_client(three_nodes, "logs"), f"/aws/lambda/{iam.unique('function')}"
    root.create_log_group(logGroupName=name, tags={"team": "red"})
    yield name, f"arn:aws:logs:{three_nodes.region}:{ACCOUNT}:log-group:{name}"
    root.delete_log_group(logGroupName=name)


def test_deny_on_the_tag_of_a_log_group_applies_only_while_the_group_has_it(three_nodes, log_group):
    name, arn = log_group
    red = deny("logs:*", StringEquals={"aws:ResourceTag/team": "red"})
    user = create_user(three_nodes, allow(["logs:*", "stator:FindLogs"]), red)
    logs, find = user.client("logs"), {1: name.rpartition("/")[2]}
    for call, parameters in [
        (logs.filter_log_events, {"logGroupName": name}),
        (logs.describe_log_streams, {"logGroupIdentifier": arn}),
        (logs.get_log_events, {"logGroupName": name, "logStreamName": "any"}),
        (logs.untag_resource, {"resourceArn": arn, "tagKeys": ["team"]}),
        (logs.delete_log_group, {"logGroupName": name}),
    ]:
        with denied("explicit deny"):
            call(**parameters)
    with pytest.raises(Refused, match="logs:FilterLogEvents"):
        admin_call(user, "FindLogs", find)
    root_client(three_nodes, "logs").tag_resource(resourceArn=arn, tags={"team": "blue"})
    assert logs.filter_log_events(logGroupName=name)["events"] == []
    admin_call(user, "FindLogs", find)


def test_deny_on_request_tags_applies_to_log_groups_and_dax_clusters(three_nodes, log_group):
    name, arn = log_group
    gold = deny("*", StringEquals={"aws:RequestTag/tier": "gold"})
    owner = deny("*", **{"ForAnyValue:StringEquals": {"aws:TagKeys": "owner"}})
    user = create_user(three_nodes, allow(["logs:*", "dax:*"]), gold, owner)
    logs, dax = user.client("logs"), user.client("dax")
    cache, tags = f"arn:aws:dax:{three_nodes.region}:{ACCOUNT}:cache/missing", [{"Key": "tier", "Value": "gold"}]
    cluster = {"ClusterName": "missing", "NodeType": "dax.r5.large", "ReplicationFactor": 1, "IamRoleArn": ROLE}
    for call, parameters in [
        (logs.create_log_group, {"logGroupName": f"{name}-new", "tags": {"tier": "gold"}}),
        (logs.tag_log_group, {"logGroupName": name, "tags": {"tier": "gold"}}),
        (logs.tag_resource, {"resourceArn": arn, "tags": {"owner": "ada"}}),
        (logs.untag_log_group, {"logGroupName": name, "tags": ["owner"]}),
        (logs.untag_resource, {"resourceArn": arn, "tagKeys": ["owner"]}),
        (dax.create_cluster, cluster | {"Tags": tags}),
        (dax.tag_resource, {"ResourceName": cache, "Tags": tags}),
        (dax.untag_resource, {"ResourceName": cache, "TagKeys": ["owner"]}),
    ]:
        with denied("explicit deny"):
            call(**parameters)
    logs.tag_resource(resourceArn=arn, tags={"tier": "silver"})
    creator = create_user(three_nodes, allow("logs:CreateLogGroup")).client("logs")
    with denied("logs:TagResource"):
        creator.create_log_group(logGroupName=f"{name}-new", tags={"tier": "silver"})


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
