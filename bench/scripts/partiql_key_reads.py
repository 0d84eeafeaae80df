"""Compares the server's CPU time for a PartiQL SELECT of n keys with that for a BatchGetItem of the same keys.

    bench/scripts/run partiql_key_reads [--items 100000]

The server and the client each have one core. The requests take turns, and their median CPU times are compared. Reads
are strongly consistent, and items have 1 KB. The goal is a ratio of at most 1.3, whatever the size of the table.
"""

import os
import random
import statistics

from batches import write_batch

from ..measuring import log, read_arguments, temporary_node
from .accelerated_hits import over_http

TABLE = "key_reads"
PARTITION_KEYS = 50
REQUESTS = 200


def key(hash_number, sort_number):
    return {"pk": {"S": f"hash-{hash_number:04}"}, "sk": {"S": f"sort-{sort_number:08}"}}


def load(client, sort_keys):
    client.create_table(
        TableName=TABLE,
        KeySchema=[{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("pk", "sk")],
        BillingMode="PAY_PER_REQUEST",
    )
    client.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 30})
    for sort_number in range(sort_keys):
        items = [key(number, sort_number) | {"v": {"S": "x" * 1_024}} for number in range(PARTITION_KEYS)]
        for first in range(0, len(items), 25):
            write_batch(client, TABLE, [{"PutRequest": {"Item": item}} for item in items[first : first + 25]])


def select(where, parameters):
    return {"Statement": f"SELECT * FROM {TABLE} WHERE {where}", "Parameters": parameters, "ConsistentRead": True}


def with_in(keys):
    return select(f"pk = ? AND sk IN [{', '.join('?' * len(keys))}]", [keys[0]["pk"], *(one["sk"] for one in keys)])


def with_or(keys):
    return select(" OR ".join(["(pk = ? AND sk = ?)"] * len(keys)), [part for one in keys for part in one.values()])


def batch(keys):
    return {"RequestItems": {TABLE: {"Keys": keys, "ConsistentRead": True}}}


def targets(cluster, count, sort_keys):
    """Returns the two kinds of SELECT and then BatchGetItem, all for the same lists of `count` keys."""
    hashes = random.choices(range(PARTITION_KEYS), k=REQUESTS)
    lists = [[key(number, sort) for sort in random.sample(range(sort_keys), count)] for number in hashes]
    kinds = [("IN", "ExecuteStatement", with_in), ("OR", "ExecuteStatement", with_or), ("batch", "BatchGetItem", batch)]
    return [over_http(f"{name} of {count}", cluster, operation, map(body, lists)) for name, operation, body in kinds]


def main():
    arguments = read_arguments(
        __doc__, items=(5_000, "the size of the table, at least 2,500"), seconds=(0.8, "the length of one measurement")
    )
    os.sched_setaffinity(0, {0})  # The server inherits this.
    with temporary_node() as (cluster, _):
        os.sched_setaffinity(0, {1})
        sort_keys = arguments.items // PARTITION_KEYS
        load(cluster.client(), sort_keys)
        groups = [targets(cluster, count, sort_keys) for count in (1, 10, 50)]
        for _ in range(arguments.rounds):
            for target in (target for group in groups for target in group):
                target.measure(arguments.seconds)
    for *selects, base in groups:
        for target in selects:
            ratio = statistics.median(cost / other for cost, other in zip(target.costs, base.costs))
            log(f"median of {target.name}: {target.cost():.1f} us, {ratio:.2f} x BatchGetItem ({base.cost():.1f} us)")


if __name__ == "__main__":
    main()
