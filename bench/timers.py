"""The section that measures the lag of timers, and their memory, while a million others wait on the node.

Lag comes from the attributes of each message in the target queue. These are times of the node's clock, so neither
the generator's speed nor the buckets of a histogram affect them.
"""

import asyncio
import math
import re
import statistics
import time

from iam import allow, create_role, trust_policy

from . import servers, workers
from .measuring import log
from .messages import QUEUE_BATCH, batch_sender, create_queue, delete
from .run import CONNECTIONS, BenchError, alternate
from .signed import create_event_user, in_lanes

WAITING = 1_000_000
DUE_PER_SECOND = 1_000
ROUNDS = 3
ROUND_SECONDS = 20
# A node that is slower than this fails the section.
CREATED_PER_SECOND_MIN = 100
DAY_SECONDS = 24 * 60 * 60
# SQS's longest delay, which the waiting messages have, and the delay of the measured ones.
DELAY_SECONDS_MAX, DELAY_SECONDS = 900, 2
SENT, RECEIVED = "SentTimestamp", "ApproximateFirstReceiveTimestamp"
# A baseline may have the second name instead of the first.
DELIVERED = [
    'stator_messages_deliveries_total{kind="schedule",outcome="delivered"}',
    'stator_scheduler_deliveries_total{outcome="delivered"}',
]
PUSH_DELAY = re.compile(r'stator_messages_push_delay_seconds_bucket\{(?=.*kind="schedule").*le="(.+?)".*\} (\d+)')


def one_time(due_ms):
    """`at` has a resolution of one second, so all timers of a second are due in the same instant."""
    second = due_ms // 1_000
    return second * 1_000, {"ScheduleExpression": time.strftime("at(%Y-%m-%dT%H:%M:%S)", time.gmtime(second))}


def recurring(due_ms):
    """A start date has milliseconds, so these timers are spread evenly."""
    return due_ms, {"ScheduleExpression": "rate(1 day)", "StartDate": due_ms / 1_000}


class Node:
    """A node with a queue, and the memory that it used before it had timers."""

    def __init__(self, run, stator, waiting=WAITING):
        self.stator, self.user = stator, create_event_user(stator)
        self.url, self.waiting = create_queue(self.user), run.items(waiting)
        self.seconds = math.ceil(run.seconds(ROUND_SECONDS))
        self.due = self.seconds * DUE_PER_SECOND
        self.empty_mib = self.stator.memory_mib()

    def in_lanes(self, service, lane, count, **options):
        """Runs lanes that end after `count` messages or schedules. Returns their tally and their duration."""
        work = in_lanes(self.user, service, lane)
        return workers.run(work, CONNECTIONS, count / CREATED_PER_SECOND_MIN, **options)[:2]

    def watch(self, is_finished):
        """Returns the highest growth of the memory, from now until the predicate holds."""
        highest, deadline = self.stator.memory_mib(), time.monotonic() + 10 * self.seconds + 60
        while not is_finished():
            if time.monotonic() > deadline:
                raise BenchError(f"the {self.due:,} timers of {self.seconds} s have not all fired")
            time.sleep(1)
            highest = max(highest, self.stator.memory_mib())
        return highest - self.empty_mib

    async def receive(self, connection, wait_seconds):
        names = [SENT, RECEIVED]
        options = {"MaxNumberOfMessages": QUEUE_BATCH, "WaitTimeSeconds": wait_seconds}
        reply = await connection.call("ReceiveMessage", QueueUrl=self.url, MessageSystemAttributeNames=names, **options)
        await delete(connection, self.url, reply.get("Messages", []))
        return reply.get("Messages", [])

    def sample(self, workload, tally, cpu_seconds, growth_mib):
        """`tally.received` has the id, the due time and the actual time of each timer."""
        ids, due_ms, fired_ms = zip(*tally.received)
        workers.Tally(tally.acknowledged, list(ids)).check("Stator")
        lag = [fired - due for due, fired in zip(due_ms, fired_ms)]
        if min(lag) < 0:
            raise BenchError(f"a timer fired {-min(lag)} ms early")
        percentiles = statistics.quantiles(lag, n=100, method="inclusive")
        return {
            "database": self.stator.name,
            "workload": workload,
            "operations": len(ids),
            "failed": 0,
            "per_second": len(ids) / max((max(fired_ms) - min(due_ms)) / 1e3, self.seconds),
            "p50_ms": float(percentiles[49]),
            "p99_ms": float(percentiles[98]),
            "cpu_us": cpu_seconds / len(ids) * 1e6,
            "growth_mib": growth_mib,
        }


class Schedules(Node):
    def __init__(self, run, stator, waiting=WAITING):
        super().__init__(run, stator, waiting)
        attributes = self.user.client("sqs").get_queue_attributes(QueueUrl=self.url, AttributeNames=["QueueArn"])
        arn, trust = attributes["Attributes"]["QueueArn"], trust_policy(Service="scheduler.amazonaws.com")
        self.target = {"Arn": arn, "RoleArn": create_role(stator.cluster, allow("sqs:SendMessage", arn), trust=trust)}
        _, seconds = self._create("waiting", one_time, self.waiting, int(time.time()) + DAY_SECONDS)
        self.created_per_second = self.waiting / seconds
        log(f"  created {self.waiting:,} schedules, {self.created_per_second:,.0f}/s")
        workers.cpu_until_idle(stator)

    def _create(self, prefix, timing_of, count, first_second):
        async def lane(worker, connection, first):
            for number in range(first, count, CONNECTIONS):
                name = f"{prefix}-{number}"
                due_ms, timing = timing_of(first_second * 1_000 + number * 1_000 // DUE_PER_SECOND)
                target = self.target | {"Input": workers.random_text(f"{name} {due_ms} ")}
                await connection.call(f"/schedules/{name}", FlexibleTimeWindow={"Mode": "OFF"}, Target=target, **timing)
                worker.tally.acknowledged.append(name)

        return self.in_lanes("scheduler", lane, count)

    async def _drain(self, worker, connection, _):
        while messages := await self.receive(connection, 0):
            for message in messages:
                name, due_ms, _ = message["Body"].split()
                worker.tally.received.append((name, int(due_ms), int(message["Attributes"][SENT])))

    def _delivered(self):
        """Reads the metrics only once, because that counts towards the node's CPU time."""
        series = (line.rpartition(" ") for line in self.stator.cluster.nodes[0].metrics().splitlines())
        return sum(float(value) for name, _, value in series if name in DELIVERED)

    def _push_delays(self):
        """Returns the cumulative counts of the node's histogram, by their bounds in milliseconds."""
        return {float(le) * 1e3: int(count) for le, count in PUSH_DELAY.findall(self.stator.cluster.nodes[0].metrics())}

    def measure(self, workload, timing_of, round_number):
        """The queue is read only afterwards, so that the timers have the machine to themselves."""
        first_second = math.ceil(time.time() + 3 * self.due / self.created_per_second + 3)
        tally, _ = self._create(f"{workload}-{round_number}", timing_of, self.due, first_second)
        delivered, delays = self._delivered(), self._push_delays()
        if (pause := first_second - 0.5 - time.time()) < 0:
            raise BenchError("the first schedules were due before the last were created. Is the machine idle?")
        time.sleep(pause)
        cpu = self.stator.usage()[0]
        growth = self.watch(lambda: self._delivered() >= delivered + self.due)
        cpu = self.stator.usage()[0] - cpu
        delays = {bound: count - delays.get(bound, 0) for bound, count in self._push_delays().items()}
        tally.add(self.in_lanes("sqs", self._drain, self.due)[0])
        bound = min(bound for bound, count in delays.items() if count >= 0.99 * delays[math.inf])
        return self.sample(workload, tally, cpu, growth) | {"push_delay_p99_ms": None if bound == math.inf else bound}


class DelayedMessages(Node):
    """Half of the lanes send batches with a short delay at a fixed rate, and the others wait in long polls."""

    def __init__(self, run, stator):
        super().__init__(run, stator)
        self.first_due = time.monotonic() + DELAY_SECONDS_MAX

        async def lane(_, connection, first):
            for _ in range(first, self.waiting // QUEUE_BATCH, CONNECTIONS):
                await batch_sender(connection, self.url, DelaySeconds=DELAY_SECONDS_MAX)()

        self.in_lanes("sqs", lane, self.waiting)
        workers.cpu_until_idle(stator)

    def measure(self):
        senders, received, start = CONNECTIONS // 2, workers.FORK.Value("i", 0), time.monotonic() + 1
        if start + 2 * self.seconds + DELAY_SECONDS > self.first_due:
            raise BenchError("the waiting messages would become due, because sending them took too long")

        async def send(worker, connection, first):
            send_batch = batch_sender(connection, self.url, DelaySeconds=DELAY_SECONDS)
            for number in range(first, self.due // QUEUE_BATCH, senders):
                await asyncio.sleep(start + number * QUEUE_BATCH / DUE_PER_SECOND - time.monotonic())
                reply = await send_batch()
                worker.tally.acknowledged += [entry["MessageId"] for entry in reply["Successful"]]

        async def receive(worker, connection, _):
            while received.value < self.due:
                for message in (messages := await self.receive(connection, 1)):
                    sent_ms, received_ms = (int(message["Attributes"][name]) for name in (SENT, RECEIVED))
                    worker.tally.received.append((message["MessageId"], sent_ms + DELAY_SECONDS * 1_000, received_ms))
                with received.get_lock():
                    received.value += len(messages)

        def lane(worker, connection, number):
            return (send if number < senders else receive)(worker, connection, number)

        cpu, growth = self.stator.usage()[0], []

        def watch():
            growth.append(self.watch(lambda: received.value >= self.due))

        tally, _ = self.in_lanes("sqs", lane, self.due, on_start=watch)
        return self.sample("delayed", tally, self.stator.usage()[0] - cpu, growth[0])


def timers(run):
    with servers.stator(run, "stator") as stator:
        node = Schedules(run, stator)
        for number in range(ROUNDS):
            for workload, timing_of in alternate([("recurring", recurring), ("one-time", one_time)], number):
                run.record(node.measure(workload, timing_of, number), waiting=node.waiting)
    with servers.stator(run, "stator") as stator:
        node = DelayedMessages(run, stator)
        for _ in range(ROUNDS):
            run.record(node.measure(), waiting=node.waiting)
