"""The data directories, backups and exports of releases stay readable, and pre-release data directories are refused.

The samples come from tests/data/make.py, and are never replaced or removed. See docs/design/formats.md.
"""

import base64
import datetime
import functools
import hashlib
import json
import subprocess
from pathlib import Path

import boto3
import botocore.auth
import pytest
from botocore.response import StreamingBody

import cluster as clusters
from cluster import wait_until
from host_faults import set_clock
from test_backup_commands import KEY, started, stator
from test_backups import item, items

SAMPLES = Path(__file__).parent.parent / "data"
RELEASES = ["0.1.0"]
PRE_RELEASE = "c873d03e"
BUILDS = [PRE_RELEASE, *(pytest.param(release, marks=pytest.mark.slow) for release in RELEASES)]
FOUND = "found.json"
MASTER_KEY = {"STATOR_MASTER_KEY": "env:MASTER_KEY", "MASTER_KEY": "7e" * 32, "STATOR_ARCHIVE_KEY": KEY}
# The exit status after which systemd does not start a node again.
REFUSED = 78


def plain(value):
    """Returns the value after a round trip through JSON, which turns bytes and times into strings."""

    def text(other):
        return base64.b64encode(other).decode() if isinstance(other, bytes) else str(other)

    return json.loads(json.dumps(value, default=text))


def only_expected_fields(actual, expected):
    """Returns `actual` without the fields that `expected` lacks, because a later release may add fields."""
    match actual, expected:
        case dict(), dict():
            return {name: only_expected_fields(actual[name], part) for name, part in expected.items() if name in actual}
        case list(), list() if len(actual) == len(expected):
            return [only_expected_fields(*parts) for parts in zip(actual, expected)]
    return actual


def unpack(sample, folder):
    """Extracts the sample and returns the results that clients saw when it was created."""
    # Debian 12's Python 3.11.2 has no extraction filters, which would drop the files' owners.
    folder.mkdir(exist_ok=True)
    subprocess.run(["tar", "--no-same-owner", "-xf", SAMPLES / f"{sample}.tar.xz", "-C", folder], check=True)
    return json.loads((folder / FOUND).read_text())


@functools.cache
def connect(cluster, service):
    return boto3.client(service, **cluster._settings(0, 3, 60, {}))


def answer(cluster, service, operation, arguments):
    """Calls an operation. A streamed member of the response is replaced by its SHA-256."""
    response = getattr(connect(cluster, service), operation)(**arguments)
    streamed = {name: part for name, part in response.items() if isinstance(part, StreamingBody)}
    return response | {name: hashlib.sha256(part.read()).hexdigest() for name, part in streamed.items()}


def check_answers(cluster, answers):
    for *request, expected in answers:
        assert only_expected_fields(plain(answer(cluster, *request)), expected) == expected, request


def contents(client, table):
    """Returns the table's items under "items", and those of each index under its name."""
    described = client.describe_table(TableName=table)["Table"]
    found = {"items": items(client, table)}
    for index in described.get("LocalSecondaryIndexes", []) + described.get("GlobalSecondaryIndexes", []):
        found[index["IndexName"]] = items(client, table, IndexName=index["IndexName"])
    for index in described.get("VectorIndexes", []):
        search = {"IndexName": index["IndexName"], "SearchVector": [{"N": "0"}] * index["Dimensions"], "TopK": 100}
        found[index["IndexName"]] = client.search_vectors(TableName=table, **search)["SearchResults"]
    return plain(found)


def all_contents(client):
    return {table: contents(client, table) for table in client.list_tables()["TableNames"]}


def stream_records(cluster, service, stream):
    """Returns the records of a stream with one shard. `stream` has the arguments that name it."""
    (shard,) = answer(cluster, service, "describe_stream", stream)["StreamDescription"]["Shards"]
    start = stream | {"ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
    iterator = answer(cluster, service, "get_shard_iterator", start)["ShardIterator"]
    return answer(cluster, service, "get_records", {"ShardIterator": iterator})["Records"]


def node_on(data, is_encrypted):
    """Returns an unstarted cluster: `stator start` on an encrypted data directory, and `stator dev` on a plain one."""
    if not is_encrypted:
        return dev_node(data, {})
    cluster = clusters.started_nodes(data.parent, 1)
    (node,) = cluster.nodes
    node.arguments[node.arguments.index("--data") + 1] = str(data)
    node.data, node.variables = data, dict(MASTER_KEY)
    return cluster


@pytest.fixture
def start_sample(tmp_path, monkeypatch):
    """A function that starts a node on a sample's data directory, and returns the cluster and the expected results.

    The clocks of the node and its clients show the time of the sample plus `days`, so today's date does not matter.
    """
    cluster = None

    def start(release, directory, days):
        nonlocal cluster
        found = unpack(release, tmp_path)[directory]
        now = datetime.datetime.fromisoformat(found["ended"]) + datetime.timedelta(days=days, minutes=1)
        monkeypatch.setattr(botocore.auth, "get_current_datetime", lambda: now)
        cluster = node_on(tmp_path / directory, directory == "encrypted-data")
        cluster.nodes[0].variables["TZ"] = "UTC"
        set_clock(cluster.nodes[0], f"@{now:%Y-%m-%d %H:%M:%S}")
        return clusters.start(cluster), found

    yield start
    if cluster:
        cluster.kill()


def check_lasting_data(cluster, found):
    client = cluster.client(**found["credentials"])
    assert all_contents(client) == found["tables"]
    check_answers(cluster, found["answers"])
    client.put_item(TableName="everything", Item=item(1_000))
    wait_until(lambda: item(1_000) in items(client, "everything", IndexName="by-g"), description="the global index")


@pytest.mark.parametrize("directory", [pytest.param("plain-data", marks=pytest.mark.slow), "encrypted-data"])
@pytest.mark.parametrize("release", RELEASES)
def test_node_on_the_data_directory_of_a_release_returns_what_clients_saw_and_continues_their_work(
    start_sample, release, directory
):
    cluster, found = start_sample(release, directory, days=0)
    for service, stream, expected in found["streams"]:
        assert only_expected_fields(plain(stream_records(cluster, service, stream)), expected) == expected, service
    check_answers(cluster, found["expiring"])
    check_lasting_data(cluster, found)
    execution = lambda: answer(cluster, "stepfunctions", "describe_execution", found["execution"])
    wait_until(lambda: execution()["status"] != "RUNNING", description="the end of the execution")
    assert execution()["output"] == found["output"]


@pytest.mark.slow
@pytest.mark.parametrize("directory", ["plain-data", "encrypted-data"])
@pytest.mark.parametrize("release", RELEASES)
def test_data_directory_of_a_release_has_its_data_and_backups_after_30_years(start_sample, release, directory):
    cluster, found = start_sample(release, directory, days=30 * 365)
    check_lasting_data(cluster, found)
    (node,) = cluster.nodes
    stator(node, "restore", "bare", "--backup", found["backup"], "--to", "restored")
    assert contents(cluster.client(), "restored") == found["tables"]["bare"]
    node.stop()
    key = MASTER_KEY if directory == "encrypted-data" else {}
    stator(node, "audit", "verify", **key)
    subprocess.run([node.binary, "check", node.data], check=True, timeout=120, env=key)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = started(tmp_path_factory.mktemp("formats"), keys=KEY)
    yield cluster
    cluster.kill()


def test_first_archive_version_restores_the_same_items(cluster, tmp_path):
    (node,), client = cluster.nodes, cluster.client()
    for number, found in enumerate(unpack("archive-1", tmp_path)):
        archive, name = tmp_path / found["archive"], f"archive-1-{number}"
        stator(node, "archive", "verify", archive, STATOR_ARCHIVE_KEY=KEY)
        stator(node, "archive", "restore", archive, "--table", "orders", "--to", name, *found["wanted"])
        assert plain(items(client, name)) == found["items"]
        for index, count in found["indexes"].items():
            assert len(items(client, name, IndexName=index)) == count


@pytest.mark.parametrize("archive", ["plain", "encrypted"])
@pytest.mark.parametrize("build", BUILDS)
def test_backups_and_points_in_time_of_an_earlier_build_restore_the_same_tables(cluster, tmp_path, build, archive):
    (node,), client = cluster.nodes, cluster.client()
    restores = unpack(build, tmp_path)[archive]["restores"]
    stator(node, "archive", "verify", tmp_path / archive, STATOR_ARCHIVE_KEY=KEY)
    for number, found in enumerate(restores):
        name = f"{build}-{archive}-{number}"
        stator(node, "archive", "restore", tmp_path / archive, "--to", name, *found["arguments"])
        assert contents(client, name) == found["contents"], found["arguments"]
        described = client.describe_table(TableName=name)["Table"]
        assert only_expected_fields(described, found["schema"]) == found["schema"], found["arguments"]


@pytest.mark.parametrize("archive", ["plain", "encrypted"])
@pytest.mark.parametrize("build", BUILDS)
def test_cluster_backup_of_an_earlier_build_restores_the_same_tables_and_settings(tmp_path, build, archive):
    found = unpack(build, tmp_path)[archive]
    cluster = started(tmp_path / "new", "--object-store", tmp_path / f"{archive}-objects", keys=KEY)
    try:
        stator(cluster.nodes[0], "archive", "restore-cluster", tmp_path / archive)
        client = cluster.client(**found["credentials"])
        assert all_contents(client) == found["tables"]
        time_to_live = lambda: client.describe_time_to_live(TableName="everything")["TimeToLiveDescription"]
        wait_until(lambda: time_to_live()["TimeToLiveStatus"] == "ENABLED", description="time to live")
        check_answers(cluster, found["answers"])
    finally:
        cluster.kill()


@pytest.mark.parametrize("encoding", ["json", "ion"])
@pytest.mark.parametrize("build", BUILDS)
def test_full_exports_of_an_earlier_build_import_exactly_and_incremental_ones_are_refused(
    cluster, tmp_path, build, encoding
):
    (node,), tables = cluster.nodes, unpack(build, tmp_path)["plain"]["tables"]
    key = {"AWS_ACCESS_KEY_ID": cluster.access_key, "AWS_SECRET_ACCESS_KEY": cluster.secret_key}
    for table in ("bare", "everything"):
        name, exports = f"{build}-{table}-{encoding}", tmp_path / "exports" / table / encoding
        stator(node, "import", exports / "full", "--table", name, "--key", "h", **key)
        assert "incremental export" in stator(node, "import", exports / "incremental", "--table", name, exits=2, **key)
        assert plain(items(cluster.client(), name)) == tables[table]["items"]


def files(folder):
    """Returns the mode, modification time and bytes of the folder and everything in it."""
    paths = [folder, *folder.rglob("*")]
    return {one: (one.stat().st_mode, one.stat().st_mtime_ns, one.is_file() and one.read_bytes()) for one in paths}


@pytest.mark.parametrize("variables", [{}, MASTER_KEY], ids=["no-key", "master-key"])
@pytest.mark.parametrize("directory", ["plain-data", "encrypted-data"])
def test_every_command_refuses_a_pre_release_directory_and_leaves_it_unchanged(tmp_path, directory, variables):
    unpack(PRE_RELEASE, tmp_path)
    data, before = tmp_path / directory, files(tmp_path)
    for command in [
        "start --data",
        "dev --data",
        "accelerator --join 127.0.0.1:1 --data",
        "check",
        "clone --to clone --from",
        "recover --data",
        "audit verify --data",
        "encryption root-key --data",
        "backup create bare --data",
    ]:
        words = [Path(clusters.binary()).absolute(), *command.split(), data]
        done = subprocess.run(words, capture_output=True, text=True, timeout=60, env=variables, cwd=tmp_path)
        assert "pre-release build" in done.stderr and "backup and restore" in done.stderr, (command, done.stderr)
        assert done.returncode in ([REFUSED] if command == "start --data" else [REFUSED, 1]), command
        assert files(tmp_path) == before, command


@pytest.mark.parametrize("directory", ["plain-data", "encrypted-data"])
def test_restore_that_the_refusal_advises_moves_a_table_out_of_a_pre_release_dev_directory(tmp_path, directory):
    expected, before = unpack(PRE_RELEASE, tmp_path)[directory], files(tmp_path / directory)
    key = {"STATOR_ARCHIVE_KEY": KEY} if directory == "encrypted-data" else {}
    cluster = clusters.start(dev_node(tmp_path / "new", key))
    try:
        stator(cluster.nodes[0], "archive", "restore", tmp_path / directory / "archive", "--table", "bare")
        assert contents(cluster.client(), "bare") == expected
    finally:
        cluster.kill()
    assert files(tmp_path / directory) == before


def dev_node(data, variables):
    """Returns an unstarted `stator dev` on the data directory."""
    (port,) = clusters.free_ports(1)
    arguments = ["dev", "--data", str(data), "--listen", f"127.0.0.1:{port}"]
    node = clusters.Node(arguments, port, data.with_suffix(".log"), data)
    node.variables = variables
    return clusters.Cluster([node], "anything", "goes")
