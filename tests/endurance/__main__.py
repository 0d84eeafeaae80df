"""Runs two regions under a steady load and faults, with 40 days in an hour. See docs/design/endurance.md."""

import argparse
import contextlib
import csv
import os
import shutil
import sys
import threading
import time
import traceback
from pathlib import Path

from cluster import wait_until

from . import DAY_SECONDS, checks, plot, samples
from .deployment import Deployment
from .faults import DAMAGE_DAYS_MAX, Faults
from .load import Load

SAMPLE_SECONDS = 10
# In a shorter run, the ten real minutes of request tokens and the filling of caches reach into the second half.
TREND_DAYS_MIN = 20


class Run:
    def __init__(self, deployment, arguments):
        self.folder = arguments.out
        self.deployment, self.days, self.rate = deployment, arguments.days, arguments.rate
        self.recovery_days = min(max(self.days // 4, 2), 35)
        self.samples, self.events, self.failures = [], [], []
        self.load = Load(deployment, arguments.items, self.fail)
        self.faults = Faults(self)
        self._started, self._stopped_nodes, self._recovery_point = time.monotonic(), set(), None

    def day(self):
        return (time.monotonic() - self._started) / DAY_SECONDS

    def log(self, text):
        print(f"day {self.day():5.2f}: {text}", flush=True)

    def fail(self, text):
        self.failures.append(f"day {self.day():.2f}: {text}")
        self.log(f"FAILED: {text}")

    def record_event(self, kind, subject):
        self.events.append((self.day(), kind))
        self.log(f"{kind}: {subject}")

    @contextlib.contextmanager
    def stopped(self, node):
        """Kills a node, whose exit is no failure during the block."""
        self._stopped_nodes.add(node)
        node.kill()
        yield
        self._stopped_nodes.remove(node)

    def execute(self):
        self.deployment.create_tables(self.recovery_days)
        self.load.fill()
        self.load.take_latencies()
        self._started = time.monotonic()
        self.log(f"the load starts, for {self.days * DAY_SECONDS / 60:.0f} minutes")
        rate = self.rate / len(self.load.writers)
        work = [lambda writer=writer: writer.run(rate) for writer in self.load.writers]
        work += [self.faults.inject, self._sample, self._read_deliveries, self._choose_recovery_point]
        threads = [threading.Thread(target=self._guard, args=(task,), daemon=True) for task in work]
        for thread in threads:
            thread.start()
        is_aborted = self.load.stopping.wait(self.days * DAY_SECONDS)
        self.load.stopping.set()
        for thread in threads:
            thread.join()
        if not is_aborted:
            self._guard(self._check)

    def _guard(self, task):
        """Runs `task`, and ends the run if it fails."""
        try:
            task()
        except Exception as error:
            self.fail(str(error) if isinstance(error, AssertionError) else traceback.format_exc())
            self.load.stopping.set()

    def _sample(self):
        last = time.monotonic()
        while not self.load.stopping.wait(SAMPLE_SECONDS):
            for node in [*self.deployment.home.cluster.nodes, self.deployment.away.node]:
                assert node.process.poll() is None or node in self._stopped_nodes, f"a node has exited: see {node.log}"
            day, seconds, last = self.day(), time.monotonic() - last, time.monotonic()
            measured = samples.measure(self.deployment, self.load.take_latencies(), seconds)
            self.samples += [samples.Sample(day, *one) for one in measured]
            with (self.folder / "samples.csv").open("w", newline="") as file:
                csv.writer(file).writerows([samples.Sample._fields, *self.samples])

    def _read_deliveries(self):
        while not self.load.stopping.wait(SAMPLE_SECONDS):
            self.load.read_deliveries()

    def _choose_recovery_point(self):
        """Notes the table's state at a time that is among the oldest that can be restored at the end."""
        if not self.load.stopping.wait((self.days - self.recovery_days + 1) * DAY_SECONDS):
            with self.load.paused() as writes:
                # Writes of the other region count from their arrival.
                time.sleep(3)
                self._recovery_point = time.time(), writes
                time.sleep(1)

    def _check(self):
        self.log("the load has ended; restoring, and comparing with the acknowledged writes")
        for text in checks.check_restore(self.deployment, *self._recovery_point):
            self.fail(text)
        for text in checks.check_tables(self.deployment, self.load):
            self.fail(text)
        wait_until(self.load.read_deliveries, checks.SETTLE_SECONDS_MAX, "the trigger to receive every write")
        if self.days < TREND_DAYS_MIN:
            self.log(f"growth is not checked in a run of less than {TREND_DAYS_MIN} days")
        else:
            for text, is_wrong in samples.trends(self.samples, self.days):
                (self.fail if is_wrong else self.log)(text)
        wait_until(self.faults.is_damage_repaired, DAMAGE_DAYS_MAX * DAY_SECONDS, "the repair of the damaged file")
        self.faults.wait_until_healthy()
        for text in checks.check_directories([*self.deployment.home.cluster.nodes, self.deployment.away.node]):
            self.fail(text)

    def draw(self):
        title = f"{self.days} days in {self.days * DAY_SECONDS / 60:.0f} minutes, at {self.rate} writes a second"
        plot.draw(self.folder / "endurance.svg", title, self.samples, self.events)


def main():
    parser = argparse.ArgumentParser(prog="make endurance", description=__doc__)
    parser.add_argument("--days", type=int, default=40, help=f"of {DAY_SECONDS} seconds each (default: 40)")
    parser.add_argument("--rate", type=int, default=150, help="writes a second (default: 150)")
    parser.add_argument("--items", type=int, default=40_000, help="of 1 KB each (default: 40000)")
    parser.add_argument("--disk", type=int, default=1_024, help="MiB for each node, taken from memory (default: 1024)")
    parser.add_argument("--out", type=Path, default=Path("endurance"), help="for the plot, samples and logs")
    arguments = parser.parse_args()
    if arguments.days < 3 or arguments.rate < 1 or arguments.items < 1_000:
        parser.error("use at least 3 days, 1 write a second and 1000 items")
    if not os.environ.get("ENDURANCE_NAMESPACE"):
        # In namespaces of its own, any user may mount the small disks. It keeps its id, because a node that is root
        # needs a second user for its functions.
        user = ["--map-current-user", "--keep-caps"] if os.geteuid() else []
        command = ["unshare", *user, "--mount", *sys.orig_argv]
        os.execvpe("unshare", command, os.environ | {"ENDURANCE_NAMESPACE": "1"})
    folder = arguments.out.resolve()
    for name in ("home", "away", "archive"):
        shutil.rmtree(folder / name, ignore_errors=True)
    folder.mkdir(parents=True, exist_ok=True)
    deployment = Deployment(folder, arguments.disk)
    try:
        deployment.start()
        run = Run(deployment, arguments)
        try:
            run.execute()
        finally:
            run.draw()
    finally:
        deployment.stop()
        shutil.rmtree(deployment.archive, ignore_errors=True)
    print(*(run.failures or ["The endurance test passed."]), f"The plot and the logs are in {folder}.", sep="\n")
    return 1 if run.failures else 0


if __name__ == "__main__":
    sys.exit(main())
