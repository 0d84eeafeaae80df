"""`stator demo`, in a terminal and with JSON output. test_regions_experiment.py tests it with two regions."""

import http.client
import json
import os
import re
import signal
import subprocess
import sys
import termios
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from cluster import binary, wait_until
from counts import ROOT

sys.path.append(str(ROOT / "examples" / "demo"))
from record import COLORS, Screen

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
def demo(folder, request):
    """A running demo. A test's parameter gives further environment variables."""
    # The demo must not pass the join address or the session token on to its nodes or its shop workload.
    variables = os.environ | {"TMPDIR": str(folder), "STATOR_JOIN": "127.0.0.1:1", "AWS_SESSION_TOKEN": "old"}
    variables |= getattr(request, "param", {})
    command = [binary(), "demo", "--json", "--listen", "127.0.0.1:0"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=variables)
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
    output = demo.communicate(timeout=TIMEOUT_SECONDS)[0]
    assert "the demo healed the remaining faults" in output and "you healed" not in output
    findings = json.loads(output.splitlines()[-1])["findings"]
    assert (demo.returncode, findings["lost"], findings["wrong_accounts"]) == (0, 0, 0) and findings["orders"] > 40
    assert not list(folder.iterdir()) and not any(map(is_running, nodes))


@pytest.mark.slow
def test_demo_fills_an_added_node_and_loses_no_orders(demo):
    wait_for_status(demo, lambda region: region["health"] == "healthy")
    press(demo, "a")
    wait_for_status(demo, lambda region: [node["replicas"] > 0 for node in region["nodes"]] == [True] * 4)
    press(demo, "q")
    findings = json.loads(demo.communicate(timeout=TIMEOUT_SECONDS)[0].splitlines()[-1])["findings"]
    assert (demo.returncode, findings["lost"], findings["wrong_accounts"]) == (0, 0, 0)


class Console:
    """A client of the demo's HTTP server."""

    def __init__(self, url):
        self.address, self.token = urlsplit(url).netloc, url.partition("#token=")[2]

    def request(self, method, path, body=None, **headers):
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT_SECONDS)
        try:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read())
        finally:
            connection.close()

    def call(self, name, expected=200, **body):
        status, reply = self.request("POST", f"/demo/{name}", body or None, Authorization=f"Bearer {self.token}")
        assert status == expected, reply
        return reply

    def wait_for(self, predicate, description):
        wait_until(lambda: predicate(self.call("state")), TIMEOUT_SECONDS, description)
        return self.call("state")

    def client(self, service):
        """Returns a client that signs with the demo's key and never retries."""
        key = self.call("credentials")
        return boto3.client(
            service,
            endpoint_url=f"http://{self.address}",
            region_name="us-east-1",
            aws_access_key_id=key["accessKeyId"],
            aws_secret_access_key=key["secretAccessKey"],
            config=Config(retries={"total_max_attempts": 1}),
        )


def check_access(console):
    assert console.request("GET", "/console/config.json")[1]["authentication"] == "demo"
    assert console.request("POST", "/demo/credentials")[0] == 401
    assert console.request("POST", "/demo/credentials", Authorization="Bearer " + "0" * 32)[0] == 401
    for path in ("/demo/credentials", "/"):
        assert console.request("POST", path, Authorization=f"Bearer {console.token}", Host="example.com")[0] == 403


def check_failover(console):
    """Kills each node in turn. Only the first kill waits for an election, to keep the test short."""
    client = console.client("dynamodb")

    def is_served():
        try:
            return client.describe_table(TableName="orders")["Table"]["StreamSpecification"]["StreamEnabled"]
        except ClientError as error:
            # A node that has just restarted may itself be unavailable, but the demo must not pick the killed one.
            assert "did not answer" not in str(error)
            return False

    def has_election(state):
        killed_at = state["faults"][0]["from"]
        return any(event["kind"] == "election" and event["at"] > killed_at for event in state["events"])

    nodes = sorted(console.call("state")["regions"][0]["nodes"], key=lambda node: -node["leaders"])
    for node in nodes:
        console.call("command", command="kill", node=node["id"])
        assert "already killed" in console.call("command", 409, command="pause", node=node["id"])["message"]
        wait_until(is_served, TIMEOUT_SECONDS, "a response from another node")
        console.wait_for(has_election, "an election")
        console.call("command", command="heal", node=node["id"])
        console.wait_for(lambda state: state["regions"][0]["health"] == "healthy", "a healthy cluster")
    faults = [(fault["kind"], fault["node"], fault["until"] is None) for fault in console.call("state")["faults"]]
    assert faults == [("killed", node["id"], False) for node in nodes]


def check_application(console, functions):
    """Waits for the API and the workflow, and calls them. `functions` are the names that the demo must have created."""
    apis, workflows = console.client("apigateway"), console.client("stepfunctions")

    def deployed_api():
        ids = [api["id"] for api in apis.get_rest_apis()["items"]]
        return next((id for id in ids if apis.get_stages(restApiId=id)["item"]), None)

    def has_succeeded():
        arns = [machine["stateMachineArn"] for machine in workflows.list_state_machines()["stateMachines"]]
        return arns and workflows.list_executions(stateMachineArn=arns[0], statusFilter="SUCCEEDED")["executions"]

    api = wait_until(deployed_api, TIMEOUT_SECONDS, "the API")
    wait_until(has_succeeded, TIMEOUT_SECONDS, "an execution of the workflow")
    assert [one["FunctionName"] for one in console.client("lambda").list_functions()["Functions"]] == functions

    def get(path):
        request = {"collection": "restapis", "id": api, "method": "GET", "path": path, "headers": [], "body": ""}
        key, target = console.call("credentials"), {"X-Amz-Target": "StatorApiGateway.SendTestRequest"}
        signed = AWSRequest("POST", f"http://{console.address}/", target, json.dumps(request))
        SigV4Auth(Credentials(key["accessKeyId"], key["secretAccessKey"]), "apigateway", "us-east-1").add_auth(signed)
        return json.loads(console.request("POST", "/", request, **signed.headers)[1]["body"])

    assert get("/live/")["Count"] > 0
    assert get("/live/discount?orders=3").get("percent") == (3 if functions else None)


def check_large_object(console):
    s3, data = console.client("s3"), os.urandom(33 << 20)
    s3.create_bucket(Bucket="large")
    s3.put_object(Bucket="large", Key="a", Body=data)
    assert s3.get_object(Bucket="large", Key="a")["Body"].read() == data


def check_new_run(console):
    console.call("command", 409, command="new-run")
    console.call("command", command="finish")
    state = console.wait_for(lambda state: state["phase"] == "finished", "the verdict")
    assert state["verdict"]["passed"] and "removed" not in state["verdict"]["text"], state["verdict"]
    assert [second["second"] for second in state["seconds"]] == list(range(int(state["now"])))
    rest = console.call("state", run=1, fromSecond=1, fromEvent=2)
    assert (rest["seconds"], rest["events"]) == (state["seconds"][1:], state["events"][2:])

    console.call("command", command="new-run")
    console.wait_for(lambda state: state["regions"][0]["orders"] > 0, "an order of the second run")
    second = console.call("state", run=1, fromEvent=1_000)
    assert (second["run"], second["faults"], second["verdict"], second["events"][0]["id"]) == (2, [], None, 0)
    return state["regions"][0]["orders"]


@pytest.mark.slow
def test_demo_console_needs_the_token_survives_each_node_and_records_runs(demo, folder):
    console = Console(wait_for_status(demo, lambda region: True)["console"])
    # Keep reading the demo's output, because the demo stalls if the pipe is full.
    with ThreadPoolExecutor(1) as pool:
        lines = pool.submit(demo.stdout.readlines)
        try:
            check_access(console)
            console.wait_for(lambda state: state["phase"] == "running", "the start of the run")
            assert "no node 0" in console.call("command", 409, command="kill", node=0)["message"]
            # The first fault hits while the demo creates its application.
            check_failover(console)
            check_application(console, ["discount"])
            orders_of_first_run = check_new_run(console)
            press(demo, "q")
            assert demo.wait(TIMEOUT_SECONDS) == 0
        finally:
            demo.kill()
    assert json.loads(lines.result()[-1])["findings"]["orders"] > orders_of_first_run
    assert not list(folder.iterdir())


@pytest.mark.slow
@pytest.mark.parametrize("demo", [{"PATH": "/nonexistent"}], indirect=True)
def test_demo_without_python_skips_only_the_function_and_serves_large_objects(demo):
    console = Console(wait_for_status(demo, lambda region: True)["console"])
    with ThreadPoolExecutor(1) as pool:
        pool.submit(demo.stdout.read)
        try:
            check_application(console, [])
            state = console.wait_for(lambda state: state["regions"][0]["health"] == "healthy", "a healthy cluster")
            check_large_object(console)
        finally:
            demo.kill()
    assert "skipped the function discount: it needs python3 in PATH" in [event["message"] for event in state["events"]]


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
        url = re.match(rb"Console: (http://\S+/console/#token=\w{32})", screen.output)[1]
        assert url.decode() in screen.text()
        screen.press("k\x1b[?1;2c")
        for text in ("KILLED", "you killed node", "DEGRADED", "the other two nodes now lead all partitions"):
            shows(text)
        assert "ISOLATED" not in screen.text()
        os.kill(int(nodes_of(screen.process)[0]), signal.SIGKILL)
        shows("has exited: press r to restart it")
        assert {style for row in screen.rows() for style, _ in row} <= COLORS.keys()
        screen.press("\x03")  # Ctrl-C
        screen.read(TIMEOUT_SECONDS)
        assert screen.process.wait(TIMEOUT_SECONDS) == 0 and screen.output.endswith(b"\x1b[?25h\x1b[?1049l")
        assert termios.tcgetattr(screen.terminal)[3] & termios.ECHO and not list(folder.iterdir())
    finally:
        screen.process.kill()


def test_demo_as_a_background_job_prints_lines_and_leaves_the_terminal_alone(folder):
    script = '"$0" demo --listen 127.0.0.1:0 & wait'
    take_terminal = "import os, sys; os.login_tty(0); os.execvp('sh', sys.argv[1:])"
    screen = Screen([sys.executable, "-c", take_terminal, "sh", "-mc", script, binary()], TMPDIR=str(folder))
    try:
        wait_until(lambda: screen.read(0.1) or b"the shop is open" in screen.output, TIMEOUT_SECONDS, "the first event")
        assert b"\x1b" not in screen.output and termios.tcgetattr(screen.terminal)[3] & termios.ECHO
    finally:
        for job in nodes_of(screen.process):
            os.kill(int(job), signal.SIGKILL)
        screen.process.wait(TIMEOUT_SECONDS)
