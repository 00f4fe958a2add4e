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
"""It is up to date, and gets each write at once."""
UNSYNCED: Final = 1
"""It is behind, and catches up from the store."""
VICTIM: Final = 2
"""Its client had no space for a batch of events, which its stream holds for a retry."""
GONE: Final = 3
"""It is canceled."""
WAITING: Final = 4
"""Its next revision has so many events that they are encoded over several event-loop iterations."""


class Watcher:
    """A watch. It has received all events before `min_revision`, and none from that revision on.

    It watches the keys from `key` to before `end`. `start_revision` is the revision at which the watch began.
    `no_put` and `no_delete` filter out those events. With `wants_previous`, events include the key's previous value.
    """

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
        # Whether it has missed so much that `catch_up` must scan the database, instead of using the key index.
        self.needs_scan = False

    @property
    def options(self) -> int:
        """The three options as bits of one number. Watchers with equal numbers get the same events from a change."""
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
            same_range = self._by_key.get(watcher.key)
            if same_range is None:
                same_range = self._by_key[watcher.key] = {}
        else:
            same_range = self._ranges.get(watcher.key, watcher.end)
            if same_range is None:
                same_range = {}
                self._ranges.insert(watcher.key, watcher.end, same_range)
        same_range[watcher] = None
        self.size += 1

    def remove(self, watcher: Watcher) -> None:
        if watcher.end == b"":
            same_range = self._by_key[watcher.key]
            del same_range[watcher]
            if not same_range:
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
        same_range = self._by_key.get(key)
        watchers = [] if same_range is None else list(same_range)
        if len(self._ranges):
            for others in self._ranges.stab(key):
                watchers.extend(others)
        return watchers

    def sets_watching(self, key: bytes) -> list[dict[Watcher, None]]:
        """The watchers of a key, as the group's own sets: one for each watched key or range."""
        sets = list(self._ranges.stab(key)) if len(self._ranges) else []
        same_range = self._by_key.get(key)
        return sets if same_range is None else [same_range, *sets]

    def watching_any(self, keys: SortedKeys) -> list[Watcher]:
        """The watchers that watch at least one of these keys."""
        watchers: list[Watcher] = []
        for key, same_range in self._by_key.items():
            if keys.between(key, key + b"\0", 1):  # whether `keys` has this key; 1 limits the result
                watchers.extend(same_range)
        for _, _, same_range in self._ranges.items():
            # All watchers of a set have the same range. Unlike the tree, a watcher has it in the form for `between`.
            first = next(iter(same_range))
            if keys.between(first.key, first.end, 1):
                watchers.extend(same_range)
        return watchers

    def all(self) -> list[Watcher]:
        watchers: list[Watcher] = []
        for same_range in self._by_key.values():
            watchers.extend(same_range)
        for _, _, same_range in self._ranges.items():
            watchers.extend(same_range)
        return watchers
