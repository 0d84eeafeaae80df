"""Encryption at rest: the bytes on disk, sources of master keys, switching on, rotation and offline commands."""

import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest

import cluster as clusters
import markers
from cluster import wait_until
from iam import allow, create_user
from key_server import KeyServer
from test_backup_commands import back_up, stator
from test_functions import ROLE, invoke, lambda_client, zipped
from test_triggers import create_table

TABLE = "marker-table-Zq81vLx3"
KEY, VALUE = "marker-key-h7Tw02pXc9Rb", "marker-value-Jd64mQa1Ys5u"
VARIABLE, CODE = "marker-variable-c3Nf88KeWo", "marker-code-Ub29sGi7Ph4z"
FUNCTION = f"import os\n\ndef handle(event, context):\n    return [{CODE!r}, os.environ['SECRET']]\n"
ITEMS = 20
SSE = {"SSESpecification": {"Enabled": True}}


def key_file(path):
    """Writes a new key, and returns its source."""
    path.write_text(os.urandom(32).hex() + "\n")
    path.chmod(0o600)
    return f"file:{path}"


def encrypt(node, source):
    node.variables |= {"STATOR_MASTER_KEY": source, "STATOR_ARCHIVE_KEY": "5a" * 32}


def offline(node, *words, exits=0):
    """Runs a command that reads the data directory itself, with the node's master key."""
    return stator(node, *words, exits=exits, **node.variables)


def run(*words, **variables):
    command = [clusters.binary(), *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, env=os.environ | variables)


def refused_start(node, **variables):
    """Returns the error of a start that must fail without changing a file."""

    def hashes():
        return {file: hashlib.md5(file.read_bytes()).digest() for file in node.data.rglob("*") if file.is_file()}

    before = hashes()
    done = run(*node.arguments, **(node.variables | variables))
    assert done.returncode in (1, 2) and hashes() == before, done.stderr
    return done.stderr


@pytest.fixture
def nodes(tmp_path_factory):
    """Returns a function that makes an unstarted cluster and its folder. The nodes are killed after the test."""
    made = []

    def nodes(count, *more):
        folder = tmp_path_factory.mktemp("enc")
        settings = ["--archive", str(folder / "archive"), "--audit-writes", "*", *more]
        made.append(clusters.started_nodes(folder, count, *settings))
        return made[-1], folder

    yield nodes
    for cluster in made:
        cluster.kill()
        for folder in (folder for node in cluster.nodes for folder in memory_folders(node)):
            shutil.rmtree(folder, ignore_errors=True)


def memory_folders(node):
    name = hashlib.sha256(bytes(node.data.resolve())).hexdigest()[:16]
    return [Path(f"/dev/shm/stator-{kind}-{name}") for kind in ("code", "functions")]


def item(number):
    # The value repeats, so that RocksDB compresses its block.
    return {"pk": {"S": f"{KEY}-{number}"}, "v": {"S": VALUE * 20}}


def write_markers(cluster):
    """Stores a marker of each kind, and returns the markers by name."""
    client = cluster.client()
    create_table(client, TABLE, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}, **SSE)
    for number in range(ITEMS):
        client.put_item(TableName=TABLE, Item=item(number))
    code = zipped(app=FUNCTION)
    lambda_client(cluster).create_function(
        FunctionName="marked",
        Runtime=f"python3.{sys.version_info.minor}",
        Handler="app.handle",
        Role=ROLE,
        Timeout=60,
        Code={"ZipFile": code},
        Environment={"Variables": {"SECRET": VARIABLE}},
    )
    assert invoke(lambda_client(cluster), "marked")[1] == [CODE, VARIABLE]
    texts = {"key": KEY, "value": VALUE, "variable": VARIABLE, "code": CODE, "private key": "BEGIN PRIVATE KEY"}
    texts |= {"root secret": clusters.ROOT_SECRET, "user secret": create_user(cluster).secret_key}
    return {name: text.encode() for name, text in texts.items()} | {"zip": code[40:80]}


def check_items(cluster, node=0, table=TABLE):
    found = cluster.client(node, attempts_max=10).scan(TableName=table, ConsistentRead=True)["Items"]
    assert len(found) == ITEMS and all(item(number) in found for number in range(ITEMS))


def sse_status(cluster):
    table = cluster.client(attempts_max=10).describe_table(TableName=TABLE)["Table"]
    return table.get("SSEDescription", {}).get("Status")


def states(node):
    """Returns each node's encryption as `node` reports it. It is empty for a node that does not respond."""
    return [other["encryption"] or {} for other in (node.status() or {"nodes": []})["nodes"]]


def wait_encrypted(node, count=1):
    def is_done():
        return [state.get("state") for state in states(node)].count("encrypted") == count

    wait_until(is_done, 90, f"{count} encrypted nodes")


@contextmanager
def writing(cluster):
    """Writes items in the background, and afterwards checks that no request failed and no write is lost."""
    client, stop, written, errors = cluster.client(), threading.Event(), [], []
    create_table(client, "load")

    def write():
        try:
            while not stop.wait(0.01):
                client.put_item(TableName="load", Item=item(len(written)))
                written.append(None)
        except Exception as error:  # noqa: BLE001
            errors.append(error)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    pages = client.get_paginator("scan").paginate(TableName="load", Select="COUNT", ConsistentRead=True)
    assert not errors and sum(page["Count"] for page in pages) == len(written)


def test_no_marker_is_in_any_file_of_an_encrypted_cluster_and_one_lost_key_loses_no_data(nodes):
    cluster, folder = nodes(3)
    for number, node in enumerate(cluster.nodes):
        encrypt(node, key_file(folder / f"key-{number}"))
    first, second, third = clusters.start(cluster).nodes
    secrets = write_markers(cluster)
    secrets["master key"] = (folder / "key-0").read_bytes().strip()
    # A restore ingests files.
    backup = back_up(first, TABLE)
    stator(first, "restore", TABLE, "--backup", backup, "--to", "restored")
    check_items(cluster, table="restored")
    wait_until(lambda: sse_status(cluster) == "ENABLED", description="SSEDescription")
    assert re.search(r"Max core file size +0 +0 ", Path(f"/proc/{first.process.pid}/limits").read_text())

    # The third node flushes its rows, and the others leave everything as it is.
    third.stop()
    cluster.kill()
    assert list(third.data.glob("rows/*.sst"))
    directories = [node.data for node in cluster.nodes]
    assert markers.find(secrets | {"table": TABLE.encode()}, *directories) == []
    assert markers.find(secrets, folder / "archive", *(node.log for node in cluster.nodes)) == []

    (folder / "key-2").unlink()
    assert "No such file" in refused_start(third)
    for node in (first.start(), second.start()):
        node.wait_ready()
    check_items(cluster)
    cluster.kill()

    # The archive's key alone restores the table on a cluster with another master key.
    other, other_folder = nodes(1)
    encrypt(other.nodes[0], key_file(other_folder / "key"))
    clusters.start(other)
    stator(other.nodes[0], "archive", "restore", folder / "archive", "--table", TABLE, "--backup", backup)
    check_items(other)


def check_suggested_policy(node, user, copy):
    """Checks that `stator iam suggest` reads an encrypted audit log, and a copy of it that includes the key file."""
    policy = run("iam", "suggest", user, "--data", node.data, **node.variables).stdout
    assert "dynamodb:ListTables" in policy
    assert "--master-key" in stator(node, "iam", "suggest", user, exits=1)
    shutil.copytree(node.data / "audit", copy)
    words = ["iam", "suggest", user, "--folder", copy]
    assert "encryption-keys" in run(*words, **node.variables).stderr
    shutil.copy(node.data / "encryption-keys", copy)
    assert run(*words, **node.variables).stdout == policy
    assert "PutItem" in run("audit", "read", "--folder", copy, **node.variables).stdout


def test_switching_on_rewrites_all_plain_files_and_offline_commands_still_work(nodes):
    cluster, folder = nodes(1)
    (node,) = clusters.start(cluster).nodes
    secrets = write_markers(cluster) | {"table": TABLE.encode()}
    assert sse_status(cluster) is None and states(node)[0]["state"] == "off"
    user = create_user(cluster, allow("dynamodb:*"))
    user.client("dynamodb").list_tables()
    node.stop()
    # The search works: it finds every marker while the node is plain, and it can decompress the rows.
    assert {name for name, _ in markers.find(secrets, node.data)} == secrets.keys()
    assert any(
        (VALUE * 20).encode() in markers.decompressed(file.read_bytes()) for file in node.data.glob("rows/*.sst")
    )

    encrypt(node, key_file(folder / "key"))
    assert "--functions-tmpfs" in refused_start(node, STATOR_FUNCTIONS_TMPFS="/proc")
    wait_encrypted(node.start().wait_ready())
    assert "encryption on all nodes: complete" in stator(node, "status")
    wait_until(lambda: sse_status(cluster) == "ENABLED", description="SSEDescription")
    assert invoke(lambda_client(cluster), "marked")[1] == [CODE, VARIABLE]
    assert markers.find({"code": CODE.encode()}, *memory_folders(node))
    node.kill()
    assert markers.find(secrets, node.data) == []
    assert (node.data / "format").read_text().endswith("format 18\n")

    assert "unbroken chain" in offline(node, "audit", "verify")
    events = [json.loads(line) for line in offline(node, "audit", "read").splitlines()]
    assert [event["eventName"] for event in events].count("PutItem") == ITEMS
    assert "--master-key" in stator(node, "audit", "verify", exits=1)
    check_suggested_policy(node, user.name, folder / "copy")
    assert "--master-key" in run("check", node.data).stderr
    assert run("check", node.data, **node.variables).returncode == 0

    clone, _ = nodes(1)
    clone.nodes[0].variables = node.variables
    done = run("clone", "--from", node.data, "--to", clone.nodes[0].data, **node.variables)
    assert done.returncode == 0, done.stderr
    assert markers.find(secrets, clone.nodes[0].data) == []
    check_items(clusters.start(clone))


def test_plain_backup_in_the_data_directory_counts_as_not_encrypted(nodes):
    cluster, folder = nodes(1)
    (node,) = cluster.nodes
    at = node.arguments.index("--archive")
    del node.arguments[at : at + 2]
    client = clusters.start(cluster).client()
    create_table(client, TABLE, **SSE)
    client.put_item(TableName=TABLE, Item=item(0))
    backup = back_up(node, TABLE)
    snapshots = node.data / "archive" / "metadata" / "snapshots"
    wait_until(lambda: list(snapshots.glob("[0-9]*")), description="a snapshot of the metadata")
    node.stop()
    plain_snapshots = list(snapshots.iterdir())

    def only_the_backup_is_plain():
        files = [file for file in (node.data / "archive" / "data").rglob("*") if file.is_file()]
        files += [file for file in plain_snapshots if file.exists()]
        return [state.get("plain_bytes") for state in states(node)] == [sum(file.stat().st_size for file in files)]

    encrypt(node, key_file(folder / "key"))
    node.start().wait_ready()
    wait_until(only_the_backup_is_plain, 90, "the end of the rewriting")
    wait_until(lambda: sse_status(cluster) == "UPDATING", description="SSEDescription")
    assert states(node)[0]["state"] == "rewriting" and states(node)[0]["plain_bytes"] > 0

    # The files outlive the backup by an hour, and the status must give that reason.
    assert "until they expire or are deleted" in stator(node, "status")
    stator(node, "backup", "delete", backup)
    wait_until(lambda: "did not encrypt and no longer needs" in stator(node, "status"), description="the note")
    assert states(node)[0]["plain_bytes"] > 0 and sse_status(cluster) == "UPDATING"


@pytest.mark.slow
def test_cluster_is_encrypted_node_by_node_and_recovers_from_a_lost_majority(nodes):
    cluster, folder = nodes(3)
    first = clusters.start(cluster).nodes[0]
    secrets = write_markers(cluster)
    for count, node in enumerate(reversed(cluster.nodes), 1):
        wait_until(lambda: (first.status() or {}).get("health") == "healthy", 90, "a healthy cluster")
        node.stop()
        encrypt(node, key_file(folder / f"key-{count}"))
        wait_encrypted(node.start().wait_ready(), count)
        expected = "ENABLED" if count == 3 else "UPDATING"
        wait_until(lambda expected=expected: sse_status(cluster) == expected, description=expected)
        check_items(cluster)
    cluster.kill()
    assert markers.find(secrets, *(node.data for node in cluster.nodes)) == []

    first.start()
    lost = ["recover", "--lost", "2,3", "--data", first.data]
    wait_until(lambda: run(*lost).returncode == 0, 120, "the recovery")
    first.wait_ready(90)
    check_items(cluster)


def test_keys_rotate_under_load_and_only_the_current_master_key_starts_the_node(nodes):
    cluster, folder = nodes(1)
    (node,) = cluster.nodes
    encrypt(node, key_file(folder / "key"))
    # Without a root key in the settings, the node writes one to a file.
    node.wrapper = ["env", "--unset=STATOR_ROOT_ACCESS_KEY", "--unset=STATOR_ROOT_SECRET_KEY"]
    clusters.start(cluster)
    wait_until((node.data / "root-access-key").exists, description="the root key's file")
    printed = offline(node, "encryption", "root-key")
    cluster.access_key, cluster.secret_key = (
        re.search(rf"{name}=['\"]?([^\s'\"]+)", printed)[1] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
    )
    wait_encrypted(node)
    old_key, old_data_key = (folder / "key").read_text(), states(node)[0]["data_key"]

    with writing(cluster):
        (folder / "key").write_text("too short")
        assert "no key was changed" in stator(node, "encryption", "rotate-master-key", exits=1)
        key_file(folder / "key")
        stator(node, "encryption", "rotate-master-key")
        assert states(node)[0]["data_key"] == old_data_key
        stator(node, "encryption", "rotate-data-key")
        wait_encrypted(node)
    assert states(node)[0]["data_key"] != old_data_key
    assert cluster.metric("stator_encryption_rotations_total") == 2
    node.kill()
    old_header = b"\xff" * 6 + b"S1" + bytes.fromhex(old_data_key)[::-1]
    for file in [node.data / "identity", node.data / "tls" / "node.pem", node.data / "root-access-key"]:
        assert file.read_bytes()[:8] == old_header[:8] and not file.read_bytes().startswith(old_header)
    assert markers.find({"root secret": cluster.secret_key.encode()}, node.data, node.log) == []
    assert "unbroken chain" in offline(node, "audit", "verify")

    assert "not the master key" in refused_start(node, STATOR_MASTER_KEY="env:OLD", OLD=old_key)
    assert "must not be in the data directory" in refused_start(node, STATOR_MASTER_KEY=f"file:{node.data}/key")
    archive_key = node.variables.pop("STATOR_ARCHIVE_KEY")
    assert "--master-key needs --archive-key-file" in refused_start(node)
    key_file(node.data / "key")
    assert "must not be in the data directory" in refused_start(node, STATOR_ARCHIVE_KEY_FILE=str(node.data / "key"))
    node.variables["STATOR_ARCHIVE_KEY"] = archive_key
    assert old_key.strip() not in run("start", "--help", STATOR_OLD_MASTER_KEY=f"exec:echo {old_key}").stdout
    assert "outside the data directory" in refused_start(node, STATOR_BUCKETS=str(node.data / "exports"))
    assert old_key.strip() not in refused_start(node, STATOR_MASTER_KEY=old_key.strip())
    source = node.variables.pop("STATOR_MASTER_KEY")
    assert "is encrypted: pass its master key" in refused_start(node)

    node.variables |= {"STATOR_MASTER_KEY": f"exec:echo {'c3' * 32}", "STATOR_OLD_MASTER_KEY": source}
    node.start().wait_ready().stop()
    del node.variables["STATOR_OLD_MASTER_KEY"]
    node.variables |= {"STATOR_MASTER_KEY": "env:NEW", "NEW": "c3" * 32}
    node.start().wait_ready()
    assert cluster.client().list_tables()["TableNames"] == ["load"]


def test_rotation_is_refused_unless_it_changes_exactly_the_named_key(nodes):
    cluster, folder = nodes(1)
    (node,) = cluster.nodes
    encrypt(node, key_file(folder / "key"))
    clusters.start(cluster)

    def refused(command):
        before = (node.data / "encryption-keys").read_bytes()
        error = stator(node, "encryption", command, exits=1)
        assert (node.data / "encryption-keys").read_bytes() == before
        return error

    assert "the key is unchanged" in refused("rotate-master-key")
    key_file(folder / "key")
    assert "run rotate-master-key first" in refused("rotate-data-key")
    stator(node, "encryption", "rotate-master-key")
    assert "repeating a rotation that succeeded" in refused("rotate-master-key")
    node.stop()

    node.variables |= {"STATOR_MASTER_KEY": "env:KEY", "KEY": (folder / "key").read_text().strip()}
    node.start().wait_ready()
    assert "the key is unchanged" in refused("rotate-master-key")
    stator(node, "encryption", "rotate-data-key")


def test_size_metrics_are_negative_until_the_files_are_measured(nodes):
    cluster, folder = nodes(1)
    (node,) = cluster.nodes
    encrypt(node, key_file(folder / "key"))
    clusters.start(cluster)
    wait_encrypted(node)
    names = ["stator_encryption_plain_bytes", "stator_encryption_old_key_bytes"]
    assert [cluster.metric(name) for name in names] == [0, 0]
    node.stop()

    # A file in place of this folder makes every measurement fail.
    (node.data / "buckets").touch()
    node.start().wait_ready()
    assert [cluster.metric(name) for name in names] == [-1, -1]


@pytest.mark.parametrize("scheme", ["vault", "awskms"])
def test_key_server_is_awaited_at_the_start_and_is_not_needed_afterwards(nodes, scheme, request):
    server = KeyServer()
    request.addfinalizer(server.close)
    cluster, _ = nodes(1)
    (node,) = cluster.nodes
    encrypt(node, f"{scheme}:stator")
    node.variables |= server.variables

    server.is_available = False
    node.start()
    wait_until(lambda: server.refused_calls >= 2, description="a second call to the key server")
    assert not node.data.exists() and "waiting for the master key" in node.log.read_text()
    server.is_available = True
    node.wait_ready()

    server.is_available = False
    create_table(cluster.client(), TABLE)
    assert "no key was changed" in stator(node, "encryption", "rotate-data-key", exits=1)
    server.is_available, server.version = True, 2
    stator(node, "encryption", "rotate-master-key")
    server.version_min = 2
    node.stop()

    assert "status 400" in refused_start(node, STATOR_MASTER_KEY=f"{scheme}:other")
    assert "answered with status 4" in refused_start(node, VAULT_TOKEN="wrong", AWS_SECRET_ACCESS_KEY="wrong")
    node.start().wait_ready()
    assert cluster.client().list_tables()["TableNames"] == [TABLE]


def test_encrypted_cluster_refuses_a_joining_node_without_a_master_key(nodes):
    cluster, folder = nodes(2)
    first, second = cluster.nodes
    encrypt(first, key_file(folder / "key"))
    first.start().wait_ready()
    assert second.start().process.wait(60) != 0 and "this cluster is encrypted" in second.log.read_text()
    encrypt(second, key_file(folder / "other-key"))
    second.start().wait_ready()


def test_declared_disk_encryption_is_reported_only_while_it_is_declared(nodes):
    cluster, _ = nodes(1, "--encrypted-disks")
    (node,) = clusters.start(cluster).nodes
    client = cluster.client()
    create_table(client, TABLE, **SSE)
    create_table(client, "default")
    wait_until(lambda: sse_status(cluster) == "ENABLED", description="SSEDescription")
    description = client.describe_table(TableName=TABLE)["Table"]["SSEDescription"]
    assert description["SSEType"] == "KMS" and description["KMSMasterKeyArn"].startswith("arn:aws:kms:us-east-1:")
    assert "SSEDescription" not in client.describe_table(TableName="default")["Table"]
    assert "as declared with --encrypted-disks" in stator(node, "status")

    node.stop()
    node.arguments.remove("--encrypted-disks")
    node.start().wait_ready()
    wait_until(lambda: sse_status(cluster) is None, description="the end of SSEDescription")
