"""Runs the benchmarks for `make bench`, and writes the results to docs/performance/."""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import traceback
from pathlib import Path

from . import report
from .measuring import log
from .run import ROOT, BenchError, Run
from .sections import DEFAULT, GROUPS, SECTIONS

DOCS = ROOT / "docs/performance"


def read_arguments():
    parser = argparse.ArgumentParser(prog="make bench", description=__doc__)
    parser.add_argument("--binary", required=True, type=Path, help="the measured build, which also generates the load")
    parser.add_argument("--baseline", type=Path, help="an earlier build to compare with")
    parser.add_argument("--only", nargs="+", choices=[*SECTIONS, *GROUPS], default=[*DEFAULT], help="sections to run")
    parser.add_argument("--scale", type=float, default=1.0, help="factor for durations and table sizes, at most 1")
    parser.add_argument("--out", type=Path, default=DOCS, help="folder for results.md, its samples and its plots")
    arguments = parser.parse_args()
    if not 0 < arguments.scale <= 1:
        parser.error("the scale must be above 0 and at most 1")
    for binary in filter(None, [arguments.binary, arguments.baseline]):
        if not os.access(binary, os.X_OK):
            parser.error(f"{binary} is not an executable file")
    return arguments


def run_sections(run, names, out):
    """Saves each section's results as soon as it ends. Returns the names of the sections that failed."""
    failed = []
    for position, name in enumerate(names):
        minutes = [SECTIONS[later].minutes(run) for later in names[position:]]
        log(f"section {name}: about {minutes[0]:.1f} min, of {sum(minutes):.1f} min that remain")
        try:
            result = run.measure(SECTIONS[name].measure)
        except Exception as error:  # A run takes long, so one failure must not cost the remaining sections.
            if not isinstance(error, BenchError):
                traceback.print_exc()
            log(f"section {name} FAILED, and its earlier results are kept: {error}")
            failed.append(name)
            continue
        report.write(out, report.read(out) | {name: result})
    return failed


def main():
    arguments = read_arguments()
    # An exception lets the context managers stop their servers and delete their files.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    out = arguments.out
    out.mkdir(parents=True, exist_ok=True)
    if not (out / report.PAGE).exists():
        shutil.copy(DOCS / report.PAGE, out)
    # Rewriting the page first finds missing markers before anything is measured.
    report.write(out, report.read(out))
    try:
        run = Run(arguments.binary, arguments.baseline, arguments.scale)
        names = [name for word in arguments.only for name in GROUPS.get(word, [word])]
        failed = run_sections(run, names, out)
    except (BenchError, subprocess.CalledProcessError) as error:
        return f"make bench: {error}"
    except KeyboardInterrupt:
        return "make bench: interrupted. The results of the finished sections are saved."
    print(f"\n{report.render(report.read(out))}\n\nWritten to {out / report.PAGE}")
    return f"make bench: these sections failed: {' '.join(failed)}" if failed else 0


if __name__ == "__main__":
    sys.exit(main())
