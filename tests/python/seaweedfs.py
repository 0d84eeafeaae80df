"""SeaweedFS, an S3-compatible store, and the fixture `store`, which runs it."""

import os
import shutil
import subprocess

import boto3
import pytest
from botocore.exceptions import BotoCoreError, ClientError

from cluster import REGION, free_ports, wait_until
from counts import ROOT

STORE_KEY = {"AWS_ACCESS_KEY_ID": "store", "AWS_SECRET_ACCESS_KEY": "secret"}


class SeaweedFS:
    """One process with a master, a volume server, a filer and an S3 gateway. It reads its settings from `folder`."""

    def __init__(self, folder, volume_mib=16):
        found = subprocess.run([ROOT / "setup/seaweedfs"], stdout=subprocess.PIPE, text=True, check=True).stdout
        names = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        ports = free_ports(len(names))
        self.command = [f"{found.strip()}/bin/weed", "server", "-s3", "-ip=127.0.0.1", "-dir=.", "-s3.port.iceberg=0"]
        self.command += [f"-master.volumeSizeLimitMB={volume_mib}", "-volume.max=100", "-volume.minFreeSpace=0"]
        self.command += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
        self.command += [f"-{name}={port}" for name, port in zip(names, ports, strict=True)]
        self.folder, self.endpoint, self.process = folder, f"http://127.0.0.1:{ports[0]}", None
        keys = {name.lower(): value for name, value in STORE_KEY.items()}
        self.client = boto3.client("s3", endpoint_url=self.endpoint, region_name=REGION, **keys)

    def start(self):
        def is_ready():
            try:
                return self.client.list_buckets()
            except (BotoCoreError, ClientError):
                assert self.process.poll() is None, (self.folder / "log").read_text()
                return None

        with (self.folder / "log").open("ab") as log:
            variables = os.environ | STORE_KEY
            self.process = subprocess.Popen(self.command, cwd=self.folder, env=variables, stdout=log, stderr=log)
        wait_until(is_ready, 120, "SeaweedFS")

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


@pytest.fixture
def store(tmp_path_factory):
    if not shutil.which("micromamba"):
        pytest.skip("SeaweedFS comes from conda-forge: install micromamba")
    store = SeaweedFS(tmp_path_factory.mktemp("seaweedfs"))
    try:
        store.start()
        yield store
    finally:
        store.kill()
