"""An unstable sort that leaves items with equal keys in the same order as Go's `sort.Sort`, from Go 1.19 on.

The algorithm is Orson Peters' pattern-defeating quicksort. Every threshold and every swap below determines the
resulting order, so none of them may be tuned.

Source: Go package sort.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Generic, TypeVar

ItemT = TypeVar("ItemT")

_STABLE_MAX: Final = 12
"""Parts up to this length are sorted by insertion, which is stable."""
_LONG_MIN: Final = 50
"""From this length on, the pivot is chosen among nine items, and a few misplaced items are moved one by one."""
_REPAIRS_MAX: Final = 5
_INVERSIONS_MAX: Final = 12
"""The number of pairs that `_choose_pivot` compares in a long part. If all descend, the part is reversed first."""
_WORD: Final = (1 << 64) - 1


def sort_like_go(items: list[ItemT], key: Callable[[ItemT], bytes]) -> None:
    """Sort `items` in place, ascending by `key`."""
    sorter = _Sorter([(key(item), item) for item in items])
    sorter.sort(0, len(items), len(items).bit_length())
    items[:] = [item for _, item in sorter.rows]


class _Sorter(Generic[ItemT]):
    """Methods work on the part of `rows` from `start` to before `stop`."""

    def __init__(self, rows: list[tuple[bytes, ItemT]]) -> None:
        self.rows = rows

    def _less(self, first: int, second: int) -> bool:
        return self.rows[first][0] < self.rows[second][0]

    def _swap(self, first: int, second: int) -> None:
        self.rows[first], self.rows[second] = self.rows[second], self.rows[first]

    def sort(self, start: int, stop: int, shuffles_left: int) -> None:
        """Sort a part by quicksort, recursing into the shorter side and looping on the longer one.

        After an unbalanced partition, a few rows are shuffled to break the pattern. When `shuffles_left` is used up,
        heapsort takes over. `looks_sorted` means that the last partition had to swap nothing.
        """
        rows = self.rows
        is_balanced = looks_sorted = True
        while (length := stop - start) > _STABLE_MAX:
            if not shuffles_left:
                self._heap_sort(start, stop)
                return
            if not is_balanced:
                self._shuffle_middle(start, length)
                shuffles_left -= 1
            pivot, inversions = self._choose_pivot(start, length)
            if inversions == _INVERSIONS_MAX:
                rows[start:stop] = reversed(rows[start:stop])
                pivot, inversions = start + stop - 1 - pivot, 0
            if is_balanced and looks_sorted and not inversions and self._repair(start, stop):
                return
            if start and not self._less(start - 1, pivot):
                # The pivot is the least key of this part: its equals need no further sorting.
                start, _ = self._partition(start, stop, pivot, equals_first=True)
                continue
            middle, looks_sorted = self._partition(start, stop, pivot, equals_first=False)
            middle -= 1
            self._swap(start, middle)
            is_balanced = min(middle - start, stop - middle) >= length // 8
            if middle - start < stop - middle:
                self.sort(start, middle, shuffles_left)
                start = middle + 1
            else:
                self.sort(middle + 1, stop, shuffles_left)
                stop = middle
        rows[start:stop] = sorted(rows[start:stop], key=lambda row: row[0])

    def _choose_pivot(self, start: int, length: int) -> tuple[int, int]:
        """The pivot's position, and how many of the compared pairs were in descending order."""
        samples = [start + length // 4 * quarter for quarter in (1, 2, 3)]
        inversions = 0
        if length >= _LONG_MIN:
            medians = [self._median([sample - 1, sample, sample + 1]) for sample in samples]
            samples = [position for position, _ in medians]
            inversions = sum(count for _, count in medians)
        pivot, count = self._median(samples)
        return pivot, inversions + count

    def _median(self, positions: list[int]) -> tuple[int, int]:
        """Return the position of the median of three rows, and how many compared pairs were in descending order."""
        inversions = 0
        for at in (0, 1, 0):
            if self._less(positions[at + 1], positions[at]):
                positions[at], positions[at + 1] = positions[at + 1], positions[at]
                inversions += 1
        return positions[1], inversions

    def _partition(self, start: int, stop: int, pivot: int, *, equals_first: bool) -> tuple[int, bool]:
        """Move the pivot to `start` and the lesser rows after it.

        Returns the position of the first other row, and whether the part was partitioned already.
        """
        self._swap(start, pivot)

        def comes_first(position: int) -> bool:
            return not self._less(start, position) if equals_first else self._less(position, start)

        low, high = start + 1, stop - 1
        was_partitioned = True
        while low <= high:
            if comes_first(low):
                low += 1
            elif not comes_first(high):
                high -= 1
            else:
                self._swap(low, high)
                low, high, was_partitioned = low + 1, high - 1, False
        return low, was_partitioned

    def _repair(self, start: int, stop: int) -> bool:
        """Move a few misplaced rows of a long part; returns whether the part is known to be sorted."""
        at = start + 1
        for _ in range(_REPAIRS_MAX):
            while at < stop and not self._less(at, at - 1):
                at += 1
            if at == stop:
                return True
            if stop - start < _LONG_MIN:
                return False
            self._swap(at, at - 1)
            for positions in (range(at - 1, start, -1), range(at + 1, stop)):
                for position in positions:
                    if not self._less(position, position - 1):
                        break
                    self._swap(position, position - 1)
        return False

    def _shuffle_middle(self, start: int, length: int) -> None:
        """Swap three rows with others, chosen by a xorshift generator that is seeded with the length."""
        state = length
        for offset in (-1, 0, 1):
            state ^= state << 13 & _WORD
            state ^= state >> 7
            state ^= state << 17 & _WORD
            other = state % (1 << length.bit_length()) % length
            self._swap(start + length // 4 * 2 + offset, start + other)

    def _heap_sort(self, start: int, stop: int) -> None:
        length = stop - start
        for root in range((length - 1) // 2, -1, -1):
            self._sink(start, root, length)
        for last in range(length - 1, 0, -1):
            self._swap(start, start + last)
            self._sink(start, 0, last)

    def _sink(self, start: int, root: int, length: int) -> None:
        """Move `root` down in the max-heap of `length` rows at `start`. `root` is relative to `start`."""
        while (child := 2 * root + 1) < length:
            if child + 1 < length and self._less(start + child, start + child + 1):
                child += 1
            if not self._less(start + root, start + child):
                return
            self._swap(start + root, start + child)
            root = child
