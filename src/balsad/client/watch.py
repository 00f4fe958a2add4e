"""Watches: events of keys as they happen, across lost connections. `watch_stream` speaks the protocol."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Self

from balsad.client.closing import ClosingAsyncIterator
from balsad.client.continuity import Continuity
from balsad.client.errors import CallTimeoutError, ClusterReplacedError
from balsad.client.kv import KV, Key, key_range
from balsad.client.loops import sleep
from balsad.client.messages import (
    Event,
    RangeResponse,
    WatchCreateRequest,
    WatchResponse,
)
from balsad.client.watch_stream import WatchState, WatchStream
from balsad.errors import (
    CompactedError,
    NoLeaderError,
    RequestError,
)

if TYPE_CHECKING:
    from balsad.client.channel import Channel

_NO_LEADER_WAIT_S: Final = 0.5
_BEGIN_S_MIN: Final = 2.0
"""A short timeout for changes must leave time to connect."""
_BATCH_CHANGES: Final = 1000
"""A batch takes no further response once it has this many changes."""


@dataclass(frozen=True, slots=True)
class Change:
    """A change of a key."""

    key: bytes
    value: bytes | None
    """None if the key was deleted."""
    revision: int


class Watcher:
    """One watch: iterate over its responses.

    It exists on the server when its `async with` block begins. It ends with `cancel`, at the end of that block, or when
    the program drops its last reference.

    The iteration raises when the server cancels the watch: CompactedError when
    the revision it needs is gone (its `compact_revision` is the oldest left),
    PermissionDeniedError, NoLeaderError. It raises ClusterReplacedError when the
    watch would resume on a restored or different cluster.
    """

    def __init__(self, state: WatchState) -> None:
        self._state = state

    def __del__(self) -> None:
        self._state.cancel_soon()

    @property
    def id(self) -> int:
        """The server's ID of the watch; -1 while it has none."""
        return self._state.id

    @property
    def error(self) -> RequestError | None:
        """The error that ended the watch, if any."""
        return self._state.error

    @property
    def compact_revision(self) -> int:
        """The oldest revision left, if a compaction ended the watch; otherwise 0."""
        return self._state.compact_revision

    def cancel(self) -> None:
        """Cancel the watch; a reader's iteration ends."""
        self._state.cancel()

    async def next(self, *, timeout: float | None = None) -> WatchResponse | None:
        """The next response; None when the watch is over.

        A watch that the server canceled ends with a response whose `canceled`
        is set, and `error` says why. Raises CallTimeoutError after `timeout`
        seconds without a response; the watch remains usable.
        """
        return await self._state.next(timeout=timeout)

    async def wait_created(self) -> None:
        """Wait until the server has created the watch; no later write is missed."""
        await self._state.wait_created()

    async def __aenter__(self) -> Self:
        await self._state.begin()
        return self

    async def __aexit__(self, *exc: object) -> None:
        self.cancel()

    def __aiter__(self) -> Watcher:
        return self

    async def __anext__(self) -> WatchResponse:
        response = await self.next()
        if response is None:
            raise StopAsyncIteration
        if response.canceled:
            assert self.error is not None
            raise self.error
        return response


async def _resume(channel: Channel, canceled: Watcher) -> Watcher:
    """Continue a watch whose member lost its leader, as another member may have one. Raises any other error."""
    assert canceled.error is not None
    if not isinstance(canceled.error, NoLeaderError):
        raise canceled.error
    await sleep(channel.loop, _NO_LEADER_WAIT_S)
    return Watcher(canceled._state.resumed())


async def wait_readable(kv: KV, key: bytes) -> bool:
    """Wait within the client's timeout until the cluster serves reads, before a read that may take any time.

    Raises CallTimeoutError. Returns False after any other error, which the caller's later read will raise.
    """
    try:
        await kv.get(key, count_only=True)
    except CallTimeoutError:
        raise
    except RequestError:
        return False
    return True


class ChangeReader:
    """Reads a watch as changes, across the loss of a leader. `timeout` limits each wait for a change."""

    def __init__(self, channel: Channel, watcher: Watcher, timeout: float | None) -> None:
        self._channel = channel
        self._watcher = watcher
        self._timeout = timeout

    async def begin(self) -> None:
        """Wait until the watch exists: within the client's timeout or, if it has none, that of the watch."""
        channel = self._channel
        deadline = channel.deadline(None)
        if deadline is None and self._timeout is not None:
            deadline = channel.stream_deadline(max(self._timeout, _BEGIN_S_MIN))
        await self._watcher._state.begin(deadline)
        while isinstance(self._watcher.error, NoLeaderError):
            if deadline is not None and channel.loop.time() + _NO_LEADER_WAIT_S >= deadline:
                raise channel.timeout_error("the watch was not created, because the cluster has no leader")
            self._watcher = await _resume(channel, self._watcher)
            await self._watcher._state.begin(deadline)

    async def batches(self) -> AsyncGenerator[list[Change], None]:
        """The changes that have arrived, several at once: the blocking client crosses threads for each item."""
        channel = self._channel
        deadline = channel.stream_deadline(self._timeout)
        try:
            while response := await self._watcher.next(
                timeout=None if deadline is None else deadline - channel.loop.time()
            ):
                if response.canceled:
                    self._watcher = await _resume(channel, self._watcher)
                    continue
                changes = _changes_in(response)
                while len(changes) < _BATCH_CHANGES and (response := self._watcher._state.take_queued()):
                    changes += _changes_in(response)
                if changes:
                    yield changes
                    deadline = channel.stream_deadline(self._timeout)
        finally:
            self._watcher.cancel()

    async def changes(self) -> AsyncGenerator[Change, None]:
        async with aclosing(self.batches()) as batches:
            async for batch in batches:
                for change in batch:
                    yield change


def _changes_in(response: WatchResponse) -> list[Change]:
    return [
        Change(event.kv.key, event.kv.value if event.type == Event.PUT else None, event.kv.mod_revision)
        for event in response.events
    ]


class Watches:
    """`client.watch`: events as they happen, across lost connections; `follow` also across compactions.

    `client.watch("config/", prefix=True)` gives the changes one by one, `client.watch.watch` the server's responses.
    """

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._streams: dict[bool, WatchStream] = {}

    def _stream(self, require_leader: bool) -> WatchStream:
        stream = self._streams.get(require_leader)
        if stream is None:
            stream = self._streams[require_leader] = WatchStream(self._channel, require_leader=require_leader)
        return stream

    def watch(
        self,
        key: Key,
        range_end: Key = b"",
        *,
        prefix: bool = False,
        from_key: bool = False,
        revision: int = 0,
        prev_kv: bool = False,
        progress_notify: bool = False,
        filters: Sequence[int] = (),
        fragment: bool = False,
        require_leader: bool = True,
        verify_history: bool = True,
    ) -> Watcher:
        """Watch a range from `revision` on (0: from now on).

        `filters` are WatchCreateRequest.NOPUT and NODELETE; `fragment` lets the
        server split large responses, which the client reassembles.
        With `require_leader` a member that lost its leader ends the watch.
        With `verify_history` it ends with ClusterReplacedError instead of resuming on a restored or different cluster.
        """
        first, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
        request = WatchCreateRequest(
            key=first,
            range_end=end,
            start_revision=revision,
            prev_kv=prev_kv,
            progress_notify=progress_notify,
            filters=list(filters),
            fragment=fragment,
        )
        return Watcher(self._stream(require_leader).watch(request, Continuity() if verify_history else None))

    def __call__(
        self, key: Key, *, prefix: bool = False, revision: int = 0, timeout: float | None = None
    ) -> ClosingAsyncIterator[Change]:
        """The changes of a key or prefix, from `revision` on (0: from now on).

        The watch exists when its `async with` block begins.
        Raises CallTimeoutError after waiting `timeout` seconds for the next change, CompactedError if the changes since
        `revision` were compacted, and ClusterReplacedError if the cluster was restored or replaced.
        """
        reader = self._reader(key, prefix, revision, timeout)
        return ClosingAsyncIterator(reader.changes(), reader.begin)

    def _reader(self, key: Key, prefix: bool, revision: int, timeout: float | None) -> ChangeReader:
        return ChangeReader(self._channel, self.watch(key, prefix=prefix, revision=revision), timeout)

    def follow(
        self, key: Key, range_end: Key = b"", *, prefix: bool = False, from_key: bool = False, revision: int = 0
    ) -> ClosingAsyncIterator[RangeResponse | WatchResponse]:
        """All keys of a range, then every change, for as long as it is iterated.

        A RangeResponse has all keys: discard what you knew. It comes first, and again after a compaction of changes not
        yet seen, a restore, or a replacement of the cluster. A WatchResponse has the changes since the previous item.
        A program that stored its state passes the `revision` that it needs next, and skips the first RangeResponse.
        """
        first, end = key_range(key, range_end, prefix=prefix, from_key=from_key)
        kv = KV(self._channel)
        prefetched: list[RangeResponse] = []

        async def begin() -> None:
            if await wait_readable(kv, first) and not revision:
                prefetched.append(await kv.get(first, end, timeout=float("inf")))

        return ClosingAsyncIterator(self._follow(first, end, revision, prefetched), begin)

    async def _follow(
        self, first: bytes, end: bytes, revision: int, prefetched: list[RangeResponse]
    ) -> AsyncGenerator[RangeResponse | WatchResponse, None]:
        kv = KV(self._channel)
        while True:
            continuity = Continuity(revision - 1)
            if not revision:
                snapshot = prefetched.pop() if prefetched else await kv.get(first, end, timeout=float("inf"))
                continuity.record_range(snapshot)
                revision = snapshot.header.revision + 1
                yield snapshot
            request = WatchCreateRequest(key=first, range_end=end, start_revision=revision)
            watcher = Watcher(self._stream(require_leader=True).watch(request, continuity))
            try:
                while response := await watcher.next():
                    if response.canceled:
                        watcher = await _resume(self._channel, watcher)
                    else:
                        yield response
                return
            except (ClusterReplacedError, CompactedError):
                revision = 0
            finally:
                watcher.cancel()

    def request_progress(self, *, require_leader: bool = True) -> None:
        """Request a progress notification for all watchers."""
        self._stream(require_leader).request_progress()

    def start_over(self) -> None:
        """See `Client.start_over`."""
        for stream in self._streams.values():
            stream.start_over()

    def close(self) -> None:
        """End every watch of the client."""
        for stream in self._streams.values():
            stream.close()
