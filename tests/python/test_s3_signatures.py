"""S3's signatures and streamed bodies: headers, aws-chunked, presigned URLs, POST forms and anonymous requests."""

import base64
import hashlib
import http.client
import json
import os
import socket
import subprocess
import zlib
from urllib.parse import parse_qs, urlsplit

import boto3
import pytest
import requests
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

import cluster as clusters

BUCKET = "signed"
KEY = "a b+c/é//(d)%2F=&?.txt"
both_versions = pytest.mark.parametrize("version", ["s3v4", "s3"])


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    cluster = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("signatures"), 1))
    client(cluster).create_bucket(Bucket=BUCKET)
    yield cluster
    cluster.kill()


def client(server, version="s3v4", service="s3", keys=None, endpoint=None, **s3):
    keys = keys or {"AccessKeyId": server.access_key, "SecretAccessKey": server.secret_key}
    return boto3.client(
        service,
        endpoint_url=endpoint or server.nodes[0].endpoint,
        region_name=server.region,
        aws_access_key_id=keys["AccessKeyId"],
        aws_secret_access_key=keys["SecretAccessKey"],
        aws_session_token=keys.get("SessionToken"),
        config=Config(signature_version=version, s3=s3, retries={"total_max_attempts": 1}),
    )


@pytest.fixture(scope="module")
def s3(server):
    return client(server)


@pytest.fixture(scope="module")
def session(server):
    """Temporary credentials that may use only the keys below `own/`."""
    iam, sts = (client(server, "v4", service) for service in ("iam", "sts"))
    trust = {"Effect": "Allow", "Principal": {"AWS": sts.get_caller_identity()["Arn"]}, "Action": "sts:AssumeRole"}
    role = iam.create_role(RoleName="uploader", AssumeRolePolicyDocument=policy(trust))["Role"]["Arn"]
    allow = {"Effect": "Allow", "Action": "s3:*", "Resource": f"arn:aws:s3:::{BUCKET}/own/*"}
    iam.put_role_policy(RoleName="uploader", PolicyName="own", PolicyDocument=policy(allow))
    return sts.assume_role(RoleArn=role, RoleSessionName="browser")["Credentials"]


def policy(statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


def content(s3, key):
    """Returns the object's bytes, or None if there is no such object."""
    try:
        return s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()
    except s3.exceptions.NoSuchKey:
        return None


def code(response):
    return response.text.partition("<Code>")[2].partition("<")[0] or response.status_code


def presign(s3, operation, key, seconds=600, **more):
    return s3.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": key, **more}, seconds)


def post(form, file=b"file", **changed):
    return requests.post(form["url"], form["fields"] | changed, files={"file": ("a.txt", file)}, allow_redirects=False)


def signed_put(server, key, payload, headers=None):
    """Returns a PUT whose head declares `payload`, and its signer."""
    request = AWSRequest("PUT", f"{server.nodes[0].endpoint}/{BUCKET}/{key}", headers)
    signer = S3SigV4Auth(Credentials(server.access_key, server.secret_key), "s3", server.region)
    signer.payload = lambda _: payload
    signer.add_auth(request)
    return request, signer


def sha256(data):
    return hashlib.sha256(data).hexdigest()


def send_head(url, headers, method="PUT"):
    """Sends only the head of a request, and returns the socket."""
    url = urlsplit(url)
    connection = socket.create_connection((url.hostname, url.port), timeout=60)
    lines = [f"{method} {url.path}?{url.query} HTTP/1.1", f"Host: {url.netloc}", *map(": ".join, headers.items())]
    connection.sendall("\r\n".join([*lines, "", ""]).encode())
    return connection


def test_keys_are_signed_without_normalizing_and_content_encoding_is_not_decoded(s3):
    keys = [KEY, "x/y", "x//y", "x/./y", "z/../x/y"]
    for key in keys:
        s3.put_object(Bucket=BUCKET, Key=key, Body=key.encode(), ContentEncoding="gzip")
    assert [content(s3, key).decode() for key in keys] == keys


def test_put_with_a_wrong_secret_hash_or_unsigned_header_stores_nothing(server, s3):
    wrong = client(server, keys={"AccessKeyId": server.access_key, "SecretAccessKey": "wrong"})
    with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
        wrong.put_object(Bucket=BUCKET, Key="refused", Body=bytes(2 << 20))
    request, _ = signed_put(server, "refused", sha256(b"signed"))
    headers = dict(request.headers)
    assert code(requests.put(request.url, b"forged", headers=headers)) == "XAmzContentSHA256Mismatch"
    assert code(requests.put(request.url, b"", headers=headers)) == "XAmzContentSHA256Mismatch"
    assert code(requests.put(request.url, b"signed", headers=headers | {"x-amz-meta-a": "b"})) == "AccessDenied"
    assert content(s3, "refused") is None


def test_document_with_a_wrong_hash_is_refused_like_an_upload(server):
    request, _ = signed_put(server, "a?tagging", sha256(b"signed"))
    assert code(requests.put(request.url, b"forged", headers=dict(request.headers))) == "XAmzContentSHA256Mismatch"


def test_upload_that_names_an_algorithm_without_a_checksum_gets_one(server):
    request, _ = signed_put(server, "algorithm", sha256(b""), {"x-amz-sdk-checksum-algorithm": "CRC32"})
    assert requests.put(request.url, b"", headers=dict(request.headers)).headers["x-amz-checksum-crc32"] == "AAAAAA=="


def test_signed_chunks_are_stored_only_unchanged_and_complete(server, s3):
    chunks = [os.urandom(200_000), b"tail", b""]
    headers = {"Content-Encoding": "aws-chunked", "x-amz-decoded-content-length": "200004"}
    request, signer = signed_put(server, "chunks", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD", headers)
    signature, frames = request.headers["Authorization"][-64:], []
    for chunk in chunks:
        lines = [request.context["timestamp"], signer.credential_scope(request), signature, sha256(b""), sha256(chunk)]
        signature = signer.signature("\n".join(["AWS4-HMAC-SHA256-PAYLOAD", *lines]), request)
        frames.append(f"{len(chunk):x};chunk-signature={signature}\r\n".encode() + chunk + b"\r\n")

    def send(body):
        return code(requests.put(request.url, body, headers=dict(request.headers)))

    assert send(b"".join(frames).replace(b"tail", b"fail")) == "SignatureDoesNotMatch"
    assert send(b"".join(frames[:2])) == "IncompleteBody"
    assert content(s3, "chunks") is None
    assert send(b"".join(frames)) == 200
    assert content(s3, "chunks") == b"".join(chunks)
    assert "ContentEncoding" not in s3.head_object(Bucket=BUCKET, Key="chunks")


def test_unsigned_chunks_are_stored_only_with_a_matching_trailer(server, s3):
    headers = {"x-amz-decoded-content-length": "4", "x-amz-trailer": "x-amz-checksum-crc32"}
    request, _ = signed_put(server, "trailer", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", headers)
    trailer = b"x-amz-checksum-crc32:" + base64.b64encode(zlib.crc32(b"data").to_bytes(4, "big")) + b"\r\n"

    def send(data, trailer):
        body = iter([b"4\r\n", data, b"\r\n0\r\n", trailer + b"\r\n"])
        return code(requests.put(request.url, body, headers=dict(request.headers)))

    assert (send(b"date", trailer), send(b"data", b"")) == ("BadDigest", "MalformedTrailerError")
    assert content(s3, "trailer") is None
    assert (send(b"data", trailer), content(s3, "trailer")) == (200, b"data")


def test_other_services_refuse_an_unsigned_payload(server):
    headers = {"X-Amz-Target": "DynamoDB_20120810.ListTables", "Content-Type": "application/x-amz-json-1.0"}
    request = AWSRequest("POST", server.nodes[0].endpoint + "/", headers)
    signer = S3SigV4Auth(Credentials(server.access_key, server.secret_key), "dynamodb", server.region)
    signer.payload = lambda _: "UNSIGNED-PAYLOAD"
    signer.add_auth(request)
    assert "InvalidSignatureException" in requests.post(request.url, "{}", headers=dict(request.headers)).text


def test_continue_is_sent_only_for_an_allowed_upload_and_a_cut_upload_stores_nothing(s3):
    url, headers = presign(s3, "put_object", "cut"), {"Expect": "100-continue", "Content-Length": "9"}
    with send_head(url.replace("/cut", "/other"), headers) as refused:
        assert refused.makefile("rb").read().startswith(b"HTTP/1.1 403")
    with send_head(url, headers) as allowed:
        replies = allowed.makefile("rb")
        assert replies.readline().startswith(b"HTTP/1.1 100")
        allowed.sendall(b"half")
        allowed.shutdown(socket.SHUT_WR)
        assert b"IncompleteBody" in replies.read()
    assert content(s3, "cut") is None


@both_versions
def test_presigned_url_allows_only_the_signed_request(server, s3, session, version):
    signer, key = client(server, version, keys=session), f"own/{version}/{KEY}"
    url = presign(signer, "put_object", key, ContentType="text/plain", Metadata={"a": "b"})
    headers = {"Content-Type": "text/plain", "x-amz-meta-a": "b"}
    assert code(requests.put(url, b"data", headers=headers)) == 200
    assert s3.head_object(Bucket=BUCKET, Key=key)["Metadata"] == {"a": "b"}
    for changed_url, changed in [
        (url.replace(".txt", ".html"), {}),
        (url + "&tagging", {}),
        (url + "&x-amz-copy-source=signed/own/a", {}),
        (url, {"x-amz-copy-source": "signed/own/a"}),
        (url, {"Content-Type": "text/html"}),
        (url, {"Host": "other.localhost"}),
    ]:
        assert requests.put(changed_url, b"evil", headers=headers | changed).status_code == 403, (changed_url, changed)
    assert requests.delete(url, headers=headers).status_code == 403
    reply = requests.get(presign(signer, "get_object", key, ResponseContentDisposition='attachment; filename="a&b"'))
    assert (reply.content, reply.headers["Content-Disposition"]) == (b"data", 'attachment; filename="a&b"')
    assert "Request has expired" in requests.get(presign(signer, "get_object", key, 0)).text
    assert code(requests.put(presign(signer, "put_object", "not-own"), b"data")) == "AccessDenied"


@both_versions
def test_presigned_url_works_with_the_bucket_in_the_host(server, s3, version):
    s3.put_object(Bucket=BUCKET, Key="hosted", Body=b"data")
    endpoint = server.nodes[0].endpoint
    signer = client(server, version, endpoint=endpoint.replace("127.0.0.1", "localhost"), addressing_style="virtual")
    url = urlsplit(presign(signer, "get_object", "hosted"))
    assert url.hostname == f"{BUCKET}.localhost"
    assert requests.get(f"{endpoint}{url.path}?{url.query}", headers={"Host": url.netloc}).content == b"data"


@both_versions
def test_form_stores_only_what_its_policy_and_its_signer_allow(server, s3, session, version):
    signer, prefix = client(server, version, keys=session), f"own/form-{version}/"
    fields = {"Content-Type": "image/png", "x-amz-meta-a": "b"}
    sizes = ["content-length-range", 2, 300_000]
    conditions = [["starts-with", "$Content-Type", "image/"], {"x-amz-meta-a": "b"}, sizes]
    form = signer.generate_presigned_post(BUCKET, prefix + "${filename}", fields, conditions)
    other = signer.generate_presigned_post(BUCKET, "not-own")
    for changed in [{"key": "own/other"}, {"Content-Type": "text/html"}, {"x-amz-meta-c": "d"}]:
        assert "Invalid according to Policy" in post(form, **changed).text, changed
    assert code(post(form, policy=other["fields"]["policy"])) == "SignatureDoesNotMatch"
    assert (code(post(form, b"1")), code(post(form, bytes(300_001)))) == ("EntityTooSmall", "EntityTooLarge")
    assert code(post(form, **{"x-ignore-a": "a" * 40_000})) == "MaxPostPreDataLengthExceededError"
    assert code(post(other)) == code(post({"url": form["url"], "fields": {"key": prefix}})) == "AccessDenied"
    assert "Policy expired" in post(signer.generate_presigned_post(BUCKET, prefix, ExpiresIn=-5)).text
    client(server).create_bucket(Bucket=f"other-{version}")
    assert "Policy Condition failed" in post(form | {"url": f"{server.nodes[0].endpoint}/other-{version}"}).text
    whole = requests.Request("POST", form["url"], data=form["fields"], files={"file": ("a.txt", b"file")}).prepare()
    cut = requests.post(form["url"], whole.body[:-30], headers={"Content-Type": whole.headers["Content-Type"]})
    assert (code(cut), content(s3, prefix + "a.txt")) == ("MalformedPOSTRequest", None)

    file = os.urandom(300_000)
    assert code(post(form, file)) == 204
    stored = s3.get_object(Bucket=BUCKET, Key=prefix + "a.txt")
    assert (stored["Body"].read(), stored["ContentType"], stored["Metadata"]) == (file, "image/png", {"a": "b"})


def test_form_sets_tags_and_chooses_its_reply_but_ignores_the_unsigned_headers(s3):
    def form(**fields):
        return s3.generate_presigned_post(BUCKET, "re ply", fields, [{name: value} for name, value in fields.items()])

    tags = "<Tagging><TagSet><Tag><Key>a b</Key><Value>c+d</Value></Tag></TagSet></Tagging>"
    created = post(form(success_action_status="201", tagging=tags))
    assert created.status_code == 201 and "<Key>re ply</Key>" in created.text
    assert s3.get_object_tagging(Bucket=BUCKET, Key="re ply")["TagSet"] == [{"Key": "a b", "Value": "c+d"}]
    redirect = post(form(success_action_redirect="https://app.example/done?a=1#top"))
    location = urlsplit(redirect.headers["Location"])
    expected = {"a": ["1"], "bucket": [BUCKET], "key": ["re ply"], "etag": [redirect.headers["ETag"]]}
    assert (redirect.status_code, parse_qs(location.query), location.fragment) == (303, expected, "top")
    plain = form()
    requests.post(plain["url"] + "?x-amz-meta-a=b", plain["fields"], files={"file": b""}, headers={"x-amz-meta-c": "d"})
    stored = s3.head_object(Bucket=BUCKET, Key="re ply")
    assert (stored["ContentLength"], stored["Metadata"]) == (0, {})


def test_anonymous_requests_are_allowed_only_by_the_bucket_policy(server, s3):
    url, data = f"{server.nodes[0].endpoint}/public", os.urandom(1 << 20)
    s3.create_bucket(Bucket="public")
    assert code(requests.put(f"{url}/open/a", data)) == "AccessDenied"
    s3.delete_public_access_block(Bucket="public")
    allow = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"]}
    s3.put_bucket_policy(Bucket="public", Policy=policy(allow | {"Resource": "arn:aws:s3:::public/open/*"}))
    assert (code(requests.put(f"{url}/open/a", data)), requests.get(f"{url}/open/a").content) == (200, data)
    assert code(post({"url": url, "fields": {"key": "open/b"}})) == 204
    for denied in [requests.put(f"{url}/closed", data), requests.delete(f"{url}/open/a"), requests.get(url)]:
        assert code(denied) == "AccessDenied"


def test_preflight_of_a_presigned_url_follows_the_bucket_rules(s3):
    url = presign(s3, "put_object", "cors")
    s3.put_bucket_cors(
        Bucket=BUCKET,
        CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["https://app.example"], "AllowedMethods": ["PUT"]}]},
    )
    for origin, status in [("https://app.example", 200), ("https://other.example", 403)]:
        reply = requests.options(url, headers={"Origin": origin, "Access-Control-Request-Method": "PUT"})
        assert (reply.status_code, "Access-Control-Allow-Origin" in reply.headers) == (status, status == 200)


def test_presigned_url_does_not_authenticate_its_connection(server, s3):
    s3.put_object(Bucket=BUCKET, Key="shared", Body=b"data")
    url = urlsplit(presign(s3, "get_object", "shared"))
    connections = [http.client.HTTPConnection(url.netloc) for _ in range(20)]
    before = server.metric("stator_gateway_connections")
    for connection in connections:
        connection.request("GET", f"{url.path}?{url.query}")
        assert connection.getresponse().read() == b"data"
    assert server.metric("stator_gateway_connections") < before + len(connections)


def test_without_authentication_urls_still_expire_and_other_sites_are_refused(one_node):
    s3, bucket = client(one_node, "s3"), "signatures-in-dev"
    s3.create_bucket(Bucket=bucket)
    assert code(post(s3.generate_presigned_post(bucket, "a"))) == 204
    url, expired = (s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a"}, age) for age in (600, -5))
    assert (requests.get(url).content, code(requests.get(expired))) == (b"file", "AccessDenied")
    for headers in [{"Origin": "https://other.example"}, {"Sec-Fetch-Site": "cross-site"}, {"Host": "other.example"}]:
        assert not requests.get(url, headers=headers).ok, headers
    assert requests.get(f"{one_node.nodes[0].endpoint}/a", headers={"Host": f"{bucket}.localhost"}).content == b"file"
    s3.delete_object(Bucket=bucket, Key="a")
    s3.delete_bucket(Bucket=bucket)


@pytest.mark.slow
def test_large_object_is_streamed_both_ways_over_http2(s3, tmp_path):
    (tmp_path / "file").write_bytes(data := os.urandom(40 << 20))
    curl = ["curl", "--silent", "--fail", "--http2-prior-knowledge"]
    subprocess.run([*curl, "--upload-file", tmp_path / "file", presign(s3, "put_object", "large")], check=True)
    fetched = subprocess.run([*curl, presign(s3, "get_object", "large")], check=True, capture_output=True)
    assert sha256(fetched.stdout) == sha256(data)


@pytest.mark.slow
def test_unread_download_holds_no_reply_memory_of_tables(server, s3):
    s3.put_object(Bucket=BUCKET, Key="unread", Body=bytes(16 << 20))
    with requests.get(presign(s3, "get_object", "unread"), stream=True) as unread:
        assert unread.raw.read(1) == b"\0"
        assert server.metric("stator_gateway_reply_bytes") == 0


@pytest.mark.slow
def test_stalled_forms_without_a_signature_leave_slots_for_presigned_urls(server, s3):
    s3.put_object(Bucket=BUCKET, Key="despite", Body=b"data")
    headers = {"Content-Type": "multipart/form-data; boundary=b", "Content-Length": "99", "Expect": "100-continue"}
    stalled = []
    while not stalled or stalled[-1].readline().startswith(b"HTTP/1.1 100"):
        stalled.append(send_head(f"{server.nodes[0].endpoint}/missing", headers, "POST").makefile("rb"))
    assert requests.get(presign(s3, "get_object", "despite")).content == b"data"


@pytest.mark.slow
def test_stalled_uploads_of_one_address_leave_slots_for_key_holders_and_time_out(s3):
    url, headers = presign(s3, "put_object", "stalled"), {"Expect": "100-continue", "Content-Length": "9"}
    stalled = []
    while len(stalled) <= 64:
        stalled.append(send_head(url, headers).makefile("rb"))
        if not (status := stalled[-1].readline()).startswith(b"HTTP/1.1 100"):
            break
    assert status.startswith(b"HTTP/1.1 503")
    s3.put_object(Bucket=BUCKET, Key="meanwhile", Body=b"data")
    assert content(s3, "meanwhile") == b"data"
    assert b"RequestTimeout" in stalled[0].read()
