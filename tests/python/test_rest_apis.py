"""REST APIs: events, responses, deployments, OpenAPI, API keys, validation, gateway responses and the cache."""

import base64
import datetime
import gzip
import json

import boto3
import pytest
from botocore.config import Config

from cluster import wait_until
from refusals import refused
from test_function_urls import ALL_BYTES, STREAMS
from web import ACCOUNT, JSON, Function, RestApi, create_log_group, fetch, log_lines, replacements, returning, stream

FORBIDDEN, NO_ROUTE = (403, "Forbidden"), (403, "Missing Authentication Token")
BAD_GATEWAY = (502, "Internal server error")


@pytest.fixture
def api(web_node):
    return RestApi(web_node)


@pytest.fixture(scope="module")
def echo(web_node, web_function):
    api = RestApi(web_node, binaryMediaTypes=["image/png"], minimumCompressionSize=100)
    return api.route("ANY /", web_function).route("ANY /{proxy+}", web_function).deploy()


def test_request_takes_the_most_specific_resource_that_has_its_method(api):
    for key in ("PATCH /users/me", "GET /users/{id}", "OPTIONS /pets", "ANY /{proxy+}"):
        api.mock(key, json.dumps(key))
    api.deploy()
    assert api.request("PATCH", "/users/me").json() == "PATCH /users/me"
    assert api.get("/users/me").json() == api.get("/users/me/").json() == "GET /users/{id}"
    assert api.get("/pets").json() == "ANY /{proxy+}"
    response = api.get("/")
    assert (response.error(), response.headers["x-amzn-ErrorType"]) == (NO_ROUTE, "MissingAuthenticationTokenException")
    assert fetch(api.cluster.nodes[0], f"{api.origin}/absent/pets").error() == FORBIDDEN


def test_event_of_a_bare_request_has_null_for_empty_fields(echo):
    event = echo.get().json()
    empty = {name for name, value in event.items() if value is None}
    nullable = "queryStringParameters multiValueQueryStringParameters pathParameters stageVariables body"
    others = "resource path httpMethod headers multiValueHeaders isBase64Encoded requestContext"
    assert (empty, set(event) - empty) == (set(nullable.split()), set(others.split()))
    identity = event["requestContext"]["identity"]
    assert (identity["sourceIp"], identity["userArn"], identity["cognitoIdentityId"]) == ("127.0.0.1", None, None)


def test_event_keeps_the_encoded_path_and_the_last_of_repeated_values(echo):
    event = echo.get("/a%20b/c%2Fd?q=a&q=b+c", headers=[("X-Tag", "1"), ("X-Tag", "2")]).json()
    context = event["requestContext"]
    assert (event["path"], event["pathParameters"]) == ("/a%20b/c%2Fd", {"proxy": "a%20b/c%2Fd"})
    assert (context["path"], context["resourcePath"], context["stage"]) == ("/live/a%20b/c%2Fd", "/{proxy+}", "live")
    assert (event["queryStringParameters"]["q"], event["multiValueQueryStringParameters"]["q"]) == ("b c", ["a", "b c"])
    assert (event["headers"]["X-Tag"], event["multiValueHeaders"]["X-Tag"]) == ("2", ["1", "2"])


def test_event_keeps_the_spelling_of_header_names(echo):
    kept = {"x-lower", "X-UPPER", "x-MiXed"}
    headers = dict.fromkeys([*kept, "user-agent", "authorization"], "1") | {"Connection": "keep-alive"}
    added = {"Host", "X-Forwarded-For", "X-Forwarded-Port", "X-Forwarded-Proto", "X-Amzn-Trace-Id"}
    event = echo.post("/", b"text", headers=headers).json()
    assert set(event["headers"]) == set(event["multiValueHeaders"]) == kept | added | {"User-Agent", "Authorization"}


def test_binary_request_depends_on_its_type_and_binary_response_on_the_first_accepted_type(echo):
    encoded, png = base64.b64encode(ALL_BYTES).decode(), {"Content-Type": "image/png"}
    assert echo.post("/", ALL_BYTES, headers=png).json()["body"] == encoded
    assert echo.post("/", b"text", headers={"Content-Type": "image/gif"}).json()["body"] == "text"
    path = "/" + returning({"statusCode": 200, "headers": png, "body": encoded, "isBase64Encoded": True})
    assert echo.get(path, headers={"Accept": "image/png, text/html"}).body == ALL_BYTES
    assert echo.get(path, headers={"Accept": "text/html, image/png"}).body == encoded.encode()


def test_result_accepts_loose_types_and_merges_its_headers(echo):
    result = {"statusCode": "201", "headers": {"x-tag": "3", "x-ok": True}, "multiValueHeaders": {"x-tag": ["1", "2"]}}
    response = echo.get("/" + returning(result))
    assert (response.status, response.headers.get_all("x-tag")) == (201, ["1", "2", "3"])
    assert (response.headers["x-ok"], response.headers["Content-Type"]) == ("true", "application/json")
    assert echo.get("/" + returning({"body": "7"})).json() == 7


def test_result_may_spell_its_base64_flag_as_java_frameworks_do(echo):
    # Source: aws/aws-sam-cli issue 2434.
    assert echo.get("/" + returning({"statusCode": 200, "body": "7", "base64Encoded": False})).json() == 7
    path = "/" + returning({"body": "Nw==", "base64Encoded": True})
    assert echo.get(path, headers={"Accept": "image/png"}).json() == 7


def test_response_has_the_extended_request_id_and_the_trace_id(echo, api):
    # Source: a public recording of AWS.
    response, trace = echo.get(), "Root=1-5759e988-bd862e3fe1be46a994272793"
    assert response.headers["x-amz-apigw-id"] == response.json()["requestContext"]["extendedRequestId"]
    assert response.headers["X-Amzn-Trace-Id"] == response.json()["headers"]["X-Amzn-Trace-Id"]
    api.mock("GET /").deploy()
    assert api.get("/absent", headers={"X-Amzn-Trace-Id": trace}).headers["X-Amzn-Trace-Id"] == trace


def test_response_is_compressed_from_the_minimum_size(echo):
    headers = {"Accept-Encoding": "gzip"}
    small, large = (echo.get("/" + returning({"body": "x" * size}), headers=headers) for size in (99, 100))
    assert small.body == b"x" * 99
    assert (large.headers["Content-Encoding"], gzip.decompress(large.body)) == ("gzip", b"x" * 100)


def test_function_error_or_malformed_response_gets_502_and_the_reason_is_logged(echo, web_function):
    for query in ("?fail=private", returning({}), returning("text"), returning({"statusCode": 200, "cookies": []})):
        response = echo.get(f"/{query}")
        assert (response.error(), response.headers["x-amzn-ErrorType"]) == (BAD_GATEWAY, "InternalServerErrorException")
    (line,) = web_function.log_lines(f"{response.headers['x-amzn-RequestId']} Error")
    assert "cookies" in line


def test_timeout_gets_504_and_a_missing_permission_500(web_node, api, web_function):
    api.route("GET /slow", web_function, {"timeoutInMillis": 50})
    api.route("GET /private", Function(web_node, is_permitted=False)).deploy()
    assert api.get("/slow?sleep=20").error() == (504, "Endpoint request timed out")
    assert api.get("/private").error() == (500, "Internal server error")


def test_function_that_is_not_called_with_post_gets_500(api, web_function):
    # Source: a public recording of AWS.
    api.route("GET /get", web_function, {"integrationHttpMethod": "GET"})
    api.route("ANY /any", web_function, {"integrationHttpMethod": "ANY"}).deploy()
    assert [api.get("/get").status, api.get("/any").status, api.post("/any", {}).status] == [500, 500, 200]


def test_definitions_that_aws_refuses_are_refused(api, web_function):
    # Source: public recordings of AWS, and "Patch Operations" in its API reference.
    with refused("BadRequestException", "lambda:path"):
        api.route("GET /plain", web_function, {"uri": web_function.arn})
    with refused("BadRequestException", "lambda:path"):
        authorizer = {"name": "a", "type": "TOKEN", "identitySource": "method.request.header.a"}
        api.call("create_authorizer", authorizerUri=web_function.arn, **authorizer)
    with refused("BadRequestException", "must be unique"):
        api.mock("GET /twice", requestParameters={f"method.request.{at}.a": False for at in ("header", "querystring")})
    with refused("BadRequestException", "replace"):
        patch = {"op": "add", "path": "/pathPart", "value": "other"}
        api.call("update_resource", resourceId=api.resource("/plain"), patchOperations=[patch])
    response = api.mock("GET /").method("GET /") | {"statusCode": "200"}
    for operation, arguments in [
        ("update_method_response", response),
        ("update_integration_response", response),
        ("update_gateway_response", {"responseType": "THROTTLED"}),
    ]:
        with refused("NotFoundException", "parameter"):
            patch = {"op": "remove", "path": "/responseParameters/method.response.header.Absent"}
            api.call(operation, **arguments, patchOperations=[patch])
    with refused("ValidationException", "statusCode"):
        api.call("put_method_response", **response | {"statusCode": "abc"})


def test_stream_transfer_mode_sends_the_response_before_the_function_ends(web_node, api):
    function = Function(web_node, STREAMS.replace("{ rawPath }", "{ path: rawPath }"), "app.js")
    uri = function.uri.replace("2015-03-31", "2021-11-15").replace("/invocations", "/response-streaming-invocations")
    api.route("GET /endless", function, {"uri": uri, "responseTransferMode": "STREAM"}).deploy()
    with stream(web_node.nodes[0], f"{api.url}/endless") as response:
        assert (response.status, response.read(4)) == (201, b"one,")


def test_stage_serves_a_snapshot_and_can_return_to_an_earlier_one(api):
    api.mock("GET /old", '"$stageVariables.tier"').deploy(variables={"tier": "first"})
    first = api.call("get_stage", stageName="live")["deploymentId"]
    api.call("delete_resource", resourceId=api.resource("/old"))
    api.mock("GET /new")
    assert (api.get("/old").json(), api.get("/new").error()) == ("first", NO_ROUTE)
    api.deploy()
    assert (api.get("/old").error(), api.get("/new").json()) == (NO_ROUTE, {})
    assert api.update_stage({"/deploymentId": first, "/variables/tier": "second"}).get("/old").json() == "second"
    with refused("BadRequestException"):
        api.call("delete_deployment", deploymentId=first)


@pytest.mark.parametrize(("kind", "media_type"), [("swagger", "application/json"), ("oas30", "application/yaml")])
def test_imported_api_can_be_exported_and_overwritten(web_node, web_function, kind, media_type):
    def swagger(path):
        integration = {"type": "aws_proxy", "httpMethod": "POST", "uri": web_function.uri}
        paths = {path: {"get": {"responses": {}, "x-amazon-apigateway-integration": integration}}}
        return json.dumps({"swagger": "2.0", "info": {"title": "pets", "version": "1"}, "paths": paths})

    api, options = RestApi(web_node, swagger("/pets/{id}")).deploy(), {"extensions": "apigateway"}
    exported = api.call("get_export", stageName="live", exportType=kind, accepts=media_type, parameters=options)
    for served in (api, RestApi(web_node, exported["body"].read()).deploy()):
        assert served.get("/pets/7").json()["pathParameters"] == {"id": "7"}
    api.call("put_rest_api", mode="overwrite", body=swagger("/toys"))
    assert (api.deploy().get("/toys").status, api.get("/pets/7").error()) == (200, NO_ROUTE)


def openapi(integration=None, operation=None, extensions=None):
    """Returns a document with the mock method `POST /`. The arguments extend its integration, itself and the root."""
    method = {"x-amazon-apigateway-integration": {"type": "mock"} | (integration or {})} | (operation or {})
    root = {"openapi": "3.0.1", "info": {"title": "pets", "version": "1"}, "paths": {"/": {"post": method}}}
    return json.dumps(root | (extensions or {}))


def test_import_refuses_unknown_members_of_integrations_and_responses_by_name(web_node):
    responses = "x-amazon-apigateway-gateway-responses"
    documents = {
        "requestTemplate": openapi({"requestTemplate": {}}),
        "responseTemplate": openapi({"responses": {"default": {"statusCode": "200", "responseTemplate": {}}}}),
        "DEFAULT_3XX": openapi(extensions={responses: {"DEFAULT_3XX": {"statusCode": "400"}}}),
        "status": openapi(extensions={responses: {"DEFAULT_4XX": {"status": "400"}}}),
    }
    for name, document in documents.items():
        with refused("BadRequestException", name):
            RestApi(web_node, document)


def test_import_reads_an_unquoted_boolean_in_a_mapping_as_a_constant(web_node):
    # A public recording of AWS shows that the import succeeds.
    response = {"statusCode": "200", "responseParameters": {"method.response.header.Flag": False}}
    mock = {"requestParameters": {"integration.request.header.Flag": True}, "responses": {"default": response}}
    api = RestApi(web_node, openapi(mock)).deploy()
    assert api.post("/", {"statusCode": 200}).headers["Flag"] == "false"


def test_import_resolves_the_variables_of_aws(web_node, web_function):
    # Source: "AWS variables for OpenAPI import" in API Gateway's developer guide.
    uri = web_function.uri.replace(web_node.region, "${AWS::Region}").replace(ACCOUNT, "${AWS::AccountId}")
    proxy = {"type": "aws_proxy", "httpMethod": "POST", "uri": uri.replace(":aws:", ":${AWS::Partition}:")}
    api = RestApi(web_node, openapi(proxy))
    assert api.call("get_integration", **api.method("POST /"))["uri"] == web_function.uri


def test_import_reads_servers_as_an_object(web_node):
    # Applications in aws-samples/serverless-patterns deploy such documents.
    server = {"url": "/shop", "x-amazon-apigateway-endpoint-configuration": {"disableExecuteApiEndpoint": True}}
    api = RestApi(web_node, openapi(extensions={"servers": server}), parameters={"basepath": "prepend"})
    assert "/shop" in api.resources and api.call("get_rest_api")["disableExecuteApiEndpoint"]


def test_import_skips_documentation_parts_without_a_warning(web_node):
    parts = [{"location": {"type": "API"}, "properties": {"description": "Pets"}}]
    document = openapi(extensions={"x-amazon-apigateway-documentation": {"version": "1", "documentationParts": parts}})
    api = RestApi(web_node, document, failOnWarnings=True)
    assert api.call("get_integration", **api.method("POST /"))["type"] == "MOCK"


def test_null_template_passes_the_body_through(api):
    # Source: a public recording of AWS. boto3 would refuse to send null.
    settings = api.cluster._settings(0, 1, 30, {}) | {"config": Config(parameter_validation=False)}
    client = boto3.client("apigateway", **settings)
    method, templates = {"restApiId": api.id} | api.method("POST /"), {"application/json": None}
    client.put_method(**method, authorizationType="NONE")
    client.put_integration(**method, type="MOCK", requestTemplates=templates, passthroughBehavior="NEVER")
    client.put_integration_response(**method, statusCode="201", responseTemplates=templates)
    assert api.deploy().post("/", {"statusCode": 200}).status == 201


def test_access_log_starts_once_its_format_follows_its_destination(api):
    # Source: a public recording of AWS.
    group, arn = create_log_group(api.cluster)
    assert api.mock("GET /").deploy().update_stage({"/accessLogSettings/destinationArn": arn}).get().status == 200
    assert api.call("get_stage", stageName="live")["accessLogSettings"] == {"destinationArn": arn}
    request_id = api.update_stage({"/accessLogSettings/format": "$context.requestId"}).get().headers["x-amzn-RequestId"]
    assert log_lines(api.cluster, group, request_id) == [request_id]


def test_repeated_merge_of_an_inline_schema_adds_no_model(web_node):
    document = openapi(operation={"requestBody": {"content": {"application/json": {"schema": {"type": "array"}}}}})
    api = RestApi(web_node, document)
    imported = [model["name"] for model in api.call("get_models")["items"]]
    api.call("put_rest_api", mode="merge", body=document)
    assert [model["name"] for model in api.call("get_models")["items"]] == imported
    assert api.call("get_method", **api.method("POST /"))["requestModels"]["application/json"] in imported


def test_merge_of_a_changed_inline_schema_removes_only_its_unused_model(web_node):
    def document(count):
        schema = {"type": "array", "maxItems": count}
        return openapi(operation={"requestBody": {"content": {"application/json": {"schema": schema}}}})

    def model_of(key):
        return api.call("get_method", **api.method(key))["requestModels"]["application/json"]

    api = RestApi(web_node, document(1))
    api.mock("PUT /", requestModels={"application/json": model_of("POST /")})
    api.call("create_model", name="MODELunused", contentType="application/json", schema="{}")
    before = {model["name"] for model in api.call("get_models")["items"]}
    for count in (2, 3):
        api.call("put_rest_api", mode="merge", body=document(count))
    assert {model["name"] for model in api.call("get_models")["items"]} == before | {model_of("POST /")}


def test_mock_method_answers_a_cors_preflight(api):
    api.mock("OPTIONS /pets", headers={"Access-Control-Allow-Origin": "'*'"}).deploy()
    assert api.request("OPTIONS", "/pets").headers["Access-Control-Allow-Origin"] == "*"


def test_stage_keys_of_an_api_key_are_stored_but_admit_it_nowhere(api):
    # SAM sends them beside a usage plan. The API reference calls them deprecated.
    api.mock("GET /", apiKeyRequired=True).deploy()
    key = api.client.create_api_key(enabled=True, stageKeys=[{"restApiId": api.id, "stageName": "live"}])
    assert key["stageKeys"] == [f"{api.id}/live"]
    assert api.get(headers={"x-api-key": key["value"]}).error() == FORBIDDEN
    patches = [{"op": "add", "path": "/stages", "value": f"{api.id}/next"}]
    patches += [{"op": "remove", "path": "/stages", "value": f"{api.id}/live"}]
    assert api.client.update_api_key(apiKey=key["id"], patchOperations=patches)["stageKeys"] == [f"{api.id}/next"]


def test_api_key_must_be_enabled_and_in_a_plan_of_the_stage(api, echo, web_function):
    key = api.route("GET /", web_function, apiKeyRequired=True).deploy().create_key()
    assert api.get(headers=key.headers).json()["requestContext"]["identity"]["apiKeyId"] == key.id
    assert "value" not in api.client.get_api_key(apiKey=key.id)
    for headers in ({}, {"x-api-key": "x" * 40}, {"x-api-key": key.id}, echo.create_key().headers):
        assert api.get(headers=headers).error() == FORBIDDEN
    for enabled, status in [("false", 403), ("true", 200)]:
        api.client.update_api_key(apiKey=key.id, patchOperations=replacements({"/enabled": enabled}))
        assert api.get(headers=key.headers).status == status
    api.client.delete_usage_plan_key(usagePlanId=key.plan, keyId=key.id)
    assert api.get(headers=key.headers).error() == FORBIDDEN


@pytest.mark.usefixtures("same_utc_day")
def test_quota_refuses_further_requests_and_get_usage_reports_it(api):
    key = api.mock("GET /", apiKeyRequired=True).deploy().create_key(quota={"limit": 3, "period": "MONTH"})
    today = str(datetime.datetime.now(datetime.UTC).date())
    assert [api.get(headers=key.headers).status for _ in range(3)] == [200] * 3
    assert api.get(headers=key.headers).error() == (429, "Limit Exceeded")
    assert api.get(headers=api.create_key().headers).status == 200

    def is_reported():
        days = api.client.get_usage(usagePlanId=key.plan, startDate=today, endDate=today)["items"].get(key.id, [])
        return sum(used for used, _ in days) == 3 and days[-1][1] == 0

    wait_until(is_reported, description="three used and no remaining requests")


def test_throttle_of_a_plan_limits_its_key_and_that_of_a_stage_every_key(api):
    api.mock("GET /", apiKeyRequired=True).deploy()
    limited, free = api.create_key(throttle={"burstLimit": 2, "rateLimit": 0.001}), api.create_key()
    assert [api.get(headers=key.headers).status for key in (limited, limited, limited, free)] == [200, 200, 429, 200]
    api.update_stage({"/*/*/throttling/rateLimit": "0.000000", "/*/*/throttling/burstLimit": "0"})
    assert api.get(headers=free.headers).error() == (429, "Too Many Requests")


def test_validator_refuses_missing_parameters_and_bodies_that_violate_the_model(api):
    reference = {"$ref": f"https://apigateway.amazonaws.com/restapis/{api.id}/models/Age"}
    pet = {"type": "object", "required": ["age"], "properties": {"age": reference}}
    for name, schema in [("Age", {"type": "integer", "minimum": 0}), ("Pet", pet)]:
        api.call("create_model", name=name, contentType="application/json", schema=json.dumps(schema))
    checks = {"validateRequestBody": True, "validateRequestParameters": True}
    validator = api.call("create_request_validator", name="all", **checks)["id"]
    required = {"method.request.querystring.a": True, "method.request.querystring.b": True}
    models = {"application/json": "Pet"}
    api.mock("POST /", requestValidatorId=validator, requestParameters=required, requestModels=models)
    assert api.deploy().post("/?a=1&b=2", {"age": 3}).status == 200
    assert api.post("/", {"age": 3}).error() == (400, "Missing required request parameters: [a, b]")
    for body in (b"{}", b'{"age": -1}', b'{"age": -1, "age": 3}', b"{", b""):
        assert api.post("/?a=1&b=2", body, headers=JSON).error() == (400, "Invalid request body"), body


def test_gateway_response_overrides_an_error_and_the_default_applies_to_the_others(api):
    templates = {"application/json": '{"error": $context.error.messageString, "stage": "$context.stage"}'}
    api.call("put_gateway_response", responseType="INVALID_API_KEY", statusCode="402", responseTemplates=templates)
    origin = {"gatewayresponse.header.Access-Control-Allow-Origin": "method.request.header.origin"}
    api.call("put_gateway_response", responseType="DEFAULT_4XX", responseParameters=origin)
    response = api.mock("GET /", apiKeyRequired=True).deploy().get()
    assert (response.status, json.loads(response.body)) == (402, {"error": "Forbidden", "stage": "live"})
    response = api.get("/absent", headers={"Origin": "https://example.com"})
    assert (response.error(), response.headers["Access-Control-Allow-Origin"]) == (NO_ROUTE, "https://example.com")


def enable_cache(api):
    api.deploy(cacheClusterEnabled=True, cacheClusterSize="0.5").update_stage({"/*/*/caching/enabled": "true"})


def invocation(response):
    """Returns the id of the invocation that produced a response."""
    assert response.status == 200, response
    return response.headers["x-invocation"]


def test_cached_route_reaches_its_function_once_for_each_declared_key(api, web_function):
    page = "method.request.querystring.page"
    api.route("GET /", web_function, {"cacheKeyParameters": [page]}, requestParameters={page: False})
    enable_cache(api.route("POST /", web_function))
    first = invocation(api.get("/?page=1"))
    assert {invocation(api.get(f"/?page=1&other={number}")) for number in range(5)} == {first}
    assert invocation(api.get("/?page=2")) != first
    assert invocation(api.post("/", {})) != invocation(api.post("/", {}))
    api.call("flush_stage_cache", stageName="live")
    assert invocation(api.get("/?page=1")) != first


def test_cache_key_parameters_that_are_not_utf_8_share_no_response(api, web_function):
    declared = ["method.request.querystring.user", "method.request.header.x-user"]
    api.route("GET /", web_function, {"cacheKeyParameters": declared}, requestParameters=dict.fromkeys(declared, False))
    enable_cache(api)
    assert invocation(api.get("/?user=M%FCller")) != invocation(api.get("/?user=M%F6ller"))
    assert len({invocation(api.get(headers={"x-user": name})) for name in ("M\xfcller", "M\xf6ller")}) == 2


def test_unknown_context_variable_is_refused_by_name_except_in_templates(api, web_function):
    with refused("BadRequestException", "context.identity.sourceIP"):
        api.route("GET /", web_function, {"cacheKeyParameters": ["context.identity.sourceIP"]})
    with refused("BadRequestException", "context.requestID"):
        api.route("PUT /", web_function, {"requestParameters": {"integration.request.header.a": "context.requestID"}})
    authorizer = {"name": "a", "type": "REQUEST", "authorizerUri": web_function.uri}
    with refused("BadRequestException", "context.httpmethod"):
        api.call("create_authorizer", **authorizer, identitySource="context.httpmethod")
    api.call("create_authorizer", **authorizer, identitySource="context.httpMethod")
    templates = {"application/json": '{"id": "$context.requestID"}'}
    api.call("put_gateway_response", responseType="DEFAULT_4XX", responseTemplates=templates)


@pytest.mark.parametrize(("variable", "is_cached"), [("identity.sourceIp", True), ("identity.apiKey", False)])
def test_response_is_cached_only_if_the_context_variable_in_its_key_has_a_value(api, web_function, variable, is_cached):
    name = "integration.request.header.x-caller"
    mapped = {"cacheKeyParameters": [name], "requestParameters": {name: f"context.{variable}"}}
    enable_cache(api.route("GET /", web_function, mapped))
    assert (invocation(api.get(headers={"x-api-key": "unchecked"})) == invocation(api.get())) == is_cached


def test_cache_key_parameter_without_a_mapping_is_refused(api, web_function):
    name = "integration.request.header.Authorization"
    with refused("BadRequestException", name):
        api.route("GET /", web_function, {"cacheKeyParameters": [name]})
    mapped = {"cacheKeyParameters": [name], "requestParameters": {name: "method.request.header.Authorization"}}
    api.call("delete_method", **api.method("GET /"))
    enable_cache(api.route("GET /", web_function, mapped))
    ada, again, grace = (invocation(api.get(headers={"Authorization": user})) for user in ("ada", "ada", "grace"))
    assert ada == again != grace


def test_cached_response_needs_the_api_key_and_is_refreshed_only_if_the_stage_allows_it(api, web_function):
    enable_cache(api.route("GET /", web_function, apiKeyRequired=True))
    key, refresh = api.create_key().headers, {"Cache-Control": "max-age=0"}
    for is_protected in (True, False):
        api.update_stage({"/*/*/caching/requireAuthorizationForCacheControl": json.dumps(is_protected)})
        before, refreshed, after = (invocation(api.get(headers=key | more)) for more in ({}, refresh, {}))
        assert (before == refreshed, after) == (is_protected, refreshed)
        assert api.get().error() == FORBIDDEN


def test_access_log_gets_a_line_for_a_refused_request(web_node, api):
    group, arn = create_log_group(web_node)
    form = "$context.requestId $context.httpMethod $context.resourcePath $context.status"
    api.mock("GET /{id}", apiKeyRequired=True).deploy()
    api.update_stage({"/accessLogSettings/destinationArn": arn, "/accessLogSettings/format": form})
    request_id = api.get("/7").headers["x-amzn-RequestId"]
    assert log_lines(web_node, group, request_id) == [f"{request_id} GET /{{id}} 403"]


def test_unsupported_features_are_refused_by_name(api):
    own = {"restApiId": api.mock("GET /").deploy().id}
    for feature, operation, arguments in [
        ("client certificate", "generate_client_certificate", {}),
        ("canary", "create_deployment", own | {"stageName": "live", "canarySettings": {"percentTraffic": 5}}),
        ("sdk", "get_sdk", own | {"stageName": "live", "sdkType": "java"}),
        ("test invocations", "test_invoke_authorizer", own | {"authorizerId": "abc123"}),
        ("documentation", "create_documentation_part", own | {"location": {"type": "API"}, "properties": "{}"}),
    ]:
        with refused("BadRequestException") as refusal:
            getattr(api.client, operation)(**arguments)
        assert feature in refusal.message.lower()
