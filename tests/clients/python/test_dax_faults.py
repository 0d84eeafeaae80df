"""Tests all of AWS's DAX clients against node shutdowns, crashes, restarts, revoked access and TLS."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import boto3
import pytest
from botocore.exceptions import ClientError, EndpointConnectionError

import cluster as clusters
import dax_clients
from cluster import REGION, wait_until
from iam import allow, create_user, denied

PROGRAMS = Path(__file__).parents[1] / "dax_counting"
CLIENTS = {
    f"amazon-dax-client {version}": [sys.executable, PROGRAMS / "counting.py"]
    for version in dax_clients.VERSIONS
} | {
    module: [os.environ["STATOR_NODE"], PROGRAMS / "counting.js", module]
    for module in ("amazon-dax-client", "@amazon-dax-sdk/client-dax")
}


TABLE = "counters"


def make_table(http):
    http.create_table(
        TableName=TABLE,
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
    )
    http.get_waiter("table_exists").wait(
        TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 20}
    )


class Counters:
    """Runs one process per client. Each increments its own counter item until it is stopped."""

    def __init__(self):
        self.processes = {}

    def start(self, cluster, http, clients=CLIENTS, scheme="", **environment):
        """Starts the clients and waits until each has incremented its counter."""
        self.http = http
        make_table(http)
        environment |= {
            "PATH": os.environ["PATH"],
            "HOME": os.environ["HOME"],
            "NODE_PATH": os.environ["STATOR_NODE_MODULES"],
            "AWS_REGION": REGION,
            "AWS_DEFAULT_REGION": REGION,
            "AWS_ACCESS_KEY_ID": cluster.access_key,
            "AWS_SECRET_ACCESS_KEY": cluster.secret_key,
            "TABLE": TABLE,
            "ENDPOINTS": ",".join(
                f"{scheme}{node.accelerator}" for node in cluster.nodes
            ),
        }
        for client in clients:
            self.processes[client] = subprocess.Popen(
                CLIENTS[client],
                env=environment
                | {
                    "COUNTER": client,
                    "PYTHONPATH": dax_clients.python_path(client.split()[-1]),
                },
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                # The `node` command is a wrapper that starts a child process, so both must be killed.
                start_new_session=True,
            )
        wait_until(
            lambda: all(self.counted().values()), description="counting by all clients"
        )

    def wait_for_progress(self):
        """Waits until each client has made 50 more increments."""
        before = self.counted()
        wait_until(
            lambda: all(count >= before[client] + 50 for client, count in self.counted().items()),
            description="more increments by all clients",
        )

    def counted(self):
        """Returns the stored value of each client's counter."""

        def get(client):
            return self.http.get_item(
                TableName=TABLE, Key={"id": {"S": client}}, ConsistentRead=True
            )

        return {
            client: int(get(client).get("Item", {"n": {"N": "0"}})["n"]["N"])
            for client in self.processes
        }

    def stop(self):
        """Stops the clients, waits for them to exit, and returns each client's calls."""
        outputs = {
            client: process.communicate(timeout=70)[0]
            for client, process in self.processes.items()
        }
        return {client: json.loads(calls) for client, calls in outputs.items()}

    def kill(self):
        for process in self.processes.values():
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            process.communicate()


@pytest.fixture
def started(tmp_path):
    """Starts dedicated nodes that the test may stop."""
    with contextlib.ExitStack() as ending:

        def start(count):
            cluster = clusters.accelerated(clusters.started_nodes(tmp_path, count))
            ending.callback(cluster.kill)
            return clusters.start(cluster)

        yield start


@pytest.fixture
def three_nodes(started):
    """Overrides the shared fixture with a dedicated cluster."""
    return started(3)


@pytest.fixture
def counters():
    counters = Counters()
    yield counters
    counters.kill()


def failed(calls):
    return [call["error"] for call in calls if call["error"]]


def test_rolling_restart_causes_no_dax_client_errors(three_nodes, counters):
    counters.start(three_nodes, three_nodes.client(node=1))
    for node in three_nodes.nodes:
        node.stop()
        node.start().wait_ready()
    for client, calls in counters.stop().items():
        assert failed(calls) == [], client
        assert counters.counted()[client] == len(calls), client
        assert max(call["ended"] - call["began"] for call in calls) < 5, client


def test_dax_clients_recover_from_a_node_crash_without_losing_acknowledged_writes(
    three_nodes, counters
):
    counters.start(three_nodes, three_nodes.client(node=1))
    three_nodes.nodes[0].kill()
    # The clients have five seconds to drop the node. The election may take longer on a busy machine.
    time.sleep(5)
    counters.wait_for_progress()
    before = time.time()
    counters.wait_for_progress()
    for client, calls in counters.stop().items():
        good = len(calls) - len(failed(calls))
        # Each of the four in-flight calls may have been applied before its node died, and then retried by the client.
        assert good <= counters.counted()[client] <= good + len(failed(calls)) + 4, (
            client
        )
        assert failed(call for call in calls if call["began"] > before) == [], client


def test_cached_attribute_list_ids_stay_valid_after_a_node_failure(started):
    """Clients request the ID of an item's attribute list once, and then send only the cached ID."""
    cluster = started(1)
    http = cluster.client()
    make_table(http)
    settings = dax_clients.settings(cluster)
    with (
        dax_clients.imported(dax_clients.VERSIONS[0]) as amazondax,
        amazondax.AmazonDaxClient(**settings) as dax,
    ):

        def put(item):
            try:
                return dax.put_item(TableName=TABLE, Item=item)
            except (ClientError, OSError):
                return None

        values = {"b": {"S": "B"}, "a": {"S": "A"}}
        assert put({"id": {"S": "before"}} | values) is not None
        cluster.kill()
        clusters.start(cluster)
        after = {"id": {"S": "after"}} | values
        wait_until(
            lambda: put(after) is not None, description="the client to reconnect"
        )
    assert (
        http.get_item(TableName=TABLE, Key={"id": {"S": "after"}}, ConsistentRead=True)[
            "Item"
        ]
        == after
    )


def keys(node, *command):
    command = [clusters.binary(), "keys", *command, "--data", str(node.data)]
    return subprocess.run(
        command, capture_output=True, text=True, check=True, timeout=20
    ).stdout


def deny_reading(http, node, access_key):
    arn = http.describe_table(TableName=TABLE)["Table"]["TableArn"]
    statement = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "dynamodb:GetItem",
        "Resource": arn,
    }
    http.put_resource_policy(
        ResourceArn=arn,
        Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}),
    )


def disable_key(http, node, access_key):
    keys(node, "disable", access_key)


@pytest.mark.parametrize(
    ("change", "code"),
    [
        (deny_reading, "AccessDeniedException"),
        (disable_key, "UnrecognizedClientException"),
    ],
)
def test_dax_rejects_reads_immediately_after_access_is_revoked(
    three_nodes, change, code
):
    """This also applies to open connections and to items that the client has read before."""
    make_table(three_nodes.client())
    node = three_nodes.nodes[0]
    access_key, secret_key = re.findall(
        r"AWS_(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=(\S+)", keys(node, "create")
    )
    settings = dax_clients.settings(three_nodes) | {
        "aws_access_key_id": access_key,
        "aws_secret_access_key": secret_key,
    }
    http = three_nodes.client(node=-1, access_key=access_key, secret_key=secret_key)

    def refusal(client):
        try:
            client.get_item(TableName=TABLE, Key={"id": {"S": "a"}})
        except ClientError as error:
            return error.response["Error"]["Code"]
        return None

    with (
        dax_clients.imported(dax_clients.VERSIONS[0]) as amazondax,
        amazondax.AmazonDaxClient(**settings) as dax,
    ):
        assert {refusal(client) for client in [dax] * 20 + [http]} == {None}
        change(three_nodes.client(), node, access_key)
        wait_until(lambda: refusal(http) == code, description="a refusal by HTTP")
        wait_until(lambda: refusal(dax) == code, 1, "a refusal by DAX")


def test_dax_checks_leading_keys_and_projections_of_cached_reads(three_nodes):
    http = three_nodes.client()
    make_table(http)
    conditions = {
        "ForAllValues:StringEquals": {
            "dynamodb:LeadingKeys": "mine",
            "dynamodb:Attributes": ["id", "a"],
        },
        "StringEquals": {"dynamodb:Select": "SPECIFIC_ATTRIBUTES"},
    }
    user = create_user(
        three_nodes,
        allow("dax:Define*"),
        allow(["dynamodb:GetItem", "dynamodb:Query"], **conditions),
    )
    for name in ("mine", "other"):
        http.put_item(
            TableName=TABLE,
            Item={"id": {"S": name}, "a": {"N": "1"}, "pay": {"N": "9"}},
        )

    def get(client, name, **more):
        return client.get_item(TableName=TABLE, Key={"id": {"S": name}}, **more).get(
            "Item"
        )

    def query(client, name, **more):
        condition = {
            "KeyConditionExpression": "id = :id",
            "ExpressionAttributeValues": {":id": {"S": name}},
        }
        return client.query(TableName=TABLE, **condition, **more)["Items"]

    # GetResourcePolicy makes a node refresh its catalog, so that it knows the user.
    arn = http.describe_table(TableName=TABLE)["Table"]["TableArn"]
    for node in range(3):
        with contextlib.suppress(ClientError):
            three_nodes.client(node=node).get_resource_policy(ResourceArn=arn)
    settings = dax_clients.settings(three_nodes)
    as_user = settings | {
        "aws_access_key_id": user.access_key,
        "aws_secret_access_key": user.secret_key,
    }
    with (
        dax_clients.imported(dax_clients.VERSIONS[0]) as amazondax,
        amazondax.AmazonDaxClient(**settings) as root,
        amazondax.AmazonDaxClient(**as_user) as tenant,
    ):
        for read, expected in [(get, {"a": {"N": "1"}}), (query, [{"a": {"N": "1"}}])]:
            # The root key's reads fill the caches.
            for name in ["mine", "other"] * 10:
                read(root, name, ProjectionExpression="a")
            assert (
                read(tenant, "mine", ProjectionExpression="a", ConsistentRead=True)
                == expected
            )
            for name, projection in [
                ("other", "a"),
                ("mine", "pay"),
                ("mine", None),
            ] * 3:
                with denied():
                    read(
                        tenant,
                        name,
                        **({"ProjectionExpression": projection} if projection else {}),
                    )


def test_dax_clients_connect_over_tls(tmp_path, counters):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    made = [
        "openssl",
        "req",
        "-x509",
        "-nodes",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:prime256v1",
    ]
    named = ["-subj", "/CN=stator", "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run(
        [*made, *named, "-out", certificate, "-keyout", key],
        check=True,
        capture_output=True,
    )
    cluster = clusters.accelerated(
        clusters.started_nodes(
            tmp_path, 1, "--tls-cert", str(certificate), "--tls-key", str(key)
        )
    )
    http = boto3.client(
        "dynamodb",
        endpoint_url=f"https://127.0.0.1:{cluster.nodes[0].port}",
        verify=str(certificate),
        region_name=REGION,
        aws_access_key_id=cluster.access_key,
        aws_secret_access_key=cluster.secret_key,
    )

    def is_ready():
        try:
            return http.list_tables()
        except EndpointConnectionError:
            return None

    try:
        cluster.nodes[0].start()
        wait_until(is_ready, description="a node that serves HTTPS")
        trusted = {
            "SSL_CERT_FILE": str(certificate),
            "NODE_EXTRA_CA_CERTS": str(certificate),
        }
        # Version 1 of the Python client does not support TLS.
        counters.start(
            cluster,
            http,
            [client for client in CLIENTS if "1.1.8" not in client],
            "daxs://",
            **trusted,
        )
        for client, calls in counters.stop().items():
            assert failed(calls) == [], client
    finally:
        cluster.kill()
