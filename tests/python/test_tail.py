"""`stator tail`: the records of a stream as they come, on one node and three."""

import json
import os
import signal
import subprocess
import threading

import boto3
import pytest

import cluster as clusters
from cluster import binary, wait_until
from test_streams import change_stream, create, everything, latest, text

WAIT_SECONDS_MAX = 60


@pytest.fixture(scope="module", params=[1, 3])
def nodes(request, tmp_path_factory):
    """Nodes with sockets to ask: the fixtures of all tests have one node without."""
    cluster = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("tail"), request.param, "--partitions", "4"))
    yield cluster
    cluster.kill()


@pytest.fixture
def table(nodes, table_name):
    create(nodes.client(attempts_max=10), table_name)
    return table_name


def command(nodes, table, *more):
    return [binary(), "tail", table, "--data", str(nodes.nodes[0].data), *more]


def told(nodes, table, *more):
    """Runs a tail to its end: the records, and the token with which the next one goes on."""
    done = subprocess.run(command(nodes, table, *more), capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()], done.stderr.split()[-1]


def refused(nodes, table, *more):
    done = subprocess.run(command(nodes, table, *more), capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 1 and done.stdout == ""
    return done.stderr


class Following:
    """A tail that goes on until it is interrupted."""

    def __init__(self, nodes, table, *more):
        self.process = subprocess.Popen(
            command(nodes, table, *more), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        self.records = []
        self.reading = threading.Thread(target=self._read, daemon=True)
        self.reading.start()

    def _read(self):
        for line in self.process.stdout:
            self.records.append(json.loads(line))

    def wait(self, count):
        wait_until(lambda: len(self.records) >= count, WAIT_SECONDS_MAX, f"{count} records")
        return self.records

    def interrupt(self):
        """The token with which the next one goes on."""
        self.process.send_signal(signal.SIGINT)
        assert self.process.wait(WAIT_SECONDS_MAX) == 0
        self.reading.join(WAIT_SECONDS_MAX)
        return self.process.stderr.read().split()[-1]


def put(client, table, key, version):
    client.put_item(TableName=table, Item=text(h=key, v=str(version)))


def versions(records):
    """What came of each key, in order."""
    found = {}
    for record in records:
        change = record["dynamodb"]
        found.setdefault(change["Keys"]["h"]["S"], []).append(int(change["NewImage"]["v"]["S"]))
    return found


def test_records_are_those_of_the_api_and_a_token_goes_on(nodes, table):
    client = nodes.client()
    for number in range(120):
        put(client, table, f"key-{number % 20}", number)
    whole, _ = told(nodes, table, "--from", "beginning", "--limit", "120")
    assert versions(whole) == {f"key-{key}": list(range(key, 120, 20)) for key in range(20)}
    streams = boto3.client("dynamodbstreams", **nodes._settings(0, 3, 30, {}))
    api = {record["eventID"]: record["dynamodb"] for record in everything(streams, latest(client, table))}
    assert len(api) == 120
    for record in whole:
        shown = api[record["eventID"]]
        assert shown.pop("ApproximateCreationDateTime").timestamp() == record["dynamodb"].pop("ApproximateCreationDateTime")
        assert record["dynamodb"] == shown
    parts, token = [], "beginning"
    for limit in [1, 50, 69]:
        part, token = told(nodes, table, "--from", token, "--limit", str(limit))
        assert len(part) == limit
        parts += part
    assert versions(parts) == versions(whole)


def test_new_records_come_until_it_is_interrupted(nodes, table):
    client = nodes.client()
    put(client, table, "old", 1)
    following = Following(nodes, table)
    # Where it begins is known when something came.
    number = 0
    while not following.records:
        number += 1
        put(client, table, "new", number)
    first = versions(following.wait(1))["new"][0]
    put(client, table, "new", number + 1)
    wait_until(lambda: versions(following.records)["new"][-1] == number + 1, WAIT_SECONDS_MAX)
    assert versions(following.records) == {"new": list(range(first, number + 2))}
    token = following.interrupt()
    put(client, table, "new", number + 2)
    assert versions(told(nodes, table, "--from", token, "--limit", "1")[0]) == {"new": [number + 2]}


def test_who_reads_nothing_holds_up_nobody(nodes, table):
    """Far more than pipes and buffers take."""
    client, body = nodes.client(), "x" * 300_000
    slow = subprocess.Popen(command(nodes, table, "--from", "beginning", "--limit", "100"), stdout=subprocess.PIPE, text=True)
    for number in range(100):
        client.put_item(TableName=table, Item=text(h=f"key-{number % 7}", v=str(number), body=body))
    expected = {f"key-{key}": list(range(key, 100, 7)) for key in range(7)}
    assert versions(told(nodes, table, "--from", "beginning", "--limit", "100")[0]) == expected
    assert slow.poll() is None, "it is not read, and cannot have ended"
    assert versions(json.loads(line) for line in slow.stdout) == expected
    assert slow.wait(WAIT_SECONDS_MAX) == 0


def test_a_tail_ends_with_its_stream(nodes, table):
    client = nodes.client()
    put(client, table, "a", 1)
    following = Following(nodes, table, "--from", "beginning")
    following.wait(1)
    change_stream(client, table, {"StreamEnabled": False})
    assert following.process.wait(WAIT_SECONDS_MAX) == 0
    assert "the stream has ended" in following.process.stderr.read()
    assert versions(following.records) == {"a": [1]}
    done = subprocess.run(command(nodes, table, "--from", "beginning"), capture_output=True, text=True)
    assert versions(json.loads(line) for line in done.stdout.splitlines()) == {"a": [1]}


def test_a_tail_to_a_full_disk_fails_with_a_token_that_loses_no_record(nodes, table):
    put(nodes.client(), table, "a", 1)
    words = command(nodes, table, "--from", "beginning", "--limit", "1")
    with open("/dev/full", "w") as full:
        done = subprocess.run(words, stdout=full, stderr=subprocess.PIPE, text=True, timeout=WAIT_SECONDS_MAX)
    assert done.returncode == 1 and "No space left" in done.stderr
    token = done.stderr.split("--from ")[1].split()[0]
    assert versions(told(nodes, table, "--from", token, "--limit", "1")[0]) == {"a": [1]}


@pytest.mark.parametrize("words", ["status", "status --watch", "nodes list", "tables list", "join-secret"])
def test_a_command_whose_output_is_lost_fails(nodes, words):
    def run(output):
        line = [binary(), *words.split(), "--data", str(nodes.nodes[0].data)]
        done = subprocess.run(line, stdout=output, stderr=subprocess.PIPE, text=True, timeout=WAIT_SECONDS_MAX)
        return done.returncode, "the output is incomplete" in done.stderr

    reader, writer = os.pipe()
    os.close(reader)
    with open("/dev/full", "w") as full, open(writer, "w") as closed:
        assert (run(full), run(closed)) == ((1, True), (141, False))


def test_what_cannot_be_followed_is_named(nodes, table, table_name):
    client = nodes.client()
    assert "no table nothing with a stream" in refused(nodes, "nothing")
    create(client, f"{table_name}-other", view=None)
    assert "UpdateTable" in refused(nodes, f"{table_name}-other")
    assert "not a resume token" in refused(nodes, table, "--from", "yesterday")
    put(client, table, "a", 1)
    _, token = told(nodes, table, "--from", "beginning", "--limit", "1")
    assert "another table" in refused(nodes, f"{table_name}-other", "--from", token)


def test_a_leader_dies_and_nothing_is_missing(nodes, table):
    if len(nodes.nodes) == 1:
        pytest.skip("there is no other node")
    client, following = nodes.client(attempts_max=20), Following(nodes, table, "--from", "beginning")

    def leaders():
        status = nodes.nodes[0].status()
        return [partition["leader"] for partition in status["partitions"] if partition["table"] == table]

    for number in range(100):
        put(client, table, f"key-{number % 10}", number)
    following.wait(1)
    own = nodes.nodes[0].status()["node_id"]
    dead = wait_until(lambda: next((leader for leader in leaders() if leader not in (0, own)), None), what="another leader")
    victim = next(node for node in nodes.nodes[1:] if node.status()["node_id"] == dead)
    victim.kill()
    try:
        for number in range(100, 200):
            put(client, table, f"key-{number % 10}", number)
        assert versions(following.wait(200)) == {f"key-{key}": list(range(key, 200, 10)) for key in range(10)}
        following.interrupt()
    finally:
        victim.start().wait_ready()


def test_a_node_that_stops_ends_its_tails(nodes, table):
    node, client = nodes.nodes[0], nodes.client(attempts_max=20)
    put(client, table, "a", 1)
    following = Following(nodes, table, "--from", "beginning")
    following.wait(1)
    node.stop()
    assert following.process.wait(WAIT_SECONDS_MAX) == 1
    said = following.process.stderr.read()
    assert "the node stops" in said
    node.start().wait_ready()
    put(client, table, "a", 2)
    token = said.splitlines()[0].split()[-1]
    assert versions(told(nodes, table, "--from", token, "--limit", "1")[0]) == {"a": [2]}
