"""Large values are read from the file only when they are needed, and not for the index."""

from __future__ import annotations

import random
from contextlib import closing
from pathlib import Path

import pytest

from balsad.base.wire import uvarint
from balsad.server.env.protocols import Mapping
from balsad.server.env.real import RealDisk
from balsad.server.mvcc.event import WatchBatch
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.revision import KEY_BUCKET
from balsad.server.mvcc.store import Store
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.check import check
from tests.kit.checkers.bolt_history import leaf_ids
from tests.robustness.property.test_mvcc_first_puts import PAGE, both_ways, index_of

ROWS = 24


class AllLeases(NoLeases):
    """Every lease exists."""

    def attach(self, lease: int, key: bytes) -> None:
        self.lease_by_key[key] = lease

    def detach(self, lease: int, key: bytes) -> None:
        del self.lease_by_key[key]

    def exists(self, lease: int) -> bool:
        return True

    def __len__(self) -> int:
        return 1


class CountingDisk(RealDisk):
    read_bytes = 0

    def pread(self, fd: int, count: int, offset: int) -> bytes:
        self.read_bytes += count
        return super().pread(fd, count, offset)

    def map(self, fd: int, length: int) -> Mapping:
        return CountingMapping(self, super().map(fd, length))


class CountingMapping:
    def __init__(self, disk: CountingDisk, mapping: Mapping) -> None:
        self._disk, self._mapping, self.close = disk, mapping, mapping.close

    def __getitem__(self, index: slice) -> bytes:
        data = self._mapping[index]
        self._disk.read_bytes += len(data)
        return data

    def __len__(self) -> int:
        return len(self._mapping)


def write(path: Path, value_bytes: int) -> Store:
    """Puts and deletes of short and long keys, with and without leases. Each value ends like a lease field."""
    chance = random.Random(3)
    with closing(Backend.open(RealDisk(), str(path), sync=False)) as backend:
        store = Store(backend, leases=AllLeases())
        store.restore()
        for number in range(ROWS):
            key = b"k" * chance.choice([1, 20, 127, 128, 240, 250, 256, 700])
            txn = store.write()
            if number % 7 == 6:
                txn.delete_range(key)
            else:
                txn.put(key, bytes(value_bytes) + b"\x30\x05", chance.choice([0, 0, 7, -1, 1 << 62]))
            txn.end()
    return store


@pytest.mark.parametrize("value_bytes", [3000, 10_000, 40_000, 1_100_000])
def test_restore_finds_keys_leases_and_free_pages_without_reading_values(tmp_path: Path, value_bytes: int) -> None:
    written = write(tmp_path / "db", value_bytes)
    disk = CountingDisk()

    with closing(Backend.open(disk, str(tmp_path / "db"), sync=False, free_pages_later=True)) as backend:
        store = Store(backend, leases=AllLeases())
        store.restore()
        backend.find_free_pages()

        assert disk.read_bytes < 16 * PAGE + 1000 * ROWS
        assert index_of(store) == index_of(written)
        assert store.leases.lease_by_key == written.leases.lease_by_key != {}
        assert check(backend.database.view, backend.database.freelist) == []


def test_a_get_reads_only_its_own_value(tmp_path: Path) -> None:
    write(tmp_path / "db", 10_000)
    disk = CountingDisk()

    with closing(Backend.open(disk, str(tmp_path / "db"), sync=False)) as backend:
        for row_key, kv in backend.scan(KEY_BUCKET, b"", None):
            disk.read_bytes = 0
            assert backend.get(KEY_BUCKET, row_key) == kv
            assert disk.read_bytes < PAGE + len(kv) + 200
            assert backend.get(KEY_BUCKET, row_key + b"x") is None


def test_the_previous_value_for_a_watcher_comes_from_the_cache(tmp_path: Path) -> None:
    disk = CountingDisk()
    previous: list[bytes | None] = []

    with closing(Backend.open(disk, str(tmp_path / "db"), sync=False)) as backend:
        store = Store(backend, leases=NoLeases())
        store.restore()
        store.put(b"a", b"\x0a\x01a", uvarint(9000) + bytes(9000), 0)
        backend.commit()
        first, disk.read_bytes = store.get(b"a"), 0

        def sink(watch_id: int, batch: WatchBatch) -> bool:
            previous.extend(store.get_at(key, batch.revision - 1) for key in (b"a", b"b"))
            return True

        store.watchers.open(sink).watch(b"a", b"", 0)
        store.put(b"a", b"\x0a\x01a", b"", 0)

        assert (previous, disk.read_bytes) == ([first, None], 0)


def test_damage_is_reported_as_when_whole_rows_are_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path, chance = tmp_path / "db", random.Random(0)
    write(path, 5000)
    with closing(Backend.open(RealDisk(), str(path), sync=False)) as backend:
        leaves = leaf_ids(backend.database.view, KEY_BUCKET)
    intact = path.read_bytes()
    errors = 0

    for position in range(100):  # the header, the table and the start of the first row
        damaged = bytearray(intact)
        damaged[chance.choice(leaves) * PAGE + position] ^= 1 << chance.randrange(8)
        path.write_bytes(damaged)
        partial, whole = both_ways(path, monkeypatch)
        if isinstance(whole, str):
            errors += 1
            assert partial.partition(", found")[0] == whole.partition(", found")[0], position
        else:
            assert partial == whole, position

    assert errors > 20
