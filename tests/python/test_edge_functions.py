"""Requests to distributions: behaviors, forwarding, and the hooks of CloudFront Functions and Lambda@Edge."""

import contextlib
import http.client
import select
import signal
import socket
import urllib.parse
from types import SimpleNamespace

import pytest

import cluster as clusters
from iam import LAMBDA_TRUST, iam_client, unique
from pebble import self_signed
from test_iam_operations import catalog_voters
from web import (
    Endpoint,
    Function,
    HttpApi,
    Upstream,
    connect,
    edge_function,
    fetch,
    log_lines,
    served_certificate,
    stream,
)

HOOKS = ["viewer-request", "origin-request", "origin-response", "viewer-response"]
# Both functions append their event type to the header `x-hooks`.
JAVASCRIPT = """
var message = event.response || event.request;
message.headers['x-hooks'] = {value: event.context.eventType};
message.cookies.edge = {value: event.viewer.ip};
return message;
"""
# A request header with the name of the event type holds a statement to run.
PYTHON = """
import base64

def handle(event, context):
    cf = event["Records"][0]["cf"]
    hook, message = cf["config"]["eventType"], cf.get("response", cf["request"])
    earlier = [field["value"] for field in message["headers"].get("x-hooks", [])]
    message["headers"]["x-hooks"] = [{"key": "X-Hooks", "value": " ".join([*earlier, hook])}]
    if "body" in message:
        data = base64.b64decode(message["body"]["data"]).decode()
        message["body"] = {"action": "replace", "encoding": "text", "data": data and data + "!"}
    for field in cf["request"]["headers"].get(hook, []):
        exec(field["value"])
    return message
"""


def items(*values):
    return {"Quantity": len(values), "Items": list(values)}


def behavior(**more):
    """Returns a behavior that allows and forwards everything."""
    return {
        "TargetOriginId": "origin",
        "ViewerProtocolPolicy": "allow-all",
        "AllowedMethods": items("GET", "HEAD", "OPTIONS", "PUT", "POST", "PATCH", "DELETE"),
        "ForwardedValues": {"QueryString": True, "Cookies": {"Forward": "all"}, "Headers": items("*")},
        "MinTTL": 0,
    } | more


class Distribution(Endpoint):
    """A distribution in front of `url`. `config` and `origin` extend its settings, and `more` its default behavior."""

    def __init__(self, cluster, url, config=None, origin=None, **more):
        parts = urllib.parse.urlsplit(url)
        custom = {"HTTPPort": parts.port or 80, "HTTPSPort": 443, "OriginProtocolPolicy": "http-only"}
        origin = {"Id": "origin", "DomainName": parts.hostname, "CustomOriginConfig": custom} | (origin or {})
        settings = {"CallerReference": unique("edge"), "Comment": "", "Enabled": True, "Origins": items(origin)}
        settings |= {"DefaultCacheBehavior": behavior(**more)} | (config or {})
        created = connect("cloudfront", cluster).create_distribution(DistributionConfig=settings)["Distribution"]
        super().__init__(cluster, f"http://{created['DomainName']}")
        self.log_group = f"/aws/cloudfront/distribution/{created['Id']}"


def javascript(cluster, statements, hooks=("viewer-request",), name=None):
    """Publishes a CloudFront function, and returns the settings that associate it."""
    client, name = connect("cloudfront", cluster), name or unique("edge")
    code, config = f"function handler(event) {{ {statements} }}", {"Comment": "", "Runtime": "cloudfront-js-2.0"}
    created = client.create_function(Name=name, FunctionConfig=config, FunctionCode=code.encode())
    client.publish_function(Name=name, IfMatch=created["ETag"])
    arn = created["FunctionSummary"]["FunctionMetadata"]["FunctionARN"]
    return {"FunctionAssociations": items(*({"EventType": hook, "FunctionARN": arn} for hook in hooks))}


@pytest.fixture(scope="module")
def lambdas(web_node):
    """The settings that associate `PYTHON` with all four hooks."""
    arn = edge_function(web_node, PYTHON).version
    hooks = [{"EventType": hook, "LambdaFunctionARN": arn, "IncludeBody": "request" in hook} for hook in HOOKS]
    return {"LambdaFunctionAssociations": items(*hooks)}


@pytest.fixture
def server():
    with Upstream() as upstream:
        yield upstream


@pytest.fixture(params=["api", "server"])
def origin(request, web_node, web_function, server):
    """The URL of an origin, and a function from a response to the `x-hooks` and the body that the origin received."""
    if request.param == "server":
        return server.url, lambda response: (server.requests[-1][2]["x-hooks"], response.body.decode())
    api = HttpApi(web_node, Target=web_function.arn)
    return api.url, lambda response: (response.json()["headers"]["x-hooks"], response.json()["body"])


def test_cloudfront_function_changes_the_request_and_the_response(web_node, origin):
    url, received = origin
    response = Distribution(web_node, url, **javascript(web_node, JAVASCRIPT, HOOKS[::3])).post("/", {"a": 1})
    assert received(response) == ("viewer-request", '{"a": 1}')
    assert (response.headers["x-hooks"], response.headers["Set-Cookie"]) == ("viewer-response", "edge=127.0.0.1")


def test_lambda_runs_at_four_hooks_in_order_and_replaces_the_body(web_node, origin, lambdas):
    url, received = origin
    response = Distribution(web_node, url, **lambdas).post("/", {"a": 1})
    assert received(response) == ("viewer-request origin-request", '{"a": 1}!!')
    assert response.headers["x-hooks"] == "origin-response viewer-response"


def test_lambda_generates_responses_and_its_failures_end_the_request(web_node, server, lambdas):
    site = Distribution(web_node, server.url, **lambdas)
    for hook, later in zip(HOOKS, [None, "viewer-response", "viewer-response"], strict=False):
        response = site.get(headers={hook: "message.update(status='201', body='own', headers={})"})
        assert (response.status, response.body, response.headers["x-hooks"]) == (201, b"own", later)
    assert len(server.requests) == 1
    for hook in HOOKS:
        server.requests.clear()
        assert [site.get(headers={hook: code}).status for code in ("1 / 0", "message.clear()")] == [503, 502]
        assert bool(server.requests) == ("response" in hook)


def test_lambda_does_not_run_once_its_role_no_longer_trusts_the_edge(web_node, server):
    function = edge_function(web_node, PYTHON)
    hook = {"EventType": "viewer-request", "LambdaFunctionARN": function.version}
    site = Distribution(web_node, server.url, LambdaFunctionAssociations=items(hook))
    assert site.get().status == 200
    role = function.client.get_function_configuration(FunctionName=function.name)["Role"].rsplit("/")[-1]
    iam_client(web_node).update_assume_role_policy(RoleName=role, PolicyDocument=LAMBDA_TRUST)
    assert site.get().status == 503


def test_lambda_changes_the_origin_only_to_allowed_hosts(web_node, server, lambdas):
    site, own_port = Distribution(web_node, "http://unlisted.test", **lambdas), web_node.nodes[0].web.split(":")[1]
    assert site.get().status == 502
    for port, status in {server.server.server_port: 200, own_port: 502}.items():
        code = f"message['origin']['custom'].update(domainName='127.0.0.1', port={port}, path='/v2')"
        assert site.get("/a", headers={"origin-request": code}).status == status
    assert [request[1] for request in server.requests] == ["/v2/a"]


def test_failing_cloudfront_function_ends_the_request_and_is_logged(web_node, server):
    name, code = unique("edge"), "console.log('hello'); if (event.request.uri == '/') throw new Error('secret');"
    site = Distribution(web_node, server.url, **javascript(web_node, code, name=name))
    failed = site.get()
    assert (failed.status, site.get("/nothing").status, server.requests) == (503, 502, [])
    assert b"secret" not in failed.body
    assert "secret" in log_lines(web_node, site.log_group, failed.headers["x-amz-cf-id"])[0]
    assert log_lines(web_node, f"/aws/cloudfront/function/{name}", "hello")


def test_cloudfront_function_answers_while_events_of_a_looping_function_wait(web_node, server):
    looping = Distribution(web_node, server.url, **javascript(web_node, "while (true);"))
    healthy = Distribution(web_node, server.url, **javascript(web_node, "return {statusCode: 204};"))
    assert healthy.get().status == 204
    request = f"GET / HTTP/1.1\r\nHost: {urllib.parse.urlsplit(looping.url).netloc}\r\n\r\n".encode()
    address, answered = tuple(web_node.nodes[0].web.split(":")), select.poll()
    with contextlib.ExitStack() as stack:
        viewers = [stack.enter_context(socket.create_connection(address, 30)) for _ in range(100)]
        for viewer in viewers:
            viewer.sendall(request)
            answered.register(viewer, select.POLLIN)
        clusters.wait_until(lambda: answered.poll(0), description="the first run of the looping function")
        assert healthy.get().status == 204
        assert len(answered.poll(0)) < len(viewers) / 2


def test_overruns_of_one_viewer_do_not_throttle_the_function_for_another(web_node, server):
    code = "while (event.request.uri == '/loop'); return {statusCode: 204};"
    site = Distribution(web_node, server.url, **javascript(web_node, code))
    for _ in range(11):
        viewer = http.client.HTTPConnection(web_node.nodes[0].web, timeout=30, source_address=("127.0.0.2", 0))
        with contextlib.closing(viewer):
            viewer.request("GET", "/loop", headers={"Host": urllib.parse.urlsplit(site.url).netloc})
            assert viewer.getresponse().status == 503
    assert site.get().status == 204


def test_no_spelling_of_a_path_avoids_its_function(web_node, server):
    guarded = behavior(PathPattern="/admin/*", **javascript(web_node, "return {statusCode: 401};"))
    site = Distribution(web_node, server.url, {"CacheBehaviors": items(guarded)})
    assert (site.get("/admin/a").status, site.get("/a%20b").status) == (401, 200)
    for path in ["//admin/a", "/%61dmin/a", "/admin%2Fa", "/x/../admin/a", "/admin;x/a", "/admin%5Ca"]:
        assert site.get(path).status == 400, path
    assert site.get("/admin%3Bx/a").status == 400


def test_get_or_head_with_a_body_is_refused_before_the_origin(web_node, server):
    guarded = behavior(PathPattern="/admin/*", **javascript(web_node, "return {statusCode: 401};"))
    site = Distribution(web_node, server.url, {"CacheBehaviors": items(guarded)})
    body = b"GET /admin/a HTTP/1.1\r\nHost: a\r\n\r\n"
    statuses = [site.request(method, "/static", body=body).status for method in ("GET", "HEAD")]
    assert site.get("/static", headers={"Content-Length": 0}).status == 200
    assert ([request[1] for request in server.requests], statuses) == (["/static"], [403, 403])


def test_origin_gets_only_the_configured_parts_of_a_request(web_node, server):
    cookies = {"Forward": "whitelist", "WhitelistedNames": items("a")}
    forwarded = {"QueryString": False, "Cookies": cookies, "Headers": items("X-A", "Host")}
    origin = {"OriginPath": "/v1", "CustomHeaders": items({"HeaderName": "X-Key", "HeaderValue": "own"})}
    site = Distribution(web_node, server.url, {"DefaultRootObject": "index.html"}, origin, ForwardedValues=forwarded)
    site.get("/?q=1", headers={"X-A": "1", "Referer": "2", "X-Key": "forged", "Cookie": "b=2; a=1"})
    ((_, target, headers, _),) = server.requests
    assert (target, f"http://{headers['Host']}") == ("/v1/index.html", site.url)
    assert [headers.get_all(name) for name in ("X-A", "Referer", "X-Key", "Cookie")] == [["1"], None, ["own"], ["a=1"]]
    assert site.get(headers={"Via": headers["Via"]}).status == 403


def test_disabled_distribution_method_and_viewer_protocol_are_enforced(web_node, server):
    for status, settings in [
        (403, {"config": {"Enabled": False}}),
        (403, {"AllowedMethods": items("GET", "HEAD")}),
        (403, {"ViewerProtocolPolicy": "https-only"}),
        (307, {"ViewerProtocolPolicy": "redirect-to-https"}),
    ]:
        assert Distribution(web_node, server.url, **settings).request("POST").status == status, settings
    assert server.requests == []


def test_private_function_url_stays_private_and_its_error_skips_the_viewer_response_hook(web_node):
    url = Function(web_node).create_url("AWS_IAM").url
    response = Distribution(web_node, url, **javascript(web_node, JAVASCRIPT, HOOKS[::3])).get()
    assert (response.status, response.headers["x-hooks"]) == (403, None)


def test_response_is_streamed_through_its_hooks(web_node, server, lambdas):
    with stream(web_node.nodes[0], Distribution(web_node, server.url, **lambdas).url + "/parts") as response:
        assert response.read(4) == b"one,"
        server.release.set()
        assert response.read() == b"two"


def test_alias_gets_its_certificate_and_a_redirect_from_the_plain_port(tmp_path):
    cluster, plain = clusters.with_web(clusters.one_node(tmp_path)), f"127.0.0.1:{clusters.free_ports(1)[0]}"
    cluster.nodes[0].arguments += ["--web-tls", "--web-redirect-listen", plain]
    try:
        pem = self_signed("www.example.test")
        arn = connect("acm", clusters.start(cluster)).import_certificate(**pem)["CertificateArn"]
        tls = {"ACMCertificateArn": arn, "SSLSupportMethod": "sni-only", "MinimumProtocolVersion": "TLSv1.2_2021"}
        Distribution(cluster, "http://origin.test", {"Aliases": items("www.example.test"), "ViewerCertificate": tls})
        assert served_certificate(cluster, "www.example.test") == pem["Certificate"]
        moved = fetch(SimpleNamespace(web=plain), "http://www.example.test/a?b")
        assert moved.headers["Location"] == f"https://www.example.test:{cluster.nodes[0].web.split(':')[1]}/a?b"
    finally:
        cluster.kill()


@pytest.mark.slow
def test_isolated_node_answers_distributions_with_503_and_then_resumes(tmp_path, request):
    cluster = clusters.with_web(clusters.started_nodes(tmp_path, 3))
    request.addfinalizer(cluster.kill)
    first, *others = cluster.nodes
    first.arguments += ["--isolation-timeout", "5s"]
    clusters.start(cluster)
    clusters.wait_until(lambda: len(catalog_voters(first)) == 3, description="three voters of the catalog")
    distribution = Distribution(cluster, "http://example.com", **javascript(cluster, "return {statusCode: 204};"))
    distribution.wait_for(204)
    for node in others:
        node.process.send_signal(signal.SIGSTOP)
    clusters.wait_until(lambda: "\nstator_node_isolated 1" in first.metrics(), description="the isolation")
    assert distribution.get().status == 503
    for node in others:
        node.process.send_signal(signal.SIGCONT)
    distribution.wait_for(204)
