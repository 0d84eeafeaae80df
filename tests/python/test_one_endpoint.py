"""Tools with one fixed endpoint send a linked region's requests to this one: docs/services/terraform.md."""

import gzip
import json
import re
import subprocess
import urllib.error
import urllib.request
import zlib

import boto3
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import ROOT_KEY, ROOT_SECRET, wait_until
from refusals import refused
from region import Region

HOME, AWAY = "us-east-1", "eu-west-1"
CONFIGURATION = {
    "KeySchema": [{"AttributeName": "h", "KeyType": "HASH"}],
    "AttributeDefinitions": [{"AttributeName": "h", "AttributeType": "S"}],
    "BillingMode": "PAY_PER_REQUEST",
    "StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
}


@pytest.fixture(scope="module")
def linked(tmp_path_factory):
    """Two linked clusters. The tests send requests only to the first."""
    regions = [Region(tmp_path_factory.mktemp(name), name) for name in (HOME, AWAY)]
    try:
        for region in regions:
            clusters.start(region.cluster)
        home, away = regions
        home.link(away)
        home.wait_for_links(eu_west_1=True)
        yield regions
    finally:
        for region in regions:
            region.cluster.kill()


@pytest.fixture(scope="module")
def clients(linked):
    """Two clients of the first cluster's endpoint. The second signs its requests for the other region."""
    home, _ = linked
    return home.cluster.client(), home.cluster.client(region=AWAY)


def wait_active(client, table):
    def is_active():
        described = client.describe_table(TableName=table)["Table"]
        return described["TableStatus"] == "ACTIVE" and described

    return wait_until(is_active, description=f"an active table {table}")


def replicas(client, table):
    """Returns the table's status and the status of each remote replica."""
    described = client.describe_table(TableName=table)["Table"]
    return described["TableStatus"], {one["RegionName"]: one["ReplicaStatus"] for one in described.get("Replicas", [])}


def test_replica_has_its_own_protection_and_tags_when_managed_through_one_endpoint(clients, table_name):
    home, away = clients
    home.create_table(
        TableName=table_name, DeletionProtectionEnabled=True, Tags=[{"Key": "at", "Value": "home"}], **CONFIGURATION
    )
    arn = wait_active(home, table_name)["TableArn"].replace(HOME, AWAY)
    home.update_table(TableName=table_name, ReplicaUpdates=[{"Create": {"RegionName": AWAY}}])
    wait_until(lambda: replicas(home, table_name)[1] == {AWAY: "ACTIVE"}, description="an active replica")

    off = {"PointInTimeRecoveryEnabled": False}
    away.update_continuous_backups(TableName=table_name, PointInTimeRecoverySpecification=off)
    away.describe_continuous_backups(TableName=table_name)
    for protected in (True, False):
        away.update_table(TableName=table_name, DeletionProtectionEnabled=protected)
        assert wait_active(away, table_name)["DeletionProtectionEnabled"] is protected
        assert wait_active(home, table_name)["DeletionProtectionEnabled"] is True
    away.list_tags_of_resource(ResourceArn=arn)
    away.tag_resource(ResourceArn=arn, Tags=[{"Key": "at", "Value": "away"}])

    assert wait_active(away, table_name)["TableArn"] == arn
    for client, its_arn, value in [(home, arn.replace(AWAY, HOME), "home"), (away, arn, "away")]:
        assert client.list_tags_of_resource(ResourceArn=its_arn)["Tags"] == [{"Key": "at", "Value": value}]

    home.update_table(TableName=table_name, ReplicaUpdates=[{"Delete": {"RegionName": AWAY}}])
    wait_until(lambda: replicas(home, table_name)[1] == {}, description="a table in one region")
    with refused("ResourceNotFoundException"):
        away.describe_table(TableName=table_name)
    home.update_table(TableName=table_name, DeletionProtectionEnabled=False)
    wait_active(home, table_name)
    home.delete_table(TableName=table_name)
    home.get_waiter("table_not_exists").wait(TableName=table_name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})


def test_cdk_call_sequence_manages_replica_through_one_endpoint(clients, table_name):
    home, _ = clients
    home.create_table(TableName=table_name, **CONFIGURATION)
    wait_active(home, table_name)
    home.update_table(TableName=table_name, ReplicaUpdates=[{"Create": {"RegionName": AWAY}}])
    wait_until(lambda: replicas(home, table_name) == ("ACTIVE", {AWAY: "ACTIVE"}), description="an active replica")
    home.update_table(TableName=table_name, ReplicaUpdates=[{"Delete": {"RegionName": AWAY}}])
    wait_until(lambda: replicas(home, table_name) == ("ACTIVE", {}), description="a table in one region")


def service_client(region, service, signed_for):
    """Returns a client of `region`'s endpoint."""
    return boto3.client(service, **region.cluster._settings(0, 1, 20, {"region": signed_for}))


def test_requests_that_are_not_forwarded_are_refused_and_change_nothing(linked, clients, table_name):
    home, _ = clients
    home.create_table(TableName=table_name, **CONFIGURATION)
    stream = wait_active(home, table_name)["LatestStreamArn"]
    item = {"h": {"S": "one"}}
    put = {"TableName": table_name, "Item": item}
    function = {"Runtime": "python3.12", "Role": "arn:aws:iam::000000000000:role/r", "Code": {"ZipFile": b"zip"}}
    for service, operation, arguments in [
        ("dynamodb", "put_item", put),
        ("dynamodb", "transact_write_items", {"TransactItems": [{"Put": put}]}),
        ("dynamodb", "batch_write_item", {"RequestItems": {table_name: [{"PutRequest": {"Item": item}}]}}),
        ("dynamodb", "execute_statement", {"Statement": f"INSERT INTO \"{table_name}\" VALUE {{'h': 'one'}}"}),
        ("dynamodb", "get_item", {"TableName": table_name, "Key": item}),
        ("dynamodb", "scan", {"TableName": table_name}),
        ("dynamodbstreams", "list_streams", {}),
        ("dynamodbstreams", "describe_stream", {"StreamArn": stream}),
        ("lambda", "create_function", {"FunctionName": table_name, **function}),
        ("lambda", "list_functions", {}),
        ("logs", "create_log_group", {"logGroupName": table_name}),
        ("logs", "describe_log_groups", {}),
        ("dax", "create_parameter_group", {"ParameterGroupName": "meant-for-the-other"}),
        ("dax", "describe_clusters", {}),
    ]:
        with pytest.raises(ClientError, match=f"signed for region {AWAY}.*Send it to the endpoint of {AWAY}") as error:
            getattr(service_client(linked[0], service, AWAY), operation)(**arguments)
        assert error.value.response["ResponseMetadata"]["HTTPStatusCode"] == 400, operation
    assert home.scan(TableName=table_name, ConsistentRead=True)["Items"] == []
    assert service_client(linked[0], "logs", HOME).describe_log_groups(logGroupNamePrefix=table_name)["logGroups"] == []


def test_operations_without_regional_resources_are_answered_while_signed_for_linked_region(linked, clients):
    assert clients[1].describe_endpoints()["Endpoints"][0]["Address"] in linked[0].node.endpoint
    assert service_client(linked[0], "sts", AWAY).get_caller_identity()["Account"] == "000000000000"
    assert service_client(linked[0], "kms", AWAY).describe_key(KeyId="alias/aws/dynamodb")["KeyMetadata"]["Arn"]


def test_admin_call_signed_for_linked_region_is_refused_but_the_cli_reaches_every_region(linked):
    home, away = linked
    request = AWSRequest("POST", home.node.endpoint, {"X-Amz-Target": "StatorAdmin.ListNodes"}, b"")
    SigV4Auth(Credentials(ROOT_KEY, ROOT_SECRET), "dynamodb", AWAY).add_auth(request)
    with pytest.raises(urllib.error.HTTPError) as error:
        urllib.request.urlopen(urllib.request.Request(request.url, b"", dict(request.headers)), timeout=10)
    assert f"Send it to the endpoint of {AWAY}" in error.value.read().decode()
    keys = {"AWS_ACCESS_KEY_ID": ROOT_KEY, "AWS_SECRET_ACCESS_KEY": ROOT_SECRET, "AWS_REGION": HOME}
    command = [away.node.binary, "status", "--json", "--endpoint", away.node.endpoint]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, env=keys)
    assert json.loads(done.stdout)["region"] == AWAY, done.stderr


def test_scalable_target_is_registered_in_the_region_that_it_is_signed_for(linked, clients, table_name):
    home, away = linked
    capacity = {"ReadCapacityUnits": 5, "WriteCapacityUnits": 5}
    provisioned = CONFIGURATION | {"BillingMode": "PROVISIONED", "ProvisionedThroughput": capacity}
    clients[0].create_table(TableName=table_name, **provisioned)
    wait_active(clients[0], table_name)
    clients[0].update_table(TableName=table_name, ReplicaUpdates=[{"Create": {"RegionName": AWAY}}])
    wait_until(lambda: replicas(clients[0], table_name)[1] == {AWAY: "ACTIVE"}, description="an active replica")
    target = {"ServiceNamespace": "dynamodb", "ScalableDimension": "dynamodb:table:ReadCapacityUnits"}
    resource, service = f"table/{table_name}", "application-autoscaling"
    for region, most in [(HOME, 1_000), (AWAY, 10)]:
        scaling = service_client(home, service, region)
        scaling.register_scalable_target(ResourceId=resource, MinCapacity=1, MaxCapacity=most, **target)
    for endpoint, region, most in [(home, HOME, 1_000), (home, AWAY, 10), (away, AWAY, 10), (away, HOME, 1_000)]:
        found = service_client(endpoint, service, region).describe_scalable_targets(ResourceIds=[resource], **target)
        assert [one["MaxCapacity"] for one in found["ScalableTargets"]] == [most]


def test_deleting_replica_of_table_without_replicas_gives_the_error_that_terraform_ignores(clients, table_name):
    home, _ = clients
    home.create_table(TableName=table_name, **CONFIGURATION)
    wait_active(home, table_name)
    text = "Replica specified in the Replica Update or Replica Delete action of the request was not found."
    delete = {"TableName": table_name, "ReplicaUpdates": [{"Delete": {"RegionName": AWAY}}]}
    with refused("ValidationException", text):
        home.update_table(**delete)
    home.update_table(TableName=table_name, ReplicaUpdates=[{"Create": {"RegionName": AWAY}}])
    wait_until(lambda: replicas(home, table_name) == ("ACTIVE", {AWAY: "ACTIVE"}), description="an active replica")
    home.update_table(**delete)
    wait_until(lambda: replicas(home, table_name) == ("ACTIVE", {}), description="a table in one region")
    with refused("ValidationException", text):
        home.update_table(**delete)


def test_forwarding_preserves_compressed_requests_and_responses(linked, clients, table_name):
    index = {
        "IndexName": "wide",
        "KeySchema": CONFIGURATION["KeySchema"],
        "Projection": {
            "ProjectionType": "INCLUDE",
            "NonKeyAttributes": [f"{number}-{'x' * 250}" for number in range(20)],
        },
    }
    clients[1].create_table(TableName=table_name, GlobalSecondaryIndexes=[index], **CONFIGURATION)
    headers = {
        "X-Amz-Target": "DynamoDB_20120810.DescribeTable",
        "Content-Type": "application/x-amz-json-1.0",
        "Content-Encoding": "gzip",
        "Accept-Encoding": "gzip",
    }
    body = gzip.compress(json.dumps({"TableName": table_name}).encode())
    request = AWSRequest("POST", linked[0].node.endpoint, headers, body)
    SigV4Auth(Credentials(ROOT_KEY, ROOT_SECRET), "dynamodb", AWAY).add_auth(request)
    sent = urllib.request.Request(request.url, body, dict(request.headers))
    with urllib.request.urlopen(sent, timeout=10) as reply:
        compressed, reply_headers = reply.read(), reply.headers
    assert (reply_headers["Content-Type"], reply_headers["Content-Encoding"]) == ("application/x-amz-json-1.0", "gzip")
    assert int(reply_headers["x-amz-crc32"]) == zlib.crc32(compressed) and re.fullmatch(
        "[0-9A-Z]{52}", reply_headers["x-amzn-requestid"]
    )
    assert AWAY in json.loads(gzip.decompress(compressed))["Table"]["TableArn"]


def test_request_signed_for_unlinked_region_is_served_locally(linked, clients, table_name):
    unlinked = linked[0].cluster.client(region="ap-south-1")
    unlinked.create_table(TableName=table_name, **CONFIGURATION)
    wait_active(clients[0], table_name)
    item = {"h": {"S": "one"}}
    unlinked.put_item(TableName=table_name, Item=item)
    for client in (clients[0], unlinked):
        assert client.get_item(TableName=table_name, Key=item, ConsistentRead=True)["Item"] == item


def test_forwarded_request_needs_access_key_valid_in_both_regions(linked):
    home, away = linked
    (key, secret), (foreign_key, foreign_secret) = home.new_key(), away.new_key()
    assert home.accepts_key(key, secret)
    with refused("UnrecognizedClientException") as remote_error:
        home.cluster.client(region=AWAY, access_key=key, secret_key=secret).list_tables()
    count = 'stator_gateway_errors_total{operation="ListTables",error="UnrecognizedClientException"}'
    assert away.cluster.metric(count) == 1, remote_error.response
    with refused("UnrecognizedClientException"):
        home.cluster.client(region=AWAY, access_key=foreign_key, secret_key=foreign_secret).list_tables()
    with refused("InvalidSignatureException"):
        home.cluster.client(region=AWAY, access_key=key, secret_key="wrong").list_tables()
    assert away.cluster.metric(count) == 1, "unauthenticated requests must not be forwarded"


def test_request_for_unreachable_region_fails_with_retryable_error(linked, clients):
    home, away = linked
    away.node.kill()
    with refused("ServiceUnavailableException", f"signed for region {AWAY}, which does not answer") as refusal:
        home.cluster.client(region=AWAY, attempts_max=1).list_tables()
    assert refusal.response["ResponseMetadata"]["HTTPStatusCode"] == 503
    assert home.cluster.metric(f'stator_regions_forwarded_requests_failed_total{{region="{AWAY}"}}') == 1
    assert "but the forwarding failed" in home.node.log.read_text()
    clients[0].list_tables()
    clusters.start(away.cluster)
    home.wait_for_links(eu_west_1=True)
    clients[1].list_tables()
