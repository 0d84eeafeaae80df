"""Drives `stator demo --regions 2 --json`: sends key presses and reads the demo's state as JSON lines."""

import json
import os
import subprocess
from dataclasses import dataclass, field


@dataclass
class Traffic:
    """The measurements of one region. Times are seconds since the experiment started."""

    name: str
    # For sampled orders: (time acknowledged in this region, time read in the other region).
    deliveries: list = field(default_factory=list)
    # (time, changes waiting for the other region, total conflicts, total orders)
    samples: list = field(default_factory=list)


class Demo:
    """A context manager that runs the demo. Entering it waits until both clusters are healthy."""

    def __init__(self, delay_ms):
        self._command = [os.environ["STATOR_BINARY"], "demo", "--regions", "2", "--delay", str(delay_ms), "--json"]

    def __enter__(self):
        self._process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        state = self._next()
        while any(region["health"] != "healthy" for region in state["regions"]):
            state = self._next()
            if state["at"] > 60:
                self.__exit__()
                raise RuntimeError("the clusters did not become healthy: run `stator demo --regions 2` to see why")
        self._started_at, self._now = state["at"], 0
        self.traffic = [Traffic(region["name"]) for region in state["regions"]]
        return self

    def __exit__(self, *_):
        self._process.terminate()
        self._process.wait()

    def press(self, key):
        self._process.stdin.write(key)
        self._process.stdin.flush()

    def until(self, second):
        while self._now < second:
            self._record(self._next())

    def end(self):
        """Stops the demo and returns the result of its comparison of the two regions."""
        self.press("q")
        while "findings" not in (message := self._next()):
            self._record(message)
        return message["findings"]

    def _next(self):
        line = self._process.stdout.readline()
        if not line:
            raise RuntimeError("the demo exited unexpectedly")
        return json.loads(line)

    def _record(self, state):
        self._now = state["at"] - self._started_at
        for traffic, region in zip(self.traffic, state["regions"], strict=True):
            traffic.deliveries += [
                (written - self._started_at, read - self._started_at)
                for written, read in region["deliveries"]
                if written >= self._started_at
            ]
            traffic.samples.append((self._now, region["waiting"], region["conflicts"], region["orders"]))
