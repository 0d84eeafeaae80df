"""The Events pages: queues, topics, rules and schedules, and the triggers from queues on a function's page."""

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import boto3
import pytest
from playwright.sync_api import expect

import cluster as clusters
from browser import MARKUP
from iam import allow, create_role, create_user, trust_policy
from test_functions import lambda_client
from test_lambda import create_function, rows

SERVICES = ("sqs", "sns", "events", "scheduler", "kinesis", "firehose", "s3")
AGE = re.compile(r"^\d+ (s|min)")
LISTS = {
    "Topics": "sns:ListTopics",
    "Rules": "events:ListRules",
    "Schedules": "scheduler:ListSchedules",
    "Kinesis": "kinesis:ListStreams",
    "Firehose": "firehose:ListDeliveryStreams",
    "Bucket events": "s3:ListAllMyBuckets",
}


def run_node(tmp_path_factory, *options):
    """Yields a node that checks signatures and permissions, and its clients."""
    folder = tmp_path_factory.mktemp("events")
    buckets = tmp_path_factory.mktemp("buckets")
    arguments = ["--webhook-hosts", "127.0.0.0/8", "--buckets", str(buckets), *options]
    cluster = clusters.start(clusters.started_nodes(folder, 1, *arguments))
    keys = {"aws_access_key_id": cluster.access_key, "aws_secret_access_key": cluster.secret_key}
    settings = {"endpoint_url": cluster.nodes[0].endpoint, "region_name": cluster.region, **keys}
    clients = {service: boto3.client(service, **settings) for service in SERVICES}
    yield SimpleNamespace(cluster=cluster, buckets=buckets, **clients)
    cluster.kill()


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """The node that the tests share. Each test uses its own names."""
    yield from run_node(tmp_path_factory)


@pytest.fixture
def small_node(tmp_path_factory):
    """A new node with a quota of 4 MiB for messages."""
    yield from run_node(tmp_path_factory, "--messages-quota", "4MiB")


@pytest.fixture
def webhook():
    """An HTTP endpoint that never confirms by itself and fails every notification. Returns `url` and `tokens`."""
    tokens = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            tokens.append(message.get("Token"))
            self.send_response(200 if message.get("Token") else 500)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        yield SimpleNamespace(url=f"http://127.0.0.1:{server.server_port}/hook", tokens=tokens)
        server.shutdown()


def create_queue(node, name, **attributes):
    """Returns the queue's ARN."""
    node.sqs.create_queue(QueueName=name, Attributes=attributes)
    return f"arn:aws:sqs:{node.cluster.region}:000000000000:{name}"


def receive(node, name, **more):
    return node.sqs.receive_message(QueueUrl=name, WaitTimeSeconds=20, AttributeNames=["All"], **more)["Messages"]


def value(page, name):
    return page.locator(f'main dt:text-is("{name}") + dd').first


def expect_backlog(page, depth, age):
    expect(value(page, "Waiting deliveries")).to_have_text(depth)
    expect(value(page, "Oldest message")).to_have_text(age)


def submit(console, button):
    """Submits the open dialog, and waits until its request has succeeded."""
    console.page.get_by_role("dialog").get_by_role("button", name=button, exact=True).click()
    expect(console.page.get_by_role("dialog")).to_have_count(0)


def confirm(console, name, button):
    console.page.get_by_label(f"Type {name} to confirm").fill(name)
    submit(console, button)


def test_queue_is_created_peeked_without_a_receive_redriven_purged_and_deleted(console, node):
    create_queue(node, "failed.fifo", FifoQueue="true")
    page = console.connect(node.cluster, "/events")
    console.click("Create queue")
    page.get_by_label("Name", exact=True).fill("jobs")
    page.get_by_label("FIFO").check()
    page.get_by_label("Dead-letter queue").fill("failed.fifo")
    page.get_by_label("Maximum receives").fill("1")
    submit(console, "Create queue")
    expect(value(page, "Dead-letter queue")).to_have_text("failed.fifo, after 1 receive")
    console.click("Send message")
    page.get_by_label("Body").fill(MARKUP)
    page.get_by_label("Message group ID").fill("pictures")
    submit(console, "Send")
    expect(value(page, "Visible")).to_have_text("1")
    console.click("Peek")
    console.click("View")
    expect(page.get_by_role("region", name="Body")).to_have_text(MARKUP)
    expect(page.get_by_role("dialog")).to_contain_text("pictures")
    console.click("Close")
    [message] = receive(node, "jobs.fifo", VisibilityTimeout=0)
    assert (message["Body"], message["Attributes"]["ApproximateReceiveCount"]) == (MARKUP, "1")

    assert "Messages" not in node.sqs.receive_message(QueueUrl="jobs.fifo")
    console.click("failed.fifo")
    expect(value(page, "Visible")).to_have_text("1")
    expect(page.get_by_text("This is the dead-letter queue of jobs.fifo")).to_be_visible()
    console.click("Peek")
    console.click("Start redrive")
    submit(console, "Start redrive")
    expect(rows(page, "Redrives")).to_contain_text(re.compile("Completed.*1 of 1"))
    expect(value(page, "Visible")).to_have_text("0")
    console.check("queue")

    console.click("jobs.fifo")
    expect(value(page, "Visible")).to_have_text("1")
    console.click("Purge")
    confirm(console, "jobs.fifo", "Purge")
    expect(value(page, "Visible")).to_have_text("0")
    console.click("Delete")
    confirm(console, "jobs.fifo", "Delete queue")
    expect(rows(page, "Queues").filter(has_text="failed.fifo")).to_be_visible()
    page.go_back()
    expect(page.get_by_text("This queue does not exist")).to_be_visible()


def test_long_list_of_queues_is_paged_and_reads_the_counts_of_one_page(console, node):
    names = [f"shard-{number:02}" for number in range(22)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: create_queue(node, name), names))
    for delay in (0, 0, 0, 900, 900, 900, 900):
        node.sqs.send_message(QueueUrl="shard-21", MessageBody="work", DelaySeconds=delay)
    receive(node, "shard-21", VisibilityTimeout=3_600)
    requests = []
    console.page.on("request", lambda request: requests.append(request))
    page = console.connect(node.cluster, "/events/queues?filter=shard-")
    expect(rows(page, "Queues").locator("td:nth-child(2)")).to_have_text(["0"] * 20)
    reads = [one for one in list(requests) if one.headers.get("x-amz-target") == "AmazonSQS.GetQueueAttributes"]
    assert {json.loads(one.post_data)["QueueUrl"] for one in reads} == set(names[:20])
    console.click("Next")
    cells = rows(page, "Queues").last.locator("td")
    expect(cells).to_have_text(["shard-21", "2", "1", "4", re.compile(r"\d+ (s|min)"), re.compile("B$")])
    console.check("queues")
    page.get_by_label("Name starts with").fill("shard-0")
    expect(rows(page, "Queues")).to_have_count(10)


def test_topic_delivers_to_a_new_subscription_and_shows_the_backlog_of_a_failing_one(console, node, webhook):
    sender = allow("sqs:SendMessage") | {"Principal": {"Service": "sns.amazonaws.com"}}
    create_queue(node, "review", Policy=json.dumps({"Statement": [sender]}))
    page = console.connect(node.cluster, "/events/topics")
    console.click("Create topic")
    page.get_by_label("Name", exact=True).fill("orders")
    submit(console, "Create topic")
    expect(page.get_by_text("This topic has no subscriptions")).to_be_visible()
    topic = node.sns.create_topic(Name="orders")["TopicArn"]
    retries = {"healthyRetryPolicy": {"numRetries": 3, "minDelayTarget": 900, "maxDelayTarget": 900}}
    attributes = {"DeliveryPolicy": json.dumps(retries)}
    node.sns.subscribe(TopicArn=topic, Protocol="http", Endpoint=webhook.url, Attributes=attributes)
    console.click("Subscribe")
    page.get_by_label("Queue name or ARN").fill("review")
    page.get_by_label("Raw message delivery").check()
    page.get_by_label("Filter policy").fill('{"amount": [250]}')
    page.get_by_label("Filter scope").select_option("Message body")
    submit(console, "Subscribe")
    queue, endpoint = (rows(page, "Subscriptions").filter(has_text=text) for text in ("review", webhook.url))
    expect(queue).to_contain_text("ConfirmedRawView filter")
    expect(endpoint).to_contain_text("Pending confirmation")
    clusters.wait_until(lambda: webhook.tokens, description="a token")
    node.sns.confirm_subscription(TopicArn=topic, Token=webhook.tokens[0])
    console.click("Refresh")

    body = json.dumps({"amount": 250, "note": MARKUP + " & é"}, ensure_ascii=False)
    console.click("Publish message")
    page.get_by_label("Body").fill(body)
    submit(console, "Publish")
    assert [message["Body"] for message in receive(node, "review")] == [body]
    clusters.wait_until(lambda: None in webhook.tokens, description="a failed notification")
    console.click("Peek")
    expect(rows(page, "Backlog").first).to_contain_text(body)
    expect_backlog(page, "1", AGE)
    console.check("topic")
    queue.get_by_role("button", name="Unsubscribe").click()
    submit(console, "Unsubscribe")
    expect(rows(page, "Subscriptions")).to_have_count(1)

    console.click("Topics")
    expect(rows(page, "Topics").locator("td")).to_contain_text(["orders", re.compile("^1$"), re.compile("^1$")])
    console.check("topics")
    console.click("orders")
    console.click("Delete")
    confirm(console, "orders", "Delete topic")
    expect(page.get_by_text("No topics yet")).to_be_visible()


def test_rules_show_their_targets_and_next_run_and_can_be_disabled(console, node):
    queue = create_queue(node, "reports")
    node.events.create_event_bus(Name="shop")
    node.events.put_rule(Name="new-year", ScheduleExpression="cron(0 8 1 1 ? 2099)")
    node.events.put_targets(Rule="new-year", Targets=[{"Id": "report", "Arn": queue}])
    node.events.put_rule(Name="marked", EventBusName="shop", EventPattern=json.dumps({"source": [MARKUP]}))
    target = {"Id": "report", "Arn": queue, "InputPath": "$.id"}
    node.events.put_targets(Rule="marked", EventBusName="shop", Targets=[target])
    page = console.connect(node.cluster, "/events/rules")
    # The browser's time zone is Europe/Berlin.
    expect(rows(page, "Rules")).to_contain_text("2099-01-01 09:00:00reports (queue)")
    console.check("rules")
    console.click("Disable")
    submit(console, "Disable")
    expect(rows(page, "Rules")).to_contain_text(re.compile("Disabled.*Nonereports"))
    console.click("Enable")
    submit(console, "Enable")
    expect(rows(page, "Rules")).to_contain_text("2099-01-01 09:00:00")

    page.get_by_label("Bus").select_option("shop")
    console.click("marked")
    expect(rows(page, "Targets")).to_contain_text("reports (queue)$.id")
    console.click("Disable")
    submit(console, "Disable")
    expect(page.get_by_text("Disabled", exact=True)).to_be_visible()
    assert node.events.describe_rule(Name="marked", EventBusName="shop")["State"] == "DISABLED"
    console.check("rule")


def test_bus_with_a_full_target_shows_its_depth_and_age(console, small_node):
    sender = allow("sqs:SendMessage") | {"Principal": {"Service": "events.amazonaws.com"}}
    queue = create_queue(small_node, "full", Policy=json.dumps({"Statement": [sender]}))
    events = small_node.events
    events.create_event_bus(Name="shop")
    events.put_rule(Name="all", EventBusName="shop", EventPattern=json.dumps({"source": ["shop"]}))
    events.put_targets(Rule="all", EventBusName="shop", Targets=[{"Id": name, "Arn": queue} for name in "abc"])
    # The queue takes its share of the quota, so the event's deliveries must wait.
    for _ in range(7):
        small_node.sqs.send_message(QueueUrl="full", MessageBody="x" * 250_000)
    detail = json.dumps({"note": "x" * 900_000})
    event = {"EventBusName": "shop", "Source": "shop", "DetailType": "order", "Detail": detail}
    assert events.put_events(Entries=[event])["FailedEntryCount"] == 0
    user = create_user(small_node.cluster, allow(["events:List*", "events:DescribeEventBus"]))
    page = console.connect(small_node.cluster, "/events/rules", key=(user.access_key, user.secret_key))
    expect_backlog(page, "0", "–")
    page.get_by_label("Bus").select_option("shop")
    # A delivery can pass if the node measures its usage while the event is being stored.
    expect_backlog(page, re.compile("^[1-3]$"), AGE)


def test_disabling_a_schedule_removes_its_next_run_and_keeps_its_other_settings(console, node):
    queue = create_queue(node, "reminders")
    role = create_role(node.cluster, trust=trust_policy(Service="scheduler.amazonaws.com"))
    name = {"Name": "reminder", "GroupName": "orders"}
    node.scheduler.create_schedule_group(Name="orders")
    node.scheduler.create_schedule(
        **name,
        ScheduleExpression="cron(0 8 1 1 ? 2099)",
        ScheduleExpressionTimezone="America/New_York",
        StartDate="2090-01-01T00:00:00Z",
        FlexibleTimeWindow={"Mode": "OFF"},
        ActionAfterCompletion="DELETE",
        Description="Reminds the customer.",
        Target={"Arn": queue, "RoleArn": role, "Input": MARKUP, "DeadLetterConfig": {"Arn": queue}},
    )
    before = node.scheduler.get_schedule(**name)
    page = console.connect(node.cluster, "/events/schedules")
    expect(rows(page, "Schedules")).to_contain_text("2099-01-01 14:00:00reminders (queue)")
    console.check("schedules")
    console.click("Disable")
    submit(console, "Disable")
    expect(rows(page, "Schedules")).to_contain_text(re.compile("Disabled.*Nonereminders"))
    after = node.scheduler.get_schedule(**name)
    changed = {key for key in before | after if before.get(key) != after.get(key)}
    assert changed - {"LastModificationDate", "ResponseMetadata"} == {"State"}
    console.click("reminder")
    expect(page.get_by_role("region", name="Input")).to_have_text(MARKUP)
    console.click("Enable")
    submit(console, "Enable")
    expect(value(page, "Next run")).to_have_text("2099-01-01 14:00:00")
    console.check("schedule")


def test_missing_permissions_show_the_denied_action_and_leave_the_rest_of_the_page(console, node):
    readable = create_queue(node, "team-a")
    create_queue(node, "team-b")
    user = create_user(node.cluster, allow("sqs:ListQueues"), allow("sqs:GetQueueAttributes", readable))
    page = console.connect(node.cluster, "/events/queues?filter=team-", key=(user.access_key, user.secret_key))

    def expect_denial(action):
        expect(page.get_by_role("alert").filter(has_text=action)).to_contain_text("Explain this denial")

    expect(rows(page, "Queues").locator("td:nth-child(2)")).to_have_text(["0", "Access denied"])
    console.click("team-a")
    console.click("Peek")
    expect_denial("sqs:ReceiveMessage")
    expect(value(page, "Visible")).to_have_text("0")
    console.click("Queues")
    for tab, action in LISTS.items():
        console.click(tab)
        expect_denial(action)
    console.click("Rules")
    expect_denial("events:DescribeEventBus")


def test_function_page_links_a_trigger_to_its_queue_and_disables_it(console, node):
    functions, queue = lambda_client(node.cluster), create_queue(node, "uploads")
    create_function(functions, "resize", Role=create_role(node.cluster, allow("sqs:*")))
    uuid = functions.create_event_source_mapping(FunctionName="resize", EventSourceArn=queue)["UUID"]
    page = console.connect(node.cluster, "/functions")
    expect(rows(page, "Functions")).to_contain_text("uploads (queue)")
    console.click("resize")
    console.click("Disable")
    expect(page.get_by_role("dialog")).to_contain_text("Messages in uploads will not call resize")
    console.click("Disable")
    expect(rows(page, "Triggers")).to_contain_text("Disabled")
    assert functions.get_event_source_mapping(UUID=uuid)["State"] == "Disabled"
    console.click("uploads")
    expect(value(page, "Visible")).to_have_text("0")
