"""Runs `stator bench`, which generates the load for Stator and for etcd."""

import json
import subprocess
from contextlib import contextmanager

from .run import CONNECTIONS, FAILED_SHARE_MAX, ITEM_BYTES, BenchError


def load(run, stator, workloads, items, etcd=None, item_bytes=ITEM_BYTES):
    """Creates and fills the tables of the workloads. Existing tables are replaced."""
    _generate(run, stator, etcd, workloads, items, ["--warmup", "0", "--duration", "1ms"], item_bytes)


def measure(run, stator, workloads, items, seconds, *, etcd=None, rounds=1, warmup=None, options=()):
    """Returns one sample for each round, workload and database. Stator and etcd take turns in going first."""
    warmup = seconds / 4 if warmup is None else warmup
    timing = ["--warmup", f"{warmup * 1e3:.0f}ms", "--duration", f"{seconds * 1e3:.0f}ms", "--rounds", str(rounds)]
    measurements = _generate(run, stator, etcd, workloads, items, ["--reuse", *timing, *options])
    return [_sample(measurement, stator.name) for measurement in measurements]


def measure_with_failures(run, stator, workload, items, seconds, options=()):
    """Like `measure` without a warm-up, but accepts any number of failed operations."""
    options = ["--reuse", "--warmup", "0", "--duration", f"{seconds * 1e3:.0f}ms", *options]
    measurements = _generate(run, stator, None, [workload], items, options)
    return [_unchecked_sample(measurement, stator.name) for measurement in measurements]


@contextmanager
def in_background(run, stator, workload, items, *, endpoints, rate, seconds, item_bytes):
    """Sends `rate` requests a second. Yields a function that waits for the end, and returns the due time (seconds since
    1970) and the latency (ms) of each request that succeeded.
    """
    path = stator.folder / f"latencies-{workload}-{stator.endpoints.index(endpoints[0])}"
    options = ["--reuse", "--warmup", "0", "--duration", f"{seconds}s", "--rate", str(rate), "--latencies", str(path)]
    command = _command(run, endpoints, [workload], items, options, item_bytes)
    pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE, "text": True}

    def latencies():
        errors = process.communicate()[1]
        if process.returncode:
            raise BenchError(f"`stator bench` failed on {stator.name}: {errors[-1_000:]}")
        lines = (map(int, line.split()[:2]) for line in path.read_text().splitlines())
        return [((ended_us - us) / 1e6, us / 1e3) for ended_us, us in lines]

    with subprocess.Popen(command, env=stator.credentials, **pipes) as process:
        try:
            yield latencies
        finally:
            process.kill()


def _command(run, endpoints, workloads, items, options, item_bytes):
    command = [run.binary, "bench", "--keep", "--workloads", ",".join(workloads), *options]
    command += ["--items", str(items), "--item-bytes", str(item_bytes)]
    command += [] if "--connections" in options else ["--connections", str(CONNECTIONS)]
    # Both databases get the same number of connections on every node.
    return [*command, "--no-discovery", "--endpoints", _joined(endpoints)]


def _generate(run, stator, etcd, workloads, items, options, item_bytes=ITEM_BYTES):
    path = stator.folder / "bench.json"
    command = _command(run, stator.endpoints, workloads, items, options, item_bytes)
    command += ["--json", str(path), "--pids", _joined(stator.pids)]
    if etcd:
        command += ["--compare", f"etcd={_joined(etcd.endpoints)}", "--pids", f"etcd={_joined(etcd.pids)}"]
    done = subprocess.run(command, env=stator.credentials, capture_output=True, text=True)
    if done.returncode:
        stator.check_running()
        raise BenchError(f"`stator bench` failed on {stator.name}: {done.stderr[-1_000:]}")
    return json.loads(path.read_text())["measurements"]


def _joined(values):
    return ",".join(map(str, values))


def _sample(measurement, stator_name):
    sample = _unchecked_sample(measurement, stator_name)
    database, operations, failed = sample["database"], sample["operations"], sample["failed"]
    if not operations or failed > FAILED_SHARE_MAX * operations:
        raise BenchError(
            f"{measurement['workload']} on {database}: {operations} operations succeeded and {failed} failed "
            f"({measurement['error_example']})"
        )
    return sample


def _unchecked_sample(measurement, stator_name):
    return {
        "database": stator_name if measurement["peer"] == "stator" else measurement["peer"],
        "workload": measurement["workload"],
        "operations": measurement["operations"],
        "failed": measurement["failed"],
        "per_second": measurement["operations_per_second"],
        "p50_ms": measurement["latency_us_p50"] / 1e3,
        "p99_ms": measurement["latency_us_p99"] / 1e3,
        "cpu_us": measurement["server_cpu_us_per_operation"],
        "generator_cpu_us": measurement["generator_cpu_us_per_operation"],
        "stolen_percent": measurement["stolen_percent"],
        "calibration_us": measurement["calibration_us"],
    }
