"""Faults of an S3 archive, on one node and on three.

Backups and restores resume when the fault ends, and a backup is AVAILABLE only if it can be restored.
"""

import re
import subprocess

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from conftest import create_table
from node_fixtures import cluster_sizes
from s3 import CREDENTIALS, Proxy
from test_backup_commands import back_up, backups, numbered, stator, wait_archived, warnings
from test_backups import BY_G, TYPES, fill, items, recover

# Marks tests whose result does not depend on which node does the work.
ON_ONE_NODE = pytest.mark.parametrize("cluster", [1], ids=["one_node"], indirect=True, scope="module")


@pytest.fixture(scope="module", params=cluster_sizes())
def cluster(request, s3, tmp_path_factory):
    proxy, bucket = Proxy(s3), s3.bucket()
    settings = ["--archive", f"s3://{bucket}/an archive", "--archive-interval", "1s", "--partitions", "3"]
    cluster = clusters.start(
        proxy.serve(clusters.started_nodes(tmp_path_factory.mktemp("nodes"), request.param, *settings))
    )
    cluster.proxy, cluster.bucket, cluster.archive = proxy, bucket, settings[1]
    yield cluster
    cluster.kill()
    proxy.close()


@pytest.fixture
def client(cluster):
    return cluster.client(node=-1, attempts_max=10)


@pytest.fixture
def node(cluster):
    return cluster.nodes[-1]


@pytest.fixture
def proxy(cluster):
    yield cluster.proxy
    cluster.proxy.heal()


@pytest.fixture
def orders(client, table_name):
    create_table(client, table_name, AttributeDefinitions=TYPES, GlobalSecondaryIndexes=[BY_G])
    fill(client, table_name, range(60))
    return table_name


def status(node, table):
    (backup,) = backups(node, table)
    return backup["status"]


def check_restores(client, node, table, count=60):
    stator(node, "restore", table, "--to", f"{table}-back")
    assert items(client, f"{table}-back") == numbered(count)
    wait_until(lambda: items(client, f"{table}-back", IndexName="by-g") == numbered(count), description="the index")


def crash(cluster):
    """Kills and returns the catalog leader, which is the node that coordinates backups and restores."""
    leader = cluster.nodes[0].status()["catalog_leader"]
    (node,) = [node for node in cluster.nodes if node.status()["node_id"] == leader]
    node.kill()
    return node


def is_signed(method, path, headers):
    """Whether the signature matches the one botocore computes. Needed because moto accepts any signature."""
    names, signature = re.search(r"SignedHeaders=(\S+), Signature=(\w+)", headers["Authorization"]).groups()
    request = AWSRequest(method, f"http://{headers['Host']}{path}", {name: headers[name] for name in names.split(";")})
    request.context["timestamp"] = headers["X-Amz-Date"]
    key = Credentials(CREDENTIALS["AWS_ACCESS_KEY_ID"], CREDENTIALS["AWS_SECRET_ACCESS_KEY"])
    signer = S3SigV4Auth(key, "s3", CREDENTIALS["AWS_REGION"])
    return signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request) == signature


def test_backup_and_restore_succeed_despite_transient_s3_faults(cluster, client, node, proxy, orders):
    # The first injected fault hits the file that marks the archive as owned by this cluster.
    faults = [proxy.fault(kind, "PUT", after=after, times=1) for after, kind in enumerate(["lose", "error", "cut"])]
    faults += [proxy.fault(kind, "GET", "/data/", times=2) for kind in ("halve", "error")]
    back_up(node, orders)
    check_restores(client, node, orders)
    assert all(fault.hits for fault in faults)
    files = [cluster.archive, "--s3-endpoint", proxy.endpoint, "--table", orders]
    assert "is complete" in stator(node, "archive", "verify", *files, **CREDENTIALS)
    assert all(is_signed(*request) for request in proxy.requests)
    with proxy.fault("refuse", path="/data/"):
        assert "Access Denied" in stator(node, "archive", "verify", *files, exits=1, **CREDENTIALS)


def test_server_that_ignores_conditional_writes_is_refused_until_it_honours_them(s3, tmp_path):
    proxy, bucket, other = Proxy(s3), s3.bucket(), s3.bucket()
    cluster = proxy.serve(clusters.started_nodes(tmp_path, 1, "--archive", f"s3://{bucket}"))
    (node,), words = cluster.nodes, "ignores conditional writes"
    try:
        with proxy.fault("unconditional"):
            client = clusters.start(cluster).client()
            create_table(client, "orders")
            wait_until(lambda: words in node.log.read_text(), description="the warning in the log")
            assert words in warnings(node) and words in stator(node, "backup", "create", "orders", exits=1)
            with pytest.raises(ClientError, match=words):
                recover(client, "orders")
            assert s3.keys(bucket) == ["stator-probe"]
        back_up(node, "orders")
        with proxy.fault("unconditional", path=f"/{other}/"):
            assert words in stator(node, "archive", "copy", f"s3://{other}/copy", exits=1)
            recover(client, "orders")
            table = client.describe_table(TableName="orders")["Table"]["TableArn"]
            export = client.export_table_to_point_in_time(TableArn=table, S3Bucket=other)["ExportDescription"]
            failure = lambda: client.describe_export(ExportArn=export["ExportArn"])["ExportDescription"]
            assert words in wait_until(lambda: failure().get("FailureMessage"), description="the export's failure")
    finally:
        cluster.kill()
        proxy.close()


@ON_ONE_NODE
@pytest.mark.parametrize(("kind", "path"), [("full", "/copy-"), ("refuse", "/chain.json"), ("vanish", "/backup-")])
def test_backup_is_not_available_until_all_its_files_are_stored(client, node, proxy, orders, kind, path):
    with proxy.fault(kind, "PUT", path) as fault:
        back_up(node, orders, "--no-wait")
        fill(client, orders, range(60, 70))
        fault.wait_hit(4)
        assert status(node, orders) == "CREATING"
        assert "is still being created" in stator(node, "restore", orders, "--to", "new", exits=1)
    wait_until(lambda: status(node, orders) == "AVAILABLE")
    check_restores(client, node, orders)


@pytest.mark.parametrize(("kind", "words"), [("vanish", "does not exist"), ("slow", "no response within")])
def test_archive_outage_does_not_block_writes_or_lose_changes(cluster, client, node, proxy, orders, kind, words):
    recover(client, orders)
    files = [cluster.archive, "--s3-endpoint", proxy.endpoint]
    wait_archived(node, orders, *files, **CREDENTIALS)
    with proxy.fault(kind) as fault:
        fill(client, orders, range(60, 70))
        fault.wait_hit(3)
        output = stator(node, "status", exits=clusters.DEGRADED)
        assert "the archive fails on node" in output and words in output
    wait_archived(node, orders, *files, **CREDENTIALS)
    stator(node, "archive", "restore", cluster.archive, "--table", orders, "--to", f"{orders}-back")
    assert items(client, f"{orders}-back") == numbered(70)


@ON_ONE_NODE
def test_delete_table_blocked_by_its_last_backup_warns_and_finishes_when_the_backup_is_deleted(
    client, node, proxy, orders
):
    recover(client, orders)
    with proxy.fault("refuse"):
        fill(client, orders, [60])
        client.delete_table(TableName=orders)
        assert f"the deletion of table {orders} is waiting for its last backup" in warnings(node)
        stator(node, "backup", "delete", backups(node, orders)[0]["id"])
        wait_until(lambda: orders not in client.list_tables()["TableNames"], description="the deletion")


@ON_ONE_NODE
def test_backup_fails_if_a_file_is_deleted_before_it_completes(s3, cluster, client, node, proxy, orders):
    with proxy.fault("slow", "PUT", "/chain.json") as fault:
        backup = back_up(node, orders, "--no-wait")
        fault.wait_hit()
        copy = next(key for key in s3.keys(cluster.bucket, f"an archive/data/{orders}/") if "/copy-" in key)
        s3.client.delete_object(Bucket=cluster.bucket, Key=copy)
    wait_until(lambda: status(node, orders) == "FAILED")
    assert f"the last backup of table {orders} failed" in warnings(node)
    stator(node, "backup", "delete", backup)
    assert f"table {orders} failed" not in warnings(node)


@pytest.mark.parametrize(("path", "after"), [("/copy-", 1), ("/backup-", 0)])
def test_backup_resumes_after_a_crash(cluster, client, node, proxy, orders, path, after):
    with proxy.fault("slow", "PUT", path, after=after) as fault:
        back_up(node, orders, "--no-wait")
        fill(client, orders, range(60, 70))
        fault.wait_hit()
        crashed = crash(cluster)
    crashed.start().wait_ready()
    wait_until(lambda: status(node, orders) == "AVAILABLE")
    check_restores(client, node, orders)


@ON_ONE_NODE
def test_stalled_restore_can_be_cancelled(client, node, proxy, orders):
    back_up(node, orders)
    with proxy.fault("slow", "GET", "/copy-", after=1) as fault:
        stator(node, "restore", orders, "--to", f"{orders}-back", "--no-wait")
        fault.wait_hit()
        assert f"no restore into table {orders} is in progress" in stator(node, "restore", orders, "--cancel", exits=1)
        # With point-in-time recovery on, the same command means a later time, so it must not attach to the running
        # restore.
        recovery = {"PointInTimeRecoveryEnabled": True}
        client.update_continuous_backups(TableName=orders, PointInTimeRecoverySpecification=recovery)
        assert "use --time" in stator(node, "restore", orders, "--to", f"{orders}-back", exits=1)
        stator(node, "restore", orders, "--to", f"{orders}-back", "--cancel")
        wait_until(lambda: f"{orders}-back" not in client.list_tables()["TableNames"], description="the deletion")
    assert orders not in warnings(node).replace(f"/{orders}/", "")
    check_restores(client, node, orders)


def test_restore_command_run_again_after_a_crash_waits_for_the_restore(cluster, client, node, proxy, orders):
    back_up(node, orders)
    restore = ["restore", orders, "--to", f"{orders}-back"]
    with proxy.fault("slow", "GET", "/copy-", after=2) as fault:
        stator(node, *restore, "--no-wait")
        fault.wait_hit()
        crash(cluster).start().wait_ready()
        assert client.describe_table(TableName=f"{orders}-back")["Table"]["TableStatus"] == "CREATING"
        command = [clusters.binary(), *restore, "--data", node.data]
        following = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert following.stdout.readline().startswith("restoring")
    assert "is restored" in following.communicate(timeout=60)[0]
    assert items(client, f"{orders}-back") == numbered(60)
    wait_until(lambda: items(client, f"{orders}-back", IndexName="by-g") == numbered(60), description="the index")
