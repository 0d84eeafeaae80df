"""Runs the `kubectl` commands of docs/guides/install.md against a real API server and StatefulSet controller.

There is no scheduler and no kubelet: the test itself runs the pods that the API server lists, and emulates `kubectl
exec`.
"""

import base64
import json
import os
import shlex
import shutil
import signal
import subprocess

import pytest
import urllib3
from cluster import wait_until
from containers import ANY_CONTAINER, BRIDGE
from pods import NAMESPACE
from user import ROOT, User, responds_ok, from_guide, line_from_guide, make_certificate

SERVER, TOKEN = "https://127.0.0.1:6443", "token-of-the-test"
SERVERS = [
    "etcd --data-dir etcd",
    f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {BRIDGE.ip}
        --service-cluster-ip-range 10.96.0.0/24
        --tls-cert-file tls.crt --tls-private-key-file tls.key --token-auth-file tokens --authorization-mode RBAC
        --service-account-issuer {SERVER} --service-account-key-file tls.crt
        --service-account-signing-key-file tls.key""",
    """kube-controller-manager --kubeconfig config --controllers statefulset,serviceaccount --leader-elect=false
        --secure-port 0""",
]
CONFIGURE = f"""
kubectl config set-cluster test --server {SERVER} --certificate-authority tls.crt
kubectl config set-credentials test --token {TOKEN}
kubectl config set-context test --cluster test --user test --namespace {NAMESPACE}
kubectl config use-context test
echo {TOKEN},test,test,system:masters > tokens
"""
# `sync_pods` writes an exec script for each pod.
EXEC = 'kubectl() { if [ "$1 ${3-}" = "exec --" ]; then sh "./$2.exec" "${@:4}"; else command kubectl "$@"; fi; }\n'


class Api:
    def __init__(self, certificate, variables):
        self.pool, self.variables = urllib3.PoolManager(ca_certs=certificate), variables

    def call(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        reply = self.pool.request(
            method, f"{SERVER}/api/v1/namespaces{path}", body=body and json.dumps(body), headers=headers
        )
        assert reply.status < 300, reply.data
        return json.loads(reply.data)

    def all(self, kind):
        return {each["metadata"]["name"]: each for each in self.call("GET", f"/{NAMESPACE}/{kind}")["items"]}

    def secrets(self):
        found = self.all("secrets")
        return {
            name: {key: base64.b64decode(value).decode() for key, value in found[name]["data"].items()}
            for name in found
        }


@pytest.fixture(scope="session")
def programs():
    if not shutil.which("micromamba"):
        pytest.skip("Kubernetes' programs come from conda-forge: install micromamba")
    return subprocess.run([ROOT / "setup/kubernetes"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


@pytest.fixture
def api(programs, network, tmp_path):
    folder, processes = tmp_path / "control-plane", []
    certificate = make_certificate(folder, "IP:127.0.0.1")
    variables = {"PATH": f"{programs}:{os.environ['PATH']}", "HOME": folder, "KUBECONFIG": folder / "config"}
    subprocess.run(["sh", "-ec", CONFIGURE], cwd=folder, env=variables, check=True, stdout=subprocess.DEVNULL)

    def start(command):
        with (folder / f"{command.split()[0]}.log").open("wb") as log:
            processes.append(subprocess.Popen(command.split(), cwd=folder, env=variables, stdout=log, stderr=log))

    def is_ready():
        assert all(process.poll() is None for process in processes), f"see the logs in {folder}"
        return responds_ok(f"{SERVER}/readyz", certificate)

    try:
        start(SERVERS[0])
        start(SERVERS[1])
        wait_until(is_ready, 120, "the API server")
        start(SERVERS[2])
        api = Api(certificate, variables)
        # Enforce `restricted`, the strictest of the Pod Security Standards, in the namespace.
        api.call(
            "POST",
            "",
            {"metadata": {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}},
        )
        wait_until(lambda: api.all("serviceaccounts"), 120, "the controllers")
        yield api
    finally:
        for process in processes:
            process.kill()
            process.wait()


def sync_pods(api, kubernetes):
    """Does one iteration of the kubelet's work: writes Secrets to files, starts new pods, and reports readiness."""
    pods = api.all("pods")
    for name, values in api.secrets().items():
        kubernetes.secret(name, **values)
    for name, pod in pods.items():
        number = int(name.removeprefix("stator-"))
        if number not in kubernetes.pods:
            exec_prefix = kubernetes.start(number, pod["spec"]).exec_prefix()
            (kubernetes.folder / f"{name}.exec").write_text(f'exec {shlex.join(exec_prefix)} "$@"')
        assert kubernetes.pods[number].process.poll() is None, kubernetes.pods[number].log.read_text()
        ready = {"type": "Ready", "status": str(kubernetes.passes(number, "readinessProbe"))}
        api.call("PATCH", f"/{NAMESPACE}/pods/{name}/status", {"status": {"phase": "Running", "conditions": [ready]}})


def test_guide_kubectl_commands_create_a_healthy_cluster(api, kubernetes, tmp_path):
    certificate, output = make_certificate(tmp_path, *ANY_CONTAINER), tmp_path / "output"
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    # The guide's commands must create this Secret.
    shutil.rmtree(tmp_path / "stator-root")
    bash, options = (
        ["bash", "-euo", "pipefail", "-c"],
        {"cwd": tmp_path, "env": api.variables, "stdin": subprocess.DEVNULL},
    )
    with output.open("wb") as file:
        shell = subprocess.Popen(
            [*bash, EXEC + from_guide("kubectl apply -f deploy")], stdout=file, stderr=file, process_group=0, **options
        )

    def is_healthy():
        assert shell.poll() is None, output.read_text()
        sync_pods(api, kubernetes)
        return "HEALTHY: all 3 nodes" in output.read_text()

    try:
        wait_until(is_healthy, 180, f"HEALTHY in {output}")
    finally:
        # The guide's last command is a watch, which runs until it is killed.
        if shell.poll() is None:
            os.killpg(shell.pid, signal.SIGKILL)
        shell.wait()
    assert "Warning" not in output.read_text()
    secrets, pod = api.secrets(), kubernetes.pods[2]
    User(pod, pod.address, certificate, (secrets["stator-root"]["id"], secrets["stator-root"]["secret"])).write()

    subprocess.run([*bash, f"{EXEC}{line_from_guide('join-secret')} {from_guide('--dry-run')}"], check=True, **options)
    assert api.secrets()["stator-join"]["secret"] not in ("", secrets["stator-join"]["secret"])
