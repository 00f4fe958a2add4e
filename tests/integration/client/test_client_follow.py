"""Following a range across restarts and compactions, and writing only while a lock is held."""

from __future__ import annotations

import asyncio

import pytest

from balsad.client import Client, put_request
from balsad.client.errors import LeaseExpiredError
from balsad.client.messages import RangeResponse, WatchResponse
from balsad.testing import Member

pytestmark = pytest.mark.slow


def values(update: RangeResponse | WatchResponse) -> list[bytes]:
    if isinstance(update, RangeResponse):
        return [kv.value for kv in update.kvs]
    return [event.kv.value for event in update.events]


def test_a_range_is_followed_across_a_restart_without_a_gap() -> None:
    async def scenario(member: Member) -> None:
        async with Client([member.endpoint], timeout=60) as client:
            await client.kv.put("app/a", "1")
            updates = client.watch.follow("app/", prefix=True)
            first = await anext(updates)
            assert isinstance(first, RangeResponse) and values(first) == [b"1"]
            await client.kv.put("app/a", "2")
            assert values(await anext(updates)) == [b"2"]
            await asyncio.to_thread(member.stop)
            await asyncio.to_thread(member.start)
            await client.kv.put("app/b", "3", retry=True)
            seen: list[bytes] = []
            while b"3" not in seen:
                seen += values(await asyncio.wait_for(anext(updates), 60))
            assert seen == [b"3"]
            await updates.aclose()

    with Member() as member:
        asyncio.run(scenario(member))


def test_follow_resends_all_keys_after_a_compaction() -> None:
    async def scenario(endpoint: str) -> None:
        async with Client([endpoint], timeout=60) as client:
            first = (await client.kv.put("app/a", "1")).header.revision
            last = (await client.kv.put("app/a", "2")).header.revision

            # A program that comes back in time is told the changes alone.
            updates = client.watch.follow("app/", prefix=True, revision=last)
            update = await anext(updates)
            assert isinstance(update, WatchResponse) and values(update) == [b"2"]
            await updates.aclose()

            await client.kv.compact(last)
            updates = client.watch.follow("app/", prefix=True, revision=first)
            update = await anext(updates)
            assert isinstance(update, RangeResponse) and values(update) == [b"2"]
            await client.kv.put("app/a", "3")
            assert values(await anext(updates)) == [b"3"]
            await updates.aclose()

    with Member() as member:
        asyncio.run(scenario(member.endpoint))


def test_a_lost_lock_writes_nothing() -> None:
    async def scenario(endpoint: str) -> None:
        async with Client([endpoint], timeout=60) as client, client.session(ttl_s=60) as session:
            lock = client.lock(session, "job")
            assert not (await client.kv.txn([lock.fence], [put_request("report", "early")])).succeeded
            with pytest.raises(LeaseExpiredError):
                async with lock:
                    assert (await client.kv.txn([lock.fence], [put_request("report", "mine")])).succeeded
                    first = lock.revision
                    await client.kv.delete(lock.key)  # as the end of its lease would
                    assert not (await client.kv.txn([lock.fence], [put_request("report", "late")])).succeeded
            assert not (await client.kv.txn([lock.fence], [put_request("report", "after")])).succeeded
            async with lock:
                assert lock.revision > first
            assert (await client.kv.get("report")).kvs[0].value == b"mine"

    with Member() as member:
        asyncio.run(scenario(member.endpoint))
