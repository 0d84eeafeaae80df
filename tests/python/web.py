"""Helpers for tests of APIs and function URLs: an HTTP client, functions, API builders and an upstream server.

The nodes need a public listener (`cluster.with_web`). Requests go to its address with the URL's host in `Host`, because
glibc does not resolve `*.localhost`. Changes and requests go to the first node unless a test names another.
"""

import contextlib
import functools
import http.client
import http.server
import io
import json
import socket
import ssl
import threading
import urllib.parse
import zipfile
from dataclasses import dataclass

import boto3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from cluster import wait_until
from execution_role import ROLE, create_role_in
from iam import allow, create_role, trust_policy, unique

ACCOUNT = "000000000000"
PRINCIPAL = "apigateway.amazonaws.com"
GATEWAY_TRUST = trust_policy(Service=PRINCIPAL)
JSON = {"Content-Type": "application/json"}
# Answers with its event, and with an id that is new for each invocation. Query parameters change the behaviour:
# `sleep` (seconds), `fail`, and `result` (the JSON to return).
ECHO = """
import json, time, uuid

def handle(event, context):
    query = event.get("queryStringParameters") or {}
    time.sleep(float(query.get("sleep", 0)))
    if "fail" in query:
        raise ValueError(query["fail"])
    if "result" in query:
        return json.loads(query["result"])
    return {"statusCode": 200, "headers": {"x-invocation": uuid.uuid4().hex}, "body": json.dumps(event)}
"""


@functools.cache
def connect(service, cluster, node=0):
    """Returns a boto3 client with the root key and no retries. It is shared, because creating one is slow."""
    return boto3.client(service, **cluster._settings(node, 1, 30, {}))


def returning(result):
    """Returns the query string that makes `ECHO` return `result`."""
    return "?" + urllib.parse.urlencode({"result": json.dumps(result)})


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def json(self):
        """Asserts that the status is 200, and returns the parsed body."""
        assert self.status == 200, self
        return json.loads(self.body)

    def error(self):
        """Returns the status, and the `message` of the body."""
        return self.status, json.loads(self.body).get("message", self.body)


@contextlib.contextmanager
def stream(node, url, method="GET", headers=(), body=None, user=None, region="us-east-1"):
    """Sends a request on a new connection, and yields the `HTTPResponse` with its body unread.

    `headers` is a dict or a list of pairs, and is sent as spelled. A dict as `body` is sent as JSON. `user` is anything
    with an `access_key` and a `secret_key`, and signs the request.
    """
    parts, headers = urllib.parse.urlsplit(url), list(headers.items() if isinstance(headers, dict) else headers)
    if isinstance(body, dict):
        body, headers = json.dumps(body).encode(), [*headers, *JSON.items()]
    if user:
        headers = list(sign(user, url, method, dict(headers), body, region).items())
    with contextlib.closing(http.client.HTTPConnection(node.web, timeout=40)) as connection:
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
        for name, value in [("Host", parts.netloc), *headers, *([("Content-Length", len(body))] if body else [])]:
            connection.putheader(name, value)
        connection.endheaders(body)
        with connection.getresponse() as response:
            yield response


def fetch(node, url, method="GET", **more):
    """Like `stream`, but returns the complete `Response`."""
    with stream(node, url, method, **more) as response:
        return Response(response.status, response.headers, response.read())


def open_websocket(node, url, headers=None, **more):
    """Returns a connection of the library `websockets` (`send`, `recv(timeout)`, `close`), which is a context manager.

    A refused upgrade raises `websockets.InvalidStatus`. `more` goes to `websockets.sync.client.connect`.
    """
    from websockets.sync import client  # Not every suite that uses this module installs it.

    host, port = node.web.rsplit(":", 1)
    settings = {"additional_headers": headers, "open_timeout": 40, "ping_interval": None} | more
    return client.connect(url, sock=socket.create_connection((host, int(port))), **settings)


def served_certificate(cluster, server_name):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    connection = socket.create_connection(tuple(cluster.nodes[0].web.split(":")), timeout=10)
    with connection, context.wrap_socket(connection, server_hostname=server_name) as tls:
        return ssl.DER_cert_to_PEM_cert(tls.getpeercert(binary_form=True)).encode()


def sign(user, url, method="GET", headers=None, body=None, region="us-east-1", service=None):
    """Returns `headers` with a SigV4 signature. By default the URL's host determines the service."""
    request = AWSRequest(method, url, headers=headers, data=body)
    service = service or ("lambda" if ".lambda-url." in url else "execute-api")
    SigV4Auth(Credentials(user.access_key, user.secret_key), service, region).add_auth(request)
    return dict(request.headers)


def log_lines(cluster, group, text):
    """Waits until a log group has events that contain `text`, and returns their messages."""
    logs = connect("logs", cluster)

    def matching():
        with contextlib.suppress(logs.exceptions.ResourceNotFoundException):
            messages = logs.get_paginator("filter_log_events").paginate(logGroupName=group).search("events[].message")
            return [message for message in messages if text in message]

    return wait_until(matching, description=f"{text!r} in {group}")


def create_log_group(cluster):
    """Returns the name and the ARN of a new log group."""
    name = unique("access")
    connect("logs", cluster).create_log_group(logGroupName=name)
    return name, f"arn:aws:logs:{cluster.region}:{ACCOUNT}:log-group:{name}"


class Endpoint:
    """An API or a function URL. Paths are relative to `url`, which has no trailing slash."""

    def __init__(self, cluster, url):
        self.cluster, self.url = cluster, url.rstrip("/")

    def request(self, method, path="/", node=0, **more):
        return fetch(self.cluster.nodes[node], self.url + path, method, region=self.cluster.region, **more)

    def get(self, path="/", **more):
        return self.request("GET", path, **more)

    def post(self, path, body, **more):
        return self.request("POST", path, body=body, **more)

    def wait_for(self, status, path="/", **more):
        """Waits until every node answers a GET with `status`."""
        for node in range(len(self.cluster.nodes)):
            wait_until(lambda node=node: self.get(path, node=node, **more).status == status, description=status)


class Function:
    """A function in Python, or in Node.js if `file` is `app.js`. If `is_permitted`, every API may invoke it."""

    def __init__(self, cluster, code=ECHO, file="app.py", is_permitted=True, **more):
        self.cluster, self.client, self.name = cluster, connect("lambda", cluster), unique("web")
        memory = io.BytesIO()
        with zipfile.ZipFile(memory, "w") as archive:
            archive.writestr(file, code)
        create_role_in(cluster)
        runtime = "python3.12" if file.endswith(".py") else "nodejs20.x"
        settings = {"FunctionName": self.name, "Runtime": runtime, "Handler": "app.handle", "Role": ROLE, "Timeout": 30}
        self.arn = self.client.create_function(Code={"ZipFile": memory.getvalue()}, **settings | more)["FunctionArn"]
        self.uri = f"arn:aws:apigateway:{cluster.region}:lambda:path/2015-03-31/functions/{self.arn}/invocations"
        if is_permitted:
            self.permit()

    def permit(self, principal=PRINCIPAL, action="lambda:InvokeFunction", **more):
        """Adds a statement to the function's policy, and returns its id."""
        sid = unique("statement")
        self.client.add_permission(FunctionName=self.name, StatementId=sid, Principal=principal, Action=action, **more)
        return sid

    def create_url(self, auth_type, **more):
        """Creates a function URL without permissions, and returns its `Endpoint`."""
        created = self.client.create_function_url_config(FunctionName=self.name, AuthType=auth_type, **more)
        return Endpoint(self.cluster, created["FunctionUrl"])

    def create_public_url(self, **more):
        self.permit("*", "lambda:InvokeFunctionUrl", FunctionUrlAuthType="NONE")
        self.permit("*", InvokedViaFunctionUrl=True)
        return self.create_url("NONE", **more)

    def log_lines(self, text):
        return log_lines(self.cluster, f"/aws/lambda/{self.name}", text)


def edge_function(cluster, code=ECHO):
    """Returns a function whose role trusts Lambda@Edge. Its attribute `version` is the ARN of version 1."""
    trust = trust_policy(Service=["lambda.amazonaws.com", "edgelambda.amazonaws.com"])
    function = Function(cluster, code, is_permitted=False, Role=create_role(cluster, allow("logs:*"), trust=trust))
    function.version = function.client.publish_version(FunctionName=function.name)["FunctionArn"]
    return function


class HttpApi(Endpoint):
    """An HTTP API whose `$default` stage deploys automatically."""

    def __init__(self, cluster, **more):
        self.client = connect("apigatewayv2", cluster)
        created = self.client.create_api(Name=unique("api"), ProtocolType="HTTP", **more)
        super().__init__(cluster, created["ApiEndpoint"])
        self.id = created["ApiId"]
        self.arn = f"arn:aws:execute-api:{cluster.region}:{ACCOUNT}:{self.id}"
        if "Target" not in more:
            self.call("create_stage", StageName="$default", AutoDeploy=True)

    def call(self, operation, **arguments):
        """Calls a control operation on this API."""
        return getattr(self.client, operation)(ApiId=self.id, **arguments)

    def route(self, key, target, integration=None, **more):
        """Creates a route to a `Function` or a URL, and returns its id. `integration` goes to CreateIntegration."""
        if isinstance(target, Function):
            settings = {"IntegrationType": "AWS_PROXY", "IntegrationUri": target.arn, "PayloadFormatVersion": "2.0"}
        else:
            settings = {"IntegrationType": "HTTP_PROXY", "IntegrationUri": target, "PayloadFormatVersion": "1.0"}
            settings["IntegrationMethod"] = "ANY"
        created = self.call("create_integration", **settings | (integration or {}))["IntegrationId"]
        return self.call("create_route", RouteKey=key, Target=f"integrations/{created}", **more)["RouteId"]


class WebSocketApi(Endpoint):
    """A WebSocket API whose stage `live` deploys automatically. `url` is the stage's HTTP URL, for `@connections`."""

    call = HttpApi.call

    def __init__(self, cluster, selection="$request.body.action"):
        self.client = connect("apigatewayv2", cluster)
        api = self.client.create_api(Name=unique("api"), ProtocolType="WEBSOCKET", RouteSelectionExpression=selection)
        self.id, self.socket_url = api["ApiId"], api["ApiEndpoint"] + "/live"
        super().__init__(cluster, self.socket_url.replace("ws", "http", 1))
        self.arn = f"arn:aws:execute-api:{cluster.region}:{ACCOUNT}:{self.id}"
        self.call("create_stage", StageName="live", AutoDeploy=True)

    def route(self, key, function=None, integration=None, responds=False, **more):
        """Creates a route, by default to `function`, and returns the id of its integration."""
        settings = integration or {"IntegrationType": "AWS_PROXY", "IntegrationUri": function.uri}
        created = self.call("create_integration", **settings)["IntegrationId"]
        route = self.call("create_route", RouteKey=key, Target=f"integrations/{created}", **more)["RouteId"]
        if responds:
            self.call("create_route_response", RouteId=route, RouteResponseKey="$default")
        return created

    def open(self, query="", node=0, **more):
        return open_websocket(self.cluster.nodes[node], self.socket_url + query, **more)


class RestApi(Endpoint):
    """A REST API, which is imported if there is a `document`. `url` ends with the stage `live`; `origin` does not."""

    def __init__(self, cluster, document=None, **more):
        self.client = connect("apigateway", cluster)
        if document:
            self.id = self.client.import_rest_api(body=document, **more)["id"]
        else:
            self.id = self.client.create_rest_api(name=unique("api"), **more)["id"]
        # Deployment tools compute this URL themselves, so the listener must serve AWS's host name.
        self.origin = f"http://{self.id}.execute-api.{cluster.region}.amazonaws.com"
        super().__init__(cluster, f"{self.origin}/live")
        self.arn = f"arn:aws:execute-api:{cluster.region}:{ACCOUNT}:{self.id}"
        self.resources = {resource["path"]: resource["id"] for resource in self.call("get_resources")["items"]}

    def call(self, operation, **arguments):
        """Calls a control operation on this API."""
        return getattr(self.client, operation)(restApiId=self.id, **arguments)

    def resource(self, path):
        """Returns the id of a resource. Creates it and its ancestors if they are missing."""
        if path not in self.resources:
            parent, _, part = path.rpartition("/")
            created = self.call("create_resource", parentId=self.resource(parent or "/"), pathPart=part)
            self.resources[path] = created["id"]
        return self.resources[path]

    def method(self, key):
        """Returns the arguments that identify a method such as `GET /pets`."""
        verb, path = key.split()
        return {"resourceId": self.resource(path), "httpMethod": verb}

    def route(self, key, function=None, integration=None, **more):
        """Creates a method, by default a proxy for `function`. `integration` goes to PutIntegration."""
        self.call("put_method", **self.method(key), **{"authorizationType": "NONE"} | more)
        proxy = {"type": "AWS_PROXY", "integrationHttpMethod": "POST", "uri": function.uri} if function else {}
        self.call("put_integration", **self.method(key), **proxy | (integration or {}))
        return self

    def respond(self, key, status=200, template=None, headers=None, **more):
        """Adds a response to a method that is not a proxy. `headers` maps names to mapping expressions."""
        response = self.method(key) | {"statusCode": str(status)}
        mapped = {f"method.response.header.{name}": value for name, value in (headers or {}).items()}
        self.call("put_method_response", **response, responseParameters=dict.fromkeys(mapped, False))
        templates = {"application/json": template} if template else {}
        self.call("put_integration_response", **response | more, responseParameters=mapped, responseTemplates=templates)
        return self

    def mock(self, key, template="{}", headers=None, **more):
        """Creates a method that answers 200 with `template`."""
        integration = {"type": "MOCK", "requestTemplates": {"application/json": '{"statusCode": 200}'}}
        return self.route(key, integration=integration, **more).respond(key, 200, template, headers)

    def deploy(self, **more):
        self.call("create_deployment", stageName="live", **more)
        return self

    def update_stage(self, values):
        self.call("update_stage", stageName="live", patchOperations=replacements(values))
        return self

    def create_key(self, **limits):
        """Creates an API key in a new usage plan for the stage. `limits` go to CreateUsagePlan."""
        stages = [{"apiId": self.id, "stage": "live"}]
        plan = self.client.create_usage_plan(name=unique("plan"), apiStages=stages, **limits)["id"]
        key = self.client.create_api_key(name=unique("key"), enabled=True)
        self.client.create_usage_plan_key(usagePlanId=plan, keyId=key["id"], keyType="API_KEY")
        return ApiKey(key["id"], plan, {"x-api-key": key["value"]})


@dataclass
class ApiKey:
    id: str
    plan: str
    headers: dict


def replacements(values):
    """Returns the `patchOperations` that set each path of `values`."""
    return [{"op": "replace", "path": path, "value": value} for path, value in values.items()]


class Upstream:
    """An HTTP server that records its requests as (method, target, headers, body), and answers with the same body.

    `/moved` redirects. `/parts` sends `one,` at once, and `two` when `release` is set. `/static` does not read the
    body, like Python's own file server. `/slow` sends ten bytes a second for 30 s.
    """

    def __init__(self, host="127.0.0.1"):
        self.requests, self.release = requests, release = [], threading.Event()

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

            def do_GET(self):
                body = self.rfile.read(0 if self.path == "/static" else int(self.headers.get("Content-Length", 0)))
                requests.append((self.command, self.path, self.headers, body))
                self.send_response(302 if self.path == "/moved" else 200)
                self.send_header("Location", "/elsewhere")
                self.send_header("Content-Length", {"/parts": len(b"one,two"), "/slow": 300}.get(self.path, len(body)))
                self.end_headers()
                if self.path == "/slow":
                    with contextlib.suppress(ConnectionError):
                        for _ in range(300):
                            self.wfile.write(b".")
                            release.wait(0.1)
                    return
                if self.path == "/parts":
                    self.wfile.write(b"one,")
                    release.wait(60)
                    body = b"two"
                self.wfile.write(body)

            do_POST = do_PUT = do_GET

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer((host, 0), Handler)
        self.url = f"http://{host}:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.release.set()
        self.server.shutdown()
        self.server.server_close()
