"""Limits the CPU time of a process with a cgroup of version 1 or 2. Needs write access to /sys/fs/cgroup."""

from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
# A short period keeps the stalls of a throttled node well below Raft's election timeout.
PERIOD_US = 20_000


class CpuQuota:
    """A cgroup whose processes together get `cores` CPU seconds per second."""

    def __init__(self, name, cores):
        quota_us, is_v2 = round(cores * PERIOD_US), (ROOT / "cgroup.controllers").exists()
        self.folder = (ROOT if is_v2 else ROOT / "cpu") / name
        if is_v2:
            (ROOT / "cgroup.subtree_control").write_text("+cpu")
            settings = {"cpu.max": f"{quota_us} {PERIOD_US}"}
        else:
            settings = {"cpu.cfs_period_us": str(PERIOD_US), "cpu.cfs_quota_us": str(quota_us)}
        self.folder.mkdir()
        try:
            for file, value in settings.items():
                (self.folder / file).write_text(value)
        except OSError:
            self.remove()
            raise

    def wrapper(self):
        """Returns a command prefix that enters the cgroup first, so that a node sees its quota when it starts."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.folder / "cgroup.procs")]

    def periods(self):
        """Returns the number of periods in which the processes ran, and the number in which they were throttled."""
        counters = dict(line.split() for line in (self.folder / "cpu.stat").read_text().splitlines())
        return int(counters["nr_periods"]), int(counters["nr_throttled"])

    def remove(self):
        """Removes the cgroup. Its processes must have exited."""
        self.folder.rmdir()
