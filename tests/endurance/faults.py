"""Kills nodes, replaces one, and flips bits. One node at most is down at any time."""

import random
import subprocess
import time

from cluster import wait_until

from . import DAY_SECONDS

KILL_INTERVAL_DAYS = 2
# The parts of the run after which these faults are due.
REPLACEMENT, FLIPS = 0.2, (0.1, 0.35, 0.6)
# The scrubber reads each file once in seven days.
DAMAGE_DAYS_MAX = 9
REPAIR_SECONDS_MAX = 300


class Faults:
    """`run` is the `Run` of `__main__`."""

    def __init__(self, run):
        self._run, self._cluster, self._random = run, run.deployment.home.cluster, random.Random(1)
        # The damaged file, the time of its last change, and the day by which it must be gone.
        self._damage = None
        self._flips = 0

    def inject(self):
        days = self._run.days
        kills = [(day, self._kill) for day in range(1, days, KILL_INTERVAL_DAYS)]
        others = [(REPLACEMENT * days, self._replace), *((part * days, self._flip) for part in FLIPS)]
        for day, fault in sorted(kills + others, key=lambda due: due[0]):
            if self._run.load.stopping.wait(max(0, (day - self._run.day()) * DAY_SECONDS)):
                return
            self.wait_until_healthy()
            self._check_damage()
            fault()

    def wait_until_healthy(self):
        node = self._cluster.nodes[0]
        try:
            wait_until(lambda: status(node).returncode == 0, REPAIR_SECONDS_MAX)
        except AssertionError:
            raise AssertionError(f"the cluster does not become healthy:\n{status(node).stdout}") from None

    def _kill(self):
        # The first node is never killed, so that a leak of memory or files has the whole run to show.
        node = self._random.choice(self._cluster.nodes[1:])
        self._run.record_event("kill", node.data.name)
        with self._run.stopped(node):
            time.sleep(self._random.uniform(1, 20))
            node.start().wait_ready()

    def _replace(self):
        first, lost, new = self._cluster.nodes[0], self._cluster.nodes[-1], self._run.deployment.spare
        address = lost.arguments[lost.arguments.index("--peer-listen") + 1]
        (number,) = [node["id"] for node in first.status()["nodes"] if node["peer_address"] == address]
        self._run.record_event("replacement", lost.data.name)
        if self._damage and self._damage[0].is_relative_to(lost.data):
            self._damage = None
        with self._run.stopped(lost):
            self._cluster.nodes[-1] = new.start().wait_ready()

        def is_repaired():
            partitions = (first.status() or {}).get("partitions")
            return partitions and all(one["node"] != number for each in partitions for one in each["replicas"])

        wait_until(is_repaired, REPAIR_SECONDS_MAX, "the automatic replacement of the lost node's replicas")
        subprocess.run([first.binary, "nodes", "remove", str(number), "--data", first.data], check=True)

    def _flip(self):
        # Two damaged replicas of one partition and a kill would be more than three replicas can survive.
        if self._damage:
            return
        files = []
        for node in self._cluster.nodes:
            files += sorted(path for path in (node.data / "rows").glob("*.sst") if size_of(path) > 100_000)[:1]
        path = files[self._flips % len(files)]
        with path.open("r+b") as file:
            file.seek(offset := size_of(path) // 2)
            (byte,) = file.read(1)
            file.seek(offset)
            file.write(bytes([byte ^ 1]))
        self._damage = (path, changed_at(path), self._run.day() + DAMAGE_DAYS_MAX)
        self._flips += 1
        self._run.record_event("bit flip", f"{path.parents[1].name}/rows/{path.name}")

    def _check_damage(self):
        if self._damage:
            path, flipped_at, last_day = self._damage
            # A node that was rebuilt uses the names of its files again.
            if not flipped_at or changed_at(path) != flipped_at:
                self._damage = None
            elif self._run.day() > last_day:
                raise AssertionError(f"{path} is still damaged after {DAMAGE_DAYS_MAX} days")

    def is_damage_repaired(self):
        self._check_damage()
        return not self._damage


def status(node):
    return subprocess.run([node.binary, "status", "--data", node.data], capture_output=True, text=True, timeout=60)


def changed_at(path):
    """Returns None for a file that was deleted."""
    try:
        return path.stat().st_mtime_ns
    except FileNotFoundError:
        return None


def size_of(path):
    """Returns 0 for a file that was deleted meanwhile."""
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0
