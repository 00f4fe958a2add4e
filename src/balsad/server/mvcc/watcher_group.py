"""`Watcher`, the state of one watch, and `WatcherGroup`, in which `WatchHub` finds the watchers of a changed key.

A `dict[Watcher, None]` is an ordered set. An `end` of b"" means only the key, b"\\0" no end.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad.base.interval_tree import IntervalTree

if TYPE_CHECKING:
    from balsad.server.mvcc.sorted_keys import SortedKeys
    from balsad.server.mvcc.watch_stream import WatchStream

# The states of a watcher; `watch.py` has their table.
SYNCED: Final = 0
UNSYNCED: Final = 1
VICTIM: Final = 2
GONE: Final = 3
WAITING: Final = 4


class Watcher:
    """A watch. It has received all events before `min_revision`, and none from that revision on."""

    __slots__ = (
        "end",
        "id",
        "key",
        "min_revision",
        "needs_scan",
        "no_delete",
        "no_put",
        "start_revision",
        "state",
        "stream",
        "wants_previous",
    )

    def __init__(
        self,
        stream: WatchStream,
        watch_id: int,
        key: bytes,
        end: bytes,
        start_revision: int,
        no_put: bool,
        no_delete: bool,
        wants_previous: bool = False,
    ) -> None:
        self.stream = stream
        self.id = watch_id
        self.key = key
        self.end = end
        self.start_revision = start_revision
        self.min_revision = start_revision
        self.no_put = no_put
        self.no_delete = no_delete
        self.wants_previous = wants_previous
        self.state = UNSYNCED
        # Whether it has missed too much for `catch_up` to use the index.
        self.needs_scan = False

    @property
    def options(self) -> int:
        """Equal for watchers that get the same events from the same changes."""
        return self.no_put + 2 * self.no_delete + 4 * self.wants_previous

    def covers(self, key: bytes) -> bool:
        end = self.end
        if not end:
            return key == self.key
        return self.key <= key and (key < end or end == b"\0")


class WatcherGroup:
    """Watchers by what they watch: single keys in a dict, ranges in a tree that equal ranges share."""

    __slots__ = ("_by_key", "_ranges", "size")

    def __init__(self) -> None:
        self._by_key: dict[bytes, dict[Watcher, None]] = {}
        self._ranges: IntervalTree[dict[Watcher, None]] = IntervalTree()
        self.size = 0

    def add(self, watcher: Watcher) -> None:
        if watcher.end == b"":
            together = self._by_key.get(watcher.key)
            if together is None:
                together = self._by_key[watcher.key] = {}
        else:
            together = self._ranges.get(watcher.key, watcher.end)
            if together is None:
                together = {}
                self._ranges.insert(watcher.key, watcher.end, together)
        together[watcher] = None
        self.size += 1

    def remove(self, watcher: Watcher) -> None:
        if watcher.end == b"":
            together = self._by_key[watcher.key]
            del together[watcher]
            if not together:
                del self._by_key[watcher.key]
        else:
            group = self._ranges.get(watcher.key, watcher.end)
            assert group is not None
            del group[watcher]
            if not group:
                self._ranges.remove(watcher.key, watcher.end)
        self.size -= 1

    def watching(self, key: bytes) -> list[Watcher]:
        """The watchers of a key, as a new list: the group may change while it is used."""
        together = self._by_key.get(key)
        watchers = [] if together is None else list(together)
        if len(self._ranges):
            for others in self._ranges.stab(key):
                watchers.extend(others)
        return watchers

    def sets_watching(self, key: bytes) -> list[dict[Watcher, None]]:
        """The watchers of a key, as the group's own sets: one for each watched key or range."""
        sets = list(self._ranges.stab(key)) if len(self._ranges) else []
        together = self._by_key.get(key)
        return sets if together is None else [together, *sets]

    def watching_any(self, keys: SortedKeys) -> list[Watcher]:
        watchers: list[Watcher] = []
        for key, together in self._by_key.items():
            if keys.between(key, key + b"\0", 1):
                watchers.extend(together)
        for _, _, together in self._ranges.items():
            first = next(iter(together))
            if keys.between(first.key, first.end, 1):
                watchers.extend(together)
        return watchers

    def all(self) -> list[Watcher]:
        watchers: list[Watcher] = []
        for together in self._by_key.values():
            watchers.extend(together)
        for _, _, together in self._ranges.items():
            watchers.extend(together)
        return watchers
