"""The sections that run one node under a memory limit that includes the page cache."""

import shutil
import time
from contextlib import ExitStack, contextmanager
from functools import partial

from . import generator, mongodb, servers
from .measuring import log
from .memory_limit import memory_limit
from .run import ITEM_BYTES, BenchError, alternate, data_folder

ITEMS = 4_000_000
BATCH_ITEMS = 25
SLICE_SECONDS = 15
READ_SECONDS = 3
READ_ROUNDS = 6


def limit_mib(run):
    # The node gets half of the limit, and needs at least 512 MiB.
    return max(round(2_048 * run.scale), 1_024)


@contextmanager
def loaded(run, database, items):
    """Yields the server, and a function that measures one workload on it for some seconds."""
    with data_folder() as folder:
        if shutil.disk_usage(folder).free < (needed := 3 * items * ITEM_BYTES + 2**30):
            raise BenchError(f"{needed / 1e9:.0f} GB of free disk are needed. Set TMPDIR to a folder on a larger disk.")
    log(f"  loading {items:,} items into {database}")
    with memory_limit(database, limit_mib(run)) as wrapper:
        if database == "mongodb":
            with mongodb.mongodb(run, limit_mib(run) // 2, wrapper) as server:
                server.load([], items)
                yield server, server.measure
        else:
            with servers.stator(run, database, memory_mib=limit_mib(run) // 2, wrapper=wrapper) as server:
                generator.load(run, server, ["put"], items)
                yield server, partial(_measure_stator, run, server, items)


def _measure_stator(run, stator, items, workload, seconds, warmup=None):
    (sample,) = generator.measure(run, stator, [workload], items, seconds, warmup=warmup)
    return sample


def write(run, server, measure, workload, items):
    """Overwrites at least `items` random items, and returns a sample whose costs include all resulting compaction."""
    per_operation = BATCH_ITEMS if workload == "batch-write" else 1
    server.wait_idle()
    (cpu, written), start = server.usage(), time.monotonic()
    slices, done, seconds = [], 0, run.seconds(1)
    while done < items:
        slices.append(measure(workload, seconds, warmup=0))
        done += slices[-1]["operations"] * per_operation
        left = max(items - done, 0) * (time.monotonic() - start) / done
        log(f"  {workload} on {server.name}: {done:,} of {items:,} items, about {left:.0f} s left")
        seconds = min(max(left, run.seconds(1)), SLICE_SECONDS)
    server.wait_idle()
    cpu_after, written_after = server.usage()
    operations = sum(part["operations"] for part in slices)
    return {
        "database": server.name,
        "workload": workload,
        "operations": operations,
        "failed": sum(part["failed"] for part in slices),
        "per_second": operations / sum(part["operations"] / part["per_second"] for part in slices),
        # A median would hide the slices in which compaction stalled the writes.
        "p99_ms": max(part["p99_ms"] for part in slices),
        "cpu_us": (cpu_after - cpu) / operations * 1e6,
        "written_per_byte": (written_after - written) / (done * ITEM_BYTES),
    }


def measure_tables(run, databases, items, *, overwrites, puts, reads):
    """Loads a table into each database, overwrites it `overwrites` times, and measures `puts` puts and the `reads`.

    All databases finish a step before the next begins, so that the measurements to compare are close in time.
    """
    record = partial(run.record, items=items, limit_mib=limit_mib(run))
    writes = [("batch-write", overwrites * items)] if overwrites else []
    with ExitStack() as stack:
        tables = [stack.enter_context(loaded(run, database, items)) for database in databases]
        # Stator's puts directly follow its overwrites. In a pause it would flush their last items, and nothing would
        # count that work.
        for number, (workload, count) in enumerate([*writes, ("put", puts)], start=1):
            for server, measure in alternate(tables, number):
                sample = write(run, server, measure, workload, count)
                record(sample | {"directory_per_byte": server.directory_bytes() / (items * ITEM_BYTES)})
        for workload in reads:
            for number in range(READ_ROUNDS):
                for _, measure in alternate(tables, number):
                    record(measure(workload, run.seconds(READ_SECONDS)))


def large(run):
    # The puts must fill the write buffers several times, or most of their compaction would never happen.
    items = run.items(ITEMS)
    measure_tables(run, run.builds, items, overwrites=2, puts=items // 4, reads=["strong-get", "scan"])


def sizes(run):
    mongodb.program()
    for share in (1 / 64, 1 / 8, 1 / 2, 1):
        for database in [*run.builds, "mongodb"]:
            # MongoDB's load generator is slower, and its costs need fewer writes to show: it has no compaction.
            puts = run.items(100_000 if database == "mongodb" else 500_000)
            measure_tables(run, [database], run.items(ITEMS * share), overwrites=0, puts=puts, reads=["strong-get"])
