"""Object events with boto3, on folder buckets and with recorded webhook requests. Faults are tested in Rust."""

import json
import os
import subprocess
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
from botocore.config import Config

import cluster as clusters
from cluster import REGION, binary, wait_until
from doc_runner import ROOT, Reader
from execution_role import ROLE
from iam import allow, create_user, denied, policy, unique
from test_audit import last
from test_audit import text as audit_text
from test_functions import lambda_client, zipped
from test_sns import connect, refused

CREATED, REMOVED = "s3:ObjectCreated:*", "s3:ObjectRemoved:*"
RECORDED_KEY = "a/b+c%2B%C3%A9%2541.jpg"
PRINTER = """
import json

def handler(event, context):
    print("got", json.dumps(event))
"""


def start(folder, count):
    cluster = clusters.started_nodes(folder, count, "--buckets", str(folder / "buckets"))
    cluster.buckets = folder / "buckets"
    return clusters.start(cluster)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    cluster = start(tmp_path_factory.mktemp("objects"), 1)
    yield cluster
    cluster.kill()


class Bucket:
    """A folder bucket, and a queue whose policy allows it."""

    def __init__(self, cluster, node=0):
        self.cluster, self.node, self.name = cluster, node, unique("bucket")
        self.arn, self.folder = f"arn:aws:s3:::{self.name}", cluster.buckets / self.name
        self.folder.mkdir()
        self.s3, self.sqs = connect("s3", cluster, node), connect("sqs", cluster, node)
        self.queue_arn = f"arn:aws:sqs:{REGION}:000000000000:{self.name}"
        attributes = {"Policy": self.policy("sqs:SendMessage")}
        self.queue_url = self.sqs.create_queue(QueueName=self.name, Attributes=attributes)["QueueUrl"]

    def policy(self, action):
        statement = allow(action, ArnEquals={"aws:SourceArn": self.arn})
        return policy(statement | {"Principal": {"Service": "s3.amazonaws.com"}})

    def configure(self, skip_validation=False, **configuration):
        self.s3.put_bucket_notification_configuration(
            Bucket=self.name, NotificationConfiguration=configuration, SkipDestinationValidation=skip_validation
        )

    def configuration(self):
        reply = self.s3.get_bucket_notification_configuration(Bucket=self.name)
        return {name: value for name, value in reply.items() if name != "ResponseMetadata"}

    def notify_queue(self):
        self.configure(True, QueueConfigurations=[{"QueueArn": self.queue_arn, "Events": [CREATED, REMOVED]}])

    def command(self, *arguments, status=0):
        """Runs `stator buckets`, and returns its output."""
        variables = {"AWS_ACCESS_KEY_ID": self.cluster.access_key, "AWS_SECRET_ACCESS_KEY": self.cluster.secret_key}
        command = [binary(), "buckets", *arguments, "--endpoint", self.cluster.nodes[self.node].endpoint]
        done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True)
        assert done.returncode == status, done.stderr
        return done.stdout + done.stderr

    def status(self):
        return next(one for one in json.loads(self.command("list", "--json")) if one["name"] == self.name)

    def webhook(self):
        return json.loads(self.command("webhook", self.name, "--json"))["url"]

    def post(self, url, recording):
        """Sends a recorded request of a store for this bucket, and returns the status."""
        body = (ROOT / "fuzz/corpus/object-webhook" / recording).read_bytes().replace(b"pics", self.name.encode())
        return post(url, body)

    def take(self, count):
        """Receives and deletes the queue's messages until it has `count`, and returns their parsed bodies."""
        taken = []

        def has_all():
            reply = self.sqs.receive_message(QueueUrl=self.queue_url, MaxNumberOfMessages=10, WaitTimeSeconds=1)
            for message in reply.get("Messages", []):
                self.sqs.delete_message(QueueUrl=self.queue_url, ReceiptHandle=message["ReceiptHandle"])
                taken.append(json.loads(message["Body"]))
            return len(taken) >= count

        wait_until(has_all, 60, f"{count} messages")
        return taken

    def events(self, count):
        records = [body["Records"][0] for body in self.take(count)]
        return sorted((record["eventName"], record["s3"]["object"]["key"]) for record in records)


@pytest.fixture
def bucket(node):
    return Bucket(node)


def post(url, body):
    try:
        with urllib.request.urlopen(url, body, timeout=30) as response:
            return response.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def key_filter(**rules):
    return {"Key": {"FilterRules": [{"Name": name, "Value": value} for name, value in rules.items()]}}


def test_commands_in_the_guide_work(tmp_path):
    reader = Reader(tmp_path)
    try:
        reader.follow("docs/services/object-events.md")
    finally:
        reader.leave()


def test_configuration_is_returned_as_it_was_put_and_its_queue_gets_a_test_event(bucket):
    assert bucket.configuration() == {}
    rule = {"Id": "a & b", "QueueArn": bucket.queue_arn, "Events": [CREATED], "Filter": key_filter(Prefix="a/")}
    bucket.configure(QueueConfigurations=[rule], EventBridgeConfiguration={})
    assert bucket.configuration() == {"QueueConfigurations": [rule], "EventBridgeConfiguration": {}}
    (event,) = bucket.take(1)
    assert (event["Service"], event["Event"], event["Bucket"]) == ("Amazon S3", "s3:TestEvent", bucket.name)
    bucket.configure()
    assert bucket.configuration() == {} and bucket.name not in bucket.command("list")


def test_invalid_configuration_is_refused_and_changes_nothing(bucket, node):
    rule = {"QueueArn": bucket.queue_arn, "Events": [CREATED]}
    for rules, text in [
        ([rule, rule | {"Filter": key_filter(suffix=".jpg")}], "ambiguously defined"),
        ([rule | {"Events": ["s3:ObjectTagging:*"]}], "s3:ObjectTagging:* is not supported"),
        ([rule | {"QueueArn": f"{bucket.queue_arn}-missing"}], "does not exist"),
        ([rule | {"QueueArn": Bucket(node).queue_arn}], "must allow sqs:SendMessage for s3.amazonaws.com"),
    ]:
        code, message = refused(bucket.configure, QueueConfigurations=rules)
        assert code == "InvalidArgument" and text in message
    assert bucket.configuration() == {}
    bucket.folder.rmdir()
    assert refused(bucket.configuration)[0] == refused(bucket.notify_queue)[0] == "NoSuchBucket"


def test_concurrent_commands_keep_all_rules(bucket):
    def notify(prefix):
        bucket.command("notify", bucket.name, bucket.queue_arn, "--prefix", prefix)

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(notify, "abcdef"))
    assert len(bucket.configuration()["QueueConfigurations"]) == 6


def test_rules_of_deleted_queues_can_be_removed(bucket):
    arns = [f"{bucket.queue_arn}-{name}" for name in "ab"]
    rules = [{"QueueArn": arn, "Events": [event]} for arn, event in zip(arns, (CREATED, REMOVED), strict=True)]
    bucket.configure(True, QueueConfigurations=rules)
    for arn in arns:
        bucket.command("notify", bucket.name, arn, "--remove")
    assert bucket.configuration() == {}


def test_objects_of_an_outside_bucket_are_not_served(bucket):
    upload = {"Key": "a", "Body": bytes(1 << 20)}
    for call, arguments in [(bucket.s3.put_object, upload), (bucket.s3.delete_bucket, {})]:
        code, message = refused(call, Bucket=bucket.name, **arguments)
        assert code == "NoSuchBucket" and "--buckets" in message


def test_files_in_a_folder_cause_the_records_of_s3_except_those_that_were_there_first(bucket):
    (bucket.folder / "old").write_text("old")
    bucket.command("poll", bucket.name, "--interval", "1s")
    bucket.notify_queue()
    (bucket.folder / "a").mkdir()
    (bucket.folder / "a" / "b c=é.txt").write_text("hello")
    ((record,),) = [body["Records"] for body in bucket.take(1)]
    created = record["s3"].pop("object")
    assert (created["key"], created["size"]) == ("a/b+c%3D%C3%A9.txt", 5) and created["eTag"]
    assert (record["eventSource"], record["awsRegion"], record["eventName"]) == ("aws:s3", REGION, "ObjectCreated:Put")
    assert record["s3"] == {
        "s3SchemaVersion": "1.0",
        "configurationId": bucket.configuration()["QueueConfigurations"][0]["Id"],
        "bucket": {"name": bucket.name, "arn": bucket.arn, "ownerIdentity": {"principalId": "000000000000"}},
    }
    (bucket.folder / "a" / "b c=é.txt").unlink()
    (removed,) = [body["Records"][0]["s3"]["object"] for body in bucket.take(1)]
    assert removed.keys() == {"key", "sequencer"} and removed["sequencer"] > created["sequencer"]

    bucket.folder.rename(bucket.folder.with_suffix(".moved"))
    assert "does not exist" in wait_until(lambda: bucket.status()["error"])
    assert bucket.status()["objects"] == 1 and f"The last listing of {bucket.name} failed" in bucket.command("list")
    bucket.configure()


def test_file_that_is_not_polled_yet_when_the_rules_change_follows_the_earlier_rules(bucket):
    bucket.command("poll", bucket.name, "--interval", "1h")
    for name in ("first", "second"):
        rule = {"QueueArn": bucket.queue_arn, "Events": [CREATED], "Filter": key_filter(prefix=name)}
        bucket.configure(True, QueueConfigurations=[rule])
        (bucket.folder / name).write_text(name)
    bucket.command("poll", bucket.name, "--interval", "1s")
    assert [key for _, key in bucket.events(2)] == ["first", "second"]


def test_webhook_stores_the_events_of_stores_and_drops_a_retry(bucket):
    url = bucket.webhook()
    bucket.notify_queue()
    ignored = ("minio-put", "minio-tagging", "seaweedfs-part")
    for recording in ("minio-put", *ignored, "seaweedfs-multipart", "minio-delete"):
        assert bucket.post(url, recording) == 200
    assert bucket.events(3) == [
        ("ObjectCreated:CompleteMultipartUpload", "big"),
        ("ObjectCreated:Put", RECORDED_KEY),
        ("ObjectRemoved:Delete", RECORDED_KEY),
    ]
    assert post(url, b"{}") == post(url, b"[") == post(url, bytes(33 << 10)) == 400


def test_webhook_accepts_only_the_current_token_of_the_bucket_and_never_logs_it(bucket, node):
    other = Bucket(node)
    revoked, url, other_url = bucket.webhook(), bucket.webhook(), other.webhook()
    bucket.notify_queue()
    other_token = other_url.split("=")[1]
    for wrong in (revoked, url.split("?")[0], f"{url.split('=')[0]}={other_token}", f"{other_url}&{bucket.name}=x"):
        assert bucket.post(wrong, "minio-put") == 403
    # The first URL does not name the bucket, so its event is ignored.
    assert bucket.post(other_url, "minio-put") == bucket.post(f"{other_url}&{url.split('?')[1]}", "minio-delete") == 200
    assert bucket.events(1) == [("ObjectRemoved:Delete", RECORDED_KEY)]
    bucket.command("off", bucket.name)
    assert bucket.post(url, "minio-put") == 403

    parameters = {"bucketName": bucket.name, "source": {"type": "off"}}
    last(node.nodes[0], "StatorPutBucketEventSource", requestParameters=parameters)
    last(node.nodes[0], "StatorReceiveObjectEvents", errorCode="AccessDenied")
    assert url.split("=")[1] not in audit_text(node.nodes[0]) + node.nodes[0].log.read_text()


def test_events_reach_a_function_a_topic_and_the_default_bus(bucket, node):
    functions, sns, events = lambda_client(node), connect("sns", node), connect("events", node)
    code = {"Runtime": "python3.12", "Handler": "app.handler", "Code": {"ZipFile": zipped(app=PRINTER)}}
    function = functions.create_function(FunctionName=bucket.name, Role=ROLE, Timeout=30, **code)["FunctionArn"]
    topic = sns.create_topic(Name=bucket.name, Attributes={"Policy": bucket.policy("sns:Publish")})["TopicArn"]
    services = {"Principal": {"Service": ["sns.amazonaws.com", "events.amazonaws.com"]}}
    attributes = {"Policy": policy(allow("sqs:SendMessage") | services)}
    bucket.sqs.set_queue_attributes(QueueUrl=bucket.queue_url, Attributes=attributes)
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=bucket.queue_arn, Attributes={"RawMessageDelivery": "true"})
    pattern = {"source": ["aws.s3"], "detail-type": ["Object Deleted"], "detail": {"bucket": {"name": [bucket.name]}}}
    events.put_rule(Name=bucket.name, EventPattern=json.dumps(pattern))
    events.put_targets(Rule=bucket.name, Targets=[{"Id": "queue", "Arn": bucket.queue_arn}])

    url = bucket.webhook()
    assert "must allow lambda:InvokeFunction" in bucket.command("notify", bucket.name, function, status=1)
    permission = {"Action": "lambda:InvokeFunction", "Principal": "s3.amazonaws.com", "SourceArn": bucket.arn}
    functions.add_permission(FunctionName=function, StatementId="s3", **permission)
    bucket.command("notify", bucket.name, function, "--suffix", ".jpg")
    bucket.command("notify", bucket.name, "eventbridge")
    bucket.command("notify", bucket.name, topic, "--events", REMOVED)
    assert bucket.take(1)[0]["Event"] == "s3:TestEvent"
    assert bucket.post(url, "seaweedfs-put") == bucket.post(url, "seaweedfs-delete") == 200

    from_bus, from_topic = sorted(bucket.take(2), key=lambda body: "Records" in body)
    assert from_topic["Records"][0]["eventName"] == "ObjectRemoved:Delete"
    assert (from_bus["resources"], from_bus["detail"]["object"]["key"]) == ([bucket.arn], "a/b c+é%41.jpg")
    logs, group = connect("logs", node), f"/aws/lambda/{bucket.name}"
    wait_until(lambda: logs.describe_log_groups(logGroupNamePrefix=group)["logGroups"])
    (line,) = wait_until(lambda: logs.filter_log_events(logGroupName=group, filterPattern="got")["events"])
    assert RECORDED_KEY in line["message"]
    bucket.command("notify", bucket.name, function, "--remove")
    assert bucket.configuration().keys() == {"TopicConfigurations", "EventBridgeConfiguration"}


def test_delivery_is_dropped_if_the_queue_no_longer_allows_the_bucket(bucket, node):
    url, metric = bucket.webhook(), 'stator_messages_deliveries_total{kind="bucket",outcome="discarded"}'
    bucket.notify_queue()
    bucket.sqs.set_queue_attributes(QueueUrl=bucket.queue_url, Attributes={"Policy": Bucket(node).policy("sqs:*")})
    before = node.metric(metric)
    assert bucket.post(url, "minio-put") == 200
    wait_until(lambda: node.metric(metric) > before)
    assert "Messages" not in bucket.sqs.receive_message(QueueUrl=bucket.queue_url)


def test_calls_need_a_signature_and_the_actions_of_s3(bucket, node):
    other, name = Bucket(node), {"Bucket": bucket.name}
    other.notify_queue()
    reads = allow("s3:GetBucketNotification", bucket.arn), allow("s3:ListAllMyBuckets")
    reader, writer = create_user(node, *reads), create_user(node, allow("s3:PutBucketNotification", bucket.arn))
    writer.client("s3").put_bucket_notification_configuration(**name, NotificationConfiguration={})
    reader.client("s3").get_bucket_notification_configuration(**name, ExpectedBucketOwner="000000000000")
    with denied("s3:PutBucketNotification"):
        reader.client("s3").put_bucket_notification_configuration(**name, NotificationConfiguration={})
    with denied("s3:GetBucketNotification"):
        writer.client("s3").get_bucket_notification_configuration(**name)
    with denied():
        bucket.s3.get_bucket_notification_configuration(**name, ExpectedBucketOwner="111111111111")
    assert post(f"{node.nodes[0].endpoint}/{bucket.name}?notification", None) == 403
    settings = node._settings(0, 1, 20, {}) | {"config": Config(s3={"payload_signing_enabled": False})}
    put = boto3.client("s3", **settings).put_bucket_notification_configuration
    assert "payload signing" in refused(put, **name, NotificationConfiguration={})[1]

    bucket.cluster = clusters.Cluster(node.nodes, writer.access_key, writer.secret_key)
    assert "s3:PutObject" in bucket.command("webhook", bucket.name, status=1)
    bucket.cluster = clusters.Cluster(node.nodes, reader.access_key, reader.secret_key)
    assert bucket.command("list", "--json").strip() == "[]"


@pytest.mark.slow
def test_three_nodes_lose_and_repeat_no_event_when_the_polling_node_is_killed(tmp_path):
    cluster = start(tmp_path, 3)
    try:
        statuses = [node.status() for node in cluster.nodes]
        victim, first, second = sorted(range(3), key=lambda n: statuses[n]["node_id"] != statuses[0]["catalog_leader"])
        polled, hooked = Bucket(cluster, first), Bucket(cluster, first)
        polled.command("poll", polled.name, "--interval", "1s")
        url = hooked.webhook().replace(cluster.nodes[first].endpoint, cluster.nodes[second].endpoint)
        polled.notify_queue()
        hooked.notify_queue()
        assert hooked.post(url, "minio-put") == 200
        names = [f"{number:02}" for number in range(40)]
        for name in names:
            (polled.folder / name).write_text(name)
        wait_until(lambda: polled.status()["objects"] == len(names))
        cluster.nodes[victim].kill()
        wait_until(lambda: hooked.post(url, "minio-delete") == 200)
        assert polled.events(len(names)) == [("ObjectCreated:Put", name) for name in names]
        assert hooked.events(2) == [("ObjectCreated:Put", RECORDED_KEY), ("ObjectRemoved:Delete", RECORDED_KEY)]
    finally:
        cluster.kill()
