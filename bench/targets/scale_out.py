"""Measures transactions with request tokens on three and six nodes, as in docs/performance/scale-out.md.

The two clusters take turns, because the speed of a shared machine changes by a fifth within a minute.
"""

import statistics
import time
from contextlib import ExitStack

from ..measuring import cpu_seconds, log
from ..run import alternate, data_folder, output_of
from ..scripts import scaled_throughput
from ..scripts.scaled_throughput import GrowingCluster, measure_stage, measure_window

WORKLOAD = "transact"
TURNS = 9


def measure_turn(active, idle):
    """The idle cluster stays within its own quotas, so its background work does not count as a disturbance."""

    def idle_seconds():
        return sum(cpu_seconds(node.process.pid) for node in idle.cluster.nodes)

    before, started = idle_seconds(), time.monotonic()
    window = active.measure(measure_window, WORKLOAD)
    window["other_cores"] -= (idle_seconds() - before) / (time.monotonic() - started)
    return window


def measure(run, arguments, build, binary):
    with ExitStack() as cleanup:
        clusters = {}
        for count in arguments.nodes:
            folder = cleanup.enter_context(data_folder())
            clusters[count] = GrowingCluster(cleanup, folder, arguments, WORKLOAD, binary=binary)
            clusters[count].grow(count)
            clusters[count].measure(measure_stage, WORKLOAD)
        windows = {count: [] for count in clusters}
        for turn in range(run.rounds(TURNS)):
            for count, idle_count in alternate([(3, 6), (6, 3)], turn):
                windows[count].append(measure_turn(clusters[count], clusters[idle_count]) | {"nodes": count})
        stages = [{key: statistics.median(one[key] for one in own) for key in own[0]} for own in windows.values()]
        warning = "; ".join(clusters[count].problems({WORKLOAD: stages}))
    for three, six in zip(*windows.values()):
        values = {"three_per_second": three["rate"], "six_per_second": six["rate"]}
        values |= {"three_cpu_us": three["cpu_us"], "six_cpu_us": six["cpu_us"]}
        values |= {"six_per_three": six["rate"] / three["rate"], "warning": warning}
        operations, failed = (three[key] + six[key] for key in ("operations", "failed"))
        run.record_values(build, WORKLOAD, operations, failed, **values)
        # The table prints the warning of every sample, and once is enough.
        warning = ""


def transactions(run):
    arguments = scaled_throughput.read_arguments(["--nodes", "3", "6"])
    arguments.seconds, arguments.window = arguments.seconds * run.scale, run.rounds(arguments.window)
    for build, binary in run.builds.items():
        log(f"  starting {build}")
        run.versions[build] = output_of(binary, "--version").removeprefix("stator ")
        measure(run, arguments, build, binary)
