"""Access to APIs: JWT, Lambda and IAM authorizers, resource policies, and the isolation of the public listener."""

import dataclasses
import hmac
import json
import socket
import time

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from iam import allow, create_user, deny, iam_client, policy, unique
from oidc import AUDIENCE, SUBJECT, Issuer, Key, encode
from refusals import refused
from web import Function, HttpApi, RestApi, create_log_group, fetch, log_lines, replacements, sign

INVOKE, EVERYONE = "execute-api:Invoke", {"Principal": "*"}
UNAUTHORIZED, FORBIDDEN = (401, "Unauthorized"), (403, "Forbidden")
# The token is the JSON of the result, or of a string to raise. The context gets the event and an id of the invocation.
AUTHORIZER = """
import json, uuid

def handle(event, context):
    result = json.loads(event.get("authorizationToken") or event["headers"]["x-token"])
    if isinstance(result, str):
        raise Exception(result)
    result.setdefault("context", {}).update(event=json.dumps(event), invocation=uuid.uuid4().hex)
    return result
"""


@pytest.fixture(scope="module")
def authorizer(web_node):
    return Function(web_node, AUTHORIZER)


@pytest.fixture(scope="module")
def keys():
    return Key("rsa", "RSA"), Key("ec", "P-256")


@pytest.fixture
def issuer(oidc_server, keys):
    return Issuer(oidc_server, unique("issuer"), *keys)


def jwt_api(function, issuer_url, **route):
    api, configuration = HttpApi(function.cluster), {"Issuer": issuer_url, "Audience": [AUDIENCE]}
    settings = {"IdentitySource": ["$request.header.Authorization"], "JwtConfiguration": configuration}
    created = api.call("create_authorizer", Name="jwt", AuthorizerType="JWT", **settings)
    api.route("GET /", function, AuthorizationType="JWT", AuthorizerId=created["AuthorizerId"], **route)
    return api


def bearer(issuer, algorithm="RS256", **claims):
    return {"Authorization": f"Bearer {issuer.token(algorithm=algorithm, **claims)}"}


def rest_api(function, authorizer, **more):
    """Returns a REST API whose routes have a Lambda authorizer. `more` go to CreateAuthorizer."""
    api = RestApi(function.cluster)
    settings = {"type": "TOKEN", "authorizerUri": authorizer.uri, "identitySource": "method.request.header.x-token"}
    created = api.call("create_authorizer", name="lambda", **settings | more)
    for key in ("GET /admin", "ANY /{proxy+}"):
        api.route(key, function, authorizationType="CUSTOM", authorizerId=created["id"])
    return api.deploy()


def http_api(function, authorizer, **more):
    """Like `rest_api`, for an HTTP API."""
    api = HttpApi(function.cluster)
    settings = {"AuthorizerPayloadFormatVersion": "2.0", "AuthorizerResultTtlInSeconds": 300} | more
    settings |= {"AuthorizerUri": authorizer.uri, "IdentitySource": ["$request.header.x-token"]}
    created = api.call("create_authorizer", Name="lambda", AuthorizerType="REQUEST", **settings)
    for key in ("GET /admin", "ANY /{proxy+}"):
        api.route(key, function, AuthorizationType="CUSTOM", AuthorizerId=created["AuthorizerId"])
    return api


def token(result):
    """Returns the headers that make `AUTHORIZER` return `result`."""
    return {"x-token": json.dumps(result)}


def granting(*statements, **more):
    return token({"principalId": "ada", "policyDocument": json.loads(policy(*statements))} | more)


def context_of(response):
    """Returns the values that the integration got from the authorizer."""
    context = response.json()["requestContext"]["authorizer"]
    return context.get("lambda", context)


def test_valid_jwt_passes_its_claims_as_strings_and_its_keys_are_fetched_once(web_function, issuer):
    api = jwt_api(web_function, issuer.url)
    claims = context_of(api.get(headers=bearer(issuer, groups=["admin", "staff"], level=3)))["jwt"]["claims"]
    assert (claims["sub"], claims["groups"], claims["level"]) == (SUBJECT, "[admin staff]", "3")
    assert api.get(headers={"Authorization": issuer.token(algorithm="RS512")}).status == 200
    assert api.get(headers=bearer(issuer, aud=None, client_id=AUDIENCE)).status == 200
    assert api.get(headers=bearer(issuer, sub=None)).status == 200
    assert issuer.requests().count(f"{issuer.path}/keys") == 1


def test_invalid_jwt_gets_401(web_function, issuer, keys):
    api, now, valid = jwt_api(web_function, issuer.url), int(time.time()), issuer.token(algorithm="RS256")
    assert api.get(headers={"Authorization": valid}).status == 200
    head, claims, signature = valid.split(".")
    symmetric = f"{encode({'alg': 'HS256', 'kid': 'rsa'})}.{claims}"
    public_key = keys[0].private.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    forged = {
        "not a token": "a.b.c",
        "unsigned": f"{encode({'alg': 'none', 'kid': 'rsa'})}.{claims}.",
        "public key as secret": f"{symmetric}.{encode(hmac.digest(public_key, symmetric.encode(), 'sha256'))}",
        "changed claims": f"{head}.{issuer.token(algorithm='RS256', sub='root').split('.')[1]}.{signature}",
    }
    cases = {case: {"Authorization": text} for case, text in forged.items()} | {
        "no token": {},
        "expired": bearer(issuer, exp=now - 1),
        "no expiry": bearer(issuer, exp=None),
        "not yet valid": bearer(issuer, nbf=now + 500),
        "issued in the future": bearer(issuer, iat=now + 500),
        "other issuer": bearer(issuer, iss=f"{issuer.url}-other"),
        "other audience": bearer(issuer, aud="other", client_id=AUDIENCE),
        "no audience": bearer(issuer, aud=None),
        "elliptic curve": bearer(issuer, "ES256", key=keys[1]),
        "other key": bearer(issuer, key=Key("rsa", "RSA")),
    }
    assert {case: api.get(headers=cases[case]).error() for case in cases} == dict.fromkeys(cases, UNAUTHORIZED)


def test_reason_for_a_rejected_jwt_is_in_the_challenge_and_the_access_log(web_node, web_function, issuer):
    api, (group, arn) = jwt_api(web_function, issuer.url, AuthorizationScopes=["read"]), create_log_group(web_node)
    settings = {"DestinationArn": arn, "Format": "$context.requestId $context.authorizer.error"}
    api.call("update_stage", StageName="$default", AccessLogSettings=settings)
    assert api.get().headers["WWW-Authenticate"] == "Bearer"
    for claims, reason in [
        ({"aud": "other"}, "The token has none of the authorizer's audiences"),
        ({"exp": int(time.time()) - 1}, "The token has expired"),
        ({"exp": None}, "The token's exp claim is missing or invalid"),
    ]:
        challenge = api.get(headers=bearer(issuer, **claims)).headers["WWW-Authenticate"]
        assert challenge == f'Bearer scope="read" error="invalid_token" error_description="{reason}"'
        log_lines(web_node, group, reason)


def test_jwt_needs_one_of_the_routes_scopes(web_function, issuer):
    api = jwt_api(web_function, issuer.url, AuthorizationScopes=["read", "admin"])
    assert context_of(api.get(headers=bearer(issuer, scope="email read")))["jwt"]["scopes"] == ["email", "read"]
    assert api.get(headers=bearer(issuer, scope="reader")).error() == FORBIDDEN
    assert api.get(headers=bearer(issuer)).error() == FORBIDDEN


def test_unknown_key_ids_do_not_cause_a_fetch_each(web_function, issuer):
    api, key = jwt_api(web_function, issuer.url), Key("", "RSA")
    for _ in range(10):
        key.name = unique("key")
        assert api.get(headers=bearer(issuer, key=key)).error() == UNAUTHORIZED
    assert 1 <= issuer.requests().count(f"{issuer.path}/keys") <= 2


def test_keys_are_not_fetched_from_an_unlisted_host(web_function, issuer):
    with socket.create_server(("127.0.0.2", 0)) as unlisted:
        issuer.discovery["jwks_uri"] = f"https://127.0.0.2:{unlisted.getsockname()[1]}/keys"
        assert jwt_api(web_function, issuer.url).get(headers=bearer(issuer)).status == 500
        unlisted.setblocking(False)
        with pytest.raises(BlockingIOError):
            unlisted.accept()


@pytest.mark.slow
def test_accepted_jwt_is_refused_once_it_expires(web_function, issuer):
    api, expiry = jwt_api(web_function, issuer.url), int(time.time()) + 10
    headers = bearer(issuer, exp=expiry)
    assert api.get(headers=headers).status == 200
    time.sleep(max(0, expiry + 1 - time.time()))
    assert api.get(headers=headers).error() == UNAUTHORIZED


def test_token_authorizer_gets_the_method_arn_and_its_context_becomes_strings(web_function, authorizer):
    api, headers = rest_api(web_function, authorizer), granting(allow(INVOKE), context={"level": 3, "staff": True})
    context = context_of(api.get("/pets/7", headers=headers))
    assert (context["principalId"], context["level"], context["staff"]) == ("ada", "3", "true")
    expected = {"type": "TOKEN", "authorizationToken": headers["x-token"], "methodArn": f"{api.arn}/live/GET/pets/7"}
    assert json.loads(context["event"]) == expected


def test_numeric_ids_beyond_64_bits_reach_the_backend_exactly(web_function, authorizer, issuer):
    number = 10**20 + 1
    headers = granting(allow(INVOKE), principalId=number, context={"id": number})
    context = context_of(rest_api(web_function, authorizer).get("/a", headers=headers))
    assert [context["principalId"], context["id"]] == [str(number)] * 2
    assert context_of(http_api(web_function, authorizer).get("/a", headers=headers))["id"] == str(number)
    claims = context_of(jwt_api(web_function, issuer.url).get(headers=bearer(issuer, id=number)))["jwt"]["claims"]
    assert claims["id"] == str(number)


def test_identity_that_is_not_utf_8_gets_401(web_function, authorizer):
    headers = {"x-token": granting(allow(INVOKE))["x-token"].replace("ada", "M\xfcller")}
    assert rest_api(web_function, authorizer).get("/a", headers=headers).error() == UNAUTHORIZED


def test_request_authorizer_without_a_cache_gets_every_request_without_its_body(web_function, authorizer):
    api = rest_api(web_function, authorizer, type="REQUEST", authorizerResultTtlInSeconds=0)
    first, second = (context_of(api.post("/pets?q=1", {"a": 1}, headers=granting(allow(INVOKE)))) for _ in range(2))
    event = json.loads(first["event"])
    assert (event["type"], event["queryStringParameters"], "body" in event) == ("REQUEST", {"q": "1"}, False)
    assert first["invocation"] != second["invocation"]


def test_rest_authorizer_that_denies_or_fails_refuses_the_request(web_function, authorizer):
    api = rest_api(web_function, authorizer)
    assert api.get("/pets").error() == api.get("/pets", headers=token("Unauthorized")).error() == UNAUTHORIZED
    assert api.get("/pets", headers=granting(allow(INVOKE), deny(INVOKE))).status == 403
    # Chalice denies with an empty list of resources.
    response = api.get("/pets", headers=granting(allow(INVOKE, [])))
    assert (response.status, response.headers["x-amzn-ErrorType"]) == (403, "AccessDeniedException")
    assert json.loads(response.body) == {"Message": "User is not authorized to access this resource"}
    for headers in (token("Broken"), token({"isAuthorized": True}), granting(allow(INVOKE), context={"a": {"b": 1}})):
        assert api.get("/pets", headers=headers).error() == (500, None), headers


def test_simple_response_allows_only_if_is_authorized_is_true(web_function, authorizer):
    api, headers = http_api(web_function, authorizer, EnableSimpleResponses=True), token({"isAuthorized": True})
    event = json.loads(context_of(api.get("/pets", headers=headers))["event"])
    assert (event["routeArn"], event["identitySource"]) == (f"{api.arn}/$default/GET/pets", [headers["x-token"]])
    assert api.get("/pets").error() == UNAUTHORIZED
    assert api.get("/pets", headers=token({"isAuthorized": False})).error() == FORBIDDEN
    for result in ({}, "Broken"):
        assert api.get("/pets", headers=token(result)).error() == (500, "Internal Server Error")


@pytest.mark.parametrize("create", [rest_api, http_api])
def test_cached_policy_is_evaluated_for_each_route_until_it_is_flushed(web_function, authorizer, create):
    api = create(web_function, authorizer)
    headers = granting(allow(INVOKE, f"{api.arn}/*/GET/pets/*"))
    first = context_of(api.get("/pets/1", headers=headers))["invocation"]
    for request in ("GET /admin", "GET /toys/1", "DELETE /pets/1"):
        assert api.request(*request.split(), headers=headers).status == 403, request
    assert context_of(api.get("/pets/2", headers=headers))["invocation"] == first
    assert api.get("/pets/1", headers=granting(deny(INVOKE))).status == 403
    if create is rest_api:
        api.call("flush_stage_authorizers_cache", stageName="live")
    else:
        api.call("reset_authorizers_cache", StageName="$default")
    assert context_of(api.get("/pets/1", headers=headers))["invocation"] != first


def test_stage_throttle_limits_invocations_of_the_authorizer_and_spares_cached_callers(web_function, authorizer):
    api, valid = rest_api(web_function, authorizer), granting(allow(INVOKE))
    api.update_stage({"/*/*/throttling/rateLimit": "0.001", "/*/*/throttling/burstLimit": "2"})
    assert api.get("/admin", headers=valid).status == 200
    assert [api.get("/admin", headers=token("Unauthorized")).status for _ in range(3)] == [401, 429, 429]
    assert api.get("/admin", headers=valid).status == 200


def test_export_has_only_the_requested_kinds_of_extension(web_function, authorizer):
    api = rest_api(web_function, authorizer)

    def exported(kinds):
        reply = api.call("get_export", stageName="live", exportType="oas30", parameters={"extensions": kinds})
        text = reply["body"].read().decode()
        return authorizer.uri in text, web_function.uri in text

    assert exported("authorizers") == (True, False)
    assert exported("integrations") == (False, True)
    assert exported("integrations,authorizers") == exported("apigateway") == (True, True)


@pytest.mark.parametrize("create", [rest_api, http_api])
def test_other_spelling_of_a_denied_path_does_not_reach_its_route(web_function, authorizer, create):
    api = create(web_function, authorizer)
    headers = granting(allow(INVOKE), deny(INVOKE, f"{api.arn}/*/GET/admin"))
    assert [api.get(path, headers=headers).status for path in ("/pets", "/admin")] == [200, 403]
    for path in ("/admin/", "//admin", "/%61dmin", "/admin%2F", "/./admin", "/pets/../admin", "/pets/%2e%2e/admin"):
        response = api.get(path, headers=headers)
        assert response.status in (400, 403, 404) or "proxy" in (response.json().get("pathParameters") or {}), path


@pytest.mark.parametrize(
    "path",
    [
        "/admin/1%2Fx/delete/",  # Express ignores the final slash, and does not split at %2F.
        "/admin;x/1%2Fx/delete",
        "/admin%3Bx/1/delete",  # The event has the decoded path, from which a servlet removes `;x`.
        "/live%2Fadmin/1/delete",  # Adapters remove the name of the stage.
    ],
)
def test_path_that_a_backend_reads_as_a_protected_route_gets_400(web_node, web_function, path):
    api = HttpApi(web_node, Target=web_function.arn)
    api.route("GET /admin/{id}/delete", web_function, AuthorizationType="AWS_IAM")
    api.call("create_stage", StageName="live", AutoDeploy=True)
    assert [api.get(path).status, api.get(path.replace("admin", "pets").replace("live", "a")).status] == [400, 200]


def test_ambiguous_path_cannot_show_an_authorizer_another_route_than_the_backend_serves(web_function, authorizer):
    api, headers = http_api(web_function, authorizer, EnableSimpleResponses=True), token({"isAuthorized": True})
    statuses = {path: api.get(path, headers=headers).status for path in ("/admin%2F", "/admin/", "/pets/a%2Fb/")}
    assert list(statuses.values()) == [400, 400, 200], statuses


@pytest.mark.parametrize("source", ["authorizer", "resource policy"])
def test_allowed_suffix_does_not_admit_another_path_with_that_parameter(web_node, web_function, authorizer, source):
    if source == "authorizer":
        api = rest_api(web_function, authorizer)
        headers = granting(allow(INVOKE, f"{api.arn}/live/GET/*.png"))
    else:
        document, headers = policy(allow(INVOKE, "execute-api:/live/GET/*.png") | EVERYONE), {}
        api = RestApi(web_node, policy=document).mock("GET /{proxy+}").deploy()
    assert [api.get(path, headers=headers).status for path in ("/a%2Fb.png", "/secret;.png")] == [200, 403]


def test_identity_header_that_is_repeated_with_an_underscore_gets_401(web_function, authorizer):
    api = rest_api(web_function, authorizer)
    assert api.get("/pets", headers=granting(allow(INVOKE)) | {"x_token": "root"}).status == 401


def test_policy_for_one_api_in_any_region_does_not_match_its_id_in_the_path_of_another(web_node):
    own, other = (RestApi(web_node).mock("ANY /{proxy+}", authorizationType="AWS_IAM").deploy() for _ in range(2))
    user = create_user(web_node, allow(INVOKE, f"arn:aws:execute-api:*:*:{own.id}/live/GET/pets:*"))
    assert own.get("/pets:list", user=user).status == 200
    for api in (own, other):
        assert api.request("DELETE", f"/admin/x:{own.id}/live/GET/pets:list", user=user).status == 403


@pytest.mark.parametrize("create", [rest_api, http_api])
def test_authorizer_that_may_not_be_invoked_gets_500(web_node, web_function, create):
    api = create(web_function, Function(web_node, AUTHORIZER, is_permitted=False))
    assert api.get("/pets", headers=granting(allow(INVOKE))).status == 500


@pytest.mark.parametrize("kind", [RestApi, HttpApi])
def test_iam_route_needs_a_policy_and_a_signature_of_the_same_request(web_node, web_function, kind):
    api = kind(web_node)
    if kind is RestApi:
        api.route("ANY /{proxy+}", web_function, authorizationType="AWS_IAM").deploy()
    else:
        api.route("ANY /{proxy+}", web_function, AuthorizationType="AWS_IAM")
    user, url = create_user(web_node, allow(INVOKE, f"{api.arn}/*/POST/pets/*")), f"{api.url}/pets/1"
    context = api.post("/pets/a%20b?q=1", {"a": 1}, user=user).json()["requestContext"]
    assert (context["identity"] if kind is RestApi else context["authorizer"]["iam"])["userArn"] == user.arn
    signed = sign(user, url, "POST", body=b"a")
    assert api.post("/pets/1", b"a", headers=signed).status == 200
    for case, response in {
        "unsigned": api.post("/pets/1", b"a"),
        "other method": api.get("/pets/1", user=user),
        "other path": api.post("/toys/1", b"a", user=user),
        "wrong secret": api.post("/pets/1", b"a", user=dataclasses.replace(user, secret_key="wrong")),
        "changed body": api.post("/pets/1", b"b", headers=signed),
        "changed path": api.post("/pets/2", b"a", headers=signed),
        "other service": api.post("/pets/1", b"a", headers=sign(user, url, "POST", body=b"a", service="lambda")),
    }.items():
        assert response.status == 403, case
    iam_client(web_node).delete_access_key(UserName=user.name, AccessKeyId=user.access_key)
    assert api.post("/pets/1", b"a", headers=signed).status == 403


def test_signed_path_with_a_final_slash_is_refused_only_if_a_policy_excludes_it(web_node, web_function):
    api = RestApi(web_node).route("ANY /{proxy+}", web_function, authorizationType="AWS_IAM").deploy()
    exact = create_user(web_node, allow(INVOKE, f"{api.arn}/*/GET/pets"))
    excluded = create_user(web_node, {"Effect": "Allow", "Action": INVOKE, "NotResource": f"{api.arn}/*/GET/pets/*"})
    statuses = [api.get(path, user=user).status for user in (exact, excluded) for path in ("/pets", "/pets/")]
    assert statuses == [200, 200, 200, 403]


def test_resource_policy_tests_the_peers_address_and_ignores_forwarded_for(web_node):
    statements = [
        allow(INVOKE, f"execute-api:/*/GET/{path}", IpAddress={"aws:SourceIp": addresses}) | EVERYONE
        for path, addresses in [("local", "127.0.0.0/8"), ("office", "192.0.2.0/24")]
    ]
    api = RestApi(web_node, policy=policy(*statements)).mock("GET /{proxy+}").deploy()
    assert [api.get(path).status for path in ("/local", "/office", "/other")] == [200, 403, 403]
    assert api.get("/office", headers={"X-Forwarded-For": "192.0.2.1"}).status == 403
    # Terraform needs the quotes to be escaped.
    unescaped = json.loads('"' + api.call("get_rest_api")["policy"] + '"')
    assert json.loads(unescaped)["Version"] == "2012-10-17"


def test_resource_policy_can_allow_a_user_and_its_denial_overrides_every_authorizer(web_node, web_function, authorizer):
    api, named = rest_api(web_function, authorizer), create_user(web_node)
    document = policy(
        allow(INVOKE, f"{api.arn}/*") | {"Principal": {"AWS": named.arn}},
        deny(INVOKE, f"{api.arn}/*/DELETE/*") | EVERYONE,
    )
    api.call("update_rest_api", patchOperations=replacements({"/policy": document}))
    api.mock("ANY /signed", authorizationType="AWS_IAM").deploy()
    assert api.get("/signed", user=create_user(web_node)).status == 403
    for path, caller in [
        ("/signed", {"user": named}),
        ("/signed", {"user": create_user(web_node, allow(INVOKE))}),
        ("/pets", {"headers": granting(allow(INVOKE))}),
    ]:
        assert [api.request(method, path, **caller).status for method in ("GET", "DELETE")] == [200, 403], caller


@pytest.mark.parametrize("fixture", ["web_node", "one_node"])
def test_public_listener_serves_nothing_of_the_api_port_under_any_host(request, fixture):
    cluster = request.getfixturevalue(fixture)
    node, api = cluster.nodes[0], HttpApi(cluster)
    list_tables = {"X-Amz-Target": "DynamoDB_20120810.ListTables", "Content-Type": "application/x-amz-json-1.0"}
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    for service, method, path, headers, body in [
        ("dynamodb", "POST", "/", list_tables, b"{}"),
        ("sts", "POST", "/", form, b"Action=GetCallerIdentity&Version=2011-06-15"),
        ("lambda", "GET", "/2015-03-31/functions", {}, None),
        ("apigateway", "GET", "/restapis", {}, None),
        *(("dynamodb", "GET", path, {}, None) for path in ("/metrics", "/readyz", "/console/")),
    ]:
        for origin in (node.endpoint, f"http://{node.web}", f"http://{service}.us-east-1.amazonaws.com", api.url):
            signed = sign(cluster, origin + path, method, headers, body, service=service)
            response = fetch(node, origin + path, method, headers=signed, body=body)
            assert response.error() in (FORBIDDEN, (404, "Not Found")), (origin, service, path)
    api.call("delete_api")


def test_rest_method_with_an_authorizer_that_would_not_run_is_refused(web_node):
    function = Function(web_node)
    api = rest_api(function, function)
    [authorizer] = api.call("get_authorizers")["items"]
    with refused("BadRequestException", "authorization type CUSTOM"):
        api.route("GET /open", function, authorizationType="NONE", authorizerId=authorizer["id"])
