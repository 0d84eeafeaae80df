"""Measures GetItem, and the errors of a well-behaved resource, beside one abusive resource of the same kind."""

import asyncio
import json
import resource
import socket
import statistics
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from http.client import HTTPException
from urllib.parse import urlsplit

import aiohttp
import web
import workflows
from botocore.exceptions import BotoCoreError, ClientError
from iam import allow, create_role
from test_edge_functions import Distribution, javascript

from .. import generator, servers
from ..measuring import log
from ..run import ITEM_BYTES, BenchError
from ..signed import PROTOCOLS
from .blocked_flushes import p99_ms

ITEMS = 10_000
ROUNDS = 5
PERIOD_SECONDS = 10
TOP_RATE_SHARE = 0.5
# The time in which the abusive clients connect, one after another.
RAMP_SECONDS = 2
# The well-behaved resource is used this often, and an answer that takes longer than the limit is an error.
PROBE_PAUSE_SECONDS, PROBE_SECONDS_MAX = 0.2, 5
QUOTA_MIB = 64
# The node's limit on long polls, and the limit that it is given for public connections.
CLIENTS_MAX = 1_024
FORWARDER = """
import os, boto3
sqs = boto3.client("sqs")
def handle(event, context):
    for record in event["Records"]:
        sqs.send_message(QueueUrl=os.environ["QUEUE"], MessageBody=record["body"])
"""


@contextmanager
def repeating(step, pause_seconds):
    """Calls `step` in a thread until the block ends, and then raises its exception if it had one."""
    stopped = threading.Event()

    def repeat():
        step()
        while not stopped.wait(pause_seconds):
            step()

    with ThreadPoolExecutor(1) as thread:
        result = thread.submit(repeat)
        try:
            yield
        finally:
            stopped.set()
    result.result()


class Abuse:
    """Two resources of one kind on a new node.

    A subclass has `probe`, which uses the well-behaved resource, and `is_active`, which shows that the abuse has
    reached the node. Its `request` is what each of the abusive `CLIENTS` repeats, with a pause after each response.
    """

    FLAGS = ()
    CLIENTS, PAUSE_SECONDS = 1, 1

    def __init__(self, stator, _stack):
        self.stator, self.cluster, self.sqs = stator, stator.cluster, web.connect("sqs", stator.cluster)
        self.request, self.statuses = None, Counter()

    def exhaust(self):
        """Uses up what is left of the abusive resource's share, after GetItem has been measured."""

    def create_queue(self, name):
        return self.sqs.create_queue(QueueName=name)["QueueUrl"]

    def receive(self, url):
        messages = self.sqs.receive_message(QueueUrl=url, WaitTimeSeconds=PROBE_SECONDS_MAX).get("Messages")
        if not messages:
            raise BenchError("a long poll returned no message")
        self.sqs.delete_message(QueueUrl=url, ReceiptHandle=messages[0]["ReceiptHandle"])

    def signed(self, service, operation, **parameters):
        """The request is signed only once, so that its clients take little CPU time from the node."""
        content_type, prefix = PROTOCOLS[service]
        url, data = self.stator.endpoints[0], json.dumps(parameters).encode()
        headers = {"Content-Type": content_type, "X-Amz-Target": prefix + operation}
        headers = web.sign(self.cluster, url, "POST", headers, data, self.cluster.region, service)
        return {"method": "POST", "url": url, "headers": headers, "data": data}

    def public(self, endpoint):
        headers = {"Host": urlsplit(endpoint.url).netloc}
        return {"method": "GET", "url": f"http://{self.cluster.nodes[0].web}", "headers": headers}

    async def client(self, session, _number):
        while True:
            try:
                async with session.request(**self.request) as response:
                    await response.read()
                self.statuses[response.status] += 1
            except aiohttp.ClientError:
                self.statuses["disconnected"] += 1
            await asyncio.sleep(self.PAUSE_SECONDS)

    async def _client(self, session, number):
        await asyncio.sleep(RAMP_SECONDS * number / self.CLIENTS)
        await self.client(session, number)

    async def _clients(self, stopped):
        async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
            clients = [asyncio.create_task(self._client(session, number)) for number in range(self.CLIENTS)]
            await asyncio.to_thread(stopped.wait)
            for client in clients:
                if not client.cancel():
                    client.result()

    @contextmanager
    def running(self):
        stopped = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            result = thread.submit(asyncio.run, self._clients(stopped))
            try:
                time.sleep(RAMP_SECONDS)
                self.stator.wait_until(lambda: result.done() or self.is_active(), "the abuse")
                yield
            finally:
                stopped.set()
        result.result()


def _expect(status, response):
    if response.status != status:
        raise BenchError(f"status {response.status}: {response.body[:200]}")


def _is_refused(code, call):
    try:
        call()
    except ClientError as error:
        if error.response["Error"]["Code"] != code:
            raise
        return True
    return False


class QueueAbuse(Abuse):
    def __init__(self, stator, stack):
        super().__init__(stator, stack)
        self.abusive, self.other = self.create_queue("abusive"), self.create_queue("other")

    def probe(self):
        """The delay makes the long poll wait."""
        self.sqs.send_message(QueueUrl=self.other, MessageBody="m", DelaySeconds=1)
        self.receive(self.other)


class UnreadQueue(QueueAbuse):
    FLAGS = ("--messages-quota", f"{QUOTA_MIB}MiB")
    CLIENTS, PAUSE_SECONDS = 10, 0.1

    def __init__(self, stator, stack):
        super().__init__(stator, stack)
        self.request = self.signed("sqs", "SendMessage", QueueUrl=self.abusive, MessageBody="x" * 10_000)

    def is_active(self):
        return self.statuses[200] > 0

    def exhaust(self):
        send = partial(self.sqs.send_message, QueueUrl=self.abusive, MessageBody="x" * 2**20)
        self.stator.wait_until(lambda: _is_refused("OverLimit", send), "a queue at its share", 180)


class IdleLongPolls(QueueAbuse):
    CLIENTS = CLIENTS_MAX

    def __init__(self, stator, stack):
        super().__init__(stator, stack)
        self.request = self.signed("sqs", "ReceiveMessage", QueueUrl=self.abusive, WaitTimeSeconds=20)

    def is_active(self):
        return self.cluster.metric("stator_gateway_stream_waiters") >= CLIENTS_MAX / 2


class EndlessWorkflow(Abuse):
    FLAGS = UnreadQueue.FLAGS
    # An execution fails at 25,000 events, so new ones must follow.
    PAUSE_SECONDS = 5

    def __init__(self, stator, stack):
        super().__init__(stator, stack)
        client, role = workflows.connect(self.cluster), workflows.create_role(self.cluster, allow("sqs:ListQueues"))
        task = workflows.task("aws-sdk:sqs:listQueues", {}, ResultPath=None)
        choice = {"Type": "Choice", "Choices": [{"Variable": "$", "IsNull": True, "Next": "S3"}], "Default": "S1"}
        self.abusive = workflows.Machine(client, workflows.chain(task, choice, {"Type": "Succeed"}), role)
        self.other = workflows.Machine(client, workflows.chain(task), role)
        self.request = self.signed("states", "StartExecution", stateMachineArn=self.abusive.arn)

    def probe(self):
        if (status := self.other.start().wait(PROBE_SECONDS_MAX)["status"]) != "SUCCEEDED":
            raise BenchError(f"an execution ended as {status}")

    def is_active(self):
        """Looks for an execution that has repeated its loop."""
        client = self.abusive.client
        running = client.list_executions(stateMachineArn=self.abusive.arn, statusFilter="RUNNING")["executions"]
        histories = (client.get_execution_history(executionArn=one["executionArn"], maxResults=20) for one in running)
        return any("nextToken" in history for history in histories)

    def exhaust(self):
        start = partial(self.abusive.start, "x" * 200_000)
        self.stator.wait_until(lambda: _is_refused("ExecutionLimitExceeded", start), "a machine at its share", 180)


class CostlyFilter(Abuse):
    """Each message has an array of 500,000 numbers, and the filters list 4,000 others."""

    PAUSE_SECONDS = 0.25

    def __init__(self, stator, stack):
        super().__init__(stator, stack)
        self.results, role = self.create_queue("results"), create_role(self.cluster, allow("sqs:*"))
        self.settings = {"Role": role, "MemorySize": 256, "Environment": {"Variables": {"QUEUE": self.results}}}
        self.abusive = self._filtered("abusive", [[*range(first, first + 800)] for first in range(1_000, 5_000, 800)])
        self.other = self._filtered("other", [[1]])
        body = json.dumps({"ids": [0] * 500_000}, separators=",:")
        self.request = self.signed("sqs", "SendMessage", QueueUrl=self.abusive, MessageBody=body)

    def _filtered(self, name, lists):
        """Returns the URL of a queue whose mapping has one filter for each list."""
        url, function = self.create_queue(name), web.Function(self.cluster, FORWARDER, **self.settings)
        arn = self.sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
        filters = [{"Pattern": json.dumps({"body": {"ids": ids}}, separators=",:")} for ids in lists]
        mapping = {"FunctionName": function.name, "EventSourceArn": arn, "FilterCriteria": {"Filters": filters}}
        function.client.create_event_source_mapping(**mapping)
        return url

    def probe(self):
        self.sqs.send_message(QueueUrl=self.other, MessageBody=json.dumps({"ids": [1]}))
        self.receive(self.results)

    def is_active(self):
        """Whether the mapping has taken a message."""
        sent, name = self.statuses[200], "ApproximateNumberOfMessages"
        attributes = self.sqs.get_queue_attributes(QueueUrl=self.abusive, AttributeNames=[name])["Attributes"]
        return int(attributes[name]) < sent


class SlowBackend(Abuse):
    CLIENTS = CLIENTS_MAX

    def __init__(self, stator, stack):
        super().__init__(stator, stack)
        # The kernel accepts this server's connections, and nothing answers them.
        silent = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=CLIENTS_MAX))
        abusive, self.other = web.HttpApi(self.cluster), web.HttpApi(self.cluster)
        abusive.route("$default", f"http://127.0.0.1:{silent.getsockname()[1]}")
        self.other.route("$default", stack.enter_context(web.Upstream()).url)
        self.request = self.public(abusive)

    def probe(self):
        _expect(200, self.other.get())

    def is_active(self):
        """The node refuses requests once the backend has all the connections that it may have."""
        return self.statuses[503] > 0


class LoopingEdgeFunction(Abuse):
    # With runs of 50 ms, this many events exceed the 5 s for which one may wait.
    CLIENTS = 128

    def __init__(self, stator, stack):
        super().__init__(stator, stack)
        origin = stack.enter_context(web.Upstream()).url
        self.request = self.public(Distribution(self.cluster, origin, **javascript(self.cluster, "while (true);")))
        self.other = Distribution(self.cluster, origin, **javascript(self.cluster, "return {statusCode: 204};"))

    def probe(self):
        _expect(204, self.other.get())

    def is_active(self):
        return self.cluster.metric("stator_javascript_errors_total") > 0


ABUSES = {
    "unread-queue": UnreadQueue,
    "endless-workflow": EndlessWorkflow,
    "costly-filter": CostlyFilter,
    "slow-backend": SlowBackend,
    "looping-edge-function": LoopingEdgeFunction,
    "idle-long-polls": IdleLongPolls,
}


def probe_error(abuse):
    """Uses the well-behaved resource once. Returns the error, or None."""
    started = time.monotonic()
    try:
        abuse.probe()
    # `wait_until` raises an AssertionError at its deadline.
    except (BenchError, BotoCoreError, ClientError, HTTPException, OSError, AssertionError) as error:
        return repr(error)
    return f"an answer took over {PROBE_SECONDS_MAX} s" if time.monotonic() - started > PROBE_SECONDS_MAX else None


@contextmanager
def node_with_items(run, flags=()):
    web_flags = ["--web-upstream-hosts", "127.0.0.1", "--web-connections-max", str(CLIENTS_MAX)]
    with servers.stator(run, "stator", flags=flags, web_flags=web_flags) as stator:
        generator.load(run, stator, ["get"], run.items(ITEMS))
        yield stator


def top_rate(run):
    with node_with_items(run) as stator:
        samples = generator.measure(run, stator, ["get"], run.items(ITEMS), run.seconds(3), rounds=run.rounds(ROUNDS))
    per_second = statistics.median(sample["per_second"] for sample in samples)
    run.record_values("stator", "top-rate", sum(sample["operations"] for sample in samples), per_second=per_second)
    return per_second


def get_items(run, stator, rate, seconds):
    """Sends GetItem in an open loop, and returns the latencies of the successful requests in milliseconds."""
    load = {"endpoints": stator.endpoints, "rate": rate, "item_bytes": ITEM_BYTES}
    with generator.in_background(run, stator, "get", run.items(ITEMS), seconds=seconds, **load) as latencies:
        answered = [ms for _, ms in latencies()]
    # The generator would append the next period's latencies.
    for path in stator.folder.glob("latencies-*"):
        path.unlink()
    return answered


def measure(run, stator, name, abuse, rate):
    """Measures a quiet period and an abused one. The well-behaved resource is used in both."""
    seconds, outcomes = max(round(PERIOD_SECONDS * run.scale), 1), []

    def probing():
        return repeating(lambda: outcomes.append(probe_error(abuse)), PROBE_PAUSE_SECONDS)

    # The first uses start functions and fill caches.
    stator.wait_until(lambda: not probe_error(abuse), "the well-behaved resource")
    get_items(run, stator, rate, 1)
    with probing():
        quiet = get_items(run, stator, rate, seconds)
    if any(outcomes):
        raise BenchError(f"{name}: the other resource failed before the abuse: {next(filter(None, outcomes))}")
    outcomes.clear()
    with abuse.running(), probing():
        abused = get_items(run, stator, rate, seconds)
        abuse.exhaust()
        count = len(outcomes)
        # The next use to end may have begun before the share was used up.
        stator.wait_until(lambda: len(outcomes) >= count + 2, "two more uses of the other resource", 180)
    errors, due = [*filter(None, outcomes)], rate * seconds
    log(f"  {name}: responses to the abuse {dict(abuse.statuses)}" + (f", first error: {errors[0]}" if errors else ""))
    p99 = {"quiet_p99_ms": p99_ms(quiet, due, seconds), "abused_p99_ms": p99_ms(abused, due, seconds)}
    failed = max(due - len(abused), 0)
    run.record_values("stator", name, len(abused), failed, uses=len(outcomes), errors=len(errors), **p99)


def abusive_resources(run):
    """Each pair of periods has a new node, because a backlog would outlast its abuse."""
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(files_max, 65_536), files_max))
    rate = round(TOP_RATE_SHARE * top_rate(run))
    for _ in range(run.rounds(ROUNDS)):
        for name, kind in ABUSES.items():
            with ExitStack() as stack:
                stator = stack.enter_context(node_with_items(run, kind.FLAGS))
                measure(run, stator, name, kind(stator, stack), rate)
