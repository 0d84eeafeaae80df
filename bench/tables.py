"""Turns samples into Markdown tables. Every value is the median of its samples."""

import re
import statistics
from dataclasses import dataclass

NAMES = {"stator": "Stator", "baseline": "baseline", "etcd": "etcd", "redis": "Redis", "mongodb": "MongoDB"}
NAMES |= {"rabbitmq": "RabbitMQ", "nats": "NATS", "nginx": "nginx", "traefik": "Traefik"}
NAMES |= {"temporal": "Temporal", "restate": "Restate", "faiss": "FAISS", "seaweedfs": "SeaweedFS"}
UNITS = {
    "per_second": "{:,.0f}/s",
    "cpu_us": "{:,.1f} µs",
    "generator_cpu_us": "{:,.1f} µs",
    "p99_ms": "{:,.1f} ms",
    "written_per_byte": "{:.1f}",
    "directory_per_byte": "{:.2f}",
}
NOT_MEASURED = "not measured"


@dataclass
class Row:
    label: str
    workload: str
    metric: str
    peer: str | None = None
    database: str = "stator"
    has_p99: bool = True


SECTION_ROWS = {
    "cluster": (
        "Three nodes, 12 partitions",
        [
            Row("PutItem", "put", "per_second", "etcd"),
            Row("Strongly consistent GetItem", "strong-get", "per_second", "etcd"),
            Row("PutItem, routing client", "put", "per_second", "etcd", database="routed"),
            Row("Strongly consistent GetItem, routing client", "strong-get", "per_second", "etcd", database="routed"),
            Row("Servers' CPU time for a PutItem", "put", "cpu_us", "etcd", has_p99=False),
            Row("Servers' CPU time for a GetItem", "strong-get", "cpu_us", "etcd", has_p99=False),
            Row("Load generator's CPU time for a PutItem", "put", "generator_cpu_us", "etcd", has_p99=False),
            Row("Load generator's CPU time for a GetItem", "strong-get", "generator_cpu_us", "etcd", has_p99=False),
        ],
    ),
    "transactions": (
        "Three nodes, three tables of one partition",
        [
            Row("Transaction of three puts in three partitions", "transact", "per_second", "etcd"),
            Row("The same with a `ClientRequestToken`", "transact", "per_second", "etcd", database="tokens"),
        ],
    ),
    "node": (
        "One node, items in memory",
        [
            Row("CPU time of a GetItem", "get", "cpu_us"),
            Row("CPU time of a PutItem", "put", "cpu_us"),
            Row("CPU time of a Query of 100 items", "query", "cpu_us"),
            Row("CPU time of a Scan of 100 items", "scan", "cpu_us"),
        ],
    ),
    "ranges": (
        "One node, items in files",
        [
            Row("CPU time of a Query of 100 items", "query", "cpu_us"),
            Row("CPU time of a Scan of 100 items", "scan", "cpu_us"),
        ],
    ),
    "large": (
        "One node, large table",
        [
            Row("CPU time of a PutItem", "put", "cpu_us"),
            Row("CPU time of a strongly consistent GetItem", "strong-get", "cpu_us"),
            Row("CPU time of a Scan of 100 items", "scan", "cpu_us"),
            Row("Bytes written per byte put", "put", "written_per_byte", has_p99=False),
            Row("The same while batches overwrite the table twice", "batch-write", "written_per_byte", has_p99=False),
            Row("Size of the directory per byte of data", "put", "directory_per_byte", has_p99=False),
        ],
    ),
    "cache": ("Cache", [Row("CPU time of a hit", "hit", "cpu_us", "redis", has_p99=False)]),
}
YCSB = {
    "ycsb-a": "A: 50 % reads, 50 % updates",
    "ycsb-b": "B: 95 % reads, 5 % updates",
    "ycsb-c": "C: reads only",
    "ycsb-d": "D: 95 % reads of new items, 5 % inserts",
    "ycsb-e": "E: 95 % short ranges, 5 % inserts",
    "ycsb-f": "F: 50 % reads, 50 % read-modify-writes",
}


def values(section, database, workload, metric):
    samples = section["samples"] if section else []
    return [sample[metric] for sample in samples if (sample["database"], sample["workload"]) == (database, workload)]


def name_of(section, database):
    """Returns a database's name with its version. The baseline is named by its commit."""
    version = section["versions"][database]
    if database in ("stator", "baseline"):
        commit = re.search(r"\(([^,)]+)", version)
        version = commit[1] if commit else version
    return f"{NAMES[database]} {version}"


def with_scale(title, section):
    """Marks the title of a scaled run."""
    return (
        f"{title} (scaled run: {section['scale']:g} of the full size)" if section and section["scale"] != 1 else title
    )


def value_cell(numbers, metric):
    return UNITS[metric].format(statistics.median(numbers)) if numbers else ""


def ratio_cell(own, other):
    """Returns the ratio of the medians, followed by the lowest and the highest ratio of single rounds."""
    if not own or not other or 0 in other:
        return ""
    ratio, rounds = statistics.median(own) / statistics.median(other), [a / b for a, b in zip(own, other)]
    spread = f" ({min(rounds):.2f} to {max(rounds):.2f})" if len(rounds) > 1 else ""
    return f"{ratio:.2f} ×{spread}"


def markdown_table(header, alignments, rows):
    return "\n".join([_line(header), f"|{'|'.join(alignments)}|", *map(_line, rows)])


def _line(cells):
    return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells)


def _cells(section, row):
    own = values(section, row.database, row.workload, row.metric)
    other, baseline = (values(section, peer, row.workload, row.metric) for peer in (row.peer, "baseline"))
    p99, baseline_p99 = (
        value_cell(values(section, database, row.workload, "p99_ms"), "p99_ms") if row.has_p99 else ""
        for database in (row.database, "baseline")
    )
    compared = f"{name_of(section, row.peer)}: {value_cell(other, row.metric)}" if other else ""
    result = value_cell(own, row.metric) or NOT_MEASURED
    return [row.label, result, p99, compared, ratio_cell(own, other), ratio_cell(own, baseline), baseline_p99]


def _table_with_baseline(header, alignments, rows, baseline_columns):
    """Omits the last `baseline_columns` columns if no baseline was measured."""
    end = None if any(any(row[-baseline_columns:]) for row in rows) else -baseline_columns
    return markdown_table(header[:end], alignments[:end], [row[:end] for row in rows])


def reads_and_writes(results):
    rows = []
    for name, (title, section_rows) in SECTION_ROWS.items():
        section = results.get(name)
        if name == "large" and section:
            sample = section["samples"][0]
            title = f"One node, {sample['items'] / 1e6:g} GB in {sample['limit_mib'] / 1_024:.3g} GiB of memory"
        rows.append([with_scale(f"**{title}**", section), *[""] * 6])
        rows += [_cells(section, row) for row in section_rows]
    header = ["Measurement", "Result", "p99", "Compared with", "Ratio", "Ratio to baseline", "Baseline's p99"]
    return _table_with_baseline(header, ["---", "--:", "--:", "---", "---", "---", "--:"], rows, 2)


def ycsb(section):
    rows = []
    for workload, label in YCSB.items():
        own = {metric: values(section, "stator", workload, metric) for metric in ("per_second", "p99_ms", "cpu_us")}
        peers = [("etcd", "per_second"), ("etcd", "cpu_us"), ("mongodb", "cpu_us"), ("baseline", "cpu_us")]
        ratios = [ratio_cell(own[metric], values(section, peer, workload, metric)) for peer, metric in peers]
        rows.append([label, *(value_cell(numbers, metric) for metric, numbers in own.items()), *ratios])
    etcd, mongodb = name_of(section, "etcd"), name_of(section, "mongodb")
    header = [with_scale("Workload", section)]
    header += ["Result", "p99", "CPU", f"Rate / {etcd}", f"CPU / {etcd}", f"CPU / {mongodb}", "CPU / baseline"]
    return _table_with_baseline(header, ["---", *["--:"] * 3, *["---"] * 4], rows, 1)


def origins(results):
    """Returns a table of the build, date and machine of each section, and of its share of failed operations."""
    rows = []
    for name, section in results.items():
        versions = "; ".join(f"{NAMES[database]} {version}" for database, version in section["versions"].items())
        failed, succeeded = (sum(sample[key] for sample in section["samples"]) for key in ("failed", "operations"))
        failures = f"{failed:,} of {failed + succeeded:,}" if failed else "none"
        rows.append([f"`{name}`", section["date"], f"{section['scale']:g}", versions, section["machine"], failures])
    return markdown_table(["Section", "Date", "Scale", "Versions", "Machine", "Failed operations"], ["---"] * 6, rows)
