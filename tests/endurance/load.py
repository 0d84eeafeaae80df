"""The steady load, and the record of what was acknowledged.

Each key belongs to one writer. Every write is conditional on the key's last acknowledged write, so it also checks that
one. The last write of each key is checked at the end.
"""

import collections
import contextlib
import random
import threading
import time
import uuid

from botocore.exceptions import BotoCoreError, ClientError

from . import DAY_SECONDS
from .deployment import COLD_TABLE, DELIVERIES, TABLE

HOME_WRITERS, AWAY_WRITERS = 7, 1
PAYLOAD_BYTES = 900
REQUEST_SECONDS_MAX = 5
# An election takes a few seconds, and one attempt may wait for its timeout before that.
FAILOVER_SECONDS_MAX = 10
# A write that is refused for this long ends its writer, whose record would be in doubt from then on.
WRITE_SECONDS_MAX = 120

# A write: its number, which is unique in the run, and its expiry time in seconds since 1970 or None.
Write = collections.namedtuple("Write", "number expires")


def item_of(key, write):
    """Returns the incompressible item that `write` stores."""
    source = random.Random(write.number)
    item = {
        "pk": {"S": key},
        "write": {"N": str(write.number)},
        "customer": {"S": f"c{source.randrange(5_000)}"},
        "day": {"S": f"d{source.randrange(365)}"},
        "payload": {"B": source.randbytes(PAYLOAD_BYTES)},
    }
    return item | ({"expires": {"N": str(write.expires)}} if write.expires else {})


class Writer:
    def __init__(self, load, number, cluster, keys):
        self.load, self.cluster, self.number = load, cluster, number
        self.keys = [f"{number}-{index}" for index in range(keys)]
        # The last acknowledged write of each key that has an item.
        self.acknowledged = {}
        self.lock = threading.Lock()
        self._random, self._last_write, self._turn, self._clients = random.Random(number), number * 10**9, number, {}

    def fill(self, table):
        """Writes an item for each key, and returns the writes by key."""
        writes = {key: self._next_write() for key in self.keys}
        requests = [{"PutRequest": {"Item": item_of(key, write)}} for key, write in writes.items()]
        while requests:
            reply = self._call("batch_write_item", lambda *_: False, RequestItems={table: requests[-25:]})
            requests[-25:] = reply["UnprocessedItems"].get(table, [])
        return writes

    def run(self, rate):
        operations, weights = (self._put, self._transact, self._put_expiring, self._delete), (75, 10, 10, 5)
        due = time.monotonic()
        while not self.load.stopping.wait(max(0, due - time.monotonic())):
            with self.lock:
                started = time.monotonic()
                self._random.choices(operations, weights)[0]()
                self.load.record_latency(time.monotonic() - started)
            due = max(due + 1 / rate, time.monotonic() - 1)

    def _put(self, key=None, expires=None):
        key, write = key or self._random.choice(self.keys), self._next_write(expires)
        item = item_of(key, write)
        self._expect_delivery(write.number)
        self._call("put_item", lambda found: found == item, Item=item, **self._condition(key))
        self.acknowledged[key] = write

    def _put_expiring(self):
        self._put(f"expiring-{self._last_write}", int(time.time()) + DAY_SECONDS)

    def _delete(self):
        key = self._random.choice(self.keys)
        if key in self.acknowledged:
            self._expect_delivery(-self.acknowledged[key].number)
            self._call("delete_item", lambda found: found is None, Key={"pk": {"S": key}}, **self._condition(key))
            del self.acknowledged[key]

    def _transact(self):
        writes = {key: self._next_write() for key in self._random.sample(self.keys, 3)}
        puts = [{"Put": {"Item": item_of(key, write), **self._condition(key)}} for key, write in writes.items()]
        for write in writes.values():
            self._expect_delivery(write.number)
        # The token makes a repeated transaction succeed, so a failed condition is always wrong.
        self._call("transact_write_items", lambda _: False, TransactItems=puts, ClientRequestToken=uuid.uuid4().hex)
        self.acknowledged |= writes

    def _next_write(self, expires=None):
        self._last_write += 1
        return Write(self._last_write, expires)

    def _expect_delivery(self, number):
        # Between regions, a later write of an item may replace an earlier one.
        if self.cluster is self.load.home:
            self.load.undelivered.add(number)

    def _condition(self, key):
        common = {"TableName": TABLE, "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}
        if key not in self.acknowledged:
            return common | {"ConditionExpression": "attribute_not_exists(pk)"}
        return common | {
            "ConditionExpression": "#write = :last",
            "ExpressionAttributeNames": {"#write": "write"},
            "ExpressionAttributeValues": {":last": {"N": str(self.acknowledged[key].number)}},
        }

    def _call(self, operation, is_applied, **parameters):
        """Tries one node after the other. `is_applied` says if an item shows that an earlier attempt took effect."""
        started, errors = time.monotonic(), []
        while True:
            try:
                reply = getattr(self._next_client(), operation)(**parameters)
                break
            except ClientError as error:
                reply = error.response
                reasons = [reason["Code"] for reason in reply.get("CancellationReasons", [])]
                if "ConditionalCheckFailed" in reasons or reply["Error"]["Code"] == "ConditionalCheckFailedException":
                    found = [one.get("Item", {}).get("write") for one in reply.get("CancellationReasons", [reply])]
                    assert errors and is_applied(reply.get("Item")), f"{operation} found {found}, not the last write"
                    break
                errors.append(str(error))
            except BotoCoreError as error:
                errors.append(str(error))
            assert time.monotonic() - started < WRITE_SECONDS_MAX, f"{operation} is still refused: {errors[-1]}"
            time.sleep(0.05)
        if (seconds := time.monotonic() - started) > FAILOVER_SECONDS_MAX:
            self.load.fail(f"{operation} took {seconds:.0f} s; its last errors: {errors[-3:]}")
        return reply

    def _next_client(self):
        self._turn += 1
        index = self._turn % len(self.cluster.nodes)
        node = self.cluster.nodes[index]
        if node not in self._clients:
            # boto3's default session is not safe for threads.
            with self.load.session_lock:
                self._clients[node] = self.cluster.client(index, attempts_max=1, seconds_max=REQUEST_SECONDS_MAX)
        return self._clients[node]


class Load:
    """Writers in both regions, and a reader of what the trigger has received. `fail` reports a violation."""

    def __init__(self, deployment, items, fail):
        self.home, self.fail = deployment.home.cluster, fail
        self.stopping, self.session_lock = threading.Event(), threading.Lock()
        # The numbers of the writes that the trigger has yet to receive. A delete has the negated number of its item.
        self.undelivered = set()
        self.cold_items = {}
        regions = [self.home] * HOME_WRITERS + [deployment.away.cluster] * AWAY_WRITERS
        self.writers = [Writer(self, n, cluster, items // len(regions)) for n, cluster in enumerate(regions, 1)]
        self._latencies, self._reader = [], self.home.client(attempts_max=10)

    def fill(self):
        self.cold_items = self.writers[0].fill(COLD_TABLE)
        for writer in self.writers:
            writer.acknowledged = writer.fill(TABLE)

    def record_latency(self, seconds):
        self._latencies.append(seconds)

    def take_latencies(self):
        """Returns the seconds that each write took since the last call, including its retries."""
        latencies, self._latencies = self._latencies, []
        return latencies

    def read_deliveries(self):
        """Returns whether the trigger has received all writes."""
        for page in self._reader.get_paginator("scan").paginate(TableName=DELIVERIES, ConsistentRead=True):
            for item in page["Items"]:
                self.undelivered.difference_update([int(number) for number in item["writes"]["NS"]])
                self._reader.delete_item(TableName=DELIVERIES, Key={"pk": item["pk"]})
        return not self.undelivered

    @contextlib.contextmanager
    def paused(self):
        """Holds all writers, and yields the last acknowledged write of each key."""
        with contextlib.ExitStack() as held:
            for writer in self.writers:
                held.enter_context(writer.lock)
            yield {key: write for writer in self.writers for key, write in writer.acknowledged.items()}
