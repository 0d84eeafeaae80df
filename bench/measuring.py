"""Helpers shared by the benchmarks."""

import argparse
import os
import statistics
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import cluster as clusters

TICKS = os.sysconf("SC_CLK_TCK")
STARTED_AT = time.monotonic()


def log(text):
    print(f"{time.monotonic() - STARTED_AT:7.1f} s  {text}", flush=True)


def resident_mib(pid):
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def peak_resident_mib(pid):
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) / 1024


def cpu_seconds(pid):
    """Reads the clock that clock_getcpuclockid(3) returns on Linux, because /proc counts only in ticks of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def wait_idle(cluster):
    """Waits for the compactions of earlier writes, which would distort the next measurement."""
    before = None
    while True:
        used = sum(cpu_seconds(node.process.pid) for node in cluster.nodes)
        if before is not None and used - before < 0.1 * len(cluster.nodes):
            return os.sync()
        before = used
        time.sleep(2)


def read_arguments(description, **numbers):
    """Parses the command line. Each keyword defines an option as (default, help). `--rounds` is always added."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, (default, text) in numbers.items():
        parser.add_argument(f"--{name.replace('_', '-')}", type=type(default), default=default, help=text)
    parser.add_argument("--rounds", type=int, default=3)
    return parser.parse_args()


@contextmanager
def temporary_node():
    """Yields a one-node cluster and a folder for measurements, and removes both afterwards."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = clusters.start(clusters.one_node(Path(folder)))
        try:
            yield cluster, Path(folder)
        finally:
            cluster.kill()


def log_medians(names, rounds):
    """Prints the median of each statistic. Each element of `rounds` has its values in the order of `names`."""
    for name, values in zip(names, zip(*rounds)):
        log(f"median of {name}: {statistics.median(values):.2f}")
