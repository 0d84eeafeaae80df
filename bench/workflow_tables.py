"""Turns the samples of the section `workflows` into a Markdown table."""

import statistics

from .tables import markdown_table, name_of, ratio_cell, value_cell, values, with_scale

# The number of Task states in the workflow.
TASKS = 10
PEERS = ("temporal", "restate")


def _per_task(section, metric):
    """Returns the cost of one more Task state in each round, without the costs of starting and ending an execution."""
    long, short = (values(section, "stator", workload, metric) for workload in ("workflow", "one-task"))
    return [(many - one) / (TASKS - 1) for many, one in zip(long, short)]


def _cell(numbers, metric):
    # A rate needs a decimal place here, because Temporal's is only a few workflows a second.
    return f"{statistics.median(numbers):,.1f}/s" if metric == "per_second" else value_cell(numbers, metric)


def _comparison(label, own, name, other, metric):
    return [label, _cell(own, metric), f"{name}: {_cell(other, metric)}", ratio_cell(own, other)]


def _peer_rows(section):
    for label, metric in [("Workflows of ten tasks", "per_second"), ("CPU time of a workflow", "cpu_us")]:
        for peer in PEERS:
            own, other = (values(section, database, "workflow", metric) for database in ("stator", peer))
            name = name_of(section, peer)
            yield _comparison(label, own, name, other, metric)


def _transition_rows(section):
    with_call = _per_task(section, "server_cpu_us")
    invoke, update = (values(section, "stator", workload, "server_cpu_us") for workload in ("invoke", "update"))
    without_call = [task - call for task, call in zip(with_call, invoke)]
    yield _comparison("Node's CPU time for a task", with_call, "UpdateItem", update, "cpu_us")
    yield _comparison("The same, less an Invoke", without_call, "UpdateItem", update, "cpu_us")
    entries = statistics.median(_per_task(section, "log_entries"))
    yield ["Log entries of a transition", f"{entries:.1f}", "", ""]
    whole = statistics.median(values(section, "stator", "workflow", "log_entries"))
    yield ["Log entries of a workflow", f"{whole:.1f}", "", ""]


def _waiting_rows(section):
    (sample,) = [sample for sample in section["samples"] if sample["workload"] == "waiting"]
    yield [f"Memory of {sample['operations']:,} waiting executions", f"{sample['growth_mib']:.0f} MiB", "", ""]
    yield [f"Log entries while they wait for {sample['quiet_seconds']:g} s", f"{sample['quiet_entries']:,}", "", ""]
    yield ["Bytes written to disk in that time", f"{sample['quiet_bytes']:,}", "", ""]


def render(section):
    header = [with_scale("One node", section), "Stator", "Compared with", "Ratio"]
    rows = [*_peer_rows(section), *_transition_rows(section), *_waiting_rows(section)]
    return markdown_table(header, ["---", "--:", "---", "---"], rows)
