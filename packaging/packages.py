"""Builds the deb, wheel, npm and tar packages.

Each puts the binary itself on the PATH, with no wrapper script, so that the binary receives signals directly.
"""

import gzip
import hashlib
import io
import json
import os
import subprocess
import tarfile
from pathlib import Path

from program import PROCESSORS, REPOSITORY_URL, ROOT, SUMMARY, TIME, WORKSPACE, output

SYSTEMD = ROOT / "deploy" / "systemd"


def mode(content):
    return 0o755 if content.startswith((b"\x7fELF", b"#!")) else 0o644


def write_files(folder, files):
    """Writes the files with permissions that do not depend on the umask."""
    for name, content in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        path.chmod(mode(content))
        for parent in path.relative_to(folder).parents:
            (folder / parent).chmod(0o755)


def write_tar(file, files):
    with tarfile.open(fileobj=file, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode, entry.mtime = len(content), mode(content), TIME
            archive.addfile(entry, io.BytesIO(content))


def run_pinned(tool, *arguments, cwd):
    """Runs a tool of setup/python-packaging-requirements.txt, and returns its output."""
    tools = Path(output(ROOT / "setup/python", "packaging").strip()) / "bin"
    return output(tools / tool, *arguments, cwd=cwd, env=os.environ | {"SOURCE_DATE_EPOCH": str(TIME)})


def within(folder, files):
    return {f"{folder}/{name}": content for name, content in files.items()}


def read(folder, *names):
    return {name: (folder / name).read_bytes() for name in names}


def deb(program, license_files, work, compression):
    files = {
        "usr/bin/stator": program.path.read_bytes(),
        "usr/share/doc/stator/copyright": license_files["LICENSE"],
        "usr/share/doc/stator/THIRD-PARTY-LICENSES": license_files["THIRD-PARTY-LICENSES"],
        **within("usr/lib/systemd/system", read(SYSTEMD, "stator.service")),
        **within("etc/stator", read(SYSTEMD, "stator.toml")),
    }
    control = read(ROOT / "packaging" / "deb", "control", "conffiles", "postinst", "prerm", "postrm")
    kibibytes = sum(map(len, files.values())) // 1024
    fields = {"program": program, "kibibytes": kibibytes, "summary": SUMMARY}
    fields["contact"] = f" <{REPOSITORY_URL}/issues>" if REPOSITORY_URL else ""
    fields["homepage_line"] = f"Homepage: {REPOSITORY_URL}\n" if REPOSITORY_URL else ""
    control["control"] = control["control"].decode().format(**fields).encode()
    control["md5sums"] = "".join(
        f"{hashlib.md5(content).hexdigest()}  {name}\n" for name, content in files.items()
    ).encode()
    write_files(work / "deb", files | within("DEBIAN", control))
    path = work / f"stator_{program.version}_{program.architecture}.deb"
    # xz levels above 6 only use more memory.
    command = ["dpkg-deb", "--root-owner-group", "-Zxz", f"-z{min(compression, 6)}", "--build", work / "deb", path]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=os.environ | {"SOURCE_DATE_EPOCH": str(TIME)})
    return path


def wheel(program, license_files, work):
    name, tag = f"stator-{program.version}", f"py3-none-manylinux_2_{program.manylinux}_{program.machine}"
    metadata = [
        "Metadata-Version: 2.1",
        "Name: stator",
        f"Version: {program.version}",
        f"Summary: {SUMMARY}",
        *([f"Home-page: {REPOSITORY_URL}"] if REPOSITORY_URL else []),
        f"License: {WORKSPACE['license']}",
        # The project does not own this name in any registry.
        "Classifier: Private :: Do Not Upload",
    ]
    about = {
        "METADATA": "".join(f"{line}\n" for line in metadata).encode(),
        "WHEEL": f"Wheel-Version: 1.0\nGenerator: stator\nRoot-Is-Purelib: false\nTag: {tag}\n".encode(),
    }
    files = {
        f"{name}.data/scripts/stator": program.path.read_bytes(),
        **within(f"{name}.dist-info", license_files | about),
    }
    write_files(work / "wheel", files)
    run_pinned("wheel", "pack", "wheel", cwd=work)
    return work / f"{name}-{tag}.whl"


def npm(program, license_files, work):
    manifest = {
        "name": "stator",
        "version": program.version,
        "description": SUMMARY,
        **({"homepage": REPOSITORY_URL} if REPOSITORY_URL else {}),
        "license": WORKSPACE["license"],
        # The project does not own this name in any registry.
        "private": True,
        "bin": {"stator": "bin/stator"},
        "os": ["linux"],
        "cpu": [PROCESSORS[program.machine][1]],
        "libc": ["glibc"],
    }
    files = {
        "package.json": json.dumps(manifest, indent=2).encode(),
        "bin/stator": program.path.read_bytes(),
        **license_files,
    }
    write_files(work / "npm", files)
    options = ["--offline", "--no-update-notifier", "--loglevel=error", f"--cache={work}/npm-cache"]
    name = run_pinned("npm", "pack", *options, cwd=work / "npm").strip()
    return (work / "npm" / name).rename(work / f"{program.stem}.tgz")


def tarball(program, license_files, work, compression):
    files = {"stator": program.path.read_bytes(), **read(SYSTEMD, "stator.service", "stator.toml"), **license_files}
    path = work / f"{program.stem}.tar.gz"
    with gzip.GzipFile(path, "wb", compression, mtime=0) as file:
        write_tar(file, within(program.stem, files))
    return path
