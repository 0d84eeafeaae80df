"""Tests of the files in dist/, or in STATOR_DIST. They need root, and each has a network of its own, so that port 8000 is free."""

import ctypes
import json
import os
import shutil
import subprocess
import tarfile
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
from containers import Network
from machine import Machine, install_debian
from pods import Kubernetes
from using import DIST, ROOT, packaged

CLONE_NEWNET = 0x4000_0000


@pytest.fixture
def network(tmp_path):
    libc = ctypes.CDLL(None)
    with open("/proc/self/ns/net") as before:
        assert libc.unshare(CLONE_NEWNET) == 0, "these tests need root"
        network = Network(tmp_path)
        yield network
        for container in network.containers:
            container.kill()
        assert libc.setns(before.fileno(), CLONE_NEWNET) == 0


@dataclass
class Image:
    root: Path
    config: dict

    @property
    def variables(self):
        return dict(variable.split("=", 1) for variable in self.config["Env"])

    def volume(self, path):
        """A new volume has the owner and the rights of the image's folder."""
        subprocess.run(["cp", "-a", self.root / "data", path], check=True)
        return path

    def run(self, network, name, variables, mounts):
        command = self.config["Entrypoint"] + self.config["Cmd"]
        return network.run(self.root, command, name, self.variables | variables, mounts, self.config["User"])


@pytest.fixture(scope="session")
def image(tmp_path_factory):
    """Unpacked by the way that the OCI's specification describes: index, manifest, layers."""
    root = tmp_path_factory.mktemp("image")
    root.chmod(0o755)
    with tarfile.open(packaged("*.oci.tar")) as archive:

        def blob(descriptor):
            return archive.extractfile(f"blobs/{descriptor['digest'].replace(':', '/')}").read()

        (descriptor,) = json.load(archive.extractfile("index.json"))["manifests"]
        manifest = json.loads(blob(descriptor))
        for layer in manifest["layers"]:
            subprocess.run(["tar", "-xzp", "--numeric-owner", "-C", root], input=blob(layer), check=True)
        return Image(root, json.loads(blob(manifest["config"]))["config"])


@pytest.fixture
def kubernetes(image, network, tmp_path):
    return Kubernetes(image, network, tmp_path)


@contextmanager
def in_memory(folder):
    """On a busy disk, making and deleting a Debian takes minutes."""
    folder.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "debian", folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)


@pytest.fixture(scope="session")
def debian_12(tmp_path_factory):
    """The oldest that the page names."""
    with in_memory(tmp_path_factory.mktemp("debian")) as root:
        install_debian(root)
        yield root


@pytest.fixture
def machine(debian_12, network, tmp_path):
    """Freshly installed and booted, with dist/ and deploy/ in root's home."""
    with in_memory(tmp_path / "machine") as root:
        subprocess.run(["cp", "-aT", debian_12, root], check=True)
        shutil.copytree(DIST, root / "root/dist")
        shutil.copytree(ROOT / "deploy", root / "root/deploy")
        machine = Machine(root)
        try:
            machine.boot()
            yield machine
        finally:
            machine.pull_the_plug()


@pytest.fixture(scope="session", autouse=True)
def readable_files():
    """Containers' users read what tests write."""
    os.umask(0o022)
