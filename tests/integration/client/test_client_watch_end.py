"""A watch ends on the server when its program drops it or leaves its block, in every interface."""

import asyncio
import threading

import pytest

from balsad import etcd3
from balsad.client import Client, sync
from balsad.testing import Member
from tests.kit.processes.servers import read_metric
from tests.kit.waiting import TIMEOUT_S, assert_eventually_equal

pytestmark = pytest.mark.slow
interfaces = pytest.mark.parametrize("method", ["__call__", "watch", "follow"])


@pytest.fixture(scope="module")
def member():
    with Member() as member:
        member.put("key", "value")
        yield member


def expect_watchers(member, count):
    assert_eventually_equal(lambda: read_metric(f"{member.url}/metrics", "etcd_debugging_mvcc_watcher_total"), count)


@interfaces
def test_a_blocking_watch_ends(member, method):
    with sync.Client([member.endpoint], timeout=TIMEOUT_S) as client:
        watch = getattr(client.watch, method)
        watch("never read")
        for _ in watch("key", revision=1):
            expect_watchers(member, 1)
            break
        expect_watchers(member, 0)
        with watch("key", revision=1) as kept:
            next(kept)
        expect_watchers(member, 0)
        assert list(kept) == []


@interfaces
def test_an_asyncio_watch_ends(member, method):
    async def main():
        async with Client([member.endpoint], timeout=TIMEOUT_S) as client:
            watch = getattr(client.watch, method)
            watch("never read")
            async for _ in watch("key", revision=1):
                await asyncio.to_thread(expect_watchers, member, 1)
                break
            await asyncio.to_thread(expect_watchers, member, 0)
            async with watch("key", revision=1) as kept:
                await asyncio.wait_for(anext(kept), TIMEOUT_S)
            await asyncio.to_thread(expect_watchers, member, 0)
            assert [item async for item in kept] == []

    asyncio.run(main())


@pytest.mark.parametrize("reads", [0, 1])
def test_a_dropped_etcd3_iterator_ends_its_watch_and_its_thread(member, reads):
    with etcd3.client(member.host, member.port, timeout=TIMEOUT_S) as client:
        before = set(threading.enumerate())
        events, cancel = client.watch("key", start_revision=1)
        (thread,) = (thread for thread in set(threading.enumerate()) - before if thread.name == "etcd3-watch")
        for _ in range(reads):
            next(events)
        del events
        expect_watchers(member, 0)
        assert_eventually_equal(thread.is_alive, False)
        cancel()
