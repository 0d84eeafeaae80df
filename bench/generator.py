"""Runs `stator bench`, which generates the load for Stator and for etcd."""

import json
import subprocess

from .run import CONNECTIONS, FAILED_SHARE_MAX, ITEM_BYTES, BenchError


def load(run, stator, workloads, items, etcd=None):
    """Creates and fills the tables of the workloads. Existing tables are replaced."""
    _generate(run, stator, etcd, workloads, items, ["--warmup", "0", "--duration", "1ms"])


def measure(run, stator, workloads, items, seconds, *, etcd=None, rounds=1, warmup=None, options=()):
    """Returns one sample for each round, workload and database. Stator and etcd take turns in going first."""
    warmup = seconds / 4 if warmup is None else warmup
    timing = ["--warmup", f"{warmup * 1e3:.0f}ms", "--duration", f"{seconds * 1e3:.0f}ms", "--rounds", str(rounds)]
    measurements = _generate(run, stator, etcd, workloads, items, ["--reuse", *timing, *options])
    return [_sample(measurement, stator.name) for measurement in measurements]


def _generate(run, stator, etcd, workloads, items, options):
    path = stator.folder / "bench.json"
    command = [run.binary, "bench", "--keep", "--json", str(path), "--workloads", ",".join(workloads), *options]
    command += ["--items", str(items), "--item-bytes", str(ITEM_BYTES), "--connections", str(CONNECTIONS)]
    # Both databases get the same number of connections on every node.
    command += ["--no-discovery", "--endpoints", _joined(stator.endpoints), "--pids", _joined(stator.pids)]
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
    database = stator_name if measurement["peer"] == "stator" else measurement["peer"]
    operations, failed = measurement["operations"], measurement["failed"]
    if not operations or failed > FAILED_SHARE_MAX * operations:
        raise BenchError(
            f"{measurement['workload']} on {database}: {operations} operations succeeded and {failed} failed "
            f"({measurement['error_example']})"
        )
    return {
        "database": database,
        "workload": measurement["workload"],
        "operations": operations,
        "failed": failed,
        "per_second": measurement["operations_per_second"],
        "p50_ms": measurement["latency_us_p50"] / 1e3,
        "p99_ms": measurement["latency_us_p99"] / 1e3,
        "cpu_us": measurement["server_cpu_us_per_operation"],
        "generator_cpu_us": measurement["generator_cpu_us_per_operation"],
        "stolen_percent": measurement["stolen_percent"],
        "calibration_us": measurement["calibration_us"],
    }
