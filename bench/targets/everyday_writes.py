"""Measures the writes that applications make: alone, in transactions, to a table with all features, to a large item."""

import base64
import os
import time
from contextlib import ExitStack
from functools import partial

from .. import generator, servers
from ..run import alternate
from ..small_tables import CLUSTERS, ITEMS, loaded
from .preparation import create_table

PARTITIONS = 3
TURNS = 8
FULL_TABLE = "stator-bench-reindexed"
FULL_TABLE_SECONDS = 120
LARGE_ITEM_BYTES = 20_000
UPDATES = 200
SENT_BYTES = "stator_transport_sent_bytes_total"
STREAM = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}}


def _compare(run, workload, options=(), *, with_etcd=True, partitions=PARTITIONS):
    """All clusters run at once and take short turns, because the speed of a shared machine changes within seconds."""
    for _ in range(CLUSTERS):
        with ExitStack() as stack:
            start = partial(loaded, run, workloads=[workload], partitions=partitions)
            clusters = [stack.enter_context(start(it, with_etcd=with_etcd and it == "stator")) for it in run.builds]
            for number in range(TURNS):
                for measure, etcd in alternate(clusters, number):
                    for sample in measure([workload], etcd=etcd, options=options, seconds=run.seconds(1), rounds=1):
                        run.record(sample)


def lone_put(run):
    _compare(run, "put", ["--connections", "1"])


def put_cost(run):
    _compare(run, "put", with_etcd=False, partitions=12)


def mixed_transactions(run):
    _compare(run, "transact-mixed", ["--request-tokens"])


def full_table(run):
    """The rate counts the time until the indexes have caught up, so a backlog gains nothing."""
    recovery = {"PointInTimeRecoveryEnabled": True}
    for number in range(run.rounds(3)):
        for build in alternate([*run.builds], number):
            with servers.stator(run, build, nodes=3, partitions=PARTITIONS, archive=True) as stator:
                generator.load(run, stator, ["put-reindexed"], ITEMS)
                client = stator.cluster.client()
                client.update_continuous_backups(TableName=FULL_TABLE, PointInTimeRecoverySpecification=recovery)
                stator.wait_idle(seconds=1)
                seconds, (cpu_before, _) = run.seconds(FULL_TABLE_SECONDS), stator.usage()
                (sample,) = generator.measure(run, stator, ["put-reindexed"], ITEMS, seconds, warmup=0)
                ended_at = time.monotonic()
                stator.wait_until(lambda: _index_lag_ms(stator) == 0, "the indexes", 600)
                per_second = sample["operations"] / (seconds + time.monotonic() - ended_at)
                cpu_us = (stator.usage()[0] - cpu_before) / sample["operations"] * 1e6
                run.record(sample | {"per_second": per_second, "cpu_us": cpu_us})


def _index_lag_ms(stator):
    return stator.cluster.nodes[0].status()["tables"][0]["lags_ms"].get("indexes")


def update_bytes(run):
    for build in run.builds:
        with servers.stator(run, build, nodes=3) as stator:
            plain, streamed = _bytes_per_update(stator, "plain", {}), _bytes_per_update(stator, "stream", STREAM)
            run.record_values(build, "update", 2 * UPDATES, plain_bytes=plain, stream_per_plain=streamed / plain)


def _bytes_per_update(stator, table, settings):
    client, key = create_table(stator, table, **settings), {"pk": {"S": "large"}}
    # The counter lies between the other attributes in the item's encoding.
    halves = {name: {"S": base64.b64encode(os.urandom(LARGE_ITEM_BYTES * 3 // 8)).decode()} for name in ("a", "z")}
    client.put_item(TableName=table, Item=key | halves)
    before = stator.metric(SENT_BYTES)
    for _ in range(UPDATES):
        one = {":one": {"N": "1"}}
        client.update_item(TableName=table, Key=key, UpdateExpression="ADD n :one", ExpressionAttributeValues=one)
    return (stator.metric(SENT_BYTES) - before) / UPDATES
