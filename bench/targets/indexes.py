"""Counts the Raft entries of rare writes to a table whose global index has many partitions."""

import time
from contextlib import ExitStack

from .. import servers
from ..run import BenchError
from .preparation import create_table

TABLE = "orders"
PARTITIONS = 32
WRITES = 80
PAUSE_SECONDS = 0.25
# The index has received a change after this time, and its acknowledgement has been logged.
SETTLE_SECONDS = 5
ENTRIES = "stator_consensus_proposals_total"
INDEX = {
    "IndexName": "by-customer",
    "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
    "Projection": {"ProjectionType": "ALL"},
}


def index_entries(run):
    """The builds run side by side, because a count does not depend on the machine's speed."""
    attributes = [{"AttributeName": name, "AttributeType": "S"} for name in ("pk", "g")]
    writes, rounds = max(round(WRITES * run.scale), 20), run.rounds(3)
    with ExitStack() as stack:
        builds = [stack.enter_context(servers.stator(run, build, partitions=PARTITIONS)) for build in run.builds]
        table = {"AttributeDefinitions": attributes, "GlobalSecondaryIndexes": [INDEX]}
        clients = [create_table(stator, TABLE, **table) for stator in builds]
        time.sleep(SETTLE_SECONDS)
        for first in range(0, rounds * writes, writes):
            before = [stator.metric(ENTRIES) for stator in builds]
            for number in range(first, first + writes):
                for client in clients:
                    client.put_item(TableName=TABLE, Item={"pk": {"S": str(number)}, "g": {"S": f"customer-{number}"}})
                time.sleep(PAUSE_SECONDS)
            time.sleep(SETTLE_SECONDS)
            for stator, client, earlier in zip(builds, clients, before):
                entries = (stator.metric(ENTRIES) - earlier) / writes
                pages = client.get_paginator("scan").paginate(TableName=TABLE, IndexName=INDEX["IndexName"])
                if (count := sum(page["Count"] for page in pages)) != first + writes:
                    raise BenchError(f"the index of {stator.name} has {count} of {first + writes} items")
                run.record_values(stator.name, "put-indexed", writes, entries_per_write=entries)
