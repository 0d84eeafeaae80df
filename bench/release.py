"""Builds the release binary with profile-guided optimisation, for `make release PGO=yes`.

It builds an instrumented binary, runs the workload of training.py on it, and builds again with the recorded profile.
"""

import argparse
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from llvm import compiler_detail, llvm

from . import training
from .measuring import log
from .run import ROOT, BenchError, data_folder

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
FOLDER = TARGET / "profile-guidance"
# Both builds use cargo's release profile, because a profile identifies functions by symbols that depend on it. These
# flags only skip work that the compiler does after it has inserted its counters.
FASTER_BUILD = ["-Clto=off", "-Clinker-plugin-lto=no", "-Cllvm-args=-inline-threshold=25"]


def build(features, flags):
    """Builds `stator` with more compiler flags, and returns its path."""
    host = compiler_detail("host")
    # With an explicit target, the flags do not apply to build scripts and macros.
    command = ["cargo", "build", "--release", "--locked", "--package=stator", f"--features={features}"]
    command += [f"--target={host}", f"--target-dir={TARGET}"]
    flags = "\x1f".join([*os.environ["RUSTFLAGS"].split(), *flags])
    if subprocess.run(command, cwd=ROOT, env=os.environ | {"CARGO_ENCODED_RUSTFLAGS": flags}).returncode:
        raise BenchError("The build failed. See cargo's output above.")
    return TARGET / host / "release/stator"


def record_profile(binary, merge_tool):
    """Trains an instrumented binary, and returns the path of its profile.

    An earlier profile of the same binary and training is kept, because a new one would rebuild every crate.
    """
    raw, merged, stamp = FOLDER / "raw", FOLDER / "stator.profdata", FOLDER / "inputs.sha256"
    inputs = hashlib.sha256(binary.read_bytes() + Path(training.__file__).read_bytes()).hexdigest()
    if stamp.exists() and stamp.read_text() == inputs:
        log("  the binary is unchanged, so its earlier profile is used")
        return merged
    shutil.rmtree(FOLDER, ignore_errors=True)
    raw.mkdir(parents=True)
    training.train(binary, raw)
    if not (files := sorted(raw.glob("*.profraw"))):
        raise BenchError("The nodes wrote no profile. Check that no cargo setting replaces the compiler's flags.")
    # A sparse profile omits the functions that never ran. The compiler then optimises them as usual, whereas it would
    # optimise them for size if their counts were zero, and slow down the features that the training lacks.
    subprocess.run([merge_tool, "merge", "--sparse", f"--output={merged}", *files], check=True)
    stamp.write_text(inputs)
    return merged


def check_requirements():
    """Returns the path of llvm-profdata. Fails now for any problem that would otherwise show after the first build."""
    if "RUSTFLAGS" not in os.environ:
        raise BenchError("The compiler's flags are missing. Run `make release PGO=yes`, which sets them.")
    with data_folder():
        pass
    if not (merge_tool := llvm("llvm-profdata")):
        raise BenchError("llvm-profdata is missing. Install it with `rustup component add llvm-tools`.")
    return merge_tool


def main():
    parser = argparse.ArgumentParser(prog="make release", description=__doc__)
    parser.add_argument("--features", default="", help="cargo features of the binary")
    features = parser.parse_args().features
    merge_tool = check_requirements()
    log("step 1 of 3: building an instrumented binary")
    instrumented = build(features, [f"-Cprofile-generate={FOLDER / 'unused'}", *FASTER_BUILD])
    log("step 2 of 3: recording its profile")
    profile = record_profile(instrumented, merge_tool)
    log("step 3 of 3: building with the profile")
    binary, release = build(features, [f"-Cprofile-use={profile}"]), TARGET / "release/stator"
    # Unlink it first, because it may be running, or be a hard link to one of cargo's files.
    release.unlink(missing_ok=True)
    shutil.copy(binary, release)
    log(f"built {release}")


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(f"{error}\nTo build without profile guidance, leave out PGO=yes.")
