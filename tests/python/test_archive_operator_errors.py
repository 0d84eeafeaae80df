"""Operator errors and damage to an archive: rolled-back data, a cloned cluster, a missing key, corrupt files."""

import contextlib
import shutil
import subprocess

import pytest

import cluster as clusters
from cluster import wait_until
from conftest import create_table, drop_table
from test_backup_commands import (
    KEY,
    point_in_time,
    back_up,
    backups,
    change,
    truncate_file,
    numbered,
    started,
    stator,
    wait_archived,
    warnings,
)
from test_backups import fill, items, recover

FORKED = "changes that this cluster has not made"
LEASED = "another cluster with the same identity holds the lease"


@pytest.fixture
def start(tmp_path):
    """Returns a function that starts a one-node cluster. All these clusters share one archive."""
    with contextlib.ExitStack() as stack:

        def start(name="home", **more):
            cluster = started(tmp_path / name, "--archive", tmp_path / "archive", "--partitions", 3, **more)
            stack.callback(cluster.kill)
            return cluster.nodes[0], cluster.client(attempts_max=10)

        yield start


def write_and_archive(node, client, folder, numbers):
    fill(client, "orders", numbers)
    wait_archived(node, "orders", folder / "archive")


def create_archived_table(node, client, folder):
    create_table(client, "orders")
    recover(client, "orders")
    write_and_archive(node, client, folder, range(5))


def is_backed_up(node):
    command = [clusters.binary(), "backup", "create", "orders", "--data", node.data]
    return subprocess.run(command, capture_output=True, timeout=120).returncode == 0


def check_restores(node, client, expected):
    back_up(node, "orders")
    for number, options in enumerate((["--backup", backups(node, "orders")[-1]["id"]], [])):
        wait_until(lambda: node.ask("backup", "list", "orders")["windows"], description="a window")
        stator(node, "restore", "orders", "--to", f"back-{number}", *options)
        assert items(client, f"back-{number}") == expected


@pytest.mark.slow
@pytest.mark.parametrize("written", [0, 1, 8], ids=["no_writes", "fewer_writes", "more_writes"])
def test_restore_after_a_cluster_rollback_excludes_the_discarded_writes(start, tmp_path, written):
    node, client = start(keys=KEY)
    create_archived_table(node, client, tmp_path)
    node.stop()
    shutil.copytree(node.data, tmp_path / "copy")
    write_and_archive(node.start().wait_ready(), client, tmp_path, range(100, 104))
    node.stop()
    shutil.rmtree(node.data)
    (tmp_path / "copy").rename(node.data)
    node.start().wait_ready()
    fill(client, "orders", range(5, 5 + written))
    wait_until(lambda: FORKED in warnings(node), description="the warning")
    check_restores(node, client, numbered(5 + written))
    restore = ["archive", "restore", tmp_path / "archive", "--table", "orders", "--to", "chosen"]
    original, *_, own = sorted(path.name for path in tmp_path.glob("archive/manifests/orders/*"))
    for output in (stator(node, *restore, exits=1), stator(node, "archive", "list", tmp_path / "archive")):
        assert "more than one history" in output and f"--chain {original}" in output and f"--chain {own}" in output
    stator(node, *restore, "--chain", original)
    assert items(client, "chosen") == numbered(5) + numbered(100, 104)
    assert not list(tmp_path.glob("archive/data/orders/*/forked-*"))


def test_cloned_cluster_does_not_modify_the_archive_until_the_original_stops(start, tmp_path):
    node, client = start()
    create_archived_table(node, client, tmp_path)
    backup = back_up(node, "orders")
    node.stop()
    shutil.copytree(node.data, tmp_path / "clone" / node.data.name)
    back_up(node.start().wait_ready(), "orders")
    clone, clone_client = start("clone")
    fill(clone_client, "orders", range(100, 103))
    stator(clone, "backup", "delete", backup)
    wait_until(lambda: LEASED in warnings(clone), description="the warning")
    assert LEASED in stator(clone, "backup", "create", "orders", exits=1) and LEASED in clone.log.read_text()
    assert LEASED in stator(clone, "export", "orders", "--to", tmp_path / "exported", exits=1)

    fill(client, "orders", range(5, 8))
    check_restores(node, client, numbered(8))
    stator(node, "restore", "orders", "--backup", backup, "--to", "first")
    assert warnings(node) == ""

    # From the archive's point of view, the clone is now a cluster that was rolled back to older data.
    node.kill()
    wait_until(lambda: FORKED in warnings(clone), 400, "the takeover")


@pytest.mark.slow
def test_starting_an_older_copy_of_the_cluster_leaves_later_writes_restorable(start, tmp_path):
    archive = tmp_path / "archive"
    node, client = start()
    create_archived_table(node, client, tmp_path)
    node.stop()
    shutil.copytree(node.data, tmp_path / "older" / node.data.name)
    # Write one item, so that only one of the three partitions diverges. The others archive no changes.
    write_and_archive(node.start().wait_ready(), client, tmp_path, range(5, 6))
    moment = point_in_time().isoformat()
    backup = back_up(node, "orders")
    node.stop()
    (chain,) = (archive / "data" / "orders").iterdir()

    def files():
        return {path: path.read_bytes() for path in archive.glob(f"*/orders/{chain.name}/**/*") if path.is_file()}

    before = files()
    older, older_client = start("older")
    fill(older_client, "orders", range(100, 120))
    wait_until(lambda: FORKED in warnings(older), description="the warning")
    check_restores(older, older_client, numbered(5) + numbered(100, 120))
    for name, options in {"by-time": ["--time", moment], "by-backup": ["--backup", backup]}.items():
        stator(older, "archive", "restore", archive, "--table", "orders", "--to", name, *options)
        assert items(older_client, name) == numbered(6)
    older.stop()
    assert files() == before

    write_and_archive(node.start().wait_ready(), client, tmp_path, range(6, 9))
    stator(node, "restore", "orders", "--time", moment, "--to", "then")
    assert items(client, "then") == numbered(6)
    check_restores(node, client, numbered(9))
    assert FORKED not in warnings(node)


def test_point_in_time_recovery_restarts_if_its_files_were_deleted_during_downtime(start, tmp_path):
    node, client = start()
    create_archived_table(node, client, tmp_path)
    node.stop()
    for folder in ("data", "manifests"):
        shutil.rmtree(tmp_path / "archive" / folder / "orders")
    node.start().wait_ready()
    wait_until(lambda: "not in the archive any more" in warnings(node), description="the warning")
    check_restores(node, client, numbered(5))


def test_archive_rollback_restarts_point_in_time_recovery_and_reports_the_lost_backup(start, tmp_path):
    archive = tmp_path / "archive"
    node, client = start()
    create_archived_table(node, client, tmp_path)
    lease, before = (archive / "stator-lease.json").read_bytes(), set(archive.rglob("*"))
    fill(client, "orders", range(5, 9))
    backup = back_up(node, "orders")
    for path in {*archive.rglob("log-*"), *archive.rglob("backup-*")} - before:
        path.unlink(missing_ok=True)

    def is_detected():
        # Restore the old lease file on every poll, because a lease renewal in progress may overwrite it.
        (tmp_path / "lease").write_bytes(lease)
        (tmp_path / "lease").replace(archive / "stator-lease.json")
        return f"has lost backup {backup}" in warnings(node)

    wait_until(is_detected, description="the warning about the backup")
    wait_until(lambda: "restarted at" in warnings(node), description="the warning about recovery")
    stator(node, "backup", "delete", backup)
    assert "has lost backup" not in warnings(node)
    check_restores(node, client, numbered(9))


@pytest.mark.parametrize(("pattern", "damage"), [("log-*", truncate_file), ("copy-*", change)])
def test_damaged_archive_file_fails_a_manual_backup_but_not_the_backup_on_table_deletion(
    start, tmp_path, pattern, damage
):
    node, client = start()
    for table in ("orders", "deleted"):
        create_table(client, table)
        fill(client, table, range(3))
        recover(client, table)
        back_up(node, table)
        fill(client, table, range(3, 9))
        wait_archived(node, table, tmp_path / "archive")
        damage(max((tmp_path / "archive" / "data" / table).rglob(pattern), key=lambda path: path.stat().st_size))
    assert "the backup failed" in stator(node, "backup", "create", "orders", exits=1)
    drop_table(client, "deleted")
    wait_until(lambda: "deleted" not in client.list_tables()["TableNames"], description="the end of the deletion")
    stator(node, "restore", "deleted")
    assert items(client, "deleted") == numbered(9)


def test_node_without_the_archive_key_refuses_to_write_unencrypted_backups(start, tmp_path):
    node, client = start(keys=KEY)
    create_table(client, "orders")
    fill(client, "orders", range(5))
    backup = back_up(node, "orders")
    node.stop()
    node.variables = {}
    assert "which was not given" in warnings(node.start().wait_ready())
    assert "which was not given" in stator(node, "backup", "create", "orders", exits=1)
    with pytest.raises(client.exceptions.ClientError, match="which was not given"):
        recover(client, "orders")
    # If the key is lost, deleting the encrypted backups allows new backups again.
    stator(node, "backup", "delete", backup)
    wait_until(lambda: is_backed_up(node), description="a backup")


def test_status_reports_an_unusable_archive_before_the_first_backup(s3_proxy, tmp_path):
    cluster = clusters.start(
        s3_proxy.serve(clusters.started_nodes(tmp_path, 1, "--archive", "s3://no-such-bucket/stator"))
    )
    try:
        assert "the archive fails on node 1" in warnings(cluster.nodes[0])
    finally:
        cluster.kill()


def test_cli_requires_data_flag_if_aws_endpoint_url_names_another_node(start, tmp_path):
    node, _ = start()
    (tmp_path / "stator").symlink_to(node.data)
    for endpoint, exits in {node.endpoint: 0, "https://db.example:8000": 2}.items():
        variables = {"XDG_DATA_HOME": tmp_path, "AWS_ENDPOINT_URL": endpoint}
        done = subprocess.run(
            [clusters.binary(), "backup", "list"], capture_output=True, text=True, timeout=60, env=variables
        )
        assert (done.returncode, "--data" in done.stderr) == (exits, exits != 0), done.stderr
