"""The plots. Each is named after the section that measures it. A point is a median, and its bar spans all rounds."""

import statistics

from .svg import Axis, Panel, Series, chart
from .tables import name_of, with_scale

# Colours of Okabe and Ito's palette, which readers with colour blindness can distinguish.
COLOURS = {"stator": "#0072b2", "baseline": "#999999", "etcd": "#d55e00", "mongodb": "#009e73"}
WORKLOADS = {"put": "PutItem", "strong-get": "Strongly consistent GetItem"}
CPU = Axis("CPU time per operation, µs")
# A database that completes less than this share of the offered load has a queue that keeps growing.
SUSTAINED_SHARE_MIN = 0.95


def points(samples, x_of, metric):
    groups = {}
    for sample in samples:
        groups.setdefault(x_of(sample), []).append(sample[metric])
    return [(x, statistics.median(ys), min(ys), max(ys)) for x, ys in sorted(groups.items())]


def sustained_points(samples):
    """Returns the p99 at each load that the database sustained."""
    completed = {rate: median for rate, median, _, _ in points(samples, lambda sample: sample["rate"], "per_second")}
    samples = [sample for sample in samples if completed[sample["rate"]] >= SUSTAINED_SHARE_MIN * sample["rate"]]
    return points(samples, lambda sample: sample["rate"], "p99_ms")


def _plot(section, title, x_axis, y_axis, points_of):
    panels = []
    for workload, heading in WORKLOADS.items():
        series = []
        for database, colour in COLOURS.items():
            if samples := [s for s in section["samples"] if (s["database"], s["workload"]) == (database, workload)]:
                series.append(Series(name_of(section, database), colour, points_of(samples)))
        panels.append(Panel(heading, series))
    return chart(with_scale(title, section), x_axis, y_axis, panels)


def latency(section):
    x_axis, y_axis = Axis("Operations per second"), Axis("p99 latency, ms", is_logarithmic=True)
    return _plot(section, "Latency against load, on three nodes", x_axis, y_axis, sustained_points)


def partitions(section):
    def points_of(samples):
        return points(samples, lambda sample: sample["partitions"], "cpu_us")

    x_axis = Axis("Active partitions", is_logarithmic=True)
    return _plot(section, "Cost against partitions, on three nodes", x_axis, CPU, points_of)


def sizes(section):
    def points_of(samples):
        return points(samples, lambda sample: sample["items"] / 1e6, "cpu_us")

    title = f"Cost against data size, in {section['samples'][0]['limit_mib'] / 1_024:.3g} GiB of memory"
    return _plot(section, title, Axis("Data, GB"), CPU, points_of)


PLOTS = {
    "latency": ("Latency against load", latency),
    "partitions": ("Cost against the number of partitions", partitions),
    "sizes": ("Cost against data size", sizes),
}
