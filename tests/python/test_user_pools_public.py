"""User pools on the public listener, their mail and token endpoint, and the verifiers of their tokens."""

import base64
import contextlib
import json
import re
import ssl
import urllib.error
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor, as_completed

import pytest
from aiosmtpd.smtp import AuthResult

import cluster as clusters
import oidc
import user_pools
from cluster import REGION, wait_until
from iam import unique
from mailbox_server import SENDER, Mailbox
from refusals import refused
from web import ACCOUNT, Function, HttpApi, RestApi, connect, fetch, sign

API = f"http://cognito-idp.{REGION}.localhost"
PASSWORD = "Correct-horse-1"
UNAUTHORIZED = (401, "Unauthorized")
CLAIMS = '{"sub": "$context.authorizer.claims.sub", "groups": "$context.authorizer.claims[\'cognito:groups\']"}'


@pytest.fixture(scope="module")
def mailbox():
    with Mailbox() as box:
        yield box


def start(folder, *flags, count=1):
    return clusters.start(clusters.with_web(clusters.started_nodes(folder, count, *flags)))


@pytest.fixture(scope="module")
def node(tmp_path_factory, mailbox, oidc_server):
    flags = ["--web-upstream-hosts", "127.0.0.1", "--oidc-ca-file", str(oidc_server.ca_file)]
    nodes = start(tmp_path_factory.mktemp("pools"), *mailbox.flags, *flags, "--web-trusted-proxies", "127.0.0.1")
    yield nodes
    nodes.kill()


def claims_of(token):
    return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


class Pool:
    """A user pool with an app client, a domain, and a client for machines that has the scopes `orders/*`."""

    def __init__(self, cluster):
        self.cluster, self.admin, self.domain = cluster, connect("cognito-idp", cluster), unique("shop")
        created = self.admin.create_user_pool(PoolName="pool", AutoVerifiedAttributes=["email"])["UserPool"]
        self.id, self.arn = created["Id"], created["Arn"]
        self.issuer = f"https://cognito-idp.{REGION}.amazonaws.com/{self.id}"
        self.client = self.create_client(ExplicitAuthFlows=["ALLOW_USER_PASSWORD_AUTH"])["ClientId"]
        self.call("create_user_pool_domain", Domain=self.domain)
        scopes = [{"ScopeName": name, "ScopeDescription": name} for name in ("read", "write", "delete")]
        self.call("create_resource_server", Identifier="orders", Name="orders", Scopes=scopes)
        self.machine = self.create_client(
            GenerateSecret=True,
            AllowedOAuthFlowsUserPoolClient=True,
            AllowedOAuthFlows=["client_credentials"],
            AllowedOAuthScopes=["orders/read", "orders/write"],
        )

    def call(self, operation, **arguments):
        return getattr(self.admin, operation)(UserPoolId=self.id, **arguments)

    def create_client(self, **more):
        return self.call("create_user_pool_client", ClientName="app", **more)["UserPoolClient"]

    def public(self, operation, headers=None, user=None, **body):
        """Calls an operation on the public listener."""
        target = f"AWSCognitoIdentityProviderService.{operation}"
        headers = {"X-Amz-Target": target, "Content-Type": "application/x-amz-json-1.1"} | (headers or {})
        return fetch(self.cluster.nodes[0], API, "POST", headers=headers, body=json.dumps(body).encode(), user=user)

    def sign_up(self, name):
        attributes = [{"Name": "email", "Value": f"{name}@example.com"}]
        return self.public("SignUp", ClientId=self.client, Username=name, Password=PASSWORD, UserAttributes=attributes)

    def sign_in(self, name):
        parameters = {"USERNAME": name, "PASSWORD": PASSWORD}
        request = {"ClientId": self.client, "AuthFlow": "USER_PASSWORD_AUTH", "AuthParameters": parameters}
        return self.public("InitiateAuth", **request).json()["AuthenticationResult"]

    def tokens(self, *groups):
        """Creates a user, and returns its tokens."""
        name = unique("user")
        self.call("admin_create_user", Username=name, MessageAction="SUPPRESS")
        self.call("admin_set_user_password", Username=name, Password=PASSWORD, Permanent=True)
        for group in groups:
            self.call("create_group", GroupName=group)
            self.call("admin_add_user_to_group", Username=name, GroupName=group)
        return self.sign_in(name)

    def token_request(self, headers=None, domain=None, **form):
        url = f"http://{domain or self.domain}.auth.{REGION}.localhost/oauth2/token"
        headers = {"Content-Type": "application/x-www-form-urlencoded"} | (headers or {})
        body = urllib.parse.urlencode({"grant_type": "client_credentials"} | form, doseq=True).encode()
        return fetch(self.cluster.nodes[0], url, "POST", headers=headers, body=body)

    def machine_request(self, **form):
        own = {"client_id": self.machine["ClientId"], "client_secret": self.machine["ClientSecret"]}
        return self.token_request(**own | form)


@pytest.fixture(scope="module")
def pool(node):
    return Pool(node)


def protected_api(cluster, *arns, policy=None, **more):
    """Returns an API whose `/` has no scopes, and whose `/orders` needs `orders/read`."""
    api = RestApi(cluster, **({"policy": json.dumps(policy)} if policy else {}))
    settings = {"type": "COGNITO_USER_POOLS", "identitySource": "method.request.header.Authorization"}
    authorizer = api.call("create_authorizer", name="users", providerARNs=arns, **settings | more)["id"]
    api.protected = {"authorizationType": "COGNITO_USER_POOLS", "authorizerId": authorizer}
    api.mock("GET /", CLAIMS, **api.protected)
    return api.mock("GET /orders", CLAIMS, authorizationScopes=["orders/read"], **api.protected).deploy()


def error_name(response):
    return json.loads(response.body)["__type"].rpartition("#")[2]


def test_sign_up_on_the_public_listener_mails_a_code_that_confirms_the_user(pool, mailbox):
    assert pool.sign_up("ada").json()["UserConfirmed"] is False
    assert mailbox.last("ada@example.com")["From"] == SENDER
    code = mailbox.code("ada@example.com")
    pool.public("ConfirmSignUp", ClientId=pool.client, Username="ada", ConfirmationCode=code).json()
    assert claims_of(pool.sign_in("ada")["IdToken"])["email_verified"] is True


def test_sign_up_with_an_address_that_the_server_refuses_fails_with_a_delivery_error(pool):
    assert error_name(pool.sign_up("refused")) == "CodeDeliveryFailureException"


def test_signed_operation_on_the_public_listener_is_refused_even_with_the_root_key(pool, node):
    for operation in ("ListUserPools", "DescribeUserPool", "ListUsers", "DeleteUserPool"):
        body = {"MaxResults": 1} if operation == "ListUserPools" else {"UserPoolId": pool.id}
        headers = {"X-Amz-Target": f"AWSCognitoIdentityProviderService.{operation}"}
        signature = sign(node, API, "POST", headers, json.dumps(body).encode(), service="cognito-idp")
        assert error_name(pool.public(operation, signature, **body)) == "MissingAuthenticationTokenException"
    assert pool.public("GetUser", {"X-Amz-Target": "DynamoDB_20120810.ListTables"}).status == 404
    assert pool.public("GetUser", AccessToken="a" * 40_000).status == 413


def test_preflight_and_errors_are_readable_by_any_page(pool, node):
    asked = {"Origin": "https://app.example", "Access-Control-Request-Headers": "x-amz-target,cache-control"}
    preflight = fetch(node.nodes[0], API, "OPTIONS", headers=asked)
    assert (preflight.status, preflight.headers["Access-Control-Allow-Headers"]) == (204, "x-amz-target,cache-control")
    failed = pool.public("GetUser", {"Origin": "https://app.example"}, AccessToken="wrong")
    assert (failed.status, failed.headers["Access-Control-Allow-Origin"]) == (400, "*")


@pytest.mark.slow
def test_sign_ups_from_one_address_are_limited_on_both_ports_and_spare_other_addresses_and_pools(pool, node):
    """It sends fewer requests than an address's burst. The limit on the rate has a unit test with a paused clock."""

    def sign_up(url, address, client):
        headers = {"X-Amz-Target": "AWSCognitoIdentityProviderService.SignUp", "X-Forwarded-For": address}
        headers["Content-Type"] = "application/x-amz-json-1.1"
        body = json.dumps({"ClientId": client, "Username": unique("user"), "Password": PASSWORD}).encode()
        if url == API:
            return fetch(node.nodes[0], API, "POST", headers=headers, body=body).body
        try:
            return urllib.request.urlopen(urllib.request.Request(url, body, headers)).read()
        except urllib.error.HTTPError as error:
            return error.read()

    flooded, urls = Pool(node).client, [API, node.nodes[0].endpoint]
    for number in range(200):
        assert b"UserSub" in sign_up(urls[number % 2], f"2001:db8::{number:x}", flooded)
    for url in urls:
        assert b"LimitExceededException" in sign_up(url, "2001:db8::ffff", flooded)
        assert b"UserSub" in sign_up(url, "2001:db8::ffff", pool.client)
    # Two addresses share a counter with a chance of 1 in 65,536.
    assert any(b"UserSub" in sign_up(API, address, flooded) for address in ("2001:db8:1::1", "192.0.2.1"))


@pytest.mark.slow
def test_sign_ups_that_wait_for_a_trigger_are_limited_for_their_pool_alone(pool, node):
    slow, function = Pool(node), Function(node, "import time\ndef handle(e, c): time.sleep(60)", is_permitted=False)
    function.permit("cognito-idp.amazonaws.com")
    slow.call("update_user_pool", LambdaConfig={"PreSignUp": function.arn})
    with ThreadPoolExecutor(40) as threads:
        request = {"ClientId": slow.client, "Password": PASSWORD}
        sources = [{"X-Forwarded-For": f"198.51.100.{number}"} for number in range(40)]
        calls = [threads.submit(slow.public, "SignUp", source, Username=unique("u"), **request) for source in sources]
        assert any(b"wait for mail or a trigger" in call.result().body for call in as_completed(calls))
        assert pool.sign_up("other").status == 200


@pytest.mark.slow
def test_status_without_a_public_listener_names_missing_or_failing_mail_and_a_failing_trigger(tmp_path):
    def notices():
        return "\n".join(nodes.nodes[0].status()["notices"])

    def sign_up(pool):
        pool.app.sign_up(unique("user"), email="ada@example.com")

    with Mailbox() as closed:
        flags = closed.flags
    for folder, flags, expected in [("none", [], "start the node with --smtp"), ("down", flags, "cannot send mail")]:
        (tmp_path / folder).mkdir()
        nodes = clusters.start(clusters.started_nodes(tmp_path / folder, 1, *flags))
        try:
            assert "user pool" not in notices()
            pool = user_pools.Pool(nodes, AutoVerifiedAttributes=["email"])
            with refused("CodeDeliveryFailureException"):
                sign_up(pool)
            assert expected in notices()
            missing = f"arn:aws:lambda:{REGION}:{ACCOUNT}:function:missing"
            pool.admin("update_user_pool", LambdaConfig={"PreSignUp": missing})
            with refused("UnexpectedLambdaException"):
                sign_up(pool)
            assert f"user pool {pool.id} could not invoke its trigger PreSignUp" in notices()
            pool.admin("delete_user_pool")
            assert pool.id not in notices()
        finally:
            nodes.kill()


def test_keys_and_discovery_are_served_on_both_ports(pool, node):
    keys = fetch(node.nodes[0], f"{API}/{pool.id}/.well-known/jwks.json").json()
    assert json.load(urllib.request.urlopen(f"{node.nodes[0].endpoint}/{pool.id}/.well-known/jwks.json")) == keys
    assert [set(key) for key in keys["keys"]] == [{"alg", "e", "kid", "kty", "n", "use"}] * 2
    discovery = fetch(node.nodes[0], f"{API}/{pool.id}/.well-known/openid-configuration").json()
    assert (discovery["issuer"], discovery["jwks_uri"]) == (pool.issuer, f"{pool.issuer}/.well-known/jwks.json")
    assert discovery["token_endpoint"].startswith(f"http://{pool.domain}.auth.{REGION}.localhost:")
    assert fetch(node.nodes[0], f"{API}/{REGION}_{'a' * 12}/.well-known/jwks.json").status == 404


def test_client_credentials_give_only_scopes_that_the_client_has(pool):
    basic = base64.b64encode("{ClientId}:{ClientSecret}".format(**pool.machine).encode()).decode()
    response = pool.token_request({"Authorization": f"Basic {basic}"})
    claims = claims_of(response.json()["access_token"])
    assert (claims["scope"], claims["sub"]) == ("orders/read orders/write", pool.machine["ClientId"])
    assert (response.json()["expires_in"], response.headers["Cache-Control"]) == (3600, "no-store")
    narrowed = pool.machine_request(scope="orders/read orders/delete").json()["access_token"]
    assert claims_of(narrowed)["scope"] == "orders/read"


def test_secret_in_basic_authentication_works_with_and_without_form_encoding(pool):
    settings = {name: value for name, value in pool.machine.items() if name.startswith("AllowedOAuth")}
    client = pool.create_client(ClientSecret="a+b" * 10, **settings)["ClientId"]
    for secret in ("a+b" * 10, "a%2Bb" * 10):
        credentials = base64.b64encode(f"{client}:{secret}".encode()).decode()
        assert pool.token_request({"Authorization": f"Basic {credentials}"}).status == 200


def test_invalid_token_request_gets_the_error_of_rfc_6749(pool):
    other = pool.create_client(GenerateSecret=True)
    for form, error in [
        ({"client_secret": "wrong"}, "invalid_client"),
        ({"client_secret": ""}, "invalid_client"),
        ({"client_id": pool.client}, "invalid_client"),
        ({"domain": "other"}, "invalid_client"),
        ({"client_id": other["ClientId"], "client_secret": other["ClientSecret"]}, "unauthorized_client"),
        ({"scope": "orders/delete"}, "invalid_scope"),
        ({"scope": ["orders/read", "orders/write"]}, "invalid_request"),
        ({"grant_type": "authorization_code"}, "unsupported_grant_type"),
    ]:
        response = pool.machine_request(**form)
        assert (response.status, json.loads(response.body)["error"]) == (400, error), form


def test_cognito_authorizer_takes_id_tokens_without_scopes_and_access_tokens_with_them(pool, node):
    api, tokens = protected_api(node, pool.arn), pool.tokens("admin", "staff")
    seen = api.get(headers={"Authorization": tokens["IdToken"]}).json()
    assert (seen["sub"], sorted(seen["groups"].split(","))) == (claims_of(tokens["IdToken"])["sub"], ["admin", "staff"])
    reader, writer = (pool.machine_request(scope=f"orders/{name}").json()["access_token"] for name in ("read", "write"))
    assert api.get("/orders", headers=bearer(reader)).json()["sub"] == pool.machine["ClientId"]
    head, _, signature = tokens["IdToken"].split(".")
    forged = f"{head}.{oidc.encode(claims_of(tokens['IdToken']) | {'sub': 'other'})}.{signature}"
    for path, token in [
        ("/", reader),
        ("/", tokens["AccessToken"]),
        ("/", forged),
        ("/", "wrong"),
        ("/orders", tokens["IdToken"]),
        ("/orders", writer),
    ]:
        assert api.get(path, headers=bearer(token)).error() == UNAUTHORIZED
    assert api.get().error() == UNAUTHORIZED


@pytest.mark.slow
def test_cognito_authorizer_passes_claims_to_a_function_as_strings(pool, node):
    api = protected_api(node, pool.arn)
    api.route("GET /event", Function(node), **api.protected).deploy()
    authorizer = api.get("/event", headers=bearer(pool.tokens()["IdToken"])).json()["requestContext"]["authorizer"]
    assert list(authorizer) == ["claims"] and all(isinstance(value, str) for value in authorizer["claims"].values())
    assert " UTC 20" in authorizer["claims"]["exp"] and authorizer["claims"]["auth_time"].isdigit()


def test_cognito_authorizer_also_needs_its_pool_its_client_pattern_and_the_resource_policy(pool, node):
    token = bearer(pool.tokens()["IdToken"])
    assert protected_api(node, pool.arn[:-1] + "-").get(headers=token).error() == UNAUTHORIZED
    for pattern, status in [(f"other|{pool.client}", 200), (pool.client[:-1], 401)]:
        assert protected_api(node, pool.arn, identityValidationExpression=pattern).get(headers=token).status == status
    for resource, status in [("execute-api:/*", 200), ("execute-api:/live/GET/orders", 403)]:
        statement = {"Effect": "Allow", "Principal": "*", "Action": "execute-api:Invoke", "Resource": resource}
        policy = {"Version": "2012-10-17", "Statement": [statement]}
        assert protected_api(node, pool.arn, policy=policy).get(headers=token).status == status


def test_cognito_authorizer_with_an_openid_provider_takes_tokens_for_its_client_ids(node, oidc_server):
    issuer = oidc.Issuer(oidc_server, unique("realm"), oidc.Key("a", "P-256"))
    provider = connect("iam", node).create_open_id_connect_provider(Url=issuer.url, ClientIDList=["site"])
    api = protected_api(node, provider["OpenIDConnectProviderArn"])
    assert api.get(headers=bearer(issuer.token(aud="site"))).json()["sub"] == oidc.SUBJECT
    assert api.get("/orders", headers=bearer(issuer.token(aud="site", scope="orders/read"))).status == 200
    for path, claims in [("/", {"aud": "other"}), ("/", {"aud": "site", "exp": 1}), ("/orders", {"aud": "site"})]:
        assert api.get(path, headers=bearer(issuer.token(**claims))).error() == UNAUTHORIZED


def test_cognito_authorizer_without_the_keys_of_a_pool_at_aws_answers_500(node):
    pool_id, key = f"{REGION}_aBcDeFgH1", oidc.Key("a", "P-256")
    api = protected_api(node, f"arn:aws:cognito-idp:{REGION}:111122223333:userpool/{pool_id}")
    for host, status in [("cognito-idp", 500), ("issuer-cognito-idp", 500), ("other", 401)]:
        token = key.sign("ES256", {"iss": f"https://{host}.{REGION}.amazonaws.com/{pool_id}", "exp": 2**32})
        assert api.get(headers=bearer(token)).status == status


def test_cognito_authorizer_survives_export_import_and_patches(pool, node):
    api = protected_api(node, pool.arn)
    export = {"stageName": "live", "exportType": "oas30", "parameters": {"extensions": "apigateway"}}
    copy = RestApi(node, api.call("get_export", **export)["body"].read()).deploy()
    (authorizer,) = copy.call("get_authorizers")["items"]
    assert (authorizer["providerARNs"], authorizer["authType"]) == ([pool.arn], "cognito_user_pools")
    assert copy.get("/orders", headers=bearer(pool.machine_request().json()["access_token"])).status == 200
    assert copy.get("/orders").error() == UNAUTHORIZED
    changes = [("add", "a/b"), ("add", "a/c"), ("remove", "orders/read")]
    patches = [{"op": op, "path": "/authorizationScopes", "value": value} for op, value in changes]
    method = copy.call("update_method", **copy.method("GET /orders"), patchOperations=patches)
    assert method["authorizationScopes"] == ["a/b", "a/c"]
    for arns in ([], ["arn:aws:sqs:us-east-1:1:queue"]):
        with refused("BadRequestException"):
            protected_api(node, *arns)


def jwt_api(cluster, issuer, audience):
    api = HttpApi(cluster)
    configuration = {"Issuer": issuer, "Audience": [audience]}
    settings = {"IdentitySource": ["$request.header.Authorization"], "JwtConfiguration": configuration}
    authorizer = api.call("create_authorizer", Name="users", AuthorizerType="JWT", **settings)["AuthorizerId"]
    api.route("GET /", Function(cluster), AuthorizationType="JWT", AuthorizerId=authorizer)
    return api


@pytest.mark.slow
def test_jwt_authorizer_and_sts_verify_a_pool_without_a_fetch_until_it_is_deleted(node):
    pool, iam = Pool(node), connect("iam", node)
    api, (token, unseen) = jwt_api(node, pool.issuer, pool.client), (pool.tokens()["IdToken"] for _ in range(2))
    assert api.get(headers=bearer(token)).status == 200
    provider = iam.create_open_id_connect_provider(Url=pool.issuer, ClientIDList=[pool.client])
    principal = {"Federated": provider["OpenIDConnectProviderArn"]}
    statement = {"Effect": "Allow", "Principal": principal, "Action": "sts:AssumeRoleWithWebIdentity"}
    trust = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    role = iam.create_role(RoleName=unique("web"), AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    request = {"RoleArn": role, "RoleSessionName": "user", "WebIdentityToken": token}
    assert ACCOUNT in connect("sts", node).assume_role_with_web_identity(**request)["AssumedRoleUser"]["Arn"]
    pool.call("delete_user_pool_domain", Domain=pool.domain)
    pool.call("delete_user_pool")
    assert api.get(headers=bearer(unseen)).error() == UNAUTHORIZED
    with refused("InvalidIdentityToken"):
        connect("sts", node).assume_role_with_web_identity(**request)


@pytest.mark.slow
def test_function_reaches_the_keys_and_the_token_endpoint_under_aws_names(pool, node):
    code = "import urllib.request as r\ndef handle(e, c): return r.urlopen(e[0], e[1] and e[1].encode()).status"
    function = Function(node, code)
    form = "grant_type=client_credentials&client_id={ClientId}&client_secret={ClientSecret}".format(**pool.machine)
    for event in [
        [f"{pool.issuer}/.well-known/jwks.json", None],
        [f"https://issuer-cognito-idp.{REGION}.amazonaws.com/{pool.id}/.well-known/jwks.json", None],
        [f"https://{pool.domain}.auth.{REGION}.amazoncognito.com/oauth2/token", form],
    ]:
        assert function.client.invoke(FunctionName=function.name, Payload=json.dumps(event))["Payload"].read() == b"200"


@pytest.mark.slow
def test_own_issuer_url_is_in_tokens_and_accepted_by_every_node(tmp_path):
    nodes = start(tmp_path, "--user-pool-issuer", "https://login.example.com", count=3)
    try:
        pool = Pool(nodes)
        api, token = protected_api(nodes, pool.arn), pool.tokens()["IdToken"]
        issuer = f"https://login.example.com/{pool.id}"
        assert claims_of(token)["iss"] == issuer
        api.wait_for(200, headers=bearer(token))
        assert fetch(nodes.nodes[2], f"{issuer}/.well-known/openid-configuration").json()["issuer"] == issuer
        assert error_name(pool.sign_up("ada")) == "CodeDeliveryFailureException"
    finally:
        nodes.kill()


@pytest.mark.slow
def test_dev_node_without_smtp_logs_codes_and_refuses_signed_operations_in_public(tmp_path):
    nodes = clusters.start(clusters.with_web(clusters.one_node(tmp_path)))
    try:
        pool = Pool(nodes)
        pool.sign_up("ada").json()
        code = re.search(r"ada@example.com.*\b(\d{6})\b", nodes.nodes[0].log.read_text())[1]
        pool.public("ConfirmSignUp", ClientId=pool.client, Username="ada", ConfirmationCode=code).json()
        assert error_name(pool.public("ListUsers", UserPoolId=pool.id)) == "MissingAuthenticationTokenException"
        assert pool.machine_request().status == 200
    finally:
        nodes.kill()


@pytest.mark.slow
def test_mail_uses_starttls_and_a_password_that_is_never_logged(tmp_path, monkeypatch):
    ca_file, certificate = oidc.write_certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    (tmp_path / "password").write_text("smtp-secret\n")
    monkeypatch.setenv("SSL_CERT_FILE", str(ca_file))

    def check(server, session, envelope, mechanism, login):
        return AuthResult(success=(login.login, login.password) == (b"stator", b"smtp-secret"))

    with contextlib.ExitStack() as stack:
        with Mailbox(tls_context=context, require_starttls=True, auth_required=True, authenticator=check) as box:
            flags = ["--smtp", f"smtp://127.0.0.1:{box.port}?tls=required", "--smtp-from", SENDER]
            nodes = start(tmp_path, *flags, "--smtp-user", "stator", "--smtp-password-file", str(tmp_path / "password"))
            stack.callback(nodes.kill)
            pool = Pool(nodes)
            assert pool.sign_up("ada").status == 200
        assert error_name(pool.sign_up("bob")) == "CodeDeliveryFailureException"
        wait_until(lambda: "cannot send mail" in str(nodes.nodes[0].status()), description="the status")
        log = nodes.nodes[0].log.read_text()
        assert "smtp-secret" not in log and "ada@example.com" not in log
