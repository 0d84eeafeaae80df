"""`stator tail`: following the records of a stream, on one node and on three."""

import json
import os
import signal
import subprocess
import threading

import boto3
import pytest

import cluster as clusters
from cluster import binary, wait_until
from node_fixtures import cluster_sizes
from test_streams import change_stream, create, everything, latest, text

TIMEOUT_SECONDS = 60


@pytest.fixture(scope="module", params=cluster_sizes())
def nodes(request, tmp_path_factory):
    """A cluster whose nodes have admin sockets. The shared single-node fixture has none."""
    cluster = clusters.start(
        clusters.started_nodes(tmp_path_factory.mktemp("tail"), request.param, "--partitions", "4")
    )
    yield cluster
    cluster.kill()


@pytest.fixture
def table(nodes, table_name):
    create(nodes.client(attempts_max=10), table_name)
    return table_name


def command(nodes, table, *more):
    return [binary(), "tail", table, "--data", str(nodes.nodes[0].data), *more]


def run_tail(nodes, table, *more):
    """Runs `stator tail` until it exits. Returns the records and the resume token."""
    done = subprocess.run(command(nodes, table, *more), capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()], done.stderr.split()[-1]


def tail_error(nodes, table, *more):
    done = subprocess.run(command(nodes, table, *more), capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 1 and done.stdout == ""
    return done.stderr


class TailProcess:
    """A `stator tail` process that runs until it is interrupted."""

    def __init__(self, nodes, table, *more):
        self.process = subprocess.Popen(
            command(nodes, table, *more), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )
        self.records = []
        self.reading = threading.Thread(target=self._read, daemon=True)
        self.reading.start()

    def _read(self):
        for line in self.process.stdout:
            self.records.append(json.loads(line))

    def wait(self, count):
        wait_until(lambda: len(self.records) >= count, TIMEOUT_SECONDS, f"{count} records")
        return self.records

    def interrupt(self):
        """Sends SIGINT and returns the resume token."""
        self.process.send_signal(signal.SIGINT)
        assert self.process.wait(TIMEOUT_SECONDS) == 0
        self.reading.join(TIMEOUT_SECONDS)
        return self.process.stderr.read().split()[-1]


def put(client, table, key, version):
    client.put_item(TableName=table, Item=text(h=key, v=str(version)))


def versions(records):
    """Returns the versions received for each key, in order."""
    found = {}
    for record in records:
        change = record["dynamodb"]
        found.setdefault(change["Keys"]["h"]["S"], []).append(int(change["NewImage"]["v"]["S"]))
    return found


def test_tail_matches_streams_api_and_resumes_from_token(nodes, table):
    client = nodes.client()
    for number in range(120):
        put(client, table, f"key-{number % 20}", number)
    all_records, _ = run_tail(nodes, table, "--from", "beginning", "--limit", "120")
    assert versions(all_records) == {f"key-{key}": list(range(key, 120, 20)) for key in range(20)}
    streams = boto3.client("dynamodbstreams", **nodes._settings(0, 3, 30, {}))
    api = {record["eventID"]: record["dynamodb"] for record in everything(streams, latest(client, table))}
    assert len(api) == 120
    for record in all_records:
        api_record = api[record["eventID"]]
        assert api_record.pop("ApproximateCreationDateTime").timestamp() == record["dynamodb"].pop(
            "ApproximateCreationDateTime"
        )
        assert record["dynamodb"] == api_record
    parts, token = [], "beginning"
    for limit in [1, 50, 69]:
        part, token = run_tail(nodes, table, "--from", token, "--limit", str(limit))
        assert len(part) == limit
        parts += part
    assert versions(parts) == versions(all_records)


def test_tail_follows_new_records_until_interrupted(nodes, table):
    client = nodes.client()
    put(client, table, "old", 1)
    tail = TailProcess(nodes, table)
    # The tail's start position is unknown until its first record arrives.
    number = 0
    while not tail.records:
        number += 1
        put(client, table, "new", number)
    first = versions(tail.wait(1))["new"][0]
    put(client, table, "new", number + 1)
    wait_until(lambda: versions(tail.records)["new"][-1] == number + 1, TIMEOUT_SECONDS)
    assert versions(tail.records) == {"new": list(range(first, number + 2))}
    token = tail.interrupt()
    put(client, table, "new", number + 2)
    assert versions(run_tail(nodes, table, "--from", token, "--limit", "1")[0]) == {"new": [number + 2]}


def test_stalled_tail_blocks_neither_writers_nor_other_tails(nodes, table):
    """Writes far more data than the pipes and buffers can hold."""
    client, body = nodes.client(), "x" * 300_000
    slow = subprocess.Popen(
        command(nodes, table, "--from", "beginning", "--limit", "100"), stdout=subprocess.PIPE, text=True
    )
    for number in range(100):
        client.put_item(TableName=table, Item=text(h=f"key-{number % 7}", v=str(number), body=body))
    expected = {f"key-{key}": list(range(key, 100, 7)) for key in range(7)}
    assert versions(run_tail(nodes, table, "--from", "beginning", "--limit", "100")[0]) == expected
    assert slow.poll() is None, "the tail must still be blocked on its unread output"
    assert versions(json.loads(line) for line in slow.stdout) == expected
    assert slow.wait(TIMEOUT_SECONDS) == 0


def test_tail_exits_when_stream_is_disabled(nodes, table):
    client = nodes.client()
    put(client, table, "a", 1)
    tail = TailProcess(nodes, table, "--from", "beginning")
    tail.wait(1)
    change_stream(client, table, {"StreamEnabled": False})
    assert tail.process.wait(TIMEOUT_SECONDS) == 0
    assert "the stream has ended" in tail.process.stderr.read()
    assert versions(tail.records) == {"a": [1]}
    done = subprocess.run(command(nodes, table, "--from", "beginning"), capture_output=True, text=True)
    assert versions(json.loads(line) for line in done.stdout.splitlines()) == {"a": [1]}


def test_tail_to_a_full_disk_fails_and_prints_a_resume_token_that_skips_no_record(nodes, table):
    put(nodes.client(), table, "a", 1)
    words = command(nodes, table, "--from", "beginning", "--limit", "1")
    with open("/dev/full", "w") as full:
        done = subprocess.run(words, stdout=full, stderr=subprocess.PIPE, text=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 1 and "No space left" in done.stderr
    token = done.stderr.split("--from ")[1].split()[0]
    assert versions(run_tail(nodes, table, "--from", token, "--limit", "1")[0]) == {"a": [1]}


@pytest.mark.parametrize("words", ["status", "status --watch", "nodes list", "tables list", "join-secret"])
def test_command_fails_if_output_cannot_be_written(nodes, words):
    def run(output):
        line = [binary(), *words.split(), "--data", str(nodes.nodes[0].data)]
        done = subprocess.run(line, stdout=output, stderr=subprocess.PIPE, text=True, timeout=TIMEOUT_SECONDS)
        return done.returncode, "the output is incomplete" in done.stderr

    reader, writer = os.pipe()
    os.close(reader)
    with open("/dev/full", "w") as full, open(writer, "w") as closed:
        assert (run(full), run(closed)) == ((1, True), (141, False))


def test_tail_explains_missing_stream_or_invalid_token(nodes, table, table_name):
    client = nodes.client()
    assert "table nothing does not exist or has no stream" in tail_error(nodes, "nothing")
    create(client, f"{table_name}-other", view=None)
    assert "UpdateTable" in tail_error(nodes, f"{table_name}-other")
    assert "resume token is malformed" in tail_error(nodes, table, "--from", "yesterday")
    put(client, table, "a", 1)
    _, token = run_tail(nodes, table, "--from", "beginning", "--limit", "1")
    assert "another table" in tail_error(nodes, f"{table_name}-other", "--from", token)


@pytest.mark.parametrize("nodes", [3], ids=["three_nodes"], indirect=True)
def test_tail_loses_no_records_when_leader_is_killed(nodes, table):
    client, tail = nodes.client(attempts_max=20), TailProcess(nodes, table, "--from", "beginning")

    def leaders():
        status = nodes.nodes[0].status()
        return [partition["leader"] for partition in status["partitions"] if partition["table"] == table]

    for number in range(100):
        put(client, table, f"key-{number % 10}", number)
    tail.wait(1)
    own = nodes.nodes[0].status()["node_id"]
    dead = wait_until(
        lambda: next((leader for leader in leaders() if leader not in (0, own)), None), description="another leader"
    )
    victim = next(node for node in nodes.nodes[1:] if node.status()["node_id"] == dead)
    victim.kill()
    try:
        for number in range(100, 200):
            put(client, table, f"key-{number % 10}", number)
        assert versions(tail.wait(200)) == {f"key-{key}": list(range(key, 200, 10)) for key in range(10)}
        tail.interrupt()
    finally:
        victim.start().wait_ready()


def test_tail_exits_with_resume_token_when_node_stops(nodes, table):
    node, client = nodes.nodes[0], nodes.client(attempts_max=20)
    put(client, table, "a", 1)
    tail = TailProcess(nodes, table, "--from", "beginning")
    tail.wait(1)
    node.stop()
    assert tail.process.wait(TIMEOUT_SECONDS) == 1
    stderr = tail.process.stderr.read()
    assert "the node is shutting down" in stderr
    node.start().wait_ready()
    put(client, table, "a", 2)
    token = stderr.splitlines()[0].split()[-1]
    assert versions(run_tail(nodes, table, "--from", token, "--limit", "1")[0]) == {"a": [2]}
