"""The AWS CLI, rclone and a function's SDK use buckets without changes."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import cluster as clusters
from buckets import MIB, connect, create_bucket, read
from counts import ROOT
from namespaces import HAS_NAMESPACES
from test_sandbox_https import invoke
from web import Function

pytestmark = pytest.mark.slow

WRITES_AN_OBJECT = """
import boto3, os

def handle(event, context):
    boto3.client("s3").put_object(Bucket=event["bucket"], Key="a", Body=b"from a function")
    for name in [name for name in os.environ if name.startswith("AWS_ENDPOINT_URL")]:
        del os.environ[name]
    return boto3.Session().client("s3").get_object(Bucket=event["bucket"], Key="a")["Body"].read().decode()
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    cluster = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("buckets-clients"), 1))
    yield cluster
    cluster.kill()


@pytest.fixture
def tree(tmp_path):
    for name, size in [("empty", 0), ("a b+c/ü.txt", 10), ("a b+c/d/e", 70_000), ("large", 11 * MIB)]:
        (tmp_path / "tree" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "tree" / name).write_bytes(os.urandom(size))
    return tmp_path / "tree"


def contents(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def runner(node, folder, *program, **variables):
    """Returns a function that runs the program with more arguments, and returns its output."""
    variables |= {"AWS_ACCESS_KEY_ID": node.access_key, "AWS_SECRET_ACCESS_KEY": node.secret_key, "HOME": folder}

    def run(*arguments):
        done = subprocess.run([*program, *arguments], env=variables, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stderr
        return done.stdout

    return run


def test_aws_cli_syncs_a_tree_up_between_buckets_and_down(node, tree, tmp_path):
    variables = {"AWS_ENDPOINT_URL": node.nodes[0].endpoint, "AWS_DEFAULT_REGION": node.region, "LANG": "C.UTF-8"}
    s3 = runner(node, tmp_path, Path(sys.executable).parent / "aws", "s3", **variables)
    for bucket in "s3://cli-one", "s3://cli-two":
        s3("mb", bucket)
    s3("sync", tree, "s3://cli-one")
    (tree / "empty").unlink()
    assert "delete:" in s3("sync", "--delete", tree, "s3://cli-one")
    assert s3("sync", "--size-only", tree, "s3://cli-one") == ""
    s3("sync", "s3://cli-one", "s3://cli-two/copy")
    s3("sync", "s3://cli-two/copy", tmp_path / "down")
    assert contents(tmp_path / "down") == contents(tree)
    s3("rb", "--force", "s3://cli-two")


def test_rclone_syncs_checks_moves_and_purges_a_tree(node, tree, tmp_path):
    found = subprocess.run([ROOT / "setup/rclone"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    remote = {"TYPE": "s3", "PROVIDER": "Other", "ENV_AUTH": "true", "ENDPOINT": node.nodes[0].endpoint}
    variables = {f"RCLONE_CONFIG_STATOR_{name}": value for name, value in remote.items()}
    program = [f"{found}/bin/rclone", "--retries=1", "--low-level-retries=1", "--s3-upload-cutoff=5M"]
    rclone, bucket = runner(node, tmp_path, *program, **variables), "stator:rclone-tree"
    rclone("sync", tree, f"{bucket}/one")
    os.utime(tree / "empty", (1, 1))
    rclone("sync", tree, f"{bucket}/one")
    rclone("check", tree, f"{bucket}/one")
    rclone("move", f"{bucket}/one", f"{bucket}/two")
    rclone("sync", f"{bucket}/two", tmp_path / "down")
    assert contents(tmp_path / "down") == contents(tree) and (tmp_path / "down" / "empty").stat().st_mtime == 1
    rclone("purge", bucket)
    assert "rclone-" not in rclone("lsd", "stator:")


@pytest.mark.skipif(not HAS_NAMESPACES, reason="the machine forbids namespaces")
def test_function_reaches_a_bucket_with_and_without_an_endpoint(one_node):
    s3 = connect(one_node)
    bucket = create_bucket(s3)
    assert invoke(Function(one_node, WRITES_AN_OBJECT), bucket=bucket) == "from a function"
    assert read(s3, bucket, "a") == b"from a function"
