"""Benchmark of the CPU that an open console costs the node that serves it, as a share of one core.

Measures the node without a console, and then with each view open. The table `stator-bench-items` has a stream.

    bench/scripts/run open_console_cost
"""

import shutil
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from playwright.sync_api import sync_playwright

import cluster as clusters
from browser import Console
from tables import create_table

from ..measuring import cpu_seconds, log, read_arguments, wait_idle

TABLE = "stator-bench-items"
VIEWS = ["/cluster", "/tables", *(f"/tables/{TABLE}/{tab}" for tab in ("items", "stream", "backups", "load"))]
# The time for a view's first requests, which are not repeated.
LOAD_SECONDS = 5


def fill(cluster, args):
    signed = ["--access-key", cluster.access_key, "--secret-key", cluster.secret_key]
    puts = ["--workloads", "put", "--items", str(args.items), "--duration", "100ms", "--warmup", "0s", "--keep"]
    command = [clusters.binary(), "bench", "--endpoints", cluster.nodes[0].endpoint, *signed, *puts]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    stream = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
    cluster.client().update_table(TableName=TABLE, StreamSpecification=stream)
    for number in range(args.tables - 1):
        create_table(cluster.client(), f"table-{number}")
    wait_idle(cluster)


def cpu_percent(node, page, seconds):
    before, started = cpu_seconds(node.process.pid), time.monotonic()
    page.wait_for_timeout(1_000 * seconds)
    return 100 * (cpu_seconds(node.process.pid) - before) / (time.monotonic() - started)


def measure(cluster, page, args):
    """Returns the node's CPU use in percent by view. The view `None` is a closed console."""
    console, node = Console(page), cluster.nodes[0]
    used = {None: cpu_percent(node, page, args.seconds)}
    console.connect(cluster)
    for view in VIEWS:
        console.go(view)
        page.wait_for_timeout(1_000 * LOAD_SECONDS)
        used[view] = cpu_percent(node, page, args.seconds)
        assert not console.errors and not page.get_by_role("alert").count(), f"{view} shows an error"
    page.close()
    return used


if __name__ == "__main__":
    arguments = read_arguments(
        __doc__,
        nodes=(3, "nodes in the cluster"),
        tables=(20, "tables"),
        partitions=(100, "partitions of each table"),
        items=(1_000_000, "items of 1 KiB in one table"),
        seconds=(60, "how long each view stays open"),
    )
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        nodes = clusters.started_nodes(Path(folder), arguments.nodes, "--partitions", str(arguments.partitions))
        started = clusters.start(nodes)
        try:
            fill(started, arguments)
            rounds = [measure(started, browser.new_page(), arguments) for _ in range(arguments.rounds)]
        finally:
            started.kill()
    log(f"without a console: {statistics.median(used[None] for used in rounds):.2f} % of a core")
    for view in VIEWS:
        log(f"{view}: {statistics.median(used[view] - used[None] for used in rounds):+.2f} % (goal: under 2 %)")
