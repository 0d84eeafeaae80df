"""Tests the image, started as in docs/guides/install.md and deploy/compose."""

import re
import subprocess

import pytest
import yaml
from botocore.exceptions import ClientError
from cluster import ROOT_SECRET, wait_until
from containers import ANY_CONTAINER
from user import FUNCTIONS, ROOT, ROOT_VARIABLES, User, from_guide, make_certificate

READS_A_TABLE = """
import boto3
def handle(event, context):
    return boto3.resource("dynamodb").Table("orders").get_item(Key={"id": "1"})["Item"]
"""
READS_THE_DATA = """
def handle(event, context):
    try:
        return open("/data/identity").read()
    except PermissionError:
        return "refused"
"""


def variables_from_guide():
    """Returns the guide's container variables and access key, by running it with a `docker` that echoes arguments."""
    block = from_guide("docker run -d")
    script = f'docker() {{ echo "$@"; }}\n{block}\necho "key $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY"'
    output = subprocess.run(["sh", "-euc", script], capture_output=True, text=True, check=True).stdout
    return dict(re.findall(r" -e (\w+)=(\S+)", output)), output.splitlines()[-1].split()[1:]


def test_container_started_as_in_the_guide_keeps_its_data_when_recreated(image, network, tmp_path):
    variables, key = variables_from_guide()
    mounts = {"/data": image.volume(tmp_path / "volume")}
    node = image.run(network, "first", variables, mounts)
    user = User(node, node.address, key=key)
    user.check_tables_and_functions()
    assert user.call("reads", "python3.13", "app.py", READS_A_TABLE) == {"id": "1"}
    assert user.call("pries", "python3.13", "app.py", READS_THE_DATA) == "refused", "does this kernel support Landlock?"
    assert node.execute("stator", "status").stdout.startswith("HEALTHY")
    node.stop()

    # A new container has another name and address.
    node = image.run(network, "second", variables, mounts)
    assert User(node, node.address, key=key).can_read_item()


def test_guide_commands_work_with_podman(machine):
    machine.run("apt-get install podman-docker")
    # Resource limits need privileges and cgroup controllers that a nested machine may lack.
    (machine.root / "etc/containers/containers.conf").write_text('[containers]\ncgroups = "disabled"\n')
    block = from_guide("docker run -d")
    key = machine.run(f"{block}\necho $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY").split()[-2:]
    User(machine, "127.0.0.1", key=key).check_tables_and_functions()
    assert machine.run(from_guide("docker exec")).startswith("HEALTHY")
    machine.run("docker stop stator")
    assert machine.run("docker inspect --format '{{.State.ExitCode}}' stator && docker rm stator").split() == [
        "0",
        "stator",
    ]

    # The volume has kept the data and the first key.
    certificate = make_certificate(machine.root / "root/tls", "IP:127.0.0.1")
    machine.run(block.replace("docker run", f"docker run {from_guide('STATOR_TLS_CERT')}"))
    assert User(machine, "127.0.0.1", certificate, key).can_read_item()


def test_container_serves_https_but_refuses_lambda_functions_by_default(image, network, tmp_path):
    certificate = make_certificate(tmp_path / "tls", *ANY_CONTAINER)
    variables = ROOT_VARIABLES | {"STATOR_TLS_CERT": "/tls/tls.crt", "STATOR_TLS_KEY": "/tls/tls.key"}
    node = image.run(
        network, "node", variables, {"/data": image.volume(tmp_path / "volume"), "/tls": certificate.parent}
    )
    user = User(node, node.address, certificate)
    user.write()
    with pytest.raises(ClientError, match="best-effort"):
        user.call("refused", "python3.13", *FUNCTIONS["python3.13"])


def test_compose_file_forms_a_three_node_cluster(image, network, tmp_path):
    services = yaml.safe_load((ROOT / "deploy/compose/compose.yaml").read_text())["services"]

    def up(name):
        service = services[name]
        mounts = {f"/run/secrets/{secret}": tmp_path / secret for secret in service["secrets"]}
        node = image.run(
            network, service["hostname"], service["environment"], mounts | {"/data": image.volume(tmp_path / name)}
        )
        return node, User(node, node.address, key=(service["environment"]["STATOR_ROOT_ACCESS_KEY"], ROOT_SECRET))

    (tmp_path / "root-secret-key").write_text(ROOT_SECRET)
    one, user = up("one")
    user.write()
    (tmp_path / "join-secret").write_text(one.execute("stator", "join-secret").stdout)
    assert all(up(name)[1].can_read_item() for name in ("two", "three"))
    wait_until(lambda: one.execute("stator", "status").returncode == 0, 120, "HEALTHY")
