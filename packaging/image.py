"""Builds the container image as an OCI archive: Stator, and the minimal Debian that functions need."""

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
BOTOCORE_MODELS = "usr/lib/python3/dist-packages/botocore/data"
USER = 8000
# The image's name in engines that use fully qualified names, such as containerd.
QUALIFIED_NAME = "localhost/stator"
# The values of `umoci config --config.NAME`.
CONFIG = {
    "user": [f"{USER}:{USER}"],
    "entrypoint": ["stator"],
    "cmd": ["start"],
    "env": [
        "PATH=/usr/local/bin:/usr/bin:/bin",
        "STATOR_DATA=/data",
        "STATOR_LISTEN=0.0.0.0:8000",
        "STATOR_PEER_LISTEN=0.0.0.0:8100",
        "STATOR_LOG=json",
        # A container is reachable only where its port is published. With STATOR_TLS_CERT and STATOR_TLS_KEY, it serves
        # only HTTPS.
        "STATOR_INSECURE_HTTP=true",
    ],
    "exposedports": ["8000/tcp", "8100/tcp"],
    "volume": ["/data"],
    "workingdir": ["/"],
    # On SIGTERM, the node transfers leadership before it exits.
    "stopsignal": ["SIGTERM"],
}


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
    for service in (root / BOTOCORE_MODELS).glob("*/"):
        folders += sorted(service.glob("*/"))[:-1]
    for folder in filter(Path.is_dir, folders):
        shutil.rmtree(folder)
    for path in list((root / "usr/share/doc").rglob("*")):
        if path.is_file() and not path.is_symlink() and path.name != "copyright":
            path.unlink()
    for model in (root / BOTOCORE_MODELS).glob("*/*/*.json"):
        content = json.loads(model.read_bytes(), object_hook=without_documentation)
        model.write_text(json.dumps(content, separators=(",", ":")))


def without_documentation(part):
    """Empties the text that only `help()` shows, which is most of botocore's models. A member of that name stays."""
    return part | {"documentation": ""} if isinstance(part.get("documentation"), str) else part


def compile_python(root):
    """Precompiles the Python modules, so that a function's cold start does not have to compile boto3.

    Uses the image's own Python and libraries.
    """
    (loader,) = root.glob("usr/lib/*-linux-gnu/ld-linux-*.so.*")
    python = [loader, "--library-path", loader.parent, root / "usr/bin/python3", "-B", "-m", "compileall", "-q"]
    python += ["--invalidation-mode", "unchecked-hash", "-s", root, "-p", "/", *root.glob("usr/lib/python3*")]
    subprocess.run(python, check=True, env={"PYTHONHOME": root / "usr", "PYTHONHASHSEED": "0"}, umask=0o022)


def layer(root):
    """Returns the path of a tar file of `root`. `umoci insert` would need root to give /data an owner of its own."""

    def as_in_the_image(entry):
        entry.uid = entry.gid = USER if entry.name == "data" else 0
        entry.uname = entry.gname = ""
        entry.mtime = TIME
        entry.mode &= ~0o6000
        return entry

    file = root.with_suffix(".tar")
    with tarfile.open(file, "w") as archive:
        for path in sorted(root.iterdir()):
            archive.add(path, path.name, filter=as_in_the_image)
    return file


def archive_files(program, roots, work):
    """Returns the content of each file of an image that has a layer for each folder in `roots`."""
    layout, name = work / "oci", f"{QUALIFIED_NAME}:{program.version}"
    image, created = f"--image={layout.name}:{name}", time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(TIME))
    about = {"description": SUMMARY, "version": program.version, "source": REPOSITORY_URL}
    config = CONFIG | {"label": [f"org.opencontainers.image.{key}={value}" for key, value in about.items() if value]}
    options = [f"--config.{key}={value}" for key, values in config.items() for value in values]
    for command in [
        ["init", "--layout", layout],
        ["new", image],
        *(["raw", "add-layer", image, f"--history.created={created}", layer(root)] for root in roots),
        ["config", image, "--no-history", f"--created={created}", f"--architecture={program.architecture}", *options],
        ["gc", "--layout", layout],
    ]:
        subprocess.run(["umoci", *command], check=True, cwd=work)
    files = {str(path.relative_to(layout)): path.read_bytes() for path in sorted(layout.rglob("*")) if path.is_file()}

    def blob_path(descriptor):
        return f"blobs/{descriptor['digest'].replace(':', '/')}"

    # umoci writes neither containerd's annotation, nor the manifest.json that Docker reads if it has no containerd.
    index = json.loads(files["index.json"])
    (descriptor,) = index["manifests"]
    descriptor["annotations"]["io.containerd.image.name"] = name
    manifest = json.loads(files[blob_path(descriptor)])
    layers = list(map(blob_path, manifest["layers"]))
    docker = {"Config": blob_path(manifest["config"]), "RepoTags": [f"stator:{program.version}"], "Layers": layers}
    return files | {"index.json": json.dumps(index).encode(), "manifest.json": json.dumps([docker]).encode()}


def build(program, license_files, work):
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
        write_tar(file, archive_files(program, [system, stator], work))
    return path, debs
