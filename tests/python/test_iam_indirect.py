"""A policy holds on indirect routes, and after the things that it names have changed."""

import json

import boto3
import pytest
from botocore.exceptions import ClientError

from cluster import wait_until
from conftest import create_table
from iam import allow, create_role, create_user, denied, deny, iam_client, policy, trust_policy, unique
from refusals import refused
from test_functions import ECHO, zipped
from web import ACCOUNT, GATEWAY_TRUST, Function, HttpApi, RestApi, WebSocketApi, connect, create_log_group

STREAM = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}}


def tags(**values):
    return [{"Key": key, "Value": value} for key, value in values.items()]


def new_table(cluster, **more):
    return create_table(cluster.client(), unique("table"), **more)


def session_client(cluster, service, assumed):
    keys = assumed["Credentials"]
    credentials = {"access_key": keys["AccessKeyId"], "secret_key": keys["SecretAccessKey"]}
    return boto3.client(service, **cluster._settings(0, 1, 20, credentials), aws_session_token=keys["SessionToken"])


class Queue:
    def __init__(self, cluster, **attributes):
        self.client, self.name = connect("sqs", cluster), unique("queue")
        self.client.create_queue(QueueName=self.name, Attributes=attributes)
        self.arn = f"arn:aws:sqs:{cluster.region}:{ACCOUNT}:{self.name}"

    def depth(self):
        reply = self.client.get_queue_attributes(QueueUrl=self.name, AttributeNames=["All"])
        return int(reply["Attributes"]["ApproximateNumberOfMessages"])

    def set_policy(self, statement):
        self.client.set_queue_attributes(QueueUrl=self.name, Attributes={"Policy": policy(statement)})


def test_paged_read_is_denied_if_its_last_key_has_a_hidden_attribute(web_node):
    name = new_table(web_node)["TableName"]
    visible = {"ForAllValues:StringEquals": {"dynamodb:Attributes": ["h", "r"]}}
    client = create_user(web_node, allow("dynamodb:*", **visible)).client("dynamodb")
    client.scan(TableName=name, ProjectionExpression="h")
    query = {"KeyConditionExpression": "h = :h", "ExpressionAttributeValues": {":h": {"S": "a"}}}
    for call, arguments in [(client.scan, {}), (client.query, query)]:
        for selection in ({"ProjectionExpression": "h"}, {"Select": "COUNT"}):
            with denied():
                call(TableName=name, IndexName="by-l", **arguments, **selection)
    with denied():
        client.execute_statement(Statement=f'SELECT h FROM "{name}"."by-l"')


def test_deny_of_a_session_tag_covers_its_other_spellings(web_node):
    trusted = {"Effect": "Allow", "Principal": {"AWS": ACCOUNT}, "Action": ["sts:AssumeRole", "sts:TagSession"]}
    is_tenant = {"ForAnyValue:StringEquals": {"aws:TagKeys": "tenant"}}
    role = create_role(web_node, trust=policy(trusted, trusted | {"Effect": "Deny", "Condition": is_tenant}))
    sts = create_user(web_node, allow("sts:*")).client("sts")
    sts.assume_role(RoleArn=role, RoleSessionName="ada", Tags=tags(colour="red"))
    with denied():
        sts.assume_role(RoleArn=role, RoleSessionName="ada", Tags=tags(Tenant="two"))


def test_deny_holds_if_its_variable_is_a_tag_with_two_spellings(web_node):
    barred = deny("dynamodb:Scan", StringEquals={"aws:username": "${aws:ResourceTag/barred}"})
    user = create_user(web_node, allow("dynamodb:*"), barred)
    name = new_table(web_node, Tags=tags(barred=user.name, Barred="nobody"))["TableName"]
    with denied():
        user.client("dynamodb").scan(TableName=name)


def test_session_stays_denied_if_its_managed_policy_is_created_again(web_node):
    iam, named = iam_client(web_node), {"PolicyName": unique("policy"), "PolicyDocument": policy(allow("dynamodb:*"))}
    arn = iam.create_policy(**named)["Policy"]["Arn"]
    role = create_role(web_node, allow("dynamodb:*"), trust=trust_policy(AWS=ACCOUNT))
    assumed = connect("sts", web_node).assume_role(RoleArn=role, RoleSessionName="job", PolicyArns=[{"arn": arn}])
    client = session_client(web_node, "dynamodb", assumed)
    client.list_tables()
    iam.delete_policy(PolicyArn=arn)
    iam.create_policy(**named)
    with denied():
        client.list_tables()


def name_in_queue_policy(cluster, statement):
    Queue(cluster).set_policy(statement | {"Action": "sqs:SendMessage"})


def name_in_topic_policy(cluster, statement):
    text = policy(statement | {"Action": "sns:Publish"})
    connect("sns", cluster).create_topic(Name=unique("topic"), Attributes={"Policy": text})


def name_in_kinesis_policy(cluster, statement):
    kinesis, name = connect("kinesis", cluster), unique("stream")
    kinesis.create_stream(StreamName=name, ShardCount=1)
    arn = f"arn:aws:kinesis:{cluster.region}:{ACCOUNT}:stream/{name}"
    kinesis.put_resource_policy(ResourceARN=arn, Policy=policy(statement | deny("kinesis:PutRecord", arn)))


def name_in_deployed_api_policy(cluster, statement):
    api = RestApi(cluster, policy=policy(statement | {"Action": "execute-api:Invoke"})).mock("GET /").deploy()
    api.call("update_rest_api", patchOperations=[{"op": "replace", "path": "/policy", "value": ""}])


@pytest.mark.parametrize(
    "name_in_policy", [name_in_queue_policy, name_in_topic_policy, name_in_kinesis_policy, name_in_deployed_api_policy]
)
def test_rename_of_a_user_is_refused_while_a_policy_names_it(web_node, name_in_policy):
    user = create_user(web_node)
    name_in_policy(web_node, deny("*") | {"Principal": {"AWS": user.arn}})
    with refused("InvalidInput", "the policy of arn:"):
        iam_client(web_node).update_user(UserName=user.name, NewUserName=unique("user"))


def test_deny_by_tag_stops_a_route_but_an_allow_by_tag_does_not_open_it(web_node):
    api = RestApi(web_node, tags={"stage": "live"}).mock("GET /", authorizationType="AWS_IAM").deploy()
    is_live = {"StringEquals": {"aws:ResourceTag/stage": "live"}}
    policies = [[allow("*")], [allow("*"), deny("*", **is_live)], [allow("*", **is_live)]]
    assert [api.get(user=create_user(web_node, *statements)).status for statements in policies] == [200, 403, 403]


def test_deny_by_the_tag_of_a_stage_stops_the_management_of_its_connections(web_node, web_function):
    api = WebSocketApi(web_node)
    api.route("$default", web_function, responds=True)
    stage = f"arn:aws:apigateway:{web_node.region}::/apis/{api.id}/stages/live"
    api.client.tag_resource(ResourceArn=stage, Tags={"stage": "live"})
    user = create_user(web_node, allow("*"), deny("*", StringEquals={"aws:ResourceTag/stage": "live"}))
    with api.open() as client:
        client.send("{}")
        connection = json.loads(client.recv(30))["requestContext"]["connectionId"]
        assert api.get(f"/@connections/{connection}", user=user).status == 403
        with denied():
            user.client("apigatewaymanagementapi").get_connection(ConnectionId=connection)


def test_stage_for_an_old_deployment_needs_pass_role_for_the_roles_that_it_brings_back(web_node, web_function):
    api, role = RestApi(web_node), create_role(web_node, trust=GATEWAY_TRUST)
    api.route("GET /", web_function, {"credentials": role})
    old = api.call("create_deployment")["id"]
    client = create_user(web_node, allow("apigateway:*")).client("apigateway")
    client.create_stage(restApiId=api.id, stageName="current", deploymentId=old)
    api.call("delete_method", **api.method("GET /"))
    with denied("iam:PassRole"):
        client.create_stage(restApiId=api.id, stageName="old", deploymentId=old)


def test_import_cannot_change_tags_if_tagging_is_denied(web_node):
    def document(value):
        tag = {"name": "stage", "x-amazon-apigateway-tag-value": value}
        return json.dumps({"openapi": "3.0.1", "info": {"title": "shop", "version": "1"}, "paths": {}, "tags": [tag]})

    api = RestApi(web_node, document("live"))
    user = create_user(web_node, allow("apigateway:*"), deny("apigateway:*", "arn:aws:apigateway:*::/tags/*"))
    user.client("apigateway").put_rest_api(restApiId=api.id, mode="merge", body=document("live"))
    with denied("/tags/"):
        user.client("apigateway").put_rest_api(restApiId=api.id, mode="merge", body=document("test"))


def denied_on_path(cluster, method, path, service="apigateway"):
    """Returns a client that may do everything except the requests with this method on this path."""
    statement = deny(f"apigateway:{method}", f"arn:aws:apigateway:*::{path}")
    return create_user(cluster, allow("*"), statement).client(service)


def test_deny_on_a_resource_or_deployment_stops_the_changes_of_its_parent(web_node):
    api = RestApi(web_node).mock("GET /parent/child").deploy()
    child = f"/restapis/{api.id}/resources/{api.resource('/parent/child')}"
    with denied(child):
        denied_on_path(web_node, "DELETE", child).delete_resource(restApiId=api.id, resourceId=api.resource("/parent"))
    with denied("/deployments/"):
        denied_on_path(web_node, "DELETE", "/restapis/*/deployments/*").delete_rest_api(restApiId=api.id)
    paths = {"/new": {"get": {"x-amazon-apigateway-integration": {"type": "mock"}}}}
    document = json.dumps({"openapi": "3.0.1", "info": {"title": "shop", "version": "1"}, "paths": paths})
    with denied(f"/resources/{api.resource('/')}"):
        client = denied_on_path(web_node, "POST", "/restapis/*/resources/*")
        client.put_rest_api(restApiId=api.id, mode="merge", body=document)


def test_deny_on_a_resource_stops_the_move_of_another_below_it(web_node):
    api = RestApi(web_node).mock("GET /admin").mock("GET /own")
    client = denied_on_path(web_node, "POST", f"/restapis/{api.id}/resources/{api.resource('/admin')}")
    own = {"restApiId": api.id, "resourceId": api.resource("/own")}
    client.update_resource(**own, patchOperations=[{"op": "replace", "path": "/pathPart", "value": "renamed"}])
    move = {"op": "replace", "path": "/parentId", "value": api.resource("/admin")}
    with denied(api.resource("/admin")):
        client.update_resource(**own, patchOperations=[move])


def test_deny_on_the_keys_or_stages_of_a_usage_plan_stops_their_deletion(web_node):
    api = RestApi(web_node).mock("GET /").deploy()
    plan = api.client.create_usage_plan(name="plan", apiStages=[{"apiId": api.id, "stage": "live"}])["id"]
    key = api.client.create_api_key(name="key")["id"]
    api.client.create_usage_plan_key(usagePlanId=plan, keyId=key, keyType="API_KEY")
    with denied(f"/keys/{key}"):
        denied_on_path(web_node, "DELETE", f"/usageplans/{plan}/keys/*").delete_api_key(apiKey=key)
    with denied(f"/usageplans/{plan}"):
        denied_on_path(web_node, "PATCH", f"/usageplans/{plan}").delete_stage(restApiId=api.id, stageName="live")


def test_deny_on_an_access_log_or_cors_stops_the_updates_that_remove_it(web_node):
    api = HttpApi(web_node, CorsConfiguration={"AllowOrigins": ["https://shop.example"]})
    log = {"DestinationArn": create_log_group(web_node)[1], "Format": "$context.requestId"}
    api.call("create_stage", StageName="live", AccessLogSettings=log)
    with denied("/accesslogsettings"):
        client = denied_on_path(web_node, "DELETE", "/apis/*/accesslogsettings", "apigatewayv2")
        client.update_stage(ApiId=api.id, StageName="live", AccessLogSettings={})
    document = json.dumps({"openapi": "3.0.1", "info": {"title": "shop", "version": "1"}, "paths": {}})
    with denied("/cors"):
        denied_on_path(web_node, "DELETE", "/apis/*/cors", "apigatewayv2").reimport_api(ApiId=api.id, Body=document)


def test_summary_of_a_deployment_leaves_out_a_denied_method(web_node):
    api = RestApi(web_node).mock("GET /open").mock("GET /hidden")
    client = denied_on_path(web_node, "GET", f"/restapis/{api.id}/resources/{api.resource('/hidden')}/*")
    deployment = api.call("create_deployment")["id"]
    summary = client.get_deployment(restApiId=api.id, deploymentId=deployment, embed=["apisummary"])["apiSummary"]
    assert [*summary] == ["/open"]


def test_export_of_a_denied_stage_is_refused(web_node):
    api = HttpApi(web_node)
    api.call("create_route", RouteKey="GET /")
    client = denied_on_path(web_node, "GET", f"/apis/{api.id}/stages/*", "apigatewayv2")
    client.export_api(ApiId=api.id, Specification="OAS30", OutputType="JSON")
    with denied("/stages/"):
        client.export_api(ApiId=api.id, Specification="OAS30", OutputType="JSON", StageName="$default")


def test_export_of_a_rest_api_is_refused_if_its_stage_is_denied(web_node):
    api = RestApi(web_node).mock("GET /").deploy()
    client = denied_on_path(web_node, "GET", f"/restapis/{api.id}/stages/live")
    with denied("/stages/live"):
        client.get_export(restApiId=api.id, stageName="live", exportType="oas30")


def test_replies_leave_out_the_environment_of_a_denied_function(web_node):
    function = Function(web_node, Environment={"Variables": {"TOKEN": "secret"}})
    function.client.publish_version(FunctionName=function.name)

    def is_hidden(configuration):
        return list(configuration["Environment"]) == ["Error"]

    def have_environment(client):
        listed = client.get_paginator("list_functions").paginate().build_full_result()["Functions"]
        listed += client.list_versions_by_function(FunctionName=function.name)["Versions"]
        return ["Variables" in one["Environment"] for one in listed if one["FunctionName"] == function.name]

    assert have_environment(create_user(web_node, allow("lambda:List*")).client("lambda")) == [True] * 3
    user = create_user(web_node, allow("lambda:*"), deny("lambda:Get*", function.arn))
    assert have_environment(user.client("lambda")) == [False] * 3
    client = create_user(web_node, allow("lambda:*"), deny("lambda:GetFunctionConfiguration")).client("lambda")
    assert is_hidden(client.get_function(FunctionName=function.name)["Configuration"])
    assert is_hidden(client.publish_version(FunctionName=function.name))
    assert is_hidden(client.update_function_configuration(FunctionName=function.name, Timeout=5))
    alias = function.client.create_alias(FunctionName=function.name, Name="live", FunctionVersion="1")["AliasArn"]
    client = create_user(web_node, allow("lambda:*"), deny("lambda:GetFunctionConfiguration", alias)).client("lambda")
    assert is_hidden(client.get_function(FunctionName=alias)["Configuration"])
    assert is_hidden(user.client("lambda").get_function_configuration(FunctionName=alias))
    confined = create_user(web_node, allow("*"), {"Effect": "Deny", "Action": "*", "NotResource": function.arn})
    assert not is_hidden(confined.client("lambda").get_function_configuration(FunctionName=function.name))


def table_source(cluster):
    source = {"EventSourceArn": new_table(cluster, **STREAM)["LatestStreamArn"], "StartingPosition": "TRIM_HORIZON"}
    return source, "dynamodb:GetRecords"


def queue_source(cluster):
    return {"EventSourceArn": Queue(cluster).arn}, "sqs:ReceiveMessage"


def kinesis_source(cluster):
    name = unique("stream")
    connect("kinesis", cluster).create_stream(StreamName=name, ShardCount=1)
    arn = f"arn:aws:kinesis:{cluster.region}:{ACCOUNT}:stream/{name}"
    return {"EventSourceArn": arn, "StartingPosition": "TRIM_HORIZON"}, "kinesis:GetRecords"


@pytest.mark.parametrize("create_source", [table_source, queue_source, kinesis_source])
def test_mapping_is_refused_to_a_caller_who_is_denied_its_source_or_its_function(web_node, create_source):
    (source, read), function = create_source(web_node), Function(web_node, Role=create_role(web_node, allow("*")))
    mappings = allow("lambda:*EventSourceMapping")
    request = {"FunctionName": function.name, "Enabled": False, **source}
    actions = (read, "lambda:InvokeFunction")
    clients = {action: create_user(web_node, mappings, deny(action)).client("lambda") for action in actions}
    for action, client in clients.items():
        with denied(action):
            client.create_event_source_mapping(**request)
    created = create_user(web_node, mappings).client("lambda").create_event_source_mapping(**request)["UUID"]
    for action, client in clients.items():
        wait_until(lambda: function.client.get_event_source_mapping(UUID=created)["State"] == "Disabled")
        with denied(action):
            client.update_event_source_mapping(UUID=created, Enabled=True)
        client.update_event_source_mapping(UUID=created, Enabled=False)
    wait_until(lambda: function.client.get_event_source_mapping(UUID=created)["State"] == "Disabled")
    function.client.delete_event_source_mapping(UUID=created)


REVOCATIONS = {
    "policy": lambda user, *_: iam_client(user.cluster).delete_user_policy(UserName=user.name, PolicyName="test"),
    "key": lambda user, *_: iam_client(user.cluster).delete_access_key(UserName=user.name, AccessKeyId=user.access_key),
    "source": lambda _, source, __: source.set_policy(deny("sqs:ReceiveMessage") | {"Principal": "*"}),
    "destination": lambda _, __, destination: destination.set_policy(deny("sqs:SendMessage") | {"Principal": "*"}),
}


@pytest.mark.parametrize("revocation", REVOCATIONS)
def test_redrive_fails_once_its_caller_has_lost_a_permission(web_node, revocation):
    source, destination = Queue(web_node), Queue(web_node)
    entries = [{"Id": str(number), "MessageBody": "a"} for number in range(10)]
    for _ in range(10):
        source.client.send_message_batch(QueueUrl=source.name, Entries=entries)
    # The task must keep the address of its request, or this statement would stop it at once.
    user = create_user(web_node, allow("sqs:*", IpAddress={"aws:SourceIp": "127.0.0.0/8"}))
    move = {"SourceArn": source.arn, "DestinationArn": destination.arn, "MaxNumberOfMessagesPerSecond": 1}
    user.client("sqs").start_message_move_task(**move)
    wait_until(destination.depth, description="the first message")
    REVOCATIONS[revocation](user, source, destination)

    def failure():
        return source.client.list_message_move_tasks(SourceArn=source.arn)["Results"][0].get("FailureReason")

    assert wait_until(failure, description="the task's failure").startswith("AccessDenied")


@pytest.mark.parametrize("revocation", ["policy", "key", "stream"])
def test_subscription_to_a_shard_ends_once_its_caller_has_lost_the_permission(web_node, revocation):
    kinesis, stream = connect("kinesis", web_node), kinesis_source(web_node)[0]["EventSourceArn"]
    consumer = kinesis.register_stream_consumer(StreamARN=stream, ConsumerName="app")["Consumer"]["ConsumerARN"]
    is_closed = {"StringEquals": {"aws:ResourceTag/state": "closed"}}
    user = create_user(web_node, allow("kinesis:*"), deny("*", **is_closed))
    start = {"ShardId": "shardId-000000000000", "StartingPosition": {"Type": "TRIM_HORIZON"}}
    events = user.client("kinesis").subscribe_to_shard(ConsumerARN=consumer, **start)["EventStream"]
    records = (record["Data"] for event in events for record in event["SubscribeToShardEvent"]["Records"])
    kinesis.put_record(StreamARN=stream, PartitionKey="a", Data=b"before")
    assert next(records) == b"before"
    if revocation == "stream":
        kinesis.add_tags_to_stream(StreamARN=stream, Tags={"state": "closed"})
    else:
        REVOCATIONS[revocation](user)
    kinesis.put_record(StreamARN=stream, PartitionKey="a", Data=b"after")
    assert next(records, None) is None


def test_rule_without_a_source_is_refused_only_by_a_deny_of_a_source(web_node):
    def put(*statements, **settings):
        create_user(web_node, *statements).client("events").put_rule(Name=unique("rule"), State="DISABLED", **settings)

    is_payroll = {"ForAnyValue:StringEquals": {"events:source": "payroll"}}
    guarded, anything = [allow("events:*"), deny("events:PutRule", **is_payroll)], '{"region": ["nowhere"]}'
    with denied():
        put(*guarded, EventPattern=anything)
    put(*guarded, EventPattern='{"source": ["shop"]}')
    put(*guarded, ScheduleExpression="rate(1 day)")
    put(allow("events:*", StringEqualsIfExists={"events:source": "shop"}), EventPattern=anything)


IS_SECRET = {"StringEquals": {"aws:ResourceTag/class": "secret"}}


def test_rule_for_executions_is_refused_by_a_deny_of_any_possible_execution(web_node):
    def put(denial):
        client = create_user(web_node, allow("events:*"), denial).client("events")
        client.put_rule(Name=unique("rule"), State="DISABLED", EventPattern='{"source": ["aws.states"]}')

    for resource in ["*:*:execution:shared:hr-*", "*:*:execution:a?c*:*", "*:*:exec*", "*payroll*", "*:payroll:*"]:
        with denied("states:DescribeExecution"):
            put(deny("states:*", f"arn:aws:states:{resource}"))
    with denied("states:DescribeExecution"):
        put(deny("states:*", **IS_SECRET))
    for resource in ["*:*:stateMachine:payroll", "*:*:activity:*", "eu-north-9:*:execution:*", "*-nowhere-*:*:*:*"]:
        put(deny("states:*", f"arn:aws:states:{resource}"))


def test_rule_for_objects_is_refused_only_by_a_deny_that_can_cover_a_bucket(web_node):
    def put(resource, **conditions):
        client = create_user(web_node, allow("events:*"), deny("*", resource, **conditions)).client("events")
        client.put_rule(Name=unique("rule"), State="DISABLED", EventPattern='{"source": ["aws.s3"]}')

    for resource in ["arn:aws:s3:::uploads/private/*", "arn:*:dynamodb:*:*:table/pay", "arn:aws:*:*:*:table/pay"]:
        put(resource)
    with denied("s3:ListBucket"):
        put("arn:aws:s3:::secret-*")
    with denied("s3:ListBucket"):
        put("arn:aws:s3:::uploads", StringLike={"s3:prefix": "secret/*"})


def test_definition_with_a_future_activity_is_refused_by_a_deny_of_a_tag(web_node):
    activity = f"arn:aws:states:{web_node.region}:{ACCOUNT}:activity:{unique('later')}"
    definition = json.dumps({"StartAt": "a", "States": {"a": {"Type": "Task", "Resource": activity, "End": True}}})
    role = create_role(web_node, trust=trust_policy(Service="states.amazonaws.com"))
    client = create_user(web_node, allow("*"), deny("states:GetActivityTask", **IS_SECRET)).client("stepfunctions")
    with denied("states:GetActivityTask"):
        client.create_state_machine(name=unique("machine"), definition=definition, roleArn=role)


def refuses(cluster, action, call):
    """Asserts that a `Deny` of `action` alone stops `call`, which gets a client."""
    with pytest.raises(ClientError, match=action):
        call(create_user(cluster, allow("*"), deny(action)).client(action.split(":")[0]))


def test_deny_of_an_operation_on_the_tags_of_a_stream_stops_its_synonym(web_node):
    name = unique("stream")
    connect("kinesis", web_node).create_stream(StreamName=name, ShardCount=1)
    arn = f"arn:aws:kinesis:{web_node.region}:{ACCOUNT}:stream/{name}"
    refuses(web_node, "kinesis:UntagResource", lambda it: it.remove_tags_from_stream(StreamName=name, TagKeys=["a"]))
    refuses(web_node, "kinesis:AddTagsToStream", lambda it: it.tag_resource(ResourceARN=arn, Tags={"a": "b"}))
    refuses(web_node, "kinesis:ListTagsForResource", lambda it: it.list_tags_for_stream(StreamName=name))
    refuses(web_node, "kinesis:TagResource", lambda it: it.create_stream(StreamName=unique("s"), Tags={"a": "b"}))


def test_deny_of_an_operation_on_the_tags_of_a_log_group_stops_its_synonym(web_node):
    name, arn = create_log_group(web_node)
    refuses(web_node, "logs:UntagResource", lambda it: it.untag_log_group(logGroupName=name, tags=["a"]))
    refuses(web_node, "logs:TagLogGroup", lambda it: it.tag_resource(resourceArn=arn, tags={"a": "b"}))
    refuses(web_node, "logs:TagResource", lambda it: it.create_log_group(logGroupName=unique("g"), tags={"a": "b"}))


def test_mapping_with_a_future_destination_is_refused_by_a_deny_of_a_tag(web_node):
    (source, _), function = table_source(web_node), Function(web_node, Role=create_role(web_node, allow("*")))
    later = {"dynamodb:PutItem": "table/later", "lambda:InvokeFunction": "function:later"}
    for action, resource in later.items():
        client = create_user(web_node, allow("*"), deny(action, **IS_SECRET)).client("lambda")
        destination = {"Destination": f"arn:aws:{action.split(':')[0]}:{web_node.region}:{ACCOUNT}:{resource}"}
        with denied(resource):
            client.create_event_source_mapping(
                FunctionName=function.name, DestinationConfig={"OnFailure": destination}, **source
            )


def test_deny_of_publishing_stops_an_update_that_publishes(web_node):
    code = {"FunctionName": Function(web_node).name, "ZipFile": zipped(app=ECHO), "Publish": True}
    refuses(web_node, "lambda:PublishVersion", lambda it: it.update_function_code(**code))


def test_action_that_a_creation_includes_is_decided_with_the_tags_of_that_creation(web_node):
    included = ["lambda:PublishVersion", "sqs:AddPermission", "sns:AddPermission"]
    user = create_user(web_node, allow("*"), deny(included, StringNotEquals={"aws:ResourceTag/team": "a"}))
    code = {"Runtime": "python3.11", "Handler": "app.handler", "Code": {"ZipFile": zipped(app=ECHO)}, "Publish": True}
    role = create_role(web_node)

    def opened(action):
        return {"Policy": policy(allow(action) | {"Principal": "*"})}

    for create in [
        lambda **it: user.client("lambda").create_function(FunctionName=unique("f"), Role=role, Tags=it, **code),
        lambda **it: user.client("sqs").create_queue(QueueName=unique("q"), tags=it, Attributes=opened("sqs:*")),
        lambda **it: user.client("sns").create_topic(Name=unique("t"), Tags=tags(**it), Attributes=opened("sns:*")),
    ]:
        create(team="a")
        with pytest.raises(ClientError, match="PublishVersion|AddPermission"):
            create(team="b")


def test_policy_of_a_new_api_is_decided_with_the_tags_of_that_api(web_node):
    guardrail = deny("apigateway:UpdateRestApiPolicy", StringEquals={"aws:ResourceTag/env": "prod"})
    client = create_user(web_node, allow("*"), guardrail).client("apigateway")
    opened = policy(allow("execute-api:Invoke") | {"Principal": "*"})
    client.create_rest_api(name="test", policy=opened, tags={"env": "test"})
    with denied("apigateway:UpdateRestApiPolicy"):
        client.create_rest_api(name="prod", policy=opened, tags={"env": "prod"})


def test_deny_on_a_stage_stops_enabling_the_endpoint_of_its_api(web_node):
    api = RestApi(web_node).mock("GET /").deploy()
    client = denied_on_path(web_node, "PATCH", f"/restapis/{api.id}/stages/live")
    patch = {"op": "replace", "path": "/disableExecuteApiEndpoint"}
    client.update_rest_api(restApiId=api.id, patchOperations=[patch | {"value": "true"}])
    with denied("/stages/live"):
        client.update_rest_api(restApiId=api.id, patchOperations=[patch | {"value": "false"}])


def test_deny_of_reading_executions_stops_logging_their_data(web_node):
    role = create_role(web_node, trust=trust_policy(Service="states.amazonaws.com"))
    definition = json.dumps({"StartAt": "a", "States": {"a": {"Type": "Succeed"}}})
    client = create_user(web_node, allow("*"), deny("states:GetExecutionHistory")).client("stepfunctions")
    group = {"cloudWatchLogsLogGroup": {"logGroupArn": create_log_group(web_node)[1] + ":*"}}
    logging = {"level": "ALL", "destinations": [group]}
    settings = {"definition": definition, "roleArn": role, "loggingConfiguration": logging}
    arn = client.create_state_machine(name=unique("machine"), **settings)["stateMachineArn"]
    with denied("states:GetExecutionHistory"):
        client.update_state_machine(stateMachineArn=arn, loggingConfiguration=logging | {"includeExecutionData": True})


def test_deny_of_deleting_a_schedule_stops_an_update_that_makes_it_delete_itself(web_node):
    role = create_role(web_node, trust=trust_policy(Service="scheduler.amazonaws.com"))
    schedule = {"Name": unique("schedule"), "Target": {"Arn": Queue(web_node).arn, "RoleArn": role}}
    schedule |= {"ScheduleExpression": "rate(1 day)", "FlexibleTimeWindow": {"Mode": "OFF"}, "State": "DISABLED"}
    connect("scheduler", web_node).create_schedule(**schedule)
    deleting = schedule | {"ActionAfterCompletion": "DELETE"}
    refuses(web_node, "scheduler:DeleteSchedule", lambda it: it.update_schedule(**deleting))


def test_deny_of_disabling_a_rule_stops_a_put_that_disables_it(web_node):
    rule = {"Name": unique("rule"), "EventPattern": '{"source": ["nobody"]}'}
    connect("events", web_node).put_rule(**rule)
    refuses(web_node, "events:DisableRule", lambda it: it.put_rule(**rule, State="DISABLED"))


def test_deny_of_setting_the_default_version_stops_a_new_default_version(web_node):
    document = {"PolicyDocument": policy(allow("sqs:ListQueues"))}
    document["PolicyArn"] = iam_client(web_node).create_policy(PolicyName=unique("p"), **document)["Policy"]["Arn"]
    refuses(web_node, "iam:SetDefaultPolicyVersion", lambda it: it.create_policy_version(**document, SetAsDefault=True))


def test_deny_of_changing_permissions_stops_the_replacement_of_a_policy(web_node):
    queue = {"QueueUrl": Queue(web_node).name, "Attributes": {"Policy": ""}}
    refuses(web_node, "sqs:RemovePermission", lambda it: it.set_queue_attributes(**queue))
    topic = {"TopicArn": connect("sns", web_node).create_topic(Name=unique("t"))["TopicArn"], "AttributeName": "Policy"}
    refuses(web_node, "sns:AddPermission", lambda it: it.set_topic_attributes(**topic, AttributeValue=""))


def test_deny_of_adding_permissions_stops_a_creation_with_a_policy(web_node):
    def public(action):
        return {"Attributes": {"Policy": policy(allow(action) | {"Principal": "*"})}}

    refuses(web_node, "sqs:AddPermission", lambda it: it.create_queue(QueueName="open", **public("sqs:SendMessage")))
    refuses(web_node, "sns:AddPermission", lambda it: it.create_topic(Name="open", **public("sns:Publish")))


def test_deny_of_updating_the_description_of_a_role_stops_update_role(web_node):
    role = {"RoleName": create_role(web_node).split("/")[-1], "Description": "new"}
    refuses(web_node, "iam:UpdateRoleDescription", lambda it: it.update_role(**role))


def test_sessions_of_rules_schedules_and_child_starts_have_their_time_of_issue(web_node):
    services = [f"{name}.amazonaws.com" for name in ("events", "scheduler", "states")]
    has_time = allow("*", DateGreaterThan={"aws:TokenIssueTime": "2020-01-01T00:00:00Z"})
    role, source = create_role(web_node, has_time, trust=trust_policy(Service=services)), unique("source")
    events, states, queue = connect("events", web_node), connect("stepfunctions", web_node), Queue(web_node)
    target = {"Arn": queue.arn, "RoleArn": role}
    events.put_rule(Name=source, EventPattern=json.dumps({"source": [source]}))
    events.put_targets(Rule=source, Targets=[{"Id": "1", **target}])
    events.put_events(Entries=[{"Source": source, "DetailType": "a", "Detail": "{}"}])
    daily = {"ScheduleExpression": "rate(1 day)", "FlexibleTimeWindow": {"Mode": "OFF"}}
    connect("scheduler", web_node).create_schedule(Name=source, Target=target, **daily)

    def machine(state):
        settings = {"name": unique("machine"), "definition": json.dumps({"StartAt": "a", "States": {"a": state}})}
        return states.create_state_machine(roleArn=role, **settings)["stateMachineArn"]

    task = {"Type": "Task", "Resource": "arn:aws:states:::states:startExecution", "End": True}
    parent = machine(task | {"Parameters": {"StateMachineArn": machine({"Type": "Succeed"})}})
    execution = states.start_execution(stateMachineArn=parent)["executionArn"]
    wait_until(lambda: "stopDate" in states.describe_execution(executionArn=execution), description="the execution")
    assert states.describe_execution(executionArn=execution)["status"] == "SUCCEEDED"
    wait_until(lambda: queue.depth() == 2, description="the messages of the rule and the schedule")
