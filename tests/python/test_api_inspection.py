"""The console's operations on APIs: DescribeStage, GetStageTraffic and SendTestRequest."""

import json
import urllib.error
import urllib.request

from iam import allow, create_user, deny, policy
from web import HttpApi, RestApi, Upstream, sign


def call(api, operation, user=None, **members):
    """Returns the reply, or the name of the error."""
    url = api.cluster.nodes[0].endpoint + "/"
    body = json.dumps({"collection": "restapis", "id": api.id, "stage": "live"} | members).encode()
    headers = {"X-Amz-Target": f"StatorApiGateway.{operation}", "Content-Type": "application/x-amz-json-1.1"}
    headers = sign(user or api.cluster, url, "POST", headers, body, service="apigateway")
    try:
        with urllib.request.urlopen(urllib.request.Request(url, body, headers), timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        return json.load(error)["__type"].split("#")[-1]


def send(api, path="/live/", method="GET", **more):
    return call(api, "SendTestRequest", method=method, path=path, **more)


def test_request_of_the_root_user_needs_the_routes_credentials_and_is_counted(web_node):
    api = RestApi(web_node).mock("GET /iam", authorizationType="AWS_IAM").mock("GET /key", apiKeyRequired=True).deploy()
    for path, headers in [("/iam", sign(web_node, api.url + "/iam")), ("/key", {"x-api-key": "wrong"})]:
        assert send(api, "/live" + path)["status"] == 403
        # The signature is for AWS's host name, which the test request does not have.
        assert send(api, "/live" + path, headers=list(headers.items()))["status"] == 403
    stage = call(api.mock("GET /undeployed"), "DescribeStage")
    assert [route["key"] for route in stage["routes"]] == ["GET /iam", "GET /key"]
    for path, headers in [("/iam", sign(web_node, stage["origin"] + "/live/iam")), ("/key", api.create_key().headers)]:
        assert send(api, "/live" + path, headers=list(headers.items()))["status"] == 200
        counts = {"key": f"GET {path}", "requests": 3, "clientErrors": 2, "serverErrors": 0}
        assert counts in call(api, "GetStageTraffic")["routes"]


def test_request_cannot_choose_its_host_or_source_address(web_node):
    statement = allow("execute-api:Invoke", IpAddress={"aws:SourceIp": "10.0.0.0/8"}) | {"Principal": "*"}
    api = RestApi(web_node, policy=policy(statement)).mock("GET /").deploy()
    assert send(api, headers=[["X-Forwarded-For", "10.0.0.1"]])["status"] == 403
    for header in [["hOst", "other"], ["Upgrade", "websocket"], ["a", "b\r\nHost: other"]]:
        assert send(api, headers=[header]) == "BadRequestException"
    assert send(api, "http://other/live/") == "BadRequestException"


def test_operations_without_their_permission_are_denied(web_node):
    api = RestApi(web_node, tags={"team": "red"}).mock("GET /").deploy()
    arn = f"arn:aws:apigateway:{web_node.region}::/restapis/{api.id}"
    reader = create_user(web_node, allow("apigateway:GET", StringEquals={"aws:ResourceTag/team": "red"}))
    tester = create_user(web_node, allow("apigateway:POST", f"{arn}/testrequests"))
    excluded = create_user(web_node, allow("apigateway:*"), deny("apigateway:*", f"{arn}/*"))
    assert send(api, user=tester)["status"] == 200
    assert send(api, user=reader) == send(api, user=excluded) == "AccessDeniedException"
    assert send(api, user=excluded, collection="apis") == "NotFoundException"
    for operation in ["DescribeStage", "GetStageTraffic"]:
        assert call(api, operation, reader)["routes"]
        assert call(api, operation, tester) == "AccessDeniedException"


def test_describe_stage_leaves_out_the_target_of_a_denied_integration(web_node):
    api = HttpApi(web_node, Target="http://127.0.0.1/secret")
    user = create_user(web_node, allow("apigateway:GET"), deny("*", "arn:aws:apigateway:*::/apis/*/integrations/*"))
    stages = [call(api, "DescribeStage", caller, collection="apis", stage="$default") for caller in (None, user)]
    assert [stage["routes"][0]["target"] for stage in stages] == ["http://127.0.0.1/secret", None]


def test_describe_stage_leaves_out_the_routes_of_a_denied_stage_or_deployment(web_node):
    api = RestApi(web_node).mock("GET /").deploy()
    for part in ["stages/live", "deployments/*"]:
        user = create_user(web_node, allow("apigateway:GET"), deny("*", f"arn:aws:apigateway:*::/restapis/*/{part}"))
        assert call(api, "DescribeStage", user)["routes"] == []


def test_request_with_a_long_response_returns_its_start(web_node):
    with Upstream() as upstream:
        api = HttpApi(web_node)
        api.route("POST /", upstream.url)
        for length, is_complete in [(65_536, True), (65_537, False)]:
            reply = send(api, "/", "POST", collection="apis", body="x" * length)
            assert (len(reply["body"]), reply["isComplete"]) == (65_536, is_complete)
