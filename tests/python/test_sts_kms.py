"""STS GetCallerIdentity and KMS DescribeKey, with boto3, the AWS CLI and plain HTTP."""

import json
import re
import subprocess
import urllib.error
import urllib.request
from xml.etree import ElementTree

import boto3
import pytest
from botocore.config import Config

import cluster as clusters
import two_regions
from cluster import REGION
from test_audit import last
from test_cli import AWS, environment
from test_functions import invoke, lambda_client, refused
from test_status import create_function, new_key

ACCOUNT = "000000000000"
ROOT = {"Account": ACCOUNT, "Arn": f"arn:aws:iam::{ACCOUNT}:root", "UserId": ACCOUNT}
NAMESPACES = {"": "https://sts.amazonaws.com/doc/2011-06-15/"}
IDENTITY_REQUEST = "Action=GetCallerIdentity&Version=2011-06-15"
ALIAS = "alias/aws/dynamodb"


def connect(service, cluster, node=0, **settings):
    defaults = {
        "endpoint_url": cluster.nodes[node].endpoint,
        "region_name": REGION,
        "aws_access_key_id": cluster.access_key,
        "aws_secret_access_key": cluster.secret_key,
        "config": Config(retries={"total_max_attempts": 3, "mode": "standard"}, connect_timeout=2, read_timeout=20),
    }
    return boto3.client(service, **(defaults | settings))


def identity(cluster, **settings):
    reply = connect("sts", cluster, **settings).get_caller_identity()
    return {name: reply[name] for name in ROOT}


def fetch(url, form=None):
    """Sends a GET request, or a POST request with a form. Returns the status and the root element of the response."""
    try:
        reply = urllib.request.urlopen(url, data=form and form.encode(), timeout=20)
    except urllib.error.HTTPError as error:
        reply = error
    with reply:
        root = ElementTree.fromstring(reply.read())
        assert reply.headers["Content-Type"] == "text/xml"
        assert text(root, "RequestId") == reply.headers["x-amzn-RequestId"]
        return reply.status, root


def text(root, name):
    return root.findtext(f".//{name}", namespaces=NAMESPACES)


def aws(cluster, *arguments):
    command = [AWS, "--endpoint-url", cluster.nodes[0].endpoint, "--output", "json", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, env=environment(cluster))
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout or "null")


def test_get_caller_identity_reports_the_root_user_for_the_root_key_and_in_development(cluster):
    assert identity(cluster, node=-1) == ROOT


def test_get_caller_identity_of_a_user_and_a_function_matches_the_audit_log(three_nodes):
    node = three_nodes.nodes[0]
    key = new_key(node)
    create_function(three_nodes, "identified")
    try:
        _, session = invoke(lambda_client(three_nodes), "identified", {})
        name, iam = key["AWS_ACCESS_KEY_ID"], connect("iam", three_nodes)
        user, role = iam.get_user(UserName=name)["User"], iam.get_role(RoleName="any")["Role"]
        for variables, arn, user_id in [
            (key, f"arn:aws:iam::{ACCOUNT}:user/{name}", user["UserId"]),
            (session, f"arn:aws:sts::{ACCOUNT}:assumed-role/any/identified", f"{role['RoleId']}:identified"),
        ]:
            sts = connect("sts", three_nodes, **{variable.lower(): value for variable, value in variables.items()})
            reply = sts.get_caller_identity()
            assert (reply["Account"], reply["Arn"], reply["UserId"]) == (ACCOUNT, arn, user_id)
            event = last(node, "GetCallerIdentity", requestID=reply["ResponseMetadata"]["RequestId"])
            assert (event["userIdentity"]["arn"], event["userIdentity"]["principalId"]) == (arn, user_id)
            assert (event["eventSource"], event["readOnly"]) == ("sts.amazonaws.com", True)
    finally:
        lambda_client(three_nodes).delete_function(FunctionName="identified")


def test_get_caller_identity_works_as_a_presigned_get_request(cluster):
    status, root = fetch(connect("sts", cluster).generate_presigned_url("get_caller_identity", HttpMethod="GET"))
    assert (status, text(root, "GetCallerIdentityResult/Arn")) == (200, ROOT["Arn"])


def test_unsigned_sts_request_is_answered_only_in_development(one_node, three_nodes):
    for path, form in [("/", IDENTITY_REQUEST), (f"/?{IDENTITY_REQUEST}", None)]:
        status, root = fetch(one_node.nodes[0].endpoint + path, form)
        assert (status, text(root, "Account")) == (200, ACCOUNT)
        status, root = fetch(three_nodes.nodes[0].endpoint + path, form)
        assert (status, text(root, "Code"), text(root, "Type")) == (403, "MissingAuthenticationToken", "Sender")


@pytest.mark.parametrize(
    ("settings", "code"),
    [
        ({"aws_access_key_id": "AKIANOBODY0000000001"}, "InvalidClientTokenId"),
        ({"aws_session_token": "stale"}, "InvalidClientTokenId"),
        ({"aws_secret_access_key": "wrong"}, "SignatureDoesNotMatch"),
    ],
)
def test_sts_rejects_wrong_credentials_with_its_own_error_codes(three_nodes, settings, code):
    assert refused(connect("sts", three_nodes, **settings).get_caller_identity)[:2] == (403, code)


def test_other_sts_actions_are_rejected_by_name(cluster):
    sts = connect("sts", cluster)
    status, code, message = refused(sts.get_federation_token, Name="ab")
    assert (status, code) == (400, "InvalidAction") and "GetFederationToken" in message


@pytest.mark.parametrize(
    ("service", "operation", "arguments"),
    [
        ("ses", "list_identities", {}),
        ("cloudformation", "list_stacks", {}),
        ("route53", "list_hosted_zones", {}),
        ("efs", "describe_file_systems", {}),
        ("appsync", "list_graphql_apis", {}),
        ("ec2", "describe_vpcs", {}),
        ("cloudwatchomni", "list_access_grants", {}),  # Its only protocol is CBOR.
        ("cognito-identity", "get_id", {"IdentityPoolId": "unsigned"}),
    ],
)
def test_other_services_are_rejected_by_name(cluster, service, operation, arguments):
    client = connect(service, cluster)
    status, _, message = refused(getattr(client, operation), **arguments)
    assert status == 400 and f"does not serve {client.meta.service_model.signing_name}." in message


def test_second_api_of_eventbridge_is_rejected_by_name_although_it_signs_like_the_first(one_node):
    assert "does not serve eventbridgev2." in refused(connect("eventbridgev2", one_node).list_event_buses)[2]


def test_request_for_an_unknown_region_is_served_and_the_node_prints_a_hint_once(tmp_path):
    cluster = clusters.start(clusters.one_node(tmp_path))
    try:
        sns = connect("sns", cluster, region_name="eu-west-1")
        assert all(f":{REGION}:" in sns.create_topic(Name=name)["TopicArn"] for name in "ab")
        clusters.wait_until(lambda: "--region eu-west-1" in (tmp_path / "node.log").read_text())
        assert (tmp_path / "node.log").read_text().count("--region eu-west-1") == 1
    finally:
        cluster.kill()


def test_cloudformation_error_points_to_terraform_and_to_no_other_endpoint(one_node):
    message = refused(connect("cloudformation", one_node).list_stacks)[2]
    assert all(tool in message for tool in ("SAM", "CDK", "Serverless", "Terraform"))
    assert "endpoint" not in message.lower()


@pytest.mark.parametrize(
    ("service", "operation", "arguments"),
    [
        ("ssm", "describe_parameters", {}),
        ("secretsmanager", "list_secrets", {}),
        ("cognito-identity", "list_identity_pools", {"MaxResults": 1}),
        ("kms", "list_keys", {}),
    ],
)
def test_error_of_a_missing_service_names_only_its_own_variable(one_node, service, operation, arguments):
    client = connect(service, one_node)
    message = refused(getattr(client, operation), **arguments)[2]
    suffix = client.meta.service_model.service_id.upper().replace(" ", "_")
    assert re.findall(r"AWS_ENDPOINT_URL_(\w+)", message) == [suffix]
    assert "keep AWS_ENDPOINT_URL " in message and "not for deployment tools" in message


@pytest.mark.parametrize(
    ("form", "code", "words"),
    [
        ("Version=2011-06-15", "MissingAction", "Action"),
        ("Action=GetCallerIdentity&Version=2010-05-08", "InvalidAction", "for version 2010-05-08"),
        ("Action=%3Ca%3E%26%00&Version=2011-06-15", "InvalidAction", "<a>&\ufffd"),
        (f"{IDENTITY_REQUEST}&Action=AssumeRole", "MalformedQueryString", "Action is repeated"),
        ("Action=%ff", "MalformedQueryString", "UTF-8"),
    ],
)
def test_malformed_sts_request_gets_a_well_formed_xml_error(one_node, form, code, words):
    status, root = fetch(one_node.nodes[0].endpoint, form)
    assert (status, text(root, "Code")) == (400, code) and words in text(root, "Message")


def test_describe_key_finds_the_dynamodb_key_by_any_identifier_on_any_node(cluster):
    key = connect("kms", cluster).describe_key(KeyId=ALIAS)["KeyMetadata"]
    assert key["Arn"] == f"arn:aws:kms:{REGION}:{ACCOUNT}:key/{key['KeyId']}"
    assert (key["AWSAccountId"], key["KeyManager"], key["KeyState"]) == (ACCOUNT, "AWS", "Enabled")
    assert "encrypts nothing" in key["Description"]
    kms = connect("kms", cluster, node=-1)
    for key_id in (f"arn:aws:kms:{REGION}:{ACCOUNT}:{ALIAS}", key["KeyId"], key["Arn"]):
        assert kms.describe_key(KeyId=key_id)["KeyMetadata"] == key


def test_other_kms_keys_and_operations_are_rejected(cluster):
    kms = connect("kms", cluster)
    for key_id in ("alias/aws/s3", "1234abcd-12ab-34cd-56ef-1234567890ab", f"arn:aws:kms:eu-west-1:{ACCOUNT}:{ALIAS}"):
        assert refused(kms.describe_key, KeyId=key_id)[:2] == (400, "NotFoundException")
    _, code, message = refused(kms.encrypt, KeyId=ALIAS, Plaintext=b"a")
    assert code == "UnknownOperationException" and "operation Encrypt" in message


def test_kms_rejects_wrong_credentials(three_nodes):
    kms = connect("kms", three_nodes, aws_secret_access_key="wrong")
    assert refused(kms.describe_key, KeyId=ALIAS)[1] == "InvalidSignatureException"


def test_requests_signed_for_a_linked_region_are_answered_locally_as_that_region_would(tmp_path):
    def key(region, signed_for):
        return connect("kms", region.cluster, region_name=signed_for).describe_key(KeyId=ALIAS)["KeyMetadata"]

    with two_regions.linked(tmp_path) as (home, away):
        expected = key(away, away.name)
        away.cluster.kill()
        assert key(home, away.name) == expected != key(home, home.name)
        assert key(home, "ap-south-1") == key(home, home.name), "a region that is not linked stands for this one"
        assert identity(home.cluster, region_name=away.name) == ROOT


def test_aws_cli_gets_the_caller_identity_and_describes_the_key(three_nodes):
    assert aws(three_nodes, "sts", "get-caller-identity") == ROOT
    assert aws(three_nodes, "kms", "describe-key", "--key-id", ALIAS)["KeyMetadata"]["KeyManager"] == "AWS"
