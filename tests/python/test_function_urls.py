"""Function URLs: configuration, events, responses, streaming, CORS and permissions."""

import base64
import http.client
import re

import pytest

from cluster import REGION
from iam import allow, create_user, deny
from refusals import refused
from web import Function, fetch, returning, sign, stream

ALL_BYTES = bytes(range(256))
ORIGIN = "https://shop.example.com"
ACTIONS = ["lambda:InvokeFunctionUrl", "lambda:InvokeFunction"]
STREAMS = """
exports.handle = awslambda.streamifyResponse(async ({ rawPath }, raw) => {
  if (rawPath === '/early') throw new Error('early');
  const head = { statusCode: 201, headers: { 'content-type': 'text/plain' }, cookies: ['a=1', 'b=2'] };
  const stream = rawPath === '/raw' ? raw : awslambda.HttpResponseStream.from(raw, head);
  stream.write('one,');
  if (rawPath === '/endless') await new Promise((wake) => setTimeout(wake, 60000));
  stream.end(rawPath === '/large' ? Buffer.alloc(8 << 20, 'x') : 'two');
});
"""


@pytest.fixture(scope="module")
def function(web_node):
    return Function(web_node)


@pytest.fixture(scope="module")
def url(function):
    cors = {"AllowOrigins": [ORIGIN], "AllowMethods": ["GET", "PUT"], "AllowHeaders": ["x-cart"], "MaxAge": 60}
    return function.create_public_url(Cors=cors)


def test_url_config_is_created_listed_updated_and_deleted(web_node):
    function = Function(web_node)
    url, client, name = function.create_public_url(), function.client, {"FunctionName": function.name}
    config, port = client.get_function_url_config(**name), web_node.nodes[0].web.split(":")[1]
    assert re.fullmatch(rf"http://[a-z0-9]{{32}}\.lambda-url\.{REGION}\.localhost:{port}/", config["FunctionUrl"])
    assert (config["FunctionArn"], config["AuthType"], config["InvokeMode"]) == (function.arn, "NONE", "BUFFERED")
    with refused("ResourceConflictException"):
        function.create_url("NONE")
    assert url.get().status == 200

    client.update_function_url_config(**name, AuthType="AWS_IAM")
    (listed,) = client.list_function_url_configs(**name)["FunctionUrlConfigs"]
    assert (listed["FunctionUrl"], listed["AuthType"]) == (config["FunctionUrl"], "AWS_IAM")
    assert url.get().status == 403

    client.delete_function_url_config(**name)
    with refused("ResourceNotFoundException"):
        client.get_function_url_config(**name)
    assert url.get(user=web_node).error() == (403, b'{"Message":null}')


def test_event_keeps_the_encoded_path_and_joins_repeated_values(url):
    headers = [("X-Tag", "1"), ("X-Tag", "2"), ("Cookie", "a=1; b=2"), ("X-Forwarded-For", "192.0.2.1")]
    event = url.get("/a%20b?q=a%2Cb&q=c+d", headers=headers).json()
    context = event["requestContext"]
    assert (event["version"], event["routeKey"], context["stage"]) == ("2.0", "$default", "$default")
    assert (event["rawPath"], event["rawQueryString"]) == ("/a%20b", "q=a%2Cb&q=c+d")
    assert (event["queryStringParameters"], event["headers"]["x-tag"]) == ({"q": "a,b,c d"}, "1,2")
    assert (event["cookies"], event["headers"]["cookie"]) == (["a=1", "b=2"], "a=1; b=2")
    assert (context["http"]["path"], context["http"]["sourceIp"]) == ("/a b", "127.0.0.1")


def test_binary_body_is_base64_in_the_event_and_decoded_in_the_response(url):
    encoded = base64.b64encode(ALL_BYTES).decode()
    event = url.post("/", ALL_BYTES, headers={"Content-Type": "image/png"}).json()
    assert (event["body"], event["isBase64Encoded"]) == (encoded, True)
    assert url.get(returning({"statusCode": 200, "body": encoded, "isBase64Encoded": True})).body == ALL_BYTES


def test_function_error_gets_502_without_its_message(url):
    response = url.get("/?fail=private")
    assert (response.status, response.body) == (502, b"Internal Server Error")


def test_malformed_response_gets_502_and_the_function_log_gets_the_reason(function, url):
    response = url.get(returning({"statusCode": "fine"}))
    assert (response.status, response.body) == (502, b"Internal Server Error")
    assert response.headers["x-amzn-RequestId"] in "".join(function.log_lines("statusCode"))


def test_cors_answers_a_preflight_without_the_function_and_only_for_allowed_origins(url):
    preflight = {"Origin": ORIGIN, "Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "x-cart"}
    headers = url.request("OPTIONS", headers=preflight).headers
    assert (headers["Access-Control-Allow-Origin"], headers["Access-Control-Max-Age"]) == (ORIGIN, "60")
    assert "PUT" in headers["Access-Control-Allow-Methods"] and "x-invocation" not in headers
    assert url.get(headers={"Origin": ORIGIN}).headers["Access-Control-Allow-Origin"] == ORIGIN
    assert "Access-Control-Allow-Origin" not in url.get(headers={"Origin": f"{ORIGIN}.example.org"}).headers


def test_public_url_needs_both_permissions_and_they_do_not_allow_invoke(web_node):
    function = Function(web_node)
    url = function.create_url("NONE")
    assert url.get().status == 403
    statement = function.permit("*", "lambda:InvokeFunctionUrl", FunctionUrlAuthType="NONE")
    assert url.get().status == 403
    function.permit("*", InvokedViaFunctionUrl=True)
    assert url.get().status == 200
    with refused("AccessDeniedException"):
        create_user(web_node).client("lambda").invoke(FunctionName=function.name)
    function.client.remove_permission(FunctionName=function.name, StatementId=statement)
    assert url.get().status == 403


def test_iam_url_needs_both_actions_and_a_signature_of_the_same_request(web_node):
    function = Function(web_node)
    url, user = function.create_url("AWS_IAM"), create_user(web_node, allow(ACTIONS, function.arn))
    identity = url.post("/a%20b?q=1", {"a": 1}, user=user).json()["requestContext"]["authorizer"]["iam"]
    assert (identity["userArn"], identity["accessKey"]) == (user.arn, user.access_key)
    assert url.get().status == 403
    assert url.post("/", b"changed", headers=sign(user, f"{url.url}/", "POST", body=b"signed")).status == 403
    assert url.get(headers=sign(user, f"{url.url}/", service="execute-api")).status == 403
    for action in ACTIONS:
        assert url.get(user=create_user(web_node, allow(ACTIONS), deny(action))).status == 403, action


def test_signed_request_gets_403_if_the_function_would_see_another_header_or_query_value(web_node):
    function = Function(web_node)
    url, user = function.create_url("AWS_IAM"), create_user(web_node, allow(ACTIONS, function.arn))
    signed = sign(user, f"{url.url}/?q=a%2Bb%20c", headers={"x-color": "red"})
    assert url.get("/?q=a%2Bb+c", headers=signed).json()["queryStringParameters"] == {"q": "a+b c"}
    assert url.get("/?q=a+b%20c", headers=signed).status == 403
    assert url.get("/?q=a%2Bb%20c", headers=signed | {"Connection": "x-color"}).status == 403


def test_url_is_served_under_a_path_only_by_stator_dev(one_node, url):
    def by_path(endpoint):
        node, url_id = endpoint.cluster.nodes[0], re.match(r"http://(\w+)", endpoint.url)[1]
        return fetch(node, f"http://{node.web}/_api/{url_id}/pets")

    function = Function(one_node)
    try:
        assert by_path(function.create_url("NONE")).json()["rawPath"] == "/pets"
    finally:
        function.client.delete_function(FunctionName=function.name)
    assert by_path(url).status in (403, 404)


def test_streamed_response_has_the_functions_head_and_arrives_before_the_function_ends(web_node):
    url = Function(web_node, STREAMS, "app.js").create_public_url(InvokeMode="RESPONSE_STREAM")
    response = url.get()
    assert (response.status, response.headers["Content-Type"], response.body) == (201, "text/plain", b"one,two")
    assert response.headers.get_all("Set-Cookie") == ["a=1", "b=2"]
    assert url.get("/raw").body == b"one,two"
    assert len(url.get("/large").body) == len("one,") + (8 << 20)
    assert url.get("/early").status == 502
    with stream(web_node.nodes[0], f"{url.url}/endless") as endless:
        assert endless.read(4) == b"one,"


@pytest.mark.slow
def test_streamed_response_is_aborted_when_the_function_times_out(web_node):
    url = Function(web_node, STREAMS, "app.js", Timeout=5).create_public_url(InvokeMode="RESPONSE_STREAM")
    with stream(web_node.nodes[0], f"{url.url}/endless") as response:
        assert response.read(4) == b"one,"
        with pytest.raises((http.client.IncompleteRead, ConnectionError)):
            response.read()


def test_buffered_url_returns_the_whole_response_of_a_function_that_streams(web_node):
    url = Function(web_node, STREAMS, "app.js").create_public_url()
    assert [(one.status, one.body) for one in (url.get(), url.get("/raw"))] == [(201, b"one,two"), (200, b"one,two")]
