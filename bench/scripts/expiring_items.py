"""Benchmark of writes to one table with and without TTL expiry in another. Results are in docs/performance/results.md.

    bench/scripts/run expiring_items

All items are loaded in advance. Then `stator bench` puts items, at random intervals or as fast as it can. Items expire
during the first `--seconds` of each round, and none expire during the next `--seconds`. The machine's speed drifts more
slowly than a round, so it affects both halves equally.
"""

import os
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import cluster as clusters
from batches import write_batch

from ..measuring import temporary_node, read_arguments, log

BATCH = 25
WRITERS = 4
# Time ignored at the start of each measured phase (with or without expiry). Expired items are deleted within 1.3 s.
WARM_UP_S = 1.5
# Writes that a measured phase needs for a meaningful p99. On a busy host, all of its writes may be excluded.
SAMPLES_MIN = 1_000
# Time that `stator bench` needs to create its tables and warm up.
PREPARED_S = 4


def load(cluster, table, begin, arguments):
    """Loads the items. In each round, `rate` items per second expire for `seconds`, then none for `seconds`."""
    client = cluster.client(attempts_max=10)
    in_a_round = arguments.rate * arguments.seconds

    def write(first):
        puts = []
        for number in range(first, first + BATCH):
            rounds, of_round = divmod(number, in_a_round)
            expires = begin + 2 * arguments.seconds * rounds + of_round // arguments.rate
            item = {"h": {"S": f"{number}"}, "expires": {"N": str(expires)}, "body": {"S": "x" * 200}}
            puts.append({"PutRequest": {"Item": item}})
        write_batch(client, table, puts)

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, range(0, in_a_round * arguments.rounds, BATCH)))


def raise_priority():
    """Gives the load generator real-time priority, which needs root.

    Real clients usually run on other machines, so the generator should not wait for a core that the node is using.
    """
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        # Standard output is already redirected to /dev/null here.
        warning = "without root, the load generator competes with the node for cores: expect higher percentiles"
        print(warning, file=sys.stderr, flush=True)


class StealMonitor(threading.Thread):
    """Records when the hypervisor stole CPU time. Latencies from those intervals do not reflect the node."""

    POLL_INTERVAL_S = 0.05

    def __init__(self):
        super().__init__(daemon=True)
        self.stolen_intervals = set()
        self.start()

    def run(self):
        before = self.stolen()
        while True:
            time.sleep(self.POLL_INTERVAL_S)
            now = self.stolen()
            if now > before:
                self.stolen_intervals.add(self.interval_of(time.time()))
            before = now

    def is_undisturbed(self, moment):
        """Whether no steal time was seen in the polling interval of `moment` or in the next one."""
        return self.stolen_intervals.isdisjoint((self.interval_of(moment), self.interval_of(moment) + 1))

    def interval_of(self, moment):
        return int(moment / self.POLL_INTERVAL_S)

    def stolen(self):
        return int(Path("/proc/stat").read_text().split(maxsplit=9)[8])


def start_bench(cluster, latencies, duration_s, arguments):
    """Starts `stator bench`. It writes each operation's end time and latency to `latencies`, in microseconds."""
    command = [
        clusters.binary(),
        "bench",
        "--endpoints",
        cluster.nodes[0].endpoint,
        "--workloads",
        "put",
        "--items",
        "1000",
    ]
    command += ["--item-bytes", "256", "--duration", f"{duration_s}s", "--warmup", "1s", "--latencies", str(latencies)]
    is_paced = arguments.writes > 0
    command += ["--connections", "16", "--rate", str(arguments.writes)] if is_paced else ["--connections", "64"]
    environment = {"AWS_ACCESS_KEY_ID": cluster.access_key, "AWS_SECRET_ACCESS_KEY": cluster.secret_key}
    return subprocess.Popen(
        command, env=environment, stdout=subprocess.DEVNULL, preexec_fn=raise_priority if is_paced else None
    )


def watch_lag(cluster, begin, arguments):
    """Returns the maximum expiry lag. Asserts that each round's items are deleted before the next round starts."""
    lag = 0
    in_a_round = arguments.rate * arguments.seconds
    for number in range(arguments.rounds):
        end = begin + 2 * arguments.seconds * (number + 1)
        while time.time() < end - 0.5:
            time.sleep(0.5)
            lag = max(lag, cluster.metric('stator_consumers_lag_seconds{consumer="expiry"}'))
        assert cluster.metric("stator_expiry_items_expired_total") == in_a_round * (number + 1), "expired items remain"
    return lag


def read_halves(latencies, begin, monitor, arguments):
    """Returns each round's write latencies in ms, as (with expiry, without). Skips intervals with steal time."""
    halves = [([], []) for _ in range(arguments.rounds)]
    excluded = [0, 0]
    for line in latencies.read_text().splitlines():
        ended_us, latency_us = map(int, line.split()[:2])
        half, since = divmod(ended_us / 1e6 - begin, arguments.seconds)
        if 0 <= half < 2 * arguments.rounds and since >= WARM_UP_S:
            if monitor.is_undisturbed(ended_us / 1e6):
                halves[int(half) // 2][int(half) % 2].append(latency_us / 1e3)
            else:
                excluded[int(half) % 2] += 1
    log(f"excluded because of CPU steal time: {excluded[1]} writes without expiry, {excluded[0]} with expiry")
    return halves


def percentile(latencies, number):
    return statistics.quantiles(latencies, n=100)[number - 1]


def log_cost(halves):
    """Prints percentiles over all rounds. One round's p99 is only its 25th slowest write, and varies by 20 %."""
    usable = [each for each in halves if min(map(len, each)) >= SAMPLES_MIN]
    ratios = [percentile(during, 99) / percentile(without, 99) for during, without in usable]
    log(f"p99 ratio per round: {', '.join(f'{each:.2f}' for each in ratios)}")
    during, without = ([latency for half in when for latency in half] for when in zip(*halves))
    for number in (50, 90, 99):
        of_during, of_without = percentile(during, number), percentile(without, number)
        log(f"p{number} without : during {of_without:.2f} : {of_during:.2f} ms, {of_during / of_without:.2f} times")


def main():
    arguments = read_arguments(
        __doc__,
        rate=(5_000, "items that expire per second"),
        seconds=(4, "duration of each half of a round, at least 2"),
        writes=(1_000, "writes per second to another table; 0 means as fast as 64 connections can"),
        load_seconds=(120, "how long loading may take"),
    )
    with temporary_node() as (cluster, folder):
        client = cluster.client()
        client.create_table(
            TableName="expiring",
            KeySchema=[{"AttributeName": "h", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "h", "AttributeType": "S"}],
            BillingMode="PAY_PER_REQUEST",
        )
        client.get_waiter("table_exists").wait(TableName="expiring", WaiterConfig={"Delay": 1, "MaxAttempts": 20})
        specification = {"Enabled": True, "AttributeName": "expires"}
        client.update_time_to_live(TableName="expiring", TimeToLiveSpecification=specification)
        begin = int(time.time()) + arguments.load_seconds
        load(cluster, "expiring", begin, arguments)
        log(f"{arguments.rate * arguments.seconds * arguments.rounds} items are loaded")
        assert time.time() < begin - PREPARED_S, "loading took too long: increase --load-seconds"
        time.sleep(max(0, begin - PREPARED_S - time.time()))
        latencies = folder / "latencies"
        duration_s = 2 * arguments.seconds * arguments.rounds + PREPARED_S
        monitor = StealMonitor()
        process = start_bench(cluster, latencies, duration_s, arguments)
        lag = watch_lag(cluster, begin, arguments)
        assert process.wait() == 0
        halves = read_halves(latencies, begin, monitor, arguments)
    log(f"maximum lag {lag} s")
    log_cost(halves)


if __name__ == "__main__":
    main()
