"""Builds the deb, wheel, npm and tar packages.

Each puts the binary itself on the PATH, with no wrapper script, so that the binary receives signals directly.
"""

import base64
import gzip
import hashlib
import io
import json
import os
import subprocess
import tarfile
import time
import zipfile

from program import PROCESSORS, REPOSITORY_URL, ROOT, SUMMARY, TIME, WORKSPACE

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


def write_tar_gz(path, folder, files, compression):
    with gzip.GzipFile(path, "wb", compression, mtime=0) as file:
        write_tar(file, within(folder, files))
    return path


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


def wheel(program, license_files, work, compression):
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
    record = ""
    for file, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        record += f"{file},sha256={digest},{len(content)}\n"
    files[f"{name}.dist-info/RECORD"] = f"{record}{name}.dist-info/RECORD,,\n".encode()
    path = work / f"{name}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as archive:
        for file, content in files.items():
            entry = zipfile.ZipInfo(file, time.gmtime(TIME)[:6])
            entry.external_attr = (0o100000 | mode(content)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED, compression)
    return path


def npm(program, license_files, work, compression):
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
    return write_tar_gz(work / f"{program.stem}.tgz", "package", files, compression)


def tarball(program, license_files, work, compression):
    files = {"stator": program.path.read_bytes(), **read(SYSTEMD, "stator.service", "stator.toml"), **license_files}
    return write_tar_gz(work / f"{program.stem}.tar.gz", program.stem, files, compression)
