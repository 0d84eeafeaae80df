"""Three HTTPS nodes, and HAProxy in front of them as docs/guides/one-address.md describes."""

import contextlib
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import boto3

import cluster as clusters
from cluster import REGION, ROOT_KEY, ROOT_SECRET, wait_until
from doc_runner import steps

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/guides/one-address.md"
(HAPROXY,) = (text.replace("10.0.0.", "127.0.0.") for _, text in steps(PAGE) if "install haproxy" in text)
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
ZONES = ["left", "left", "right"]
SECONDS_MAX = 90


def get(url, context=None):
    """Returns the HTTP status and body. There is no status if the server does not respond."""
    try:
        with urllib.request.urlopen(url, timeout=10, context=context) as reply:
            return reply.status, reply.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return None, str(error)


class Machines:
    """Three HTTPS nodes with separate addresses and the same port, as if on three machines."""

    def __init__(self, folder):
        self.folder, self.certificate, key = folder, folder / "cert.pem", folder / "key.pem"
        made = ["openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"]
        named = [
            "-subj",
            "/CN=stator",
            "-addext",
            "subjectAltName=DNS:db.example," + ",".join(f"IP:{host}" for host in HOSTS),
        ]
        subprocess.run([*made, *named, "-out", self.certificate, "-keyout", key], check=True, capture_output=True)
        self.context = ssl.create_default_context(cafile=self.certificate)
        # Newer Python versions require certificate extensions that openssl does not add by default.
        self.context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.cluster = clusters.three_nodes(
            folder, "--localnodes", "--tls-cert", str(self.certificate), "--tls-key", str(key)
        )
        self.nodes, self.port = dict(zip(HOSTS, self.cluster.nodes)), self.cluster.nodes[0].port
        for (host, node), zone in zip(self.nodes.items(), ZONES):
            node.arguments[node.arguments.index("--listen") + 1] = f"{host}:{self.port}"
            node.arguments += ["--zone", zone]

    def get(self, host, path):
        return get(f"https://{host}:{self.port}{path}", self.context)

    def lists(self, host, hosts, query=""):
        def lists_expected_hosts():
            status, text = self.get(host, f"/localnodes{query}")
            return status == 200 and sorted(json.loads(text)) == hosts

        wait_until(lists_expected_hosts, SECONDS_MAX, f"{hosts} as /localnodes{query} of {host}")

    def restart_stopped_nodes(self):
        for node in self.nodes.values():
            if node.process is None or node.process.poll() is not None:
                node.start()
            node.process.send_signal(signal.SIGCONT)
        for host in HOSTS:
            self.lists(host, HOSTS)
        # Wait for recovery, or killing the next node could leave a Raft group without a majority.
        wait_until(self.is_healthy, SECONDS_MAX, "a healthy cluster")

    def is_healthy(self):
        command = [clusters.binary(), "status", "--data", self.cluster.nodes[0].data]
        return subprocess.run(command, capture_output=True, timeout=SECONDS_MAX).returncode == 0

    def client(self, host, service="dynamodb"):
        key = {"aws_access_key_id": ROOT_KEY, "aws_secret_access_key": ROOT_SECRET}
        return boto3.client(
            service, REGION, endpoint_url=f"https://{host}:{self.port}", verify=str(self.certificate), **key
        )

    def new_administrator(self):
        """Creates a key that may also manage IAM, as in docs/services/terraform.md. Returns its id and secret."""
        command = [clusters.binary(), "keys", "create", "--data", self.cluster.nodes[0].data]
        printed = subprocess.check_output(command, text=True, timeout=SECONDS_MAX)
        key, secret = re.findall(r"(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=['\"]?([^\s'\"]+)", printed)
        policy = "arn:aws:iam::aws:policy/AdministratorAccess"
        self.client(HOSTS[0], "iam").attach_user_policy(UserName=key, PolicyArn=policy)
        return key, secret

    def writes(self, host):
        """Returns the number of PutItem requests that the node has received from clients."""
        status, text = self.get(host, "/metrics")
        assert status == 200, text
        return sum(
            map(int, re.findall(r'^stator_gateway_requests_total{operation="PutItem".* (\d+)$', text, re.MULTILINE))
        )

    def in_use(self, writer):
        """Returns the host that receives most of the next writes."""
        before = {host: self.writes(host) for host in HOSTS}
        writer.wait_for_progress()
        return max(HOSTS, key=lambda host: self.writes(host) - before[host])


@contextlib.contextmanager
def haproxy(machines, file_name="haproxy.cfg", **more_variables):
    """Runs HAProxy without root as the page describes, using a shipped configuration. Yields its address."""
    program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program, "HAProxy is missing: run `setup/tools test`"
    (port,), configuration = clusters.free_ports(1), ROOT / "deploy/haproxy" / file_name
    lines = re.search(r"echo '(.*)'", HAPROXY.replace(":8000", f":{machines.port}"), re.DOTALL)[1].splitlines()
    variables = dict(line.split("=") for line in lines) | {"LISTEN": f"127.0.0.1:{port}"} | more_variables
    del variables["RUN_AS"]
    # If a variable were missing, HAProxy would connect to a default address outside this machine.
    assert set(variables) == set(re.findall(r"\$\{(\w+)-", configuration.read_text()))
    process = subprocess.Popen([program, "-db", "-f", configuration], env=variables)

    def serves():
        assert process.poll() is None, "HAProxy has exited"
        return get(f"https://127.0.0.1:{port}/readyz", machines.context)[0] == 200

    try:
        wait_until(serves, SECONDS_MAX, "an answer through HAProxy")
        yield f"127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()
