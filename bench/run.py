"""The settings of one run, and the samples that its current section has collected."""

import datetime
import os
import re
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

from .measuring import log

ROOT = Path(__file__).parents[1]
CONNECTIONS = 64
ITEM_BYTES = 1_024
# Transactions can conflict, so a few failures are normal. The report names every row that had any.
FAILED_SHARE_MAX = 0.05


class BenchError(Exception):
    """A measurement is impossible or invalid. The message says what to do."""


def output_of(*command):
    return subprocess.check_output(command, text=True).strip()


def version_of(program):
    """Returns the first version number that `program --version` prints."""
    return re.search(r"\d+\.\d+\.\d+", output_of(program, "--version"))[0]


def describe_machine():
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{len(os.sched_getaffinity(0))} cores of {model[1] if model else os.uname().machine}, {gib:.0f} GiB"


@contextmanager
def data_folder():
    """Yields an empty folder on a disk. The default is /var/tmp, because /tmp is often in memory."""
    with tempfile.TemporaryDirectory(prefix="stator-bench-", dir=os.environ.get("TMPDIR", "/var/tmp")) as folder:
        if output_of("stat", "--file-system", "--format=%T", folder) in ("tmpfs", "ramfs"):
            raise BenchError(f"{folder} is in memory, where a sync costs nothing. Set TMPDIR to a folder on a disk.")
        yield Path(folder)


def alternate(turns, round_number):
    """Reverses the order in every second round, so that a drift of the machine's speed favours no database."""
    return turns[::-1] if round_number % 2 else turns


class Run:
    """`builds` maps "stator", and "baseline" if there is one, to a binary."""

    def __init__(self, binary, baseline, scale):
        self.binary, self.scale = str(binary.resolve()), scale
        self.builds = {"stator": self.binary} | ({"baseline": str(baseline.resolve())} if baseline else {})
        # All servers are on this machine, so no request may go to an HTTP proxy.
        os.environ |= {"STATOR_BINARY": self.binary, "no_proxy": "127.0.0.1," + os.environ.get("no_proxy", "")}
        self.can_route = "--route-by-partition" in output_of(self.binary, "bench", "--help")
        self.samples, self.versions, self.is_baseline_uneven = [], {}, False

    def seconds(self, full):
        # `stator bench` counts CPU time in ticks of 10 ms, which is too coarse for shorter turns.
        return max(full * self.scale, 0.3)

    def items(self, full):
        return max(round(full * self.scale / 100) * 100, 1_000)

    def rounds(self, full):
        return max(round(full * self.scale), 1)

    def measure(self, section):
        """Runs a section, and returns its entry of results.json."""
        self.samples, self.versions, self.is_baseline_uneven = [], {}, False
        section(self)
        if self.is_baseline_uneven:
            self.versions["baseline"] += ", uneven leaders"
        return {
            "date": datetime.date.today().isoformat(),
            "machine": describe_machine(),
            "scale": self.scale,
            "versions": self.versions,
            "samples": self.samples,
        }

    def record(self, sample, **parameters):
        """Keeps a sample. `parameters` are the values that the section varies, such as the number of partitions."""
        sample = {key: round(value, 3) if isinstance(value, float) else value for key, value in sample.items()}
        name = f"{sample['workload']} on {sample['database']}"
        name += "".join(f", {key} {value}" for key, value in parameters.items())
        p99 = f", p99 {sample['p99_ms']:.1f} ms" if "p99_ms" in sample else ""
        log(f"  {name}: {sample['per_second']:,.0f}/s{p99}, {sample['cpu_us']:.1f} µs of CPU")
        self.samples.append(sample | parameters)

    def record_values(self, database, workload, operations, failed=0, **values):
        """Keeps a sample that has other values than a rate and a CPU time."""
        values = {key: round(value, 3) if isinstance(value, float) else value for key, value in values.items()}
        log(f"  {workload} on {database}: " + ", ".join(f"{key} {value}" for key, value in values.items()))
        counts = {"operations": operations, "failed": failed}
        self.samples.append({"database": database, "workload": workload} | counts | values)
