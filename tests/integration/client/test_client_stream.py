"""Awaiting a response on asyncio: cancellation, late awaits, contexts, and isolation of errors between tasks."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from contextvars import ContextVar

import pytest

from balsad.client import Client
from balsad.testing import Member
from tests.kit.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow

who: ContextVar[str] = ContextVar("who")


@pytest.fixture(scope="module")
def endpoint() -> Iterator[str]:
    with Member() as member:
        yield member.endpoint


@asynccontextmanager
async def connected(endpoint: str) -> AsyncIterator[Client]:
    async with Client([endpoint], timeout=TIMEOUT_S) as client:
        await client.kv.put("k", "v")
        yield client


def test_a_cancelled_call_leaves_the_others_alone(endpoint: str) -> None:
    async def scenario() -> None:
        async with connected(endpoint) as client:
            calls = [asyncio.create_task(client.kv.get("k")) for _ in range(20)]
            await asyncio.sleep(0)
            for call in calls[::2]:
                call.cancel()
            results = await asyncio.gather(*calls, return_exceptions=True)
            assert all(isinstance(result, asyncio.CancelledError) for result in results[::2])
            assert [result.kvs[0].value for result in results[1::2]] == [b"v"] * 10

    asyncio.run(scenario())


def test_wait_for_ends_a_call(endpoint: str) -> None:
    async def scenario() -> None:
        async with connected(endpoint) as client:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(client.kv.get("k"), 0)
            assert (await asyncio.wait_for(client.kv.get("k"), TIMEOUT_S)).count == 1

    asyncio.run(scenario())


def test_a_task_resumes_in_its_own_context(endpoint: str) -> None:
    async def read_as(client: Client, name: str) -> str:
        who.set(name)
        for _ in range(5):
            await client.kv.get("k")
            assert asyncio.current_task() is not None
        return who.get()

    async def scenario() -> None:
        async with connected(endpoint) as client:
            names = [f"task {number}" for number in range(10)]
            assert await asyncio.gather(*(read_as(client, name) for name in names)) == names

    asyncio.run(scenario())


def test_a_failing_task_does_not_affect_the_others(endpoint: str) -> None:
    async def raises(client: Client) -> None:
        await client.kv.get("k")
        raise ZeroDivisionError

    async def scenario() -> None:
        async with connected(endpoint) as client:
            done = await asyncio.gather(raises(client), client.kv.get("k"), raises(client), return_exceptions=True)
            assert isinstance(done[0], ZeroDivisionError) and isinstance(done[2], ZeroDivisionError)
            assert done[1].count == 1

            async def closes() -> None:
                await client.kv.get("k")
                await client.close()

            await closes()

    asyncio.run(scenario())
