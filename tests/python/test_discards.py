"""Each accepted message that a node discards is counted by resource and reason, and shown by `stator status`."""

import json
import subprocess
from functools import partial

import pytest

import cluster as clusters
from cluster import wait_until
from host_faults import set_clock
from iam import allow, policy, unique
from test_functions import ECHO
from test_queue_triggers import FAILING, Account, account  # noqa: F401
from web import connect


def discarded(cluster, kind, name, reason):
    return cluster.metric(f'stator_discarded_total{{kind="{kind}",resource="{name}",reason="{reason}"}}')


def publish_to_a_queue_without_a_policy(account, count):  # noqa: F811
    name = unique("topic")
    topic = account.sns.create_topic(Name=name)["TopicArn"]
    account.sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=account.queue()[1])
    for _ in range(count):
        account.sns.publish(TopicArn=topic, Message="m")
    return name


def put_events_for_a_deleted_queue(account, count):  # noqa: F811
    name, (queue, arn) = unique("rule"), account.queue()
    account.events.put_rule(Name=name, EventPattern=json.dumps({"source": [name]}))
    account.events.put_targets(Rule=name, Targets=[{"Id": "queue", "Arn": arn}])
    account.sqs.delete_queue(QueueUrl=account.url(queue))
    account.events.put_events(Entries=[{"Source": name, "DetailType": "order", "Detail": "{}"}] * count)
    return name


def invoke_a_failing_function(account, count):  # noqa: F811
    name = account.function(FAILING)
    account.functions.put_function_event_invoke_config(FunctionName=name, MaximumRetryAttempts=0)
    for _ in range(count):
        account.functions.invoke(FunctionName=name, InvocationType="Event")
    return name


def put_records_for_a_failing_function(account, count):  # noqa: F811
    name, kinesis = account.function(FAILING, actions=["kinesis:*"]), connect("kinesis", account.cluster)
    kinesis.create_stream(StreamName=name, ShardCount=1)
    kinesis.get_waiter("stream_exists").wait(StreamName=name, WaiterConfig={"Delay": 0.2, "MaxAttempts": 300})
    for _ in range(count):
        kinesis.put_record(StreamName=name, PartitionKey="k", Data=b"{}")
    stream = kinesis.describe_stream_summary(StreamName=name)["StreamDescriptionSummary"]["StreamARN"]
    settings = {"StartingPosition": "TRIM_HORIZON", "MaximumRetryAttempts": 0}
    account.functions.create_event_source_mapping(FunctionName=name, EventSourceArn=stream, **settings)
    return name


@pytest.mark.parametrize(
    ("send", "kind", "reason"),
    [
        (publish_to_a_queue_without_a_policy, "topic", "denied"),
        (put_events_for_a_deleted_queue, "rule", "no_target"),
        (invoke_a_failing_function, "function", "failed"),
        (put_records_for_a_failing_function, "function", "failed"),
    ],
    ids=["topic", "rule", "function", "mapping"],
)
def test_discards_are_counted_and_named_in_the_status(account, send, kind, reason):  # noqa: F811
    name, node = send(account, 3), account.cluster.nodes[0]
    wait_until(lambda: discarded(account.cluster, kind, name, reason) == 3, description="the discards")

    def is_in_status():
        status = subprocess.run([node.binary, "status", "--data", node.data], capture_output=True, text=True).stdout
        return f"{kind} {name} has discarded 3 of its messages ({reason})" in " ".join(status.split())

    wait_until(is_in_status, description="the notice in the status")


def disabled_mapping(account, has_read):  # noqa: F811
    """Returns the name of a new stream and function, and the id of their mapping."""
    name, kinesis = account.function(ECHO, actions=["kinesis:*"]), connect("kinesis", account.cluster)
    kinesis.create_stream(StreamName=name, ShardCount=1)
    stream = kinesis.describe_stream_summary(StreamName=name)["StreamDescriptionSummary"]["StreamARN"]
    source = {"FunctionName": name, "EventSourceArn": stream, "StartingPosition": "TRIM_HORIZON"}
    mapping = {"UUID": account.functions.create_event_source_mapping(**source)["UUID"]}
    if has_read:
        kinesis.put_record(StreamName=name, PartitionKey="k", Data=b"{}")
        wait_until(lambda: account.functions.get_event_source_mapping(**mapping)["LastProcessingResult"] == "OK")
    account.functions.update_event_source_mapping(**mapping, Enabled=False)
    return name, mapping


def test_deleting_a_stream_counts_only_for_a_mapping_with_unread_records(account):  # noqa: F811
    kinesis = connect("kinesis", account.cluster)
    (done, _), (behind, _), (unread, _) = [disabled_mapping(account, has_read) for has_read in (True, True, False)]
    for name in (behind, unread):
        kinesis.put_record(StreamName=name, PartitionKey="k", Data=b"{}")
    for name in (done, behind, unread):
        kinesis.delete_stream(StreamName=name)
    count = partial(discarded, account.cluster, "function", reason="deleted")
    wait_until(lambda: count(behind) == count(unread) == 1, description="the discards")
    assert count(done) == 0


@pytest.mark.parametrize("hours", [24, 168])
def test_mapping_that_never_read_counts_the_records_that_expired(tmp_path, hours):
    cluster = clusters.start(clusters.one_durable_node(tmp_path))
    try:
        (name, mapping), node = disabled_mapping(Account(cluster), has_read=False), cluster.nodes[0]
        kinesis = connect("kinesis", cluster)
        kinesis.increase_stream_retention_period(StreamName=name, RetentionPeriodHours=hours)
        kinesis.put_record(StreamName=name, PartitionKey="k", Data=b"{}")
        node.stop()
        set_clock(node, "+2d")
        node.start().wait_ready()
        kinesis.put_record(StreamName=name, PartitionKey="k", Data=b"{}")
        Account(cluster).functions.update_event_source_mapping(**mapping, Enabled=hours == 24)
        kinesis.decrease_stream_retention_period(StreamName=name, RetentionPeriodHours=24)
        wait_until(lambda: discarded(cluster, "function", name, "expired") == 1, description="the discard")
    finally:
        cluster.kill()


def test_dead_letters_of_two_fifo_topics_with_one_deduplication_id_both_arrive(account):  # noqa: F811
    def queue(*statements):
        attributes = {"FifoQueue": "true"} | ({"Policy": policy(*statements)} if statements else {})
        url = account.sqs.create_queue(QueueName=unique("queue") + ".fifo", Attributes=attributes)["QueueUrl"]
        return url, account.sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]["QueueArn"]

    dead, dead_arn = queue(allow("sqs:SendMessage") | {"Principal": {"Service": "sns.amazonaws.com"}})
    redrive = {"RedrivePolicy": json.dumps({"deadLetterTargetArn": dead_arn})}
    for _ in range(2):
        topic = account.sns.create_topic(Name=unique("topic") + ".fifo", Attributes={"FifoTopic": "true"})["TopicArn"]
        account.sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=queue()[1], Attributes=redrive)
        account.sns.publish(TopicArn=topic, Message=topic, MessageGroupId="g", MessageDeduplicationId="order-7")
    read = partial(account.sqs.get_queue_attributes, QueueUrl=dead, AttributeNames=["All"])
    wait_until(lambda: read()["Attributes"]["ApproximateNumberOfMessages"] == "2", description="both dead letters")


def test_discard_degrades_the_health_and_survives_a_restart_but_a_damaged_file_stops_no_node(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        name, node = publish_to_a_queue_without_a_policy(Account(cluster), 3), cluster.nodes[0]
        wait_until(lambda: discarded(cluster, "topic", name, "denied") == 3, description="the discards")
        node.stop()
        status = wait_until(node.start().wait_ready().status, description="the status")
        assert f"topic {name} has discarded 3 of its messages (denied)" in "".join(status["notices"])
        assert status["health"] == "degraded" and f"topic {name} is discarding" in "".join(status["warnings"])
        node.stop()
        (node.data / "discards").write_bytes(bytes(range(256)))
        node.start().wait_ready()
        wait_until(lambda: (node.status() or {}).get("health") == "healthy", description="a healthy node")
    finally:
        cluster.kill()
