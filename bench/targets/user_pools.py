"""Measures the CPU time of the Cognito authorizer, and GetItem during a flood of sign-ins."""

import asyncio
import json
import re
import time
from contextlib import closing
from ipaddress import IPv4Address
from urllib.parse import urlsplit

import web
from user_pools import PASSWORD, Pool

from ..apis import HANDLER, PATH, ROUTE, Turn
from ..run import BenchError, alternate
from ..workers import cpu_until_idle
from .abusive_resources import ROUNDS, TOP_RATE_SHARE, Abuse, get_items, node_with_items, top_rate
from .blocked_flushes import p99_ms

# The routes differ by less than the machine's speed varies, so their turns are short and many.
ROUTE_ROUNDS, ROUTE_SECONDS = 15, 1
PERIOD_SECONDS = 5
FIRST_ADDRESS = IPv4Address("127.1.0.1")
CONTENT_LENGTH = re.compile(rb"^content-length: (\d+)", re.IGNORECASE | re.MULTILINE)
SIGNED_IN, THROTTLED = "signed in", "TooManyRequestsException"


def _route_cost(run, stator):
    pool, function = Pool(stator.cluster), web.Function(stator.cluster, HANDLER)
    plain, protected = web.RestApi(stator.cluster).route(ROUTE, function).deploy(), web.RestApi(stator.cluster)
    settings = {"type": "COGNITO_USER_POOLS", "identitySource": "method.request.header.Authorization"}
    authorizer = protected.call("create_authorizer", name="users", providerARNs=[pool.arn], **settings)["id"]
    protected.route(ROUTE, function, authorizationType=settings["type"], authorizerId=authorizer).deploy()
    if protected.get(PATH).status != 401:
        raise BenchError("the route did not refuse a request without a token, so no check can be measured")
    user, port = pool.user(email="ada@example.com"), urlsplit(f"//{stator.cluster.nodes[0].web}").port
    turns = [Turn("plain", stator, port, plain.url + PATH), Turn("cognito", stator, port, protected.url + PATH)]
    # These turns start the instances.
    turns[0].measure(run.seconds(2 * ROUTE_SECONDS))
    for number in range(run.rounds(ROUTE_ROUNDS)):
        # The sign-in precedes the turn, so that its CPU time is not counted.
        turns[1].headers = {"Authorization": pool.app.sign_in(user)["IdToken"]}.copy
        samples = {turn.workload: turn.measure(run.seconds(ROUTE_SECONDS)) for turn in alternate(turns, number)}
        costs = {f"{name}_{key}": samples[name][key] for name in samples for key in ("cpu_us", "server_cpu_us")}
        run.record_values("stator", "route", sum(sample["operations"] for sample in samples.values()), **costs)


class SignInFlood(Abuse):
    """Each client has its own address and user, and stays far below their limits. Only the pool's work throttles it."""

    CLIENTS = 512

    def __init__(self, stator):
        super().__init__(stator, None)
        self.pool = Pool(self.cluster)
        self.users = [self.pool.user() for _ in range(self.CLIENTS)]

    def is_active(self):
        return self.statuses[THROTTLED] > 0

    async def client(self, _session, number):
        """Sends prepared bytes, so that the clients take little CPU time from the node."""
        parameters = {"USERNAME": self.users[number], "PASSWORD": PASSWORD}
        sign_in = {"ClientId": self.pool.app.id, "AuthFlow": "USER_PASSWORD_AUTH", "AuthParameters": parameters}
        body = json.dumps(sign_in)
        head = [
            "POST / HTTP/1.1",
            f"Host: cognito-idp.{self.cluster.region}.localhost",
            "Content-Type: application/x-amz-json-1.1",
            "X-Amz-Target: AWSCognitoIdentityProviderService.InitiateAuth",
            f"Content-Length: {len(body)}",
        ]
        request, server = "\r\n".join([*head, "", body]).encode(), urlsplit(f"//{self.cluster.nodes[0].web}")
        source = (str(FIRST_ADDRESS + number), 0)
        reader, writer = await asyncio.open_connection(server.hostname, server.port, local_addr=source)
        with closing(writer):
            while True:
                writer.write(request)
                reply = await reader.readuntil(b"\r\n\r\n")
                reply += await reader.readexactly(int(CONTENT_LENGTH.search(reply)[1]))
                is_signed_in = reply.startswith(b"HTTP/1.1 200")
                if not is_signed_in and THROTTLED.encode() not in reply:
                    raise BenchError(f"a sign-in failed: {reply[:800]}")
                self.statuses[SIGNED_IN if is_signed_in else THROTTLED] += 1
                await asyncio.sleep(self.PAUSE_SECONDS)


def _flood(run, stator, rate):
    flood, seconds, values = SignInFlood(stator), max(round(PERIOD_SECONDS * run.scale), 1), {}

    def quiet():
        return "quiet_p99_ms", get_items(run, stator, rate, seconds)

    def flooded():
        flood.statuses.clear()
        with flood.running():
            before, started = flood.statuses.copy(), time.monotonic()
            answered = get_items(run, stator, rate, seconds)
            counts, elapsed = flood.statuses.copy() - before, time.monotonic() - started
        if not counts[SIGNED_IN] or not counts[THROTTLED]:
            raise BenchError(f"the flood must have both successful and throttled sign-ins, but had {dict(counts)}")
        values.update(sign_ins_per_second=counts[SIGNED_IN] / elapsed, throttles_per_second=counts[THROTTLED] / elapsed)
        return "flood_p99_ms", answered

    get_items(run, stator, rate, 1)
    for number in range(run.rounds(ROUNDS)):
        due, count = rate * seconds, 0
        for period in alternate([quiet, flooded], number):
            cpu_until_idle(stator)
            metric, answered = period()
            values[metric], count = p99_ms(answered, due, seconds), count + len(answered)
        run.record_values("stator", "flood", count, max(2 * due - count, 0), **values)


def user_pools(run):
    with node_with_items(run) as stator:
        _route_cost(run, stator)
    rate = round(TOP_RATE_SHARE * top_rate(run))
    with node_with_items(run) as stator:
        _flood(run, stator, rate)
