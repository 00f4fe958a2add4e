"""Interleaved listings in pages, compared with copies of the key space, during writes, deletes and compactions."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Generator, Iterator

import pytest

from balsad.errors import CompactedError
from balsad.server.mvcc import listing_counts
from balsad.server.mvcc.key_value import key_of, value_of
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.range_job import RangeJob
from balsad.server.mvcc.store import NO_READ_LIMIT, ReadLimitError, Store
from tests.kit.checkers.mvcc_model import in_range, put
from tests.kit.fakes.memory_backend import MemoryBackend

# As a key, b"\0" is the first of all; as an end, it means no end.
KEYS = [b"\0", b"\0\0", *(b"%03d" % number for number in range(600))]
ENDS = [b"\0", b"\0", b"9", b"450"]


class World:
    """A store, and its content at each revision."""

    def __init__(self, seed: int) -> None:
        self.chances = random.Random(seed)
        self.backend = MemoryBackend()
        self.store = Store(self.backend, leases=NoLeases(), compaction_batch=10)
        self.store.restore()
        self.contents: dict[int, dict[bytes, bytes]] = {1: {}}
        self.events: Counter[str] = Counter()

    def write(self) -> Iterator[None]:
        """One revision: a put, or a txn that may stay open while others read."""
        store, chances = self.store, self.chances
        content = dict(self.contents[store.current_revision])
        value = b"%d" % store.current_revision
        first = chances.randrange(len(KEYS))
        if chances.random() < 0.4:
            content[KEYS[first]] = value
            put(store, KEYS[first], value)
        else:
            is_apart = chances.random() < 0.5
            txn = store.write_apart() if is_apart else store.write()
            if chances.random() < 0.3:
                end = chances.choice([b"\0", *KEYS[first + 1 : first + 100 : 10]])
                content = {key: kept for key, kept in content.items() if not in_range(key, KEYS[first], end)}
                txn.delete_range(KEYS[first], end)
            for _ in range(chances.randrange(3)):
                # The txn's own pages see a revision that is not final.
                assert txn.range(b"\0", b"\0", limit=3).count == len(content)
                if is_apart:
                    yield
                for key in chances.sample(KEYS, chances.choice((1, 10, 200))):
                    content[key] = value
                    txn.put(key, value)
            txn.end()
        self.contents[store.current_revision] = content

    def change(self) -> Iterator[None]:
        """Write without end, and sometimes compact or replace the backend."""
        store, chances = self.store, self.chances
        while True:
            yield from self.write()
            what = chances.random()
            if what < 0.05 and store.current_revision > max(store.compact_revision, 1):
                store.compact(chances.randint(max(store.compact_revision, 1) + 1, store.current_revision))
            elif what < 0.06:
                store.prepare_replacement()
                self.backend = self.backend.copy()
                store.replace_backend(self.backend)
            if store.compactions:
                store.compactions[0].step()
            yield

    def page(
        self, key: bytes, end: bytes, revision: int, limit: int, count_only: bool
    ) -> Generator[None, None, tuple[list[bytes], int]]:
        """Read as the server does: at once, and in slices if that gives up. Raises: CompactedError."""
        store = self.store
        if self.chances.random() < 0.7:
            store.read_bytes_left, store.scan_keys_left = 1 << 30, self.chances.choice((0, 50, 10_000))
            try:
                result = store.range(key, end, revision=revision, limit=limit, count_only=count_only)
                self.events["at once"] += 1
                return result.kvs, result.count
            except ReadLimitError:
                self.events["gave up"] += 1
            finally:
                store.read_bytes_left = NO_READ_LIMIT
        job = RangeJob(store, key, end, revision=revision, limit=limit, count_only=count_only)
        job.loads_values = loads_values = count_only or self.chances.random() < 0.5
        while not job.step(1):
            yield
        self.events["in slices"] += 1
        if loads_values:
            return job.kvs, job.count
        return list(map(store.look_up, job.keys, job.metas)), job.count

    def listing(self) -> Iterator[None]:
        store, chances = self.store, self.chances
        oldest = max(store.compact_revision, 1)
        # Many listings share a revision, and so their marks.
        shared = max(oldest, store.current_revision // 16 * 16)
        revision = chances.choice((store.current_revision, shared, chances.randint(oldest, store.current_revision)))
        key, end = chances.choice((b"\0", chances.choice(KEYS))), chances.choice(ENDS)
        rows = sorted(self.contents[revision].items())
        while True:
            limit, count_only = chances.choice((1, 2, 20, 90)), chances.random() < 0.1
            rest = [row for row in rows if in_range(row[0], key, end)]
            try:
                kvs, count = yield from self.page(key, end, revision, limit, count_only)
            except CompactedError:
                assert revision < store.compact_revision
                return
            assert count == len(rest)
            assert [(key_of(kv), value_of(kv)) for kv in kvs] == ([] if count_only else rest[:limit])
            if count <= limit:
                self.events["complete"] += 1
                return
            if chances.random() < 0.1:  # a page from another member, or a client that goes back
                key = chances.choice(KEYS)
            else:  # the API reads one key more than it returns
                key = rest[max(0, limit - chances.choice((1, 2)))][0] + b"\0"
            yield


@pytest.mark.parametrize("seed", range(12))
def test_interleaved_listings_have_exact_pages_and_counts(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 2:
        # Uncompiled, these runs also count in many slices, and displace marks all the time.
        monkeypatch.setattr("balsad.server.mvcc.range_job._AT_ONCE_MIN", 5)
        monkeypatch.setattr("balsad.server.mvcc.range_job._COUNTED_AT_ONCE_MIN", 40)
        for name, value in {"LISTINGS_MAX": 3, "MARKS_MAX": 2, "REST_KEYS_MIN": 1}.items():
            monkeypatch.setattr(listing_counts, name, value)
    world = World(seed)
    changes = world.change()
    listings = [world.listing() for _ in range(6)]
    for _ in range(1500):
        if world.chances.random() < 0.15:
            next(changes)
        at = world.chances.randrange(len(listings))
        if next(listings[at], "ended") == "ended":
            listings[at] = world.listing()
    assert min(world.events[event] for event in ("at once", "gave up", "in slices", "complete")) >= 5, world.events
