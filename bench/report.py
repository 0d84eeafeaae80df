"""Reads and writes the results: the samples as JSON, the plots, and the generated part of the page.

`results` maps the name of each section to the entry that `Run.measure` returned when the section last ran.
"""

import json
import re

from . import api_tables, event_tables, tables, target_tables, workflow_tables
from .plots import PLOTS

PAGE = "results.md"
RESULTS = "results.json"
START = "<!-- `make bench` writes everything from here to the end marker. -->"
END = "<!-- End of the output of `make bench`. -->"


def read(out):
    return json.loads((out / RESULTS).read_text()) if (out / RESULTS).exists() else {}


def write(out, results):
    """Writes to the folder `out`, whose page must contain both markers."""
    before, start, rest = (out / PAGE).read_text().partition(START)
    _, end, after = rest.partition(END)
    if not start or not end:
        raise ValueError(f"{out / PAGE} must contain the line {START} and, after it, {END}")
    if results:
        # One line for each sample keeps the file short.
        text = re.sub(r"\n {4}|\n {3}(?=})", " ", json.dumps(results, indent=1, ensure_ascii=False))
        (out / RESULTS).write_text(text + "\n")
    for name, (_, draw) in PLOTS.items():
        if name in results:
            (out / f"{name}.svg").write_text(draw(results[name]))
    (out / PAGE).write_text(f"{before}{START}\n\n{render(results)}\n\n{END}{after}")


def render(results):
    def missing(name):
        return f"Not measured. Run `make bench ONLY={name}`."

    parts = ["## Reads and writes", tables.reads_and_writes(results)]
    for name, (title, _) in PLOTS.items():
        parts += [f"### {title}", f"![{title}]({name}.svg)" if name in results else missing(name)]
    parts += ["### YCSB", tables.ycsb(results["ycsb"]) if "ycsb" in results else missing("ycsb")]
    parts += ["## Events", *event_tables.render(results)]
    parts += ["## APIs", api_tables.render(results["apis"]) if "apis" in results else missing("apis")]
    workflows = results.get("workflows")
    parts += ["## Workflows", workflow_tables.render(workflows) if workflows else missing("workflows")]
    parts += target_tables.render(results)
    if results:
        parts += ["## Builds and machines", tables.origins(results), f"[results.json]({RESULTS}) has every sample."]
    return "\n\n".join(parts)
