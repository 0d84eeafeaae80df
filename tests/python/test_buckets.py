"""S3's operations on buckets and objects, called with boto3."""

import base64
import hashlib
import os
import zlib
from datetime import timedelta
from urllib.parse import quote

import boto3
import pytest
import requests

import cluster as clusters
import iam
from buckets import MIB, connect, create_bucket, pairs, read
from node_fixtures import cluster_sizes
from refusals import refused

ODD_KEYS = ["a b+c", "ü/€", "a//b", "/lead", "../up", "dir/", "q?x=1&y#z", "100%25", "star*", " <&>\r\n", "k" * 1024]


@pytest.fixture(scope="module", params=cluster_sizes())
def nodes(request, tmp_path_factory):
    if request.param == 1:
        yield request.getfixturevalue("one_node")
        return
    folder = tmp_path_factory.mktemp("buckets")
    cluster = clusters.start(clusters.three_nodes(folder, "--object-store", str(folder / "objects")))
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def s3(nodes):
    return connect(nodes)


@pytest.fixture(scope="module")
def other(nodes):
    """A client of the last node."""
    return connect(nodes, -1)


@pytest.fixture
def bucket(s3):
    return create_bucket(s3)


def base64_of(digest):
    return base64.b64encode(digest).decode()


def crc32(data):
    return base64_of(zlib.crc32(data).to_bytes(4, "big"))


def test_bucket_is_deleted_only_when_empty_and_its_name_starts_afresh(s3, other, bucket):
    other.put_object(Bucket=bucket, Key="a", Body=b"1")
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "team", "Value": "red"}]})
    assert [found["Name"] for found in other.list_buckets(Prefix=bucket)["Buckets"]] == [bucket]
    with refused("BucketNotEmpty"):
        s3.delete_bucket(Bucket=bucket)
    s3.delete_object(Bucket=bucket, Key="a")
    s3.delete_bucket(Bucket=bucket)
    with refused("NoSuchBucket"):
        s3.put_object(Bucket=bucket, Key="a", Body=b"1")
    s3.create_bucket(Bucket=bucket)
    with refused("NoSuchTagSet"):
        other.get_bucket_tagging(Bucket=bucket)
    assert other.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


@pytest.mark.parametrize("name", ["ab", "Upper", "under_score", "a..b", "-ab", "10.0.0.1", "console", "a" * 64])
def test_create_bucket_with_an_invalid_name_is_refused(s3, name):
    with refused("InvalidBucketName"):
        s3.create_bucket(Bucket=name)


def test_get_object_returns_the_bytes_headers_and_metadata_of_the_put(s3, other, bucket):
    data = os.urandom(200_000)
    headers = {"ContentType": "image/png", "CacheControl": "max-age=5", "ContentEncoding": "gzip"}
    put = s3.put_object(Bucket=bucket, Key="a", Body=data, Metadata={"color": "blue"}, **headers)
    assert put["ETag"] == f'"{hashlib.md5(data).hexdigest()}"'
    got = other.get_object(Bucket=bucket, Key="a")
    assert got["Body"].read() == data
    for reply in got, other.head_object(Bucket=bucket, Key="a", ChecksumMode="ENABLED"):
        expected = headers | {"ContentLength": len(data), "Metadata": {"color": "blue"}, "ChecksumCRC32": crc32(data)}
        assert {name: reply[name] for name in expected} == expected
    assert other.get_object(Bucket=bucket, Key="a", ResponseContentType="text/csv")["ContentType"] == "text/csv"
    assert other.list_objects_v2(Bucket=bucket)["Contents"][0]["LastModified"] == got["LastModified"]


def test_keys_with_special_characters_are_stored_copied_listed_and_deleted_exactly(s3, bucket):
    target = create_bucket(s3)
    for key in ODD_KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())
        s3.copy_object(Bucket=target, Key=key, CopySource={"Bucket": bucket, "Key": key})
        assert read(s3, target, key) == key.encode()
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=target)["Contents"]] == sorted(ODD_KEYS, key=str.encode)
    deleted = s3.delete_objects(Bucket=target, Delete={"Objects": [{"Key": key} for key in ODD_KEYS]})
    assert [one["Key"] for one in deleted["Deleted"]] == ODD_KEYS
    s3.delete_bucket(Bucket=target)
    with refused("KeyTooLongError"):
        s3.put_object(Bucket=bucket, Key="k" * 1025)


def test_get_object_honours_ranges_and_conditions(s3, bucket):
    etag = s3.put_object(Bucket=bucket, Key="a", Body=b"0123456789")["ETag"]
    for header, data in [("2-4", b"234"), ("7-", b"789"), ("-2", b"89"), ("8-99", b"89")]:
        assert read(s3, bucket, "a", Range=f"bytes={header}") == data
    assert s3.head_object(Bucket=bucket, Key="a", Range="bytes=2-4")["ContentRange"] == "bytes 2-4/10"
    modified = s3.head_object(Bucket=bucket, Key="a", IfMatch=etag)["LastModified"]
    for code, more in [
        ("InvalidRange", {"Range": "bytes=10-"}),
        ("PreconditionFailed", {"IfMatch": '"other"'}),
        ("PreconditionFailed", {"IfUnmodifiedSince": modified - timedelta(seconds=1)}),
        ("304", {"IfNoneMatch": etag}),
        ("304", {"IfModifiedSince": modified}),
    ]:
        with refused(code):
            read(s3, bucket, "a", **more)
    with refused("NoSuchKey"):
        read(s3, bucket, "b")


def test_conditional_write_or_delete_fails_unless_the_object_is_as_expected(s3, other, bucket):
    at = {"Bucket": bucket, "Key": "lock"}
    with refused("NoSuchKey"):
        s3.put_object(**at, IfMatch='"none"')
    first = s3.put_object(**at, Body=b"1", IfNoneMatch="*")["ETag"]
    with refused("PreconditionFailed"):
        other.put_object(**at, Body=b"2", IfNoneMatch="*")
    second = other.put_object(**at, Body=b"3", IfMatch=first)["ETag"]
    for call in s3.put_object, s3.delete_object:
        with refused("PreconditionFailed"):
            call(**at, IfMatch=first)
    assert read(s3, bucket, "lock") == b"3"
    s3.delete_object(**at, IfMatch=second)
    s3.delete_object(**at)


@pytest.mark.parametrize(
    "wrong",
    [{"ContentMD5": base64_of(bytes(16))}, {"ChecksumCRC32": crc32(b"x")}, {"ChecksumSHA256": base64_of(bytes(32))}],
)
def test_put_object_with_a_wrong_checksum_stores_nothing(s3, bucket, wrong):
    s3.put_object(Bucket=bucket, Key="a", Body=b"old", ChecksumAlgorithm="SHA1")
    with refused("BadDigest"):
        s3.put_object(Bucket=bucket, Key="a", Body=b"new", **wrong)
    assert read(s3, bucket, "a") == b"old"


@pytest.mark.parametrize("operation", ["list_objects", "list_objects_v2", "list_object_versions"])
def test_listing_in_pages_returns_each_key_and_common_prefix_once(s3, bucket, operation):
    for key in ["p/a", "p/b c/1", "p/b c/2", "p/d+/1", "p/e", "p/f", "q"]:
        s3.put_object(Bucket=bucket, Key=key)
    for size in 1, 2, 1000:
        pages = s3.get_paginator(operation).paginate(
            Bucket=bucket, Prefix="p/", Delimiter="/", PaginationConfig={"PageSize": size}
        )
        found = pages.build_full_result()
        assert [one["Key"] for one in found.get("Contents") or found["Versions"]] == ["p/a", "p/e", "p/f"]
        assert [one["Prefix"] for one in found["CommonPrefixes"]] == ["p/b c/", "p/d+/"]
    assert not getattr(s3, operation)(Bucket=bucket, MaxKeys=0)["IsTruncated"]


def test_copy_object_keeps_or_replaces_metadata_and_tags(s3, bucket):
    source = {"Bucket": bucket, "Key": "a"}
    s3.put_object(**source, Metadata={"m": "old"}, Tagging="t=old+one")
    replace = {"MetadataDirective": "REPLACE", "TaggingDirective": "REPLACE"}
    for directives, metadata, tag in [({}, "old", "old one"), (replace, "new", "new")]:
        s3.copy_object(Bucket=bucket, Key="b", CopySource=source, Metadata={"m": "new"}, Tagging="t=new", **directives)
        assert s3.head_object(Bucket=bucket, Key="b")["Metadata"] == {"m": metadata}
        assert pairs(s3.get_object_tagging(Bucket=bucket, Key="b")["TagSet"]) == {"t": tag}
    with refused("InvalidRequest"):
        s3.copy_object(**source, CopySource=source)
    with refused("PreconditionFailed"):
        s3.copy_object(Bucket=bucket, Key="b", CopySource=source, CopySourceIfMatch='"other"')
    s3.put_object_tagging(**source, Tagging={"TagSet": [{"Key": "x", "Value": ""}, {"Key": "y", "Value": "1"}]})
    assert s3.get_object(**source)["TagCount"] == 2
    s3.delete_object_tagging(**source)
    assert s3.get_object_tagging(**source)["TagSet"] == []


@pytest.mark.parametrize("kind", ["COMPOSITE", "FULL_OBJECT"])
def test_multipart_upload_joins_uploaded_and_copied_parts(s3, other, bucket, kind):
    first, last, at = os.urandom(5 * MIB), b"345", {"Bucket": bucket, "Key": "big"}
    s3.put_object(Bucket=bucket, Key="source", Body=b"0123456789")
    created = s3.create_multipart_upload(**at, ChecksumAlgorithm="CRC32", ChecksumType=kind, Metadata={"m": "1"})
    upload = at | {"UploadId": created["UploadId"]}
    s3.upload_part(**upload, PartNumber=1, Body=first)
    other.upload_part_copy(**upload, PartNumber=7, CopySource=f"{bucket}/source", CopySourceRange="bytes=3-5")
    pages = s3.get_paginator("list_parts").paginate(**upload, PaginationConfig={"PageSize": 1})
    parts = [{name: part[name] for name in ("PartNumber", "ETag", "ChecksumCRC32")} for part in pages.search("Parts")]
    for code, wrong in [("InvalidPartOrder", parts[::-1]), ("InvalidPart", [parts[0] | {"ETag": '"0"'}])]:
        with refused(code):
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": wrong})
    with refused("BadDigest", "x-amz-checksum-type"):
        other_kind = "FULL_OBJECT" if kind == "COMPOSITE" else "COMPOSITE"
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}, ChecksumType=other_kind)
    digests = b"".join(base64.b64decode(part["ChecksumCRC32"]) for part in parts)
    for client in s3, other:
        done = client.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}, ChecksumType=kind)
        assert done["ChecksumCRC32"] == (crc32(digests) + "-2" if kind == "COMPOSITE" else crc32(first + last))
        assert done["ETag"].endswith('-2"')
    assert read(other, bucket, "big") == first + last
    part = s3.get_object(**at, PartNumber=2)
    assert (part["Body"].read(), part["PartsCount"], part["Metadata"]) == (last, 2, {"m": "1"})


def test_upload_id_is_valid_only_for_its_bucket_and_key_until_it_is_aborted(s3, bucket):
    uploads = [(key, s3.create_multipart_upload(Bucket=bucket, Key=key)["UploadId"]) for key in ("a", "a", "b")]
    pages = s3.get_paginator("list_multipart_uploads").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
    assert [(one["Key"], one["UploadId"]) for one in pages.build_full_result()["Uploads"]] == sorted(uploads)
    upload = {"Bucket": bucket, "Key": "a", "UploadId": uploads[0][1]}
    for wrong in {"Key": "b"}, {"Bucket": create_bucket(s3)}:
        with refused("NoSuchUpload"):
            s3.upload_part(**upload | wrong, PartNumber=1, Body=b"x")
    s3.abort_multipart_upload(**upload)
    with refused("NoSuchUpload"):
        s3.list_parts(**upload)


def test_create_multipart_upload_announces_its_abort_after_seven_days(s3, bucket):
    created = s3.create_multipart_upload(Bucket=bucket, Key="a")
    (listed,) = s3.list_multipart_uploads(Bucket=bucket)["Uploads"]
    assert created["AbortDate"] == listed["Initiated"] + timedelta(days=7)


def test_cors_rules_decide_preflights_and_add_headers_to_replies(s3, bucket):
    rule = {"AllowedOrigins": ["http://localhost:*"], "AllowedMethods": ["GET", "PUT"], "AllowedHeaders": ["X-Amz-*"]}
    rule |= {"ExposeHeaders": ["ETag"], "MaxAgeSeconds": 60}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == [rule]
    origin, url = "http://localhost:3000", s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a"})

    def preflight(origin=origin, method="PUT", headers="x-amz-meta-a"):
        asked = {"Access-Control-Request-Method": method, "Access-Control-Request-Headers": headers}
        reply = requests.options(url, headers=asked | {"Origin": origin}, timeout=20)
        return reply.status_code, reply.headers.get("Access-Control-Allow-Origin")

    assert preflight() == (200, origin)
    assert preflight(origin="http://127.0.0.1:1") == preflight(method="DELETE") == preflight(headers="a") == (403, None)
    missing = requests.get(url, headers={"Origin": origin}, timeout=20)
    assert (missing.status_code, missing.headers["Access-Control-Expose-Headers"]) == (404, "ETag")
    s3.delete_bucket_cors(Bucket=bucket)
    assert preflight() == (403, None)


def test_html_in_a_bucket_cannot_run_in_the_origin_of_the_node(s3, bucket):
    s3.put_object(Bucket=bucket, Key="a.html", Body=b"<script></script>", ContentType="text/html")
    reply = requests.get(s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a.html"}), timeout=20)
    assert reply.status_code == 200 and "sandbox" in reply.headers["Content-Security-Policy"]
    assert reply.headers["X-Content-Type-Options"] == "nosniff"


def test_virtual_hosted_request_has_its_bucket_in_the_host(one_node):
    s3 = connect(one_node)
    bucket, url = create_bucket(s3), f"{one_node.nodes[0].endpoint}/{quote('dir/a b')}"
    for host in f"{bucket}.localhost", f"{bucket}.s3.{one_node.region}.amazonaws.com":
        assert requests.put(url, data=host, headers={"Host": host}, timeout=20).status_code == 200
        assert read(s3, bucket, "dir/a b") == host.encode()


@pytest.mark.parametrize(
    ("operation", "more", "code", "text"),
    [
        ("put_bucket_versioning", {"VersioningConfiguration": {"Status": "Enabled"}}, "NotImplemented", "versioning"),
        ("delete_bucket_lifecycle", {}, "NotImplemented", "lifecycle rules"),
        ("put_bucket_website", {"WebsiteConfiguration": {}}, "NotImplemented", "website"),
        ("put_bucket_acl", {"ACL": "public-read"}, "AccessControlListNotSupported", "ACLs"),
        ("put_object", {"Key": "a", "GrantRead": "id=1"}, "AccessControlListNotSupported", "ACLs"),
        ("put_object", {"Key": "a", "ServerSideEncryption": "aws:kms"}, "NotImplemented", "KMS"),
        ("put_object", {"Key": "a", "SSECustomerAlgorithm": "AES256"}, "NotImplemented", "SSE-C"),
        ("put_object", {"Key": "a", "ObjectLockMode": "GOVERNANCE"}, "NotImplemented", "object lock"),
        ("put_object", {"Key": "a", "StorageClass": "GLACIER"}, "NotImplemented", "storage classes"),
        ("put_object", {"Key": "a", "Metadata": {"a": "x" * 2048}}, "MetadataTooLarge", "2 KiB"),
        ("put_object", {"Key": "a", "ExpectedBucketOwner": "111111111111"}, "AccessDenied", "does not own"),
        ("put_object_legal_hold", {"Key": "a", "LegalHold": {"Status": "ON"}}, "NotImplemented", "object lock"),
        ("delete_object", {"Key": "a", "VersionId": "3"}, "InvalidArgument", "versions"),
    ],
)
def test_unsupported_feature_is_refused_by_name(s3, bucket, operation, more, code, text):
    with refused(code, text):
        getattr(s3, operation)(Bucket=bucket, **more)
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


def test_settings_that_terraform_reads_are_those_of_a_new_bucket_at_aws(s3, bucket):
    for setting, code in [
        ("bucket_policy", "NoSuchBucketPolicy"),
        ("bucket_cors", "NoSuchCORSConfiguration"),
        ("bucket_website", "NoSuchWebsiteConfiguration"),
        ("bucket_lifecycle_configuration", "NoSuchLifecycleConfiguration"),
        ("bucket_replication", "ReplicationConfigurationNotFoundError"),
        ("object_lock_configuration", "ObjectLockConfigurationNotFoundError"),
    ]:
        with refused(code):
            getattr(s3, f"get_{setting}")(Bucket=bucket)
    for setting in "versioning", "accelerate_configuration", "logging":
        assert getattr(s3, f"get_bucket_{setting}")(Bucket=bucket).keys() == {"ResponseMetadata"}
    assert s3.get_bucket_request_payment(Bucket=bucket)["Payer"] == "BucketOwner"
    assert [grant["Permission"] for grant in s3.get_bucket_acl(Bucket=bucket)["Grants"]] == ["FULL_CONTROL"]
    encryption = s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration=encryption)
    assert all(s3.get_public_access_block(Bucket=bucket)["PublicAccessBlockConfiguration"].values())


def test_tags_of_create_bucket_are_changed_through_s3_control(nodes, s3):
    control, name = boto3.client("s3control", **nodes._settings(0, 1, 20, {})), iam.unique("bucket")
    account = s3.list_buckets()["Owner"]["ID"]

    def drop_host_prefix(request, **_):
        request.url = request.url.replace(f"//{account}.", "//")

    control.meta.events.register_first("before-sign", drop_host_prefix)
    s3.create_bucket(Bucket=name, CreateBucketConfiguration={"Tags": [{"Key": "a", "Value": "1"}]})
    resource = {"AccountId": account, "ResourceArn": f"arn:aws:s3:::{name}"}
    control.tag_resource(**resource, Tags=[{"Key": "b", "Value": "2"}, {"Key": "c", "Value": "3"}])
    control.untag_resource(**resource, TagKeys=["c"])
    assert pairs(control.list_tags_for_resource(**resource)["Tags"]) == {"a": "1", "b": "2"}
    assert pairs(s3.get_bucket_tagging(Bucket=name)["TagSet"]) == {"a": "1", "b": "2"}
    tagging = boto3.client("resourcegroupstaggingapi", **nodes._settings(0, 1, 20, {}))
    found = tagging.get_resources(ResourceTypeFilters=["s3:bucket"], TagFilters=[{"Key": "b", "Values": ["2"]}])
    assert [one["ResourceARN"] for one in found["ResourceTagMappingList"]] == [resource["ResourceArn"]]
