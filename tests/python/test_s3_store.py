"""Where the bytes of objects live: crashes, garbage collection, and a store that is absent or not shared."""

import http.client
import os
import shutil
import signal
import subprocess
import time
import urllib.parse

import pytest
from botocore.exceptions import ClientError

import buckets
import cluster as clusters
from buckets import segments
from cluster import REGION, wait_until
from host_faults import Disk
from seaweedfs import STORE_KEY, store  # noqa: F401
from web import connect

pytestmark = pytest.mark.slow

MIB = 1 << 20
AT = {"Bucket": "files", "Key": "report"}


@pytest.fixture
def nodes(tmp_path):
    """Returns a function that makes an unstarted cluster, which is killed after the test."""
    made = []
    yield lambda count, *more: made.append(clusters.started_nodes(tmp_path, count, *map(str, more))) or made[-1]
    for cluster in made:
        cluster.kill()


def with_bucket(cluster):
    s3 = connect("s3", cluster)
    s3.create_bucket(Bucket="files")
    return s3


def refusal(s3):
    """Returns the message with which an upload fails, or None if it succeeds."""
    try:
        s3.put_object(**AT, Body=b"new")
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 503, error
        return error.response["Error"]["Message"]
    return None


def warnings(node):
    return " ".join(node.status()["warnings"])


def test_kill_during_an_upload_keeps_the_old_object_and_the_unused_bytes_are_deleted(nodes):
    cluster = clusters.start(nodes(1, "--time-scale", 600))
    (node,), s3, old = cluster.nodes, with_bucket(cluster), b"a secret marker " * 1_000
    s3.put_object(**AT, Body=old)
    (kept,) = segments(node.data / "objects")
    assert b"secret marker" not in kept.read_bytes()

    url = urllib.parse.urlsplit(s3.generate_presigned_url("put_object", AT))
    upload = http.client.HTTPConnection(url.netloc)
    upload.request("PUT", f"{url.path}?{url.query}", bytes(5 * MIB), {"Content-Length": str(20 * MIB)})
    wait_until(lambda: len(segments(node.data / "objects")) == 3, description="two segments of the upload")
    node.kill()
    upload.close()
    node.start().wait_ready()

    wait_until(lambda: segments(node.data / "objects") == [kept], 180, "the deletion of the unused segments")
    assert s3.get_object(**AT)["Body"].read() == old


@pytest.mark.parametrize("full", ["disk", "store"])
def test_bytes_of_a_deleted_object_are_deleted_although_nothing_can_be_written(nodes, full):
    cluster = clusters.start(nodes(1))
    (node,), s3 = cluster.nodes, with_bucket(cluster)
    s3.put_object(**AT, Body=b"old")
    node.stop()
    if full == "disk":
        node.arguments += ["--disk-reserve", f"{shutil.disk_usage(node.data).total >> 20}MiB"]
    else:
        # The collector writes only to this folder.
        (node.data / "objects/writers").touch()
    node.arguments += ["--time-scale", "600"]
    node.start()
    wait_until(lambda: node.status(), description="the restart")
    s3.delete_object(**AT)
    wait_until(lambda: not segments(node.data / "objects"), 180, "the deletion of the unused segment")


def test_paused_node_does_not_answer_from_a_bucket_that_was_deleted_and_created_again(nodes, tmp_path):
    cluster = clusters.start(nodes(3, "--object-store", tmp_path / "shared"))
    s3, paused = with_bucket(cluster), cluster.nodes[2]
    url = urllib.parse.urlsplit(connect("s3", cluster, 2).generate_presigned_url("get_object", AT))

    def succeeds(operation, **parameters):
        try:
            return operation(**parameters)
        except ClientError as error:
            # An attempt that has timed out may have deleted the bucket.
            return error.response["Error"]["Code"] == "NoSuchBucket" and operation == s3.delete_bucket

    for _ in range(5):
        wait_until(lambda: succeeds(s3.delete_object, **AT))
        os.kill(paused.process.pid, signal.SIGSTOP)
        wait_until(lambda: succeeds(s3.delete_bucket, Bucket="files"))
        wait_until(lambda: succeeds(s3.create_bucket, Bucket="files"))
        wait_until(lambda: succeeds(s3.put_object, **AT, Body=b"new"))
        read = http.client.HTTPConnection(url.netloc)
        read.request("GET", f"{url.path}?{url.query}")
        os.kill(paused.process.pid, signal.SIGCONT)
        assert read.getresponse().status in (200, 503)
        read.close()


def test_create_bucket_after_a_kill_during_delete_bucket_gives_a_bucket_that_accepts_objects(nodes):
    cluster = nodes(1)
    (node,), disk = cluster.nodes, Disk(cluster.nodes[0])
    s3 = with_bucket(clusters.start(cluster))
    s3.put_object(**AT, Body=b"old")
    s3.delete_object(**AT)
    signer = buckets.connect(cluster, signature_version="s3v4")
    url = urllib.parse.urlsplit(signer.generate_presigned_url("delete_bucket", {"Bucket": "files"}))
    disk.stall(1)
    deletion = http.client.HTTPConnection(url.netloc)
    deletion.request("DELETE", f"{url.path}?{url.query}")
    # This aims at the last two of its three writes. The test passes wherever it hits.
    time.sleep(2.6)
    node.kill()
    deletion.close()
    disk.heal()
    node.start().wait_ready()
    assert refusal(with_bucket(cluster)) is None


def test_second_node_is_refused_until_the_objects_are_in_a_shared_store(nodes, tmp_path):
    cluster, shared = nodes(2), tmp_path / "shared"
    first, second = cluster.nodes
    first.start().wait_ready()
    with_bucket(cluster).put_object(**AT, Body=b"old")
    assert second.start().process.wait(60) != 0
    assert "start every node with --object-store" in second.log.read_text()

    first.stop()
    shutil.copytree(first.data / "objects", shared)
    for node in cluster.nodes:
        node.arguments += ["--object-store", str(shared)]
        node.start().wait_ready()
    assert connect("s3", cluster, 1).get_object(**AT)["Body"].read() == b"old"


def test_several_nodes_without_a_store_refuse_uploads_and_name_the_setting(nodes):
    assert "start every node with --object-store" in refusal(with_bucket(clusters.start(nodes(2))))


def test_unmounted_store_fails_uploads_and_is_reported_until_it_returns(nodes, tmp_path):
    mounted = tmp_path / "mounted"
    cluster = clusters.start(nodes(1, "--object-store", mounted))
    s3 = with_bucket(cluster)
    s3.put_object(**AT, Body=b"old")
    mounted.rename(tmp_path / "elsewhere")
    assert "does not exist" in refusal(s3)
    mounted.mkdir()
    assert "is not the store" in refusal(s3)
    assert "is not the store" in warnings(cluster.nodes[0])

    shutil.rmtree(mounted)
    (tmp_path / "elsewhere").rename(mounted)
    assert refusal(s3) is None
    assert s3.get_object(**AT)["Body"].read() == b"new"


def test_status_names_the_store_once_there_is_a_bucket_and_then_its_totals(nodes, tmp_path):
    cluster = clusters.start(nodes(1, "--time-scale", 600, "--object-store", tmp_path / "store"))
    (node,) = cluster.nodes
    assert "the objects of" not in str(node.status()["notices"])
    with_bucket(cluster).put_object(**AT, Body=b"data")
    line = f"the objects of 1 bucket are in {tmp_path / 'store'}; 1 object and 20 B at the last garbage collection"
    wait_until(lambda: line in node.status()["notices"], description="the totals")


def test_store_inside_an_outside_bucket_is_hidden_and_one_inside_the_archive_is_refused(nodes, tmp_path):
    settings = ["--object-store", tmp_path / "buckets/outside/objects", "--buckets", tmp_path / "buckets"]
    cluster = clusters.start(nodes(1, *settings))
    with_bucket(cluster).put_object(**AT, Body=b"old")
    code = {"S3Bucket": "outside", "S3Key": "objects/stator-store-id"}
    with pytest.raises(ClientError, match="--object-store"):
        connect("lambda", cluster).publish_layer_version(LayerName="stolen", Content=code)

    command = [clusters.binary(), "dev", "--ephemeral", "--archive", tmp_path, "--object-store", tmp_path / "objects"]
    assert "overlap" in subprocess.run(command, capture_output=True, text=True, timeout=60).stderr


def test_three_nodes_on_seaweedfs_serve_objects_after_a_kill_and_report_an_outage(nodes, store):  # noqa: F811
    store.client.create_bucket(Bucket="stator")
    cluster = nodes(3, "--object-store", "s3://stator/objects", "--s3-endpoint", store.endpoint)
    for node in cluster.nodes:
        node.variables = STORE_KEY | {"AWS_REGION": REGION}
    body = os.urandom(5 * MIB)
    with_bucket(clusters.start(cluster)).put_object(**AT, Body=body)
    stored = store.client.list_objects_v2(Bucket="stator", Prefix="objects/")["Contents"]
    assert sum(segment["Size"] for segment in stored) > len(body)

    cluster.nodes[0].kill()
    second, third = connect("s3", cluster, 1), connect("s3", cluster, 2)
    assert second.get_object(**AT)["Body"].read() == body
    part = third.get_object(**AT, Range=f"bytes={2 * MIB - 5}-{2 * MIB + 4}")["Body"].read()
    assert part == body[2 * MIB - 5 : 2 * MIB + 5]
    assert refusal(second) is None
    assert third.get_object(**AT)["Body"].read() == b"new"

    store.kill()
    assert "--object-store" in refusal(second)
    assert "uploads or downloads of objects fail" in warnings(cluster.nodes[1])
