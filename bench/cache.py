"""The section that compares a cache hit of a DAX client with Redis's GET.

Each is driven through its maker's Python library. The servers share one core and Python has another.
"""

import os
import random
from contextlib import ExitStack, contextmanager

from amazondax import AmazonDaxClient
from redis import Redis

from . import servers, threads
from .run import BenchError, alternate
from .scripts import accelerated_hits as hits

ROUNDS = 5
# Both get the same load, because a busy server needs less CPU time for each request. Both libraries can sustain it.
HITS_PER_SECOND = 1_500
MISSES = 'stator_accelerator_misses_total{kind="item"}'


def keys(count):
    return [hits.item(number)["k"]["S"] for number in range(count)]


def cache(run):
    cores = sorted(os.sched_getaffinity(0))
    pinned = ["taskset", "--cpu-list", str(cores[0])]
    item_keys = keys(run.items(hits.ITEMS))
    with ExitStack() as stack:
        redis = stack.enter_context(servers.redis(run, pinned))
        turns = [(redis, stack.enter_context(_redis_reader(redis, item_keys)))]
        builds = [
            stack.enter_context(servers.stator(run, name, wrapper=pinned, accelerator=True)) for name in run.builds
        ]
        turns += [(stator, stack.enter_context(dax_reader(stator, item_keys))) for stator in builds]
        misses = [stator.cluster.metric(MISSES) for stator in builds]
        os.sched_setaffinity(0, cores[-1:])
        stack.callback(os.sched_setaffinity, 0, cores)
        # These turns open the connections.
        for _, read in turns:
            threads.run(read, run.seconds(2))
        for number in range(ROUNDS):
            for server, read in alternate(turns, number):
                run.record(threads.measure(server, "hit", read, run.seconds(6), HITS_PER_SECOND))
        for stator, before in zip(builds, misses):
            operations = sum(sample["operations"] for sample in run.samples if sample["database"] == stator.name)
            if (missed := stator.cluster.metric(MISSES) - before) > operations / 100:
                raise BenchError(f"{missed:.0f} of {operations} reads missed the cache of {stator.name}")


def _reader(get, keys):
    """Reads every key once, which fills a cache. Returns a function that reads a random key."""

    def read(key):
        if len(get(key)) != hits.VALUE_BYTES:
            raise BenchError(f"a cache returned a wrong value for {key}")

    for key in keys:
        read(key)
    return lambda: read(random.choice(keys))


@contextmanager
def _redis_reader(redis, keys):
    with Redis("127.0.0.1", redis.ports[0]) as client:
        client.mset(dict.fromkeys(keys, "x" * hits.VALUE_BYTES))
        yield _reader(client.get, keys)


@contextmanager
def dax_reader(stator, keys):
    """Stores an item for each key, and yields a function that reads one of them from the cache."""
    hits.load(stator.cluster.client(), hits.TABLE, len(keys))
    with AmazonDaxClient(
        endpoint_url=f"dax://{stator.cluster.nodes[0].accelerator}",
        region_name=stator.cluster.region,
        aws_access_key_id=stator.credentials["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=stator.credentials["AWS_SECRET_ACCESS_KEY"],
    ) as client:
        yield _reader(lambda key: client.get_item(TableName=hits.TABLE, Key={"k": {"S": key}})["Item"]["v"]["S"], keys)
