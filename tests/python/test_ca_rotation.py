"""`stator ca rotate` replaces the cluster's certificate authority (CA) without downtime."""

import json
import shutil
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import cluster as clusters
from cluster import binary, wait_until
from conftest import create_table
from region import Region
from test_backups import backup_of
from test_functions import lambda_client, zipped
from test_streams import streams_client
from test_three_nodes import Writer, items, voters_everywhere


def peer_port(node):
    return int(node.arguments[node.arguments.index("--peer-listen") + 1].rpartition(":")[2])


def accepts_certificate(node, certificate):
    """Whether the node's peer port accepts a client with this certificate and its key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    context.load_cert_chain(certificate)
    with socket.create_connection(("127.0.0.1", peer_port(node)), timeout=10) as connection:
        try:
            with context.wrap_socket(connection) as tls_socket:
                return tls_socket.recv(1) != b""
        except (ssl.SSLError, ConnectionResetError):
            return False


def rotate_ca(node):
    command = [binary(), "ca", "rotate", "--data", str(node.data)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20)
    return done.stdout if done.returncode == 0 else done.stderr


def is_rotated(node):
    ca_status = node.ask("ca")
    return ca_status is not None and ca_status["rotation"] is None and ca_status["rotated_ms"] is not None


def test_ca_rotation_fails_no_writes_and_rejects_old_certificates(tmp_path):
    for name in ("us", "eu"):
        (tmp_path / name).mkdir()
    us, eu = Region(tmp_path / "us", "us-east-1", nodes=3), Region(tmp_path / "eu", "eu-west-1")
    all_nodes = [*us.cluster.nodes, eu.node]
    try:
        for region in (us, eu):
            clusters.start(region.cluster)
        eu.link(us)
        us.wait_for_links(eu_west_1=True)
        create_table(us.cluster.client(), "written")
        wait_until(lambda: voters_everywhere(us.cluster), description="three voters of every partition")
        stolen = shutil.copy(us.cluster.nodes[2].data / "tls" / "node.pem", tmp_path)
        assert all(accepts_certificate(node, stolen) for node in all_nodes)
        before = us.node.ask("ca")
        assert before["rotation"] is None and before["rotated_ms"] is None

        writers = [Writer(us.cluster, "written", f"w{number}", [number]) for number in range(3)]
        for writer in writers:
            writer.start()
        wait_until(lambda: all(len(writer.acknowledged) > 20 for writer in writers), description="writes")
        assert "CA rotation started" in rotate_ca(us.cluster.nodes[1])
        wait_until(lambda: all(is_rotated(node) for node in us.cluster.nodes), description="the end of the rotation")
        assert not any(accepts_certificate(node, stolen) for node in all_nodes)
        written = [len(writer.acknowledged) for writer in writers]
        wait_until(
            lambda: all(len(writer.acknowledged) > count for writer, count in zip(writers, written)),
            description="writes",
        )
        for writer in writers:
            writer.end()
            assert writer.failures == []

        assert {node.ask("ca")["fingerprint"] for node in us.cluster.nodes}.isdisjoint({before["fingerprint"]})
        for node in us.cluster.nodes:
            node.stop()
            node.start().wait_ready()
            wait_until(lambda: voters_everywhere(us.cluster), description="three voters of every partition")
        wait_until(lambda: clusters.is_formed(us.cluster), description="a cluster of all nodes")
        us.wait_for_links(eu_west_1=True)
        eu.wait_for_links(us_east_1=True)
        acknowledged = {name for writer in writers for name in writer.acknowledged}
        assert acknowledged - items(us.cluster.client(node=2), "written") == set()
    finally:
        for region in (us, eu):
            region.cluster.kill()


def test_ca_rotation_waits_for_a_down_node_and_lets_a_new_node_join(tmp_path):
    cluster = clusters.started_nodes(tmp_path, 4)
    late = cluster.nodes.pop()
    try:
        clusters.start(cluster)
        first, _, down = cluster.nodes
        wait_until(lambda: voters_everywhere(cluster) or not first.status()["partitions"], description="voters")
        ids = {node["client_address"]: node["id"] for node in first.status()["nodes"]}
        down.kill()
        rotate_ca(first)
        pending = [ids[f"127.0.0.1:{down.port}"]]
        wait_until(
            lambda: first.ask("ca")["rotation"]["pending_nodes"] == pending,
            description="only the down node to be pending",
        )
        assert first.ask("ca")["rotation"]["step"] == "trust_both"
        assert "already in progress" in rotate_ca(first)
        assert any("`stator ca" in warning for warning in first.status()["warnings"])

        late.start().wait_ready()
        cluster.nodes.append(late)
        wait_until(
            lambda: first.ask("ca")["rotation"]["pending_nodes"] == pending,
            description="the new node to finish the step",
        )
        down.start().wait_ready()
        wait_until(lambda: all(is_rotated(node) for node in cluster.nodes), description="the end of the rotation")
        wait_until(lambda: clusters.is_formed(cluster), description="a cluster of all nodes")
        for node in cluster.nodes:
            log = node.log.read_text()
            assert "presents a certificate from the new CA" in log and "no longer trusts the old CA" in log
    finally:
        late.kill()
        cluster.kill()


POLLING_FUNCTION = """
import os, time, boto3
database = boto3.client("dynamodb")
def handle(event, context):
    key = {"h": {"S": event}, "r": {"N": "0"}}
    while "Item" not in database.get_item(TableName="looked-at", Key=key, ConsistentRead=True):
        time.sleep(0.05)
    return os.environ["AWS_ACCESS_KEY_ID"]
"""


def test_ca_rotation_keeps_running_invocations_shard_iterators_and_backups_valid(tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    try:
        (node,), client, functions = cluster.nodes, cluster.client(), lambda_client(cluster)
        stream = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
        create_table(client, "looked-at", StreamSpecification=stream)
        functions.create_function(
            FunctionName="looking",
            Runtime="python3.12",
            Role="arn:aws:iam::000000000000:role/any",
            Handler="app.handle",
            Code={"ZipFile": zipped(app=POLLING_FUNCTION)},
            Timeout=60,
        )

        def put(name):
            client.put_item(TableName="looked-at", Item={"h": {"S": name}, "r": {"N": "0"}})

        def call(name):
            """Invokes the function and returns the access key that it used to read the item."""
            return json.load(functions.invoke(FunctionName="looking", Payload=json.dumps(name))["Payload"])

        put("now")
        backup = backup_of(client, "looked-at")
        old_key = call("now")
        assert old_key.startswith("ASIA") and call("now") == old_key, "the process must be reused"
        streams = streams_client(cluster)
        arn = client.describe_table(TableName="looked-at")["Table"]["LatestStreamArn"]
        (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
        position = {"ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
        iterator = streams.get_shard_iterator(StreamArn=arn, **position)["ShardIterator"]
        with ThreadPoolExecutor() as threads:
            invocation = threads.submit(call, "later")
            rotate_ca(node)
            wait_until(lambda: is_rotated(node), description="the end of the rotation")
            assert len(streams.get_records(ShardIterator=iterator)["Records"]) == 1
            put("later")
            assert invocation.result() == old_key
        assert call("now") != old_key, "expected a new process with credentials from the new CA"
        client.restore_table_from_backup(TargetTableName="restored", BackupArn=backup)
        wait_until(lambda: client.describe_table(TableName="restored")["Table"]["TableStatus"] == "ACTIVE")
        assert items(client, "restored") == {"now"}
    finally:
        cluster.kill()
