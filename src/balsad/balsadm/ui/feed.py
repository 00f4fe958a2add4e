"""Recent and live changes under a prefix: a watch that ends when no page displays it any longer."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from balsad.client import Client
from balsad.client.messages import Event
from balsad.errors import CompactedError

EVENTS_KEPT: Final = 200
IDLE_S: Final = 60.0
FEEDS_MAX: Final = 4
HISTORY_REVISIONS: Final = 500
HISTORY_WAIT_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class KeyChange:
    at: datetime | None
    """None if the time is unknown: etcd's history has no timestamps."""
    kind: str
    key: bytes
    revision: int


def change_kind(*, is_deletion: bool, version: int) -> str:
    if is_deletion:
        return "deleted"
    return "added" if version == 1 else "changed"


class Feed:
    """The latest events under a prefix, newest first. It starts with recent history from before `revision`."""

    def __init__(self, client: Client, prefix: bytes, revision: int) -> None:
        self.prefix = prefix
        self.since = datetime.now(UTC)
        self.used = time.monotonic()
        self.count = 0
        """The number of events since the feed was opened."""
        self.events: deque[KeyChange] = deque(maxlen=EVENTS_KEPT)
        self._opened_at = revision
        self._has_events = asyncio.Event()
        self.task = asyncio.ensure_future(self._run(client))

    async def wait_for_history(self) -> None:
        """Give the history a moment to arrive. etcd sends nothing if there is none."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._has_events.wait(), HISTORY_WAIT_S)
        self._has_events.set()

    async def _run(self, client: Client) -> None:
        start = max(1, self._opened_at - HISTORY_REVISIONS)
        while True:
            try:
                return await self._watch(client, start)
            except CompactedError as error:
                start = error.compact_revision

    async def _watch(self, client: Client, start: int) -> None:
        watcher = client.watch.watch(self.prefix, prefix=True, revision=start)
        try:
            async for response in watcher:
                if time.monotonic() - self.used > IDLE_S:
                    return
                now = datetime.now(UTC)
                for event in response.events:
                    kv = event.kv
                    is_live = kv.mod_revision > self._opened_at
                    kind = change_kind(is_deletion=event.type == Event.DELETE, version=kv.version)
                    self.events.appendleft(KeyChange(now if is_live else None, kind, kv.key, kv.mod_revision))
                    self.count += is_live
                self._has_events.set()
        finally:
            watcher.cancel()


class Feeds:
    def __init__(self, client: Client) -> None:
        self._client = client
        self._feeds: dict[bytes, Feed] = {}

    def get(self, prefix: bytes, revision: int) -> Feed:
        """The feed of a prefix, started by the first call. Raises what ended it, as a RequestError."""
        self._forget()
        feed = self._feeds.get(prefix)
        if feed is None or feed.task.done():
            self._feeds.pop(prefix, None)
            if feed is not None and not feed.task.cancelled():
                feed.task.result()
            while len(self._feeds) >= FEEDS_MAX:
                self._end(min(self._feeds.values(), key=lambda feed: feed.used))
            feed = self._feeds[prefix] = Feed(self._client, prefix, revision)
            asyncio.get_running_loop().call_later(IDLE_S + 1, self._forget)
        feed.used = time.monotonic()
        return feed

    def clear(self) -> None:
        for feed in list(self._feeds.values()):
            self._end(feed)

    def _end(self, feed: Feed) -> None:
        feed.task.cancel()
        del self._feeds[feed.prefix]

    def _forget(self) -> None:
        before = time.monotonic() - IDLE_S
        for feed in [feed for feed in self._feeds.values() if feed.used < before]:
            self._end(feed)
        if self._feeds:
            asyncio.get_running_loop().call_later(IDLE_S + 1, self._forget)
