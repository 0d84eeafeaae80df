"""Notifications of Stator's own buckets, and their use by other services: docs/services/object-events.md."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
import workflows
from cluster import REGION, wait_until
from conftest import create_table
from execution_role import ROLE
from iam import allow, create_role, create_user, denied, deny, policy, trust_policy, unique
from test_backup_commands import started
from test_backups import recover
from test_functions import lambda_client, zipped
from test_object_events import CREATED, REMOVED, Bucket
from test_sns import connect

IMPORTED = {
    "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
    "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
    "BillingMode": "PAY_PER_REQUEST",
}
COPIER = """
import boto3

def handler(event, context):
    source = event["Records"][0]["s3"]
    boto3.client("s3").put_object(Bucket=source["bucket"]["name"], Key=source["object"]["key"] + "x", Body=b"")
"""


class OwnBucket(Bucket):
    """One of the cluster's own buckets, and a queue whose policy allows it."""

    def __init__(self, cluster, node=0):
        self.cluster, self.node, self.name = cluster, node, unique("bucket")
        self.arn, self.queue_arn = f"arn:aws:s3:::{self.name}", f"arn:aws:sqs:{REGION}:000000000000:{self.name}"
        self.use(cluster, node)
        self.s3.create_bucket(Bucket=self.name, CreateBucketConfiguration={"LocationConstraint": REGION})
        attributes = {"Policy": self.policy("sqs:SendMessage")}
        self.sqs.create_queue(QueueName=self.name, Attributes=attributes)

    def use(self, cluster, node=0):
        self.s3, self.sqs, self.queue_url = connect("s3", cluster, node), connect("sqs", cluster, node), self.name

    def put(self, key, body=b"x", **more):
        return self.s3.put_object(Bucket=self.name, Key=key, Body=body, **more)

    def read(self, key):
        return self.s3.get_object(Bucket=self.name, Key=key)["Body"].read()

    def keys(self):
        return [one["Key"] for one in self.s3.list_objects_v2(Bucket=self.name).get("Contents", [])]

    def set_policy(self, *statements):
        self.s3.put_bucket_policy(Bucket=self.name, Policy=policy(*statements))

    def deny_all(self, action, **condition):
        self.set_policy(deny(action, [self.arn, f"{self.arn}/*"], **condition) | {"Principal": "*"})


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    cluster = started(tmp_path_factory.mktemp("own-buckets"))
    yield cluster
    cluster.kill()


def test_each_write_and_deletion_after_the_rules_causes_one_event_with_a_rising_sequencer(node):
    bucket = OwnBucket(node)
    s3, key = bucket.s3, {"Bucket": bucket.name, "Key": "a b"}
    bucket.put("before")
    bucket.notify_queue()
    etag = bucket.put("a b", b"12345")["ETag"]
    s3.put_object_tagging(**key, Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
    s3.copy_object(**key, CopySource=f"{bucket.name}/before")
    upload = key | {"UploadId": s3.create_multipart_upload(**key)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    s3.delete_object(Bucket=bucket.name, Key="absent")
    s3.delete_object(**key)
    bucket.configure()
    bucket.put("after")
    bucket.notify_queue()
    bucket.put("last")

    records = sorted((body["Records"][0] for body in bucket.take(5)), key=lambda one: one["s3"]["object"]["sequencer"])
    names = ["Created:Put", "Created:Copy", "Created:CompleteMultipartUpload", "Removed:Delete"]
    expected = [(f"Object{name}", "a+b") for name in names] + [("ObjectCreated:Put", "last")]
    assert [(one["eventName"], one["s3"]["object"]["key"]) for one in records] == expected
    first = records[0]["s3"]["object"]
    assert (first["size"], f'"{first["eTag"]}"') == (5, etag)
    assert records[0]["requestParameters"] == {"sourceIPAddress": "127.0.0.1"}
    assert bucket.status()["source"] == {"type": "own"}
    assert "needs no source" in bucket.command("poll", bucket.name, status=1)


def test_new_bucket_with_the_name_of_a_deleted_one_has_no_rules(node):
    bucket = OwnBucket(node)
    bucket.notify_queue()
    bucket.put("old")
    bucket.s3.delete_object(Bucket=bucket.name, Key="old")
    bucket.s3.delete_bucket(Bucket=bucket.name)
    with pytest.raises(ClientError, match="NoSuchBucket"):
        bucket.configuration()
    bucket.s3.create_bucket(Bucket=bucket.name, CreateBucketConfiguration={"LocationConstraint": REGION})
    assert bucket.configuration() == {}
    bucket.put("unseen")
    bucket.notify_queue()
    bucket.put("new")
    created = [("ObjectCreated:Put", key) for key in ("new", "old")]
    assert bucket.events(3) == [*created, ("ObjectRemoved:Delete", "old")]


def test_bucket_policy_decides_on_rules_imports_exports_code_and_firehose(node):
    bucket, user = OwnBucket(node), create_user(node, allow("*"))
    table, dynamodb = create_table(node.client(), unique("table")), user.client("dynamodb")
    bucket.deny_all("s3:PutBucketNotification")
    with denied():
        user.client("s3").put_bucket_notification_configuration(Bucket=bucket.name, NotificationConfiguration={})

    bucket.deny_all("s3:ListBucket")
    rules = {"QueueConfigurations": [{"QueueArn": bucket.queue_arn, "Events": [CREATED]}]}
    with denied("s3:ListBucket"):
        user.client("s3").put_bucket_notification_configuration(Bucket=bucket.name, NotificationConfiguration=rules)

    bucket.deny_all("s3:GetObject", StringEquals={"s3:ExistingObjectTag/secret": "yes"})
    source = {"S3BucketSource": {"S3Bucket": bucket.name}, "InputFormat": "DYNAMODB_JSON"}
    with denied("s3:GetObject"):
        dynamodb.import_table(**source, TableCreationParameters=IMPORTED | {"TableName": unique("table")})
    with denied("s3:GetObject"):
        code = {"S3Bucket": bucket.name, "S3Key": "code.zip"}
        user.client("lambda").publish_layer_version(LayerName=unique("layer"), Content=code)

    bucket.deny_all("s3:PutObject")
    with denied("s3:PutObject"):
        dynamodb.export_table_to_point_in_time(TableArn=table["TableArn"], S3Bucket=bucket.name)
    with pytest.raises(ClientError, match="s3:PutObject"):
        create_delivery_stream(node, bucket)


def test_workflow_tasks_write_copy_list_read_and_delete_objects_as_their_role(node):
    bucket, key = OwnBucket(node), "in/a b+ü.json"
    role = workflows.create_role(node, allow("s3:*"))

    def start(action, **parameters):
        definition = workflows.chain(workflows.task(f"aws-sdk:s3:{action}", {"Bucket": bucket.name} | parameters))
        return workflows.Machine(workflows.connect(node), definition, role).start()

    put = start("putObject", Key=key, Body={"a": 1}, ContentType="application/json", Metadata={"by": "me"}).output()
    assert json.loads(bucket.read(key)) == {"a": 1}
    copied = start("copyObject", Key="copy", CopySource=f"{bucket.name}/{quote(key)}").output()
    assert copied["CopyObjectResult"]["ETag"] == put["ETag"]
    listed = start("listObjectsV2", Delimiter="/").output()
    assert [(one["Key"], one["Size"]) for one in listed["Contents"]] == [("copy", 7)]
    assert (listed["CommonPrefixes"], listed["IsTruncated"]) == ([{"Prefix": "in/"}], False)
    read, head = (start(action, Key="copy").output() for action in ("getObject", "headObject"))
    assert read.pop("Body") == '{"a":1}' and read == head
    assert (head["Metadata"], head["ContentLength"], head["LastModified"][-1]) == ({"by": "me"}, 7, "Z")
    assert start("deleteObject", Key="copy").output() == {}
    assert {start(it, Key="copy").failure()[0] for it in ("getObject", "headObject")} == {"S3.NoSuchKeyException"}
    bucket.put("large", bytes(17 << 20))
    assert start("getObject", Key="large").failure()[0] == "States.DataLimitExceeded"
    bucket.deny_all("s3:GetObject")
    assert "Error Code: AccessDenied" in start("getObject", Key=key).failure()[1]


def create_delivery_stream(cluster, bucket):
    role = create_role(cluster, allow("s3:*"), trust=trust_policy(Service="firehose.amazonaws.com"))
    destination = {"BucketARN": bucket.arn, "RoleARN": role, "BufferingHints": {"IntervalInSeconds": 0, "SizeInMBs": 1}}
    connect("firehose", cluster).create_delivery_stream(
        DeliveryStreamName=bucket.name, ExtendedS3DestinationConfiguration=destination
    )


@pytest.mark.slow
def test_table_is_exported_to_an_own_bucket_and_imported_from_it(node):
    bucket, client, name = OwnBucket(node), node.client(), unique("table")
    table = client.create_table(TableName=name, **IMPORTED)["TableDescription"]
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1})
    client.put_item(TableName=name, Item={"pk": {"S": "a"}})
    recover(client, name)
    export = client.export_table_to_point_in_time(TableArn=table["TableArn"], S3Bucket=bucket.name)["ExportDescription"]

    def has_completed(description, status):
        assert description[status] != "FAILED", description
        return description[status] == "COMPLETED"

    def describe():
        return client.describe_export(ExportArn=export["ExportArn"])["ExportDescription"]

    wait_until(lambda: has_completed(describe(), "ExportStatus"), description="the export")
    prefix = describe()["ExportManifest"].rpartition("/")[0] + "/data/"
    arn = client.import_table(
        S3BucketSource={"S3Bucket": bucket.name, "S3KeyPrefix": prefix},
        InputFormat="DYNAMODB_JSON",
        InputCompressionType="GZIP",
        TableCreationParameters=IMPORTED | {"TableName": f"{name}-copy"},
    )["ImportTableDescription"]["ImportArn"]
    wait_until(lambda: has_completed(client.describe_import(ImportArn=arn)["ImportTableDescription"], "ImportStatus"))
    assert client.scan(TableName=f"{name}-copy")["Items"] == [{"pk": {"S": "a"}}]


@pytest.mark.slow
def test_export_fails_instead_of_writing_to_a_later_bucket_of_the_same_name(tmp_path):
    store = tmp_path / "objects"
    cluster = started(tmp_path, "--object-store", store)
    try:
        bucket, client = OwnBucket(cluster), cluster.client()
        table = create_table(client, "orders")
        recover(client, "orders")
        # The export cannot write while a file is in the place of the store.
        store.rmdir()
        store.touch()
        export = client.export_table_to_point_in_time(TableArn=table["TableArn"], S3Bucket=bucket.name)
        bucket.s3.delete_bucket(Bucket=bucket.name)
        time.sleep(1)
        bucket.s3.create_bucket(Bucket=bucket.name, CreateBucketConfiguration={"LocationConstraint": REGION})
        store.unlink()
        store.mkdir()

        def describe():
            return client.describe_export(ExportArn=export["ExportDescription"]["ExportArn"])["ExportDescription"]

        wait_until(lambda: describe()["ExportStatus"] != "IN_PROGRESS", description="the end of the export")
        assert (describe().get("FailureCode"), bucket.keys()) == ("S3NoSuchBucket", [])
    finally:
        cluster.kill()


@pytest.mark.slow
def test_firehose_writes_to_an_own_bucket_which_sends_an_event(node):
    bucket = OwnBucket(node)
    bucket.notify_queue()
    create_delivery_stream(node, bucket)
    connect("firehose", node).put_record(DeliveryStreamName=bucket.name, Record={"Data": b"line\n"})
    assert len(bucket.events(1)) == 1
    assert [bucket.read(key) for key in bucket.keys()] == [b"line\n"]


def create_function(cluster, bucket, source, role=ROLE):
    bucket.put("code.zip", zipped(app=source))
    return lambda_client(cluster).create_function(
        FunctionName=bucket.name,
        Runtime="python3.12",
        Role=role,
        Handler="app.handler",
        Timeout=60,
        MemorySize=512,
        Code={"S3Bucket": bucket.name, "S3Key": "code.zip"},
    )["FunctionArn"]


@pytest.mark.slow
def test_function_gets_its_code_from_an_own_bucket_and_writes_its_failure_there(node):
    bucket, functions = OwnBucket(node), lambda_client(node)
    create_function(node, bucket, "def handler(event, context):\n    1 / 0\n", create_role(node, allow("s3:*")))
    functions.put_function_event_invoke_config(
        FunctionName=bucket.name, MaximumRetryAttempts=0, DestinationConfig={"OnFailure": {"Destination": bucket.arn}}
    )
    functions.invoke(FunctionName=bucket.name, InvocationType="Event")
    wait_until(lambda: len(bucket.keys()) == 2, description="the record of the failure")
    assert json.loads(bucket.read(bucket.keys()[0]))["responsePayload"]["errorType"] == "ZeroDivisionError"


@pytest.mark.slow
def test_function_that_writes_to_the_bucket_that_triggers_it_is_stopped(node):
    bucket = OwnBucket(node)
    stopped = f'stator_invocation_loops_stopped_total{{function="{bucket.name}"}}'
    arn = create_function(node, bucket, COPIER, create_role(node, allow("s3:*")))
    bucket.configure(True, LambdaFunctionConfigurations=[{"LambdaFunctionArn": arn, "Events": [CREATED]}])
    lambda_client(node).add_permission(
        FunctionName=bucket.name, StatementId="s", Action="lambda:InvokeFunction", Principal="s3.amazonaws.com"
    )
    bucket.put("k")
    wait_until(lambda: node.metric(stopped) > 0, 120, "the detection of the loop")
    assert len(bucket.keys()) == 2 + 16


@pytest.mark.slow
def test_each_acknowledged_write_causes_one_event_while_every_node_is_killed_in_turn(tmp_path):
    cluster = clusters.start(clusters.three_nodes(tmp_path, "--object-store", str(tmp_path / "objects")))
    try:
        bucket, written = OwnBucket(cluster), []
        bucket.configure(True, QueueConfigurations=[{"QueueArn": bucket.queue_arn, "Events": [CREATED, REMOVED]}])
        for number, victim in enumerate(cluster.nodes):
            bucket.use(cluster, (number + 1) % 3)
            keys = [f"{number}-{index}" for index in range(40)]
            with ThreadPoolExecutor(8) as pool:
                list(pool.map(bucket.put, keys))
            victim.kill()
            written += keys
            victim.start()
            victim.wait_ready()
            wait_until(lambda: clusters.is_formed(cluster), description="the cluster")
        bucket.put("last")
        events = bucket.events(len(written) + 1)
        assert events == sorted(("ObjectCreated:Put", key) for key in [*written, "last"])
        assert "Messages" not in bucket.sqs.receive_message(QueueUrl=bucket.queue_url)
    finally:
        cluster.kill()
