"""Builds the container image as an OCI archive: Stator, and the minimal Debian that functions need."""

import gzip
import hashlib
import io
import json
import shutil
import subprocess
import tarfile
import time
from pathlib import Path

import debian
from packages import within, write_files, write_tar
from program import REPOSITORY_URL, SUMMARY, TIME

# Debian 13. The boto3 in Debian 12 does not support AWS_ENDPOINT_URL, so a function would call AWS.
SUITE = "trixie"
PACKAGES = [
    *("base-files", "libstdc++6", "ca-certificates", "netbase"),
    # For `docker exec`, the pod's start command, and functions whose `bootstrap` is a script.
    *("dash", "bash", "coreutils"),
    *("python3", "python3-boto3", "nodejs"),
]
USER = 8000
# The image's name in engines that use fully qualified names, such as containerd.
QUALIFIED_NAME = "localhost/stator"
CONFIG = {
    "User": f"{USER}:{USER}",
    "Entrypoint": ["stator"],
    "Cmd": ["start"],
    "Env": [
        "PATH=/usr/local/bin:/usr/bin:/bin",
        "STATOR_DATA=/data",
        "STATOR_LISTEN=0.0.0.0:8000",
        "STATOR_PEER_LISTEN=0.0.0.0:8100",
        "STATOR_LOG=json",
        # A container is reachable only where its port is published. With STATOR_TLS_CERT and STATOR_TLS_KEY, it serves
        # only HTTPS.
        "STATOR_INSECURE_HTTP=true",
    ],
    "ExposedPorts": {"8000/tcp": {}, "8100/tcp": {}},
    "Volumes": {"/data": {}},
    "WorkingDir": "/",
    # On SIGTERM, the node transfers leadership before it exits.
    "StopSignal": "SIGTERM",
}
OCI = "application/vnd.oci.image"


def configure(root):
    """Does the work of the packages' maintainer scripts that the image needs."""
    authorities = sorted((root / "usr/share/ca-certificates").rglob("*.crt"))
    users = [
        "root:x:0:0::/root:/bin/sh",
        f"stator:x:{USER}:{USER}::/data:/bin/sh",
        "nobody:x:65534:65534::/nonexistent:/bin/false",
    ]
    files = {
        "etc/ssl/certs/ca-certificates.crt": b"".join(path.read_bytes().rstrip() + b"\n" for path in authorities),
        "etc/passwd": "".join(f"{user}\n" for user in users).encode(),
        "etc/group": f"root:x:0:\nstator:x:{USER}:\nnogroup:x:65534:\n".encode(),
        "etc/nsswitch.conf": b"passwd: files\ngroup: files\nhosts: files dns\n",
    }
    write_files(root, files)
    (root / "data").mkdir(mode=0o700)
    compile_python(root)


def prune(root):
    """Deletes files that the image does not need: manuals, translations, glibc's charsets, old AWS API versions."""
    folders = [root / "usr/share" / name for name in ("info", "lintian", "locale", "man")] + list(
        root.glob("usr/lib/*/gconv")
    )
    for service in (root / "usr/lib/python3/dist-packages/botocore/data").glob("*/"):
        folders += sorted(service.glob("*/"))[:-1]
    for folder in filter(Path.is_dir, folders):
        shutil.rmtree(folder)
    for path in list((root / "usr/share/doc").rglob("*")):
        if path.is_file() and not path.is_symlink() and path.name != "copyright":
            path.unlink()


def compile_python(root):
    """Precompiles the Python modules, so that a function's cold start does not have to compile boto3.

    Uses the image's own Python and libraries.
    """
    (loader,) = root.glob("usr/lib/*-linux-gnu/ld-linux-*.so.*")
    python = [loader, "--library-path", loader.parent, root / "usr/bin/python3", "-B", "-m", "compileall", "-q"]
    python += ["--invalidation-mode", "unchecked-hash", "-s", root, "-p", "/", *root.glob("usr/lib/python3*")]
    subprocess.run(python, check=True, env={"PYTHONHOME": root / "usr", "PYTHONHASHSEED": "0"}, umask=0o022)


def layer(root):
    def as_in_the_image(entry):
        entry.uid = entry.gid = USER if entry.name == "data" else 0
        entry.uname = entry.gname = ""
        entry.mtime = TIME
        entry.mode &= ~0o6000
        return entry

    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w") as archive:
        for path in sorted(root.iterdir()):
            archive.add(path, path.name, filter=as_in_the_image)
    return file.getvalue()


def digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def archive_files(program, layers, compression):
    files = {}

    def blob(kind, content):
        files[blob_path(digest(content))] = content
        return {"mediaType": f"{OCI}.{kind}", "digest": digest(content), "size": len(content)}

    def blob_path(digest):
        return f"blobs/{digest.replace(':', '/')}"

    def text(value):
        return json.dumps(value).encode()

    platform = {"architecture": program.architecture, "os": "linux"}
    about = {"description": SUMMARY, "version": program.version}
    if REPOSITORY_URL:
        about["source"] = REPOSITORY_URL
    config = {
        **platform,
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(TIME)),
        "config": CONFIG | {"Labels": {f"org.opencontainers.image.{name}": value for name, value in about.items()}},
        "rootfs": {"type": "layers", "diff_ids": [digest(layer) for layer in layers]},
    }
    config = blob("config.v1+json", text(config))
    packed = [blob("layer.v1.tar+gzip", gzip.compress(layer, compression, mtime=0)) for layer in layers]
    manifest = {"schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json", "config": config, "layers": packed}
    names = dict.fromkeys(
        ["io.containerd.image.name", "org.opencontainers.image.ref.name"], f"{QUALIFIED_NAME}:{program.version}"
    )
    manifest = blob("manifest.v1+json", text(manifest)) | {"platform": platform, "annotations": names}
    # Docker without containerd reads only its own manifest format.
    paths = [blob_path(layer["digest"]) for layer in packed]
    docker = {"Config": blob_path(config["digest"]), "RepoTags": [f"stator:{program.version}"], "Layers": paths}
    return {
        "oci-layout": text({"imageLayoutVersion": "1.0.0"}),
        "index.json": text({"schemaVersion": 2, "mediaType": f"{OCI}.index.v1+json", "manifests": [manifest]}),
        "manifest.json": text([docker]),
        **files,
    }


def build(program, license_files, work, compression):
    """Returns the archive's path and the control fields of the Debian packages in it."""
    system, stator = work / "system", work / "program"
    debs = debian.unpack(SUITE, PACKAGES, system)
    prune(system)
    configure(system)
    write_files(
        stator, {"usr/local/bin/stator": program.path.read_bytes(), **within("usr/share/doc/stator", license_files)}
    )
    path = work / f"{program.stem}.oci.tar"
    with path.open("wb") as file:
        write_tar(file, archive_files(program, [layer(system), layer(stator)], compression))
    return path, debs
