"""Starts MongoDB and generates its load, with the keys, sizes and operation mixes of load_generator/src/workload.rs.

Python cannot saturate MongoDB, so the report compares only its CPU time and written bytes, not its rate or latency.
"""

import base64
import itertools
import random
import shutil
import subprocess
from contextlib import contextmanager

import cluster as clusters
import pymongo

from . import threads
from .run import ITEM_BYTES, ROOT, BenchError, data_folder, output_of, version_of
from .servers import Server, started

COLLECTION_ITEMS = 100
BATCH_ITEMS = 1_000
ZIPF_THETA = 0.99
SPARE_BYTES = 2**20
TEXT = base64.urlsafe_b64encode(random.Random(1).randbytes(SPARE_BYTES)).decode()


def program():
    """Returns the `mongod` on the PATH, or else installs one."""
    try:
        return shutil.which("mongod") or f"{output_of(ROOT / 'setup' / 'mongodb')}/bin/mongod"
    except subprocess.CalledProcessError as error:
        raise BenchError("mongod is missing. Install micromamba, or put mongod on the PATH.") from error


@contextmanager
def mongodb(run, memory_mib=2_048, wrapper=()):
    """Yields one server. `memory_mib` is the equivalent of Stator's `--memory`."""
    mongod, ports = program(), clusters.free_ports(1)
    run.versions["mongodb"] = version_of(mongod)
    with data_folder() as folder:
        # The cache size limits only the cache, whereas Stator's --memory limits the whole process.
        command = [*wrapper, mongod, "--dbpath", folder, "--wiredTigerCacheSizeGB", str(memory_mib / 2 / 1_024)]
        command += ["--port", str(ports[0]), "--nounixsocket", "--quiet"]
        with (
            started("mongodb", [command], ports, folder) as server,
            # `journal` makes the server sync each write before it replies.
            pymongo.MongoClient("127.0.0.1", ports[0], w=1, journal=True, socketTimeoutMS=120_000) as connection,
        ):
            yield MongoDb(server, connection)


def _key(number, sort=None):
    return f"user{number:012}" if sort is None else f"user{number:012}/{sort:012}"


def _item(key):
    start = random.randrange(SPARE_BYTES)
    return {"_id": key, "v": TEXT[start : start + ITEM_BYTES - len(key) - len("_idv")]}


class MongoDb(Server):
    # The eviction threads of an idle MongoDB 8.3 used 0.15 cores.
    IDLE_CORES_MAX = 0.5

    def __init__(self, server, connection):
        super().__init__(server.name, server.processes, server.ports, server.folder)
        self.connection = connection
        self.items, self.collections = connection.bench["items"], connection.bench["collections"]
        self.count, self.newest, self.inserts = 0, 0, None

    def wait_idle(self, seconds=3):
        # Without a checkpoint, changed pages would stay in the cache, and writing them would not be counted.
        self.connection.admin.command("fsync")
        super().wait_idle(seconds)

    def load(self, workloads, count):
        self.count, self.newest = count, count - 1
        self.inserts = itertools.count(count)
        for first in range(0, count, BATCH_ITEMS):
            numbers = range(first, min(first + BATCH_ITEMS, count))
            self.items.insert_many(_item(_key(number)) for number in numbers)
            if "ycsb-e" in workloads:
                self.collections.insert_many(_item(_key(*divmod(number, COLLECTION_ITEMS))) for number in numbers)

    def measure(self, workload, seconds, warmup=None):
        """Runs a closed loop, and returns a sample. Any failed operation raises an error."""
        operation = self._operation(workload)
        threads.run(operation, seconds / 4 if warmup is None else warmup)
        return threads.measure(self, workload, operation, seconds)

    def _operation(self, workload):
        if workload in ("put", "strong-get"):
            operation = self._put if workload == "put" else self._get
            return lambda: operation(random.randrange(self.count))
        percent, often, seldom = {
            "ycsb-a": (50, self._get, self._update),
            "ycsb-b": (95, self._get, self._update),
            "ycsb-c": (100, self._get, None),
            "ycsb-d": (95, self._get_latest, self._insert),
            "ycsb-e": (95, self._query, self._insert_in_collection),
            "ycsb-f": (50, self._get, self._get_and_put),
        }[workload]
        ranks = range(self.count // COLLECTION_ITEMS if workload == "ycsb-e" else self.count)
        weights = list(itertools.accumulate((rank + 1) ** -ZIPF_THETA for rank in ranks))
        return lambda: (often if random.randrange(100) < percent else seldom)(
            *random.choices(ranks, cum_weights=weights)
        )

    def _get(self, number):
        if self.items.find_one({"_id": _key(number)}) is None:
            raise BenchError(f"MongoDB did not return the loaded item {number}")

    def _put(self, number):
        self.items.replace_one({"_id": _key(number)}, _item(_key(number)), upsert=True)

    def _update(self, number):
        self.items.update_one({"_id": _key(number)}, {"$set": {"v": _item(_key(number))["v"]}})

    def _get_and_put(self, number):
        self._get(number)
        self._put(number)

    def _get_latest(self, rank):
        # The item may be missing, because its insert may still be in flight.
        self.items.find_one({"_id": _key(self.newest - rank)})

    def _insert(self, _rank):
        self.newest = number = next(self.inserts)
        self.items.insert_one(_item(_key(number)))

    def _query(self, collection):
        keys = {"$gte": _key(collection, 0), "$lt": _key(collection + 1, 0)}
        list(self.collections.find({"_id": keys}, sort=[("_id", 1)], limit=random.randint(1, COLLECTION_ITEMS)))

    def _insert_in_collection(self, collection):
        self.collections.insert_one(_item(_key(collection, next(self.inserts))))
