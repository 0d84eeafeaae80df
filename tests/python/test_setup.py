"""Tests the scripts that prepare a build, with a PATH that has only the programs that a test chooses."""

import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
UTILITIES = "awk bash cat cksum cut date dirname head make mkdir mktemp mv nice nproc rm sed sort touch uname".split()
# `micromamba create --quiet --yes --prefix FOLDER ...`
MICROMAMBA = 'mkdir -p "$5"'


class Machine:
    """A copy of the build's scripts, for an ordinary user. Fake programs record their calls."""

    def __init__(self, folder):
        self.folder, self.bin = folder, folder / "bin"
        self.rocksdb_config = folder / ".cargo/rocksdb.toml"
        shutil.copytree(ROOT / "setup", folder / "setup")
        for name in ("Makefile", "Cargo.toml", "Cargo.lock"):
            shutil.copy(ROOT / name, folder)
        self.rocksdb_config.parent.mkdir()
        self.bin.mkdir()
        for name in UTILITIES:
            (self.bin / name).symlink_to(shutil.which(name))
        for name, script in {"id": "echo 1000", "rustc": "echo rustc 1.999.0", "cargo": "", "c++": ""}.items():
            self.fake(name, script)

    def fake(self, name, script=""):
        (self.bin / name).write_text(f'#!/bin/sh\necho "$@" >> "$0.calls"\n{script}\n')
        (self.bin / name).chmod(0o755)

    def calls(self, name):
        calls = self.bin / f"{name}.calls"
        return calls.read_text().splitlines() if calls.exists() else []

    def run(self, *command):
        environment = {"PATH": str(self.bin), "HOME": str(self.folder), "LIBCLANG_PATH": "anywhere"}
        return subprocess.run(command, cwd=self.folder, env=environment, capture_output=True, text=True, timeout=120)


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


def test_make_run_with_all_tools_installs_nothing_and_announces_its_duration(machine):
    machine.fake("apt-get")
    done = machine.run("make", "run")
    assert re.match(r"The first build takes about \d+ minutes", done.stdout), done
    assert (machine.calls("cargo"), machine.calls("apt-get")) == (["run --bin stator -- dev"], [])
    assert not machine.rocksdb_config.exists()


@pytest.mark.parametrize("target", ["run", "install", "release", "test", "test-python", "package"])
@pytest.mark.parametrize(("manager", "package"), [("apt-get", "g++"), ("dnf", "gcc-c++")])
def test_build_without_a_compiler_names_the_install_command_and_compiles_nothing(machine, target, manager, package):
    (machine.bin / "c++").unlink()
    machine.fake(manager)
    done = machine.run("make", target)
    assert done.returncode != 0 and f"sudo {manager} install {package}" in done.stderr, done
    assert machine.calls("cargo") == machine.calls(manager) == []


def test_make_install_into_an_unwritable_prefix_fails_before_it_compiles(machine):
    done = machine.run("make", "install", "PREFIX=~/Makefile")
    assert f"Cannot write to {machine.folder}/Makefile/bin" in done.stderr, done
    assert machine.calls("cargo") == []


def test_make_run_with_an_old_rust_names_the_update_command(machine):
    machine.fake("rustc", "echo rustc 1.63.0")
    machine.fake("rustup")
    done = machine.run("make", "run")
    assert "found: 1.63.0" in done.stderr and "rustup update" in done.stderr, done
    assert machine.calls("cargo") == []


def test_make_run_with_micromamba_fetches_rocksdb_once_unless_the_source_is_requested(machine):
    machine.fake("micromamba", MICROMAMBA)
    for _ in range(2):
        assert machine.run("make", "run").returncode == 0
    (call,) = machine.calls("micromamba")
    assert re.search(r"rocksdb=\d+\.\d+\.\d+=", call)
    assert Path(tomllib.loads(machine.rocksdb_config.read_text())["env"]["ROCKSDB_LIB_DIR"]).parent.exists()
    assert machine.run("make", "run", "ROCKSDB_COMPILE=1").returncode == 0
    assert not machine.rocksdb_config.exists()


def test_make_run_after_a_failed_download_uses_the_source_and_downloads_again_next_time(machine):
    machine.fake("micromamba", f"{MICROMAMBA}; exit 1")
    done = machine.run("make", "run")
    assert done.returncode == 0 and "compiled from source" in done.stderr, done
    assert not machine.rocksdb_config.exists()
    machine.fake("micromamba", MICROMAMBA)
    machine.run("make", "run")
    assert machine.rocksdb_config.exists()


def test_rocksdb_batch_is_compiled_again_only_if_it_was_interrupted_or_its_flags_changed(machine):
    (machine.folder / "rocksdb_lib_sources.txt").write_text("first.cc\nlast.cc\n")

    def compilations_after(flag, status=0):
        machine.fake("c++", f'[ "$1" = --version ] && exit; touch last.o; exit {status}')
        machine.run("setup/c++", flag, "-o", "last.o", "-c", "rocksdb/last.cc")
        return sum("-include rocksdb/first.cc" in call for call in machine.calls("c++"))

    assert compilations_after("-O1", status=130) == 1
    assert compilations_after("-O1") == 2
    assert compilations_after("-O1") == 2
    assert compilations_after("-O3") == 3


def test_library_without_a_test_program_contains_no_test():
    members = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
    for manifest in (path for member in members for path in ROOT.glob(f"{member}/Cargo.toml")):
        if not tomllib.loads(manifest.read_text()).get("lib", {}).get("test", True):
            for source in manifest.parent.glob("src/**/*.rs"):
                assert not re.search(r"#\[(tokio::)?test\b", source.read_text()), f"remove `test = false`: {manifest}"


def test_make_in_a_path_with_a_space_is_refused_with_the_reason(tmp_path):
    done = Machine(tmp_path / "my projects").run("make", "run")
    assert done.returncode != 0 and "path without spaces" in done.stderr, done


def test_make_package_without_python_names_it_and_compiles_nothing(machine):
    assert "python3-venv" in machine.run("make", "package").stderr
    assert machine.calls("cargo") == []


@pytest.mark.parametrize("step", ["build-tests", "test-scenarios", "test-python", None])
def test_make_test_that_cannot_write_its_summary_fails_exactly_if_a_step_fails(machine, step):
    (machine.bin / "make").unlink()
    machine.fake("make", f'[ "$2" != {step} ]')
    machine.fake("tee", "cat; exit 1")
    assert machine.run(ROOT / "tests/run").returncode == (1 if step else 0)
