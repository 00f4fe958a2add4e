"""Watches against a scripted server. Source: etcd client/v3/watch.go."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

import pytest

from balsad.client import watch_stream as watch_module
from balsad.client.errors import RpcError
from balsad.client.loops import sleep
from balsad.client.messages import Event, KeyValue, ResponseHeader, WatchResponse
from balsad.client.watch import Watcher, Watches
from balsad.errors import (
    CompactedError,
    InvalidAuthTokenError,
    NoLeaderError,
    NotSupportedForLearnerError,
    PermissionDeniedError,
)
from tests.kit.fakes.virtual_loop import FakeChannel, FakeStream


class World:
    """A client's watches, and the server's end of their streams."""

    def __init__(self) -> None:
        self.channel = FakeChannel()
        self.watches = Watches(self.channel)  # type: ignore[arg-type]

    async def settle(self, seconds: float = 0.0) -> FakeStream:
        """Let everybody run; gives the latest stream."""
        await sleep(self.channel.loop, seconds + 0.2)
        return self.channel.streams[-1]

    async def watching(self, watch_id: int, revision: int = 10, **options: Any) -> tuple[Watcher, FakeStream]:
        """A watcher that the server has created."""
        watcher = self.watches.watch("k", **options)
        stream = await self.settle()
        stream.answer(created(watch_id, revision))
        return watcher, await self.settle()


def created(watch_id: int, revision: int = 10) -> WatchResponse:
    return WatchResponse(header=ResponseHeader(revision=revision), watch_id=watch_id, created=True)


def put(watch_id: int, *revisions: int, fragment: bool = False) -> WatchResponse:
    events = [Event(kv=KeyValue(key=b"k", mod_revision=revision)) for revision in revisions]
    header = ResponseHeader(revision=revisions[-1])
    return WatchResponse(header=header, watch_id=watch_id, events=events, fragment=fragment)


def revisions(response: WatchResponse | None) -> list[int]:
    assert response is not None
    return [event.kv.mod_revision for event in response.events]


def run(world: World, main: Coroutine[Any, Any, None]) -> None:
    world.channel.loop.run(main)


def test_events_arrive_in_order() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(7, revision=3, prev_kv=True)
        request = stream.sent[0].create_request
        assert (request.key, request.start_revision, request.prev_kv) == (b"k", 0, True)
        stream.answer(put(7, 11, 12), put(7, 13))
        assert revisions(await watcher.next()) == [11, 12]
        assert revisions(await watcher.next()) == [13]

    run(world, main())


def test_a_watch_resumes_after_a_lost_stream() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(0)
        stream.answer(put(0, 11))
        assert revisions(await watcher.next()) == [11]
        stream.fail(RpcError(14, "transport is closing"))
        second = await world.settle()
        assert second is not stream
        assert second.sent[0].create_request.start_revision == 12
        second.answer(created(0, 20), put(0, 15))
        assert revisions(await watcher.next()) == [15]

    run(world, main())


def test_a_watch_from_the_current_revision_misses_no_events_while_disconnected() -> None:
    """Created at revision 10, it must see 11 even if the stream broke before any event."""
    world = World()

    async def main() -> None:
        _watcher, stream = await world.watching(0, revision=10)
        stream.fail(RpcError(14, "transport is closing"))
        second = await world.settle()
        assert second.sent[0].create_request.start_revision == 11

    run(world, main())


def test_progress_advances_the_revision() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(0, revision=10)
        stream.answer(WatchResponse(header=ResponseHeader(revision=50), watch_id=0))
        response = await watcher.next()
        assert response is not None
        assert (response.events, response.header.revision) == ([], 50)
        stream.fail(None)
        second = await world.settle()
        assert second.sent[0].create_request.start_revision == 51

    run(world, main())


def test_watchers_share_a_stream_and_are_created_one_by_one() -> None:
    world = World()

    async def main() -> None:
        first = world.watches.watch("a")
        second = world.watches.watch("b")
        stream = await world.settle()
        assert [request.create_request.key for request in stream.sent] == [b"a"]
        stream.answer(created(1), created(2))
        await world.settle()
        assert [request.create_request.key for request in stream.sent] == [b"a", b"b"]
        stream.answer(put(2, 12), put(1, 11))
        assert revisions(await first.next()) == [11]
        assert revisions(await second.next()) == [12]

    run(world, main())


def test_requested_progress_goes_to_every_watcher() -> None:
    world = World()

    async def main() -> None:
        first, stream = await world.watching(1)
        second = world.watches.watch("b")
        await world.settle()
        stream.answer(created(2))
        await world.settle()
        world.watches.request_progress()
        assert stream.sent[-1].progress_request is not None
        stream.answer(WatchResponse(header=ResponseHeader(revision=30), watch_id=-1))
        for watcher in (first, second):
            response = await watcher.next()
            assert response is not None
            assert response.header.revision == 30

    run(world, main())


def test_progress_waits_for_watchers_that_are_being_made() -> None:
    """Otherwise no watcher would receive it: `etcdctl watch -i` reads both lines at once."""
    world = World()

    async def main() -> None:
        watcher = world.watches.watch("a")
        world.watches.request_progress()
        stream = await world.settle()
        assert [request.progress_request for request in stream.sent] == [None]
        stream.answer(created(1))
        await world.settle()
        assert stream.sent[-1].progress_request is not None
        stream.answer(WatchResponse(header=ResponseHeader(revision=30), watch_id=-1))
        response = await watcher.next()
        assert response is not None
        assert response.header.revision == 30

    run(world, main())


def test_watches_that_need_no_leader_have_a_stream_of_their_own() -> None:
    world = World()

    async def main() -> None:
        world.watches.watch("a")
        world.watches.watch("b", require_leader=False)
        await world.settle()
        assert sorted(world.channel.require_leader) == [False, True]

    run(world, main())


def test_a_compacted_revision_ends_the_watch_and_reports_the_compact_revision() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(3, revision=100)
        stream.answer(
            WatchResponse(header=ResponseHeader(revision=100), watch_id=3, canceled=True, compact_revision=90)
        )
        with pytest.raises(CompactedError):
            await anext(watcher)
        assert watcher.compact_revision == 90
        assert await watcher.next() is None

    run(world, main())


@pytest.mark.parametrize(
    "reason",
    [
        "etcdserver: permission denied",
        "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    ],
)
def test_a_refused_watch_says_why(reason: str) -> None:
    world = World()

    async def main() -> None:
        watcher = world.watches.watch("k")
        stream = await world.settle()
        stream.answer(WatchResponse(watch_id=-1, created=True, canceled=True, cancel_reason=reason))
        with pytest.raises(PermissionDeniedError) as raised:
            await anext(watcher)
        assert str(raised.value) == reason

    run(world, main())


def test_a_watch_ends_when_the_server_cancels_it_without_a_reason() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(0)
        stream.answer(WatchResponse(header=ResponseHeader(revision=11), watch_id=0, canceled=True))
        assert await watcher.next() is None

    run(world, main())


def test_without_a_leader_all_watches_end() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(0)
        stream.fail(NoLeaderError())
        with pytest.raises(NoLeaderError):
            await anext(watcher)

    run(world, main())


def test_fragments_are_reassembled() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(0, fragment=True)
        stream.answer(put(0, 11, fragment=True), put(0, 12, fragment=True), put(0, 13))
        assert revisions(await watcher.next()) == [11, 12, 13]

    run(world, main())


def test_a_partial_fragmented_response_is_requested_again() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(0, fragment=True)
        stream.answer(put(0, 11, fragment=True))
        stream.fail(RpcError(14, "transport is closing"))
        second = await world.settle()
        assert second.sent[0].create_request.start_revision == 11
        second.answer(created(0), put(0, 11, fragment=True), put(0, 12))
        assert revisions(await watcher.next()) == [11, 12]

    run(world, main())


def test_a_cancelled_watch_is_cancelled_on_the_server() -> None:
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(5)
        watcher.cancel()
        assert stream.sent[-1].cancel_request.watch_id == 5
        assert await watcher.next() is None
        stream.answer(put(5, 11))
        await world.settle()
        assert sum(request.cancel_request is not None for request in stream.sent) == 1

    run(world, main())


def test_a_watch_cancelled_before_its_answer_is_cancelled_after_it() -> None:
    world = World()

    async def main() -> None:
        first = world.watches.watch("a")
        second = world.watches.watch("b")
        stream = await world.settle()
        first.cancel()
        stream.answer(created(1), created(2))
        await world.settle()
        assert [request.cancel_request.watch_id for request in stream.sent if request.cancel_request] == [1]
        stream.answer(put(2, 11))
        assert revisions(await second.next()) == [11]

    run(world, main())


def test_an_unread_watch_is_paused_and_resumes_when_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_module, "_QUEUE_BYTES_MAX", 30)
    world = World()

    async def main() -> None:
        watcher, stream = await world.watching(0)
        stream.answer(*[put(0, revision) for revision in range(11, 31)])
        await world.settle()
        assert stream.sent[-1].cancel_request.watch_id == 0
        seen: list[int] = []
        while not seen or seen[-1] < 30:
            start_revisions = [
                request.create_request.start_revision for request in stream.sent if request.create_request
            ]
            if len(start_revisions) > 1:
                break
            reader = world.channel.loop.create_task(watcher.next())
            await world.settle()
            if reader.done():
                seen += revisions(await reader)
        assert start_revisions[1] == seen[-1] + 1
        stream.answer(created(9), put(9, start_revisions[1]))
        assert revisions(await reader) == [start_revisions[1]]

    run(world, main())


def test_closing_ends_every_watch() -> None:
    world = World()

    async def main() -> None:
        watcher, _stream = await world.watching(0)
        queued = world.watches.watch("b")
        world.watches.close()
        assert await watcher.next() is None
        assert await queued.next() is None

    run(world, main())


def refused(reason: str, revision: int = 10) -> WatchResponse:
    header = ResponseHeader(revision=revision)
    return WatchResponse(header=header, watch_id=-1, created=True, canceled=True, cancel_reason=reason)


@pytest.mark.parametrize(
    "reason",
    [
        "etcdserver: invalid auth token",
        "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token",
        "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old",
        "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
    ],
)
def test_a_watch_refused_for_an_old_token_is_retried_with_a_new_one(reason: str) -> None:
    world = World()

    async def login(_deadline: float | None) -> str:
        return "new"

    async def main() -> None:
        world.channel.login.fetch = login
        first, stream = await world.watching(0)
        late = world.watches.watch("k")
        await world.settle()
        stream.answer(refused(reason, 15))
        stream = await world.settle()
        assert len(world.channel.streams) == 2
        # The refused one asks for all since then: that is what "from now on" meant.
        stream.answer(created(0, 20))
        await world.settle()
        stream.answer(created(1, 20))
        await world.settle()
        assert sorted(message.create_request.start_revision for message in stream.sent) == [11, 16]
        stream.answer(put(0, 21), put(1, 21))
        assert revisions(await first.next()) == revisions(await late.next()) == [21]

    run(world, main())


def test_repeated_failed_authentication_ends_the_watch() -> None:
    world = World()

    async def login(_deadline: float | None) -> str:
        return "new"

    async def main() -> None:
        world.channel.login.fetch = login
        watcher = world.watches.watch("k")
        while watcher.error is None:
            (await world.settle()).answer(refused("etcdserver: invalid auth token"))
        with pytest.raises(InvalidAuthTokenError):
            await anext(watcher)

    run(world, main())


def test_a_learner_is_skipped_and_the_error_of_the_last_endpoint_is_raised() -> None:
    world = World()

    async def main() -> None:
        world.channel.links = [None, None]
        watcher = world.watches.watch("k")
        (await world.settle()).fail(NotSupportedForLearnerError())
        second = await world.settle()
        assert len(world.channel.streams) == 2
        second.fail(NotSupportedForLearnerError())
        with pytest.raises(NotSupportedForLearnerError):
            await anext(watcher)

    run(world, main())
