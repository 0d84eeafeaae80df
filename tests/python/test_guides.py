"""Runs every shell block of the README and the guides, and compares its output with the page. See doc_runner.py."""

import json
import os
import re
import subprocess
from pathlib import Path

import boto3
import pytest

from cluster import binary
from doc_runner import HERE, ROOT, STEP, Reader, steps
from namespaces import HAS_NAMESPACES
from s3 import CREDENTIALS

GUIDES = (
    "first-application",
    "function",
    "retry-bugs",
    "postgresql",
    "three-machines",
    "monitoring",
    "troubleshooting",
    "two-regions",
    "backups",
    "from-aws",
    "grow-and-shrink",
)


@pytest.fixture
def reader(tmp_path):
    reader = Reader(tmp_path)
    yield reader
    reader.leave()


def test_readme_is_short_and_its_commands_work(reader):
    assert len((ROOT / "README.md").read_text().splitlines()) <= 120
    reader.follow("README.md")


@pytest.mark.parametrize("guide", ["first-application", "function", "retry-bugs", "two-regions", "grow-and-shrink"])
@pytest.mark.slow
def test_standalone_guide_commands_work(reader, guide):
    reader.follow(f"docs/guides/{guide}.md")


def pass_pip_settings(reader):
    settings = {name: value for name, value in os.environ.items() if name.startswith("PIP_")}
    reader.terminal(HERE).update(settings, XDG_CONFIG_HOME=str(Path.home() / ".config"))


@pytest.mark.slow
def test_api_client_guide_commands_work(reader):
    pass_pip_settings(reader)
    reader.follow("docs/guides/api-client.md")


@pytest.mark.slow
@pytest.mark.skipif(not HAS_NAMESPACES, reason="the machine forbids namespaces")
def test_postgresql_guide_commands_work(reader):
    pass_pip_settings(reader)
    try:
        reader.follow("docs/guides/postgresql.md")
    finally:
        # Both servers are still running if a step has failed.
        reader.run('for file in "$db"/{data/postmaster,pgbouncer}.pid; do kill "$(head -n 1 "$file")" || true; done')


@pytest.mark.slow
def test_custom_domains_guide_commands_work(reader):
    reader.follow("docs/services/custom-domains.md")


@pytest.mark.slow
def test_api_integrations_guide_commands_work(reader):
    reader.follow("docs/services/api-integrations.md")


@pytest.mark.slow
def test_edge_functions_guide_commands_work(reader):
    reader.follow("docs/services/edge-functions.md")


@pytest.mark.slow
def test_workflows_guide_commands_work(reader):
    reader.follow("docs/services/workflows.md")


@pytest.mark.slow
def test_http_apis_guide_commands_work(reader):
    reader.follow("docs/services/http-apis.md")
    status, output = reader.run("stator apis --json")
    assert status == 0, output
    listed = [(entry["kind"], entry["stage"], entry["error"]) for entry in json.loads(output)]
    assert listed == [("function", "$LATEST", None), ("http", "$default", None), ("rest", "v1", None)]


@pytest.mark.slow
def test_commands_in_the_cluster_operation_guides_work_in_sequence(reader):
    promtool = subprocess.run(
        [ROOT / "setup" / "promtool"], stdout=subprocess.PIPE, text=True, check=True
    ).stdout.strip()
    (reader.programs / "promtool").symlink_to(promtool)
    (reader.work / "deploy").symlink_to(ROOT / "deploy")
    for guide in ("three-machines", "monitoring", "troubleshooting"):
        reader.follow(f"docs/guides/{guide}.md")


def test_backups_guide_commands_work(reader, s3):
    s3.client.create_bucket(Bucket="company-backups")
    reader.terminal("a machine with credentials for S3").update(CREDENTIALS, AWS_ENDPOINT_URL_S3=s3.endpoint)
    reader.follow("docs/guides/backups.md")


@pytest.mark.slow
def test_from_aws_guide_migrates_all_items(reader, s3):
    s3.client.create_bucket(Bucket="company-exports")
    keys = {
        "aws_access_key_id": CREDENTIALS["AWS_ACCESS_KEY_ID"],
        "aws_secret_access_key": CREDENTIALS["AWS_SECRET_ACCESS_KEY"],
    }
    aws = boto3.resource("dynamodb", endpoint_url=s3.endpoint, region_name="eu-central-1", **keys)
    items = {
        "orders": [{"id": f"order-{n}", "amount": n, "tags": {"a", "b"}} for n in range(120)],
        "settings": [{"id": "currency"}],
    }
    for name, table_items in items.items():
        table = aws.create_table(
            TableName=name,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        )
        with table.batch_writer() as writer:
            for item in table_items:
                writer.put_item(Item=item)
    region = {"AWS_REGION": "eu-central-1", "AWS_DEFAULT_REGION": "eu-central-1"}
    reader.terminal("AWS's side").update(CREDENTIALS | region, AWS_ENDPOINT_URL=s3.endpoint)
    reader.follow("docs/guides/from-aws.md")
    stator = boto3.resource(
        "dynamodb", endpoint_url=reader.localised("http://127.0.0.1:8000"), region_name="eu-central-1", **keys
    )
    for name, table_items in items.items():
        found = stator.Table(name).scan(ConsistentRead=True)["Items"]
        assert {item["id"]: item for item in found} == {item["id"]: item for item in table_items}


@pytest.mark.parametrize("name", ["README.md", *(f"docs/guides/{guide}.md" for guide in GUIDES)])
def test_commands_mentioned_in_guides_exist(name):
    page = (ROOT / name).read_text()
    text = STEP.sub("", page)
    assert "\n\n    " not in text, "use a fenced block, because indented blocks are not run"
    assert next(kind for kind, _ in steps(ROOT / name) if kind != "test") == "sh", (
        "the first block of a page must be a shell block"
    )
    for target in re.findall(r"(?:^|`)make ([a-z-]+)", page, re.MULTILINE):
        assert f"\n{target}:" in (ROOT / "Makefile").read_text()
    for command in set(re.findall(r"`stator ([^`]+)`", text)):
        # What follows `--` is another program's command line.
        words = command.partition(" -- ")[0].split()
        done = subprocess.run([binary(), *words, "--help"], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
