"""The size of the archive of point-in-time recovery, and the cost of a restore from it."""

import json
import os
import random
import subprocess
import time
from contextlib import ExitStack, suppress

from .. import generator, servers
from ..measuring import log
from ..run import ITEM_BYTES, BenchError, alternate
from .preparation import create_table, time_scale, wait_active

TABLE = "stator-bench-items"
BATCH_ITEMS = 25
RESTORE_SECONDS_MAX = 1_800

ITEMS = 20_000
DAY_SECONDS = 5
RECOVERY_DAYS = 35
# The archive is largest while its base snapshot is replaced, which first happens on about day 41.
DAYS = 45
# The check of the archive restores this day. It is still in the recovery period when the restores have started.
RESTORED_DAY = DAYS - RECOVERY_DAYS + 3
STEPS_PER_DAY = 10
SAMPLE_SECONDS = 0.05

# The number of nodes, and the MiB of changes at which the table is restored.
RESTORES = {1: [60, 120, 240, 480], 3: [120]}
TIMED_MIB = 480
# So many keys that nearly every write creates an item, and no change replaces another.
KEYS = 10**11
READ_BYTES = "stator_archive_read_bytes_total"


def enable_recovery(stator, client):
    """Returns when the base snapshot is stored."""
    specification = {"PointInTimeRecoveryEnabled": True}
    client.update_continuous_backups(TableName=TABLE, PointInTimeRecoverySpecification=specification)
    stator.wait_until(lambda: any(stator.archive.glob("manifests/*/*/chain.json")), "the base snapshot")


def scan(client, table, **options):
    return client.get_paginator("scan").paginate(TableName=table, ConsistentRead=True, **options)


def write_random(clients, numbers):
    """Replaces all of each item's value, so that not even its old and new image compress. Returns the values."""
    values = {key: os.urandom(ITEM_BYTES - len(f"pk{key}v")) for key in map("{:08}".format, numbers)}
    puts = [{"PutRequest": {"Item": {"pk": {"S": key}, "v": {"B": value}}}} for key, value in values.items()]
    for first in range(0, len(puts), BATCH_ITEMS):
        for client in clients:
            left = {TABLE: puts[first : first + BATCH_ITEMS]}
            while left:
                left = client.batch_write_item(RequestItems=left)["UnprocessedItems"]
    return values


def archive_bytes(stator):
    total = 0
    for folder, _, names in os.walk(stator.archive):
        for name in names:
            with suppress(FileNotFoundError):
                total += os.stat(f"{folder}/{name}").st_size
    return total


def archive_size(run):
    """The builds run side by side, because a size does not depend on the machine's speed."""
    items, day_seconds = run.items(ITEMS), max(DAY_SECONDS * run.scale, 1.5)
    with ExitStack() as stack:
        cluster = {"archive": True, "flags": time_scale(day_seconds)}
        builds = [stack.enter_context(servers.stator(run, build, **cluster)) for build in run.builds]
        clients = [create_table(stator, TABLE) for stator in builds]
        values = write_random(clients, range(items))
        for stator, client in zip(builds, clients):
            enable_recovery(stator, client)
        started_at, changes, sizes = time.monotonic(), items // 100, {stator.name: [] for stator in builds}
        for day in range(1, DAYS + 1):
            numbers = random.sample(range(items), changes)
            for step in range(STEPS_PER_DAY):
                values |= write_random(clients, numbers[step::STEPS_PER_DAY])
                until = started_at + (day - 1 + (step + 1) / STEPS_PER_DAY) * day_seconds
                sample_sizes(builds, sizes, day, until)
            if time.monotonic() > until + day_seconds:
                raise BenchError(f"the writes were more than a day late on day {day}. Is the machine idle?")
            if day == RESTORED_DAY:
                restored_at, expected = time.time(), dict(values)
                time.sleep(SAMPLE_SECONDS)
        check_restores(builds, clients, restored_at, expected)
        for name, samples in sizes.items():
            multiples = [(day, size / (items * ITEM_BYTES)) for day, size in samples]
            at_end, highest = dict(multiples)[RECOVERY_DAYS], max(multiple for _, multiple in multiples)
            run.record_values(name, "recovery", DAYS * changes, size_per_table=at_end, highest_per_table=highest)


def sample_sizes(builds, sizes, day, until):
    """Samples at least once."""
    while True:
        for stator in builds:
            sizes[stator.name].append((day, archive_bytes(stator)))
        if time.monotonic() >= until:
            return
        time.sleep(max(min(SAMPLE_SECONDS, until - time.monotonic()), 0))


def check_restores(builds, clients, at, expected):
    """A small archive counts only if it still has the old items."""
    for client in clients:
        client.restore_table_to_point_in_time(SourceTableName=TABLE, TargetTableName="restored", RestoreDateTime=at)
    for stator, client in zip(builds, clients):
        wait_active(stator, client, "restored", RESTORE_SECONDS_MAX)
        found = {item["pk"]["S"]: item["v"]["B"] for page in scan(client, "restored") for item in page["Items"]}
        if wrong := sum(found.get(key) != expected.get(key) for key in found.keys() | expected.keys()):
            raise BenchError(f"{wrong} items are wrong after {stator.name} restored day {RESTORED_DAY}")


class RestoredTable:
    """A table that was empty when its point-in-time recovery began, so that all of its items are changes."""

    def __init__(self, run, stator):
        self.run, self.stator, self.client = run, stator, create_table(stator, TABLE)
        self.items = self.restores = 0
        enable_recovery(stator, self.client)

    def count(self, table):
        return sum(page["Count"] for page in scan(self.client, table, Select="COUNT"))

    def grow(self, mib):
        """Adds items until the table has `mib`. The generator does not count its last requests, so scans do."""
        deadline = time.monotonic() + RESTORE_SECONDS_MAX
        while (batches := (round(mib * 2**20 / ITEM_BYTES) - self.items) // BATCH_ITEMS) > 0:
            if time.monotonic() > deadline:
                raise BenchError(f"{self.stator.name} took too long to write {mib:g} MiB. Is the machine idle?")
            # The rate bounds the number of writes.
            seconds = min(-(-batches // 1_000), 10)
            options = ["--rate", str(batches // seconds)]
            generator.measure_with_failures(self.run, self.stator, "batch-write", KEYS, seconds, options)
            self.items = self.count(TABLE)

    def split(self, count):
        node = self.stator.cluster.nodes[0]
        command = [node.binary, "tables", "split", TABLE, "--count", str(count), "--data", node.data]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def back_up(self):
        """Creates a backup in the chain of point-in-time recovery. Its manifest lists the files that it needs."""
        earlier = set(self.stator.archive.glob("manifests/*/*/backup-*.json"))
        self.backup = self.client.create_backup(TableName=TABLE, BackupName="timed")["BackupDetails"]["BackupArn"]

        def is_available():
            details = self.client.describe_backup(BackupArn=self.backup)["BackupDescription"]["BackupDetails"]
            return details["BackupStatus"] == "AVAILABLE"

        self.stator.wait_until(is_available, "the backup", RESTORE_SECONDS_MAX)
        (path,) = set(self.stator.archive.glob("manifests/*/*/backup-*.json")) - earlier
        manifest = json.loads(path.read_text().splitlines()[0])
        logs = manifest["parts"] + manifest.get("successors", [])
        if any(part["copy"] for part in manifest["parts"]):
            raise BenchError(f"the backup of {self.stator.name} has a base snapshot, so it does not measure changes")
        self.needed_bytes = sum(segment["file"]["bytes"] for one in logs for segment in one["segments"])

    def restore(self, workload):
        self.restores += 1
        name, read_before, started_at = f"restored-{self.restores}", self.stator.metric(READ_BYTES), time.monotonic()
        self.client.restore_table_from_backup(BackupArn=self.backup, TargetTableName=name)
        wait_active(self.stator, self.client, name, RESTORE_SECONDS_MAX)
        seconds, read = time.monotonic() - started_at, self.stator.metric(READ_BYTES) - read_before
        if (count := self.count(name)) != self.items:
            raise BenchError(f"{self.stator.name} restored {count} of {self.items} items")
        self.client.delete_table(TableName=name)
        values = {"mib": self.items * ITEM_BYTES / 2**20, "read_per_needed": read / self.needed_bytes}
        self.run.record_values(self.stator.name, workload, self.items, seconds=seconds, **values)


def restores(run):
    for nodes, sizes in RESTORES.items():
        with ExitStack() as stack:
            builds = [stack.enter_context(servers.stator(run, one, nodes=nodes, archive=True)) for one in run.builds]
            tables = [RestoredTable(run, stator) for stator in builds]
            for mib in sizes:
                log(f"  writing {mib * run.scale:g} MiB to {nodes} node(s)")
                for table in tables:
                    table.grow(mib * run.scale)
                    if nodes > 1:
                        # All partitions of the restored table then need the same log.
                        table.split(4)
                    table.back_up()
                is_timed = mib == TIMED_MIB
                for number in range(run.rounds(3) if is_timed else 1):
                    for table in alternate(tables, number):
                        for stator in builds if is_timed else ():
                            stator.wait_idle(seconds=1)
                        table.restore(f"restore-{nodes}-{mib}")
