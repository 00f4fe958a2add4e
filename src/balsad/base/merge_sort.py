"""Merge sort in bounded steps: sorting a million keys at once would block the event loop for half a second.

f c | d a | e b     runs as they come
c f | a d | b e     each sorted by itself
a b c d | e f       cut at the same keys, and merge one key range at a time, in order
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final, Generic, TypeVar

Key = TypeVar("Key", str, bytes, tuple[Any, int])

_RUN: Final = 4096
"""Number of keys sorted in one piece."""
_CHUNK_KEYS: Final = 1024
"""Approximate number of keys in an output list."""
_SAMPLED: Final = 64
"""Distance of the sampled keys that decide where to cut."""


class MergeSort(Generic[Key]):
    """Sorts `keys`, which must not change meanwhile, into `chunks`: lists that follow each other, none empty."""

    def __init__(self, keys: Iterable[Key]) -> None:
        self._keys: Iterator[Key] = iter(keys)
        self._runs: list[list[Key]] = []
        self._places: list[int] = []  # for each run, how many of its keys are merged
        self._cuts: Iterator[Key] | None = None  # the upper ends of the key ranges; None until all runs are sorted
        self.chunks: list[list[Key]] = []

    def step(self, count: int) -> bool:
        """Sort about `count` more keys; returns True once all are in order."""
        while count > 0:
            if self._cuts is None:
                run = sorted(islice(self._keys, _RUN))
                count -= len(run)
                if run:
                    self._runs.append(run)
                else:
                    self._cut()
                    if self._cuts is None:
                        return True
                continue
            cut = next(self._cuts, None)
            count -= max(self._merge_up_to(cut), len(self._runs))
            if cut is None:
                self._runs = []
                return True
        return False

    def _cut(self) -> None:
        """Choose the key ranges from a sample of all runs. A single run is the result already."""
        runs = self._runs
        if len(runs) < 2:
            self._take(runs[0] if runs else [])
            self._runs = []
            return
        sample = sorted(key for run in runs for key in run[_SAMPLED // 2 :: _SAMPLED])
        every = _CHUNK_KEYS // _SAMPLED
        self._cuts = iter(sample[every::every])
        self._places = [0] * len(runs)

    def _merge_up_to(self, cut: Key | None) -> int:
        """Merge the keys below `cut`, or with None all that are left; returns their number."""
        places = self._places
        merged: list[Key] = []
        for number, run in enumerate(self._runs):
            place = places[number]
            end = len(run) if cut is None else bisect_left(run, cut, place)
            if end > place:
                merged += run[place:end]
                places[number] = end
        merged.sort()
        self._take(merged)
        return len(merged)

    def _take(self, merged: list[Key]) -> None:
        """Append sorted keys to `chunks`, in pieces of equal length."""
        pieces = -(-len(merged) // _CHUNK_KEYS)
        for piece in range(pieces):
            self.chunks.append(merged[len(merged) * piece // pieces : len(merged) * (piece + 1) // pieces])
