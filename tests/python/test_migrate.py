"""`stator migrate` with moto or another cluster as the source. node/migrate tests each fault against fakes."""

import hashlib
import itertools
import json
import os
import random
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import boto3
import pytest

import cluster as clusters
from batches import write_batch
from cluster import REGION, binary, wait_until
from conftest import create_table
from exports import export_files
from host_faults import set_clock
from node_fixtures import on_one_node, on_three_nodes

KEYS = {"aws_access_key_id": "source", "aws_secret_access_key": "secret"}
UNTIL_IDLE = ("--until-idle", "1s")
ALL_TYPES = {
    "digits": {"N": "12345678901234567890123456789012345678"},
    "text": {"S": 'é"\\\n😀'},
    "bytes": {"B": b"\x00\xff"},
    "nested": {"M": {"list": {"L": [{"NULL": True}, {"BOOL": False}, {"SS": ["a"]}, {"NS": ["1.5"]}, {"BS": [b"a"]}]}}},
}


class Source:
    """A DynamoDB endpoint that accepts any credentials."""

    def __init__(self, endpoint, keys=KEYS):
        self.endpoint = endpoint
        self.client = boto3.client("dynamodb", endpoint_url=endpoint, region_name=REGION, **keys)
        self.streams = boto3.client("dynamodbstreams", endpoint_url=endpoint, region_name=REGION, **keys)

    def create(self, table, count, view_type="NEW_IMAGE"):
        stream = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": view_type}} if view_type else {}
        create_table(self.client, table, **stream)
        for numbers in (range(first, min(first + 25, count)) for first in range(0, count, 25)):
            write_batch(self.client, table, [{"PutRequest": {"Item": key(n) | ALL_TYPES}} for n in numbers])

    @contextmanager
    def writing(self, table):
        """Changes and deletes items in the background. Yields a function that waits for more writes."""
        stop, written = threading.Event(), []

        def write():
            rng = random.Random(1)
            for version in itertools.takewhile(lambda _: not stop.wait(0.01), itertools.count()):
                if rng.random() < 0.3:
                    self.client.delete_item(TableName=table, Key=key(rng.randrange(150)))
                else:
                    self.client.put_item(TableName=table, Item=key(rng.randrange(150)) | {"v": {"N": str(version)}})
                written.append(version)

        def wait_for_writes():
            count = len(written) + 30
            wait_until(lambda: len(written) >= count or writer.done(), 60, "more writes")

        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(write)
            try:
                yield wait_for_writes
            finally:
                stop.set()
            writer.result()


class Migration:
    """Runs `stator migrate` for one table, into the last node of a cluster."""

    def __init__(self, source, cluster, table, folder):
        self.source, self.table, self.folder, self.processes = source, table, folder, []
        self.target = cluster.client(node=-1)
        self.command = [binary(), "migrate", table, "--target-endpoint", cluster.nodes[-1].endpoint]
        self.variables = {
            "PATH": os.environ["PATH"],
            "HOME": str(folder),
            "AWS_ENDPOINT_URL": source.endpoint,
            "AWS_REGION": REGION,
            "AWS_ACCESS_KEY_ID": KEYS["aws_access_key_id"],
            "AWS_SECRET_ACCESS_KEY": KEYS["aws_secret_access_key"],
            "STATOR_TARGET_ACCESS_KEY_ID": cluster.access_key,
            "STATOR_TARGET_SECRET_ACCESS_KEY": cluster.secret_key,
        }

    def start(self, *arguments):
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        self.processes.append(subprocess.Popen([*self.command, *arguments], env=self.variables, **pipes))
        return self.processes[-1]

    def run(self, *arguments, status=0):
        return self.finish(self.start(*arguments), status)

    def finish(self, process, status=0):
        output, _ = process.communicate(timeout=120)
        assert process.returncode == status, output
        return output

    def wait_for_checkpoint(self, predicate):
        """Waits until the running migration has saved a checkpoint that satisfies `predicate`, and returns it."""

        def saved():
            assert self.processes[-1].poll() is None, self.processes[-1].stdout.read()
            paths = (self.folder / ".local/state/stator/migrations").glob("*.json")
            return next(filter(predicate, (json.loads(path.read_text()) for path in paths)), None)

        return wait_until(saved, 180, "the checkpoint")

    def kill(self):
        for process in self.processes:
            process.kill()
            process.wait()

    def assert_equal(self):
        expected = items(self.source.client, self.table)
        assert items(self.target, self.table) == expected
        assert f"Both tables have the same {len(expected):,} items" in self.run("--verify")


def key(number):
    return {"h": {"S": f"item-{number}"}, "r": {"N": str(number)}}


def items(client, table):
    pages = client.get_paginator("scan").paginate(TableName=table, ConsistentRead=True)
    return {item["h"]["S"]: item for page in pages for item in page["Items"]}


@pytest.fixture
def moto(s3):
    return Source(s3.endpoint)


@pytest.fixture
def other_node(tmp_path):
    """A `stator dev` node that keeps its data across restarts."""
    cluster = clusters.one_node(tmp_path)
    (node,) = cluster.nodes
    node.arguments = ["dev", "--data", str(tmp_path / "data"), "--listen", f"127.0.0.1:{node.port}"]
    clusters.start(cluster)
    yield node
    cluster.kill()


@pytest.fixture
def migration_from(cluster, client, table_name, tmp_path):
    migrations = []

    def migration_from(source):
        migrations.append(Migration(source, cluster, table_name, tmp_path))
        return migrations[-1]

    yield migration_from
    for migration in migrations:
        migration.kill()
    try:
        client.delete_table(TableName=table_name)
    except (client.exceptions.ResourceNotFoundException, client.exceptions.ResourceInUseException):
        pass


@pytest.mark.parametrize(
    ("cluster", "view_type"), [("three_nodes", "NEW_IMAGE"), ("one_node", "KEYS_ONLY")], indirect=["cluster"]
)
def test_migration_from_moto_under_writes_copies_items_and_indexes(moto, migration_from, table_name, view_type):
    moto.create(table_name, 200, view_type)
    ttl = {"Enabled": True, "AttributeName": "expires"}
    moto.client.update_time_to_live(TableName=table_name, TimeToLiveSpecification=ttl)
    migration = migration_from(moto)
    with moto.writing(table_name) as wait_for_writes:
        process = migration.start()
        migration.wait_for_checkpoint(lambda saved: saved["applied_records"] > 0)
        wait_for_writes()
        process.send_signal(signal.SIGINT)
        output, _ = process.communicate(timeout=60)
        assert process.returncode in (0, 3) and "time to live (attribute expires)" in output, output
        wait_for_writes()
    assert "Resuming" in migration.run(*UNTIL_IDLE)
    migration.assert_equal()
    described = migration.target.describe_table(TableName=table_name)["Table"]
    assert described["LocalSecondaryIndexes"][0]["IndexName"] == "by-l" and "LatestStreamArn" not in described
    ttl = migration.target.describe_time_to_live(TableName=table_name)["TimeToLiveDescription"]
    assert ttl["TimeToLiveStatus"] == "DISABLED"


@pytest.mark.slow
@on_one_node
def test_migration_killed_during_copy_and_during_stream_resumes(other_node, migration_from, table_name):
    source = Source(other_node.endpoint)
    source.create(table_name, 2_000)
    migration = migration_from(source)
    with source.writing(table_name) as wait_for_writes:
        # With this budget the copy takes more than a minute.
        migration.start("--read-capacity", "1", "--segments", "2")
        assert not migration.wait_for_checkpoint(lambda saved: saved["copied_items"] > 0)["is_copied"]
        migration.kill()
        wait_for_writes()
        migration.start()
        migration.wait_for_checkpoint(lambda saved: saved["applied_records"] > 0)
        migration.kill()
        wait_for_writes()
    migration.run(*UNTIL_IDLE)
    migration.assert_equal()


@pytest.mark.slow
@on_one_node
def test_migration_follows_a_cluster_whose_shards_roll_over(other_node, migration_from, table_name):
    source = Source(other_node.endpoint)
    source.create(table_name, 200)
    stream = source.client.describe_table(TableName=table_name)["Table"]["LatestStreamArn"]
    migration = migration_from(source)
    migration.start()
    migration.wait_for_checkpoint(lambda saved: saved["applied_records"] >= 200)

    def has_rolled_over():
        shards = source.streams.describe_stream(StreamArn=stream)["StreamDescription"]["Shards"]
        return any("ParentShardId" in shard for shard in shards)

    def reads_a_child(saved):
        return any(shard["parent"] and shard["after"] for shard in saved["stream"]["shards"].values())

    # Shards roll over after four hours. The restart also breaks the connections and expires the iterators.
    other_node.stop()
    set_clock(other_node, "+5h")
    other_node.start().wait_ready()
    with source.writing(table_name) as wait_for_writes:
        wait_until(has_rolled_over, 120, "the shards to roll over")
        migration.wait_for_checkpoint(reads_a_child)
        migration.kill()
        wait_for_writes()
    migration.run(*UNTIL_IDLE)
    migration.assert_equal()


@on_one_node
def test_migration_from_export_applies_later_changes_without_a_scan(moto, migration_from, table_name, tmp_path):
    moto.create(table_name, 0)
    arn = moto.client.describe_table(TableName=table_name)["Table"]["TableArn"]
    migration = migration_from(moto)

    def export(name, offset):
        files = export_files(
            {"a.json.gz": [key(1), key(2)]}, tableArn=arn, exportTime=(datetime.now(UTC) + offset).isoformat()
        )
        for path, content in files.items():
            (tmp_path / name / path).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name / path).write_bytes(content)
        return "--export", str(tmp_path / name)

    moto.client.put_item(TableName=table_name, Item=key(2))
    moto.client.delete_item(TableName=table_name, Key=key(2))
    moto.client.put_item(TableName=table_name, Item=key(3))
    assert "not yet enabled" in migration.run(*export("early", timedelta(hours=-1)), status=1)
    # The export's time is in the future, because the stream has to be a minute older.
    assert "Copied 2 items" in migration.run(*export("late", timedelta(minutes=2)), *UNTIL_IDLE)
    assert sorted(items(migration.target, table_name)) == ["item-1", "item-3"]


@on_one_node
def test_migration_changes_source_only_if_asked_and_refuses_target_with_items(moto, migration_from, table_name):
    moto.create(table_name, 3, view_type=None)
    migration = migration_from(moto)
    assert "--enable-stream" in migration.run(status=1)
    create_table(migration.target, table_name)
    migration.target.put_item(TableName=table_name, Item=key(9))
    assert "already has items" in migration.run("--enable-stream", status=1)
    assert "LatestStreamArn" not in moto.client.describe_table(TableName=table_name)["Table"]
    migration.target.delete_item(TableName=table_name, Key=key(9))
    migration.run("--enable-stream", *UNTIL_IDLE)
    migration.assert_equal()

    migration.target.delete_item(TableName=table_name, Key=key(0))
    migration.target.put_item(TableName=table_name, Item=key(1))
    migration.target.put_item(TableName=table_name, Item=key(9))
    assert migration.run("--verify", status=3).splitlines()[-4:-1] == [
        'only in the source: {"h":{"S":"item-0"},"r":{"N":"0"}}',
        'different attributes: {"h":{"S":"item-1"},"r":{"N":"1"}}',
        'only in the target: {"h":{"S":"item-9"},"r":{"N":"9"}}',
    ]


@on_one_node
def test_migration_reads_another_account_with_the_role_of_a_profile(moto, migration_from, table_name, tmp_path):
    arn = "arn:aws:iam::111111111111:role/reader"
    sts = boto3.client("sts", endpoint_url=moto.endpoint, region_name=REGION, **KEYS)
    role = sts.assume_role(RoleArn=arn, RoleSessionName="test")["Credentials"]
    source = Source(
        moto.endpoint, {"aws_access_key_id": role["AccessKeyId"], "aws_secret_access_key": role["SecretAccessKey"]}
    )
    source.create(table_name, 3, view_type=None)
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text(f"[profile reader]\nrole_arn = {arn}\ncredential_source = Environment\n")
    migration = migration_from(source)
    migration.variables["AWS_ENDPOINT_URL_STS"] = moto.endpoint
    assert "the source has no table" in migration.run("--copy-only", status=1)
    assert "Copied 3 items" in migration.run("--copy-only", "--source-profile", "reader")


@on_one_node
def test_migration_ignores_proxy_variables(moto, migration_from, table_name):
    moto.create(table_name, 3, view_type=None)
    migration = migration_from(moto)
    migration.variables |= dict.fromkeys(("HTTP_PROXY", "http_proxy", "ALL_PROXY"), "http://127.0.0.1:1")
    assert "Copied 3 items" in migration.run("--copy-only")


@on_one_node
def test_migration_takes_the_source_endpoint_from_its_profile(moto, migration_from, table_name, tmp_path):
    moto.create(table_name, 3, view_type=None)
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text(f"[default]\nendpoint_url = {moto.endpoint}\n[profile other]\nservices = s\n")
    migration = migration_from(moto)
    del migration.variables["AWS_ENDPOINT_URL"]
    assert "pass --source-endpoint" in migration.run("--copy-only", "--source-profile", "other", status=2)
    assert "Copied 3 items" in migration.run("--copy-only")


@on_three_nodes
def test_migration_signs_each_side_with_its_own_profile(cluster, client, table_name, tmp_path):
    create_table(client, table_name)
    client.put_item(TableName=table_name, Item=key(1))
    printed = json.dumps({"Version": 1, "AccessKeyId": cluster.access_key, "SecretAccessKey": cluster.secret_key})
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/config").write_text(
        f"[profile process]\ncredential_process = echo '{printed}'\n[profile login]\nlogin_session = ada\n"
        f"[profile keys]\naws_access_key_id = {cluster.access_key}\naws_secret_access_key = {cluster.secret_key}\n"
    )
    migration = Migration(Source(cluster.nodes[0].endpoint), cluster, table_name, tmp_path)
    migration.variables = {name: value for name, value in migration.variables.items() if "STATOR" not in name}
    copy = ("--copy-only", "--target-table", f"{table_name}-copy")
    assert "renew your AWS credentials" in migration.run(*copy, status=1)
    assert "aws configure export-credentials" in migration.run(*copy, "--source-profile", "login", status=2)
    assert "STATOR_TARGET_ACCESS_KEY_ID" in migration.run(*copy, "--source-profile", "process", status=1)
    profiles = ("--source-profile", "process", "--target-profile", "keys")
    assert "the same table" in migration.run("--verify", *profiles, status=1)
    assert "Copied 1 item." in migration.run(*copy, *profiles)
    for name in (table_name, f"{table_name}-copy"):
        client.delete_table(TableName=name)


@pytest.fixture
def credential_server(moto, table_name):
    """Serves a role's key as IAM Identity Center, a container agent and EC2 do. Only its account has the table."""
    sts = boto3.client("sts", endpoint_url=moto.endpoint, region_name=REGION, **KEYS)
    role = sts.assume_role(RoleArn="arn:aws:iam::111111111111:role/reader", RoleSessionName="test")["Credentials"]
    key_id, secret, token = role["AccessKeyId"], role["SecretAccessKey"], role["SessionToken"]
    Source(moto.endpoint, {"aws_access_key_id": key_id, "aws_secret_access_key": secret}).create(table_name, 3, None)
    sso_key = {"accessKeyId": key_id, "secretAccessKey": secret, "sessionToken": token, "expiration": 4102444800000}
    host_key = {"AccessKeyId": key_id, "SecretAccessKey": secret, "Token": token, "Expiration": "2100-01-01T00:00:00Z"}
    documents = {
        "/token": json.dumps({"accessToken": "valid", "expiresIn": 3600}),
        "/federation/credentials?role_name=reader&account_id=111111111111": json.dumps({"roleCredentials": sso_key}),
        "/container": json.dumps(host_key),
        "/latest/api/token": "token",
        "/latest/meta-data/iam/security-credentials/": "reader",
        "/latest/meta-data/iam/security-credentials/reader": json.dumps(host_key),
    }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            is_refused = "federation" in self.path and self.headers["x-amz-sso_bearer_token"] != "valid"
            self.send_response(401 if is_refused else 200 if self.path in documents else 404)
            self.send_header("x-aws-ec2-metadata-token-ttl-seconds", "21600")
            self.end_headers()
            self.wfile.write(b"{}" if is_refused else documents.get(self.path, "").encode())

        do_POST = do_PUT = do_GET

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@on_one_node
def test_migration_with_an_sso_profile_needs_a_login_and_renews_it(moto, migration_from, credential_server, tmp_path):
    start_url, role = "https://company.invalid/start", "sso_account_id = 111111111111\nsso_role_name = reader\n"
    portal = f"sso_start_url = {start_url}\nsso_region = eu-west-1\n"
    (tmp_path / ".aws/sso/cache").mkdir(parents=True)
    (tmp_path / ".aws/config").write_text(
        f"[profile sso]\nsso_session = company\n{role}[sso-session company]\n{portal}[profile legacy]\n{role}{portal}"
        "[profile chained]\nrole_arn = arn:aws:iam::111111111111:role/other\nsource_profile = sso\n"
    )

    def log_in(session, token, year=2100, **more):
        """Writes the file that `aws sso login` leaves."""
        path = tmp_path / f".aws/sso/cache/{hashlib.sha1(session.encode()).hexdigest()}.json"
        path.write_text(json.dumps({"accessToken": token, "expiresAt": f"{year}-01-01T00:00:00Z"} | more))

    migration = migration_from(moto)
    migration.variables |= dict.fromkeys(("AWS_ENDPOINT_URL_SSO", "AWS_ENDPOINT_URL_SSO_OIDC"), credential_server)
    migration.variables["AWS_ENDPOINT_URL_STS"] = moto.endpoint
    copy = ("--copy-only", "--source-profile", "sso")
    assert "aws sso login --profile" in migration.run(*copy, status=1)
    log_in("company", "revoked-token")
    output = migration.run(*copy, status=1)
    assert "aws sso login" in output and "revoked-token" not in output
    registration = {"clientId": "c", "clientSecret": "s", "registrationExpiresAt": "2100-01-01T00:00:00Z"}
    log_in("company", "expired", 2020, refreshToken="r", **registration)
    assert "must have a Stator access key" in migration.run(*copy, "--target-profile", "sso", status=2)
    assert "Copied 3 items" in migration.run(*copy)
    log_in(start_url, "valid")
    for profile in ("legacy", "chained"):
        assert "the same 3 items" in migration.run("--verify", "--source-profile", profile)


@on_one_node
@pytest.mark.parametrize(
    ("variable", "path"),
    [("AWS_CONTAINER_CREDENTIALS_FULL_URI", "/container"), ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "")],
    ids=("container", "instance"),
)
def test_migration_without_a_key_uses_the_role_of_its_host(moto, migration_from, credential_server, variable, path):
    migration = migration_from(moto)
    del migration.variables["AWS_ACCESS_KEY_ID"], migration.variables["AWS_SECRET_ACCESS_KEY"]
    migration.variables[variable] = credential_server + path
    assert "Copied 3 items" in migration.run("--copy-only")


@on_one_node
def test_migration_refuses_a_target_without_the_local_index(moto, migration_from, table_name):
    moto.create(table_name, 3)
    migration = migration_from(moto)
    described = moto.client.describe_table(TableName=table_name)["Table"]
    keys = [one for one in described["AttributeDefinitions"] if one["AttributeName"] != "l"]
    migration.target.create_table(
        TableName=table_name, KeySchema=described["KeySchema"], AttributeDefinitions=keys, BillingMode="PAY_PER_REQUEST"
    )
    migration.target.get_waiter("table_exists").wait(TableName=table_name, WaiterConfig={"Delay": 1})
    for flag in ("--copy-only", "--verify"):
        assert "index by-l is missing" in migration.run(flag, status=1)


def test_migration_above_the_capacity_quota_succeeds_with_the_flag_that_its_error_names(moto, table_name, tmp_path):
    capacity = {"ReadCapacityUnits": 50_000, "WriteCapacityUnits": 1}
    create_table(moto.client, table_name, BillingMode="PROVISIONED", ProvisionedThroughput=capacity)
    target = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        migration, (node,) = Migration(moto, target, table_name, tmp_path), target.nodes
        output = migration.run("--copy-only", status=1)
        assert "Per table maximum: 40000" in output and "a higher --table-capacity-max" in output
        node.stop()
        node.arguments += ["--table-capacity-max", "50000"]
        node.start().wait_ready()
        assert "Copied 0 items" in migration.run("--copy-only")
        assert migration.target.describe_limits()["TableMaxReadCapacityUnits"] == 50_000
    finally:
        target.kill()
