"""The Events pages of Kinesis streams, Firehose streams and buckets, and their links from tables and functions."""

import json
import os
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

from playwright.sync_api import expect

import cluster as clusters
from browser import MARKUP
from iam import allow, create_role, create_user, trust_policy
from tables import create_table
from test_events import AGE, confirm, create_queue, expect_backlog, node, submit, value  # noqa: F401
from test_functions import lambda_client
from test_lambda import create_function, rows

SHARDS = [f"shardId-{index:012}" for index in range(3)]


def create_stream(node, name):
    """Creates a Kinesis stream with one shard, and returns its ARN."""
    node.kinesis.create_stream(StreamName=name, ShardCount=1)
    return f"arn:aws:kinesis:{node.cluster.region}:000000000000:stream/{name}"


def create_delivery_stream(node, name, source=None, interval_s=0):
    """Creates a Firehose stream that writes to a new bucket of the same name, and returns its ARN."""
    (node.buckets / name).mkdir()
    trust = trust_policy(Service="firehose.amazonaws.com")
    role = create_role(node.cluster, allow(["s3:*", "kinesis:*"]), trust=trust)
    buffer = {"SizeInMBs": 1, "IntervalInSeconds": interval_s}
    destination = {"BucketARN": f"arn:aws:s3:::{name}", "Prefix": "raw/", "RoleARN": role, "BufferingHints": buffer}
    request = {"DeliveryStreamName": name, "ExtendedS3DestinationConfiguration": destination}
    if source:
        request["DeliveryStreamType"] = "KinesisStreamAsSource"
        request["KinesisStreamSourceConfiguration"] = {"KinesisStreamARN": source, "RoleARN": role}
    return node.firehose.create_delivery_stream(**request)["DeliveryStreamARN"]


def column(page, label, number):
    return rows(page, label).locator(f"td:nth-child({number})")


def test_stream_is_created_written_resharded_and_deleted_with_its_consumer(console, node):
    page = console.connect(node.cluster, "/events/kinesis")
    console.click("Create stream")
    page.get_by_label("Name", exact=True).fill("clicks")
    submit(console, "Create stream")
    console.click("Put record")
    page.get_by_label("Data").fill(MARKUP + "é")
    page.get_by_label("Partition key").fill("ada")
    submit(console, "Put")
    node.kinesis.put_record(StreamName="clicks", PartitionKey="bob", Data=b"\xff\x00")

    console.click("Reshard")
    page.get_by_label("Open shards").fill("2")
    submit(console, "Reshard")
    expect(rows(page, "Shards")).to_have_text(
        [
            f"{SHARDS[1]}Open0% to 50%0{SHARDS[0]}",
            f"{SHARDS[2]}Open50% to 100%{2**127}{SHARDS[0]}",
            f"{SHARDS[0]}Closed0% to 100%0None",
        ]
    )
    for hours, text in [("72", "3 d"), ("48", "2 d")]:
        console.click("Change retention")
        page.get_by_label("Retention (hours)").fill(hours)
        submit(console, "Change retention")
        expect(value(page, "Retention")).to_have_text(text)

    expect(page.get_by_label("Shard", exact=True)).to_have_value(SHARDS[0])
    console.click("Peek")
    expect(column(page, "Records", 3)).to_have_text([MARKUP + "é", "Binary"])
    summary = rf"oldest record is \d+ (s|min).* old.*continues in {SHARDS[1]} and {SHARDS[2]}"
    expect(page.get_by_text(re.compile(summary))).to_be_visible()
    console.check("kinesis-stream")
    rows(page, "Records").last.get_by_role("button").click()
    expect(page.get_by_role("region", name="Data in Base64")).to_have_text("/wA=")
    console.click("Close")

    arn = node.kinesis.describe_stream_summary(StreamName="clicks")["StreamDescriptionSummary"]["StreamARN"]
    node.kinesis.register_stream_consumer(StreamARN=arn, ConsumerName="audit")
    console.click("Kinesis")
    cells = rows(page, "Kinesis streams").filter(has_text="clicks").locator("td")
    expect(cells).to_have_text(["clicks", "Active", "Provisioned", "2", "1", "2 d"])
    console.check("kinesis-streams")
    console.click("clicks")
    expect(value(page, "Registered consumers")).to_have_text("audit")
    console.click("Delete")
    expect(page.get_by_role("dialog")).to_contain_text("with its 1 registered consumer")
    confirm(console, "clicks", "Delete stream")
    page.go_back()
    expect(page.get_by_text("This Kinesis stream does not exist")).to_be_visible()


def test_peek_pages_from_the_oldest_record_starts_at_a_time_and_waits_for_new_records(console, node):
    create_stream(node, "readings")
    numbers = [str(number) for number in range(22)]
    node.kinesis.put_records(StreamName="readings", Records=[{"PartitionKey": "a", "Data": one} for one in numbers])
    page = console.connect(node.cluster, "/events/kinesis/readings")
    data = column(page, "Records", 3)
    for button, expected in [("Peek", numbers[:20]), ("Next", numbers[20:]), ("Previous", numbers[:20])]:
        console.click(button)
        expect(data).to_have_text(expected)

    page.get_by_label("Start at").select_option("A time")
    for time, count in [("2099-01-01T00:00", 0), ("2020-01-01T00:00", 20)]:
        page.get_by_label("Time", exact=True).fill(time)
        console.click("Peek")
        expect(page.get_by_text(f"Read {count} records")).to_be_visible()

    page.get_by_label("Start at").select_option("LATEST")
    console.click("Peek")
    expect(page.get_by_text(re.compile("Read 0 records.*Waiting for more"))).to_be_visible()
    node.kinesis.put_record(StreamName="readings", PartitionKey="a", Data="first")
    expect(data).to_have_text(["first"])

    # The iterator expires, as it does while the tab is hidden.
    expired = []

    def expire_once(route):
        if expired or route.request.headers.get("x-amz-target") != "Kinesis_20131202.GetRecords":
            return route.continue_()
        expired.append(node.kinesis.put_record(StreamName="readings", PartitionKey="a", Data="second"))
        route.fulfill(status=400, json={"__type": "ExpiredIteratorException"})

    page.route(console.url + "/", expire_once)
    expect(data).to_have_text(["first", "second"])
    page.unroute_all(behavior="wait")


def test_stream_and_its_table_function_and_firehose_stream_link_to_each_other(console, node):
    tables, functions, arn = node.cluster.client(), lambda_client(node.cluster), create_stream(node, "changes")
    for table, stream in [("orders", arn), ("carts", create_stream(node, "changes-2"))]:
        create_table(tables, table)
        tables.enable_kinesis_streaming_destination(TableName=table, StreamArn=stream)
    create_delivery_stream(node, "history", source=arn)
    consumer = node.kinesis.register_stream_consumer(StreamARN=arn, ConsumerName="fast")["Consumer"]["ConsumerARN"]
    create_function(functions, "totals", Role=create_role(node.cluster, allow("kinesis:*")))
    functions.create_event_source_mapping(FunctionName="totals", EventSourceArn=consumer, StartingPosition="LATEST")
    page = console.connect(node.cluster, "/tables/orders/stream")
    expect(value(page, "Status")).to_have_text("Active")
    console.check("kinesis-destination")
    console.click("changes")
    expected = {"Tables": "orders", "Functions": "totals", "Firehose streams": "history"}
    for name, text in expected.items():
        expect(value(page, name)).to_have_text(text)

    console.click("totals")
    expect(rows(page, "Triggers")).to_contain_text("changes (Kinesis stream)EnabledUp to date")
    console.click("Disable")
    expect(page.get_by_role("dialog")).to_contain_text("Records in changes will not call totals")
    submit(console, "Disable")
    console.click("changes")
    expect(value(page, "Functions")).to_have_text("totals Disabled")
    console.click("history")
    expect(value(page, "Source")).to_have_text("changes (Kinesis stream)")
    expect(page.get_by_role("button", name="Put record")).to_have_count(0)

    # With more than 20 tables, the search waits for a click.
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: create_table(tables, f"other-{number}"), range(19)))
    console.click("changes")
    console.click("Search all 21")
    expect(value(page, "Tables")).to_have_text("orders")

    node.kinesis.delete_stream(StreamName="changes-2")
    console.go("/tables/carts/stream")
    expect(page.get_by_text("the destination was disabled, because the stream was deleted")).to_be_visible()


def test_stream_page_shows_denials_instead_of_empty_connections(console, node):
    create_stream(node, "private")
    user = create_user(node.cluster, allow(["kinesis:DescribeStreamSummary", "kinesis:ListShards"]))
    page = console.connect(node.cluster, "/events/kinesis/private", key=(user.access_key, user.secret_key))
    console.click("Peek")
    for action in ("kinesis:GetShardIterator", "dynamodb:ListTables"):
        expect(page.get_by_role("alert").filter(has_text=action)).to_contain_text("Explain this denial")
    for name in ("Tables", "Functions", "Firehose streams"):
        expect(value(page, name)).to_have_text("Access denied")
    expect(rows(page, "Shards")).to_have_count(1)


def test_firehose_stream_is_linked_from_a_rule_and_writes_a_record_to_its_bucket(console, node):
    arn = create_delivery_stream(node, "lake")
    role = create_role(node.cluster, allow("firehose:*"), trust=trust_policy(Service="events.amazonaws.com"))
    node.events.put_rule(Name="keep", EventPattern=json.dumps({"source": ["shop"]}))
    node.events.put_targets(Rule="keep", Targets=[{"Id": "lake", "Arn": arn, "RoleArn": role}])
    page = console.connect(node.cluster, "/events/rules")
    console.click("lake")
    expect(value(page, "Prefix")).to_have_text("raw/")
    console.check("firehose-stream")
    console.click("Put record")
    page.get_by_label("Data").fill("café")
    submit(console, "Put")

    def objects():
        return [path.read_bytes() for path in (node.buckets / "lake/raw").rglob("lake-*")]

    clusters.wait_until(lambda: "café".encode() in objects(), description="the object")
    expect(value(page, "Lag")).to_have_text("–")
    console.click("Firehose")
    cells = rows(page, "Firehose streams").filter(has_text="lake").locator("td")
    expect(cells).to_have_text(["lake", "Active", "Direct put", "s3://lake/raw/", "1 MB or 0 s"])
    console.check("firehose-streams")


def test_firehose_stream_with_a_buffered_record_shows_its_lag(console, node):
    source = create_stream(node, "visits")
    # The Firehose stream starts after this record, so the record causes no lag.
    node.kinesis.put_record(StreamName="visits", PartitionKey="a", Data=b"old")
    create_delivery_stream(node, "buffered", source, interval_s=900)
    user = create_user(node.cluster, allow("firehose:DescribeDeliveryStream"))
    page = console.connect(node.cluster, "/events/firehose/buffered", key=(user.access_key, user.secret_key))
    expect(value(page, "Lag")).to_have_text("–")
    node.kinesis.put_record(StreamName="visits", PartitionKey="a", Data=b"new")
    expect(value(page, "Lag")).to_have_text(AGE)


def add_backlog(route):
    """Gives each listed bucket a backlog, because a healthy node delivers the events at once."""
    response = route.fetch()
    backlog = {"undelivered": 7, "oldest_age_seconds": 90}
    # Replace only existing fields, so that the test fails if the node omits one.
    buckets = [{key: backlog.get(key, old) for key, old in bucket.items()} for bucket in response.json()]
    route.fulfill(response=response, json=buckets)


def test_bucket_shows_its_source_its_rules_its_backlog_and_a_failed_listing(console, node):
    page = console.connect(node.cluster, "/events/buckets")
    expect(page.get_by_text("No buckets with events yet")).to_be_visible()
    sender = allow("sqs:SendMessage") | {"Principal": {"Service": "s3.amazonaws.com"}}
    queue = create_queue(node, "thumbnails", Policy=json.dumps({"Statement": [sender]}))
    keys = {"Key": {"FilterRules": [{"Name": "prefix", "Value": "new/"}, {"Name": "suffix", "Value": ".png"}]}}
    rule = {"Id": MARKUP, "QueueArn": queue, "Events": ["s3:ObjectCreated:*"], "Filter": keys}
    configuration = {"QueueConfigurations": [rule], "EventBridgeConfiguration": {}}
    for name in ("photos", "videos"):
        (node.buckets / name).mkdir()
        node.s3.put_bucket_notification_configuration(Bucket=name, NotificationConfiguration=configuration)
    first = node.cluster.nodes[0]
    key = {"AWS_ACCESS_KEY_ID": node.cluster.access_key, "AWS_SECRET_ACCESS_KEY": node.cluster.secret_key}
    for arguments in (["poll", "photos", "--interval", "1s"], ["webhook", "videos"]):
        command = [first.binary, "buckets", *arguments, "--endpoint", first.endpoint]
        subprocess.run(command, env=os.environ | key, check=True)
    console.click("Refresh")
    expect(column(page, "Buckets", 3)).to_have_text(["Polling every 1 s", "Webhook"])
    console.check("buckets")

    console.click("photos")
    expected = [f"thumbnails (queue)s3:ObjectCreated:*new/*.png{MARKUP}", "default (bus)AllAll–"]
    expect(rows(page, "Rules")).to_have_text(expected)
    expect_backlog(page, "0", "–")
    (node.buckets / "photos").rmdir()
    expect(page.get_by_role("alert")).to_contain_text("The last listing failed")
    console.check("bucket")
    console.go("/events/buckets/other")
    expect(page.get_by_text("This bucket has no event settings")).to_be_visible()

    page.route(re.compile(r"\?stator-events"), add_backlog)
    console.go("/events/buckets/videos")
    expect_backlog(page, "7", "1 min 30 s")
    console.click("Bucket events")
    expect(column(page, "Buckets", 6)).to_have_text(["1 min 30 s"] * 2)
