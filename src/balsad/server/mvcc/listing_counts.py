"""Counts for listings in pages: the number of keys from a page to the end of its range, at an old revision.

Each page reports that number, and counting it for each page would take quadratic time. It never changes while the
revision is retained, so a page leaves a mark: its last key, and the count from there on. A later page counts only the
keys between its first key and the nearest mark, which are usually none.

    keys at revision 7:  a b c d e f g
    page a b c           no mark: counts all 7             leaves the mark (c, 5)
    page d e f           5 at c, less the 1 in [c, d): 4   moves it to (f, 2)

A page at the newest revision gets its count from the index, and leaves a mark too. Marks only save time: without one,
the rest of the range is counted.

Source: our own; etcd walks all keys of the range for every page.

A *listing* is a pair of a revision and a range end. range_job.py calls `mark_newest` for a page at the newest revision.
For a page at an older one it calls `rest`, steps the result until it is complete, and calls `mark_old`.
"""

from __future__ import annotations

from typing import Final

from balsad.server.mvcc.key_index import KeyIndex

LISTINGS_MAX: Final = 256
"""Pairs of a revision and a range end in each of the two tables."""
MARKS_MAX: Final = 32
"""Marks of one pair: one for each client that lists it. Their keys are the index's own objects."""
REST_KEYS_MIN: Final = 64
"""Fewer keys are counted again instead of displacing a mark."""
NEAR_KEYS: Final = 16
"""A mark this close to a page is taken to be from the previous page, and is moved."""
_END_BYTES_MAX: Final = 4096
"""A listing with a longer range end gets no marks, which bounds the memory of the tables."""

_Table = dict[tuple[int, bytes], dict[bytes, int]]
"""The marks by listing, the least recently marked first. Each mark maps a key to the count from that key on."""


class RestCount:
    """The count from a key to the end of a range: the count at a mark, corrected by the keys in between."""

    __slots__ = ("_index", "_revision", "_sign", "_start", "_stop", "count", "gap_keys", "mark")

    def __init__(self, index: KeyIndex, revision: int, key: bytes, end: bytes, mark: bytes, count: int) -> None:
        """There are `count` keys from `mark` on. The mark b"" is the end of the range."""
        self.count = count
        self.mark = mark
        self._index = index
        self._revision = revision
        # The keys in [_start, _stop) are between `key` and the mark. They are subtracted from the count of an earlier
        # mark, and added to that of a later one.
        if mark and mark < key:
            self._start, self._stop, self._sign = mark, key, -1
        else:
            self._start, self._stop, self._sign = key, mark or end, 1
        # An upper limit of the number of keys to scan.
        self.gap_keys = 0 if mark == key else index.count_ever(self._start, self._stop)

    def step(self, keys_max: int) -> bool:
        """Count up to `keys_max` live keys, and as many deleted ones. Returns whether `count` is complete."""
        if not self.gap_keys:
            return True
        stop, is_last = self._index.slice_end(self._start, self._stop, keys_max)
        # The third result of `select` is the number of keys that exist at the revision, regardless of the limit 1.
        self.count += self._sign * self._index.select(self._start, stop, self._revision, 1)[2]
        self._start = stop
        return is_last


class ListingCounts:
    """The marks of recent listings. Each table drops the listing that was used longest ago."""

    __slots__ = ("_begun", "_continued")

    def __init__(self) -> None:
        # `_begun` has the listings with pages only at the newest revision. Most of those are never continued, so they
        # must not displace the listings in `_continued`, which have had a page at an old revision.
        self._begun: _Table = {}
        self._continued: _Table = {}

    def __len__(self) -> int:
        """The number of marks."""
        return sum(map(len, self._begun.values())) + sum(map(len, self._continued.values()))

    def forget_before(self, revision: int) -> None:
        """Drop the marks of all revisions below this one."""
        for table in (self._begun, self._continued):
            for listing in [listing for listing in table if listing[0] < revision]:
                del table[listing]

    def rest(self, index: KeyIndex, revision: int, key: bytes, end: bytes) -> RestCount:
        """Begin to count from `key`, a key of the range, at the nearest mark or at the range's end."""
        marks = self._continued.get((revision, end)) or self._begun.get((revision, end)) or {}
        # Find the closest mark on each side of `key`, and take the one with fewer keys to scan. Without a later mark,
        # the end of the range serves as one, with the count 0.
        before = after = b""
        for mark in marks:
            if mark <= key:
                before = max(before, mark)
            elif not after or mark < after:
                after = mark
        nearest = RestCount(index, revision, key, end, after, marks.get(after, 0))
        if before:
            other = RestCount(index, revision, key, end, before, marks[before])
            if other.gap_keys < nearest.gap_keys:
                return other
        return nearest

    def mark_newest(self, revision: int, end: bytes, page: list[bytes], count: int) -> None:
        """Record a page at the newest revision, with the count from its first key on."""
        if count - len(page) >= REST_KEYS_MIN:
            _mark(self._continued if (revision, end) in self._continued else self._begun, revision, end, page, count)

    def mark_old(self, revision: int, end: bytes, page: list[bytes], rest: RestCount) -> None:
        """Record a page at an old revision, with the finished count from its first key on."""
        # The listing has been continued, so its marks move to the other table.
        begun = self._begun.pop((revision, end), None)
        if begun is not None:
            self._continued[revision, end] = begun
        marks = self._continued.get((revision, end))
        # The mark that this page has started from is its predecessor's, and is replaced below.
        if marks is not None and rest.gap_keys <= NEAR_KEYS:
            marks.pop(rest.mark, None)
        if marks is not None or rest.count - len(page) >= REST_KEYS_MIN:
            _mark(self._continued, revision, end, page, rest.count)


def _mark(table: _Table, revision: int, end: bytes, page: list[bytes], count: int) -> None:
    """Set a mark at the page's last key. `count` is from the page's first key on. The oldest entries are evicted."""
    if len(end) > _END_BYTES_MAX:
        return
    marks = table.pop((revision, end), {})  # inserting it again makes it the newest
    table[revision, end] = marks
    marks[page[-1]] = count - len(page) + 1  # the keys after the page, and its last key
    if len(marks) > MARKS_MAX:
        del marks[next(iter(marks))]
    if len(table) > LISTINGS_MAX:
        del table[next(iter(table))]
