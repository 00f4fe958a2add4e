"""A watch misses no write that follows the start of its block or, in the blocking client, its call."""

import asyncio
from itertools import islice

import pytest

from balsad.client import CallTimeoutError, Client, put_request, sync
from balsad.testing import Member
from tests.kit.processes.servers import HeldPort
from tests.kit.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def member():
    with Member() as running:
        yield running


@pytest.fixture
def writer(member):
    with sync.Client([member.url], timeout=TIMEOUT_S) as client:
        client.put("connected", "")
        yield client


def test_blocking_watches_exist_when_the_call_returns(member, writer):
    with sync.Client([member.url], timeout=TIMEOUT_S) as client:
        changes = client.watch("blocking/", prefix=True, timeout=TIMEOUT_S)
        writer.put("blocking/a", "1")
        responses = client.watch.watch("blocking/b")
        writer.put("blocking/b", "2")
        updates = client.watch.follow("blocking/c")
        writer.put("blocking/c", "3")

        assert [change.value for change in islice(changes, 3)] == [b"1", b"2", b"3"]
        assert responses.next(timeout=TIMEOUT_S).events[0].kv.value == b"2"
        assert next(updates).count == 0
        assert next(updates).events[0].kv.value == b"3"


def test_asyncio_watches_exist_when_their_block_begins(member, writer):
    async def watch():
        async with asyncio.timeout(TIMEOUT_S), Client([member.url]) as client:
            async with client.watch("asyncio/a") as changes:
                writer.put("asyncio/a", "1")
                assert (await anext(changes)).value == b"1"
            async with client.watch.watch("asyncio/b") as responses:
                writer.put("asyncio/b", "2")
                assert (await anext(responses)).events[0].kv.value == b"2"
            async with client.watch.follow("asyncio/c") as updates:
                writer.put("asyncio/c", "3")
                assert (await anext(updates)).count == 0
                assert (await anext(updates)).events[0].kv.value == b"3"

    asyncio.run(watch())


def test_an_observer_gets_leaders_that_have_resigned_before_it_reads(writer):
    with writer.session() as session:
        election = writer.election(session, "brief")
        with election.observe() as leaders:
            for value in ("a", "b", "c"):
                election.campaign(value)
                election.resign()
            election.campaign("d")

            assert next(leaders).kvs[0].value == b"a"
            assert [leader.kvs[0].value for leader in islice(leaders, 3)] == [b"b", b"c", b"d"]


def test_past_changes_arrive_in_order_across_batches(writer):
    first = writer.kv.put("many/first", "").header.revision + 1
    for start in range(0, 2500, 100):
        writer.kv.txn([], [put_request(f"many/{number:04}") for number in range(start, start + 100)])

    with writer.watch("many/", prefix=True, revision=first, timeout=TIMEOUT_S) as changes:
        assert [change.key for change in islice(changes, 2500)] == [b"many/%04d" % number for number in range(2500)]


def test_a_watch_without_a_reachable_member_times_out_and_names_it():
    port = HeldPort()
    with sync.Client([f"127.0.0.1:{port.number}"], timeout=0.1) as client:
        for start in (client.watch, client.watch.watch, client.watch.follow):
            with pytest.raises(CallTimeoutError, match=f"no connection to 127.0.0.1:{port.number}"):
                start("key")
