"""Benchmark of how fast a region catches up after a network partition, and of the effect on client latency.

    bench/scripts/run drained_backlog

Uses two regions of one node each. `stator bench` puts items at a steady rate before the partition, during it, and while
the backlog drains.
"""

import math
import os
import re
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import two_regions as regions
from cluster import binary, wait_until

from ..measuring import read_arguments, log, log_medians

BASELINE_SECONDS = 15


def puts(region):
    found = re.findall(
        r'^stator_gateway_requests_total{operation="PutItem".* (\d+)$', region.node.metrics(), re.MULTILINE
    )
    return sum(map(int, found))


def waiting(region):
    return region.cluster.metric('stator_consumers_changes_pending{consumer="regions"}')


def p99_ms(latencies, since, until):
    rows = (re.split(r"[\s,]", line) for line in latencies.read_text().splitlines())
    return statistics.quantiles([int(us) / 1e3 for end, us, *_ in rows if since <= int(end) / 1e6 < until], n=100)[-1]


def disconnect_and_drain(home, away, args):
    """Returns when the link was cut, when it was healed, when the backlog was empty, and the puts during the outage."""
    wait_until(lambda: puts(home), 600, "the first put")
    time.sleep(2 * BASELINE_SECONDS)
    cut, before = time.time(), puts(home)
    away.proxy.cut()
    time.sleep(args.cut)
    healed, written = time.time(), puts(home) - before
    away.proxy.heal()
    wait_until(lambda: waiting(home) < args.rate, args.cut, "the end of the backlog")
    return cut, healed, time.time(), written


def one_round(args):
    with tempfile.TemporaryDirectory() as folder, regions.linked(Path(folder)) as (home, away):
        latencies, seconds = Path(folder) / "latencies", 3 * BASELINE_SECONDS + args.cut * 6 // 5
        command = [
            binary(),
            "bench",
            "--endpoints",
            home.node.endpoint,
            "--replica",
            f"{away.name}={away.node.endpoint}",
        ]
        command += ["--workloads", "put", "--items", str(args.items), "--item-bytes", str(args.item_bytes)]
        command += ["--rate", str(args.rate), "--keep"]
        command += ["--duration", f"{seconds}s", "--latencies", str(latencies), "--access-key", home.cluster.access_key]
        with subprocess.Popen(command, env=os.environ | {"AWS_SECRET_ACCESS_KEY": home.cluster.secret_key}) as bench:
            try:
                cut, healed, drained, written = disconnect_and_drain(home, away, args)
                assert bench.poll() is None, "the load ended before the backlog drained"
                assert bench.wait(seconds) == 0
            finally:
                bench.kill()
        baseline, draining = p99_ms(latencies, cut - BASELINE_SECONDS, cut), p99_ms(latencies, healed, drained)
    # Each put writes a random item, so estimate the number of distinct items.
    distinct = args.items * -math.expm1(-written / args.items)
    log(
        f"{written} puts of about {distinct:.0f} items drained in {drained - healed:.1f} s; "
        f"p99 {baseline:.1f} ms before, {draining:.1f} ms while draining"
    )
    return (healed - cut) / (drained - healed), draining / baseline


if __name__ == "__main__":
    args = read_arguments(
        __doc__,
        cut=(180, "duration of the network partition, in seconds"),
        rate=(300, "puts per second"),
        items=(100_000, "items in the table"),
        item_bytes=(1024, "item size; above 256 MB of pending old and new images, a scan replaces the change log"),
    )
    log_medians(
        ("drain / growth", "p99 while it drains / before the partition"), [one_round(args) for _ in range(args.rounds)]
    )
