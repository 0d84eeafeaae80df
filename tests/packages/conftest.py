"""Fixtures for testing the packages in dist/, or in STATOR_DIST.

The tests need root. Each has its own network namespace, so that port 8000 is free.
"""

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
from user import DIST, ROOT, packaged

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
        """Creates a volume with the owner and permissions of the image's /data."""
        subprocess.run(["cp", "-a", self.root / "data", path], check=True)
        return path

    def run(self, network, name, variables, mounts):
        command = self.config["Entrypoint"] + self.config["Cmd"]
        return network.run(self.root, command, name, self.variables | variables, mounts, self.config["User"])


@pytest.fixture(scope="session")
def image(tmp_path_factory):
    """The image, unpacked as the OCI specification describes: index, manifest, layers."""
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
    """Mounts a tmpfs, because creating and deleting a Debian root takes minutes on a busy disk."""
    folder.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "debian", folder], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", folder], check=True)


@pytest.fixture(scope="session")
def debian_12(tmp_path_factory):
    """The root of Debian 12, the oldest release that the installation guide names."""
    with in_memory(tmp_path_factory.mktemp("debian")) as root:
        install_debian(root)
        yield root


@pytest.fixture
def machine(debian_12, network, tmp_path):
    """A freshly installed and booted machine, with dist/ and deploy/ in root's home directory."""
    with in_memory(tmp_path / "machine") as root:
        subprocess.run(["cp", "-aT", debian_12, root], check=True)
        shutil.copytree(DIST, root / "root/dist")
        shutil.copytree(ROOT / "deploy", root / "root/deploy")
        machine = Machine(root)
        try:
            machine.boot()
            yield machine
        finally:
            machine.power_off()


@pytest.fixture(scope="session", autouse=True)
def readable_files():
    """Lets the users in containers read the files that tests write."""
    os.umask(0o022)
