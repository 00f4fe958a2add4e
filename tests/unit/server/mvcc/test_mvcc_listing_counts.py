"""The work and the memory of listings in pages at old revisions."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import zip_longest

import pytest

from balsad.server.mvcc.key_value import key_of
from balsad.server.mvcc.listing_counts import LISTINGS_MAX, MARKS_MAX
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.range_job import RangeJob
from balsad.server.mvcc.store import ReadLimitError, Store
from tests.kit.checkers.mvcc_model import Delete, Op, Put, apply, put
from tests.kit.fakes.memory_backend import MemoryBackend

COUNT = 5000
ALL: list[Op] = [Put(b"k%04d" % number) for number in range(COUNT)]
CHANGES: dict[str, list[Op]] = {"rewrite": ALL, "delete": [Delete(b"k", b"l")], "unrelated": [Put(b"other")]}


@pytest.fixture
def store() -> Store:
    store = Store(MemoryBackend(), leases=NoLeases())
    store.restore()
    apply(store, ALL)
    return store


def limit_scans(store: Store, keys: int) -> None:
    """Let further reads raise ReadLimitError when they have scanned this many keys beyond their pages."""
    store.read_bytes_left, store.scan_keys_left = 1 << 40, keys


def pages(store: Store, revision: int, limit: int) -> Iterator[None]:
    """List all keys as the API does, which reads one key more than it returns."""
    key = b"k"
    for left in range(COUNT, 0, -limit):
        page = store.range(key, b"l", revision=revision, limit=limit + 1)
        assert page.count == left
        key = key_of(page.kvs[:limit][-1]) + b"\0"
        yield


@pytest.mark.parametrize("change", CHANGES)
def test_interleaved_listings_count_each_revision_about_once(store: Store, change: str) -> None:
    revisions = [put(store, b"other") for _ in range(2)]
    apply(store, CHANGES[change])
    limit_scans(store, 2 * 3 * COUNT)

    for _ in zip_longest(*(pages(store, revision, limit) for revision in revisions for limit in (50, 170))):
        pass

    assert store.scan_keys_left < 2 * 2 * COUNT + 1


def test_a_listing_from_the_newest_revision_counts_nothing(store: Store) -> None:
    listing = pages(store, store.current_revision, 100)
    next(listing)
    apply(store, ALL)
    limit_scans(store, 0)
    next(listing)
    for _ in range(2 * LISTINGS_MAX):  # first pages of other clients
        put(store, b"other")
        store.range(b"k", b"l", limit=1)

    assert len(list(listing)) == COUNT // 100 - 2


def test_a_page_at_once_gives_up_and_its_slices_leave_the_count(store: Store) -> None:
    revision = store.current_revision
    apply(store, CHANGES["delete"])
    limit_scans(store, COUNT - 1)
    with pytest.raises(ReadLimitError):
        store.range(b"k", b"l", revision=revision, limit=10)

    job = RangeJob(store, b"k", b"l", revision=revision, limit=10, count_only=False)
    steps = 1
    while not job.step(100):
        steps += 1

    assert (job.count, steps) == (COUNT, 4)
    assert RangeJob(store, b"k0010", b"l", revision=revision, limit=10, count_only=False).step(100)
    assert store.range(b"k0020", b"l", revision=revision, limit=10).count == COUNT - 20


def test_a_page_at_once_gives_up_among_keys_that_did_not_exist(store: Store) -> None:
    limit_scans(store, COUNT // 2)
    with pytest.raises(ReadLimitError):
        store.range(b"k", b"l", revision=1, limit=10)


def test_marks_are_bounded_and_end_with_their_revision(store: Store) -> None:
    revision = store.current_revision
    put(store, b"other")
    for number in range(0, COUNT, 50):
        store.range(b"k%04d" % number, b"l", revision=revision, limit=1)
    assert len(store.listings) == MARKS_MAX

    for number in range(2 * LISTINGS_MAX):
        store.range(b"k4900", b"l%d" % number, revision=revision, limit=1)
        store.range(b"k4900", b"l%d" % number, limit=1)
    assert len(store.listings) == 2 * LISTINGS_MAX

    store.compact(put(store, b"other"))
    assert len(store.listings) == 0


def test_a_mark_at_the_key_zero_is_not_taken_for_an_open_end(store: Store) -> None:
    revision = put(store, b"\0")
    put(store, b"other")

    assert [store.range(b"\0", b"l", revision=revision, count_only=True).count for _ in range(2)] == [COUNT + 1] * 2
