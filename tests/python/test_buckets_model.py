"""S3 has no `api.toml`. These tests compare it with botocore's model, so that no request is silently misread.

After an upgrade of botocore, refuse or implement what is new, or list it here with its reason.
"""

import botocore.session
import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from buckets import connect, create_bucket

MODEL = botocore.session.get_session().get_service_model("s3")

READS = "GetObject HeadObject"
CREATIONS = "PutObject CopyObject CreateMultipartUpload"
COPIES = "CopyObject UploadPartCopy"
KEY_LISTINGS = "ListObjects ListObjectsV2 ListObjectVersions"
LISTINGS = f"{KEY_LISTINGS} ListMultipartUploads"
OBJECT_SETTINGS = "GetObjectAcl PutObjectAcl GetObjectTagging PutObjectTagging DeleteObjectTagging"
ON_UPLOADS = "UploadPart UploadPartCopy CompleteMultipartUpload AbortMultipartUpload ListParts"
SUPPORTED = f"""
    {READS} {CREATIONS} {LISTINGS} {OBJECT_SETTINGS} {ON_UPLOADS} DeleteObject DeleteObjects
    ListBuckets CreateBucket HeadBucket DeleteBucket GetBucketLocation GetBucketPolicyStatus GetBucketAcl PutBucketAcl
    GetBucketPolicy PutBucketPolicy DeleteBucketPolicy GetPublicAccessBlock PutPublicAccessBlock DeletePublicAccessBlock
    GetBucketCors PutBucketCors DeleteBucketCors GetBucketTagging PutBucketTagging DeleteBucketTagging
    GetBucketEncryption PutBucketEncryption DeleteBucketEncryption GetBucketOwnershipControls GetBucketVersioning
    GetBucketAccelerateConfiguration GetBucketLogging GetBucketRequestPayment GetBucketWebsite GetBucketReplication
    GetBucketLifecycle GetBucketLifecycleConfiguration GetObjectLockConfiguration
    GetBucketNotification GetBucketNotificationConfiguration PutBucketNotification PutBucketNotificationConfiguration
""".split()
# SDKs sign these for other services, at other hosts.
OF_OTHER_ENDPOINTS = ["ListDirectoryBuckets", "WriteGetObjectResponse"]

# Headers and query parameters, and the operations that honour them. `*` is every operation.
HONOURED = {
    "x-amz-expected-bucket-owner content-md5 x-amz-sdk-checksum-algorithm": "*",
    "cache-control content-disposition content-encoding content-language content-type expires": CREATIONS,
    "x-amz-meta- x-amz-tagging": CREATIONS,
    "content-length": "PutObject UploadPart",
    "if-match": f"{READS} PutObject CopyObject CompleteMultipartUpload DeleteObject",
    "if-none-match": f"{READS} PutObject CopyObject CompleteMultipartUpload",
    "if-modified-since if-unmodified-since range x-amz-checksum-mode": READS,
    "response-cache-control response-content-disposition response-content-encoding response-expires": READS,
    "response-content-language response-content-type": READS,
    "x-amz-checksum-crc32 x-amz-checksum-crc32c x-amz-checksum-crc64nvme x-amz-checksum-sha1 x-amz-checksum-sha256": (
        "PutObject UploadPart CompleteMultipartUpload"
    ),
    "x-amz-checksum-algorithm": "CopyObject CreateMultipartUpload",
    "x-amz-checksum-type": "CreateMultipartUpload CompleteMultipartUpload",
    "x-amz-mp-object-size": "CompleteMultipartUpload",
    "x-amz-copy-source x-amz-copy-source-if-match x-amz-copy-source-if-none-match": COPIES,
    "x-amz-copy-source-if-modified-since x-amz-copy-source-if-unmodified-since": COPIES,
    "x-amz-source-expected-bucket-owner": COPIES,
    "x-amz-copy-source-range": "UploadPartCopy",
    "x-amz-metadata-directive x-amz-tagging-directive": "CopyObject",
    "x-amz-skip-destination-validation": "PutBucketNotificationConfiguration",
    "prefix delimiter encoding-type": LISTINGS,
    "prefix bucket-region continuation-token max-buckets": "ListBuckets",
    "max-keys": KEY_LISTINGS,
    "marker": "ListObjects",
    "continuation-token start-after fetch-owner": "ListObjectsV2",
    "key-marker version-id-marker": "ListObjectVersions",
    "key-marker upload-id-marker max-uploads": "ListMultipartUploads",
    "max-parts part-number-marker": "ListParts",
    "partnumber": f"{READS} UploadPart UploadPartCopy",
    "uploadid": ON_UPLOADS,
    "versionid": f"{READS} {OBJECT_SETTINGS} DeleteObject",
}
# These change nothing at AWS either, for a bucket without the feature.
WITHOUT_EFFECT = {
    "x-amz-bypass-governance-retention": "no object is locked",
    "x-amz-object-annotation-directive": "no object has annotations",
    "x-amz-optional-object-attributes": "no object is archived, so none has a RestoreStatus",
    "x-amz-request-payer": "no bucket has Requester Pays",
}


@pytest.fixture(scope="module")
def send(one_node):
    """Returns a function that sends an operation with one further header or parameter, and returns the reply's text."""
    bucket, session = create_bucket(connect(one_node)), requests.Session()
    signer = S3SigV4Auth(Credentials(one_node.access_key, one_node.secret_key), "s3", one_node.region)

    def send(operation, location=None, name=None):
        http = MODEL.operation_model(operation).http
        path, _, query = http["requestUri"].format_map({"Bucket": bucket, "Key+": "a"}).partition("?")
        query = [query, "uploadId=1&partNumber=1" * (operation in ON_UPLOADS.split())]
        query += [f"{name}=other"] * (location == "querystring")
        headers = {"x-amz-copy-source": f"{bucket}/b"} if operation in COPIES.split() else {}
        headers |= {name: "other"} if location == "header" else {}
        url = f"{one_node.nodes[0].endpoint}{path}?{'&'.join(filter(None, query))}"
        # The reply to a HEAD has no text, and the node checks its headers like those of a GET.
        request = AWSRequest(http["method"].replace("HEAD", "GET"), url, headers, b"<a/>")
        signer.add_auth(request)
        return session.request(request.method, url, data=request.data, headers=dict(request.headers)).text

    return send


def test_every_other_operation_of_the_model_is_refused(send):
    assert set(SUPPORTED) <= set(MODEL.operation_names)
    others = set(MODEL.operation_names) - {*SUPPORTED, *OF_OTHER_ENDPOINTS}
    assert [name for name in sorted(others) if "Stator does not support" not in send(name)] == []


def test_every_header_and_parameter_of_the_model_is_honoured_or_refused_by_name(send):
    honoured = {(name, one) for names, ones in HONOURED.items() for name in names.split() for one in ones.split()}
    ignored = []
    for operation in SUPPORTED:
        for member in MODEL.operation_model(operation).input_shape.members.values():
            location, name = member.serialization.get("location"), member.serialization.get("name", "").lower()
            if location in (None, "uri") or name in WITHOUT_EFFECT or {(name, "*"), (name, operation)} & honoured:
                continue
            reply = send(operation, location, member.serialization["name"])
            is_named = "<Code>NotImplemented" in reply and name.removeprefix("x-amz-checksum-") in reply
            if not is_named and "<Code>AccessControlListNotSupported" not in reply:
                ignored.append((operation, name))
    assert ignored == []
