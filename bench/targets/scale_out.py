"""Measures transactions with request tokens on three and six nodes, as in docs/performance/scale-out.md."""

from ..measuring import log
from ..run import data_folder, output_of
from ..scripts import scaled_throughput


def transactions(run):
    arguments = scaled_throughput.read_arguments(["--nodes", "3", "6"])
    arguments.seconds, arguments.window = arguments.seconds * run.scale, run.rounds(arguments.window)
    for build, binary in run.builds.items():
        log(f"  starting {build}")
        with data_folder() as folder:
            results, problems = scaled_throughput.measure_throughput(folder, arguments, ["transact"], binary=binary)
        run.versions[build] = output_of(binary, "--version").removeprefix("stator ")
        three, six = stages = results["transact"]
        values = {"three_per_second": three["rate"], "six_per_second": six["rate"]}
        values |= {"six_per_three": six["rate"] / three["rate"], "warning": "; ".join(problems)}
        operations, failed = (sum(stage[key] for stage in stages) for key in ("operations", "failed"))
        run.record_values(build, "transact", operations, failed, **values)
