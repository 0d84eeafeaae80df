"""Finds the LLVM tools that read the compiler's profiles, for `make coverage` and `make release PGO=yes`."""

import re
import shutil
import subprocess
from pathlib import Path


def compiler_detail(name):
    """Returns a field of `rustc -vV`, such as "host"."""
    return re.search(rf"^{name}: (.+)", subprocess.check_output(["rustc", "-vV"], text=True), re.MULTILINE)[1]


def llvm(name):
    """The path of an LLVM tool, or `None`. It must have the compiler's version, as the profile format changes."""
    version = compiler_detail("LLVM version").partition(".")[0]
    if installed := shutil.which(f"{name}-{version}"):
        return installed
    folder = Path(subprocess.check_output(["rustc", "--print", "target-libdir"], text=True).strip()).parent / "bin"
    if not (folder / name).exists() and shutil.which("rustup"):
        subprocess.run(["rustup", "component", "add", "llvm-tools"], check=False)
    return shutil.which(name, path=folder)
