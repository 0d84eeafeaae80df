"""The tags and the deletion protection of log groups."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

import cluster as clusters
from cluster import REGION, wait_until
from node_fixtures import on_one_and_three_nodes
from test_functions import lambda_client, refused
from test_logs import create, logs_client, print_lines, printed
from test_sts_kms import aws

NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def logs(cluster):
    return logs_client(cluster)


@pytest.fixture
def name():
    return f"/managed/group#{next(NUMBERS)}."


def arn(name):
    return f"arn:aws:logs:{REGION}:000000000000:log-group:{name}"


def tags(logs, name):
    return logs.list_tags_for_resource(resourceArn=arn(name))["tags"]


def describe(logs, name):
    (group,) = logs.describe_log_groups(logGroupNamePrefix=name)["logGroups"]
    return group


def test_tags_are_changed_by_both_apis_on_any_node_and_deleted_with_the_group(cluster, logs, name):
    other = logs_client(cluster, node=-1)
    logs.create_log_group(logGroupName=name, tags={"team": "a", "empty": ""})
    assert describe(other, name)["logGroupArn"] == arn(name)
    other.tag_resource(resourceArn=arn(name), tags={"team": "b", "grün": "x y"})
    logs.put_retention_policy(logGroupName=name, retentionInDays=7)
    logs.tag_log_group(logGroupName=name, tags={"old": "1"})
    assert tags(other, name) == {"team": "b", "empty": "", "grün": "x y", "old": "1"}
    other.untag_resource(resourceArn=arn(name), tagKeys=["old", "absent"])
    other.untag_log_group(logGroupName=name, tags=["empty", "grün"])
    assert logs.list_tags_log_group(logGroupName=name)["tags"] == {"team": "b"}
    assert describe(logs, name)["retentionInDays"] == 7
    logs.delete_log_group(logGroupName=name)
    assert refused(other.list_tags_for_resource, resourceArn=arn(name))[1] == "ResourceNotFoundException"
    assert refused(other.tag_log_group, logGroupName=name, tags={"a": ""})[1] == "ResourceNotFoundException"
    logs.create_log_group(logGroupName=name)
    assert tags(other, name) == {}


def test_invalid_tag_requests_change_nothing(logs, name):
    assert refused(logs.create_log_group, logGroupName=name, tags={"aws:a": ""})[1] == "InvalidParameterException"
    full = {f"key{number}": "" for number in range(50)}
    logs.create_log_group(logGroupName=name, tags=full)
    assert refused(logs.create_log_group, logGroupName=name, tags={"a": ""})[1] == "ResourceAlreadyExistsException"
    for resource, added, code in [
        (arn(name), {"key0": "new", "more": ""}, "TooManyTagsException"),
        (arn(name), {"key0": "*"}, "InvalidParameterException"),
        (arn(name) + ":*", {"key0": "new"}, "ValidationException"),
        (arn(name).replace(REGION, "eu-west-1"), {"key0": "new"}, "ResourceNotFoundException"),
    ]:
        assert refused(logs.tag_resource, resourceArn=resource, tags=added)[1] == code
    assert tags(logs, name) == full


@on_one_and_three_nodes
def test_concurrent_changes_of_a_group_are_all_kept(cluster, logs, name):
    logs.create_log_group(logGroupName=name)
    clients = [logs_client(cluster, node=number % len(cluster.nodes)) for number in range(6)]

    def change(number):
        clients[number].tag_resource(resourceArn=arn(name), tags={str(number): ""})
        clients[number].put_retention_policy(logGroupName=name, retentionInDays=30)

    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(change, range(len(clients))))
    assert (sorted(tags(logs, name)), describe(logs, name)["retentionInDays"]) == (list("012345"), 30)


def test_protected_group_takes_function_output_but_cannot_be_deleted(cluster, logs):
    functions, function = lambda_client(cluster), f"protected-{next(NUMBERS)}"
    name = f"/aws/lambda/{function}"
    logs.create_log_group(logGroupName=name, deletionProtectionEnabled=True, tags={"team": "a"})
    create(functions, function)
    stream = print_lines(functions, function, "kept")
    wait_until(lambda: printed(logs, function) == ["kept"], 20)
    functions.delete_function(FunctionName=function)
    assert (describe(logs, name)["deletionProtectionEnabled"], tags(logs, name)) == (True, {"team": "a"})
    for call, more in [(logs.delete_log_group, {}), (logs.delete_log_stream, {"logStreamName": stream})]:
        _, code, message = refused(call, logGroupName=name, **more)
        assert code == "ValidationException" and "Disable deletion protection first" in message
    for identifier, is_enabled in [(name, False), (name, True), (arn(name), False)]:
        logs.put_log_group_deletion_protection(logGroupIdentifier=identifier, deletionProtectionEnabled=is_enabled)
        assert describe(logs, name)["deletionProtectionEnabled"] is is_enabled
    logs.delete_log_group(logGroupName=name)


def test_aws_cli_tags_a_log_group(one_node, name):
    aws(one_node, "logs", "create-log-group", "--log-group-name", name, "--tags", "team=a")
    aws(one_node, "logs", "tag-resource", "--resource-arn", arn(name), "--tags", "stage=test")
    listed = aws(one_node, "logs", "list-tags-for-resource", "--resource-arn", arn(name))
    assert listed == {"tags": {"team": "a", "stage": "test"}}


def test_tags_and_deletion_protection_survive_a_crash(tmp_path, name):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        logs = logs_client(cluster)
        logs.create_log_group(logGroupName=name, deletionProtectionEnabled=True)
        logs.tag_resource(resourceArn=arn(name), tags={"team": "a"})
        cluster.nodes[0].kill()
        cluster.nodes[0].start()
        cluster.nodes[0].wait_ready()
        assert (tags(logs, name), describe(logs, name)["deletionProtectionEnabled"]) == ({"team": "a"}, True)
    finally:
        cluster.kill()
