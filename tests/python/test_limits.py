"""Memory and stream limits, as seen by clients and operators."""

import json
import re
import shutil
import socket
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

import cluster as clusters
from cluster import wait_until
from test_streams import streams_client
from test_triggers import create_table

MIB = 1 << 20
KEYS = [{"pk": {"S": f"item-{number}"}} for number in range(30)]
TEXT = "x" * 400_000
BATCH = json.dumps({"RequestItems": {"large": {"Keys": KEYS}}}).encode()


def batch_headers(cluster, node):
    headers = {"X-Amz-Target": "DynamoDB_20120810.BatchGetItem", "Content-Type": "application/x-amz-json-1.0"}
    request = AWSRequest("POST", node.endpoint, headers, BATCH)
    SigV4Auth(Credentials(cluster.access_key, cluster.secret_key), "dynamodb", cluster.region).add_auth(request)
    return dict(request.headers)


def send_without_reading(cluster, node):
    """Sends the batch, and returns the connection."""
    headers = batch_headers(cluster, node) | {"Host": f"127.0.0.1:{node.port}", "Content-Length": len(BATCH)}
    lines = ["POST / HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
    connection = socket.create_connection(("127.0.0.1", node.port))
    connection.sendall("\r\n".join(lines).encode() + BATCH)
    return connection


def read_batch(cluster, node):
    """Retries until a reply has all items. Does not parse it, because Python would be the bottleneck."""

    def is_complete():
        request = urllib.request.Request(node.endpoint, BATCH, batch_headers(cluster, node))
        try:
            with urllib.request.urlopen(request, timeout=60) as reply:
                return len(reply.read()) > len(KEYS) * len(TEXT)
        except urllib.error.HTTPError as error:
            assert error.code >= 500 or b"ThrottlingException" in error.read()
            return False

    return wait_until(is_complete, 180, "a complete reply")


def peak_resident_bytes(node):
    return int(re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "quick", "stalled"), [(1, 200, 0), (1, 20, 180), (2, 20, 180)])
@pytest.mark.serial
def test_200_clients_reading_12_mb_each_stay_within_memory_limit(tmp_path, nodes, quick, stalled):
    cluster = clusters.started_nodes(tmp_path, nodes)
    if nodes == 2:
        # An accelerator node stores no data, so it forwards every read.
        cluster.nodes[1].arguments[0] = "accelerator"
        clusters.accelerated(cluster)
    with ExitStack() as stack:
        stack.callback(clusters.start(cluster).kill)
        node, client = cluster.nodes[-1], cluster.client(node=-1, attempts_max=10)
        create_table(client, "large")
        for key in KEYS:
            client.put_item(TableName="large", Item=key | {"text": {"S": TEXT}})
        if nodes == 2:
            # Let the node learn that the items are large, or it forwards too many reads at once to the other node.
            read_batch(cluster, node)
        for _ in range(stalled):
            stack.enter_context(send_without_reading(cluster, node))
        with ThreadPoolExecutor(quick) as pool:
            reads = [pool.submit(read_batch, cluster, node) for _ in range(quick)]
            while not all(read.done() for read in reads):
                assert "Item" not in client.get_item(TableName="large", Key={"pk": {"S": "small"}})
            assert all(read.result() for read in reads)
        assert max(map(peak_resident_bytes, cluster.nodes)) <= 512 * MIB
        wait_until(lambda: cluster.metric("stator_gateway_reply_bytes") == 0, 120, "all stalled replies to be released")


@pytest.mark.slow
@pytest.mark.serial
def test_follower_applies_a_committed_backlog_of_2_gb_within_memory_limit(tmp_path):
    cluster, updates = clusters.start(clusters.three_nodes(tmp_path, "--partitions", "1")), 2 * 10**9 // len(TEXT)
    update = {"TableName": "large", "Key": KEYS[0], "UpdateExpression": "SET n = :n"}
    client, node = cluster.client(attempts_max=10), cluster.nodes[2]

    def count(metric):
        return sum(map(int, re.findall(rf"^stator_{metric} (\d+)", node.metrics(), re.MULTILINE)))

    def wait_until_applied(entries):
        wait_until(lambda: count("replica_entries_applied_total") >= entries, 900, "the entries to be applied")

    try:
        create_table(client, "large")
        client.put_item(TableName="large", Item=KEYS[0] | {"text": {"S": TEXT}})
        wait_until_applied(1)
        node.stop()
        shutil.copytree(node.data / "rows", tmp_path / "rows")
        node.start().wait_ready()
        # The log entry of an update has the whole item.
        for number in range(updates):
            client.update_item(**update, ExpressionAttributeValues={":n": {"N": str(number)}})
        wait_until_applied(updates)
        node.stop()
        # With its old rows, the node has all updates only in its log.
        shutil.rmtree(node.data / "rows")
        shutil.move(tmp_path / "rows", node.data)
        assert sum(file.stat().st_size for file in node.data.rglob("*")) >= 2 * 10**9
        node.start().wait_ready(900)
        wait_until_applied(updates)
        assert count("consensus_snapshots_received_total") == 0
        print(f"peak: {peak_resident_bytes(node) // MIB} MiB")
        assert peak_resident_bytes(node) <= 512 * MIB
    finally:
        cluster.kill()
        shutil.rmtree(tmp_path)


def test_excess_streams_of_deleted_tables_are_evicted_empty_ones_first(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1, "--tables-max", "2"))
    try:
        client, streams = cluster.client(), streams_client(cluster)

        def create_and_delete(table, has_record):
            create_table(client, table, StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
            if has_record:
                client.put_item(TableName=table, Item=KEYS[0])
            client.delete_table(TableName=table)
            wait_until(lambda: not client.list_tables()["TableNames"], description="the deletion")

        def wait_for_streams(*tables):
            def listed():
                return {stream["TableName"] for stream in streams.list_streams()["Streams"]}

            wait_until(lambda: listed() == set(tables), description=f"only the streams of {tables}")
            return cluster.metric("stator_streams_deleted_tables_evicted_total")

        for table in ["oldest", "empty", "newer"]:
            create_and_delete(table, has_record=table != "empty")
        assert wait_for_streams("oldest", "newer") == 0
        create_and_delete("newest", has_record=True)
        assert wait_for_streams("newer", "newest") == 1
        assert "dropping the stream records of a deleted table" in cluster.nodes[0].log.read_text()
    finally:
        cluster.kill()


def retry_write(write, **request):
    """Repeats an idempotent write until it succeeds, and returns its reply.

    On a busy machine, a large write can exceed the node's deadline. Later attempts then find its locks or are
    throttled.
    """

    def attempt():
        try:
            return write(**request)
        except ClientError as error:
            is_server_error = error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500
            is_busy = re.search("TransactionInProgress|TransactionConflict|Throttling", str(error))
            if not (is_server_error or is_busy):
                raise
            print(error)
            return None

    return wait_until(attempt, 180, write.__name__)


@pytest.mark.slow
@pytest.mark.serial
def test_transaction_on_item_with_largest_encoding_finishes_and_releases_locks(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        client, names = cluster.client(), [f"local{number}" for number in range(5)]

        def schema(sort_key):
            return [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": sort_key, "KeyType": "RANGE"}]

        def increment(table, key):
            change = {"UpdateExpression": "ADD n :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
            return {"TableName": table, "Key": key, **change}

        client.create_table(
            TableName="indexed",
            BillingMode="PAY_PER_REQUEST",
            KeySchema=schema("sk"),
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ["pk", "sk", *names]],
            LocalSecondaryIndexes=[
                {"IndexName": name, "KeySchema": schema(name), "Projection": {"ProjectionType": "ALL"}}
                for name in names
            ],
            StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
        )
        client.get_waiter("table_exists").wait(TableName="indexed", WaiterConfig={"Delay": 1, "MaxAttempts": 20})
        create_table(client, "first")
        keys = [KEYS[0] | {"sk": {"S": name}} for name in "ab"]
        # Each element of the list counts as one byte, and is stored in four.
        for key, body in zip(keys, [{"S": "x" * 350_000}, {"L": [{"SS": [""]}] * 400_000}]):
            item = key | dict.fromkeys(names, {"S": "x"}) | {"body": body}
            retry_write(client.put_item, TableName="indexed", Item=item)
        # The first table's partition records the commit, so the large items are written after the commit.
        updates = [increment("first", KEYS[0]), *(increment("indexed", key) for key in keys)]
        actions = [{"Update": update} for update in updates]
        retry_write(client.transact_write_items, TransactItems=actions, ClientRequestToken="once")
        # This update succeeds only after the lock is released.
        copy = {"UpdateExpression": "SET m = n", "ReturnValues": "UPDATED_NEW"}
        reply = retry_write(client.update_item, TableName="indexed", Key=keys[0], **copy)
        assert reply["Attributes"] == {"m": {"N": "1"}}
    finally:
        cluster.kill()
