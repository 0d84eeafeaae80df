"""Measures the reads of three nodes before and after the flushes of one are blocked, under the same steady writes."""

import re
import time
import urllib.request
from contextlib import ExitStack

from .. import generator, servers
from ..run import BenchError, alternate

ITEMS = 1_000
ITEM_BYTES = 16 * 1_024
WRITES_PER_SECOND = 250
# Each node gets this rate of each kind of read from a generator of its own, so that others cannot make up for it.
READS_PER_SECOND = 100
READS = ["strong-get", "get"]
WINDOW_SECONDS = 20
# The blocked node's write buffers take about 65 MiB, which the writes reach in 17 s.
FILL_SECONDS_MAX = 26
# The time for the generators to start, and for the last reads of a window to end.
MARGIN_SECONDS = 2


def is_stalled(node):
    """A node of an older build also stops serving its metrics."""
    try:
        with urllib.request.urlopen(f"{node.endpoint}/metrics", timeout=2) as reply:
            found = re.search(r"^stator_storage_rows_stalled (\S+)", reply.read().decode(), re.MULTILINE)
    except OSError:
        return True
    if not found:
        raise BenchError("the node has no metric stator_storage_rows_stalled. Measure a build that has it.")
    return float(found[1]) > 0


def wait_stalled(stator):
    """Returns the last time at which the last node was seen to accept writes."""
    seen_at = blocked_at = time.time()
    while True:
        polled_at = time.time()
        if is_stalled(stator.cluster.nodes[-1]):
            return seen_at
        if polled_at > blocked_at + FILL_SECONDS_MAX:
            raise BenchError(f"the blocked node of {stator.name} did not stall in time. Is the machine idle?")
        seen_at = polled_at
        time.sleep(0.5)


def in_window(latencies, start, seconds):
    return [ms for due_at, ms in latencies if start <= due_at < start + seconds]


def p99_ms(answered, due, seconds):
    """A request that failed or got no answer counts as if it had waited for the whole window."""
    return sorted(answered + [seconds * 1e3] * (due - len(answered)))[due * 99 // 100]


def measure(run, stator, seconds):
    """`seconds` is whole, because the generator sends the same number of requests in every second."""
    total_seconds = 2 * seconds + FILL_SECONDS_MAX + 2 * MARGIN_SECONDS
    with ExitStack() as stack:

        def start(workload, endpoints, rate):
            load = {"endpoints": endpoints, "rate": rate, "seconds": total_seconds, "item_bytes": ITEM_BYTES}
            return stack.enter_context(generator.in_background(run, stator, workload, ITEMS, **load))

        writer = start("put", stator.endpoints[:-1], WRITES_PER_SECOND)
        readers = {read: [start(read, [one], READS_PER_SECOND) for one in stator.endpoints] for read in READS}
        time.sleep(MARGIN_SECONDS)
        quiet_at = time.time()
        time.sleep(seconds)
        stator.disk.block_flushes()
        stalled_at = wait_stalled(stator)
        time.sleep(max(stalled_at + seconds + MARGIN_SECONDS - time.time(), 0))
        # The generators would otherwise wait for the time-outs of their last requests.
        stator.disk.heal()
        stator.check_running()
        writes_per_second = len(in_window(writer(), stalled_at, seconds)) / seconds
        for read, results in readers.items():
            latencies, due = [one for result in results for one in result()], len(results) * READS_PER_SECOND * seconds
            quiet, blocked = (in_window(latencies, at, seconds) for at in (quiet_at, stalled_at))
            values = {"quiet_p99_ms": p99_ms(quiet, due, seconds), "blocked_p99_ms": p99_ms(blocked, due, seconds)}
            values["blocked_per_quiet"] = values["blocked_p99_ms"] / values["quiet_p99_ms"]
            failed = max(due - len(blocked), 0)
            run.record_values(stator.name, read, len(blocked), failed, writes_per_second=writes_per_second, **values)


def reads(run):
    cluster = {"nodes": 3, "partitions": 6, "memory_mib": 512, "faulty_disk": True}
    for number in range(run.rounds(3)):
        for build in alternate([*run.builds], number):
            with servers.stator(run, build, **cluster) as stator:
                generator.load(run, stator, ["put"], ITEMS, item_bytes=ITEM_BYTES)
                stator.wait_until(lambda: all(stator.leader_counts()), "a leader on every node")
                measure(run, stator, max(round(WINDOW_SECONDS * run.scale), 3))
