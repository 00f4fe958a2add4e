"""Leased keys and their values, which the proxy can serve without contacting a member.

    read ---------> leased, with its value        served locally
    write begins -> leased, value unknown         members are asked, the response is not kept
    write ends ---> leased, value unknown         members are asked, and the response is kept
    revoked, lost, write without a response -> not leased

Plain state: `leasing` talks to the members.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator
from typing import Final

KEYS_MAX: Final = 10_000
BYTES_MAX: Final = 64 << 20
REST_S: Final = 2.0
"""Pause before a key is leased again, after another proxy wanted to write it."""

Range = tuple[bytes, bytes]


class LeasedKey:
    __slots__ = ("body", "changes", "created", "revision")

    def __init__(self, created: int) -> None:
        self.created: Final = created
        """Create revision of the leasing key."""
        self.body: bytes | None = None
        """The response to a read, without its header."""
        self.revision = 0
        """The revision at which `body` was read."""
        self.changes = 0
        """Number of possible changes: a response that was requested before the last one may be outdated."""


class LeasedKeys:
    def __init__(self) -> None:
        self._leased: OrderedDict[bytes, LeasedKey] = OrderedDict()
        self._bytes = 0
        self._written: Counter[Range] = Counter()
        """Single keys of the writes in progress, with the number of writes of each."""
        self._written_ranges: Counter[Range] = Counter()
        self._paused_until: OrderedDict[bytes, float] = OrderedDict()
        """Keys that are not leased again before the given time."""

    def __len__(self) -> int:
        return len(self._leased)

    def get(self, key: bytes) -> LeasedKey | None:
        leased = self._leased.get(key)
        if leased is not None:
            self._leased.move_to_end(key)
        return leased

    def is_written(self, key: bytes) -> bool:
        """Whether a write of the key is in progress."""
        return (key, b"") in self._written or any(_contains(key_range, key) for key_range in self._written_ranges)

    def may_lease(self, key: bytes, now: float) -> bool:
        return self._paused_until.get(key, 0.0) <= now and not self.is_written(key)

    def rest(self, key: bytes, now: float) -> None:
        """Do not lease the key for a while."""
        self._paused_until[key] = now + REST_S
        self._paused_until.move_to_end(key)
        while next(iter(self._paused_until.values())) <= now:
            self._paused_until.popitem(last=False)

    # Values.

    def add(self, key: bytes, created: int) -> LeasedKey:
        self.drop(key)
        leased = self._leased[key] = LeasedKey(created)
        return leased

    def keep(self, key: bytes, leased: LeasedKey, changes: int, revision: int, body: bytes) -> None:
        """Keep a response that was requested at `changes`, unless the key may have changed since."""
        if self._leased.get(key) is leased and leased.changes == changes and not self.is_written(key):
            self._forget(leased)
            leased.body, leased.revision = body, revision
            self._bytes += len(body)

    def changed(self, key: bytes, revision: int) -> None:
        """Record that the key was changed at a revision."""
        leased = self._leased.get(key)
        if leased is not None and leased.revision < revision:
            self._forget(leased)

    def drop(self, key: bytes) -> LeasedKey | None:
        """Forget a key that is no longer leased."""
        leased = self._leased.pop(key, None)
        if leased is not None:
            self._forget(leased)
        return leased

    def clear(self) -> list[bytes]:
        keys = list(self._leased)
        self._leased.clear()
        self._bytes = 0
        return keys

    def surplus(self) -> Iterator[bytes]:
        """The least recently read keys, while there are too many."""
        while len(self._leased) > KEYS_MAX or self._bytes > BYTES_MAX:
            yield next(iter(self._leased))

    # Writes.

    def begin_write(self, ranges: Iterable[Range]) -> None:
        for key_range in ranges:
            self._writes(key_range)[key_range] += 1
            self._forget_inside(key_range)

    def end_write(self, ranges: Iterable[Range]) -> None:
        for key_range in ranges:
            writes = self._writes(key_range)
            writes[key_range] -= 1
            if not writes[key_range]:
                del writes[key_range]
            self._forget_inside(key_range)

    def _writes(self, key_range: Range) -> Counter[Range]:
        return self._written_ranges if key_range[1] else self._written

    def _forget_inside(self, key_range: Range) -> None:
        for key in self.inside(key_range):
            self._forget(self._leased[key])

    def inside(self, key_range: Range) -> list[bytes]:
        """The leased keys of a range."""
        first, end = key_range
        if end:
            return [key for key in self._leased if _contains(key_range, key)]
        return [first] if first in self._leased else []

    def _forget(self, leased: LeasedKey) -> None:
        """Drop the value of a key, which stays leased."""
        leased.changes += 1
        if leased.body is not None:
            self._bytes -= len(leased.body)
            leased.body = None


def _contains(key_range: Range, key: bytes) -> bool:
    first, end = key_range
    return first <= key and (end == b"\0" or key < end)
