"""Users and objects in cluster backups: docs/operations/backups.md."""

# ruff: noqa: F811

import json
import shutil
import subprocess
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError

from buckets import segments
from cluster import binary, start, started_nodes, wait_until
from conftest import create_table
from test_backup_commands import KEY, point_in_time, started, stator
from test_backups import recover
from test_bucket_services import OwnBucket
from test_cluster_backup import connect, contents, new_cluster, restore, wait_until_resolved  # noqa: F401
from test_user_pools import race

pytestmark = pytest.mark.slow
PASSWORD, EMAIL, PICTURE = "Correct-horse-7", "ada@example.com", bytes(range(256)) * 1_000


def create_pool(cluster):
    cognito = connect("cognito-idp", cluster)
    pool = cognito.create_user_pool(PoolName="shop", AliasAttributes=["email"])["UserPool"]["Id"]
    flows = ["ALLOW_USER_PASSWORD_AUTH", "ALLOW_REFRESH_TOKEN_AUTH"]
    client = cognito.create_user_pool_client(UserPoolId=pool, ClientName="web", ExplicitAuthFlows=flows)
    user = {"UserPoolId": pool, "Username": "ada"}
    attributes = [{"Name": "email", "Value": EMAIL}, {"Name": "email_verified", "Value": "true"}]
    cognito.create_group(UserPoolId=pool, GroupName="staff")
    cognito.admin_create_user(**user, UserAttributes=attributes, MessageAction="SUPPRESS")
    cognito.admin_set_user_password(**user, Password=PASSWORD, Permanent=True)
    cognito.admin_add_user_to_group(**user, GroupName="staff")
    return pool, client["UserPoolClient"]["ClientId"]


def sign_in(cluster, client, flow="USER_PASSWORD_AUTH", **parameters):
    parameters = parameters or {"USERNAME": EMAIL, "PASSWORD": PASSWORD}
    reply = connect("cognito-idp", cluster).initiate_auth(ClientId=client, AuthFlow=flow, AuthParameters=parameters)
    return reply["AuthenticationResult"]


def has_scans(archive, kinds):
    """Returns whether the latest snapshot names scans of these kinds."""
    snapshots = sorted(archive.glob("metadata/snapshots/0*"))
    needed = "".join(json.loads(snapshots[-1].read_bytes().partition(b"\n")[0])["code"]) if snapshots else None
    return needed is not None and all(f"metadata/{kind}/" in needed for kind in kinds)


def start_backups(cluster, archive, kinds):
    """Starts the backups, and waits for a snapshot that names scans of these kinds, which have all earlier writes."""
    create_table(cluster.client(), "orders")
    recover(cluster.client(), "orders")
    wait_until(lambda: has_scans(archive, kinds), description="a snapshot with the scans")
    wait_until_resolved(cluster)


def blobs(store):
    return set(segments(store))


@pytest.fixture(scope="module")
def lost(tmp_path_factory):
    """The archive and the object store of a cluster with a user and two buckets."""
    folder = tmp_path_factory.mktemp("lost")
    archive, store = folder / "archive", folder / "objects"
    cluster = started(folder, "--archive", archive, "--object-store", store, keys=KEY)
    try:
        bucket, (pool, client) = OwnBucket(cluster), create_pool(cluster)
        bucket.put("note")
        note = blobs(store)
        bucket.put("picture", PICTURE, Metadata={"owner": "metadata-marker"}, Tagging="a=b")
        # These take more than one page of a scan.
        other = OwnBucket(cluster)
        for number in range(200):
            other.put(str(number), b"", Metadata={"padding": "x" * 1_900})
        bucket.notify_queue()
        tokens = sign_in(cluster, client)
        start_backups(cluster, archive, ["users", "objects"])
    finally:
        cluster.kill()
    return SimpleNamespace(archive=archive, store=store, bucket=bucket, note=note, pool=pool, client=client, **tokens)


def test_restore_brings_back_users_without_sessions_and_objects_with_their_rules(lost, new_cluster):
    cluster, bucket = new_cluster("--object-store", lost.store), lost.bucket
    stator(cluster.nodes[0], "archive", "verify", lost.archive, STATOR_ARCHIVE_KEY=KEY)
    assert not [text for text in (EMAIL, "metadata-marker") if text.encode() in contents(lost.archive)]
    output = restore(cluster, lost.archive)
    assert "restored 1 user," in output and "restored 202 objects," in output and lost.pool in output

    cognito = connect("cognito-idp", cluster)
    wait_until(lambda: race(lambda _: sign_in(cluster, lost.client), 1) == [""], description="the pool's new keys")
    token = sign_in(cluster, lost.client)["AccessToken"]
    assert cognito.get_user(AccessToken=token)["Username"] == "ada"
    # The header has the key's id.
    assert token.split(".")[0] != lost.AccessToken.split(".")[0]
    groups = cognito.admin_list_groups_for_user(UserPoolId=lost.pool, Username="ada")["Groups"]
    assert [group["GroupName"] for group in groups] == ["staff"]
    with pytest.raises(ClientError, match="NotAuthorizedException"):
        sign_in(cluster, lost.client, "REFRESH_TOKEN_AUTH", REFRESH_TOKEN=lost.RefreshToken)
    with pytest.raises(ClientError, match="NotAuthorizedException"):
        cognito.get_user(AccessToken=lost.AccessToken)

    bucket.use(cluster)
    assert (bucket.keys(), bucket.read("picture")) == (["note", "picture"], PICTURE)
    assert bucket.s3.head_object(Bucket=bucket.name, Key="picture")["Metadata"] == {"owner": "metadata-marker"}
    bucket.put("new")
    assert bucket.events(1) == [("ObjectCreated:Put", "new")]


def test_restore_names_an_object_without_bytes_and_skips_it_only_on_request(lost, new_cluster, tmp_path):
    store = shutil.copytree(lost.store, tmp_path / "objects")
    for path in lost.note:
        (store / path.relative_to(lost.store)).unlink()
    cluster, name = new_cluster("--object-store", store), f'object "note" in bucket {lost.bucket.name}'
    assert f"failed: {name}" in restore(cluster, lost.archive, exits=1)
    assert connect("s3", cluster).list_buckets()["Buckets"] == []
    output = restore(cluster, lost.archive, "--allow-missing", exits=1)
    assert f"missing: {name}" in output and "the restore has ended, but is incomplete" in output
    lost.bucket.use(cluster)
    assert lost.bucket.keys() == ["picture"]


def test_archive_without_a_key_reports_users_and_objects_as_missing(new_cluster, tmp_path):
    archive = tmp_path / "archive"
    cluster = new_cluster("--archive", archive, keys=None)
    OwnBucket(cluster).put("note")
    pool, _ = create_pool(cluster)
    start_backups(cluster, archive, [])
    assert EMAIL.encode() not in contents(archive) and not list(archive.glob("metadata/objects/*"))
    output = restore(new_cluster(keys=None), archive, exits=1)
    assert all(f"missing: {part}" in output for part in ("any users", "any objects", f"user pool {pool}")), output


def test_bytes_of_a_deleted_object_stay_only_if_a_backup_names_them(new_cluster, tmp_path):
    archive, store = tmp_path / "archive", tmp_path / "objects"
    cluster = new_cluster("--archive", archive, "--object-store", store, "--time-scale", 600)
    bucket = OwnBucket(cluster)
    bucket.put("early")
    early = blobs(store)
    bucket.put("kept", PICTURE)
    kept = blobs(store) - early
    bucket.s3.delete_object(Bucket=bucket.name, Key="early")
    start_backups(cluster, archive, ["objects"])
    moment = point_in_time()
    wait_until_resolved(cluster)
    bucket.s3.delete_object(Bucket=bucket.name, Key="kept")
    # An aborted upload leaves bytes that no scan can name, and that are collected after those above.
    upload = {"Bucket": bucket.name, "Key": "aborted"}
    upload["UploadId"] = bucket.s3.create_multipart_upload(**upload)["UploadId"]
    bucket.s3.upload_part(**upload, PartNumber=1, Body=b"part")
    bucket.s3.abort_multipart_upload(**upload)
    wait_until(lambda: blobs(store) <= kept, 240, "the garbage collector")
    assert blobs(store) == kept

    restored = new_cluster("--object-store", store)
    restore(restored, archive, "--time", moment.isoformat())
    bucket.use(restored)
    assert bucket.read("kept") == PICTURE


def test_clone_reads_the_objects_of_the_original_and_deletes_only_its_own_bytes(new_cluster, tmp_path):
    store = tmp_path / "objects"
    original = new_cluster("--object-store", store)
    bucket = OwnBucket(original)
    bucket.put("picture", PICTURE)
    kept = blobs(store)
    original.nodes[0].stop()
    (tmp_path / "clone").mkdir()
    clone = started_nodes(tmp_path / "clone", 1, "--object-store", str(store), "--time-scale", "600")
    command = [binary(), "clone", "--from", original.nodes[0].data, "--to", clone.nodes[0].data]
    assert b"--object-store" in subprocess.run(command, capture_output=True, timeout=300, check=True).stdout
    try:
        bucket.use(start(clone))
        assert bucket.read("picture") == PICTURE
        bucket.put("picture")
        bucket.s3.delete_object(Bucket=bucket.name, Key="picture")
        wait_until(lambda: blobs(store) <= kept, 240, "the garbage collector")
        assert blobs(store) == kept
    finally:
        clone.kill()
