"""Runs the experiments of docs/guides/experiments.md, and replaces its plots and numbers.

Each picture of the guide is named after an experiment, and its title names one of that experiment's plots. The table
below it gets new values for the rows that it has. Read the text afterwards: it is not changed.
"""

import argparse
import csv
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

FOLDER = Path(__file__).parent
GUIDE = FOLDER.parents[1] / "docs/guides/experiments.md"
RESULT = re.compile(r'\]\(experiments/(?P<name>[\w-]+)\.svg "(?P<plot>[\w-]+)"\)\n\n(?P<table>(?:\|.*\n)+)')


def table(old, summary):
    """Returns the Markdown table `old` with the values of `summary`, the rows of a summary.csv."""
    values = {name: cells for name, *cells in summary}
    corner, _, *names = [line.split("|")[1].strip() for line in old.splitlines()]
    rows = [[corner, *values["Measure"]], *([name, *values[name]] for name in names)]
    header, *lines = ["| " + " | ".join(row) + " |\n" for row in rows]
    return header + "|---|" + "--:|" * len(values["Measure"]) + "\n" + "".join(lines)


def record(name, plot, options):
    with tempfile.TemporaryDirectory() as out:
        command = [options.chaos, "run", FOLDER / f"{name}.toml", "--stator", options.stator, "--out", out]
        if subprocess.run(command).returncode != 0:
            sys.exit(f"{name} did not pass its checks, so its results were not recorded")
        shutil.copy(f"{out}/{plot}.svg", GUIDE.with_suffix("") / f"{name}.svg")
        with open(f"{out}/summary.csv") as file:
            summary = list(csv.reader(file))
    text = GUIDE.read_text()
    found = next(found for found in RESULT.finditer(text) if found["name"] == name)
    GUIDE.write_text(text[: found.start("table")] + table(found["table"], summary) + text[found.end() :])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stator", help="the path of the program")
    parser.add_argument("chaos", help="the path of stator-chaos")
    parser.add_argument("names", nargs="*", help="the experiments to run [default: all of the guide]")
    parser.add_argument("--conditions", default="optimised builds", help="what the guide says they were measured with")
    options = parser.parse_args()
    plots = {found["name"]: found["plot"] for found in RESULT.finditer(GUIDE.read_text())}
    if unknown := set(options.names) - plots.keys():
        parser.error(f"the guide has no result of {', '.join(unknown)}")
    for name in options.names or plots:
        record(name, plots[name], options)
    measured = f"Measured on one machine with {os.cpu_count()} cores, with {options.conditions}."
    GUIDE.write_text(re.sub(r"(?m)^Measured on .*", lambda _: measured, GUIDE.read_text()))


if __name__ == "__main__":
    main()
