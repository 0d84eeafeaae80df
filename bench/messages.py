"""The sections that compare SQS with PutItem and RabbitMQ, and Kinesis with NATS JetStream."""

import asyncio
import base64
import os
from functools import partial

from . import generator, jetstream, rabbitmq, servers, workers
from .measuring import log
from .run import CONNECTIONS, ITEM_BYTES, BenchError, alternate
from .signed import Connection, create_event_user, in_lanes
from .small_tables import ITEMS, PARTITIONS

ROUNDS = 5
TURN_SECONDS = 3
# Single turns on one node differ by 30%.
NODE_ROUNDS = 9
# The numbers of batches in flight. They are multiples of three, so that every node gets the same load.
QUEUE_LANES = [6, 24, 96, 384]
STREAM_LANES = [3, 6, 18, 48]
# More batches are not tried once each would wait this long, because requests would then time out.
WAIT_SECONDS_MAX = 3
QUEUE_BATCH, STREAM_BATCH = rabbitmq.BATCH, jetstream.BATCH
NAME = "bench"


def create_queue(user):
    """Returns the URL of a standard queue, whose messages are not delivered again during a slow turn."""
    return user.client("sqs").create_queue(QueueName=NAME, Attributes={"VisibilityTimeout": "900"})["QueueUrl"]


def batch_sender(connection, url, **more):
    """Returns a function that calls SendMessageBatch. `more` are parameters of each message."""
    entries = [{"Id": str(number), "MessageBody": workers.random_text(), **more} for number in range(QUEUE_BATCH)]
    return partial(connection.call, "SendMessageBatch", QueueUrl=url, Entries=entries)


async def delete(connection, url, messages):
    entries = [{"Id": str(number), "ReceiptHandle": one["ReceiptHandle"]} for number, one in enumerate(messages)]
    if entries:
        await connection.call("DeleteMessageBatch", QueueUrl=url, Entries=entries)


def _cycle(user, url):
    """Returns work in which each lane sends a batch, and then receives and deletes as many messages."""

    async def repeat(worker, connection, send, receive):
        while worker.is_running():
            worker.tally.acknowledged += [entry["MessageId"] for entry in (await send())["Successful"]]
            messages = []
            while missing := QUEUE_BATCH - len(messages):
                messages += (await receive(MaxNumberOfMessages=missing)).get("Messages", [])
            worker.tally.received += [one["MessageId"] for one in messages if len(one["Body"]) == ITEM_BYTES]
            await delete(connection, url, messages)

    def lane(worker, connection, _):
        receive = partial(connection.call, "ReceiveMessage", QueueUrl=url, WaitTimeSeconds=1)
        return repeat(worker, connection, batch_sender(connection, url), receive)

    return in_lanes(user, "sqs", lane)


def _check_empty(user, url):
    attributes = user.client("sqs").get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    counts = {name: value for name, value in attributes.items() if name.startswith("ApproximateNumberOfMessages")}
    if set(counts.values()) != {"0"}:
        raise BenchError(f"Stator's queue is not empty after all its messages were deleted: {counts}")


def _measure_levels(run, server, workload, work_of, levels, batch):
    """Warms the servers up, and records a turn for each number of lanes. Yields the tally of every turn."""
    seconds = run.seconds(TURN_SECONDS)
    yield workers.measure(server, workload, work_of(levels[1]), levels[1], seconds)[1]
    for lanes, more_lanes in zip(levels, [*levels[1:], 0]):
        sample, tally = workers.measure(server, workload, work_of(lanes), lanes, seconds)
        run.record(sample, in_flight=lanes * batch)
        yield tally
        if more_lanes * batch / sample["per_second"] > WAIT_SECONDS_MAX:
            log(f"  skipping {more_lanes * batch:,} and more in flight on {server.name}, which would wait too long")
            return


def _take_turns(run, turns):
    """Each turn starts a new cluster, so that the other system's servers do not run, and the disk does not fill."""
    for number in range(ROUNDS):
        for take_turn in alternate(turns, number):
            take_turn(run)


def _queue_on_one_node(run):
    """The workloads have a node each, so that neither pays for the compaction of the other's writes."""
    with servers.stator(run, "stator") as queue_node, servers.stator(run, "stator") as table_node:
        user = create_event_user(queue_node)
        url, seconds = create_queue(user), run.seconds(TURN_SECONDS)
        generator.load(run, table_node, ["put"], ITEMS)

        def cycle():
            sample, tally = workers.measure(queue_node, "node-cycle", _cycle(user, url), CONNECTIONS, seconds)
            tally.check("Stator")
            return sample

        def put():
            before = workers.cpu_until_idle(table_node)
            (sample,) = generator.measure(run, table_node, ["put"], ITEMS, seconds, warmup=0)
            return sample | {"cpu_us": (workers.cpu_until_idle(table_node) - before) / sample["operations"] * 1e6}

        for warm_up in (cycle, put):
            warm_up()
        for number in range(NODE_ROUNDS):
            for take_turn in alternate([cycle, put], number):
                run.record(take_turn())
        _check_empty(user, url)


def _sqs_turn(run):
    with servers.stator(run, "stator", nodes=3, partitions=PARTITIONS) as stator:
        user = create_event_user(stator)
        url = create_queue(user)
        for tally in _measure_levels(run, stator, "cycle", lambda _: _cycle(user, url), QUEUE_LANES, QUEUE_BATCH):
            tally.check("Stator")
        _check_empty(user, url)


def _rabbitmq_turn(run):
    with rabbitmq.rabbitmq(run) as server:
        for tally in _measure_levels(run, server, "cycle", partial(rabbitmq.cycle, server), QUEUE_LANES, QUEUE_BATCH):
            tally.check("RabbitMQ")
        rabbitmq.check_empty(server)


def queues(run):
    rabbitmq.programs()
    _queue_on_one_node(run)
    _take_turns(run, [_sqs_turn, _rabbitmq_turn])


def _put_records(user):
    async def repeat(worker, connection, records):
        while worker.is_running():
            reply = await connection.call("PutRecords", StreamName=NAME, Records=records)
            worker.tally.acknowledged += [record["SequenceNumber"] for record in reply["Records"]]

    def lane(worker, connection, _):
        data = (base64.b64encode(os.urandom(ITEM_BYTES)).decode() for _ in range(STREAM_BATCH))
        records = [{"PartitionKey": str(number), "Data": text} for number, text in enumerate(data)]
        return repeat(worker, connection, records)

    return in_lanes(user, "kinesis", lane)


async def _read_stream(user):
    """Returns the sequence numbers of the stream's records."""
    numbers = []
    async with Connection(user, "kinesis") as connection:
        (shard,) = (await connection.call("ListShards", StreamName=NAME))["Shards"]
        start = {"StreamName": NAME, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
        iterator = (await connection.call("GetShardIterator", **start))["ShardIterator"]
        while True:
            page = await connection.call("GetRecords", ShardIterator=iterator)
            complete = (record for record in page["Records"] if len(base64.b64decode(record["Data"])) == ITEM_BYTES)
            numbers += [record["SequenceNumber"] for record in complete]
            iterator = page["NextShardIterator"]
            if not page["Records"] and not page["MillisBehindLatest"]:
                return numbers


def _measure_stream(run, server, work, read_stored):
    total = workers.Tally()
    for tally in _measure_levels(run, server, "put-records", lambda _: work, STREAM_LANES, STREAM_BATCH):
        total.add(tally)
    total.received = read_stored()
    total.check(server.name)


def _kinesis_turn(run):
    with servers.stator(run, "stator", nodes=3, partitions=PARTITIONS) as stator:
        user = create_event_user(stator)
        client = user.client("kinesis")
        # One shard is one Raft group, as is a stream of NATS.
        client.create_stream(StreamName=NAME, ShardCount=1)
        client.get_waiter("stream_exists").wait(StreamName=NAME, WaiterConfig={"Delay": 1})
        _measure_stream(run, stator, _put_records(user), lambda: asyncio.run(_read_stream(user)))


def _jetstream_turn(run):
    with jetstream.jetstream(run) as server:
        _measure_stream(run, server, jetstream.publish(server), partial(jetstream.stored, server))


def kinesis(run):
    jetstream.program()
    _take_turns(run, [_kinesis_turn, _jetstream_turn])
