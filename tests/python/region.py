"""A cluster as one of several regions."""

import re
import subprocess

from botocore.exceptions import ClientError

import cluster as clusters
from cluster import binary, wait_until


class Region:
    """A cluster, of one node unless told otherwise, and its command line."""

    def __init__(self, folder, name, *more, nodes=1):
        self.name = name
        self.cluster = clusters.started_nodes(folder, nodes, "--region", name, *more)
        self.node = self.cluster.nodes[0]

    @property
    def address(self):
        """For nodes of other clusters."""
        return self.node.arguments[self.node.arguments.index("--peer-listen") + 1]

    def run(self, *command, secret=""):
        """What the command prints, or its error."""
        done = subprocess.run(
            [binary(), "regions", *command, "--data", str(self.node.data)],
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
        """Run here, with a secret of the other."""
        return self.run("add", other.address, *more, secret=other.secret(*more))

    def keys(self, *command):
        command = [binary(), "keys", *command, "--data", str(self.node.data)]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=20).stdout

    def new_key(self):
        """The id and the secret of another access key."""
        return re.findall(r"(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=['\"]?([^\s'\"]+)", self.keys("create"))

    def knows(self, key, secret):
        """Whether a client with that access key is served."""
        try:
            self.cluster.client(access_key=key, secret_key=secret).list_tables()
        except ClientError as error:
            assert error.response["Error"]["Code"] in ("UnrecognizedClientException", "InvalidSignatureException")
            return False
        return True

    def linked(self):
        """The linked regions by name: whether each answers."""
        return {region["name"]: region["answers"] for region in self.node.ask("regions", "list")["regions"]}

    def becomes(self, **regions):
        """Waits until exactly these are linked, and answer or not."""
        wanted = {name.replace("_", "-"): answers for name, answers in regions.items()}
        wait_until(lambda: self.linked() == wanted, what=f"{wanted} at {self.name}")
