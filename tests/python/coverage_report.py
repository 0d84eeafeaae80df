"""`make coverage`: measures the line coverage of the correctness-critical crates by simulation seeds and scenarios.

Fails if a crate is below its minimum in node/simulation/coverage.toml. That file also lists the excluded code, with
reasons.
"""

import argparse
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

from counts import FUNCTION, NO_CODE, ROOT
from llvm import llvm

LIST = "node/simulation/coverage.toml"
FOLDER = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "coverage"
# An `if` whose body (group 2) runs only when a mutant is enabled, as in `make test-mutants`. The condition is a chain
# of `&&`, which rustfmt may wrap before an `&&` or a `.`; the opening brace is then on its own line.
MUTANT = re.compile(
    r"^( *)(?:\} else )?if (?:[^|!\n]*(?:\n +(?:&& |\.)[^|!\n]*)*(?: |\n +)&& )?"
    r"(?:\w+::)?is\((?:\w+::)?Mutant::\w+\)"
    r"(?: && [^|\n]*)?(?:\n +(?:&& |\.)[^|\n]*)*(?: |\n\1)\{\n(.*?)^\1\}",
    re.MULTILINE | re.DOTALL,
)
WORST = 15


def build():
    """Builds stator-sim and the simulation's tests, and copies them, because the next build would overwrite them."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    command = ["cargo", "test", "--quiet", "--no-run", "--test=simulated", "--message-format=json-render-diagnostics"]
    wrapper = {"RUSTC_WORKSPACE_WRAPPER": str(ROOT / "setup/rustc-with-coverage"), "LLVM_PROFILE_FILE": os.devnull}
    for line in subprocess.check_output(command, cwd=ROOT, env=os.environ | wrapper, text=True).splitlines():
        if (artifact := json.loads(line)).get("executable"):
            shutil.copy(artifact["executable"], FOLDER / artifact["target"]["name"])


def run(**commands):
    """Runs the commands in parallel, since the scenarios use only one core. Each writes `NAME.profraw`."""
    running = {}
    for name, (program, *arguments) in commands.items():
        # Keeping freed memory for the next seed saves 10 % of the time.
        environment = os.environ | {"LLVM_PROFILE_FILE": str(FOLDER / f"{name}.profraw"), "MIMALLOC_PURGE_DELAY": "-1"}
        running[name] = subprocess.Popen([FOLDER / program, *arguments], cwd=ROOT / "node/simulation", env=environment)
    if failed := [name for name, process in running.items() if process.wait()]:
        sys.exit(f"The {' and the '.join(failed)} failed.")


def is_in(source, patterns):
    """Returns whether a file is in a folder or module that a key of `floors` names. The key may contain `*`."""
    return any(fnmatchcase(source, pattern + ending) for pattern in patterns.split() for ending in ("/*", ".rs"))


def lines_of(profiles, patterns):
    """Returns {file: {line number: whether the line was executed}}."""
    merged = FOLDER / "merged.profdata"
    subprocess.run([llvm("llvm-profdata"), "merge", "--sparse", f"--output={merged}", *profiles], check=True)
    programs = [FOLDER / "stator-sim", "--object", FOLDER / "simulated"]
    command = [
        llvm("llvm-cov"),
        "export",
        "--format=lcov",
        "--skip-functions",
        "--skip-branches",
        f"--instr-profile={merged}",
        *programs,
    ]
    files = {}
    for record in subprocess.check_output(command, text=True).split("SF:")[1:]:
        source = os.path.relpath(record.partition("\n")[0], ROOT / "node")
        if "/src/" in source and any(is_in(source, pattern) for pattern in patterns):
            files[source] = {
                int(line): count != "0" for line, count in re.findall(r"^DA:(\d+),(\d+)", record, re.MULTILINE)
            }
    return files


def excluded_lines(source, entries):
    """Returns the numbers of a file's excluded lines: those listed in coverage.toml and those only a mutant runs."""
    text = (ROOT / "node" / source).read_text()
    code = NO_CODE.sub(lambda found: "\n" * found[0].count("\n"), text)

    def numbers(start, end):
        return range(code.count("\n", 0, start) + 1, code.count("\n", 0, end) + 2)

    excluded = {number for found in MUTANT.finditer(code) for number in numbers(found.start(2), found.end(2) - 1)}
    for named in (named for entry in entries for named in entry["places"]):
        file, _, functions = named.partition(": ")
        if file == source and not functions:
            excluded.update(numbers(0, len(code)))
        for function in functions.split(", ") if file == source and functions else []:
            spans = [found.span() for found in FUNCTION.finditer(code) if found[2] == function]
            if not spans:
                sys.exit(f"{LIST} names {function}, which {source} does not have.")
            excluded.update(number for span in spans for number in numbers(*span))
    return excluded


def share(files):
    lines = [is_run for lines in files for is_run in lines.values()]
    return 100 * sum(lines) / max(len(lines), 1)


def write_missed(files):
    with (FOLDER / "missed.txt").open("w") as missed:
        for source, lines in files.items():
            text = (ROOT / "node" / source).read_text().split("\n")
            missed.writelines(
                f"node/{source}:{number}: {text[number - 1].strip()}\n"
                for number, is_run in lines.items()
                if not is_run
            )


def report(listed):
    """Prints the coverage table and returns the list of errors."""
    floors, entries = listed["floors"], listed["unreachable"]
    whole = lines_of([FOLDER / "seeds.profraw", FOLDER / "scenarios.profraw"], floors)
    by_seeds = lines_of([FOLDER / "seeds.profraw"], floors)
    named = {source.partition(": ")[0] for entry in entries for source in entry["places"]}
    errors = [f"{LIST} names {source}, which has no code." for source in named - whole.keys()]
    counted = {}
    for source, lines in whole.items():
        excluded = excluded_lines(source, entries)
        counted[source] = {number: is_run for number, is_run in lines.items() if number not in excluded}
    print(f"{'':54}{'lines':>8}{'reached':>10}{'counted':>10}{'by seeds':>10}{'by all':>10}{'floor':>8}")
    for crate in [*floors, ""]:
        places = [source for source in whole if not crate or is_in(source, crate)]
        lines, lines_counted = (sum(len(files[source]) for source in places) for files in (whole, counted))
        seeds = share({number: by_seeds[source][number] for number in counted[source]} for source in places)
        raw, reached = (share(files[source] for source in places) for files in (whole, counted))
        print(
            f"{crate or 'all':54}{lines:8,}{raw:8.1f} %{lines_counted:10,}"
            f"{seeds:8.1f} %{reached:8.1f} %{floors.get(crate, ''):>8}"
        )
        if reached < floors.get(crate, 0):
            errors.append(
                f"{crate} is below its floor: cover the new code with a workload or a scenario, "
                f"or explain in {LIST} why that is impossible."
            )
    missed = {source: list(lines.values()).count(False) for source, lines in counted.items()}
    write_missed(counted)
    print(f"Files with the most uncovered lines (all lines are in {FOLDER / 'missed.txt'}):")
    for source in sorted(missed, key=missed.get, reverse=True)[:WORST]:
        print(f"{missed[source]:6} of {len(counted[source]):4}  {source}")
    return errors


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", help="arguments for stator-sim; if omitted, report on the previous run")
    parser.add_argument("--build", action="store_true", help="only build the programs, for `make test-mutants`")
    arguments = parser.parse_args()
    if arguments.build:
        return build()
    if arguments.seeds:
        build()
        run(seeds=["stator-sim", *shlex.split(arguments.seeds)], scenarios=["simulated", "-q", "--include-ignored"])
    if not (llvm("llvm-profdata") and llvm("llvm-cov")):
        return print("skipped: the coverage report (rustup's llvm-tools are not installed)")
    sys.exit("\n".join(report(tomllib.loads((ROOT / LIST).read_text()))) or None)


if __name__ == "__main__":
    main()
