"""Benchmark of backup, restore, export and point-in-time recovery on one node, and of their effect on clients.

    bench/scripts/run timed_backups --items 1000000
"""

import os
import subprocess
import tempfile
import time
from pathlib import Path

import cluster as clusters
from exports import recoverable

from ..measuring import cpu_seconds, read_arguments, resident_mib, log, log_medians

TABLE = "stator-bench-items"
CLIENTS_TABLE = "clients-items"
QUIET_SECONDS = 5
POLL_INTERVAL_SECONDS = 0.1


class Benchmark:
    def __init__(self, folder, args):
        self.cluster = clusters.start(clusters.started_nodes(folder, 1, "--archive-interval", "5s"))
        self.folder, self.args, self.client = folder, args, self.cluster.client()
        self.pid = self.cluster.nodes[0].process.pid

    def bench(self, *more):
        signed = ["--access-key", self.cluster.access_key, "--secret-key", self.cluster.secret_key]
        command = [
            clusters.binary(),
            "bench",
            "--endpoints",
            self.cluster.nodes[0].endpoint,
            *signed,
            "--keep",
            "--warmup",
            "0s",
        ]
        return subprocess.Popen([*command, "--workloads", "put", *map(str, more)], stdout=subprocess.DEVNULL)

    def until(self, is_done):
        """Waits until `is_done`, and returns the node's peak resident memory during the wait, in MiB."""
        most = 0
        while not is_done():
            most = max(most, resident_mib(self.pid))
            time.sleep(POLL_INTERVAL_SECONDS)
        return most

    def wait_idle(self):
        """Waits for the compactions of earlier writes to finish, since they would distort the baseline."""
        before = -1
        while cpu_seconds(self.pid) - before > 0.1:
            before = cpu_seconds(self.pid)
            time.sleep(2)
        os.sync()

    def load(self):
        """Loads the table with `stator bench`, which uses BatchWriteItem."""
        assert self.bench("--items", self.args.items, "--duration", "100ms").wait() == 0

    def copy(self):
        mib = self.args.items // 1024
        subprocess.run(
            ["dd", "if=/dev/zero", f"of={self.folder}/copy", "bs=1M", f"count={mib}", "conv=fsync", "status=none"],
            check=True,
        )
        (self.folder / "copy").unlink()

    def back_up(self):
        self.backup = self.client.create_backup(TableName=TABLE, BackupName="timed")["BackupDetails"]["BackupArn"]
        details = lambda: self.client.describe_backup(BackupArn=self.backup)["BackupDescription"]["BackupDetails"]
        self.until(lambda: details()["BackupStatus"] == "AVAILABLE")

    def restore(self):
        name = f"restored-{time.time_ns()}"
        self.client.restore_table_from_backup(BackupArn=self.backup, TargetTableName=name)
        self.until(lambda: self.client.describe_table(TableName=name)["Table"]["TableStatus"] == "ACTIVE")

    def export_mib(self):
        """Runs an export and returns the node's peak additional memory, in MiB."""
        (self.cluster.nodes[0].data / "buckets" / "lake").mkdir(parents=True)
        table = recoverable(self.client, TABLE)
        self.back_up()
        idle = resident_mib(self.pid)
        arn = self.client.export_table_to_point_in_time(TableArn=table, S3Bucket="lake")["ExportDescription"][
            "ExportArn"
        ]
        describe = lambda: self.client.describe_export(ExportArn=arn)["ExportDescription"]
        most = self.until(lambda: describe()["ExportStatus"] != "IN_PROGRESS")
        assert describe()["ItemCount"] == self.args.items, describe()
        return most - idle

    def clients(self, seconds, *more):
        return self.bench(
            "--table-prefix",
            "clients",
            "--items",
            1000,
            "--rate",
            self.args.rate,
            "--duration",
            f"{seconds:.0f}s",
            *more,
        )

    def p99_ratio(self, work, seconds):
        """Returns the p99 of puts to another table during `work`, which takes about `seconds`, over the p99 before."""
        self.wait_idle()
        latencies = self.folder / f"latencies-{work.__name__}"
        load = self.clients(2 * QUIET_SECONDS + seconds, "--latencies", latencies)
        time.sleep(QUIET_SECONDS + 2)
        started_at = time.time()
        ended = started_at + timed(work)
        load.wait()
        lines = [line.replace(",", " ").split() for line in latencies.read_text().splitlines()]

        def p99(first, last):
            times = sorted(int(took) / 1000 for end, took, *_ in lines if first <= int(end) / 1e6 < last)
            return times[len(times) * 99 // 100]

        quiet, meanwhile = p99(started_at - QUIET_SECONDS, started_at), p99(started_at, ended)
        log(f"p99 {quiet:.1f} ms, and {meanwhile:.1f} ms during {work.__name__}")
        return meanwhile / quiet

    def cpu_of_puts(self):
        self.wait_idle()
        before = cpu_seconds(self.pid)
        self.clients(2 * QUIET_SECONDS).wait()
        return cpu_seconds(self.pid) - before


def timed(work):
    started_at = time.monotonic()
    work()
    seconds = time.monotonic() - started_at
    log(f"{work.__name__}: {seconds:.1f} s")
    return seconds


STATS = (
    "backup speed / dd speed",
    "restore speed / dd speed",
    "restore speed / BatchWriteItem speed",
    "p99 during a backup / baseline p99",
    "p99 during a restore / baseline p99",
    "CPU time of puts with / without point-in-time recovery",
    "additional MiB during an export",
)


def measure(node):
    seconds = []
    for work in (node.load, node.copy, node.back_up, node.restore):
        node.wait_idle()
        seconds.append(timed(work))
    load, copy, backup, restore = seconds
    noticed = node.p99_ratio(node.back_up, backup), node.p99_ratio(node.restore, restore)
    without = node.cpu_of_puts()
    recoverable(node.client, CLIENTS_TABLE)
    return copy / backup, copy / restore, load / restore, *noticed, node.cpu_of_puts() / without, node.export_mib()


if __name__ == "__main__":
    arguments = read_arguments(
        __doc__, items=(1_000_000, "items of 1 KiB in the table"), rate=(1000, "client puts per second")
    )
    rounds = []
    for _ in range(arguments.rounds):
        with tempfile.TemporaryDirectory() as temporary:
            benchmark = Benchmark(Path(temporary), arguments)
            try:
                rounds.append(measure(benchmark))
            finally:
                benchmark.cluster.kill()
    log_medians(STATS, rounds)
