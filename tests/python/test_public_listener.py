"""The public listener's threads and connections, its failures in `stator status`, and its URLs in `stator apis`."""

import contextlib
import os
import re
import subprocess

import pytest

import cluster as clusters
from iam import allow, create_user
from oidc import Issuer, Key
from test_api_authorizers import jwt_api
from test_edge_functions import Distribution
from test_javascript_runtime import read
from web import Function, HttpApi, Upstream, stream

NICE = "import os\ndef handle(event, context): return {'statusCode': 200, 'body': str(os.nice(0))}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A node that may call no upstream host. It is not shared, because a status names only five failures."""
    nodes = clusters.start(clusters.with_web(clusters.started_nodes(tmp_path_factory.mktemp("public"), 1)))
    yield nodes
    nodes.kill()


def priorities(node):
    """Returns the names and nice values of the threads that serve requests."""
    tasks = f"{node.process.pid}/task"
    # A thread can exit between the listing and the read.
    stats = filter(None, (read(f"{tasks}/{thread}", "stat") for thread in os.listdir(f"/proc/{tasks}")))
    threads = {(re.search(r"\((.*)\)", stat)[1], int(stat.rsplit(")", 1)[1].split()[16])) for stat in stats}
    return {thread for thread in threads if thread[0] in ("stator", "stator-web")}


def test_only_the_public_threads_have_a_low_priority_after_a_route_starts_a_function(cluster):
    own = os.nice(0)
    assert HttpApi(cluster, Target=Function(cluster, NICE).arn).get().json() == own
    expected = {("stator", own), ("stator-web", min(own + 5, 19))}
    # A new thread has the name and the priority of its parent until it has set its own.
    clusters.wait_until(lambda: priorities(cluster.nodes[0]) == expected, description=f"the priorities {expected}")


def test_stalled_backend_gets_half_of_the_connections_and_another_api_answers(tmp_path, request):
    flags = ["--web-upstream-hosts", "127.0.0.1", "--web-connections-max", "8"]
    cluster = clusters.with_web(clusters.started_nodes(tmp_path, 1, *flags))
    request.addfinalizer(cluster.kill)
    clusters.start(cluster)
    with Upstream() as stalled, Upstream() as healthy, contextlib.ExitStack() as stack:
        api, other = HttpApi(cluster), HttpApi(cluster)
        api.route("$default", stalled.url)
        other.route("$default", healthy.url)
        responses = [stack.enter_context(stream(cluster.nodes[0], f"{api.url}/parts")) for _ in range(8)]
        assert other.get().status == 200
        assert [response.status for response in responses] == [200] * 4 + [503] * 4
        stalled.release.set()
        assert [response.read() for response in responses[:4]] == [b"one,two"] * 4


def test_status_notes_server_errors_and_failed_key_fetches_but_stays_healthy(cluster, oidc_server):
    function, issuer = Function(cluster), Issuer(oidc_server, "unlisted", Key("ec", "P-256"))
    api, url, protected = HttpApi(cluster), function.create_public_url(), jwt_api(function, issuer.url)
    api.route("GET /{id}", function)
    assert [api.get(path).status for path in ("/1", "/no/route", "/1?fail=a", "/2?fail=a")] == [200, 404, 500, 500]
    assert (url.get("/?fail=a").status, Distribution(cluster, "http://example.com").get().status) == (502, 502)
    assert protected.get(headers={"Authorization": f"Bearer {issuer.token(algorithm='RS256')}"}).status == 500

    status = cluster.nodes[0].status()
    notices = [notice for notice in status["notices"] if notice.endswith("docs/services/http-apis.md#monitoring")]
    expected = [
        f"on node 1, JWT authorizers cannot fetch the keys of {issuer.url}: .*--web-upstream-hosts",
        f"2 requests to stage .default of API {api.id} failed .* status 500 on route GET /{{id}}",
        r"1 request to distribution \w+ failed .* status 502",
        r"1 request to function URL \w+ failed .* status 502",
        f"1 request to stage .default of API {protected.id} failed .* status 500",
    ]
    assert len(notices) == len(expected) and all(map(re.search, expected, notices)), notices
    assert status["health"] == "healthy"
    assert [cluster.metric(f"stator_api_jwt_{name}_total") for name in ("fetches", "fetch_failures")] == [1, 1]


def test_apis_command_lists_the_permitted_kinds_and_warns_of_the_others(cluster):
    def run(user):
        keys = {"AWS_ACCESS_KEY_ID": user.access_key, "AWS_SECRET_ACCESS_KEY": user.secret_key}
        command = [clusters.binary(), "apis", "--endpoint", cluster.nodes[0].endpoint]
        return subprocess.run(command, env=keys | {"AWS_REGION": cluster.region}, capture_output=True, text=True)

    api, done = HttpApi(cluster), run(create_user(cluster, allow("apigateway:GET")))
    assert done.returncode == 0 and api.id in done.stdout, done
    assert re.findall("warning: (.*) are not listed", done.stderr) == ["function URLs", "distributions"]
    assert run(create_user(cluster)).returncode == 1
