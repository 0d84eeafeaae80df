"""The unmodified AWS CLI, the shell settings that `stator` prints for it, and some of `stator`'s flags."""

import json
import os
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

import pytest

import cluster as clusters
from cluster import REGION

AWS = Path(sys.executable).parent / "aws"


def environment(cluster):
    """Returns an environment with the cluster's credentials and none of this machine's AWS settings."""
    return {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
        "AWS_ACCESS_KEY_ID": cluster.access_key,
        "AWS_SECRET_ACCESS_KEY": cluster.secret_key,
        "AWS_DEFAULT_REGION": REGION,
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_PAGER": "",
    }


def aws(cluster, *arguments):
    command = [str(AWS), "dynamodb", "--endpoint-url", cluster.nodes[0].endpoint, "--output", "json", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, env=environment(cluster))
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout) if done.stdout.strip() else None


def test_aws_cli_creates_writes_queries_and_deletes_a_table(cluster, table_name):
    created = aws(
        cluster,
        "create-table",
        "--table-name", table_name,
        "--key-schema", "AttributeName=artist,KeyType=HASH", "AttributeName=song,KeyType=RANGE",
        "--attribute-definitions", "AttributeName=artist,AttributeType=S", "AttributeName=song,AttributeType=S",
        "--billing-mode", "PAY_PER_REQUEST",
    )  # fmt: skip
    assert created["TableDescription"]["TableName"] == table_name
    aws(cluster, "wait", "table-exists", "--table-name", table_name)
    item = {"artist": {"S": "Nina"}, "song": {"S": "Sinnerman"}, "seconds": {"N": "622"}}
    aws(cluster, "put-item", "--table-name", table_name, "--item", json.dumps(item))
    found = aws(
        cluster,
        "query",
        "--table-name", table_name,
        "--consistent-read",
        "--key-condition-expression", "artist = :a",
        "--expression-attribute-values", json.dumps({":a": {"S": "Nina"}}),
    )  # fmt: skip
    assert found["Items"] == [item]
    assert aws(cluster, "scan", "--table-name", table_name, "--consistent-read")["Count"] == 1
    aws(cluster, "delete-table", "--table-name", table_name)


# Variables left in a shell that was used with AWS or with another DynamoDB emulator.
STALE_VARIABLES = {
    "AWS_PROFILE": "gone",
    "AWS_DEFAULT_PROFILE": "gone",
    "AWS_SESSION_TOKEN": "old",
    "AWS_SECURITY_TOKEN": "old",
    "AWS_CREDENTIAL_EXPIRATION": "2020-01-01T00:00:00Z",
    "AWS_ENDPOINT_URL_DYNAMODB": "http://127.0.0.1:9",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true",
}


def in_shell(lines, command, stale_variables):
    """Runs `lines` and then `command` in one shell, and returns the output."""
    clean = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    no_config = {"AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull, "AWS_MAX_ATTEMPTS": "1"}
    done = subprocess.run(
        ["sh", "-c", f"{lines}\n{command}"],
        capture_output=True,
        text=True,
        timeout=60,
        env=clean | no_config | stale_variables,
    )
    return done.stdout + done.stderr


LIST_TABLES = {
    "AWS CLI": f"{AWS} dynamodb list-tables --output json",
    "boto3": f"{sys.executable} -c 'import boto3; print(boto3.client(\"dynamodb\").list_tables())'",
}


@pytest.mark.parametrize("tool", LIST_TABLES)
def test_dev_command_prints_exports_that_override_existing_aws_variables(one_node, tool):
    # A node starts serving before it prints its startup banner.
    log = one_node.nodes[0].log
    clusters.wait_until(lambda: "unset AWS_IGNORE" in log.read_text(), description="the banner's last line")
    output = log.read_text().splitlines()
    lines = "\n".join(line for line in output if line.strip().startswith(("export", "unset")))
    assert one_node.nodes[0].endpoint in lines
    assert "TableNames" in in_shell(lines, LIST_TABLES[tool], STALE_VARIABLES)


@pytest.mark.parametrize("tool", LIST_TABLES)
def test_eval_of_keys_create_output_configures_a_shell(three_nodes, tool):
    node = three_nodes.nodes[1]
    lines = f'eval "$({clusters.binary()} keys create --data {node.data})"'
    assert "TableNames" in in_shell(lines, LIST_TABLES[tool], STALE_VARIABLES)
    output = in_shell(f"{lines}\nexport AWS_SESSION_TOKEN=old", LIST_TABLES[tool], {})
    assert "UnrecognizedClientException" in output and "unset AWS_SESSION_TOKEN" in output


def status_of(url, **more):
    try:
        with urllib.request.urlopen(url, timeout=10, **more) as reply:
            return reply.status
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def test_metrics_listen_flag_serves_metrics_on_a_separate_address(tmp_path):
    (port,) = clusters.free_ports(1)
    cluster = clusters.started_nodes(tmp_path, 1, "--metrics-listen", f"127.0.0.1:{port}")
    try:
        clusters.start(cluster)
        clients, operators = cluster.nodes[0].endpoint, f"http://127.0.0.1:{port}"
        assert [status_of(f"{at}/metrics") for at in (clients, operators)] == [404, 200]
        assert [status_of(f"{at}/readyz") for at in (clients, operators)] == [200, 200]
        # Clients use this path to discover the other nodes.
        assert status_of(f"{clients}/nodes") == 200
        assert status_of(operators, data=b"{}") == 404
    finally:
        cluster.kill()


def test_renewed_tls_certificate_is_served_without_a_restart(tmp_path):
    certificate, key = tmp_path / "cert.pem", tmp_path / "key.pem"

    def renew():
        created = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
        named = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"]
        subprocess.run([*created, *named, "-keyout", key, "-out", certificate], check=True, capture_output=True)
        context = ssl.create_default_context(cafile=certificate)
        # Newer Python versions require extensions that openssl does not add by default.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    def is_served(context):
        try:
            return status_of(f"https://127.0.0.1:{cluster.nodes[0].port}/readyz", context=context) == 200
        except urllib.error.URLError:
            return False

    def is_renewed(context):
        unverified = ssl.create_default_context()
        unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
        assert is_served(unverified), "no request may fail during the renewal"
        return is_served(context)

    first = renew()
    cluster = clusters.started_nodes(tmp_path, 1, "--tls-cert", str(certificate), "--tls-key", str(key))
    try:
        cluster.nodes[0].start()
        clusters.wait_until(lambda: is_served(first), description="HTTPS")
        second = renew()
        clusters.wait_until(lambda: is_renewed(second), description="the renewed certificate")
    finally:
        cluster.kill()
