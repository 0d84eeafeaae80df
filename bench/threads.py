"""Generates load through a blocking client library, with one thread for each request in flight."""

import itertools
import math
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from .run import CONNECTIONS


def run(operation, seconds, rate=math.inf):
    """Calls `operation` in a closed loop, at most `rate` times a second. Returns the latencies in seconds."""
    until = time.monotonic() + seconds
    due_times = itertools.count(time.monotonic(), 1 / rate)

    def work(_):
        latencies = []
        while (start := max(time.monotonic(), next(due_times))) < until:
            if (wait := start - time.monotonic()) > 0:
                time.sleep(wait)
            operation()
            latencies.append(time.monotonic() - start)
        return latencies

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return [latency for latencies in pool.map(work, range(CONNECTIONS)) for latency in latencies]


def measure(server, workload, operation, seconds, rate=math.inf):
    """Returns a sample. Its rate and latencies are mostly those of Python."""
    (cpu, _), start = server.usage(), time.monotonic()
    latencies = run(operation, seconds, rate)
    elapsed, percentiles = time.monotonic() - start, statistics.quantiles(latencies, n=100, method="inclusive")
    return {
        "database": server.name,
        "workload": workload,
        "operations": len(latencies),
        "failed": 0,
        "per_second": len(latencies) / elapsed,
        "p50_ms": percentiles[49] * 1e3,
        "p99_ms": percentiles[98] * 1e3,
        "cpu_us": (server.usage()[0] - cpu) / len(latencies) * 1e6,
    }
