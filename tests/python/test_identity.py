"""Copied, rolled-back, moved and cloned data directories, and signals.

See docs/operations/configuration.md and docs/operations/backups.md.
"""

import contextlib
import json
import re
import shutil
import signal
import ssl
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

import cluster as clusters
import two_regions
from cluster import ROOT_KEY, ROOT_SECRET, Cluster, Node, binary, free_ports, wait_until
from conftest import create_table
from iam import allow, create_role, trust_policy
from test_backup_commands import back_up, backups, stator
from test_backups import fill, item, items, recover
from test_functions import ROLE, lambda_client, zipped
from web import Function, WebSocketApi, connect

STALE_DIRECTORY = 78
SECONDS_MAX = 90


@pytest.fixture
def cleanup():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def three_node_cluster(tmp_path, cleanup):
    """Three nodes with the table `orders`, which has five items on all of them."""
    cluster = clusters.three_nodes(tmp_path, "--archive", str(tmp_path / "archive"))
    clusters.start(cluster, SECONDS_MAX)
    cleanup.callback(cluster.kill)
    create_table(client_of(cluster), "orders")
    fill(client_of(cluster), "orders", range(5))
    wait_healthy(cluster.nodes[0])
    return cluster


def client_of(cluster, node=0):
    return cluster.client(node, attempts_max=10)


def wait_healthy(node):
    command = [binary(), "status", "--data", node.data]
    wait_until(lambda: subprocess.run(command, capture_output=True).returncode == 0, SECONDS_MAX, "a healthy cluster")


def peer_address(node):
    return node.arguments[node.arguments.index("--peer-listen") + 1]


def on_new_ports(data, cleanup, *more):
    port, peer_port = free_ports(2)
    ports = ["--listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{peer_port}"]
    arguments = ["start", "--data", str(data), "--memory", "512MiB", *ports, *more]
    node = Node(arguments, port, data.with_name(f"{data.name}-{port}.log"), data)
    cleanup.callback(node.kill)
    return node


def snapshot(node, target):
    """A crash-consistent copy of a running node's data directory."""
    node.process.send_signal(signal.SIGSTOP)
    subprocess.run(["cp", "-a", node.data, target], check=True)
    node.process.send_signal(signal.SIGCONT)
    return target


def complete_snapshot(node, target):
    """A snapshot during which no system table is created, because the node may not have its replicas yet."""

    def partitions():
        return {partition["id"] for partition in node.status()["partitions"]}

    def is_complete():
        shutil.rmtree(target, ignore_errors=True)
        before = partitions()
        wait_healthy(node)
        snapshot(node, target)
        return partitions() == before

    wait_until(is_complete, SECONDS_MAX, "a snapshot without a new table")
    return target


def assert_refused(node):
    assert node.start().process.wait(SECONDS_MAX) == STALE_DIRECTORY
    last_line = node.log.read_text().splitlines()[-1]
    assert "stator nodes remove" in last_line and "empty directory" in last_line


def stored_incarnations(node):
    return tomllib.loads((node.data / "incarnations").read_text().split("\n", 1)[1])


def wait_witnessed(node, witness):
    """Waits until the peer `witness` has stored a later generation of `node` than the current one."""
    own = stored_incarnations(node)["own"][-1]

    def is_later(seen):
        return seen["process"] == own["process"] and seen["generation"] > own["generation"]

    wait_until(lambda: any(map(is_later, stored_incarnations(witness)["peers"].values())), SECONDS_MAX)


def test_copies_of_running_nodes_are_rejected_and_originals_keep_running(three_node_cluster, tmp_path, cleanup):
    copies = []
    for number, node in enumerate(three_node_cluster.nodes):
        joining = ["--join", peer_address(copies[0])] if copies else []
        copies.append(on_new_ports(snapshot(node, tmp_path / f"copy-{number}"), cleanup, *joining))
    wait_healthy(three_node_cluster.nodes[0])
    for copy in copies:
        copy.start()
    assert [copy.process.wait(SECONDS_MAX) for copy in copies] == [STALE_DIRECTORY] * 3
    assert [node.process.poll() for node in three_node_cluster.nodes] == [None] * 3
    fill(client_of(three_node_cluster), "orders", [5])
    three_node_cluster.kill()
    assert_refused(copies[0])


def test_peer_that_missed_recent_writes_still_rejects_a_rolled_back_node(three_node_cluster, tmp_path):
    first, second, third = three_node_cluster.nodes
    old = snapshot(second, tmp_path / "old")
    wait_witnessed(second, third)
    third.kill()
    fill(client_of(three_node_cluster), "orders", range(5, 10))
    three_node_cluster.kill()
    current = second.data.rename(tmp_path / "current")
    old.rename(second.data)
    third.start()
    for _ in range(3):
        assert_refused(second)

    shutil.rmtree(second.data)
    current.rename(second.data)
    second.start().wait_ready(SECONDS_MAX)
    assert items(client_of(three_node_cluster, 1), "orders") == [item(number) for number in range(10)]
    first.start().wait_ready(SECONDS_MAX)


def test_cluster_starts_after_all_addresses_change(three_node_cluster, cleanup):
    three_node_cluster.kill()
    first = on_new_ports(three_node_cluster.nodes[0].data, cleanup)
    others = [on_new_ports(node.data, cleanup, "--join", peer_address(first)) for node in three_node_cluster.nodes[1:]]
    moved = clusters.start(Cluster([*others, first], ROOT_KEY, ROOT_SECRET), SECONDS_MAX)
    assert len(items(client_of(moved), "orders")) == 5
    expected = set(map(peer_address, moved.nodes))
    wait_until(lambda: expected <= set(re.findall(r"127[\d.:]+", stator(first, "nodes", "list"))), SECONDS_MAX)


def clone_as_documented(source, target, cleanup):
    """Runs the two commands from docs/operations/backups.md. Returns the clone and the output of `stator clone`."""
    page = (Path(__file__).parents[2] / "docs/operations/backups.md").read_text()
    section = page.split("## If you clone a cluster")[1].split("\n## ")[0]
    port, peer_port = free_ports(2)
    local = {"/mnt/snapshot": source, "/var/lib/staging": target}
    local |= {"127.0.0.1:8010": f"127.0.0.1:{port}", "127.0.0.1:8110": f"127.0.0.1:{peer_port}"}
    commands = re.findall(r"^ +stator (.+)$", section, re.MULTILINE)
    cloning, starting = ([str(local.get(word, word)) for word in command.split()] for command in commands)
    done = subprocess.run([binary(), *cloning], capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stderr
    node = Node([*starting, "--memory", "512MiB"], port, target.with_suffix(".log"), target)
    cleanup.callback(node.kill)
    return clusters.start(Cluster([node], ROOT_KEY, ROOT_SECRET), SECONDS_MAX), done.stdout


def add_mapping(cluster):
    stream = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    create_table(client_of(cluster), "events", StreamSpecification=stream)
    functions = lambda_client(cluster)
    code = {"ZipFile": zipped(app="def handle(event, context): pass")}
    runtime = f"python3.{sys.version_info.minor}"
    functions.create_function(FunctionName="f", Runtime=runtime, Handler="app.handle", Role=ROLE, Code=code)
    functions.invoke(FunctionName="f", InvocationType="Event")
    source = client_of(cluster).describe_table(TableName="events")["Table"]["LatestStreamArn"]
    created = functions.create_event_source_mapping(FunctionName="f", EventSourceArn=source, StartingPosition="LATEST")
    wait_until(lambda: mapping_state(cluster, created["UUID"]) == "Enabled", SECONDS_MAX)
    return created["UUID"]


def mapping_state(cluster, uuid):
    return lambda_client(cluster).get_event_source_mapping(UUID=uuid)["State"]


def test_clone_has_the_data_and_is_independent_of_original(three_node_cluster, tmp_path, cleanup):
    original = three_node_cluster.nodes[0]
    recover(client_of(three_node_cluster), "orders")
    back_up(original, "orders")
    mapping = add_mapping(three_node_cluster)
    source = complete_snapshot(three_node_cluster.nodes[2], tmp_path / "snapshot")
    clone, printed = clone_as_documented(source, tmp_path / "staging", cleanup)
    (node,) = clone.nodes
    assert (
        "event source mappings disabled: 1" in printed and "backups that stay with the original cluster: 1" in printed
    )
    assert node.status()["cluster_id"] != original.status()["cluster_id"]
    assert (node.data / "tls" / "ca.pem").read_text() != (original.data / "tls" / "ca.pem").read_text()

    fill(client_of(clone), "orders", [5])
    assert (len(items(client_of(clone), "orders")), len(items(client_of(three_node_cluster), "orders"))) == (6, 5)
    wait_until(lambda: mapping_state(clone, mapping) == "Disabled", SECONDS_MAX)
    assert (len(backups(node, "orders")), len(backups(original, "orders"))) == (0, 1)
    wait_healthy(node)
    assert lambda_client(clone).invoke(FunctionName="f", InvocationType="Event")["StatusCode"] == 202
    back_up(node, "orders")
    joined = on_new_ports(tmp_path / "joined", cleanup, "--join", peer_address(node)).start().wait_ready(SECONDS_MAX)
    assert len(items(client_of(Cluster([joined], ROOT_KEY, ROOT_SECRET)), "orders")) == 6
    assert [node.process.poll() for node in three_node_cluster.nodes] == [None] * 3


def open_websocket(cluster, cleanup):
    api = WebSocketApi(cluster)
    api.route("$disconnect", Function(cluster))
    cleanup.enter_context(api.open())


def start_execution(cluster, _):
    role = create_role(cluster, allow("logs:*"), trust=trust_policy(Service="states.amazonaws.com"))
    definition = {"StartAt": "wait", "States": {"wait": {"Type": "Wait", "Seconds": 3_600, "End": True}}}
    states = connect("stepfunctions", cluster)
    machine = states.create_state_machine(name="waiting", definition=json.dumps(definition), roleArn=role)
    states.start_execution(stateMachineArn=machine["stateMachineArn"])


@pytest.mark.slow
@pytest.mark.parametrize("table, add_row", [("api-connections", open_websocket), ("executions", start_execution)])
def test_clone_drops_the_table_of_work_that_the_original_finishes(tmp_path, cleanup, table, add_row):
    def rows(cluster):
        partitions = cluster.nodes[0].status()["partitions"]
        return sum(partition["items"] for partition in partitions if partition["table"] == f"stator:{table}")

    original = clusters.start(clusters.with_web(clusters.started_nodes(tmp_path, 1)), SECONDS_MAX)
    cleanup.callback(original.kill)
    add_row(original, cleanup)
    wait_until(lambda: rows(original), SECONDS_MAX, "the row")
    clone, _ = clone_as_documented(snapshot(original.nodes[0], tmp_path / "snapshot"), tmp_path / "staging", cleanup)
    # A clone that kept the table would empty it by delivering `$disconnect`, so wait for the table to disappear.
    wait_until(lambda: f"stator:{table}" not in json.dumps(clone.nodes[0].status()["partitions"]), SECONDS_MAX)
    assert rows(original)


def test_cloned_cluster_has_no_region_links_or_global_table_replicas(tmp_path, cleanup):
    home, away = cleanup.enter_context(two_regions.started(tmp_path))
    two_regions.link(home, away)
    two_regions.make_table(home, away)
    table = {"TableName": two_regions.TABLE}
    home.client().put_item(**table, Item={"writer": {"S": "original"}, "number": {"N": "1"}})
    clone, printed = clone_as_documented(snapshot(home.node, tmp_path / "snapshot"), tmp_path / "staging", cleanup)
    assert "region links removed: 1" in printed and clone.nodes[0].ask("regions", "list")["regions"] == []
    client = client_of(clone)
    assert not client.describe_table(**table)["Table"].get("Replicas")
    client.put_item(**table, Item={"writer": {"S": "clone"}, "number": {"N": "1"}})
    assert client.scan(**table, ConsistentRead=True)["Count"] == 2
    wait_healthy(clone.nodes[0])
    client.delete_table(**table)
    home.client().put_item(**table, Item={"writer": {"S": "original"}, "number": {"N": "2"}})
    wait_until(lambda: [found["writer"]["S"] for found in away.client().scan(**table)["Items"]] == ["original"] * 2)


def test_clone_rejects_running_source_and_nonempty_target(tmp_path, cleanup):
    def error_of(source, target):
        done = subprocess.run([binary(), "clone", "--from", source, "--to", target], capture_output=True, text=True)
        assert done.returncode == 2
        return done.stderr

    node = on_new_ports(tmp_path / "node", cleanup).start().wait_ready(SECONDS_MAX)
    assert "a node is running there" in error_of(node.data, tmp_path / "clone")
    assert "not a node's data directory" in error_of(tmp_path / "nothing", tmp_path / "clone")
    other = snapshot(node, tmp_path / "other")
    node.stop()
    assert "already contains data" in error_of(node.data, other)


def test_clone_command_fails_and_lists_tables_with_missing_partitions(tmp_path, cleanup):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 4, "--partitions", "8", "--balance", "off"), SECONDS_MAX)
    cleanup.callback(cluster.kill)
    wait_healthy(cluster.nodes[0])
    create_table(client_of(cluster), "orders")
    wait_healthy(cluster.nodes[0])
    cluster.kill()
    command = [binary(), "clone", "--from", cluster.nodes[0].data, "--to", tmp_path / "clone"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    assert done.returncode == 1 and "is missing partitions of these tables: orders" in done.stderr, done.stderr
    assert [path.name for path in (tmp_path / "clone").iterdir()] == ["lock"]


def test_sighup_reloads_certificate_and_all_log_lines_are_json(tmp_path, cleanup):
    def new_certificate():
        command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key.pem -out cert.pem"
        subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
        return (tmp_path / "cert.pem").read_text()

    new_certificate()
    tls = ["--tls-cert", str(tmp_path / "cert.pem"), "--tls-key", str(tmp_path / "key.pem")]
    node = on_new_ports(tmp_path / "node", cleanup, "--log", "json", *tls).start()
    wait_until(lambda: "serves DynamoDB's API" in node.log.read_text(), SECONDS_MAX)
    renewed = new_certificate()
    node.process.send_signal(signal.SIGHUP)
    wait_until(lambda: "SIGHUP" in node.log.read_text())
    assert ssl.get_server_certificate(("127.0.0.1", node.port)) == renewed
    node.stop()
    (node.data / "identity").write_text("damaged")
    assert node.start().process.wait(SECONDS_MAX) == 1
    events = [json.loads(line) for line in node.log.read_text().splitlines()]
    assert events[-1]["level"] == "ERROR" and "is damaged" in events[-1]["message"]
