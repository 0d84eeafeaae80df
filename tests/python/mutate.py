"""`make mutate`: mutation testing of the pure crates. Each mutant must fail a test or be listed as harmless.

cargo-mutants lists the possible mutants. Building each one separately would take most of the time, so all are written
into one copy of the working tree, each behind a runtime switch (mutant schemata). A baseline run with no mutant enabled
shows which tests reach which mutant. Only those tests run against it, fastest first: its crate's unit tests, and then
the simulation if it survives them.
"""

import argparse
import json
import os
import random
import re
import resource
import shlex
import subprocess
import sys
import tomllib
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

from coverage_report import MUTANT

ROOT = Path(__file__).parents[2]
# The folder of each crate, by its package name without `stator-`.
CRATES = {
    **{
        crate: f"node/core/{crate}"
        for crate in ["partition", "commands", "rows", "capacity", "catalog", "changelog", "item", "expression"]
    },
    "trigger": "node/services/lambda/model/src/trigger",
    **{f"{service}-state": f"node/services/{service}/state" for service in ["lambda", "dax", "backup"]},
}
HARMLESS = "node/core/mutants/harmless.toml"
# A separate target directory, so that no other build can pick up mutated artifacts.
FOLDER = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")) / "mutate"
COPY = FOLDER / "tree"
ENVIRONMENT = os.environ | {
    "CARGO_TARGET_DIR": str(FOLDER),
    # Each mutant may run the whole simulation.
    "CARGO_PROFILE_DEV_OPT_LEVEL": "1",
    "PROPTEST_MAX_SHRINK_ITERS": "0",
    "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1",
}
# A mutant may cause an infinite loop that allocates memory.
MEMORY_MAX = 8 << 30
# Appended to each crate. If no mutant is selected, it prints the number of each mutant that execution reaches.
SWITCH = """
#[allow(dead_code)]
fn is_mutant(number: usize) -> bool {
    use std::{io::Write, sync::{LazyLock, atomic::{AtomicBool, Ordering::Relaxed}}};
    static NAMED: LazyLock<Option<usize>> = LazyLock::new(|| std::env::var("STATOR_MUTANT").ok()?.parse().ok());
    static PASSED: [AtomicBool; COUNT] = [const { AtomicBool::new(false) }; COUNT];
    if let Some(named) = *NAMED {
        return named == number;
    }
    if !PASSED[number].swap(true, Relaxed) {
        std::io::stderr().write_all(format!("passed mutant {number}\\n").as_bytes()).unwrap();
    }
    false
}
"""


def git(*arguments):
    return subprocess.run(["git", *arguments], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def copy_tree():
    """Copies the working tree. Writes only the files that differ, so that cargo rebuilds only those."""
    source_files = {
        Path(name) for name in git("ls-files", "-z", "-co", "--exclude-standard").split("\0") if (ROOT / name).is_file()
    }
    for path in list(COPY.glob("**/*")):
        if path.is_file() and path.relative_to(COPY) not in source_files:
            path.unlink()
    for location in source_files:
        path, content = COPY / location, (ROOT / location).read_bytes()
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            path.chmod((ROOT / location).stat().st_mode)


def list_mutants(tool, crates, *more):
    """Lists the mutants, adding `kind` (the name without line and column) and `line` (the first line's text)."""
    packages = [f"--package=stator-{crate}" for crate in crates]
    command = [tool, "mutants", "--list", "--json", "--exclude=arbitrary.rs", *packages, *more]
    mutants = json.loads(subprocess.run(command, cwd=COPY, check=True, stdout=subprocess.PIPE).stdout or "[]")
    for mutant in mutants:
        crate = mutant["package"].removeprefix("stator-")
        mutant["kind"] = crate + re.sub(r":\d+:\d+", "", mutant["name"].removeprefix(CRATES[crate]), count=1)
        mutant["line"] = (COPY / mutant["file"]).read_text().split("\n")[mutant["span"]["start"]["line"] - 1]
    return [mutant for mutant in mutants if not is_in_handwritten_mutant(mutant)]


def is_in_handwritten_mutant(mutant):
    """Whether the mutant changes code that runs only when `make test-mutants` enables a handwritten mutant."""
    text = (COPY / mutant["file"]).read_text()
    return any(
        found.start(2) <= offset(text, mutant["span"]["start"]) < found.end(2) for found in MUTANT.finditer(text)
    )


def matches(entry, mutant):
    if mutant["kind"] != entry["mutant"]:
        return False
    pieces = re.finditer(re.escape(entry.get("at", mutant["line"])), mutant["line"])
    return any(piece.start() < mutant["span"]["start"]["column"] <= piece.end() for piece in pieces)


def offset(text, at):
    return sum(len(line) + 1 for line in text.split("\n")[: at["line"] - 1]) + at["column"] - 1


def mutated(mutant, text, start=0, end=None):
    """Returns `text[start:end]` with the mutation applied."""
    before, after = offset(text, mutant["span"]["start"]), offset(text, mutant["span"]["end"])
    return f"{text[start:before]}{mutant['replacement']} {text[after:end]}"


def body(mutant):
    """Returns the start and end offsets of the body of the mutated function.

    Returns `None` if a switch cannot be inserted: in a constant, or where the function would return two different
    types.
    """
    if not mutant["function"]:
        return None
    text = (COPY / mutant["file"]).read_text()
    start, end = (offset(text, mutant["function"]["span"][side]) for side in ("start", "end"))
    head = re.compile(r"^ *(?:pub\S* )?(const )?(?:async )?fn ([^{]*)\{", re.MULTILINE).search(
        text, text.rfind("\n", 0, start) + 1, end
    )
    if (
        not head
        or head[1]
        or "impl " in head[2].partition("->")[2]
        or offset(text, mutant["span"]["start"]) < head.end()
    ):
        return None
    return head.end(), end - 1


@contextmanager
def written(texts):
    original = {file: (COPY / file).read_text() for file in texts}
    try:
        for file, text in texts.items():
            (COPY / file).write_text(text)
        yield
    finally:
        for file, text in original.items():
            (COPY / file).write_text(text)


def with_switches(mutants):
    """Inserts mutated copies of each function body at the start of the function.

    Returns the new text of each file, and a map from (file, line) to the number of the mutant on that line.
    """
    texts, lines = {}, {}
    for file in {mutant["file"] for mutant in mutants}:
        original, text, done = (COPY / file).read_text(), "", 0
        for (start, end), number, mutant in sorted(
            (body(mutant), mutant["number"], mutant) for mutant in mutants if mutant["file"] == file
        ):
            text += original[done:start] + "\n"
            first, done = text.count("\n") + 1, start
            text += f"if crate::is_mutant({number}) {{ return {{{mutated(mutant, original, start, end)}}}; }}\n"
            lines |= {(file, line): number for line in range(first, text.count("\n") + 1)}
        texts[file] = text + original[done:]
    for root in {f"{folder_of(mutant)}/src/lib.rs" for mutant in mutants}:
        count = str(1 + max(mutant["number"] for mutant in mutants))
        texts[root] = texts.get(root, (COPY / root).read_text()) + SWITCH.replace("COUNT", count)
    return texts, lines


def folder_of(mutant):
    return mutant["file"].partition("/src/")[0]


def locations(span):
    """Returns the (file, line) of a compiler error's span and of the macro calls that it was expanded from."""
    return [
        (span["file_name"], span["line_start"]),
        *(locations(span["expansion"]["span"]) if span["expansion"] else []),
    ]


def build(*arguments):
    """Runs cargo. Returns (executable, []) on success, or (None, error locations)."""
    command = ["cargo", *arguments, "--locked", "--message-format=json"]
    built = subprocess.run(command, cwd=COPY, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    messages = [json.loads(line) for line in built.stdout.splitlines()]
    if built.returncode == 0:
        return next(message["executable"] for message in messages if message.get("executable")), []
    errors = [message["message"] for message in messages if message.get("message", {}).get("level") == "error"]
    return None, [location for error in errors for span in error["spans"] for location in locations(span)] or sys.exit(
        built.stderr
    )


class UnitTests:
    name = "unit tests"

    def __init__(self, crate):
        self.package, self.folder = f"stator-{crate}", COPY / CRATES[crate]

    def build(self):
        return build(
            "test",
            "--no-run",
            "--lib",
            f"--package={self.package}",
            f"--config=profile.dev.package.{self.package}.opt-level=0",
        )

    def runs(self, program):
        listed = subprocess.check_output([program, "--list", "--format=terse"], text=True)
        return [["--exact", line.removesuffix(": test")] for line in listed.splitlines()]


class Simulation:
    name, folder = "the simulation", COPY

    def __init__(self, runs):
        self.arguments = [shlex.split(run) for run in runs]

    def build(self):
        return build("build", "--package=stator-simulation")

    def runs(self, _program):
        return self.arguments


def run(checker, command, seconds=3_600, number=""):
    """Runs a command with a CPU time limit of `seconds`."""

    def limit():
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, MEMORY_MAX))
        resource.setrlimit(resource.RLIMIT_CPU, (seconds, seconds))
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))

    environment = ENVIRONMENT | {"STATOR_MUTANT": str(number)}
    try:
        # The timeout catches a process that blocks forever, and so uses no CPU time.
        return subprocess.run(
            command,
            cwd=checker.folder,
            env=environment,
            preexec_fn=limit,
            capture_output=True,
            timeout=30 * seconds,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return subprocess.CompletedProcess(command, 1, b"", b"")


def baseline_runs(checker, program):
    """Returns the runs that pass with no mutant enabled, fastest first.

    Each is (time limit in seconds for a run with a mutant, arguments, numbers of the mutants that it reaches).
    """
    runs = []
    for arguments in checker.runs(program):
        before = sum(os.times()[2:4])
        ran = run(checker, [program, *arguments])
        if ran.returncode:
            # A stack depth test may fail, because the mutated copies make stack frames larger.
            print(f"Skipped, because it fails with no mutant enabled: {shlex.join(arguments)}", flush=True)
            continue
        passed = {int(number) for number in re.findall(rb"passed mutant (\d+)", ran.stderr)}
        runs.append((3 + 3 * (sum(os.times()[2:4]) - before), arguments, passed))
    return sorted(runs, key=lambda run: run[0])


def check_mutants(checker, mutants):
    """Yields each mutant with its outcome."""

    def verdict(program, runs, number=""):
        is_caught = any(
            run(checker, [program, *arguments], round(seconds), number).returncode for seconds, arguments, _ in runs
        )
        return (
            f"caught by {checker.name}"
            if is_caught
            else f"survives {checker.name}"
            if runs
            else f"survives {checker.name}, never run"
        )

    alone = [mutant for mutant in mutants if not body(mutant)]
    together = {mutant["number"]: mutant for mutant in mutants if body(mutant)}
    program = None
    while not program:
        texts, lines = with_switches(together.values())
        with written(texts):
            program, errors = checker.build()
        unviable = {lines[location] for location in errors if location in lines}
        if errors and not unviable:
            sys.exit(f"The build fails for a reason other than a mutant: {errors}")
        yield from ((together.pop(number), "does not compile") for number in sorted(unviable))
    runs = baseline_runs(checker, program)
    for number, mutant in together.items():
        yield mutant, verdict(program, [run for run in runs if number in run[2]], number)
    for mutant in alone:
        with written({mutant["file"]: mutated(mutant, (COPY / mutant["file"]).read_text())}):
            program, _ = checker.build()
        yield mutant, verdict(program, runs) if program else "does not compile"


def survivors(checker, mutants, counts):
    left = []
    for mutant, verdict in check_mutants(checker, mutants) if mutants else []:
        print(f"{verdict}: {mutant['name']}", flush=True)
        if verdict.startswith("survives"):
            left.append(mutant)
        else:
            counts[verdict] += 1
    return left


def chosen(arguments, mutants):
    if arguments.sample:
        print(f"{arguments.sample} of {len(mutants)} mutants, SEED={arguments.seed}")
        locations = random.Random(arguments.seed).sample(range(len(mutants)), min(arguments.sample, len(mutants)))
        return [mutants[at] for at in sorted(locations)]
    if arguments.only:
        names = Path(arguments.only).read_text().splitlines()
        return [mutant for mutant in mutants if mutant["name"] in names]
    # Every line of an untracked file counts as changed.
    new = git("ls-files", "--others", "--exclude-standard").splitlines()
    diff = FOLDER / "change.diff"
    diff.write_text(
        git(
            "diff",
            "--no-ext-diff",
            "--src-prefix=a/",
            "--dst-prefix=b/",
            "--merge-base",
            arguments.base,
            "--",
            *CRATES.values(),
        )
    )
    touched = {mutant["name"] for mutant in list_mutants(arguments.tool, arguments.crates, f"--in-diff={diff}")}
    return [mutant for mutant in mutants if mutant["name"] in touched or mutant["file"] in new]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tool", required=True, help="the path of cargo-mutants")
    parser.add_argument("--crates", nargs="+", choices=CRATES, default=list(CRATES), help="the crates to mutate")
    parser.add_argument("--base", default="main", help="test the code changed since the merge base with this commit")
    parser.add_argument("--sample", type=int, help="test this many random mutants instead")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="random seed for --sample")
    parser.add_argument("--only", help="test the mutants listed in this file instead, one per line")
    parser.add_argument("--simulation", action="append", help="arguments of a stator-sim run for the surviving mutants")
    arguments = parser.parse_args()

    copy_tree()
    mutants = list_mutants(arguments.tool, arguments.crates)
    harmless = [
        entry
        for entry in tomllib.loads((ROOT / HARMLESS).read_text())["harmless"]
        if entry["mutant"].split("/")[0] in arguments.crates
    ]
    if gone := [entry["mutant"] for entry in harmless if not any(matches(entry, mutant) for mutant in mutants)]:
        sys.exit(f"{HARMLESS} lists mutants that no longer exist:\n" + "\n".join(gone))

    taken = chosen(arguments, mutants)
    left = [mutant for mutant in taken if not any(matches(entry, mutant) for entry in harmless)]
    counts = Counter({"listed as harmless": len(taken) - len(left)})
    left = [{"number": number, **mutant} for number, mutant in enumerate(left)]
    of_crates = {
        crate: [mutant for mutant in left if mutant["package"] == f"stator-{crate}"] for crate in arguments.crates
    }
    left = [mutant for crate, of_crate in of_crates.items() for mutant in survivors(UnitTests(crate), of_crate, counts)]
    if arguments.simulation:
        left = survivors(Simulation(arguments.simulation), left, counts)
    print(
        f"{len(taken)} mutants: "
        + "".join(f"{count} {verdict}, " for verdict, count in counts.items())
        + f"{len(left)} left"
    )
    again = FOLDER / "survivors.txt"
    again.write_text("".join(f"{mutant['name']}\n" for mutant in left))
    for mutant in left:
        print(f"{mutant['name']}\n    {mutant['line'].strip()}")
    if left:
        sys.exit(
            f"Write tests that catch these mutants (`make mutate ONLY={again}` retries them), "
            f"or explain in {HARMLESS} why no test can."
        )


if __name__ == "__main__":
    main()
