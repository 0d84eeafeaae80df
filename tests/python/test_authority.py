"""`stator authority renew`: another certificate authority takes the place of the cluster's while that serves."""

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
from test_functions import lambda_client, zipped
from test_streams import streams_client
from test_three_nodes import Writer, items, voters_everywhere


def peer_port(node):
    return int(node.arguments[node.arguments.index("--peer-listen") + 1].rpartition(":")[2])


def lets_in(node, certificate):
    """Whether the node speaks with who holds that certificate and its key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    context.load_cert_chain(certificate)
    with socket.create_connection(("127.0.0.1", peer_port(node)), timeout=10) as connection:
        try:
            with context.wrap_socket(connection) as proven:
                return proven.recv(1) != b""
        except (ssl.SSLError, ConnectionResetError):
            return False


def renew(node):
    command = [binary(), "authority", "renew", "--data", str(node.data)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20)
    return done.stdout if done.returncode == 0 else done.stderr


def is_renewed(node):
    told = node.ask("authority")
    return told is not None and told["renewal"] is None and told["renewed_ms"] is not None


def test_nobody_notices_it_but_who_has_an_old_certificate(tmp_path):
    for name in ("us", "eu"):
        (tmp_path / name).mkdir()
    us, eu = Region(tmp_path / "us", "us-east-1", nodes=3), Region(tmp_path / "eu", "eu-west-1")
    everybody = [*us.cluster.nodes, eu.node]
    try:
        for region in (us, eu):
            clusters.start(region.cluster)
        eu.link(us)
        us.becomes(eu_west_1=True)
        create_table(us.cluster.client(), "written")
        wait_until(lambda: voters_everywhere(us.cluster), what="three voters of every partition")
        stolen = shutil.copy(us.cluster.nodes[2].data / "tls" / "node.pem", tmp_path)
        assert all(lets_in(node, stolen) for node in everybody)
        before = us.node.ask("authority")
        assert before["renewal"] is None and before["renewed_ms"] is None

        writers = [Writer(us.cluster, "written", f"w{number}", [number]) for number in range(3)]
        for writer in writers:
            writer.start()
        wait_until(lambda: all(len(writer.acknowledged) > 20 for writer in writers), what="writes")
        assert "the renewal has begun" in renew(us.cluster.nodes[1])
        wait_until(lambda: all(is_renewed(node) for node in us.cluster.nodes), what="the end of the renewal")
        assert not any(lets_in(node, stolen) for node in everybody)
        written = [len(writer.acknowledged) for writer in writers]
        wait_until(lambda: all(len(writer.acknowledged) > count for writer, count in zip(writers, written)), what="writes")
        for writer in writers:
            writer.end()
            assert writer.failures == []

        assert {node.ask("authority")["fingerprint"] for node in us.cluster.nodes}.isdisjoint({before["fingerprint"]})
        for node in us.cluster.nodes:
            node.stop()
            node.start().wait_ready()
            wait_until(lambda: voters_everywhere(us.cluster), what="three voters of every partition")
        wait_until(lambda: clusters.knows_all_nodes(us.cluster), what="a cluster of all nodes")
        us.becomes(eu_west_1=True)
        eu.becomes(us_east_1=True)
        acknowledged = {name for writer in writers for name in writer.acknowledged}
        assert acknowledged - items(us.cluster.client(node=2), "written") == set()
    finally:
        for region in (us, eu):
            region.cluster.kill()


def test_it_waits_for_a_node_that_is_down_and_a_new_one_may_join_meanwhile(tmp_path):
    cluster = clusters.started_nodes(tmp_path, 4)
    late = cluster.nodes.pop()
    try:
        clusters.start(cluster)
        first, _, down = cluster.nodes
        wait_until(lambda: voters_everywhere(cluster) or not first.status()["partitions"], what="voters")
        ids = {node["client_address"]: node["id"] for node in first.status()["nodes"]}
        down.kill()
        renew(first)
        waits_for = [ids[f"127.0.0.1:{down.port}"]]
        wait_until(lambda: first.ask("authority")["renewal"]["awaited_nodes"] == waits_for, what="its number")
        assert first.ask("authority")["renewal"]["step"] == "trust"
        assert "is being replaced already" in renew(first)
        assert any("`stator authority" in warning for warning in first.status()["warnings"])

        late.start().wait_ready()
        cluster.nodes.append(late)
        wait_until(lambda: first.ask("authority")["renewal"]["awaited_nodes"] == waits_for, what="the new node's part")
        down.start().wait_ready()
        wait_until(lambda: all(is_renewed(node) for node in cluster.nodes), what="the end of the renewal")
        wait_until(lambda: clusters.knows_all_nodes(cluster), what="a cluster of all nodes")
        for node in cluster.nodes:
            log = node.log.read_text()
            assert "this node shows a certificate of the new one" in log and "believes the former one no more" in log
    finally:
        late.kill()
        cluster.kill()


LOOKING = """
import os, time, boto3
database = boto3.client("dynamodb")
def handle(event, context):
    key = {"h": {"S": event}, "r": {"N": "0"}}
    while "Item" not in database.get_item(TableName="looked-at", Key=key, ConsistentRead=True):
        time.sleep(0.05)
    return os.environ["AWS_ACCESS_KEY_ID"]
"""


def test_functions_and_readers_of_streams_go_on_with_what_they_have(tmp_path):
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
            Code={"ZipFile": zipped(app=LOOKING)},
            Timeout=60,
        )

        def put(name):
            client.put_item(TableName="looked-at", Item={"h": {"S": name}, "r": {"N": "0"}})

        def call(name):
            """The access key with which the function has found the item."""
            return json.load(functions.invoke(FunctionName="looking", Payload=json.dumps(name))["Payload"])

        put("now")
        former = call("now")
        assert former.startswith("ASIA") and call("now") == former, "the same process"
        streams = streams_client(cluster)
        arn = client.describe_table(TableName="looked-at")["Table"]["LatestStreamArn"]
        (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
        place = {"ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
        iterator = streams.get_shard_iterator(StreamArn=arn, **place)["ShardIterator"]
        with ThreadPoolExecutor() as threads:
            at_work = threads.submit(call, "later")
            renew(node)
            wait_until(lambda: is_renewed(node), what="the end of the renewal")
            assert len(streams.get_records(ShardIterator=iterator)["Records"]) == 1
            put("later")
            assert at_work.result() == former
        assert call("now") != former, "another process, with credentials of the new authority"
    finally:
        cluster.kill()
