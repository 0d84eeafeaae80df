"""APIs on real clusters: redeploys and crashes under load, limits across nodes, idle clients, and a restore."""

import collections
import contextlib
import http.client
import itertools
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import cluster as clusters
from cluster import wait_until
from iam import create_role
from test_backup_commands import KEY, back_up
from test_backups import recover
from test_cluster_backup import contents, restore, wait_for_snapshot
from test_triggers import create_table
from web import Endpoint, Function, HttpApi, RestApi, connect, replacements

pytestmark = pytest.mark.slow
# Opens 1,000 connections and holds them until its input ends. They send nothing, part of a head, or part of a body.
# Each process has its own limit on open files, so several together can exceed that of the tests.
STALLED_CLIENTS = r"""
import contextlib, socket, sys

address, host = sys.argv[1:]
head = f"POST /live/ HTTP/1.1\r\nHost: {host}\r\n"
starts, held = ["", head, head + "Content-Length: 5000000\r\n\r\nx"], []
for number in range(1000):
    held.append(socket.create_connection(tuple(address.split(":")), timeout=60))
    with contextlib.suppress(ConnectionError):
        held[-1].sendall(starts[number % 3].encode())
print("connected", flush=True)
sys.stdin.read()
"""


@pytest.fixture
def start(tmp_path_factory):
    """Returns a function that starts a cluster with public listeners and an archive key."""
    with contextlib.ExitStack() as stack:

        def start(count, *flags):
            cluster = clusters.with_web(clusters.started_nodes(tmp_path_factory.mktemp("apis"), count, *flags))
            stack.callback(cluster.kill)
            for node in cluster.nodes:
                node.variables = {"STATOR_ARCHIVE_KEY": KEY}
            return clusters.start(cluster)

        yield start


def deploy_all(cluster):
    """Returns a REST API, an HTTP API and a function URL of one function, once every node serves them."""
    function = Function(cluster)
    rest_api = RestApi(cluster).route("ANY /", function).deploy()
    endpoints = rest_api, HttpApi(cluster, Target=function.arn), function.create_public_url()
    for endpoint in endpoints:
        endpoint.wait_for(200)
    return endpoints


class Load:
    """Sends GETs to each of `nodes` from its own thread. `outcomes` has the statuses and exceptions by node."""

    def __init__(self, endpoints, nodes=(0, 1, 2), **request):
        self.outcomes, self.stopped = {node: [] for node in nodes}, threading.Event()
        self.threads = [threading.Thread(target=self.run, args=(endpoints, node, request)) for node in nodes]

    def run(self, endpoints, node, request):
        endpoints = itertools.cycle(endpoints)
        while not self.stopped.wait(0.005):
            try:
                self.outcomes[node].append(next(endpoints).get(node=node, **request).status)
            except (OSError, http.client.HTTPException) as error:
                self.outcomes[node].append(repr(error))

    def wait_for_more(self, count):
        """Fails only if a thread stalls, because the rate depends on the machine."""
        for outcomes, before in [(outcomes, len(outcomes)) for outcomes in self.outcomes.values()]:
            for sent in range(before, before + count):
                wait_until(lambda: len(outcomes) > sent, description="the next request")

    def totals(self):
        return collections.Counter(itertools.chain(*self.outcomes.values()))

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        for thread in self.threads:
            thread.join()


def test_redeploy_under_load_fails_no_request(start):
    cluster = start(3)
    rest_api, http_api, _ = endpoints = deploy_all(cluster)
    function = Function(cluster)
    with Load(endpoints) as load:
        for number in range(10):
            previous = rest_api.call("get_stage", stageName="live")["deploymentId"]
            rest_api.call("delete_method", **rest_api.method("ANY /"))
            load.wait_for_more(6)
            rest_api.route("ANY /", function).mock(f"GET /{number}").deploy()
            rest_api.call("delete_deployment", deploymentId=previous)
            http_api.route(f"GET /{number}", function)
            rest_api.wait_for(200, f"/{number}")
    assert set(load.totals()) == {200}


@pytest.mark.serial
def test_routes_keep_serving_after_one_node_is_killed_and_without_a_catalog_leader(start):
    cluster = start(3)
    endpoints = deploy_all(cluster)
    for killed, survivors in [(0, [1, 2]), (1, [2])]:
        with Load(endpoints, survivors) as load:
            load.wait_for_more(30)
            cluster.nodes[killed].kill()
            # These take at least 10 s, which is longer than an election or a lease.
            load.wait_for_more(2_000)
        assert set(load.totals()) == {200}, f"after node {killed} was killed"
    for node in cluster.nodes[:2]:
        node.start()
    for node in cluster.nodes:
        node.wait_ready()
    for endpoint in endpoints:
        endpoint.wait_for(200)


def test_parallel_changes_through_different_nodes_all_take_effect(three_nodes):
    api, keys = HttpApi(three_nodes), [f"GET /{number}" for number in range(24)]
    clients = [connect("apigatewayv2", three_nodes, node) for node in range(3)]
    with ThreadPoolExecutor(6) as threads:
        list(threads.map(lambda client, key: client.create_route(ApiId=api.id, RouteKey=key), clients * 8, keys))
    assert {route["RouteKey"] for route in api.call("get_routes")["Items"]} == set(keys)


@pytest.mark.serial
def test_200_parallel_requests_to_a_function_with_room_for_five_all_succeed(start):
    cluster = start(1, "--functions-memory", "1280MiB")
    function, barrier = Function(cluster, MemorySize=128), threading.Barrier(200)
    api = HttpApi(cluster, Target=function.arn)

    def request(_):
        barrier.wait(60)
        return api.get("/?sleep=0.02").status

    with ThreadPoolExecutor(200) as threads:
        assert collections.Counter(threads.map(request, range(200))) == {200: 200}
    assert 1 <= cluster.metric(f'stator_functions_cold_starts_total{{function="{function.name}"}}') <= 5


def api_with_key(cluster, **limits):
    """Returns a REST API and an unused API key, once every node knows both."""
    api = RestApi(cluster).mock("GET /", apiKeyRequired=True).deploy()
    key = api.create_key(**limits)
    # Nodes apply changes in order, so a node that accepts a later key also has this one.
    api.wait_for(200, headers=api.create_key().headers)
    return api, key


@pytest.mark.parametrize("nodes", [[2], [0, 1, 2]], ids=["one node", "three nodes"])
@pytest.mark.serial
def test_rate_limit_passes_90_to_110_percent(three_nodes, nodes):
    rate = 20
    api, key = api_with_key(three_nodes, throttle={"rateLimit": rate, "burstLimit": rate})
    with Load([api], nodes, headers=key.headers) as load:
        # The first requests use up the burst.
        load.wait_for_more(500)
        before, started = load.totals()[200], time.monotonic()
        load.wait_for_more(3_000)
        passed, seconds = load.totals()[200] - before, time.monotonic() - started
    assert set(load.totals()) == {200, 429}
    assert passed / seconds == pytest.approx(rate, rel=0.1)


@pytest.mark.usefixtures("same_utc_day")
def test_quota_is_shared_by_all_nodes(three_nodes):
    api, key = api_with_key(three_nodes, quota={"limit": 100, "period": "MONTH"})
    with Load([api], headers=key.headers) as load:
        load.wait_for_more(150)
    assert set(load.totals()) == {200, 429} and load.totals()[200] == 100


@pytest.mark.usefixtures("same_utc_day")
def test_quota_is_not_exceeded_after_all_nodes_crash(start):
    cluster = start(3)
    api, key = api_with_key(cluster, quota={"limit": 200, "period": "MONTH"})
    assert [api.get(node=number % 3, headers=key.headers).status for number in range(50)] == [200] * 50
    cluster.kill()
    clusters.start(cluster)
    with Load([api], headers=key.headers) as load:
        wait_until(lambda: load.totals()[200], description="a request within the quota")
        load.wait_for_more(250)
    assert load.totals()[200] <= 150
    assert api.get(headers=key.headers).error() == (429, "Limit Exceeded")


def test_disabled_key_is_refused_by_every_node(three_nodes):
    api, key = api_with_key(three_nodes)
    api.wait_for(200, headers=key.headers)
    api.client.update_api_key(apiKey=key.id, patchOperations=replacements({"/enabled": "false"}))
    api.wait_for(403, headers=key.headers)


def test_20000_idle_or_slow_public_connections_do_not_affect_database_clients(start):
    cluster = start(1)
    (api, _, _), client, node = deploy_all(cluster), cluster.client(attempts_max=1), cluster.nodes[0]
    create_table(client, "orders")
    command = [sys.executable, "-c", STALLED_CLIENTS, node.web, api.origin.removeprefix("http://")]
    with contextlib.ExitStack() as stack:
        for number in range(20):
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            item, new_client = {"pk": {"S": str(number)}}, cluster.client(attempts_max=1)
            client.put_item(TableName="orders", Item=item)
            assert process.stdout.readline() == b"connected\n"
            assert new_client.get_item(TableName="orders", Key=item, ConsistentRead=True)["Item"] == item
        assert "stator_web_dropped_connections_total{" in node.metrics()
        assert cluster.metric('stator_gateway_evicted_connections_total{limit="connections"}') == 0
        assert api.get().status == 200


def back_up_metadata(cluster, archive):
    """Waits until the archive has the cluster's metadata, which it gets only after the first backup of a table."""
    create_table(cluster.client(), "orders")
    recover(cluster.client(), "orders")
    back_up(cluster.nodes[0], "orders")
    # `wait_for_snapshot` changes this role.
    create_role(cluster, name="worker")
    wait_for_snapshot(cluster, archive)


def test_restore_cluster_brings_back_apis_keys_and_function_urls_under_the_same_hosts(start, tmp_path):
    archive, domain = tmp_path / "archive", ("--web-domain", "http://example.com")
    lost = start(1, "--archive", str(archive), "--archive-interval", "1s", *domain)
    endpoints, (protected, key) = deploy_all(lost), api_with_key(lost)
    protected.mock("GET /draft")
    back_up_metadata(lost, archive)
    lost.kill()
    assert key.headers["x-api-key"].encode() not in contents(archive)

    restored = start(1, *domain)
    assert "the cluster is restored" in restore(restored, archive)
    for endpoint in endpoints:
        assert Endpoint(restored, endpoint.url).get().status == 200, endpoint.url
    api = Endpoint(restored, protected.url)
    assert (api.get(headers=key.headers).status, api.get().status, api.get("/draft").status) == (200, 403, 403)
    connect("apigateway", restored).create_deployment(restApiId=protected.id, stageName="live")
    assert api.get("/draft").status == 200
