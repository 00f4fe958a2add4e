"""Incremental sorting equals sorting at once, and each slice does bounded work."""

from __future__ import annotations

import random

import pytest

from balsad.base import merge_sort
from balsad.base.merge_sort import MergeSort
from balsad.server.mvcc.sorted_keys import SortedKeys


@pytest.mark.parametrize("count", [0, 1, 4095, 4096, 4097, 8192, 30_000])
@pytest.mark.parametrize("order", ["by chance", "in order", "backwards", "alike"])
def test_it_sorts(count: int, order: str) -> None:
    keys = [b"%07d" % number for number in range(count)]
    if order == "by chance":
        random.Random(count).shuffle(keys)
    elif order == "backwards":
        keys.reverse()
    elif order == "alike":
        keys = [key[:5] for key in keys]
    sort = MergeSort(keys)
    steps = 0
    while not sort.step(1000):
        steps += 1
    assert [key for chunk in sort.chunks for key in chunk] == sorted(keys)
    assert all(sort.chunks)
    if order != "alike":
        assert max(map(len, sort.chunks), default=0) <= merge_sort._CHUNK_KEYS
        # Each key is sorted once in its run and once in its chunk; runs are what one step takes at least.
        assert steps >= count // merge_sort._RUN + (count // 3000 if count > merge_sort._RUN else 0) - 1


def test_sorted_keys_take_what_was_sorted() -> None:
    keys = [b"%07d" % number for number in range(0, 40_000, 2)]
    random.Random(7).shuffle(keys)
    sort = MergeSort(keys)
    while not sort.step(500):
        pass
    actual, expected = SortedKeys(), SortedKeys()
    actual.take_chunks(sort.chunks)
    expected.reset(keys)
    for seed in range(200):
        number = random.Random(seed).randrange(40_000)
        key, end = b"%07d" % number, b"%07d" % (number + 700)
        for index in (actual, expected):
            if number % 2:
                index.add(key)
            elif index.between(key, key + b"\0", 1):
                index.remove(key)
        assert actual.count(key, end) == expected.count(key, end)
        assert actual.count(b"", key) == expected.count(b"", key)
        assert actual.between(key, end, 10) == expected.between(key, end, 10)
    assert actual.between(b"", b"\0", 0) == expected.between(b"", b"\0", 0)
    assert len(actual) == len(expected)
