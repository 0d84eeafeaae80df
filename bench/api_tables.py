"""Turns the samples of the section `apis` into Markdown tables."""

from .tables import markdown_table, name_of, ratio_cell, value_cell, values, with_scale

# The label, the workload, and the server and the workload to compare with.
ROWS = [
    ("HTTP API route to a warm function", "route", "stator", "invoke"),
    ("With a JWT authorizer", "jwt", "stator", "route"),
    ("With a rate limit", "rate-limit", "stator", "route"),
    ("Among 300 routes", "many-routes", "stator", "route"),
    ("REST API route to a warm function", "rest-route", "stator", "invoke"),
    ("With an API key", "api-key", "stator", "rest-route"),
    ("HTTP proxy", "proxy", "nginx", "proxy"),
    ("HTTP proxy", "proxy", "traefik", "proxy"),
]
WORKLOADS = {"invoke": "Invoke", "route": "Plain route", "rest-route": "Plain route"}


def render(section):
    return f"{_costs(section)}\n\n{_flood(section)}"


def _flood(section):
    rows = []
    for label, workload in [("GetItem", "get"), ("PutItem", "put")]:
        row = [label]
        for metric in ("per_second", "p99_ms"):
            alone, flooded = (values(section, "stator", name, metric) for name in (workload, f"{workload}-flood"))
            row += [value_cell(alone, metric), ratio_cell(flooded, alone)]
        flood = values(section, "stator", f"{workload}-flood", "flood_per_second")
        rows.append([*row, value_cell(flood, "per_second")])
    header = [with_scale("Beside a public flood", section), "Rate alone", "Ratio with the flood"]
    header += ["p99 alone", "Ratio with the flood", "Public requests"]
    return markdown_table(header, ["---", "--:", "---", "--:", "---", "--:"], rows)


def _costs(section):
    rows = []
    for label, workload, peer, peer_workload in ROWS:
        sides = [("stator", workload), (peer, peer_workload)]
        own, other = (values(section, *side, "cpu_us") for side in sides)
        servers_only = ratio_cell(*(values(section, *side, "server_cpu_us") for side in sides))
        name = WORKLOADS[peer_workload] if peer == "stator" else name_of(section, peer)
        row = [label, value_cell(own, "cpu_us"), f"{name}: {value_cell(other, 'cpu_us')}"]
        rows.append([*row, ratio_cell(own, other), servers_only if peer == "stator" else ""])
    header = [with_scale("CPU time of a request", section), "Stator", "Compared with", "Ratio"]
    return markdown_table([*header, "Ratio without the function"], ["---", "--:", *["---"] * 3], rows)
