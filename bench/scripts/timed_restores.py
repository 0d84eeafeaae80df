"""Benchmark of the speed of a restore, and of the p99 of puts at half their top rate while it runs.

With --baseline, each round measures that binary and then STATOR_BINARY, and the last line compares their speeds.

    bench/scripts/run timed_restores --baseline old/stator
"""

import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import cluster as clusters

from ..measuring import cpu_seconds, log, log_medians, read_arguments, wait_idle

TABLE = "stator-bench-items"
POLL_INTERVAL_SECONDS = 0.1
WARMUP_SECONDS = 2
STATS = ("seconds of a restore", "CPU seconds of a restore", "seconds of a restore beside puts", "p99 / quiet p99")


class Benchmark:
    def __init__(self, folder, binary, args):
        cluster = clusters.started_nodes(folder, args.nodes, "--archive", str(folder / "archive"))
        for node in cluster.nodes:
            node.binary = binary
        self.cluster = clusters.start(cluster)
        self.folder, self.args, self.client = folder, args, self.cluster.client()

    def bench(self, *more):
        """Starts `stator bench` of STATOR_BINARY, so that both builds get the same load."""
        endpoints = ",".join(node.endpoint for node in self.cluster.nodes)
        signed = ["--access-key", self.cluster.access_key, "--secret-key", self.cluster.secret_key]
        command = [clusters.binary(), "bench", "--endpoints", endpoints, *signed, "--keep", "--warmup", "0s"]
        return subprocess.Popen([*command, "--workloads", "put", *map(str, more)], stdout=subprocess.DEVNULL)

    def puts(self, seconds, *more):
        """Starts puts to another table."""
        table = ["--table-prefix", "clients", "--items", 1000]
        return self.bench(*table, "--duration", f"{seconds:.0f}s", "--latencies", self.folder / "latencies", *more)

    def latencies(self):
        """Returns the end time in seconds and the latency in ms of each request of the last `puts`."""
        lines = (line.replace(",", " ").split() for line in (self.folder / "latencies").read_text().splitlines())
        return [(int(end) / 1e6, int(took) / 1000) for end, took, *_ in lines]

    def cpu_seconds(self):
        return sum(cpu_seconds(node.process.pid) for node in self.cluster.nodes)

    def back_up(self):
        assert self.bench("--items", self.args.items, "--duration", "100ms").wait() == 0
        self.backup = self.client.create_backup(TableName=TABLE, BackupName="timed")["BackupDetails"]["BackupArn"]
        details = lambda: self.client.describe_backup(BackupArn=self.backup)["BackupDescription"]["BackupDetails"]
        while details()["BackupStatus"] == "CREATING":
            time.sleep(POLL_INTERVAL_SECONDS)

    def restore(self, name):
        """Restores the backup, and returns the times at which the restore started and ended."""
        started_at = time.time()
        self.client.restore_table_from_backup(BackupArn=self.backup, TargetTableName=name)
        while self.client.describe_table(TableName=name)["Table"]["TableStatus"] != "ACTIVE":
            time.sleep(POLL_INTERVAL_SECONDS)
        return started_at, time.time()

    def top_rate(self):
        assert self.puts(self.args.quiet_seconds).wait() == 0
        return len(self.latencies()) / self.args.quiet_seconds

    def restore_beside_puts(self, rate, seconds_expected):
        """Returns the duration of a restore beside `rate` puts a second, and their p99 over the p99 before it."""
        quiet_seconds = self.args.quiet_seconds
        load = self.puts(WARMUP_SECONDS + quiet_seconds + seconds_expected, "--rate", int(rate))
        try:
            time.sleep(WARMUP_SECONDS + quiet_seconds)
            started_at, ended_at = self.restore("beside-puts")
            if load.poll() is not None:
                log("the puts ended before the restore did, so its last part ran alone: raise --slowdown-max")
            assert load.wait() == 0
        finally:
            load.kill()
        latencies = self.latencies()

        def p99(first, last):
            times = sorted(took for end, took in latencies if first <= end < last)
            return times[len(times) * 99 // 100]

        quiet, meanwhile = p99(started_at - quiet_seconds, started_at), p99(started_at, ended_at)
        log(f"{rate:.0f} puts a second: p99 {quiet:.1f} ms, and {meanwhile:.1f} ms during the restore")
        return ended_at - started_at, meanwhile / quiet

    def measure(self):
        """Returns the values of STATS."""
        self.back_up()
        wait_idle(self.cluster)
        cpu_before = self.cpu_seconds()
        started_at, ended_at = self.restore("alone")
        seconds, cpu = ended_at - started_at, self.cpu_seconds() - cpu_before
        log(f"restore: {seconds:.1f} s, and {cpu:.1f} s of CPU")
        wait_idle(self.cluster)
        rate = self.top_rate() / 2
        wait_idle(self.cluster)
        return seconds, cpu, *self.restore_beside_puts(rate, self.args.slowdown_max * seconds)


def measure(binary, args):
    log(binary)
    with tempfile.TemporaryDirectory() as folder:
        benchmark = Benchmark(Path(folder), binary, args)
        try:
            return benchmark.measure()
        finally:
            benchmark.cluster.kill()


if __name__ == "__main__":
    arguments = read_arguments(
        __doc__,
        items=(1_000_000, "items of 1 KiB in the table"),
        nodes=(3, "nodes in the cluster"),
        baseline=("", "another binary to compare with"),
        quiet_seconds=(10, "how long to measure puts without a restore"),
        slowdown_max=(5, "how long the puts continue, as a multiple of the duration of a restore without them"),
    )
    binaries = [binary for binary in (arguments.baseline, clusters.binary()) if binary]
    rounds = [[measure(binary, arguments) for binary in binaries] for _ in range(arguments.rounds)]
    for binary, results in zip(binaries, zip(*rounds)):
        log(binary)
        log_medians(STATS, results)
    if arguments.baseline:
        log(f"median speed / baseline speed: {statistics.median(old[0] / new[0] for old, new in rounds):.2f}")
