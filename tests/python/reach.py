"""`make reach`: which lines of the crates that decide what is true the simulation comes to, by its seeds, schedules and scenarios.

It fails if a crate is below its floor in node/simulation/reach.toml, which also lists what is not counted, and why.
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
from pathlib import Path

from counts import FUNCTION, NO_CODE, ROOT

LIST = "node/simulation/reach.toml"
FOLDER = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "reach"
# What only a mistake that is made on purpose comes to: `make test-mutants` does.
MUTANT = re.compile(r"^( *)(?:\} else )?if (?:[^|!\n]* && )?(?:\w+::)?is\((?:\w+::)?Mutant::\w+\)(?: && [^|\n]*)? \{\n(.*?)^\1\}", re.MULTILINE | re.DOTALL)
WORST = 15


def llvm(name):
    """The path of an LLVM tool, or `None`. It must have the compiler's version, as the profile format changes."""
    version = re.search(r"LLVM version: (\d+)", subprocess.check_output(["rustc", "-vV"], text=True))[1]
    if installed := shutil.which(f"{name}-{version}"):
        return installed
    folder = Path(subprocess.check_output(["rustc", "--print", "target-libdir"], text=True).strip()).parent / "bin"
    if not (folder / name).exists() and shutil.which("rustup"):
        subprocess.run(["rustup", "component", "add", "llvm-tools"], check=False)
    return shutil.which(name, path=folder)


def build():
    """Copies of stator-sim and of the simulation's tests: the next build of either takes its place."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    command = ["cargo", "test", "--quiet", "--no-run", "--test=simulated", "--message-format=json-render-diagnostics"]
    wrapper = {"RUSTC_WORKSPACE_WRAPPER": str(ROOT / "setup/rustc-with-coverage"), "LLVM_PROFILE_FILE": os.devnull}
    for line in subprocess.check_output(command, cwd=ROOT, env=os.environ | wrapper, text=True).splitlines():
        if (made := json.loads(line)).get("executable"):
            shutil.copy(made["executable"], FOLDER / made["target"]["name"])


def run(**commands):
    """Side by side, as the schedules keep only one core busy. Each leaves a profile of its name."""
    running = {}
    for name, (program, *arguments) in commands.items():
        # Memory that is kept for the next seed saves a tenth of the time.
        environment = os.environ | {"LLVM_PROFILE_FILE": str(FOLDER / f"{name}.profraw"), "MIMALLOC_PURGE_DELAY": "-1"}
        running[name] = subprocess.Popen([FOLDER / program, *arguments], cwd=ROOT / "node/simulation", env=environment)
    if failed := [name for name, process in running.items() if process.wait()]:
        sys.exit(f"The {' and the '.join(failed)} failed.")


def lines_of(profiles, crates):
    """For each file its lines of code, and whether they were run."""
    merged = FOLDER / "merged.profdata"
    subprocess.run([llvm("llvm-profdata"), "merge", "--sparse", f"--output={merged}", *profiles], check=True)
    programs = [FOLDER / "stator-sim", "--object", FOLDER / "simulated"]
    command = [llvm("llvm-cov"), "export", "--format=lcov", "--skip-functions", "--skip-branches", f"--instr-profile={merged}", *programs]
    files = {}
    for record in subprocess.check_output(command, text=True).split("SF:")[1:]:
        place = os.path.relpath(record.partition("\n")[0], ROOT / "node")
        if place.partition("/src/")[0] in crates:
            files[place] = {int(line): count != "0" for line, count in re.findall(r"^DA:(\d+),(\d+)", record, re.MULTILINE)}
    return files


def not_counted(place, entries):
    """The numbers of a file's lines that are listed, or that only a mutant comes to."""
    text = (ROOT / "node" / place).read_text()
    code = NO_CODE.sub(lambda found: "\n" * found[0].count("\n"), text)

    def numbers(start, end):
        return range(code.count("\n", 0, start) + 1, code.count("\n", 0, end) + 2)

    left_out = {number for found in MUTANT.finditer(code) for number in numbers(found.start(2), found.end(2) - 1)}
    for named in (named for entry in entries for named in entry["places"]):
        file, _, functions = named.partition(": ")
        if file == place and not functions:
            left_out.update(numbers(0, len(code)))
        for function in functions.split(", ") if file == place and functions else []:
            spans = [found.span() for found in FUNCTION.finditer(code) if found[2] == function]
            if not spans:
                sys.exit(f"{LIST} names {function}, which {place} does not have.")
            left_out.update(number for span in spans for number in numbers(*span))
    return left_out


def share(files):
    lines = [is_run for lines in files for is_run in lines.values()]
    return 100 * sum(lines) / max(len(lines), 1)


def write_missed(files):
    with (FOLDER / "missed.txt").open("w") as missed:
        for place, lines in files.items():
            text = (ROOT / "node" / place).read_text().split("\n")
            missed.writelines(f"node/{place}:{number}: {text[number - 1].strip()}\n" for number, is_run in lines.items() if not is_run)


def report(listed):
    """Prints the map, and gives what is wrong."""
    floors, entries = listed["floors"], listed["unreachable"]
    whole = lines_of([FOLDER / "seeds.profraw", FOLDER / "schedules.profraw"], floors)
    by_seeds = lines_of([FOLDER / "seeds.profraw"], floors)
    named = {place.partition(": ")[0] for entry in entries for place in entry["places"]}
    wrong = [f"{LIST} names {place}, which has no code." for place in named - whole.keys()]
    counted = {}
    for place, lines in whole.items():
        left_out = not_counted(place, entries)
        counted[place] = {number: is_run for number, is_run in lines.items() if number not in left_out}
    print(f"{'':20}{'lines':>8}{'reached':>10}{'counted':>10}{'by seeds':>10}{'by all':>10}{'floor':>8}")
    for crate in [*floors, ""]:
        places = [place for place in whole if place.startswith(crate)]
        lines, lines_counted = (sum(len(files[place]) for place in places) for files in (whole, counted))
        seeds = share({number: by_seeds[place][number] for number in counted[place]} for place in places)
        raw, reached = (share(files[place] for place in places) for files in (whole, counted))
        print(f"{crate or 'all':20}{lines:8,}{raw:8.1f} %{lines_counted:10,}{seeds:8.1f} %{reached:8.1f} %{floors.get(crate, ''):>8}")
        if reached < floors.get(crate, 0):
            wrong.append(f"{crate} is below its floor: have a workload or a schedule come to what is new, or say in {LIST} why none can.")
    missed = {place: list(lines.values()).count(False) for place, lines in counted.items()}
    write_missed(counted)
    print(f"Most lines missed ({FOLDER / 'missed.txt'} has each):")
    for place in sorted(missed, key=missed.get, reverse=True)[:WORST]:
        print(f"{missed[place]:6} of {len(counted[place]):4}  {place}")
    return wrong


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", help="the arguments of stator-sim; without them the last runs are counted again")
    arguments = parser.parse_args()
    if arguments.seeds:
        build()
        run(seeds=["stator-sim", *shlex.split(arguments.seeds)], schedules=["simulated", "--quiet"])
    if not (llvm("llvm-profdata") and llvm("llvm-cov")):
        return print("skipped: counting the lines that were reached (rustup's llvm-tools are not installed)")
    sys.exit("\n".join(report(tomllib.loads((ROOT / LIST).read_text()))) or None)


if __name__ == "__main__":
    main()
