"""Sorted keys: an ordered set that is fast to add to.

    _lists  [[a, b, c], [d, f], [k, m, z]]      in order, some thousand keys each
    _maxes  [c, f, z]                           the last key of each list, for the search
    _fresh  [g, e]                              not sorted in yet

New keys wait in a short unsorted list, and are sorted in before the next ordered read. Adding each key to the sorted
lists would take most of the time of a put.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable
from itertools import chain
from typing import Final

OPEN_END: Final = b"\0"

# With a longer list, the put that sorts it in would take long; with a shorter one, little time is saved.
FRESH_MAX: Final = 512
_LIST_KEYS: Final = 2000
"""Keys in a new list. With twice as many it is split, with a quarter it is joined to its neighbour."""
_MANY_OF_A_LIST: Final = 40
"""To remove this many keys of a list, filtering all of it is faster than finding each."""


class SortedKeys:
    """The set. Ranges have the API's form: `end` b"\\0" means no end."""

    __slots__ = ("_count", "_fresh", "_lists", "_maxes")

    def __init__(self) -> None:
        self._fresh: list[bytes] = []
        self._lists: list[list[bytes]] = []  # none of them empty
        self._maxes: list[bytes] = []
        self._count = 0  # number of keys in the lists

    def __len__(self) -> int:
        return self._count + len(self._fresh)

    def reset(self, keys: Iterable[bytes]) -> None:
        """Replace the content by these keys."""
        self.take_chunks(_cut(sorted(keys)))

    def take_chunks(self, chunks: list[list[bytes]]) -> None:
        """Replace the content by the keys of these lists, which are sorted, not empty, and in order."""
        self._fresh = []
        self._lists = chunks
        self._maxes = [chunk[-1] for chunk in chunks]
        self._count = sum(map(len, chunks))

    def shed(self, count: int) -> int:
        """Free about `count` keys of a set that is no longer used; returns their number."""
        self._fresh = []
        lists = self._lists
        shed = 0
        while lists and shed < count:
            shed += len(lists.pop())
        self._count -= shed
        return shed

    def add(self, key: bytes) -> None:
        """Add a key that is not in the set."""
        fresh = self._fresh
        fresh.append(key)
        if len(fresh) >= FRESH_MAX:
            self._merge_fresh()

    def remove(self, key: bytes) -> None:
        """Remove a key that is in the set."""
        if self._fresh:
            self._merge_fresh()
        at = bisect_left(self._maxes, key)
        keys = self._lists[at]
        del keys[bisect_left(keys, key)]
        self._count -= 1
        self._after_removal(at)

    def _after_removal(self, at: int) -> None:
        """Update a list after a removal: drop it if empty, or join it if short."""
        lists, maxes = self._lists, self._maxes
        keys = lists[at]
        if not keys:
            del lists[at], maxes[at]
            return
        maxes[at] = keys[-1]
        # Many short lists are slower than a few long ones.
        if at and len(keys) < _LIST_KEYS // 4 and len(lists[at - 1]) < _LIST_KEYS:
            lists[at - 1] += keys
            maxes[at - 1] = keys[-1]
            del lists[at], maxes[at]

    def remove_all(self, keys: list[bytes]) -> None:
        """Remove keys that are in the set, given in order. Many keys of one list are removed together."""
        if self._fresh:
            self._merge_fresh()
        place = 0
        while place < len(keys):
            at = bisect_left(self._maxes, keys[place])
            end = bisect_right(keys, self._maxes[at], place)
            if end - place < _MANY_OF_A_LIST:
                # This may join lists.
                for key in keys[place:end]:
                    self.remove(key)
            else:
                gone = set(keys[place:end])
                self._lists[at] = [key for key in self._lists[at] if key not in gone]
                self._count -= end - place
                self._after_removal(at)
            place = end

    def remove_between(self, key: bytes, end: bytes) -> None:
        """Remove the keys of a range, whole lists at once."""
        if self._fresh:
            self._merge_fresh()
        lists = self._lists
        first = bisect_left(self._maxes, key)
        last = len(lists) if end == OPEN_END else bisect_left(self._maxes, end)
        if first == len(lists) or last < first:
            return
        before = lists[first][: bisect_left(lists[first], key)]
        after: list[bytes] = []
        if last < len(lists):
            after = lists[last][bisect_left(lists[last], end) :]
        touched = lists[first : last + 1]
        if first == last and len(before) + len(after) >= len(touched[0]):
            return  # the range has no keys
        self._replace_lists(first, last + 1, before + after)

    def add_all(self, keys: list[bytes]) -> None:
        """Add keys, given in order, none of which is in the set, whole lists at once."""
        if self._fresh:
            self._merge_fresh()
        if not keys:
            return
        lists, maxes = self._lists, self._maxes
        # The lists from `first` to before `stop` overlap the new keys, and are merged with them.
        first = bisect_left(maxes, keys[0])
        stop = bisect_left(maxes, keys[-1], first)
        if stop < len(lists) and lists[stop][0] < keys[-1]:
            stop += 1
        if first == stop and first and len(keys) < _LIST_KEYS // 2:
            # A few keys that overlap no list join the previous one, instead of forming a short list.
            first -= 1
        touched = lists[first:stop]
        # Sorting runs that are sorted already takes linear time.
        self._replace_lists(first, stop, sorted(chain(*touched, keys)) if touched else keys)

    def _replace_lists(self, first: int, stop: int, keys: list[bytes]) -> None:
        """Replace the lists from `first` to `stop` by these keys."""
        pieces = _cut(keys)
        self._count += len(keys) - sum(map(len, self._lists[first:stop]))
        self._lists[first:stop] = pieces
        self._maxes[first:stop] = [piece[-1] for piece in pieces]

    def count(self, key: bytes, end: bytes) -> int:
        """Return the number of keys from `key` to before `end`."""
        if self._fresh:
            self._merge_fresh()
        lists = self._lists
        first = bisect_left(self._maxes, key)
        last = len(lists) if end == OPEN_END else bisect_left(self._maxes, end)
        if first == len(lists) or last < first:
            return 0
        # Add up the lists inside the range or those outside it, whichever are fewer.
        if 2 * (last - first) <= len(lists):
            count = sum(map(len, lists[first:last]))
        else:
            count = self._count - sum(map(len, lists[:first])) - sum(map(len, lists[last:]))
        count -= bisect_left(lists[first], key)
        if last < len(lists):
            count += bisect_left(lists[last], end)
        return max(count, 0)

    def between(self, key: bytes, end: bytes, limit: int) -> list[bytes]:
        """The keys of the range in order, at most `limit` of them unless it is 0."""
        if self._fresh:
            self._merge_fresh()
        lists = self._lists
        at = bisect_left(self._maxes, key)
        last = len(lists) if end == OPEN_END else bisect_left(self._maxes, end)
        if at == len(lists) or last < at:
            return []
        start = bisect_left(lists[at], key)
        result: list[bytes] = []
        while at < last:
            result += lists[at][start : start + limit - len(result)] if limit else lists[at][start:]
            if limit and len(result) >= limit:
                return result
            start = 0
            at += 1
        if last < len(lists):
            stop = bisect_left(lists[last], end)
            result += lists[last][start : min(stop, start + limit - len(result)) if limit else stop]
        return result

    def _merge_fresh(self) -> None:
        """Sort the waiting keys into the lists. If they are at least a quarter as many, rebuild all lists instead."""
        fresh = self._fresh
        self._fresh = []
        fresh.sort()
        lists, maxes = self._lists, self._maxes
        if 4 * len(fresh) >= self._count:
            self.reset(chain(fresh, *lists))
            return
        self._count += len(fresh)
        at = 0
        for key in fresh:
            at = bisect_left(maxes, key, at)
            if at == len(lists):
                at -= 1
                lists[at].append(key)
                maxes[at] = key
            else:
                insort(lists[at], key)
            keys = lists[at]
            if len(keys) >= 2 * _LIST_KEYS:
                lists[at : at + 1] = [keys[:_LIST_KEYS], keys[_LIST_KEYS:]]
                maxes.insert(at, keys[_LIST_KEYS - 1])


def _cut(keys: list[bytes]) -> list[list[bytes]]:
    return [keys[at : at + _LIST_KEYS] for at in range(0, len(keys), _LIST_KEYS)]
