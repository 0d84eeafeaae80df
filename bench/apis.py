"""The section on APIs: the cost of routes and of the HTTP proxy, and the effect of a public flood on tables."""

import os
import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import oidc
import web
from iam import allow, create_user

from . import generator, proxies, servers, workers
from .http_client import Connection, in_lanes
from .measuring import TICKS
from .run import ITEM_BYTES, BenchError, alternate, data_folder

ROUNDS = 7
TURN_SECONDS = 2
# The numbers of connections. Each concurrent invocation needs its own instance of the function.
FUNCTION_LANES, PROXY_LANES = 6, 48
ROUTES = 300
ROUTE, PATH = "GET /r150/{id}", "/r150/7"
# The limit is checked for every request, but never reached.
RATE_LIMIT = {"ThrottlingRateLimit": 1_000_000, "ThrottlingBurstLimit": 1_000_000}
BODY = "x" * ITEM_BYTES
HANDLER = f"def handle(event, context): return {{'statusCode': 200, 'body': '{BODY}'}}"

TABLE_WORKLOADS, TABLE_ITEMS = ["get", "put"], 10_000
# Each connection pipelines its requests, so that the flood's generator takes little CPU time from the server.
# aiohttp cannot pipeline, so the flood uses plain sockets.
FLOOD_CONNECTIONS, FLOOD_PIPELINE = 16, 400
NOT_FOUND = b'{"message":"Not Found"}'


class ProcessTree(servers.Server):
    """A server whose CPU time includes that of its descendants, which for Stator are the instances of functions."""

    def usage(self):
        children, ticks = {}, {}
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with suppress(OSError):
                fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
                children.setdefault(int(fields[1]), []).append(pid)
                # User and system time, of the process and of its children that have exited.
                ticks[pid] = sum(map(int, fields[11:15]))

        def total(pid):
            return ticks[pid] + sum(map(total, children.get(pid, [])))

        _, written = super().usage()
        return sum(map(total, self.pids)) / TICKS, written


@dataclass
class Turn:
    """One request that is sent repeatedly. `headers` is called for each turn, because signatures and tokens expire."""

    workload: str
    server: servers.Server
    port: int
    url: str
    headers: Callable = dict
    body: bytes | None = None
    lanes: int = FUNCTION_LANES

    def measure(self, seconds):
        url, expected, server = urlsplit(self.url), BODY.encode(), self.server
        method, headers = "POST" if self.body else "GET", {"Host": url.netloc} | self.headers()

        async def repeat(worker, connection, _number):
            while worker.is_running():
                _, body = await connection.request(method, url.path, headers=headers, data=self.body)
                if expected not in body:
                    raise BenchError(f"{self.workload} on {server.name} returned an unexpected body: {body[:500]}")
                worker.tally.acknowledged.append(None)

        work = in_lanes(lambda _: Connection(self.port), repeat)
        tree, before = ProcessTree(server.name, server.processes, server.ports, server.folder), server.usage()[0]
        sample, _ = workers.measure(tree, self.workload, work, self.lanes, seconds)
        return sample | {"server_cpu_us": (server.usage()[0] - before) / sample["operations"] * 1e6}


def _stator_turns(stator, issuer, upstream):
    cluster = stator.cluster
    function, port = web.Function(cluster, HANDLER), urlsplit(f"//{cluster.nodes[0].web}").port
    plain, jwt, limited, large, proxy = (web.HttpApi(cluster) for _ in range(5))
    plain.route(ROUTE, function)
    proxy.route(ROUTE, upstream.endpoints[0])
    limited.route(ROUTE, function)
    limited.call("update_stage", StageName="$default", DefaultRouteSettings=RATE_LIMIT)
    for number in range(ROUTES):
        large.route(f"GET /r{number}/{{id}}", function)
    authorizer = jwt.call(
        "create_authorizer",
        Name="jwt",
        AuthorizerType="JWT",
        IdentitySource=["$request.header.Authorization"],
        JwtConfiguration={"Issuer": issuer.url, "Audience": [oidc.AUDIENCE]},
    )
    jwt.route(ROUTE, function, AuthorizationType="JWT", AuthorizerId=authorizer["AuthorizerId"])
    rest = web.RestApi(cluster).route(ROUTE, function).deploy()
    keyed = web.RestApi(cluster).route(ROUTE, function, apiKeyRequired=True).deploy()
    key = keyed.create_key()
    if (jwt.get(PATH).status, keyed.get(PATH).status) != (401, 403):
        raise BenchError("a route did not refuse a request without its token or API key, so no check can be measured")

    def route(workload, api, **more):
        return Turn(workload, stator, port, api.url + PATH, **more)

    def signature():
        return web.sign(user, invoke_url, "POST", body=b"{}", service="lambda")

    user = create_user(cluster, allow("lambda:InvokeFunction", function.arn))
    invoke_url = f"{stator.endpoints[0]}/2015-03-31/functions/{function.name}/invocations"
    return [
        route("api-key", keyed, headers=lambda: key.headers),
        route("rest-route", rest),
        Turn("invoke", stator, stator.ports[0], invoke_url, signature, b"{}"),
        route("route", plain),
        route("jwt", jwt, headers=lambda: {"Authorization": f"Bearer {issuer.token(algorithm='RS256')}"}),
        route("rate-limit", limited),
        route("many-routes", large),
        route("proxy", proxy, lanes=PROXY_LANES),
    ]


def _flood(port, host, stopped):
    """Sends requests that match no route, until `stopped` is set. Returns their number."""
    batch, count = f"GET / HTTP/1.1\r\nHost: {host}\r\n\r\n".encode() * FLOOD_PIPELINE, 0
    with socket.create_connection(("127.0.0.1", port), timeout=60) as connection:
        while not stopped.is_set():
            connection.sendall(batch)
            received = b""
            while received.count(NOT_FOUND) < FLOOD_PIPELINE:
                # Let responses accumulate, because each read would otherwise return only one.
                time.sleep(0.02)
                if not (chunk := connection.recv(2**20)):
                    raise BenchError(f"Stator closed a connection of the flood after {received[-500:]}")
                received += chunk
            count += FLOOD_PIPELINE
    return count


def _tables_beside_a_flood(run, stator):
    """Measures GetItem and PutItem alone, and as `get-flood` and `put-flood` while the public listener is saturated."""
    items, host = run.items(TABLE_ITEMS), urlsplit(web.HttpApi(stator.cluster).url).netloc
    port = urlsplit(f"//{stator.cluster.nodes[0].web}").port

    def alone():
        return generator.measure(run, stator, TABLE_WORKLOADS, items, run.seconds(TURN_SECONDS))

    def flooded():
        stopped, start = threading.Event(), time.monotonic()
        with ThreadPoolExecutor(FLOOD_CONNECTIONS) as threads:
            counts = [threads.submit(_flood, port, host, stopped) for _ in range(FLOOD_CONNECTIONS)]
            try:
                samples = alone()
            finally:
                stopped.set()
        rate = sum(count.result() for count in counts) / (time.monotonic() - start)
        return [sample | {"workload": f"{sample['workload']}-flood", "flood_per_second": rate} for sample in samples]

    generator.load(run, stator, TABLE_WORKLOADS, items)
    for round_number in range(ROUNDS):
        for turn in alternate([alone, flooded], round_number):
            for sample in turn():
                run.record(sample)


def apis(run):
    with ExitStack() as stack:
        enter = stack.enter_context
        upstream, keys = enter(proxies.origin(run, BODY)), enter(closing(oidc.Server(enter(data_folder()))))
        peers = [enter(start(run, upstream)) for start in (proxies.nginx, proxies.traefik)]
        flags = ["--web-upstream-hosts", "127.0.0.1", "--oidc-ca-file", str(keys.ca_file)]
        stator = enter(servers.stator(run, "stator", web_flags=flags))
        turns = _stator_turns(stator, oidc.Issuer(keys, "bench", oidc.Key("bench", "RSA")), upstream)
        turns += [Turn("proxy", peer, peer.ports[0], peer.endpoints[0] + PATH, lanes=PROXY_LANES) for peer in peers]
        # These turns start the instances, fetch the issuer's keys and open the upstream connections.
        for turn in turns:
            turn.measure(run.seconds(TURN_SECONDS / 2))
        for round_number in range(ROUNDS):
            for turn in alternate(turns, round_number):
                run.record(turn.measure(run.seconds(TURN_SECONDS)))
        _tables_beside_a_flood(run, stator)
