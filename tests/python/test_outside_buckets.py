"""A function reads the new objects of a bucket in SeaweedFS: first with polling, then with the webhook's settings."""

import io
import json
import os
import re
import subprocess
import sys
import textwrap

import pytest

import cluster as clusters
from cluster import REGION, binary, wait_until
from seaweedfs import STORE_KEY, store  # noqa: F401
from web import Function, connect

pytestmark = pytest.mark.slow

COPY = """
import json, os, urllib.parse, boto3

store = boto3.client("s3", **json.loads(os.environ["STORE"]))

def handle(event, context):
    for record in event["Records"]:
        bucket, key = record["s3"]["bucket"]["name"], urllib.parse.unquote_plus(record["s3"]["object"]["key"])
        store.put_object(Bucket="copies", Key=key, Body=store.get_object(Bucket=bucket, Key=key)["Body"].read())
"""


@pytest.fixture
def node(store, tmp_path_factory):
    settings = ["--buckets", "s3://", "--s3-endpoint", store.endpoint, "--functions-python", sys.executable]
    cluster = clusters.started_nodes(tmp_path_factory.mktemp("node"), 1, *settings)
    cluster.nodes[0].variables = STORE_KEY | {"AWS_REGION": REGION}
    yield clusters.start(cluster)
    cluster.kill()


def test_upload_to_an_outside_bucket_invokes_a_function_by_polling_and_by_webhook(store, node):
    def assert_upload_is_copied(key):
        store.client.upload_fileobj(io.BytesIO(key.encode()), "uploads", key)
        copies = lambda: [copy["Key"] for copy in store.client.list_objects_v2(Bucket="copies").get("Contents", [])]
        wait_until(lambda: key in copies(), 120, f"the copy of {key}")
        assert store.client.get_object(Bucket="copies", Key=key)["Body"].read() == key.encode()

    for bucket in ("uploads", "copies"):
        store.client.create_bucket(Bucket=bucket)
    settings = {name.lower(): value for name, value in STORE_KEY.items()} | {"endpoint_url": store.endpoint}
    environment, tags = {"Variables": {"STORE": json.dumps(settings)}}, {"stator:network": "open"}
    function = Function(node, COPY, is_permitted=False, Environment=environment, Tags=tags)
    function.permit("s3.amazonaws.com", SourceArn="arn:aws:s3:::uploads")
    rules = {"LambdaFunctionConfigurations": [{"LambdaFunctionArn": function.arn, "Events": ["s3:ObjectCreated:*"]}]}
    connect("s3", node).put_bucket_notification_configuration(Bucket="uploads", NotificationConfiguration=rules)
    assert_upload_is_copied("trips/été 1+1.txt")

    variables = os.environ | {"AWS_ACCESS_KEY_ID": node.access_key, "AWS_SECRET_ACCESS_KEY": node.secret_key}
    variables |= {"AWS_ENDPOINT_URL": node.nodes[0].endpoint, "AWS_DEFAULT_REGION": REGION}
    printed = subprocess.check_output([binary(), "buckets", "webhook", "uploads"], env=variables, text=True)
    settings = re.search(r"^  \[notification\.webhook\]\n(.+\n)+", printed, re.MULTILINE)[0]
    (store.folder / "notification.toml").write_text(textwrap.dedent(settings))
    store.kill()
    store.start()
    assert_upload_is_copied("trips/été 2%41.txt")
