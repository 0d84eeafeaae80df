"""`stator backup`, `stator restore` and `stator archive`, with an archive in a folder: docs/operations/backups.md."""

import datetime
import hashlib
import json
import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

import cluster as clusters
from cluster import wait_until
from conftest import create_table, drop_table
from test_backups import BY_G, TYPES, fill, item, items, recover

KEY, OTHER_KEY = "5a" * 32, "c3" * 32


def stator(node, *words, exits=0, **variables):
    """Runs `stator`, checks its exit code, and returns its stdout followed by its stderr."""
    command = [clusters.binary(), *map(str, words), "--data", str(node.data)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, env=os.environ | variables)
    assert done.returncode == exits, done.stdout + done.stderr
    return done.stdout + done.stderr


def back_up(node, table, *more):
    """Creates a backup and returns its ID."""
    return stator(node, "backup", "create", table, *more).split()[0]


def backups(node, table):
    return node.ask("backup", "list", table)["backups"]


def warnings(node):
    return "\n".join(node.ask("status")["warnings"])


def point_in_time():
    """Returns a time that is after all earlier writes and before all later ones."""
    time.sleep(0.01)
    moment = datetime.datetime.now(datetime.UTC)
    time.sleep(0.01)
    return moment


def wait_archived(node, table, *more, **variables):
    """Waits until the archive's files contain every write made so far."""

    def archived_until_ms():
        listed = json.loads(stator(node, "archive", "list", *more, "--table", table, "--json", **variables))
        return [one["until_ms"] for one in listed if one["kind"] == "continuous"]

    written_ms = point_in_time().timestamp() * 1000
    # Creating a backup makes the node write the table's pending changes to the archive immediately.
    stator(node, "backup", "delete", back_up(node, table))
    wait_until(lambda: max(archived_until_ms(), default=0) >= written_ms, description="the changes in the archive")


def started(folder, *more, keys=None):
    folder.mkdir(exist_ok=True)
    cluster = clusters.started_nodes(folder, 1, "--archive-interval", "1s", *map(str, more))
    cluster.nodes[0].variables = {"STATOR_ARCHIVE_KEY": keys} if keys else {}
    return clusters.start(cluster)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """One node with an archive key and the default archive location."""
    cluster = started(tmp_path_factory.mktemp("home"), "--partitions", 3, keys=KEY)
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    """A second cluster, which has the first cluster's archive key as an older key."""
    cluster = started(tmp_path_factory.mktemp("other"), keys=f"{OTHER_KEY},{KEY}")
    yield cluster
    cluster.kill()


@pytest.fixture(scope="module")
def client(cluster):
    return cluster.client()


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


@pytest.fixture
def orders(client, table_name):
    create_table(client, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, table_name, range(30))
    return table_name


def numbered(*numbers):
    return [item(number) for number in range(*numbers)]


def test_backup_can_be_created_listed_restored_and_deleted(client, node, orders):
    backup, output = stator(node, "backup", "create", orders, "--name", "before").split("\n", 1)
    assert "available: 30 items" in output
    fill(client, orders, range(30, 40))
    (listed,) = backups(node, orders)
    assert (listed["id"], listed["name"], listed["status"], listed["items"]) == (backup, "before", "AVAILABLE", 30)
    assert backup in stator(node, "backup", "list") and backup in stator(node, "archive", "list")
    assert f"loses the backups); encrypted with the key {listed['key_id']}" in stator(node, "status")

    assert "choose a new name with --to" in stator(node, "restore", orders, exits=1)
    assert "is not a valid name" in stator(node, "restore", orders, "--to", "a/b", exits=1)
    assert "with point-in-time recovery" in stator(node, "restore", orders, "--to", "new", "--time", "1s", exits=1)
    (arn,) = [one["BackupArn"] for one in client.list_backups(TableName=orders)["BackupSummaries"]]
    assert f"a backup of a different table, {orders}" in stator(node, "restore", "wrong", "--backup", arn, exits=1)
    stator(node, "restore", orders, "--backup", arn, "--to", f"{orders}-back")
    assert items(client, f"{orders}-back") == items(client, f"{orders}-back", IndexName="by-g") == numbered(30)
    assert any(f'"targetTableName":"{orders}-back"' in log.read_text() for log in (node.data / "audit").glob("*.jsonl"))

    stator(node, "backup", "delete", backup)
    assert backups(node, orders) == [] and f"backup {backup} does not exist" in stator(
        node, "backup", "delete", backup, exits=1
    )
    assert "neither" in stator(node, "restore", orders, "--to", "new", exits=1)


def test_restore_works_to_a_point_in_time_and_after_table_deletion(client, node, orders):
    recover(client, orders)
    moment = point_in_time()
    fill(client, orders, range(30, 40))
    stator(node, "restore", orders, "--time", moment.isoformat(), "--to", f"{orders}-then")
    assert items(client, f"{orders}-then") == numbered(30)
    assert f"{orders} can be restored to any time since" in stator(node, "backup", "list")
    for outside in ("1h", (moment + datetime.timedelta(hours=1)).isoformat()):
        assert "until now" in stator(node, "restore", orders, "--time", outside, "--to", "new", exits=1)
    drop_table(client, orders)
    wait_until(lambda: orders not in client.list_tables()["TableNames"])
    stator(node, "restore", orders)
    assert items(client, orders) == numbered(40)


def test_backup_schedule_creates_and_expires_backups_and_warns_when_overdue(cluster, client, node, orders):
    refused = stator(node, "backup", "schedule", orders, "--every", "1m", "--keep", "1d", exits=1)
    assert "every 1m, each kept for 1d, adds up to 1,440 backups, but a schedule may keep at most 1,000" in refused
    stator(node, "backup", "schedule", orders, "--every", "1s", "--keep", "3s")
    assert "every 1s, and each backup is kept for 2s" in stator(node, "backup", "schedule", orders, "--keep", "2s")
    first = wait_until(lambda: backups(node, orders))[0]
    assert first["kind"] == "scheduled"
    wait_until(lambda: first["id"] not in [one["id"] for one in backups(node, orders)], description="the expiry")
    drop_table(client, orders)
    wait_until(
        lambda: f"backup of table {orders} is late: the table no longer exists" in warnings(node),
        description="the warning",
    )
    assert cluster.metric(f'stator_archive_backup_overdue_seconds{{table="{orders}"}}') >= 1
    wait_until(lambda: len(backups(node, orders)) == 1, description="the expiry of all but the last")
    stator(node, "restore", orders, "--to", f"{orders}-last")
    stator(node, "backup", "schedule", orders, "--off")
    assert "is late" not in warnings(node)


def drop_copy(path, part):
    """Rewrites a manifest so that it is valid, but lacks the copied items of one partition."""
    manifest = json.loads(path.read_text().splitlines()[0])
    manifest["parts"][part]["copy"] = []
    line = json.dumps(manifest)
    path.write_text(f"{line}\n{json.dumps({'sha256': hashlib.sha256(line.encode()).hexdigest()})}\n")


def test_restore_of_a_recreated_table_suggests_the_backup_of_the_deleted_table(client, node, orders):
    recover(client, orders)
    drop_table(client, orders)
    wait_until(lambda: orders not in client.list_tables()["TableNames"])
    create_table(client, orders)
    (last,) = backups(node, orders)
    assert f"--backup {last['id']}" in stator(node, "restore", orders, "--to", f"{orders}-new", exits=1)
    recover(client, orders)
    output = stator(node, "restore", orders, "--to", f"{orders}-new")
    assert "is restored with 0 items" in output and f"--backup {last['id']}" in output
    output = stator(node, "restore", orders, "--to", f"{orders}-old", "--backup", last["id"])
    assert "is restored with 30 items" in output and "--backup" not in output

    drop_table(client, orders)
    wait_until(lambda: orders not in client.list_tables()["TableNames"])
    create_table(client, orders)
    (second,) = {one["id"] for one in backups(node, orders)} - {last["id"]}
    assert f"--backup {second}" in stator(node, "restore", orders, "--to", f"{orders}-third", exits=1)


def test_backup_check_reports_missing_items_but_accepts_later_writes(client, node, orders):
    # Add large items, so that scan pages of the table and of its restored copy end at different keys.
    for number in range(100, 112):
        client.put_item(TableName=orders, Item=item(number, large={"B": bytes(150_000)}))
    back_up(node, orders)
    fill(client, orders, [30, 31, 100])
    client.delete_item(TableName=orders, Key={name: item(0)[name] for name in "hr"})
    assert "40 items equal; 3 written and 1 deleted since" in stator(node, "archive", "test-restore", orders)

    (path,) = (node.data / "archive" / "manifests" / orders).glob("*/backup-*.json")
    drop_copy(path, 1)
    assert "not written since the restore point" in stator(node, "archive", "test-restore", orders, exits=1)
    assert f"{orders}.stator-drill" not in client.list_tables()["TableNames"]  # vocabulary: allow


@pytest.fixture(scope="module")
def surviving_archive(cluster, client, tmp_path_factory):
    """A copy of a cluster's archive, as if the cluster were lost.

    Returns the folder, a backup ID and a time. Table `kept` has 30 items in the backup, 40 at that time, and 50 at the
    end.
    """
    (node,), folder = cluster.nodes, tmp_path_factory.mktemp("left")
    create_table(client, "kept", AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, "kept", range(30))
    recover(client, "kept")
    backup = back_up(node, "kept")
    fill(client, "kept", range(30, 40))
    moment = point_in_time()
    wait_archived(node, "kept")
    fill(client, "kept", range(40, 50))
    wait_archived(node, "kept")
    manifests = node.data / "archive" / "manifests" / "kept"
    wait_until(lambda: len(list(manifests.glob("*/backup-*"))) == 1, description="the deletion of manifests")
    for part in ("manifests", "data"):
        shutil.copytree(node.data / "archive" / part / "kept", folder / part / "kept")
    shutil.copy(node.data / "archive" / "stator-archive.json", folder)
    return folder, backup, moment


def test_another_cluster_restores_from_the_archive_files_alone(surviving_archive, other):
    (folder, backup, moment), (node,) = surviving_archive, other.nodes
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    for secret in (b"key-7", clusters.ROOT_SECRET.encode(), KEY.encode(), bytes.fromhex(KEY)):
        assert not any(secret in content for content in before.values())
    listed = json.loads(stator(node, "archive", "list", folder, "--json"))
    assert [(one["kind"], one["id"]) for one in listed] == [("user", backup), ("continuous", None)]
    assert "could not be decrypted without a key" in stator(node, "archive", "verify", folder)
    assert "could not be decrypted without a key" not in stator(
        node, "archive", "verify", folder, STATOR_ARCHIVE_KEY=KEY
    )
    assert "which was not given" in stator(node, "archive", "verify", folder, exits=1, STATOR_ARCHIVE_KEY=OTHER_KEY)
    assert "nothing has been archived" in stator(node, "archive", "verify", folder / "data", exits=1)

    for count, options in {30: ["--backup", backup], 40: ["--time", moment.isoformat()], 50: []}.items():
        stator(node, "archive", "restore", folder, "--table", "kept", "--to", f"kept-{count}", *options)
        assert items(other.client(), f"kept-{count}", IndexName="by-g") == numbered(count)
    # Restored tables keep their three partitions, although this cluster creates new tables with one.
    assert {table["partitions"] for table in node.status()["tables"] if table["name"].startswith("kept-")} == {3}
    for message, options in {
        "no data for table unknown": ["unknown"],
        "no restore point at that time": ["kept", "--time", "1h"],
    }.items():
        assert message in stator(node, "archive", "restore", folder, "--table", *options, exits=1)
    assert "no data for table unknown" in stator(node, "archive", "verify", folder, "--table", "unknown", exits=1)
    assert before == {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_cluster_cannot_use_another_clusters_encrypted_archive(surviving_archive, tmp_path):
    cluster = started(tmp_path, "--archive", surviving_archive[0])
    try:
        (node,), client = cluster.nodes, cluster.client()
        status = stator(node, "status", exits=3)
        assert (
            f"archive: {surviving_archive[0]}; not encrypted" in status
            and "is the archive of another cluster" in status
        )
        assert "which was not given" in stator(
            node, "archive", "restore", surviving_archive[0], "--table", "kept", exits=1
        )
        create_table(client, "kept")
        assert "is the archive of another cluster" in stator(node, "backup", "create", "kept", exits=1)
        assert "is the archive of another cluster" in stator(node, "backup", "schedule", "kept", exits=1)
        with pytest.raises(client.exceptions.ClientError, match="another cluster"):
            recover(client, "kept")
    finally:
        cluster.kill()


def test_backups_work_again_in_an_empty_folder_after_the_archive_is_lost(tmp_path):
    cluster = started(tmp_path, "--archive", tmp_path / "archive")
    try:
        (node,), client = cluster.nodes, cluster.client()
        for table in ("stays", "deleted"):
            create_table(client, table)
            recover(client, table)
        drop_table(client, "deleted")
        wait_until(
            lambda: [one["status"] for one in backups(node, "deleted")] == ["AVAILABLE"], description="its last backup"
        )
        # Remove the archive with an atomic rename, because the node keeps writing its lease file there.
        (tmp_path / "archive").rename(tmp_path / "lost")
        assert "does not exist" in stator(node, "backup", "create", "stays", exits=1)
        (tmp_path / "archive").mkdir()
        assert "is not the archive that this cluster has written to" in warnings(node)
        recover(client, "stays", False)
        stator(node, "backup", "delete", backups(node, "deleted")[0]["id"])
        # A failure of a background task is still reported for some time after its cause is gone.
        wait_until(lambda: "archive" not in warnings(node), 180, "the end of the warning")
        back_up(node, "stays")
        stator(node, "archive", "test-restore", "stays")
    finally:
        cluster.kill()


def test_key_rotation_encrypts_new_backups_with_the_new_key_and_keeps_old_ones_readable(tmp_path):
    cluster = started(tmp_path, keys=KEY)
    try:
        (node,), client = cluster.nodes, cluster.client()
        create_table(client, "orders")
        fill(client, "orders", range(5))
        recover(client, "orders")
        before = back_up(node, "orders")
        node.stop()
        (tmp_path / "keys").write_text(f"{OTHER_KEY}\n{KEY}\n")
        node.arguments += ["--archive-key-file", tmp_path / "keys"]
        key_id = node.start().wait_ready().status()["archive"]["key_id"]
        fill(client, "orders", range(5, 10))
        wait_until(lambda: key_id in stator(node, "archive", "list"), description="a copy under the new key")
        back_up(node, "orders")
        assert [one["key_id"] == key_id for one in backups(node, "orders")] == [False, True]
        assert "5 items equal; 5 written" in stator(node, "archive", "test-restore", "orders", "--backup", before)
        assert "10 items equal" in stator(node, "archive", "test-restore", "orders")
    finally:
        cluster.kill()


def truncate_file(path):
    path.write_bytes(path.read_bytes()[:-9])


def change(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


@pytest.mark.parametrize(
    ("pattern", "damage"),
    [(pattern, damage) for pattern in ("copy-*", "log-*") for damage in (truncate_file, change, Path.unlink)]
    + [("chain.json", truncate_file), ("chain.json", change)],
)
def test_damaged_archive_file_fails_verify_and_restore(surviving_archive, other, tmp_path, table_name, pattern, damage):
    (node,), folder = other.nodes, shutil.copytree(surviving_archive[0], tmp_path / "archive")
    # Skip empty change log files and the last one of each partition, because their loss cannot be detected.
    files = [path for path in sorted(folder.rglob(pattern)) if path.stat().st_size > 100]
    damage(
        next(path for path, following in zip(files, files[1:]) if path.parent == following.parent)
        if pattern == "log-*"
        else files[0]
    )
    assert "parts of the archive cannot be restored" in stator(node, "archive", "verify", folder, exits=1)
    assert "cannot be read" in stator(
        node, "archive", "restore", folder, "--table", "kept", "--to", table_name, exits=1
    )
    wait_until(
        lambda: table_name not in other.client().list_tables()["TableNames"], description="the deletion of the table"
    )
    if pattern == "copy-*":
        assert f"the restore into table {table_name} failed" in warnings(node)


def test_point_in_time_recovery_restarts_when_a_restore_finds_damaged_files(client, node, orders):
    recover(client, orders)
    wait_archived(node, orders)
    change(next((node.data / "archive" / "data" / orders).rglob("copy-*")))
    assert "SHA-256" in stator(node, "restore", orders, "--to", f"{orders}-back", exits=1)
    assert f"point-in-time recovery of table {orders} restarted at" in warnings(node)
    wait_until(lambda: node.ask("backup", "list", orders)["windows"], description="a new window")
    stator(node, "restore", orders, "--to", f"{orders}-again")
    assert items(client, f"{orders}-again") == numbered(30)
