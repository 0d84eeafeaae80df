"""IAM's policies, bucket policies and the public access block decide the requests of S3."""

import pytest
import requests

import cluster as clusters
import iam
from buckets import connect, create_bucket, read
from iam import allow, denied, deny
from refusals import refused


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("buckets-iam")
    (folder / "outside" / "lake").mkdir(parents=True)
    cluster = clusters.start(clusters.started_nodes(folder, 1, "--buckets", str(folder / "outside")))
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def s3(node):
    return connect(node)


@pytest.fixture
def bucket(s3):
    name = create_bucket(s3)
    for key in "ada/a", "bob/a":
        s3.put_object(Bucket=name, Key=key, Body=key.encode(), Tagging=f"owner={key[:3]}")
    return name


def arn(bucket, key=None):
    return f"arn:aws:s3:::{bucket}" + (f"/{key}" if key else "")


def client(node, *statements):
    return iam.create_user(node, *statements).client("s3")


def test_each_operation_is_denied_without_its_action_and_allowed_with_only_it(node, s3, bucket):
    user = iam.create_user(node)
    own, at = user.client("s3"), {"Key": "ada/a"}
    upload = {"Key": "u", "UploadId": s3.create_multipart_upload(Bucket=bucket, Key="u")["UploadId"]}
    cors = {"CORSConfiguration": {"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}}
    tags = {"Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}}
    for operation, action, more in [
        ("list_objects", "ListBucket", {}),
        ("list_objects_v2", "ListBucket", {}),
        ("list_object_versions", "ListBucketVersions", {}),
        ("list_multipart_uploads", "ListBucketMultipartUploads", {}),
        ("get_bucket_location", "GetBucketLocation", {}),
        ("put_bucket_cors", "PutBucketCORS", cors),
        ("get_bucket_cors", "GetBucketCORS", {}),
        ("delete_bucket_cors", "PutBucketCORS", {}),
        ("put_bucket_tagging", "PutBucketTagging", tags),
        ("delete_bucket_policy", "DeleteBucketPolicy", {}),
        ("delete_public_access_block", "PutBucketPublicAccessBlock", {}),
        ("get_object", "GetObject", at),
        ("get_object_tagging", "GetObjectTagging", at),
        ("put_object_tagging", "PutObjectTagging", at | tags),
        ("delete_object_tagging", "DeleteObjectTagging", at),
        ("put_object", "PutObject", at),
        ("create_multipart_upload", "PutObject", at),
        ("upload_part", "PutObject", upload | {"PartNumber": 1}),
        ("list_parts", "ListMultipartUploadParts", upload),
        ("abort_multipart_upload", "AbortMultipartUpload", upload),
        ("delete_object", "DeleteObject", at),
    ]:
        resource = arn(bucket, more.get("Key"))
        others = {"Effect": "Allow", "NotAction": f"s3:{action}", "Resource": "*"}
        set_policy = iam.iam_client(node).put_user_policy
        set_policy(UserName=user.name, PolicyName="test", PolicyDocument=iam.policy(others))
        with denied(f"s3:{action} on resource: {resource} "):
            getattr(own, operation)(Bucket=bucket, **more)
        set_policy(UserName=user.name, PolicyName="test", PolicyDocument=iam.policy(allow(f"s3:{action}", resource)))
        getattr(own, operation)(Bucket=bucket, **more)


def test_user_confined_to_a_prefix_reaches_no_other_object(node, s3, bucket):
    listing = allow("s3:ListBucket", arn(bucket), StringLike={"s3:prefix": "ada/*"})
    ada = client(node, allow("s3:*", arn(bucket, "ada/*")), listing)
    assert ada.list_objects_v2(Bucket=bucket, Prefix="ada/")["KeyCount"] == 1
    upload = {"Key": "ada/u", "UploadId": ada.create_multipart_upload(Bucket=bucket, Key="ada/u")["UploadId"]}
    for call, more in [
        (ada.list_objects_v2, {}),
        (ada.get_object, {"Key": "bob/a"}),
        (ada.get_object, {"Key": "bob/missing"}),
        (ada.copy_object, {"Key": "ada/b", "CopySource": f"{bucket}/bob/a"}),
        (ada.copy_object, {"Key": "bob/b", "CopySource": f"{bucket}/ada/a"}),
        (ada.upload_part_copy, upload | {"PartNumber": 1, "CopySource": f"{bucket}/bob/a"}),
    ]:
        with denied():
            call(Bucket=bucket, **more)
    with refused("NoSuchKey"):
        read(ada, bucket, "ada/../bob/a")
    deleted = ada.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "bob/a"}, {"Key": "ada/a"}]})
    assert [(one["Key"], one["Code"]) for one in deleted["Errors"]] == [("bob/a", "AccessDenied")]
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["bob/a"]


def test_missing_key_or_bucket_is_hidden_from_a_caller_that_cannot_list(node, bucket):
    reader = client(node, allow("s3:GetObject", arn(bucket, "*")))
    for name in bucket, "missing":
        with denied():
            read(reader, name, "missing")


def test_list_buckets_is_allowed_although_one_bucket_is_denied(node, bucket):
    assert client(node, allow("s3:ListAllMyBuckets", arn("*")), deny("s3:*", arn(bucket))).list_buckets()["Buckets"]


def test_header_that_delete_objects_ignores_does_not_satisfy_a_condition(node, bucket):
    own = client(node, allow("s3:DeleteObject", Null={"s3:if-match": "false"}))
    own.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("If-Match", "*"))
    assert own.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "ada/a"}]})["Errors"]


def test_star_in_a_key_is_no_wildcard(node, bucket):
    writer = client(node, allow("s3:PutObject", arn(bucket, "*")), deny("s3:PutObject", arn(bucket, "secret")))
    for key in "s*", "secre?":
        writer.put_object(Bucket=bucket, Key=key)


def test_tags_and_conditions_of_a_write_need_their_own_actions(node, s3, bucket):
    etag = s3.head_object(Bucket=bucket, Key="ada/a")["ETag"]
    writer, at = client(node, allow("s3:PutObject")), {"Bucket": bucket, "Key": "ada/a"}
    for call in writer.put_object, writer.create_multipart_upload:
        with denied("s3:PutObjectTagging"):
            call(**at, Tagging="a=b")
    with denied("s3:GetObject"):
        writer.put_object(**at, IfMatch=etag)
    copier = client(node, allow(["s3:PutObject*", "s3:GetObject"]))
    assert "TagCount" not in copier.get_object(**at)
    with denied("s3:GetObjectTagging"):
        copier.copy_object(**at, CopySource=f"{bucket}/bob/a")


def test_conditions_see_the_tags_of_the_object_and_of_the_request(node, bucket):
    ada = client(
        node,
        allow("s3:GetObject", StringEquals={"s3:ExistingObjectTag/owner": "ada"}),
        allow("s3:PutObject*", StringEquals={"s3:RequestObjectTag/owner": "ada"}),
    )
    assert read(ada, bucket, "ada/a") == b"ada/a"
    with denied():
        read(ada, bucket, "bob/a")
    with denied():
        ada.put_object(Bucket=bucket, Key="b", Tagging="owner=bob")
    upload = {"Bucket": bucket, "Key": "b"}
    upload["UploadId"] = ada.create_multipart_upload(**upload, Tagging="owner=ada")["UploadId"]
    part = {"PartNumber": 1, "ETag": ada.upload_part(**upload, PartNumber=1, Body=b"1")["ETag"]}
    ada.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    assert read(ada, bucket, "b") == b"1"


def test_bucket_policy_allows_a_user_and_denies_even_the_root_which_can_repair_it(node, s3, bucket):
    user = iam.create_user(node)
    grant = allow("s3:GetObject", arn(bucket, "ada/*")) | {"Principal": {"AWS": user.arn}}
    s3.put_bucket_policy(Bucket=bucket, Policy=iam.policy(grant))
    assert read(user.client("s3"), bucket, "ada/a") == b"ada/a"
    s3.put_bucket_policy(Bucket=bucket, Policy=iam.policy(deny("s3:*", arn(bucket) + "*") | {"Principal": "*"}))
    with denied():
        read(s3, bucket, "ada/a")
    s3.delete_bucket_policy(Bucket=bucket)
    for statement in deny("s3:GetObjet", arn(bucket)), deny("s3:GetObject", arn("other", "*")):
        with refused("MalformedPolicy"):
            s3.put_bucket_policy(Bucket=bucket, Policy=iam.policy(statement | {"Principal": "*"}))


def test_anonymous_request_needs_a_public_policy_and_no_public_access_block(node, s3, bucket):
    def status(key, method="GET"):
        return requests.request(method, f"{node.nodes[0].endpoint}/{bucket}/{key}", timeout=20).status_code

    public = iam.policy(allow("s3:GetObject", arn(bucket, "ada/*")) | {"Principal": "*"})
    assert status("ada/a") == 403
    with denied("BlockPublicPolicy"):
        s3.put_bucket_policy(Bucket=bucket, Policy=public)
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    s3.put_bucket_policy(Bucket=bucket, Policy=public)
    assert status("ada/a") == 403 and s3.get_bucket_policy_status(Bucket=bucket)["PolicyStatus"]["IsPublic"]
    s3.delete_public_access_block(Bucket=bucket)
    assert status("ada/a") == status("ada/a", "HEAD") == 200
    assert {status("bob/a"), status("ada/missing"), status(""), status("?policy"), status("ada/a", "PUT")} == {403}
    assert status("ada/a?response-content-type=text/html") == 400


def test_create_bucket_with_the_name_of_an_outside_bucket_is_refused(s3):
    with refused("BucketAlreadyExists", "--buckets"):
        s3.create_bucket(Bucket="lake")
