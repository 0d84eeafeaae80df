"""What the measuring programs of this folder share."""

import argparse
import os
import statistics
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import cluster as clusters

TICKS = os.sysconf("SC_CLK_TCK")
BEGUN = time.monotonic()


def say(text):
    print(f"{time.monotonic() - BEGUN:7.1f} s  {text}", flush=True)


def resident_mib(pid):
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def peak_resident_mib(pid):
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM:")) / 1024


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def read_arguments(description, **numbers):
    """Each number with its default and what it is; how many rounds there are is asked everywhere."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, (default, text) in numbers.items():
        parser.add_argument(f"--{name.replace('_', '-')}", type=type(default), default=default, help=text)
    parser.add_argument("--rounds", type=int, default=3)
    return parser.parse_args()


def write_batch(client, table, requests):
    """Again and again, until all of them were taken."""
    while requests:
        requests = client.batch_write_item(RequestItems={table: requests})["UnprocessedItems"].get(table, [])


@contextmanager
def own_node():
    """One node and a folder for what is measured; both are gone afterwards."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = clusters.start(clusters.one_node(Path(folder)))
        try:
            yield cluster, Path(folder)
        finally:
            cluster.kill()


def say_medians(names, rounds):
    """`rounds`: of each its figures, in the order of their names."""
    for name, values in zip(names, zip(*rounds)):
        say(f"median of {name}: {statistics.median(values):.2f}")
