"""The key index: the revisions of every key, in memory.

Newest revisions of live keys are in `live`; everything older, and every
tombstone, is in `history`, oldest first and packed. Most keys have no history, so a
compaction and an old read touch only those that have.

Worked example: put 2, put 3, delete 4, put 5 of key k leaves

    live[k]    = (5, 0, 5, 1)                                  (mod, sub, create, version)
    history[k] = [(2, 0, 2, 1), (3, 0, 2, 2), (4, 0, 0, 0)]    version 0: the tombstone

    at revision 3: (3, 0, 2, 2)    at 4: nothing    compacted at 3: history[k][0] is removed
    compacted at 4: the tombstone stays, as etcd keeps one at the compact revision itself
    compacted at 5: no history left

Source: etcd server/mvcc key_index.go and index.go.
"""

from __future__ import annotations

from itertools import compress, islice, repeat, starmap
from operator import add
from typing import Any, Final

from balsad.server.mvcc.history import (
    change_at,
    change_count,
    changes_between,
    count_up_to,
    has_tombstone,
    pack_change,
    take_oldest,
    visible_change,
)
from balsad.server.mvcc.revision import KeyMeta
from balsad.server.mvcc.sorted_keys import SortedKeys

_NO_HISTORY: Final = bytearray()


class KeyIndex:
    """The index. Ranges have the API's form: `end` b"" means only the key, b"\\0" means no end."""

    __slots__ = ("dead", "dead_sorted", "history", "live", "live_sorted")

    def __init__(self) -> None:
        self.live: dict[bytes, KeyMeta] = {}
        self.history: dict[bytes, bytearray] = {}
        self.live_sorted = SortedKeys()
        # Keys with a tombstone in their history. They may exist again.
        self.dead: set[bytes] = set()
        self.dead_sorted = SortedKeys()

    def clear(self) -> None:
        """Free all keys of an index that is no longer used. The garbage collector would take much longer."""
        self.live.clear()
        self.history.clear()
        self.dead.clear()
        self.live_sorted, self.dead_sorted = SortedKeys(), SortedKeys()

    def shed(self, count: int) -> int:
        """Free about `count` keys of an index that is no longer used; returns their number, 0 at the end."""
        # Memory is freed where the last reference to a key, or to its revisions, is removed.
        shed = self.live_sorted.shed(count) or self.dead_sorted.shed(count)
        while shed < count and self.dead:
            self.dead.pop()
            shed += 1
        while shed < count and self.history:
            self.history.popitem()
            shed += 1
        while shed < count and self.live:
            self.live.popitem()
            shed += 1
        return shed

    def put(self, key: bytes, main: int, sub: int) -> KeyMeta:
        """Record a put; returns the key's new meta."""
        live = self.live
        previous = live.get(key)
        if previous is None:
            self.live_sorted.add(key)
            meta = (main, sub, main, 1)
        else:
            self.supersede(key, previous)
            meta = (main, sub, previous[2], previous[3] + 1)
        live[key] = meta
        return meta

    def supersede(self, key: bytes, previous: KeyMeta) -> None:
        """Append a change to the key's history: its former newest revision, or a tombstone."""
        history = self.history.get(key)
        if history is None:
            self.history[key] = bytearray(pack_change(*previous))
        else:
            history += pack_change(*previous)

    def tombstone(self, key: bytes, main: int, sub: int) -> None:
        """Record the delete of a live key."""
        previous = self.live.pop(key)
        self.live_sorted.remove(key)
        self.supersede(key, previous)
        self.supersede(key, (main, sub, 0, 0))
        if key not in self.dead:
            self.dead.add(key)
            self.dead_sorted.add(key)

    def tombstone_all(self, keys: list[bytes], main: int, sub: int) -> None:
        """Record the delete of many live keys, which are in order, with consecutive sub revisions from `sub` on."""
        self.live_sorted.remove_all(keys)
        self._tombstone_all(keys, main, sub)

    def tombstone_between(self, key: bytes, end: bytes, keys: list[bytes], main: int, sub: int) -> None:
        """Like `tombstone_all`, for all keys of a range, which are `keys`."""
        self.live_sorted.remove_between(key, end)
        self._tombstone_all(keys, main, sub)

    def _tombstone_all(self, keys: list[bytes], main: int, sub: int) -> None:
        """Move keys from `live` to `history`, each followed by its tombstone. The caller updates `live_sorted`."""
        live = self.live
        history = self.history
        dead = self.dead
        # Loops in C: most of the time of a large delete is spent here.
        previous = starmap(pack_change, map(live.pop, keys))
        tombstones = map(pack_change, repeat(main), range(sub, sub + len(keys)), repeat(0), repeat(0))
        changes = map(add, previous, tombstones)
        if history.keys().isdisjoint(keys):
            history.update(zip(keys, map(bytearray, changes), strict=False))
        else:
            for key, both in zip(keys, changes, strict=True):
                older = history.get(key)
                if older is None:
                    history[key] = bytearray(both)
                else:
                    older.extend(both)
        if not dead.isdisjoint(keys):
            keys = [key for key in keys if key not in dead]
        dead.update(keys)
        self.dead_sorted.add_all(keys)

    def restored(self) -> None:
        """Sort the keys after `live` and `history` were filled from the file."""
        self.live_sorted.reset(self.live)
        # A set has a random order. That of `history` is often partly sorted, which pays if many of its keys are dead.
        are_many = 4 * len(self.dead) > len(self.history)
        self.dead_sorted.reset(filter(self.dead.__contains__, self.history) if are_many else self.dead)

    def at(self, key: bytes, revision: int) -> KeyMeta | None:
        """The change of the key that a reader at `revision` sees."""
        meta = self.live.get(key)
        if meta is not None and meta[0] <= revision:
            return meta
        return visible_change(self.history.get(key, _NO_HISTORY), revision)

    def count(self, key: bytes, end: bytes) -> int:
        """The number of live keys in a range."""
        if end == b"":
            return 1 if key in self.live else 0
        return self.live_sorted.count(key, end)

    def count_ever(self, key: bytes, end: bytes) -> int:
        """An upper limit of the number of keys to scan for a range with an end, at an old revision."""
        return self.live_sorted.count(key, end) + self.dead_sorted.count(key, end)

    def slice_end(self, start: bytes, end: bytes, count: int) -> tuple[bytes, bool]:
        """The end of a slice with up to `count` live keys and as many deleted ones, and whether it is the last.

        `end` is never b"".
        """
        is_last = True
        for keys in (self.live_sorted, self.dead_sorted):
            next_keys = keys.between(start, end, count)
            if len(next_keys) == count:
                end = next_keys[-1] + b"\0"
                is_last = False
        return end, is_last

    def keys(self, key: bytes, end: bytes, limit: int) -> list[bytes]:
        """The live keys of a range, in order."""
        if end == b"":
            return [key] if key in self.live else []
        return self.live_sorted.between(key, end, limit)

    def select(self, key: bytes, end: bytes, revision: int, limit: int) -> tuple[list[bytes], list[KeyMeta], int]:
        """Keys and metas at an older revision, and their number without the limit."""
        keys = self._ever(key, end)
        # Not typed as KeyMeta, because compiled code would copy each tuple.
        metas: list[Any] = list(map(self.live.get, keys))
        histories = self.history
        for place, meta in enumerate(metas):
            # This is `at`, without a call for the keys that have not changed since.
            if meta is None or meta[0] > revision:
                metas[place] = visible_change(histories.get(keys[place], _NO_HISTORY), revision)
        if not all(metas):
            keys = list(compress(keys, metas))
            metas = list(filter(None, metas))
        count = len(keys)
        if limit:
            del keys[limit:], metas[limit:]
        return keys, metas, count

    def _ever(self, key: bytes, end: bytes) -> list[bytes]:
        """All keys of a range that are live or have a tombstone, in order."""
        if end == b"":
            return [key]
        live = self.live_sorted.between(key, end, 0)
        dead = self.dead_sorted.between(key, end, 0)
        if not dead:
            return live
        alive = self.live
        live += [gone for gone in dead if gone not in alive]
        live.sort()
        return live

    def changes(self, key: bytes, since: int, limit: int) -> list[KeyMeta]:
        """Puts and tombstones of a key at or after a revision, oldest first.

        About `limit` of them: a main revision is never split.
        """
        history = self.history.get(key, _NO_HISTORY)
        start = count_up_to(history, since - 1)
        stop = start + limit
        if start < stop < change_count(history):
            stop = count_up_to(history, change_at(history, stop - 1)[0])
        revisions = changes_between(history, start, stop)
        meta = self.live.get(key)
        if meta is not None and meta[0] >= since and stop >= change_count(history):
            if len(revisions) < limit or revisions[-1][0] == meta[0]:
                revisions.append(meta)
        return revisions

    def range_changes(self, key: bytes, end: bytes, since: int, limit: int) -> list[KeyMeta] | None:
        """Puts and tombstones in a range at or after a revision, oldest first; None if there are more than `limit`."""
        changes: list[KeyMeta] = []
        live = self.live
        for candidate in self._ever(key, end):
            meta = live.get(candidate)
            if meta is None or meta[0] >= since:
                changes += self.changes(candidate, since, limit + 1)
                if len(changes) > limit:
                    return None
        changes.sort()
        return changes

    def any_undeleted_at(self, revision: int) -> bool:
        """Whether there was any key at `revision`, other than those that it has deleted and created again."""
        for key, meta in self.live.items():
            if meta[0] <= revision and not self.is_deleted_in(key, revision):
                return True
        return any(self.at(key, revision) is not None and not self.is_deleted_in(key, revision) for key in self.history)

    def is_deleted_in(self, key: bytes, revision: int) -> bool:
        """Whether the key has a tombstone in exactly this revision, even if a put follows it."""
        history = self.history.get(key)
        if history is None:
            return False
        changes = changes_between(history, count_up_to(history, revision - 1), count_up_to(history, revision))
        return any(not change[3] for change in changes)

    def any_tombstone_at(self, revision: int) -> bool:
        """Whether a key was deleted in exactly this revision."""
        return any(self.is_deleted_in(key, revision) for key in self.history)

    def compact_oldest(self, revision: int, keys_max: int, work_max: int) -> tuple[int, bytearray, bytearray]:
        """Compact the first keys with history. A key that keeps some history becomes the last.

        Stops after `keys_max` keys, or when the keys and their removed changes together number `work_max`.
        Returns the number of keys, the removed changes of all but the last, and those of the last, which may be many.
        """
        histories = self.history
        earlier = bytearray()
        last = bytearray()
        # The keys whose last tombstone is dropped, and which therefore leave `dead`.
        cleared: list[bytes] = []
        key_count = 0
        for key in list(islice(histories, min(keys_max, work_max))):
            history = histories.pop(key)
            earlier += last
            obsolete = self._count_obsolete(key, history, revision)
            if obsolete == change_count(history):
                last, history = history, _NO_HISTORY
            else:
                last = take_oldest(history, obsolete)
                histories[key] = history
            if obsolete and key in self.dead and not has_tombstone(history):
                cleared.append(key)
            key_count += 1
            work_max -= 1 + obsolete
            if work_max <= 0:
                break
        cleared.sort()
        self.dead.difference_update(cleared)
        self.dead_sorted.remove_all(cleared)
        return key_count, earlier, last

    def _count_obsolete(self, key: bytes, history: bytearray, revision: int) -> int:
        """The number of a key's oldest changes that are not visible at `revision` or later.

        A tombstone at `revision` itself stays: a watcher may start there.
        """
        meta = self.live.get(key)
        if meta is not None and meta[0] <= revision:
            return change_count(history)
        count = count_up_to(history, revision)
        if count:
            mod, _, _, version = change_at(history, count - 1)
            if version or mod == revision:
                count -= 1
        return count
