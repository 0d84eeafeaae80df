"""A cluster as one of several regions."""

import re
import subprocess

from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until


class Region:
    """A cluster (one node by default) and helpers for its `stator regions` and `stator keys` commands."""

    def __init__(self, folder, name, *more, nodes=1):
        self.name = name
        self.cluster = clusters.started_nodes(folder, nodes, "--region", name, *more)
        self.node = self.cluster.nodes[0]

    @classmethod
    def of(cls, cluster):
        """Returns the region of an existing cluster."""
        region = cls.__new__(cls)
        region.name, region.cluster, region.node = cluster.region, cluster, cluster.nodes[0]
        return region

    @property
    def address(self):
        """The peer address that nodes of other clusters connect to."""
        return self.node.arguments[self.node.arguments.index("--peer-listen") + 1]

    def run(self, *command, secret=""):
        """Runs `stator regions COMMAND`. Returns its standard output, or its standard error if it fails."""
        done = subprocess.run(
            [self.node.binary, "regions", *command, "--data", str(self.node.data)],
            capture_output=True,
            text=True,
            timeout=30,
            env={"STATOR_REGION_SECRET": secret},
        )
        return done.stdout.strip() if done.returncode == 0 else done.stderr.strip()

    def secret(self, *more):
        secret = self.run("secret", *more)
        assert re.fullmatch(r"[0-9a-f]{64}\.[0-9a-f]{64}", secret), secret
        return secret

    def link(self, other, *more):
        """Runs `stator regions add` in this region, with a secret from `other`."""
        return self.run("add", other.address, *more, secret=other.secret(*more))

    def keys(self, *command):
        command = [self.node.binary, "keys", *command, "--data", str(self.node.data)]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=20).stdout

    def new_key(self):
        """Creates an access key and returns its id and secret."""
        return re.findall(r"(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=['\"]?([^\s'\"]+)", self.keys("create"))

    def accepts_key(self, key, secret):
        """Whether the region accepts a request signed with this access key."""
        try:
            self.cluster.client(access_key=key, secret_key=secret).list_tables()
        except ClientError as error:
            assert error.response["Error"]["Code"] in ("UnrecognizedClientException", "InvalidSignatureException")
            return False
        return True

    def linked(self):
        """Maps the name of each linked region to whether it is reachable."""
        return {region["name"]: region["reachable"] for region in self.node.ask("regions", "list")["regions"]}

    def wait_for_links(self, **regions):
        """Waits until exactly these regions are linked, each with the given reachability."""
        expected = {name.replace("_", "-"): reachable for name, reachable in regions.items()}
        wait_until(lambda: self.linked() == expected, description=f"{expected} at {self.name}")
