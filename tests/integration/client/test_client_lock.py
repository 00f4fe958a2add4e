"""Locks and elections: one holder at a time, in FIFO order, and a holder whose session is lost is notified."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import pytest

from balsad.client import Client, sync
from balsad.client.errors import CallTimeoutError, LeaseExpiredError
from balsad.client.session import Session
from balsad.testing import Member
from tests.kit.waiting import TIMEOUT_S, async_wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


@pytest.fixture
def run(member: Member) -> Callable[[Callable[[Client], Coroutine[Any, Any, None]]], None]:
    async def with_client(main: Callable[[Client], Coroutine[Any, Any, None]]) -> None:
        async with Client([member.endpoint], timeout=TIMEOUT_S) as client, asyncio.timeout(60):
            await main(client)

    return lambda main: asyncio.run(with_client(main))


@asynccontextmanager
async def sessions(client: Client, number: int) -> AsyncIterator[list[Session]]:
    opened = [await client.session(ttl_s=60).open() for _ in range(number)]
    yield opened
    for session in opened:
        with suppress(LeaseExpiredError):
            await session.close()


async def waiters(client: Client, name: str, number: int) -> None:
    """Wait until the lock's queue has `number` entries."""

    async def are_queued() -> bool:
        return (await client.kv.get(f"{name}/", prefix=True, count_only=True)).count >= number

    await async_wait_until(are_queued)


def test_tasks_with_one_session_acquire_the_lock_in_fifo_order(run: Callable[..., None]) -> None:
    async def main(client: Client) -> None:
        inside, order, fences = [], [], []

        async def work(session: Session, number: int) -> None:
            async with client.lock(session, "tasks") as lock:
                inside.append(number)
                order.append(number)
                fences.append(lock.revision)
                assert inside == [number]
                await asyncio.sleep(0)
                inside.remove(number)

        async with sessions(client, 2) as (first, second):
            async with client.lock(second, "tasks"):
                tasks = []
                for number in range(6):
                    tasks.append(asyncio.create_task(work(first if number % 3 else second, number)))
                    await waiters(client, "tasks", number + 2)
            await asyncio.gather(*tasks)
        assert order == list(range(6))
        assert fences == sorted(fences)

    run(main)


def test_threads_share_a_session_and_even_a_lock(member: Member) -> None:
    inside, most = [], []

    def work(lock: sync.Lock) -> None:
        for _ in range(3):
            with lock:
                inside.append(1)
                most.append(len(inside))
                inside.pop()

    with sync.Client([member.endpoint], timeout=TIMEOUT_S) as client, client.session(ttl_s=60) as session:
        shared = client.lock(session, "threads")
        locks = [shared, shared, shared, client.lock(session, "threads")]
        threads = [threading.Thread(target=work, args=(lock,)) for lock in locks]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    assert most == [1] * 12


def test_a_non_blocking_acquire_returns_immediately(run: Callable[..., None]) -> None:
    async def main(client: Client) -> None:
        async with sessions(client, 2) as (first, second):
            mine, theirs = client.lock(first, "free"), client.lock(second, "free")
            assert await mine.acquire(blocking=False)
            assert not await theirs.acquire(blocking=False)
            assert (mine.is_held, theirs.is_held) == (True, False)
            await mine.release()
            assert not mine.is_held
            assert await theirs.acquire(blocking=False)

    run(main)


def test_a_longer_name_is_another_lock_and_data_is_none(run: Callable[..., None]) -> None:
    async def main(client: Client) -> None:
        await client.kv.put("report/text", "of a program that gave its lock the name of its keys")
        async with sessions(client, 1) as (session,), client.lock(session, "report/7"):
            assert await client.lock(session, "report").acquire(blocking=False)
            assert not await client.lock(session, "report/7").acquire(blocking=False)
            assert await client.election(session, "report").leader() is not None

    run(main)


def test_the_holder_is_notified_when_the_session_is_lost(run: Callable[..., None]) -> None:
    async def main(client: Client) -> None:
        async with sessions(client, 1) as (session,):
            with pytest.raises(LeaseExpiredError):
                async with client.lock(session, "lost") as lock:
                    assert lock.is_held
                    async with Client(client.endpoints) as operator:
                        await operator.lease.revoke(session.lease_id)
                    await async_wait_until(lambda: not lock.is_held)
            with pytest.raises(LeaseExpiredError):
                await client.lock(session, "lost").acquire()
            with pytest.raises(ValueError, match="of the block"):
                async with client.lock(await client.session().open(), "lost") as lock:
                    await client.kv.delete(lock.key)
                    raise ValueError("of the block")

    run(main)


def test_a_waiter_is_notified_when_the_session_is_lost(run: Callable[..., None]) -> None:
    async def main(client: Client) -> None:
        async with sessions(client, 3) as (a, b, c):
            first = client.election(a, "chair")
            await first.campaign("a")
            waits = {}
            for number, (name, session) in enumerate({"b": b, "c": c}.items()):
                waits[name] = asyncio.create_task(client.election(session, "chair").campaign(name))
                await waiters(client, "chair", number + 2)
            await client.lease.revoke(b.lease_id)
            with pytest.raises(LeaseExpiredError):
                await waits["b"]
            assert first.is_leader and not waits["c"].done()
            await first.resign()
            await waits["c"]
            leader = await first.leader()
            assert leader is not None and leader.value == b"c"

    run(main)


def test_candidates_of_one_session_lead_one_after_the_other(run: Callable[..., None]) -> None:
    async def main(client: Client) -> None:
        async with sessions(client, 1) as (session,):
            first, second = client.election(session, "desk"), client.election(session, "desk")
            await first.campaign("one")
            await first.campaign("still one")
            waiting = asyncio.create_task(second.campaign("other"))
            await waiters(client, "desk", 2)
            assert first.is_leader and not second.is_leader
            await first.resign()
            await waiting
            assert second.is_leader and not first.is_leader

    run(main)


def test_a_waiter_that_gave_up_during_a_server_stall_blocks_no_one() -> None:
    """The server has the request, and carries it out when it wakes up."""
    with (
        Member() as member,
        sync.Client([member.endpoint], timeout=TIMEOUT_S) as client,
        client.session(ttl_s=60) as session,
    ):
        member.pause()
        with pytest.raises(CallTimeoutError):
            client.lock(session, "frozen").acquire(timeout=0.2)
        member.resume()
        with client.session(ttl_s=60) as other, client.lock(other, "frozen") as lock:
            assert lock.is_held
