"""Measures the resources that the nodes use, and finds those that keep growing."""

import collections
import os
import shutil
import statistics
from pathlib import Path

MIB = 1 << 20
DISK, ARCHIVE, ARCHIVE_FILES = "Disk, MiB", "Archive, MiB", "Archive, files"
MEMORY, OPEN_FILES, PARTITIONS = "Memory, MiB", "Open files", "Partitions"
LATENCY, RATE = "p99 of writes, ms", "Writes a second"
QUANTITIES = (DISK, ARCHIVE, ARCHIVE_FILES, MEMORY, OPEN_FILES, PARTITIONS, LATENCY, RATE)
HOME, FIRST_NODE, AWAY = "four nodes", "first node", "second region"
# A resource may grow by a tenth plus this much, which covers one more file, split or write buffer.
SLACK = {DISK: 32, ARCHIVE: 16, ARCHIVE_FILES: 50, MEMORY: 16, OPEN_FILES: 15, PARTITIONS: 2}
# Metadata snapshots stay for 36 days, so their number may grow for almost the whole run.
METADATA = "metadata"

Sample = collections.namedtuple("Sample", "day quantity source value")


def measure(deployment, latencies, seconds):
    """Yields (quantity, source, value). `latencies` are those of the writes in the last `seconds`."""
    yield DISK, HOME, sum(shutil.disk_usage(node.data).used for node in deployment.home.cluster.nodes) / MIB
    yield DISK, AWAY, shutil.disk_usage(deployment.away.node.data).used / MIB
    sizes = dict(file_sizes(deployment.archive))
    yield ARCHIVE, HOME, sum(sizes.values()) / MIB
    yield ARCHIVE_FILES, HOME, sum(not path.startswith(str(deployment.archive / METADATA)) for path in sizes)
    for source, region, node in ((FIRST_NODE, HOME, deployment.home.node), (AWAY, AWAY, deployment.away.node)):
        process = Path(f"/proc/{node.process.pid}")
        yield MEMORY, source, int((process / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") / MIB
        yield OPEN_FILES, source, len(os.listdir(process / "fd"))
        if status := node.status():
            yield PARTITIONS, region, len(status["partitions"])
    yield RATE, HOME, len(latencies) / seconds
    if latencies:
        yield LATENCY, HOME, sorted(latencies)[len(latencies) * 99 // 100] * 1_000


def file_sizes(folder):
    for parent, _, names in os.walk(folder):
        for name in names:
            try:
                yield f"{parent}/{name}", os.stat(f"{parent}/{name}").st_size
            except FileNotFoundError:
                pass


def trends(samples, days):
    """Compares the last quarter of the run with the one before it, by which time every retention period has passed.

    Yields (text, is_wrong) for each resource, and for the rate of writes.
    """
    quarters = collections.defaultdict(lambda: ([], []))
    for sample in samples:
        if sample.day >= days / 2:
            quarters[sample.quantity, sample.source][sample.day >= days * 3 / 4].append(sample.value)
    for (quantity, source), values in quarters.items():
        before, after = (statistics.fmean(quarter) for quarter in values)
        has_grown = quantity in SLACK and after > 1.1 * before + SLACK[quantity]
        has_slowed = quantity == RATE and after < 0.9 * before
        yield f"{quantity} ({source}): {before:,.0f}, then {after:,.0f}", has_grown or has_slowed
