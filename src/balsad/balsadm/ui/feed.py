"""Recent and live changes under a prefix: a watch that ends when no page displays it any longer.

A feed runs two watches. The main one starts FIRST_REVISIONS in the past, and then follows the live changes. The
*backfill* starts a moment later, and reads the older history, back to HISTORY_REVISIONS in the past.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.state import UNKNOWN_TIME, Period
from balsad.client import Client
from balsad.client.messages import Event
from balsad.errors import CompactedError, RequestError

REQUESTS_MAX: Final = 1000
IDLE_S: Final = 60.0
FEEDS_MAX: Final = 4
HISTORY_REVISIONS: Final = 500
FIRST_REVISIONS: Final = 50
"""The newest part of the history, which is read first: with large requests, the whole takes a second."""
HISTORY_WAIT_S: Final = 0.75
BACKFILL_DELAY_S: Final = 0.25
BACKFILL_S: Final = 30.0
LIVE_MS: Final = 5000
"""An open page reads the cluster's revision more often than this."""


@dataclass(slots=True)
class KeySpan:
    """Some keys: their common prefix and their number."""

    prefix: bytes
    count: int
    is_one_key: bool = False
    """Whether `prefix` is the whole name of the only key."""

    def add(self, key: bytes) -> None:
        if not key.startswith(self.prefix):
            self.prefix = common_start([self.prefix, key])
        self.count += 1
        self.is_one_key = False


@dataclass(slots=True)
class WriteRequest:
    """The changes that one request has made under the watched prefix. Each request has its own revision."""

    revision: int
    time: Period
    """etcd's history has no timestamps, so it is known only for live and stored changes."""
    by_kind: dict[str, KeySpan] = field(default_factory=dict)
    """By the result of `change_kind`."""

    def add(self, key: bytes, kind: str) -> None:
        if kind in self.by_kind:
            self.by_kind[kind].add(key)
        else:
            self.by_kind[kind] = KeySpan(key, 1, is_one_key=True)

    @property
    def keys(self) -> KeySpan:
        spans = self.by_kind.values()
        count = sum(span.count for span in spans)
        return KeySpan(common_start([span.prefix for span in spans]), count, is_one_key=count == 1)


def _now_ms() -> int:
    return int(time.time() * 1000)


def change_kind(*, is_deletion: bool, version: int) -> str:
    if is_deletion:
        return "deleted"
    return "added" if version == 1 else "changed"


class Feed:
    """The latest write requests under a prefix. It starts with recent history from before `revision`."""

    def __init__(self, client: Client, prefix: bytes, revision: int) -> None:
        self.prefix = prefix
        self.since = datetime.now(UTC)
        self.used = time.monotonic()
        """When a page last displayed it."""
        self.count = 0
        """The number of requests since the feed was opened."""
        self._client = client
        self._opened_at = revision
        """The cluster's revision when the feed was opened. Later requests are live, and get a time."""
        self._newer: deque[WriteRequest] = deque(maxlen=REQUESTS_MAX)
        """The requests of the main watch, newest first."""
        self._older: deque[WriteRequest] = deque()
        """The requests of the backfill, newest first."""
        self._reached: deque[tuple[int, int]] = deque([(revision, _now_ms())], maxlen=REQUESTS_MAX)
        """The revisions that pages have read from the cluster, each with its time."""
        self._has_events = asyncio.Event()
        self.task = asyncio.ensure_future(self._run())

    @property
    def requests(self) -> list[WriteRequest]:
        """Newest first."""
        return [*self._newer, *self._older][:REQUESTS_MAX]

    def note_revision(self, revision: int) -> None:
        """Record that the cluster has this revision now."""
        self._reached.append((revision, _now_ms()))

    def _time_of_arrival(self, revision: int) -> Period:
        """Now; or a range if the cluster was not heard from lately, so that the event may have been delayed."""
        now_ms = _now_ms()
        before_ms = next((at_ms for seen, at_ms in reversed(self._reached) if seen < revision), None)
        return Period(now_ms if before_ms and now_ms - before_ms < LIVE_MS else before_ms, now_ms)

    async def wait_for_history(self) -> None:
        """Give the history a moment to arrive. etcd sends nothing if there is none."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._has_events.wait(), HISTORY_WAIT_S)
        self._has_events.set()

    async def _run(self) -> None:
        boundary = max(1, self._opened_at - FIRST_REVISIONS)
        backfill = asyncio.ensure_future(self._backfill(boundary))
        try:
            await self._watch(self._newer, boundary, None)
        finally:
            backfill.cancel()

    async def _backfill(self, end: int) -> None:
        """Read the history before the revision `end`. A watch does not report where that ends if no event follows."""
        await asyncio.sleep(BACKFILL_DELAY_S)
        with suppress(TimeoutError, RequestError):  # the other watch gets the same error, and reports it
            async with asyncio.timeout(BACKFILL_S):
                await self._watch(self._older, max(1, self._opened_at - HISTORY_REVISIONS), end)

    async def _watch(self, requests: deque[WriteRequest], start: int, end: int | None) -> None:
        """Collect the requests from the revision `start` up to `end`, except those that are compacted."""
        while end is None or start < end:
            watcher = self._client.watch.watch(self.prefix, prefix=True, revision=start)
            try:
                async for response in watcher:
                    if time.monotonic() - self.used > IDLE_S:
                        return
                    for event in response.events:
                        if end is not None and event.kv.mod_revision >= end:
                            return
                        self._add(requests, event)
                return
            except CompactedError as error:
                start = error.compact_revision
            finally:
                watcher.cancel()

    def _add(self, requests: deque[WriteRequest], event: Event) -> None:
        """Add an event to the request of its revision. The first event of a revision creates that request."""
        kv = event.kv
        if not requests or requests[0].revision != kv.mod_revision:
            is_live = kv.mod_revision > self._opened_at
            requests.appendleft(
                WriteRequest(kv.mod_revision, self._time_of_arrival(kv.mod_revision) if is_live else UNKNOWN_TIME)
            )
            self.count += is_live
            self._has_events.set()
        requests[0].add(kv.key, change_kind(is_deletion=event.type == Event.DELETE, version=kv.version))


class Feeds:
    """The feeds of one visitor, by prefix. Idle ones, and the least recently used beyond FEEDS_MAX, are ended."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._feeds: dict[bytes, Feed] = {}

    def get(self, prefix: bytes, revision: int) -> Feed:
        """The feed of a prefix, started by the first call. Raises the RequestError that ended it."""
        self._evict_idle()
        feed = self._feeds.get(prefix)
        if feed is None or feed.task.done():
            self._feeds.pop(prefix, None)
            if feed is not None and not feed.task.cancelled():
                feed.task.result()  # raises the error of a watch that has failed
            while len(self._feeds) >= FEEDS_MAX:
                self._end(min(self._feeds.values(), key=lambda feed: feed.used))
            feed = self._feeds[prefix] = Feed(self._client, prefix, revision)
            asyncio.get_running_loop().call_later(IDLE_S + 1, self._evict_idle)
        feed.used = time.monotonic()
        feed.note_revision(revision)
        return feed

    def clear(self) -> None:
        for feed in list(self._feeds.values()):
            self._end(feed)

    def _end(self, feed: Feed) -> None:
        feed.task.cancel()
        del self._feeds[feed.prefix]

    def _evict_idle(self) -> None:
        before = time.monotonic() - IDLE_S
        for feed in [feed for feed in self._feeds.values() if feed.used < before]:
            self._end(feed)
        if self._feeds:
            asyncio.get_running_loop().call_later(IDLE_S + 1, self._evict_idle)
