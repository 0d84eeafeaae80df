"""Helpers that act as a user of a node, independent of how it was installed."""

import io
import json
import os
import re
import subprocess
import textwrap
import zipfile
from pathlib import Path

import boto3
import urllib3
from botocore.config import Config
from cluster import REGION, ROOT_KEY, ROOT_SECRET, wait_until
from execution_role import ROLE, create_role

ROOT = Path(__file__).parents[2]
DIST = Path(os.environ.get("STATOR_DIST", ROOT / "dist")).resolve()
ROOT_VARIABLES = {"STATOR_ROOT_ACCESS_KEY": ROOT_KEY, "STATOR_ROOT_SECRET_KEY": ROOT_SECRET}
FUNCTIONS = {
    "python3.13": ("app.py", "def handle(event, context):\n    return event['n'] + 1\n"),
    "nodejs20.x": ("app.mjs", "export const handle = async (event) => event.n + 1;\n"),
}


def packaged(pattern):
    (path,) = DIST.glob(pattern)
    return path


def from_guide(words, page="install.md"):
    """Returns the guide's only code block or inline code span that contains `words`."""
    found = re.findall(
        r"^```\w*\n((?s:.*?))^```|((?:^    .*\n+)+)|`([^`]+)`", (ROOT / "docs/guides" / page).read_text(), re.MULTILINE
    )
    (code,) = [code for code in map("".join, found) if words in code]
    return textwrap.dedent(code).strip()


def line_from_guide(words):
    (line,) = [line for line in from_guide(words).splitlines() if words in line]
    return line


def make_certificate(folder, *names):
    """Creates a self-signed certificate and returns its path. The key is in the same folder."""
    folder.mkdir(exist_ok=True)
    request = [
        "openssl",
        "req",
        "-x509",
        "-nodes",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:prime256v1",
        "-subj",
        "/CN=stator",
    ]
    request += [
        "-addext",
        f"subjectAltName={','.join(names)}",
        "-out",
        folder / "tls.crt",
        "-keyout",
        folder / "tls.key",
    ]
    subprocess.run(request, check=True, capture_output=True)
    (folder / "tls.key").chmod(0o644)
    return folder / "tls.crt"


def responds_ok(url, certificate=None):
    try:
        with urllib3.PoolManager(ca_certs=certificate) as pool:
            return pool.request("GET", url, timeout=2, retries=False).status == 200
    except urllib3.exceptions.HTTPError:
        return False


class User:
    """A client of a node. `node` must have `process` and `log`. With a certificate, the client uses HTTPS."""

    def __init__(self, node, address, certificate=None, key=(ROOT_KEY, ROOT_SECRET)):
        self.endpoint = f"{'https' if certificate else 'http'}://{address}:8000"
        self.certificate, self.key = certificate and str(certificate), key

        def is_ready():
            assert node.process.poll() is None, node.log.read_text()
            return responds_ok(f"{self.endpoint}/readyz", self.certificate)

        wait_until(is_ready, 120, f"readiness of {self.endpoint}")

    def client(self, service):
        credentials = {"aws_access_key_id": self.key[0], "aws_secret_access_key": self.key[1], "region_name": REGION}
        config = Config(retries={"total_max_attempts": 10, "mode": "standard"})
        return boto3.client(service, endpoint_url=self.endpoint, verify=self.certificate, config=config, **credentials)

    def write(self):
        tables = self.client("dynamodb")
        keys = {"KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]}
        keys["AttributeDefinitions"] = [{"AttributeName": "id", "AttributeType": "S"}]
        tables.create_table(TableName="orders", BillingMode="PAY_PER_REQUEST", **keys)
        tables.get_waiter("table_exists").wait(TableName="orders", WaiterConfig={"Delay": 1, "MaxAttempts": 60})
        tables.put_item(TableName="orders", Item={"id": {"S": "1"}})

    def can_read_item(self):
        return "Item" in self.client("dynamodb").get_item(
            TableName="orders", Key={"id": {"S": "1"}}, ConsistentRead=True
        )

    def call(self, name, runtime, file, text):
        """Creates a function, invokes it, and returns its response."""
        code = io.BytesIO()
        with zipfile.ZipFile(code, "w") as archive:
            archive.writestr(file, text)
        create_role(self.client("iam"))
        functions = self.client("lambda")
        settings = {
            "Handler": "app.handle",
            "Role": ROLE,
            "Timeout": 50,
            "MemorySize": 256,
        }
        functions.create_function(FunctionName=name, Runtime=runtime, Code={"ZipFile": code.getvalue()}, **settings)
        return json.load(functions.invoke(FunctionName=name, Payload='{"n": 1}')["Payload"])

    def check_tables_and_functions(self):
        self.write()
        assert self.can_read_item()
        for runtime, (file, text) in FUNCTIONS.items():
            assert self.call(runtime.partition(".")[0], runtime, file, text) == 2
