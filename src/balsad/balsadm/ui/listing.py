"""List of the keys below a prefix at one revision, read once and shown in pages.

etcd counts all keys of a range whenever it is asked for some of them, so the tree is not walked with one request per
level. The keys are listed once, and each level is found in that list by binary search.

    /registry/pods/default/web-0      level of `/registry/`:   pods/          2
    /registry/pods/default/web-1                               services/      1
    /registry/services/specs/a/b                               (a key itself: its revision)

While a long list is still loading, pages show the part received so far; keys arrive in order.
"""

from __future__ import annotations

import asyncio
import time
from array import array
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.ui.readable_keys import ALL_KEYS, KeyRange, parts_below
from balsad.client import Client, prefix_end
from balsad.errors import PermissionDeniedError

IDLE_S: Final = 60.0
"""How long a list is cached after its last use."""
AGE_FACTOR: Final = 20
"""A list is cached for this multiple of the time that reading it took, so a short one is read for each page."""
LISTS_MAX: Final = 3
FIRST_KEYS: Final = 4000
GROWTH: Final = 5
"""The first keys should appear quickly; after that, the server should count the range as seldom as possible."""
PAGE_ENTRIES: Final = 100
WAIT_S: Final = 0.5
"""How long a page waits for the whole list. It waits up to ATTEMPTS times as long for the first keys."""
ATTEMPTS: Final = 10
CALL_S: Final = 60.0
RESPONSE_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class ReadRate:
    """The number of keys in a request, and the pause after it, as a multiple of its duration."""

    page_keys: int
    pause_factor: float = 0.0


@dataclass(frozen=True, slots=True)
class Entry:
    """A directory with the number of keys below it, or a key (`count` is 0) with the revision of its last change."""

    name: bytes
    count: int
    revision: int


@dataclass(frozen=True, slots=True)
class Level:
    """A page of one level; `before` and `after` say where its neighbours begin, None where there is none."""

    entries: Sequence[Entry]
    before: bytes | None
    after: bytes | None


@dataclass(frozen=True, slots=True)
class Matches:
    """A page of the keys with a word in their name, and how many there are."""

    entries: Sequence[Entry]
    count: int


class Listing:
    """Keys in order, each with the revision of its last change."""

    def __init__(self, prefix: bytes, state: State, *, is_present: bool) -> None:
        self.prefix = prefix
        self.state = state
        self.is_present = is_present
        """Whether it shows the cluster's current keys, and so becomes outdated."""
        self.started_at = time.time()
        self.took_s = 0.0
        self.used = time.monotonic()
        self.keys: list[bytes] = []
        self.revisions = array("q")
        self.total = 0
        """The number of keys that the complete list will have."""
        self.reading: asyncio.Future[None] | None = None
        """The task that fills the list. `Listings` starts it."""

    @property
    def is_complete(self) -> bool:
        return self.reading is not None and self.reading.done()

    def covers(self, prefix: bytes) -> bool:
        """Whether the list has all keys with this prefix."""
        if not prefix.startswith(self.prefix):
            return False
        end = prefix_end(prefix) if prefix else b"\0"
        return self.is_complete or (end != b"\0" and bool(self.keys) and self.keys[-1] >= end)

    def is_fresh(self, since: float) -> bool:
        """Whether the list is new enough to show the present, and was not started before `since`."""
        return self.started_at >= since and (
            not self.is_complete or time.time() - self.started_at < self.took_s * (1 + AGE_FACTOR)
        )

    async def read(self, client: Client, rate: ReadRate, parts: Sequence[KeyRange]) -> None:
        """Fill the list, and record how long that took. Of a cluster, only these parts of the prefix are read."""
        if isinstance(self.state, LiveState):
            for part in parts:
                await self._read_range(client, rate, part)
        else:
            revisions = await self.state.keys(self.prefix)
            self.keys, self.revisions = list(revisions), array("q", revisions.values())
            self.total = len(self.keys)
        self.took_s = time.time() - self.started_at

    async def _read_range(self, client: Client, rate: ReadRate, part: KeyRange) -> None:
        """Read the cluster's keys in requests of growing size."""
        start, end = part.start, part.end
        size = min(FIRST_KEYS, rate.page_keys)
        while True:
            started = time.monotonic()
            page = await client.kv.get(
                start, end, limit=size, revision=self.state.revision, keys_only=True, timeout=CALL_S
            )
            self.total = len(self.keys) + page.count
            self.keys += [kv.key for kv in page.kvs]
            self.revisions.extend([kv.mod_revision for kv in page.kvs])
            if not page.more:
                return
            start = page.kvs[-1].key + b"\0"
            size = min(GROWTH * size, rate.page_keys)
            if rate.pause_factor:
                await asyncio.sleep(rate.pause_factor * (time.monotonic() - started))

    # ---- one level of the tree

    def level(self, prefix: bytes, start: bytes = b"", size: int = PAGE_ENTRIES) -> Level:
        """Return a page of at most `size` entries directly below a prefix, beginning at the key `start`."""
        first = bisect_left(self.keys, prefix)
        last = self._end(prefix, first)
        at = max(first, min(last, bisect_left(self.keys, start))) if start else first  # all three index `keys`
        before = self._back(prefix, first, at, size)
        entries: list[Entry] = []
        while at < last and len(entries) < size:
            child = self._child_prefix(prefix, at)
            if child is None:
                entries.append(Entry(self.keys[at], 0, self.revisions[at]))
                at += 1
                continue
            end = self._end(child, at)
            entries.append(Entry(self._only_child_prefix(child, at, end), end - at, 0))
            at = end
        return Level(entries, before, self.keys[at] if at < last else None)

    def search(self, word: bytes, start: int, end: int) -> Matches:
        """The keys whose names contain a word, ignoring case."""
        wanted = _folded(word)
        keys, revisions = self.keys, self.revisions  # they may still grow
        indexes = [at for at in range(len(revisions)) if wanted in _folded(keys[at])]
        return Matches([Entry(keys[at], 0, revisions[at]) for at in indexes[start:end]], len(indexes))

    def count(self, prefix: bytes) -> int:
        first = bisect_left(self.keys, prefix)
        return self._end(prefix, first) - first

    def _end(self, prefix: bytes, low: int) -> int:
        """Return the index in `keys` after the last key with this prefix. The search begins at the index `low`."""
        end = prefix_end(prefix) if prefix else b"\0"
        return len(self.keys) if end == b"\0" else bisect_left(self.keys, end, low)

    def _child_prefix(self, prefix: bytes, at: int) -> bytes | None:
        """The directory of a key below the prefix; None for a key directly below it."""
        key = self.keys[at]
        cut = key.find(b"/", len(prefix))
        return None if cut < 0 else key[: cut + 1]

    def _only_child_prefix(self, prefix: bytes, first: int, end: int) -> bytes:
        """Join a directory with its only subdirectory: `/registry/` instead of `/`."""
        low, high = self.keys[first], self.keys[end - 1]
        while (cut := low.find(b"/", len(prefix))) >= 0 and high.startswith(low[: cut + 1]):
            prefix = low[: cut + 1]
        return prefix

    def _back(self, prefix: bytes, first: int, at: int, size: int) -> bytes | None:
        """Return the first key of the page before the one that begins at the index `at`; None if there is none.

        `first` is the index at which the level begins. Each step goes back one entry: a key, or a whole directory.
        """
        if at <= first:
            return None
        for _ in range(size):
            child = self._child_prefix(prefix, at - 1)
            at = at - 1 if child is None else bisect_left(self.keys, child, first, at)
            if at <= first:
                break
        return self.keys[at]


def _folded(name: bytes) -> bytes:
    """A name without differences of case."""
    if name.isascii():
        return name.lower()
    return name.decode(errors="surrogateescape").casefold().encode(errors="surrogateescape")


async def present(client: Client, about: bytes, revision: int = 0) -> LiveState:
    """The cluster's present state, with a short timeout, because a user is waiting. Raises RequestError, Problem."""
    await client.kv.get(about or b"\0", count_only=True, timeout=RESPONSE_S)
    return await LiveState.at(client, about, revision)


class Listings:
    """One visitor's cache of lists."""

    def __init__(self, client: Client, rate: ReadRate) -> None:
        self._client = client
        self._rate = rate
        self._lists: list[Listing] = []

    async def get(
        self, prefix: bytes, state: State | None, since: float = 0, readable: Sequence[KeyRange] = ALL_KEYS
    ) -> Listing:
        """A list that covers the prefix, for a state. None means the present; the list is then started after `since`.

        It has only the `readable` keys, and may still be loading.
        Raises RequestError, Problem.
        """
        self._evict_idle()
        fitting = [listing for listing in self._lists if self._fits(listing, state, since)]
        listing = next((listing for listing in fitting if listing.covers(prefix)), None)
        if listing is None:
            # A list of the same prefix may still be loading.
            same = (listing for listing in fitting if listing.prefix == prefix)
            listing = next(same, None) or await self._begin(prefix, state, readable)
        listing.used = time.monotonic()
        assert listing.reading is not None
        for _ in range(ATTEMPTS):
            if not listing.covers(prefix):
                await asyncio.wait([listing.reading], timeout=WAIT_S)
            if listing.keys or listing.is_complete:
                break
        if listing.reading.cancelled():  # the cache was cleared meanwhile
            return await self.get(prefix, state, since, readable)
        if listing.reading.done() and listing.reading.exception() is not None:
            self._lists = [other for other in self._lists if other is not listing]
            listing.reading.result()  # raises that error
        return listing

    def clear(self) -> None:
        """Remove all lists, after a change or at the end of a session."""
        for listing in self._lists:
            if listing.reading is not None:
                listing.reading.cancel()
        self._lists.clear()

    async def _begin(self, prefix: bytes, state: State | None, readable: Sequence[KeyRange]) -> Listing:
        """Start to read a new list, and cache it. If the cache is full, the oldest list is dropped."""
        parts = parts_below(prefix, readable)
        if not parts and not isinstance(state, FileState):
            raise PermissionDeniedError
        listing = Listing(prefix, state or await present(self._client, parts[0].start), is_present=state is None)
        listing.reading = asyncio.ensure_future(listing.read(self._client, self._rate, parts))
        self._lists = [*self._lists[1 - LISTS_MAX :], listing]
        asyncio.get_running_loop().call_later(IDLE_S + 1, self._evict_idle)
        return listing

    @staticmethod
    def _fits(listing: Listing, state: State | None, since: float) -> bool:
        """Whether a cached list shows `state`; for None, whether it shows the present and is fresh."""
        if state is None:
            return listing.is_present and listing.is_fresh(since)
        if isinstance(state, FileState):
            return listing.state is state  # the same path may be another file by now
        return (listing.state.source, listing.state.revision) == (state.source, state.revision)

    def _evict_idle(self) -> None:
        """Remove lists that were not used for a while: a million keys take 100 MB."""
        before = time.monotonic() - IDLE_S
        for listing in [listing for listing in self._lists if listing.used < before]:
            self._lists.remove(listing)
            if listing.reading is not None:
                listing.reading.cancel()
        if self._lists:
            asyncio.get_running_loop().call_later(IDLE_S + 1, self._evict_idle)
