"""Compares tables, indexes and restores with the acknowledged writes."""

import datetime
import subprocess
import time

from cluster import wait_until

from .deployment import COLD_TABLE, INDEXES, TABLE, is_active
from .load import item_of

# Indexes, the other region and time to live are asynchronous.
SETTLE_SECONDS_MAX = 120
RESTORE_SECONDS_MAX = 900


def differences(writes, items, at, attributes=None):
    """Returns the keys whose item is not that of its last write. An item that had expired `at` may be missing.

    `attributes` is the projection, or None for all.
    """
    found = {item["pk"]["S"]: item for item in items}
    wrong = [key for key in found if key not in writes]
    if len(found) != len(items):
        wrong.append("(a key is repeated)")
    for key, write in writes.items():
        expected = {name: value for name, value in item_of(key, write).items() if not attributes or name in attributes}
        if found.get(key) != expected and not (key not in found and write.expires and write.expires <= at):
            wrong.append(key)
    return wrong


def scan(database, **parameters):
    return [item for page in database.get_paginator("scan").paginate(**parameters) for item in page["Items"]]


def check_tables(deployment, load):
    """Yields a message for each table or index that differs. The load must have stopped."""
    with load.paused() as writes:
        stopped_at = time.time()
    # These must have been deleted.
    writes = {key: write for key, write in writes.items() if not write.expires or write.expires > stopped_at}
    for region in (deployment.home, deployment.away):
        database = region.cluster.client(attempts_max=10)
        views = {"the table": ({"ConsistentRead": True}, None)}
        for name, (key, projection) in INDEXES.items():
            views[name] = {"IndexName": name}, None if projection["ProjectionType"] == "ALL" else ("pk", key)
        for name, (parameters, attributes) in views.items():
            deadline = time.monotonic() + SETTLE_SECONDS_MAX
            while wrong := differences(writes, scan(database, TableName=TABLE, **parameters), time.time(), attributes):
                if time.monotonic() > deadline:
                    yield f"{name} in {region.name} differs at {len(wrong)} keys, such as {wrong[:5]}"
                    break
                time.sleep(2)
    cold = scan(deployment.home.cluster.client(attempts_max=10), TableName=COLD_TABLE, ConsistentRead=True)
    if wrong := differences(load.cold_items, cold, 0):
        yield f"{COLD_TABLE} differs at {len(wrong)} keys, such as {wrong[:5]}"


def check_restore(deployment, at, writes):
    """Yields a message unless a restore to `at`, in seconds since 1970, has exactly `writes`."""
    database = deployment.home.cluster.client(attempts_max=10)
    database.restore_table_to_point_in_time(
        SourceTableName=TABLE,
        TargetTableName="restored",
        RestoreDateTime=datetime.datetime.fromtimestamp(at, datetime.UTC),
        GlobalSecondaryIndexOverride=[],
    )
    wait_until(lambda: is_active(database, "restored"), RESTORE_SECONDS_MAX, "the restore")
    if wrong := differences(writes, scan(database, TableName="restored", ConsistentRead=True), at):
        yield f"the restored table differs at {len(wrong)} keys, such as {wrong[:5]}"


def check_directories(nodes):
    """Stops the nodes, and yields a message for each data directory that `stator check` rejects."""
    for node in nodes:
        node.stop()
    for node in nodes:
        done = subprocess.run([node.binary, "check", node.data], capture_output=True, text=True)
        if done.returncode:
            yield f"stator check {node.data}: {done.stdout}{done.stderr}"
