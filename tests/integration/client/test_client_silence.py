"""Unresponsive servers: calls time out, and the client fails over to another member."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator

import pytest

from balsad.client import Client, sync
from balsad.client.errors import CallTimeoutError, RpcError
from balsad.testing import Member
from tests.kit.waiting import TIMEOUT_S, async_wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def members() -> Iterator[tuple[Member, Member]]:
    """Two independent single-member clusters."""
    with Member() as first, Member() as second:
        yield first, second


def test_calls_fail_over_after_one_unanswered_call(members: tuple[Member, Member]) -> None:
    still, awake = members

    async def scenario() -> list[str]:
        async with Client([still.endpoint, awake.endpoint], timeout=TIMEOUT_S) as client:
            await client.kv.put("k", "v")
            await async_wait_until(lambda: all(link.usable for link in client.channel.links))
            still.pause()
            seen = []
            for _ in range(8):
                try:
                    await client.kv.put("k", "v", timeout=30 if seen else 0.3)
                except CallTimeoutError as error:
                    # On a busy machine, the running member can miss the short timeout too.
                    if seen or f"{awake.endpoint} did not respond" not in str(error):
                        seen.append(str(error))
            return seen

    try:
        assert asyncio.run(scenario()) == [
            f"context deadline exceeded: {still.endpoint} did not respond to Put in time"
        ]
    finally:
        still.resume()


def test_a_watch_and_a_session_leave_an_unresponsive_member(members: tuple[Member, Member]) -> None:
    still, awake = members

    async def scenario() -> None:
        async with (
            Client([still.endpoint], keepalive_timeout_s=1.0, timeout=TIMEOUT_S) as client,
            asyncio.timeout(60),
        ):
            watcher = client.watch.watch("moved")
            session = await client.session(ttl_s=6).open()
            await client.kv.get("k")
            client.channel.set_endpoints([still.endpoint, awake.endpoint])
            await async_wait_until(lambda: all(link.usable for link in client.channel.links), interval_s=0.01)
            still.pause()
            # The session's lease is that of the other cluster: the awake member says so, which is an answer.
            await session.wait_expired()
            async with Client([awake.endpoint], timeout=TIMEOUT_S) as writer:
                while not watcher._state._responses:
                    await writer.kv.put("moved", "v")
                    await asyncio.sleep(0.05)

    try:
        asyncio.run(scenario())
    finally:
        still.resume()


def test_no_call_exceeds_its_timeout(members: tuple[Member, Member]) -> None:
    """The server wakes up only after the last of these calls has ended."""
    still, _ = members
    with sync.Client([still.endpoint], timeout=2) as client:
        session = client.session(ttl_s=60).open()
        lock = client.lock(session, "slow")
        lock.acquire()
        watcher = client.watch.watch("k")
        still.pause()
        try:
            for call in (
                lambda: client.kv.put("k", "v"),
                lambda: client.lock(session, "slow").acquire(timeout=0.3),
                lambda: watcher.next(timeout=0.3),
                lambda: client.lease.keep_alive_once(session.lease_id),
                session.close,
            ):
                with pytest.raises((CallTimeoutError, RpcError)):
                    call()
        finally:
            still.resume()


def test_ctrl_c_in_a_session_block_takes_effect_immediately(members: tuple[Member, Member]) -> None:
    still, _ = members
    ended = threading.Event()

    def interrupted() -> None:
        with (
            pytest.raises(KeyboardInterrupt),
            sync.Client([still.endpoint], timeout=600) as client,
            client.session(ttl_s=600) as session,
            client.lock(session, "interrupted"),
        ):
            still.pause()
            raise KeyboardInterrupt
        ended.set()

    thread = threading.Thread(target=interrupted, daemon=True)
    thread.start()
    try:
        assert ended.wait(60)
    finally:
        still.resume()
        thread.join()
