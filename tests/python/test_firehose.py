"""Amazon Data Firehose through boto3, with folders as buckets."""

import gzip
import json
import re

import boto3
import pytest
from botocore.exceptions import ClientError

import cluster as clusters
import iam
from cluster import wait_until
from conftest import create_table
from doc_runner import Reader
from host_faults import set_clock
from test_audit import HIDDEN, assert_audited_without_payload
from test_backup_commands import KEY, started, stator
from test_backups import recover
from test_cluster_backup import wait_for_snapshot

ACCOUNT = "000000000000"
ANY_ROLE = f"arn:aws:iam::{ACCOUNT}:role/any"
LINES = {"Enabled": True, "Processors": [{"Type": "AppendDelimiterToRecord", "Parameters": []}]}
READS = ["kinesis:DescribeStream", "kinesis:GetShardIterator", "kinesis:GetRecords"]
# The trust policy of AWS's guide.
TRUST = iam.policy(
    {
        "Effect": "Allow",
        "Principal": {"Service": "firehose.amazonaws.com"},
        "Action": "sts:AssumeRole",
        "Condition": {"StringEquals": {"sts:ExternalId": ACCOUNT}},
    }
)


def connect(cluster, service="firehose", node=0):
    return boto3.client(service, **cluster._settings(node, 5, 30, {}))


def fails(code, match=""):
    return pytest.raises(ClientError, match=rf"\({code}\).*{match}")


def with_buckets(new_cluster, folder):
    cluster = clusters.start(new_cluster(folder, "--buckets", str(folder / "buckets")))
    cluster.buckets = folder / "buckets"
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def dev(tmp_path_factory):
    yield from with_buckets(clusters.one_node, tmp_path_factory.mktemp("firehose"))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    yield from with_buckets(clusters.three_nodes, tmp_path_factory.mktemp("firehose"))


class Bucket:
    """A new bucket, whose name also serves for a Firehose stream."""

    def __init__(self, cluster):
        self.name = iam.unique("lake")
        self.folder, self.arn = cluster.buckets / self.name, f"arn:aws:s3:::{self.name}"
        self.stream = {"DeliveryStreamName": self.name}
        self.folder.mkdir()

    def settings(self, role=ANY_ROLE, source=None, **more):
        """Returns the arguments of CreateDeliveryStream."""
        destination = {"RoleARN": role, "BucketARN": self.arn, "ProcessingConfiguration": LINES}
        destination["BufferingHints"] = {"SizeInMBs": 1, "IntervalInSeconds": 0}
        settings = self.stream | {"ExtendedS3DestinationConfiguration": destination | more}
        if source:
            settings["DeliveryStreamType"] = "KinesisStreamAsSource"
            settings["KinesisStreamSourceConfiguration"] = {"KinesisStreamARN": source, "RoleARN": role}
        return settings

    def update(self, version, **destination):
        ids = {"CurrentDeliveryStreamVersionId": str(version), "DestinationId": "destinationId-000000000001"}
        return self.stream | ids | {"ExtendedS3DestinationUpdate": destination}

    def keys(self):
        return [str(path.relative_to(self.folder)) for path in self.folder.rglob(f"{self.name}-*")]

    def lines(self):
        paths = [self.folder / key for key in self.keys()]
        bodies = [gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes() for path in paths]
        return sorted(line for body in bodies for line in body.decode().splitlines())

    def wait_for(self, count):
        wait_until(lambda: len(self.lines()) >= count, description=f"{count} lines in the bucket")
        return self.lines()


def test_commands_in_the_guide_work(tmp_path):
    reader = Reader(tmp_path)
    try:
        reader.follow("docs/services/firehose.md")
    finally:
        reader.leave()


def test_stream_is_described_listed_tagged_updated_and_deleted(dev):
    firehose, bucket, other = connect(dev), Bucket(dev), Bucket(dev)
    arn = firehose.create_delivery_stream(**bucket.settings(Prefix="a/"), Tags=[{"Key": "a"}])["DeliveryStreamARN"]
    assert arn == f"arn:aws:firehose:{dev.region}:{ACCOUNT}:deliverystream/{bucket.name}"
    plain = {"RoleARN": ANY_ROLE, "BucketARN": other.arn}
    firehose.create_delivery_stream(**other.stream, S3DestinationConfiguration=plain)
    with fails("ResourceInUseException"):
        firehose.create_delivery_stream(**bucket.settings())
    first, *rest = firehose.list_delivery_streams(Limit=100)["DeliveryStreamNames"]
    assert firehose.list_delivery_streams(Limit=1)["HasMoreDeliveryStreams"]
    assert firehose.list_delivery_streams(ExclusiveStartDeliveryStreamName=first)["DeliveryStreamNames"] == rest

    firehose.tag_delivery_stream(**bucket.stream, Tags=[{"Key": "b", "Value": "5%"}, {"Key": "c", "Value": "d"}])
    firehose.untag_delivery_stream(**bucket.stream, TagKeys=["c"])
    tags = firehose.list_tags_for_delivery_stream(**bucket.stream)["Tags"]
    assert tags == [{"Key": "a", "Value": ""}, {"Key": "b", "Value": "5%"}]

    firehose.update_destination(**bucket.update(1, CompressionFormat="GZIP"))
    with fails("ConcurrentModificationException"):
        firehose.update_destination(**bucket.update(1, Prefix="b/"))
    described = firehose.describe_delivery_stream(**bucket.stream)["DeliveryStreamDescription"]
    assert (described["DeliveryStreamStatus"], described["VersionId"]) == ("ACTIVE", "2")
    expected = bucket.settings(Prefix="a/", CompressionFormat="GZIP")["ExtendedS3DestinationConfiguration"]
    assert described["Destinations"][0]["ExtendedS3DestinationDescription"].items() >= expected.items()

    assert firehose.put_record(**bucket.stream, Record={"Data": b"one"})["RecordId"]
    assert bucket.wait_for(1) == ["one"]
    (key,) = bucket.keys()
    assert re.fullmatch(rf"a/(\d+)/(\d\d)/(\d\d)/(\d\d)/{bucket.name}-2-\1-\2-\3-\4-\d\d-\d\d-[-0-9a-f]{{36}}\.gz", key)
    firehose.delete_delivery_stream(**bucket.stream)
    with fails("ResourceNotFoundException"):
        firehose.put_record(**bucket.stream, Record={"Data": b"two"})


def test_unsupported_settings_and_missing_resources_are_refused_by_name(dev):
    firehose, bucket = connect(dev), Bucket(dev)
    plain = {"RoleARN": ANY_ROLE, "BucketARN": bucket.arn}
    webhook = {"EndpointConfiguration": {"Url": "https://a"}, "S3Configuration": plain}
    for settings, name in [
        (bucket.stream | {"HttpEndpointDestinationConfiguration": webhook}, "HttpEndpointDestinationConfiguration"),
        (bucket.settings() | {"DeliveryStreamType": "MSKAsSource"}, "MSKAsSource"),
        (bucket.settings(ProcessingConfiguration={"Enabled": True, "Processors": [{"Type": "Lambda"}]}), "Lambda"),
        (bucket.settings(BucketARN="arn:aws:s3:::missing"), "missing does not exist"),
        (bucket.settings(source=f"arn:aws:kinesis:{dev.region}:{ACCOUNT}:stream/none"), "none does not exist"),
    ]:
        with pytest.raises(ClientError, match=name):
            firehose.create_delivery_stream(**settings)
    with pytest.raises(ClientError, match="StartDeliveryStreamEncryption of Firehose is not supported"):
        firehose.start_delivery_stream_encryption(**bucket.stream)


def test_largest_batch_is_delivered_and_a_larger_one_is_refused(dev):
    firehose, bucket = connect(dev), Bucket(dev)
    firehose.create_delivery_stream(**bucket.settings())
    lines = [f"{number:08388}" for number in range(500)]
    reply = firehose.put_record_batch(**bucket.stream, Records=[{"Data": line} for line in lines])
    assert (reply["FailedPutCount"], len({entry["RecordId"] for entry in reply["RequestResponses"]})) == (0, 500)
    assert bucket.wait_for(500) == lines
    assert max((bucket.folder / key).stat().st_size for key in bucket.keys()) <= 1 << 20
    with fails("InvalidArgumentException", "4 MB"):
        firehose.put_record_batch(**bucket.stream, Records=[{"Data": bytes(1_000_000)}] * 5)
    with fails("ValidationException"):
        firehose.put_record(**bucket.stream, Record={"Data": bytes(1_024_001)})


def test_rule_and_schedule_put_records_with_their_role(nodes):
    bucket, events = Bucket(nodes), connect(nodes, "events", -1)
    role = iam.create_role(nodes, iam.allow("s3:PutObject"), trust=TRUST)
    arn = connect(nodes).create_delivery_stream(**bucket.settings(role))["DeliveryStreamARN"]
    trust = iam.trust_policy(Service=["events.amazonaws.com", "scheduler.amazonaws.com"])
    target = {"Arn": arn, "RoleArn": iam.create_role(nodes, iam.allow("firehose:PutRecord", arn), trust=trust)}
    events.put_rule(Name=bucket.name, EventPattern=json.dumps({"source": [bucket.name]}))
    with pytest.raises(ClientError, match="RoleArn"):
        events.put_targets(Rule=bucket.name, Targets=[{"Id": "a", "Arn": arn}])
    events.put_targets(Rule=bucket.name, Targets=[target | {"Id": "a", "InputPath": "$.detail"}])
    events.put_events(Entries=[{"Source": bucket.name, "DetailType": "t", "Detail": "{}"}])
    timing = {"ScheduleExpression": "at(2020-01-01T00:00:00)", "FlexibleTimeWindow": {"Mode": "OFF"}}
    connect(nodes, "scheduler").create_schedule(Name=bucket.name, Target=target | {"Input": "tick"}, **timing)
    assert bucket.wait_for(2) == ["tick", "{}"]


def test_caller_needs_the_actions_and_may_pass_only_a_role_that_can_write(nodes):
    bucket = Bucket(nodes)
    writes = iam.allow("s3:PutObject", f"{bucket.arn}/allowed/*")
    role, untrusting = iam.create_role(nodes, writes, trust=TRUST), iam.create_role(nodes, writes)
    with fails("InvalidArgumentException", "unable to assume role"):
        connect(nodes).create_delivery_stream(**bucket.settings(untrusting, Prefix="allowed/"))
    with fails("InvalidArgumentException", "not authorized to perform: s3:PutObject"):
        connect(nodes).create_delivery_stream(**bucket.settings(role))
    puts = iam.allow("firehose:PutRecord", StringEquals={"aws:ResourceTag/open": "yes"})
    user = iam.create_user(nodes, iam.allow(["firehose:Create*", "firehose:Update*"]), puts).client("firehose")
    with iam.denied("iam:PassRole"):
        user.create_delivery_stream(**bucket.settings(role, Prefix="allowed/"))
    connect(nodes).create_delivery_stream(**bucket.settings(role, Prefix="allowed/"))
    with iam.denied("iam:PassRole"):
        user.update_destination(**bucket.update(1, Prefix="allowed/other/"))
    with iam.denied("firehose:PutRecord"):
        user.put_record(**bucket.stream, Record={"Data": b"denied"})
    connect(nodes).tag_delivery_stream(**bucket.stream, Tags=[{"Key": "open", "Value": "yes"}])
    user.put_record(**bucket.stream, Record={"Data": b"allowed"})
    assert bucket.wait_for(1) == ["allowed"]


def test_create_delivery_stream_and_denied_puts_are_audited_without_the_records(nodes):
    bucket, user = Bucket(nodes), iam.create_user(nodes).client("firehose")
    role = iam.create_role(nodes, iam.allow("s3:PutObject"), trust=TRUST)
    connect(nodes).create_delivery_stream(**bucket.settings(role))
    with iam.denied("firehose:PutRecord"):
        user.put_record(**bucket.stream, Record={"Data": HIDDEN})
    with iam.denied("firehose:PutRecordBatch"):
        user.put_record_batch(**bucket.stream, Records=[{"Data": HIDDEN}])
    node = nodes.nodes[0]
    assert_audited_without_payload(node, "firehose", "CreateDeliveryStream", {"deliveryStreamName": bucket.name})
    for operation in ("PutRecord", "PutRecordBatch"):
        assert_audited_without_payload(node, "firehose", operation, {}, readOnly=False)


def test_kinesis_source_starts_at_its_end_and_waits_while_its_policy_denies_the_role(nodes):
    firehose, kinesis, bucket = connect(nodes, node=-1), connect(nodes, "kinesis"), Bucket(nodes)
    kinesis.create_stream(StreamName=bucket.name, ShardCount=2)
    source = f"arn:aws:kinesis:{nodes.region}:{ACCOUNT}:stream/{bucket.name}"
    kinesis.put_record(StreamARN=source, PartitionKey="a", Data=b"too early")
    writer = iam.create_role(nodes, iam.allow("s3:PutObject"), trust=TRUST)
    with fails("InvalidArgumentException", "kinesis:DescribeStream"):
        firehose.create_delivery_stream(**bucket.settings(writer, source))
    role = iam.create_role(nodes, iam.allow("s3:PutObject"), iam.allow(READS, source), trust=TRUST)
    firehose.create_delivery_stream(**bucket.settings(role, source))
    with fails("InvalidArgumentException", "KinesisStreamAsSource"):
        firehose.put_record(**bucket.stream, Record={"Data": b"direct"})

    denial = iam.deny("kinesis:GetRecords", source) | {"Principal": {"AWS": role}}
    kinesis.put_resource_policy(ResourceARN=source, Policy=iam.policy(denial))
    kinesis.put_records(StreamARN=source, Records=[{"PartitionKey": key, "Data": key} for key in "abcd"])
    wait_until(lambda: nodes.metric(f'stator_firehose_failing{{name="{bucket.name}"}}'), description="the denial")
    assert bucket.lines() == []

    def failure():
        return firehose.describe_delivery_stream(**bucket.stream)["DeliveryStreamDescription"].get("FailureDescription")

    wait_until(lambda: "kinesis:GetRecords" in str(failure()), description="the description of the denial")
    kinesis.delete_resource_policy(ResourceARN=source)
    assert bucket.wait_for(4) == list("abcd")
    wait_until(lambda: not failure(), description="the end of the failure")


def test_caller_cannot_redirect_a_kinesis_source_that_it_is_denied_or_whose_role_it_may_not_pass(nodes):
    bucket = Bucket(nodes)
    connect(nodes, "kinesis").create_stream(StreamName=bucket.name, ShardCount=1)
    source = f"arn:aws:kinesis:{nodes.region}:{ACCOUNT}:stream/{bucket.name}"
    role = iam.create_role(nodes, iam.allow(["s3:PutObject", *READS]), trust=TRUST)
    denied = iam.create_user(nodes, iam.allow(["firehose:*", "iam:PassRole"]), iam.deny("kinesis:GetRecords", source))
    with iam.denied("kinesis:GetRecords"):
        denied.client("firehose").create_delivery_stream(**bucket.settings(role, source))
    connect(nodes).create_delivery_stream(**bucket.settings(role, source))
    with iam.denied("kinesis:GetRecords"):
        denied.client("firehose").update_destination(**bucket.update(1, Prefix="mine/"))
    own_role = iam.create_role(nodes, iam.allow("s3:PutObject"), trust=TRUST)
    user = iam.create_user(nodes, iam.allow("firehose:*"), iam.allow("iam:PassRole", own_role))
    with iam.denied("iam:PassRole"):
        user.client("firehose").update_destination(**bucket.update(1, RoleARN=own_role))


@pytest.mark.slow
def test_each_record_is_in_one_object_when_its_node_is_killed_during_an_outage_of_the_bucket(nodes):
    bucket = Bucket(nodes)
    role = iam.create_role(nodes, iam.allow("s3:PutObject"), trust=TRUST)
    connect(nodes).create_delivery_stream(**bucket.settings(role))
    bucket.folder.rmdir()
    connect(nodes).put_record_batch(**bucket.stream, Records=[{"Data": letter} for letter in "abc"])
    failing = f'stator_firehose_failing{{name="{bucket.name}"}} 1'
    victims = []
    wait_until(lambda: victims.extend(node for node in nodes.nodes if failing in node.metrics()) or victims)
    victims[0].kill()
    try:
        connect(nodes, node=nodes.nodes.index(victims[0]) - 1).put_record(**bucket.stream, Record={"Data": b"d"})
        bucket.folder.mkdir()
        assert bucket.wait_for(4) == list("abcd")
    finally:
        victims[0].start().wait_ready()


@pytest.mark.slow
def test_restored_stream_is_paused_and_delivers_after_the_update_that_the_restore_prints(tmp_path):
    buckets, archive = ("--buckets", tmp_path / "buckets"), tmp_path / "archive"
    old = started(tmp_path / "old", "--archive", archive, *buckets, keys=KEY)
    try:
        old.buckets = tmp_path / "buckets"
        bucket, role = Bucket(old), iam.create_role(old, iam.allow(["s3:*", *READS]), trust=TRUST, name="worker")
        source = {"StreamARN": f"arn:aws:kinesis:{old.region}:{ACCOUNT}:stream/source"}
        connect(old, "kinesis").create_stream(StreamName="source", ShardCount=1)
        connect(old, "kinesis").put_record(**source, PartitionKey="a", Data=b"too early")
        connect(old).create_delivery_stream(**bucket.settings(role, source["StreamARN"]))
        # A cluster without backups writes no snapshots.
        create_table(old.client(), "orders")
        recover(old.client(), "orders")
        wait_for_snapshot(old, archive)
    finally:
        old.kill()
    new = started(tmp_path / "new", *buckets, keys=KEY)
    try:
        output = stator(new.nodes[0], "archive", "restore-cluster", archive)
        assert "1 Firehose stream" in output and "--extended-s3-destination-update '{}'" in output
        connect(new, "kinesis").put_record(**source, PartitionKey="a", Data=b"restored")
        described = connect(new).describe_delivery_stream(**bucket.stream)["DeliveryStreamDescription"]
        assert "paused" in described["FailureDescription"]["Details"]
        connect(new).update_destination(**bucket.update(1))
        assert bucket.wait_for(1) == ["restored"]
    finally:
        new.kill()


@pytest.mark.slow
def test_task_fails_if_its_record_has_become_too_old_during_an_outage(tmp_path):
    flags = ["--buckets", str(tmp_path / "buckets"), "--workflow-retention", "1h", "--messages-quota", "4MiB"]
    cluster = clusters.start(clusters.one_durable_node(tmp_path, *flags))
    try:
        (node,), cluster.buckets = cluster.nodes, tmp_path / "buckets"
        cluster.buckets.mkdir(exist_ok=True)
        bucket, states = Bucket(cluster), connect(cluster, "stepfunctions")
        client = boto3.client("firehose", **cluster._settings(0, 1, 30, {}))
        client.create_delivery_stream(**bucket.settings(BufferingHints={"SizeInMBs": 64, "IntervalInSeconds": 900}))
        task = {"Type": "Task", "Resource": "arn:aws:states:::aws-sdk:firehose:putRecord", "End": True}
        task["Parameters"] = bucket.stream | {"Record": {"Data": "x" * 40_000}}
        definition = json.dumps({"StartAt": "Put", "States": {"Put": task}})
        machine = states.create_state_machine(name="m", roleArn=ANY_ROLE, definition=definition)["stateMachineArn"]
        with fails("ServiceUnavailableException"):
            while True:
                client.put_record(**bucket.stream, Record={"Data": b"." * 10_000})
        execution = {"executionArn": states.start_execution(stateMachineArn=machine)["executionArn"]}
        wait_until(lambda: "TaskStarted" in str(states.get_execution_history(**execution)), description="the task")
        node.kill()
        node.arguments[node.arguments.index("4MiB")] = "1GiB"
        set_clock(node, "+7h")
        node.start().wait_ready()
        wait_until(lambda: states.describe_execution(**execution)["status"] != "RUNNING", 120, "the execution's end")
        assert "too old" in states.describe_execution(**execution).get("cause", "")
    finally:
        cluster.kill()


def test_deleting_a_stream_or_its_source_counts_the_unwritten_records(dev):
    firehose, kinesis, direct, fed = connect(dev), connect(dev, "kinesis"), Bucket(dev), Bucket(dev)

    def discarded(bucket):
        return dev.metric(f'stator_discarded_total{{kind="firehose",resource="{bucket.name}",reason="deleted"}}')

    firehose.create_delivery_stream(**direct.settings(BufferingHints={"SizeInMBs": 1, "IntervalInSeconds": 900}))
    firehose.put_record_batch(**direct.stream, Records=[{"Data": b"lost"}] * 3)
    firehose.delete_delivery_stream(**direct.stream)
    assert discarded(direct) == 3

    kinesis.create_stream(StreamName=fed.name, ShardCount=1)
    source = kinesis.describe_stream_summary(StreamName=fed.name)["StreamDescriptionSummary"]["StreamARN"]
    firehose.create_delivery_stream(**fed.settings(source=source))
    kinesis.put_record(StreamName=fed.name, PartitionKey="k", Data=b"first")
    fed.wait_for(1)
    kinesis.put_record(StreamName=fed.name, PartitionKey="k", Data=b"second")
    kinesis.delete_stream(StreamName=fed.name)
    wait_until(lambda: discarded(fed) + len(fed.lines()) == 2, description="the record or its discard")
