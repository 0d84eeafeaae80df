"""Generates HTTP load with aiohttp, in the same way for Stator and for the systems that it is compared with."""

import asyncio
import json
from contextlib import AsyncExitStack

import aiohttp

from .run import BenchError

REPLY_SECONDS_MAX = 60


class Connection:
    """An asynchronous context manager for a connection to a local port. Each concurrent request opens another."""

    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}"
        # Only some of the servers would compress their replies, and pay for it.
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0),
            timeout=aiohttp.ClientTimeout(REPLY_SECONDS_MAX),
            skip_auto_headers=["Accept-Encoding", "Content-Type"],
        )

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self._session.close()

    async def request(self, method, path, **options):
        """Returns the headers and the body of a successful reply. `options` are aiohttp's."""
        async with self._session.request(method, self.url + path, allow_redirects=False, **options) as reply:
            body = await reply.read()
        if not 200 <= reply.status < 300:
            raise BenchError(f"{method} {self.url}{path} failed with status {reply.status}: {body[:500]}")
        return reply.headers, body

    async def request_json(self, method, path, request=None):
        headers = {} if request is None else {"Content-Type": "application/json"}
        _, body = await self.request(method, path, json=request, headers=headers)
        return json.loads(body)


def in_lanes(connect, lane):
    """Returns work for `workers`, which gives each lane the connection `connect(number)`.

    `lane(worker, connection, number)` prepares its data, and returns the coroutine that sends the requests.
    """

    async def work(worker):
        async with AsyncExitStack() as stack:
            lanes = [lane(worker, await stack.enter_async_context(connect(number)), number) for number in worker.lanes]
            worker.begin()
            await asyncio.gather(*lanes)
            worker.end()

    return lambda worker: asyncio.run(work(worker))
