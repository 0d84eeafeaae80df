"""The binary to package: its version and its system requirements."""

import os
import platform
import re
import subprocess
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
WORKSPACE = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]
# The project's URL in package metadata. It is omitted unless the builder sets one.
REPOSITORY_URL = os.environ.get("STATOR_REPOSITORY_URL", "").rstrip("/")
SUMMARY = "A self-hosted, replicated DynamoDB"
# Every file in an archive gets the time of the last commit, so one binary always gives the same packages.
COMMITTED = subprocess.run("git log -1 --format=%ct", shell=True, cwd=ROOT, capture_output=True, text=True).stdout
TIME = int(os.environ.get("SOURCE_DATE_EPOCH") or COMMITTED or time.time())

# Architecture names: (Debian and OCI, npm).
PROCESSORS = {"x86_64": ("amd64", "x64"), "aarch64": ("arm64", "arm64")}
LIBRARIES = re.compile(r"(libc|libm|libdl|librt|libpthread|libgcc_s|libstdc\+\+|ld-linux-[\w-]+)\.so\.\d")
# Maps x of GLIBCXX_3.4.x to the GCC version that introduced it and the first manylinux_2_y that guarantees it.
LIBSTDCXX = {28: (10, 31), 29: (11, 34), 30: (12, 35), 31: (13, 39), 32: (13, 39), 33: (14, 39)}


def output(*command, **more):
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True, **more).stdout


@dataclass
class Program:
    path: Path
    version: str
    machine: str
    # Minimum versions: x of glibc 2.x, and the GCC version of libstdc++.
    glibc: int
    gcc: int
    manylinux: int

    @classmethod
    def stripped(cls, binary, folder):
        path = folder / "stator"
        subprocess.run(["strip", "-o", path, binary], check=True)
        path.chmod(0o755)
        version = output(path, "--version").split()[1]
        if version != WORKSPACE["version"]:
            raise SystemExit(f"{binary} is version {version}, but the sources are version {WORKSPACE['version']}")
        linking = output("readelf", "--dynamic", "--version-info", "--wide", path, env=os.environ | {"LC_ALL": "C"})
        for library in re.findall(r"Shared library: \[(.*)\]", linking):
            if not LIBRARIES.fullmatch(library):
                raise SystemExit(f"{binary} needs {library}, which the packages neither include nor depend on")
        glibc = max(map(int, re.findall(r"GLIBC_2\.(\d+)", linking)))
        libstdcxx = max([min(LIBSTDCXX), *map(int, re.findall(r"GLIBCXX_3\.4\.(\d+)", linking))])
        if libstdcxx not in LIBSTDCXX:
            raise SystemExit(f"{binary} needs GLIBCXX_3.4.{libstdcxx}: add it to LIBSTDCXX in {__file__}")
        gcc, manylinux = LIBSTDCXX[libstdcxx]
        return cls(path, version, platform.machine(), glibc, gcc, max(glibc, manylinux))

    @property
    def architecture(self):
        return PROCESSORS[self.machine][0]

    @property
    def stem(self):
        return f"stator-{self.version}-linux-{self.architecture}"
