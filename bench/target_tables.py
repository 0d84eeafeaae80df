"""Turns the samples of `make bench ONLY=targets` into a Markdown table. Values are medians of the samples, or sums."""

import statistics
from collections.abc import Callable
from dataclasses import dataclass

from .tables import NAMES, markdown_table, ratio_cell, values, with_scale

TIMES, RATE, COUNT = "{:.2f} ×", "{:,.0f}/s", "{:,.0f}"
ABUSES = [
    "unread-queue",
    "endless-workflow",
    "costly-filter",
    "slow-backend",
    "looping-edge-function",
    "idle-long-polls",
]


@dataclass
class Row:
    """With `has_ratio`, the row also has Stator's value divided by the baseline's, or by its own metric `divisor`.

    With `peer`, that database takes the baseline's place.
    """

    label: str
    workload: str
    metric: str
    unit: str
    target: str = ""
    has_ratio: bool = False
    divisor: str = ""
    summary: Callable = statistics.median
    peer: str = "baseline"


def item_cost_rows():
    target, operations = "ratio at most 1.02 ×", [("PutItem", "put"), ("GetItem", "get")]
    return [Row(f"CPU time of a {name}", load, "cpu_us", "{:,.1f} µs", target, True) for name, load in operations]


def stream_rows(workload, label):
    return [
        Row(f"{label}: rate of the first period", workload, "first_per_second", RATE),
        Row(f"{label}: last period / first", workload, "last_per_first", TIMES, "at least 0.9 ×"),
        Row(f"{label}: refused writes", workload, "failed", COUNT, "0"),
    ]


def read_rows(workload, label):
    return [
        Row(f"{label}: quiet p99", workload, "quiet_p99_ms", "{:,.1f} ms"),
        Row(f"{label}: blocked p99", workload, "blocked_p99_ms", "{:,.1f} ms"),
        Row(f"{label}: blocked / quiet", workload, "blocked_per_quiet", TIMES, "at most 2 ×"),
        Row(f"{label}: failed or unanswered", workload, "failed", COUNT),
    ]


def abuse_rows(workload):
    """Errors are summed, because a median would hide those of a single round."""
    label, ratio = workload.replace("-", " ").capitalize(), {"has_ratio": True, "divisor": "quiet_p99_ms"}
    return [
        Row(f"{label}: quiet p99", workload, "quiet_p99_ms", "{:,.1f} ms"),
        Row(f"{label}: abused p99", workload, "abused_p99_ms", "{:,.1f} ms", "at most 2 × quiet", **ratio),
        Row(f"{label}: errors of the other resource", workload, "errors", COUNT, "0", summary=sum),
    ]


def peer_rows(label, workload, metric, unit, peer, target=""):
    return [
        Row(label, workload, metric, unit, has_ratio=True),
        Row(f"The same against {NAMES[peer]}", workload, metric, unit, target, has_ratio=True, peer=peer),
    ]


def search_rows(target=""):
    return [
        *peer_rows("CPU time of a search", "search", "cpu_us", "{:,.0f} µs", "faiss", target),
        Row("Recall, beside that of FAISS", "search", "recall", "{:.3f}", "at least 0.95", peer="faiss"),
    ]


def start_rows(workload, label):
    ratio = {"has_ratio": True, "divisor": "plain_ms"}
    return [
        Row(f"{label}: without a sandbox", workload, "plain_ms", "{:,.1f} ms"),
        Row(f"{label}: an Invoke", workload, "start_ms", "{:,.1f} ms", "ratio at most 1.3 ×", **ratio),
    ]


def restore_row(nodes, mib, label=""):
    label = f"Bytes read / needed, {mib} MiB{label}"
    return Row(label, f"restore-{nodes}-{mib}", "read_per_needed", TIMES, "at most 1.2 ×")


def object_rows(store, label, peer, target=""):
    # Each process, with the other side that also has it.
    rows, processes = [], {"node": ""} | ({"store": peer} if store == peer else {}) | {"client": peer}
    for method in ("PUT", "GET"):
        title, workload = f"{label}: {method}", f"{store}-{method.lower()}"
        rows += [
            Row(f"{title}, {name}", f"{workload}-{clients}", "mib_per_second", "{:,.0f} MiB/s", target, True, peer=peer)
            for clients, name in [(1, "one client"), (4, "four clients")]
        ]
        rows += [
            Row(f"The {process}'s CPU time", f"{workload}-4", f"{process}_cpu_s", "{:.2f} s/GiB", peer=other)
            for process, other in processes.items()
        ]
    title = f"{label}: memory for eight uploads of 1 GiB"
    return [*rows, Row(title, f"{store}-memory", "growth_mib", "{:,.0f} MiB", "at most 256 MiB")]


def route_rows(label, metric):
    unit, ratio = "{:,.0f} µs", {"has_ratio": True, "divisor": f"plain_{metric}"}
    return [
        Row(f"{label}: a plain REST route", "route", f"plain_{metric}", unit),
        Row(f"{label}: with the authorizer", "route", f"cognito_{metric}", unit, "at most 1.1 × plain", **ratio),
    ]


SECTION_ROWS = {
    "stream-retention": (
        "A stream through three retention periods",
        [
            *stream_rows("archived", "With an archive"),
            Row("With an archive: records of a period / quota", "archived", "period_per_quota", TIMES),
            *stream_rows("on-disk", "Without one"),
        ],
    ),
    "archive-size": (
        "Point-in-time recovery, 1 % changed a day",
        [
            Row("Archive / table on day 35", "recovery", "size_per_table", TIMES, "at most 3 ×"),
            Row("Highest in 45 days", "recovery", "highest_per_table", TIMES, "at most 3 ×"),
        ],
    ),
    "restores": (
        "Restores of changes",
        [
            *(restore_row(1, mib) for mib in (60, 120, 240, 480)),
            restore_row(3, 120, " into four partitions on three nodes"),
            Row("Time with 480 MiB", "restore-1-480", "seconds", "{:.1f} s", "ratio at most 0.25 ×", has_ratio=True),
        ],
    ),
    "index-entries": (
        "A global index of 32 partitions",
        [Row("Raft entries of a write", "put-indexed", "entries_per_write", "{:.2f}", "at most 3.5")],
    ),
    "transaction-scale-out": (
        "Transactions with request tokens, equal CPU quotas",
        [
            Row("Three nodes", "transact", "three_per_second", RATE, has_ratio=True),
            Row("Six nodes", "transact", "six_per_second", RATE, has_ratio=True),
            Row("CPU time on three", "transact", "three_cpu_us", "{:,.0f} µs", has_ratio=True),
            Row("CPU time on six", "transact", "six_cpu_us", "{:,.0f} µs", has_ratio=True),
            Row("Six / three", "transact", "six_per_three", TIMES, "at least 1.7 ×"),
        ],
    ),
    "blocked-flushes": (
        "Reads while one of three nodes cannot flush",
        [
            *read_rows("strong-get", "Strongly consistent"),
            *read_rows("get", "Eventually consistent"),
            Row("Writes meanwhile", "get", "writes_per_second", RATE),
        ],
    ),
    "item-cost": (
        "One node, a table without indexes or a stream",
        item_cost_rows(),
    ),
    "item-cost-without-regions": (
        "The same, beside a strongly consistent table whose other two regions are down",
        item_cost_rows(),
    ),
    "abusive-resources": (
        "GetItem at half its top rate, beside one abusive resource",
        [Row("Top rate", "top-rate", "per_second", RATE), *(row for abuse in ABUSES for row in abuse_rows(abuse))],
    ),
    "schedule-cost": (
        "One-time schedules that send to a queue",
        [Row("CPU time of a run", "one-time", "cpu_us", "{:,.0f} µs", "ratio at most 0.5 ×", has_ratio=True)],
    ),
    "failover": (
        "Time without writes, three nodes",
        [
            *peer_rows("The leader is killed", "killed", "outage_ms", "{:,.0f} ms", "etcd", "ratio at most 0.75 ×"),
            *peer_rows("The leader is frozen", "frozen", "outage_ms", "{:,.0f} ms", "etcd", "under a second"),
        ],
    ),
    "false-alarms": (
        "Ten minutes of puts at the top rate, with backups",
        [
            Row("Pauses of 250 ms", "put", "pauses", COUNT),
            Row("Campaigns after a silence", "put", "campaigns", COUNT, "0"),
            Row("Changes of a leader, also planned ones", "put", "leader_changes", COUNT),
        ],
    ),
    "mixed-transactions": (
        "A put, an update and a conditional update, with a request token",
        peer_rows("Transactions", "transact-mixed", "per_second", RATE, "etcd", "ratio at least 1.1 ×"),
    ),
    "put-cost": (
        "Three nodes, 12 partitions",
        [Row("CPU time of a put", "put", "cpu_us", "{:,.0f} µs", "ratio at most 0.87 ×", has_ratio=True)],
    ),
    "lone-put": (
        "One client, three nodes",
        peer_rows("p50 of a put", "put", "p50_ms", "{:.2f} ms", "etcd", "ratio at most 0.85 ×"),
    ),
    "full-table": (
        "A table with a stream, two indexes and point-in-time recovery",
        [
            Row("Puts", "put-reindexed", "per_second", RATE, "ratio at least 1.4 ×", has_ratio=True),
            Row("CPU time of a put", "put-reindexed", "cpu_us", "{:,.0f} µs", has_ratio=True),
        ],
    ),
    "update-bytes": (
        "A small update of an item of 20 KB",
        [
            Row("Bytes between nodes", "update", "plain_bytes", COUNT),
            Row("With a stream / without", "update", "stream_per_plain", TIMES, "at most 1.1 ×"),
        ],
    ),
    "vector-search": ("100,000 vectors of 256 dimensions", search_rows("ratio at most 5 ×")),
    "large-vector-search": ("A million vectors of 256 dimensions", search_rows()),
    "text-vector-search": ("20,000 embeddings of sentences, 384 dimensions", search_rows()),
    "invoke-cost": (
        "The node's own CPU time for a warm Invoke",
        [
            Row(label, workload, "server_cpu_us", "{:,.0f} µs", "ratio at most 0.5 ×", has_ratio=True)
            for label, workload in [("Six clients", "invoke"), ("One client", "lone-invoke")]
        ],
    ),
    "cold-start": (
        "A cold start, until the first response",
        [
            *start_rows("python3.14", "Python from a folder"),
            *start_rows("nodejs24.x", "Node.js from a folder"),
            *start_rows("image", "Python from a cached image"),
        ],
    ),
    "objects": (
        "Objects of 64 MiB, beside the store alone",
        [
            *object_rows("seaweedfs", "SeaweedFS", "seaweedfs", "ratio at least 0.7 ×"),
            *object_rows("folder", "A folder", "files"),
        ],
    ),
    "user-pools": (
        "The Cognito authorizer, and GetItem at half its top rate during a flood of sign-ins",
        [
            *route_rows("CPU time", "cpu_us"),
            *route_rows("Without the function", "server_cpu_us"),
            Row("Top rate of GetItem", "top-rate", "per_second", RATE),
            Row("Quiet p99", "flood", "quiet_p99_ms", "{:,.1f} ms"),
            Row("p99 in the flood", "flood", "flood_p99_ms", "{:,.1f} ms", "at most 2 × quiet", True, "quiet_p99_ms"),
            Row("Successful sign-ins", "flood", "sign_ins_per_second", RATE),
            Row("Throttled sign-ins", "flood", "throttles_per_second", RATE),
        ],
    ),
}


def _cells(section, row):
    own, baseline = (values(section, build, row.workload, row.metric) for build in ("stator", row.peer))
    summaries = [row.unit.format(row.summary(numbers)) if numbers else "" for numbers in (own, baseline)]
    divisors = values(section, "stator", row.workload, row.divisor) if row.divisor else baseline
    return [row.label, row.target, *summaries, ratio_cell(own, divisors) if row.has_ratio else ""]


def render(results):
    """Returns the parts of the page, which are none unless one of the sections has run."""
    rows, warnings = [], []
    for name, (title, section_rows) in SECTION_ROWS.items():
        if section := results.get(name):
            rows += [[with_scale(f"**{title}**", section), *[""] * 4], *(_cells(section, row) for row in section_rows)]
            warnings += [
                f"**Warning:** `{name}` is not valid for {NAMES[sample['database']]}: {sample['warning']}."
                for sample in section["samples"]
                if sample.get("warning")
            ]
    header = ["Measurement", "Target", "Stator", "Baseline or peer", "Ratio"]
    return ["## Targets", markdown_table(header, ["---", "---", "--:", "--:", "---"], rows), *warnings] if rows else []
