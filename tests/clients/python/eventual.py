"""Helpers that poll until an eventually consistent read returns the expected result."""

import asyncio

from cluster import wait_until

SECONDS_MAX = 60


def eventually(ask, condition=bool):
    """Polls until the result satisfies `condition`, and returns that result."""

    def answer():
        found = ask()
        return (found,) if condition(found) else None

    return wait_until(answer, SECONDS_MAX, "what was written")[0]


async def eventually_async(ask, condition=bool):
    """Polls a coroutine function until its result satisfies the predicate, and returns that result."""
    async with asyncio.timeout(SECONDS_MAX):
        while not condition(answer := await ask()):
            await asyncio.sleep(0.02)
    return answer
