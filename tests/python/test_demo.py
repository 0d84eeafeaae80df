"""`stator demo`, in a terminal and with JSON output. test_regions_experiment.py tests it with two regions."""

import json
import os
import re
import signal
import subprocess
import sys
import termios
from pathlib import Path

import boto3
import pytest

from cluster import binary, wait_until
from counts import ROOT

sys.path.append(str(ROOT / "examples" / "demo"))
from record import Screen

TIMEOUT_SECONDS = 120


def nodes_of(process):
    return Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


@pytest.fixture
def folder(tmp_path_factory):
    """A temporary folder with a short name, because it holds Unix sockets, whose path length is limited."""
    return tmp_path_factory.mktemp("d")


@pytest.fixture
def demo(folder):
    # The demo must not pass the join address or the session token on to its nodes or its shop workload.
    variables = os.environ | {"TMPDIR": str(folder), "STATOR_JOIN": "127.0.0.1:1", "AWS_SESSION_TOKEN": "old"}
    process = subprocess.Popen(
        [binary(), "demo", "--json"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=variables
    )
    yield process
    process.kill()
    process.wait()


def wait_for_status(demo, predicate):
    """Returns the first status line of the demo whose first region satisfies `predicate`."""
    started_at = None
    while not predicate((status := json.loads(demo.stdout.readline()))["regions"][0]):
        started_at = started_at or status["at"]
        assert status["at"] < started_at + TIMEOUT_SECONDS, status
    return status


def press(demo, key):
    demo.stdin.write(key)
    demo.stdin.flush()


def test_demo_loses_no_orders_under_faults_and_cleans_up_on_quit(demo, folder):
    access = Path(wait_for_status(demo, lambda region: region["health"] == "healthy")["access"]).read_text()
    given = dict(re.findall(r"(AWS_\w+)=(\S+)", access))
    keys = {"aws_access_key_id": given["AWS_ACCESS_KEY_ID"], "aws_secret_access_key": given["AWS_SECRET_ACCESS_KEY"]}
    client = boto3.client("dynamodb", endpoint_url=given["AWS_ENDPOINT_URL"], region_name=given["AWS_REGION"], **keys)
    assert client.list_tables()["TableNames"] == ["accounts", "orders", "prices"]

    for key, fault in {"p": "paused", "c": "isolated"}.items():
        press(demo, key)

        def is_taken_over(region):
            states = [(node["fault"], node["leads"]) for node in region["nodes"]]
            return region["health"] == "degraded" and (fault, 0) in states

        orders = wait_for_status(demo, is_taken_over)["regions"][0]["orders"]
        wait_for_status(demo, lambda region: region["orders"] > orders + 20)
        press(demo, "r")
        wait_for_status(demo, lambda region: region["health"] == "healthy")
    press(demo, "kk")
    wait_for_status(demo, lambda region: region["health"] == "unavailable")
    nodes = nodes_of(demo)
    assert len(nodes) == 1
    press(demo, "q")
    findings = json.loads(demo.communicate(timeout=TIMEOUT_SECONDS)[0].splitlines()[-1])["findings"]
    assert (demo.returncode, findings["lost"], findings["wrong_accounts"]) == (0, 0, 0) and findings["orders"] > 40
    assert not list(folder.iterdir()) and not any(map(is_running, nodes))


def test_demo_fills_an_added_node_and_loses_no_orders(demo):
    wait_for_status(demo, lambda region: region["health"] == "healthy")
    press(demo, "a")
    wait_for_status(demo, lambda region: [node["replicas"] > 0 for node in region["nodes"]] == [True] * 4)
    press(demo, "q")
    findings = json.loads(demo.communicate(timeout=TIMEOUT_SECONDS)[0].splitlines()[-1])["findings"]
    assert (demo.returncode, findings["lost"], findings["wrong_accounts"]) == (0, 0, 0)


def test_nodes_do_not_outlive_a_demo_that_is_killed(demo):
    wait_for_status(demo, lambda region: True)
    nodes = nodes_of(demo)
    assert len(nodes) == 3
    os.kill(int(nodes[0]), signal.SIGSTOP)
    demo.kill()
    wait_until(lambda: not any(map(is_running, nodes)), description="the exit of all nodes")


def test_demo_screen_shows_a_killed_node_and_restores_the_terminal_on_exit(folder):
    screen = Screen([binary(), "demo"], TMPDIR=str(folder))

    def shows(text):
        wait_until(lambda: screen.read(0.1) or text in screen.text(), TIMEOUT_SECONDS, f"{text!r} on the screen")

    try:
        shows("HEALTHY  all 3 nodes are up")
        assert not termios.tcgetattr(screen.terminal)[3] & termios.ECHO
        screen.press("k\x1b[?1;2c")
        for text in ("KILLED", "you killed node", "DEGRADED", "the other two nodes now lead all partitions"):
            shows(text)
        assert "ISOLATED" not in screen.text()
        os.kill(int(nodes_of(screen.process)[0]), signal.SIGKILL)
        shows("has exited: press r to restart it")
        screen.process.send_signal(signal.SIGINT)
        screen.read(TIMEOUT_SECONDS)
        assert screen.process.wait(TIMEOUT_SECONDS) == 0 and screen.output.endswith(b"\x1b[?25h\x1b[?1049l")
        assert termios.tcgetattr(screen.terminal)[3] & termios.ECHO and not list(folder.iterdir())
    finally:
        screen.process.kill()
