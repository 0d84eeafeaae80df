"""Measures throughput against the number of nodes, and the delay of a split. See docs/performance/scale-out.md.

Each node is held to the same CPU quota, so this needs root. Exits with status 1 if the run is not valid.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import cluster as clusters

from ..cpu_quota import CpuQuota
from ..measuring import TICKS, cpu_seconds, log
from ..svg import Axis, Panel, Series, chart

TABLE = "stator-bench-items"
WORKLOADS = {"put": "PutItem", "strong-get": "Strongly consistent GetItem", "transact": "TransactWriteItems"}
# Transactions need more items, so that few of them conflict.
TRANSACTION_FLAGS = ["--request-tokens", "--items", "20000", "--item-bytes", "200"]
# The result of a stage is the median of this many consecutive windows.
WINDOWS = 3
THROTTLED_MIN = 0.9
# The CPU time that other processes and the hypervisor may take in a valid window, in cores.
OTHER_CORES_MAX = 0.15


def read_arguments(words=None):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=["throughput", "transactions", "split"])
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 9], help="the cluster's size in each stage")
    parser.add_argument("--cores", type=float, default=0.15, help="the CPU quota of each node")
    parser.add_argument("--connections", type=int, default=32, help="per node")
    parser.add_argument("--seconds", type=int, default=70, help="the limit for each workload in each stage")
    parser.add_argument("--window", type=int, default=4, help="seconds")
    parser.add_argument("--node-flags", default="--balance-interval 1s", help="more flags for `stator start`")
    parser.add_argument("--splits", type=int, default=3)
    parser.add_argument("--split-rate", type=int, default=500, help="puts per second during a split")
    parser.add_argument("--remembered-ids", type=int, default=0, help="writes before each split, up to 65536")
    parser.add_argument("--plot", type=Path, default=Path("scale-out.svg"))
    return parser.parse_args(words)


def start_bench(cluster, report, workload, seconds, *more):
    """Starts `stator bench` on a table that it keeps. It spreads its connections over all nodes."""
    command = [clusters.binary(), "bench", "--endpoints", cluster.nodes[0].endpoint, "--workloads", workload]
    command += TRANSACTION_FLAGS if workload == "transact" else ["--items", "2000"]
    command += ["--duration", f"{seconds}s", "--warmup", "500ms", "--keep", "--json", report, *more]
    keys = {"AWS_ACCESS_KEY_ID": cluster.access_key, "AWS_SECRET_ACCESS_KEY": cluster.secret_key}
    return subprocess.Popen(map(str, command), env=keys, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


def measurement(bench, report):
    errors = bench.communicate()[1]
    assert bench.returncode == 0, errors
    return json.loads(report.read_text())["measurements"][0]


def start_replicated(cluster):
    clusters.start(cluster, 120)
    clusters.wait_until(lambda: cluster.nodes[0].status()["health"] == "healthy", 120, "a healthy cluster")


def partitions_count(cluster):
    return next(table["partitions"] for table in cluster.nodes[0].status()["tables"] if table["name"] == TABLE)


def other_cpu_seconds(cluster):
    """Returns the machine's busy and stolen time, without that of the nodes, this script and its finished children."""
    user, nice, system, _, _, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    own = sum(os.times()[:4]) + sum(cpu_seconds(node.process.pid) for node in cluster.nodes)
    return (user + nice + system + irq + softirq + steal) / TICKS - own


def counters(cluster):
    """Returns the number of forwarded commands and the number of client requests, summed over all nodes."""
    lines = [line for node in cluster.nodes for line in node.metrics().splitlines()]
    names = ("stator_cluster_commands_forwarded_total", "stator_gateway_requests_total")
    return [sum(float(line.split()[-1]) for line in lines if line.startswith(name)) for name in names]


def measure_window(cluster, quotas, report, workload, arguments):
    pids = ",".join(str(node.process.pid) for node in cluster.nodes)
    more = ["--reuse", "--connections", arguments.connections * len(cluster.nodes), "--pids", pids]
    counted, other, started = counters(cluster), other_cpu_seconds(cluster), time.monotonic()
    bench = start_bench(cluster, report, workload, arguments.window, *more)
    # Count throttled periods only while the load generator is sure to be running.
    time.sleep(0.5)
    before = [quota.periods() for quota in quotas]
    time.sleep(arguments.window)
    after = [quota.periods() for quota in quotas]
    result = measurement(bench, report)
    other = (other_cpu_seconds(cluster) - other) / (time.monotonic() - started)
    forwarded, requests = (now - earlier for now, earlier in zip(counters(cluster), counted))
    throttled = [(new[1] - old[1]) / max(1, new[0] - old[0]) for old, new in zip(before, after)]
    return {
        "rate": result["operations_per_second"],
        "cpu_us": result["server_cpu_us_per_operation"],
        "operations": result["operations"],
        "failed": result["failed"],
        "forwarded": forwarded / max(1, requests),
        "throttled": max(throttled),
        "least_throttled": min(throttled),
        "other_cores": other,
        "partitions": partitions_count(cluster),
    }


def is_settled(windows):
    """Returns whether every node used up its quota in the last windows, with no split in between."""
    last = windows[-WINDOWS:]
    is_saturated = all(window["least_throttled"] > THROTTLED_MIN for window in last)
    return is_saturated and len({window["partitions"] for window in last}) == 1


def measure_stage(cluster, quotas, report, workload, arguments):
    """Runs a workload until the balancer has adapted to it. Returns the medians of the last windows.

    The first stage is the baseline, so it returns its best consecutive windows instead.
    """
    is_baseline = len(cluster.nodes) == arguments.nodes[0]
    # On three nodes, every node applies every write, so the balancer has nothing to improve.
    seconds = arguments.seconds / 3 if workload != "strong-get" and len(cluster.nodes) <= 3 else arguments.seconds
    windows, end = [], time.monotonic() + seconds
    while len(windows) <= WINDOWS or (time.monotonic() < end and not is_settled(windows)):
        windows.append(measure_window(cluster, quotas, report, workload, arguments))
        values = ", ".join(f"{name} {value:.4g}" for name, value in windows[-1].items())
        log(f"{len(cluster.nodes)} nodes, {workload}: {values}")
    runs = [windows[at : at + WINDOWS] for at in range(len(windows) - WINDOWS + 1)]
    medians = [{name: statistics.median(window[name] for window in run) for name in run[0]} for run in runs]
    result = max(medians, key=lambda median: median["rate"]) if is_baseline else medians[-1]
    totals = {name: sum(window[name] for window in windows) for name in ("operations", "failed")}
    return result | totals | {"nodes": len(cluster.nodes)}


class GrowingCluster:
    """The nodes of the first stage, with the tables of `workload`. That workload also runs while nodes join.

    `cleanup` stops the nodes. `binary` replaces STATOR_BINARY for them.
    """

    def __init__(self, cleanup, folder, arguments, workload, *flags, binary=None):
        flags = ["--threads", "1", *flags, *arguments.node_flags.split()]
        self.cluster = clusters.started_nodes(folder, arguments.nodes[-1], *flags)
        self._nodes, self._quotas = self.cluster.nodes, []
        self._report, self._arguments, self._workload = folder / "report.json", arguments, workload
        for node in self._nodes:
            self._quotas.append(CpuQuota(f"stator-bench-{os.getpid()}-{node.port}", arguments.cores))
            cleanup.callback(self._quotas[-1].remove)
            cleanup.callback(node.kill)
            node.binary, node.wrapper = binary or node.binary, self._quotas[-1].wrapper()
        self.cluster.nodes = self._nodes[: arguments.nodes[0]]
        start_replicated(self.cluster)
        measurement(start_bench(self.cluster, self._report, workload, 1), self._report)

    def grow(self, count):
        """Adds nodes until there are `count`. Returns the number of requests that failed meanwhile."""
        if not (joining := self._nodes[len(self.cluster.nodes) : count]):
            return 0
        bench = start_bench(self.cluster, self._report, self._workload, self._arguments.window, "--reuse")
        self.cluster.nodes = self.cluster.nodes + [node.start() for node in joining]
        for node in joining:
            node.wait_ready(120)
        return measurement(bench, self._report)["failed"]

    def measure(self, function, workload):
        """`function` is `measure_window` or `measure_stage`."""
        return function(self.cluster, self._quotas[: len(self.cluster.nodes)], self._report, workload, self._arguments)

    def problems(self, results):
        """Returns the reasons why `results`, which has each workload's stages, is not valid."""
        problems = ["the binary is a debug build"] if "debug build" in self._nodes[0].log.read_text() else []
        if "strong-get" in results and results["strong-get"][0]["least_throttled"] < 0.5:
            problems.append("the baseline of gets is too low, because a node was still mostly idle; raise --seconds")
        for workload, stages in results.items():
            for stage in stages:
                name = f"{workload} on {stage['nodes']} nodes"
                if stage["throttled"] <= THROTTLED_MIN:
                    problems.append(f"{name}: no node was limited by its quota; raise --connections or lower --cores")
                if stage["other_cores"] > OTHER_CORES_MAX:
                    problems.append(f"{name}: other work took {stage['other_cores']:.2f} cores")
        return problems


def measure_throughput(folder, arguments, workloads, *flags):
    """Returns each workload's results, one for each stage, and the reasons why the run is not valid."""
    results = {workload: [] for workload in workloads}
    with ExitStack() as cleanup:
        growing = GrowingCluster(cleanup, folder, arguments, workloads[0], *flags)
        for count in arguments.nodes:
            failed_in_join = growing.grow(count)
            for workload, stages in results.items():
                stages.append(growing.measure(measure_stage, workload))
            results[workloads[0]][-1]["failed"] += failed_in_join
    return results, growing.problems(results)


def table(results):
    lines = [
        "| Workload | Nodes | Partitions | Requests/s | Ratio | CPU, µs | Forwarded | Throttled | Failed |",
        "|---|--:|--:|--:|--:|--:|--:|--:|--:|",
    ]
    for workload, stages in results.items():
        lines += [
            f"| {WORKLOADS[workload]} | {stage['nodes']} | {stage['partitions']} | {stage['rate']:,.0f} "
            f"| {stage['rate'] / stages[0]['rate']:.2f} | {stage['cpu_us']:.0f} | {stage['forwarded']:.0%} "
            f"| {stage['least_throttled']:.0%} to {stage['throttled']:.0%} | {stage['failed']} |"
            for stage in stages
        ]
    return "\n".join(lines)


def plot(results):
    """Returns an SVG chart of throughput against nodes, relative to the first stage."""
    counts = [stage["nodes"] for stage in results["put"]]

    def relative(name, colour, values):
        return Series(name, colour, [(count, *[value / values[0]] * 3) for count, value in zip(counts, values)])

    series = [relative("Linear scaling", "#999999", counts)]
    for (workload, stages), colour in zip(results.items(), ("#0072b2", "#d55e00")):
        series.append(relative(WORKLOADS[workload], colour, [stage["rate"] for stage in stages]))
    y_axis = Axis(f"Throughput relative to {counts[0]} nodes")
    return chart("Throughput against nodes", Axis("Nodes"), y_axis, [Panel("", series)])


def measure_split(cluster, folder, arguments):
    """Splits a new table's only partition under load.

    Returns the longest wait in ms before the split and from its start on, and the number of failed requests.
    """
    report, latencies = folder / "report.json", folder / "latencies"
    written = measurement(start_bench(cluster, report, "put", 1), report)["operations"]
    while written < arguments.remembered_ids:
        written += measurement(start_bench(cluster, report, "put", 1, "--reuse"), report)["operations"]
    latencies.unlink(missing_ok=True)
    more = ["--reuse", "--rate", arguments.split_rate, "--connections", 256, "--latencies", latencies]
    bench = start_bench(cluster, report, "put", 6, *more)
    time.sleep(2.5)
    started_us = time.time() * 1e6
    command = [clusters.binary(), "tables", "split", TABLE, "--data", str(cluster.nodes[0].data)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    assert bench.poll() is None, "the split took longer than the load"
    failed = measurement(bench, report)["failed"]
    samples = [tuple(map(int, line.split()[:2])) for line in latencies.read_text().splitlines()]
    before, during = (max(us for ended, us in samples if (ended >= started_us) == side) for side in (False, True))
    return before / 1e3, during / 1e3, failed


def measure_splits(folder, arguments):
    """Returns a table of splits on three nodes without quotas, which would add stalls of their own."""
    cluster = clusters.three_nodes(folder, "--partitions", "1", "--balance", "off")
    lines = ["| Split | Longest wait before, ms | Longest wait during, ms | Failed |", "|--:|--:|--:|--:|"]
    try:
        start_replicated(cluster)
        for number in range(1, arguments.splits + 1):
            before, during, failed = measure_split(cluster, folder, arguments)
            lines.append(f"| {number} | {before:.0f} | {during:.0f} | {failed} |")
    finally:
        cluster.kill()
    return "\n".join(lines)


def main():
    arguments, problems = read_arguments(), []
    if arguments.only in (None, "throughput"):
        with tempfile.TemporaryDirectory() as folder:
            results, problems = measure_throughput(Path(folder), arguments, ["put", "strong-get"], "--partitions", "1")
        arguments.plot.write_text(plot(results), encoding="utf-8")
        print(f"\n{table(results)}\n\nThe plot is in {arguments.plot}", flush=True)
    if arguments.only in (None, "transactions"):
        # Without --partitions, so that the table of request tokens splits as nodes join.
        with tempfile.TemporaryDirectory() as folder:
            results, more_problems = measure_throughput(Path(folder), arguments, ["transact"])
        problems += more_problems
        print(f"\n{table(results)}", flush=True)
    if arguments.only in (None, "split"):
        with tempfile.TemporaryDirectory() as folder:
            print(f"\n{measure_splits(Path(folder), arguments)}")
    if problems:
        sys.exit("\n".join(["\nThis run is not valid:", *problems]))


if __name__ == "__main__":
    main()
