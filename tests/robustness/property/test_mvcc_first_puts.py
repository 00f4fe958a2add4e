"""Rebuilding the index at open gives the same result row by row and in batches."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from balsad.server.env.real import RealDisk
from balsad.server.mvcc.first_puts import take_first_puts
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.restore import restore
from balsad.server.mvcc.revision import KEY_BUCKET, ROW_KEY_SIZE, revision_key
from balsad.server.mvcc.store import Store
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError
from tests.kit.checkers.bolt_history import leaf_ids

PAGE = 4096


def opened(path: Path) -> Store:
    backend = Backend.open(RealDisk(), str(path), sync=False, free_pages_later=True)
    return Store(backend, leases=NoLeases())


def index_of(store: Store) -> tuple[Any, ...]:
    index = store.index
    return (dict(index.live), dict(index.history), set(index.dead), store.current_revision, index.keys(b"\0", b"\0", 0))


def close(store: Store) -> None:
    backend = store.backend
    assert isinstance(backend, Backend)
    backend.abandon()


def both_ways(path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """What a store knows when it takes in many rows at a time, and when one by one; an error in its own words."""
    outcomes: list[Any] = []
    for runs in (Backend.runs, lambda *_: None):
        monkeypatch.setattr(Backend, "runs", runs)
        try:
            store = opened(path)
        except StorageError as error:
            outcomes.append(str(error))
            continue
        try:
            store.restore()
            outcomes.append(index_of(store))
        except StorageError as error:
            outcomes.append(str(error))
        finally:
            close(store)
            monkeypatch.undo()
    return outcomes


def write(path: Path, seed: int, rounds: int, change_rate: float) -> None:
    """Transactions of new keys of several sizes, among them some that change or delete old ones, and compactions."""
    rnd = random.Random(seed)
    store = opened(path)
    store.restore()
    sizes = rnd.choice([(12,), (1, 9, 40), (127, 128, 200)])
    values = rnd.choice([(256,), (0, 20, 600), (3, 9000)])
    known: list[bytes] = []
    number = 0
    for _ in range(rounds):
        txn = store.write()
        for _ in range(rnd.choice([1, 1, 40, 128])):
            if known and rnd.random() < change_rate:
                key = rnd.choice(known)
                if rnd.random() < 0.3:
                    txn.delete_range(key, b"")
                    continue
            else:
                key = b"%0*d" % (rnd.choice(sizes), number)
                number += 1
                known.append(key)
            txn.put(key, bytes(rnd.choice(values)), 0)
        txn.end()
        if change_rate and rnd.random() < 0.02:
            job = store.compact(store.current_revision)
            while not job.step():
                pass
    assert isinstance(store.backend, Backend)
    store.backend.commit()
    close(store)


@pytest.mark.parametrize("change_rate", [0.0, 0.002, 0.3])
@pytest.mark.parametrize("seed", range(5))
def test_batched_restore_builds_the_same_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, change_rate: float
) -> None:
    write(tmp_path / "db", seed, 200, change_rate)

    many, single = both_ways(tmp_path / "db", monkeypatch)

    assert many == single
    assert len(many[0]) > 50


class AttachedKeys(dict):
    """The lease of each key, as a restore reports it. The leases 1 to 3 exist."""

    def __len__(self) -> int:
        return 3

    def exists(self, lease: int) -> bool:
        return lease <= 3

    def attach(self, lease: int, key: bytes) -> None:
        self[key] = lease


def test_batched_restore_attaches_keys_to_their_last_leases(tmp_path: Path) -> None:
    rnd, expected, attached = random.Random(1), {}, AttachedKeys()
    backend = Backend.open(RealDisk(), str(tmp_path / "db"), sync=False)
    backend.create_bucket(KEY_BUCKET)
    # First puts, and then second puts of some of these keys.
    for revision, number in enumerate([*range(3000), *range(0, 3000, 50)], 200):
        key, lease, is_first = b"key%d" % number, rnd.choice([0, 0, 1, 2, 3, 4]), revision == 200 + number
        row = KeyValue(key=key, value=bytes(rnd.choice([0, 9, 127, 128])), lease=lease, version=1 if is_first else 2)
        row.create_revision, row.mod_revision = 200 + number, revision
        backend.put(KEY_BUCKET, revision_key(revision, 0), row.SerializeToString())
        expected[key] = lease
    backend.close()
    store = opened(tmp_path / "db")

    restore(store.backend, attached)

    close(store)
    assert dict(attached.items()) == {key: lease for key, lease in expected.items() if 0 < lease <= 3}


def test_rows_of_new_keys_are_restored_in_batches(tmp_path: Path) -> None:
    write(tmp_path / "db", 0, 200, 0.0)
    store = opened(tmp_path / "db")
    runs = store.backend.runs(KEY_BUCKET, ROW_KEY_SIZE)
    assert runs is not None

    live: dict[bytes, Any] = {}
    taken = [take_first_puts(live, {}, run.data, run.starts, run.value_sizes) for run in runs]

    # But for those in which the revisions' varints grow.
    assert sum(map(bool, taken)) > len(taken) / 2
    store.restore()
    assert live.items() <= store.index.live.items()
    close(store)


@pytest.mark.parametrize("seed", range(4))
def test_a_mutated_table_is_read_or_refused_alike_by_both_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    rnd = random.Random(seed)
    write(tmp_path / "db", 0, 60, 0.0)
    store = opened(tmp_path / "db")
    assert isinstance(store.backend, Backend)
    leaves = leaf_ids(store.backend.database.view, KEY_BUCKET)
    close(store)
    whole = (tmp_path / "db").read_bytes()

    for _ in range(40):
        at = rnd.choice(leaves) * PAGE
        count = int.from_bytes(whole[at + 10 : at + 12], "little")
        at += rnd.randrange(16 + 16 * count)
        broken = bytes([whole[at] ^ 1 << rnd.randrange(8)])
        (tmp_path / "db").write_bytes(whole[:at] + broken + whole[at + 1 :])
        many, single = both_ways(tmp_path / "db", monkeypatch)
        assert many == single, (at, broken)


def test_a_key_that_is_put_for_the_first_time_twice_is_taken_as_it_comes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No etcd writes this; one row after the other has always been the way to read it."""
    backend = Backend.open(RealDisk(), str(tmp_path / "db"), sync=False)
    backend.create_bucket(KEY_BUCKET)
    for main in range(200, 500):
        key = b"key%04d" % (main % 290)
        kv = KeyValue(key=key, create_revision=main, mod_revision=main, version=1, value=b"v" * 100)
        backend.put(KEY_BUCKET, revision_key(main, 0), kv.SerializeToString())
    backend.commit()
    backend.close()

    many, single = both_ways(tmp_path / "db", monkeypatch)

    assert many == single
    assert len(many[1]) == 10


DAMAGE = {
    "zeros after the key": lambda kv: kv[:8].ljust(len(kv), b"\0"),
    "zeros after the version": lambda kv: kv[:16].ljust(len(kv), b"\0"),
    "shorter value": lambda kv: kv[:17] + bytes([kv[17] - 4]) + kv[18:],
    "longer value": lambda kv: kv[:17] + bytes([kv[17] + 4]) + kv[18:],
    "zeroed lease": lambda kv: kv + bytes(10),
    "truncated lease": lambda kv: kv + b"\x30\x80",
}


@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("size", [80, 9000])
def test_a_row_that_clients_cannot_decode_is_reported(tmp_path, monkeypatch, damage, version, size):
    backend = Backend.open(RealDisk(), str(tmp_path / "db"), sync=False)
    backend.create_bucket(KEY_BUCKET)
    for main in range(200, 300):
        kv = KeyValue(key=b"key%d" % main, create_revision=main, mod_revision=main, version=version, value=bytes(size))
        row = kv.SerializeToString()
        backend.put(KEY_BUCKET, revision_key(main, 0), DAMAGE[damage](row) if main == 250 else row)
    backend.commit()
    backend.close()

    many, single = both_ways(tmp_path / "db", monkeypatch)

    assert f"row {revision_key(250, 0).hex()}: expected" in many
    assert f"row {revision_key(250, 0).hex()}: expected" in single
