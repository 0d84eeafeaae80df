"""Turns the samples of the sections `queues`, `kinesis` and `timers` into Markdown tables."""

import statistics

from .tables import markdown_table, name_of, ratio_cell, value_cell, with_scale

# A process of the generator that is this busy cannot send faster.
GENERATOR_LOAD_MAX = 0.9
# On a machine that is this busy, the generator takes its CPU time from the servers.
MACHINE_LOAD_MAX = 0.8
GENERATOR_SHARE_MAX = 0.15
COMPARISONS = {
    "queues": ("Send, receive and delete on three nodes", "cycle", "rabbitmq"),
    "kinesis": ("PutRecords on three nodes", "put-records", "nats"),
}
TIMERS = {
    "recurring": "`rate` schedules, spread evenly",
    "one-time": "`at` schedules, 1,000 in the same instant",
    "delayed": "Messages with `DelaySeconds`",
}


def _column(samples, metric):
    return [sample[metric] for sample in samples]


def _median(samples, metric):
    return statistics.median(_column(samples, metric))


def _samples(section, database, workload):
    return [one for one in section["samples"] if (one["database"], one["workload"]) == (database, workload)]


def _best(section, database, workload):
    """Returns the samples of the number of messages in flight that has the highest median rate."""
    levels = {}
    for sample in _samples(section, database, workload):
        levels.setdefault(sample["in_flight"], []).append(sample)
    # A number that some rounds have skipped does not count, because one lucky turn could be its median.
    return max(levels.values(), key=lambda samples: (len(samples), _median(samples, "per_second")))


def _generator_share(samples):
    generator = _median(samples, "generator_cpu_us")
    return generator / (generator + _median(samples, "cpu_us"))


def _warnings(name, samples):
    start = f"**Warning:** the load generator limited the rate of {name}, because"
    if _median(samples, "generator_load") > GENERATOR_LOAD_MAX:
        yield f"{start} one of its processes was never idle."
    elif _median(samples, "machine_load") > MACHINE_LOAD_MAX and _generator_share(samples) > GENERATOR_SHARE_MAX:
        yield f"{start} both shared the cores."


def _row(label, metric, own, other):
    columns = [_column(samples, metric) for samples in (own, other)]
    return [label, *(value_cell(column, metric) for column in columns), ratio_cell(*columns)]


def _throughput(results):
    rows, warnings = [], []
    if section := results.get("queues"):
        both = [_samples(section, "stator", workload) for workload in ("node-cycle", "put")]
        rows.append([with_scale("**Send, receive and delete on one node**", section), "", "PutItem", ""])
        rows.append(_row("CPU time for a message", "cpu_us", *both))
    for name, (title, workload, peer) in COMPARISONS.items():
        if not (section := results.get(name)):
            continue
        own, other = both = [_best(section, database, workload) for database in ("stator", peer)]
        rows += [
            [with_scale(f"**{title}**", section), "", name_of(section, peer), ""],
            _row("Messages", "per_second", *both),
            _row("Servers' CPU time for a message", "cpu_us", *both),
            ["Messages in flight at the best rate", *(f"{samples[0]['in_flight']:,}" for samples in both), ""],
            ["Load generator's share of the CPU time", *(f"{_generator_share(one):.0%}" for one in both), ""],
        ]
        warnings += [*_warnings(f"Stator in `{name}`", own), *_warnings(name_of(section, peer), other)]
    header = ["Measurement", "Stator", "Compared with", "Ratio"]
    return [markdown_table(header, ["---", "--:", "--:", "---"], rows), *warnings] if rows else []


def _timers(section):
    rows = []
    for workload, label in TIMERS.items():
        samples = _samples(section, "stator", workload)
        p99, growth = _median(samples, "p99_ms"), max(_column(samples, "growth_mib"))
        bounds = [sample.get("push_delay_p99_ms") for sample in samples]
        rows.append(
            [
                label,
                value_cell(_column(samples, "per_second"), "per_second"),
                f"{_median(samples, 'p50_ms'):,.0f} ms",
                f"{p99:,.0f} ms",
                f"≤ {statistics.median_high(bounds):g} ms" if all(bounds) else "",
                value_cell(_column(samples, "cpu_us"), "cpu_us"),
                f"{growth:,.0f} MiB",
            ]
        )
    header = [with_scale(f"Timers, beside {section['samples'][0]['waiting']:,} that wait", section), "Rate", "p50 lag"]
    header += ["p99 lag", "Histogram's p99", "CPU", "Highest memory growth"]
    return [markdown_table(header, ["---", *["--:"] * 6], rows)]


def render(results):
    """Returns the paragraphs and tables."""
    parts = _throughput(results) + (_timers(results["timers"]) if "timers" in results else [])
    if missing := [name for name in ("queues", "kinesis", "timers") if name not in results]:
        parts.append(f'Not measured. Run `make bench ONLY="{" ".join(missing)}"`.')
    return parts
