"""Reads all rows of a db file's bucket `key` in groups, which the caller can pass to functions that loop in C."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence, Set
from itertools import compress
from operator import not_
from struct import Struct
from typing import Final, NamedTuple

from balsad.server.mvcc.key_value import key_of
from balsad.server.mvcc.revision import ROW_KEY_SIZE, UNDERSCORE
from balsad.server.storage import schema
from balsad.server.storage.bolt.runs import LeafRun, leaf_runs
from balsad.server.storage.bolt.tree import ItemBatch, View

_GROUP_BYTES: Final = 64 << 10
_read_main: Final = Struct(">QB").unpack_from
"""The main revision in a row's name, and the separator after it."""
_KEY_AT: Final = ROW_KEY_SIZE + 2
"""The offset of a short key in the row of a put. Its tag and its size precede it, in one byte each."""
_LONG_KEY: Final = 128


class Rows(NamedTuple):
    """Consecutive rows, at least one."""

    revisions: Sequence[int]
    kvs: Sequence[bytes]
    """The encoded KeyValue of each row."""
    tombstones: Sequence[int]
    """The positions of the deletions."""


def read_rows(view: View) -> Iterator[Rows]:
    """The oldest first, without the empty rows with which a restore marks its revision.

    Raises: CorruptDatabaseError; ValueError if a row's name is no revision.
    """
    return _read_batches(view.batches(schema.KEY))


def _read_batches(batches: Iterable[ItemBatch]) -> Iterator[Rows]:
    revisions: list[int] = []
    kvs: list[bytes] = []
    tombstones: list[int] = []
    group_bytes = 0
    for data, end, name_sizes, kv_sizes in batches:
        for name_size, kv_size in zip(name_sizes, kv_sizes, strict=True):
            start, at = end, end + name_size
            end = at + kv_size
            if not kv_size:
                continue
            main, separator = _read_main(data, start) if name_size == ROW_KEY_SIZE else (0, 0)
            if separator != UNDERSCORE:
                main = schema.decode_revision(data[start:at])[0]  # which accepts nothing else but a tombstone
                tombstones.append(len(kvs))
            revisions.append(main)
            kvs.append(data[at:end])
        group_bytes += len(data)
        if kvs and group_bytes >= _GROUP_BYTES:
            yield Rows(revisions, kvs, tombstones)
            revisions, kvs, tombstones, group_bytes = [], [], [], 0
    if kvs:
        yield Rows(revisions, kvs, tombstones)


class PutSelection:
    """Reads the puts of some keys, and of all keys with a suffix. Other puts are counted, and deletions ignored."""

    def __init__(self, keys: Set[bytes], suffix: bytes) -> None:
        self._keys = keys
        self._suffix = suffix
        self.skipped_count = 0
        self.skipped_revisions = array("q")
        """Each main revision that has a skipped put, at least once."""

    def read(self, view: View) -> Iterator[Rows]:
        """Raises: see `read_rows`."""
        for run in leaf_runs(view, schema.KEY, ROW_KEY_SIZE, lambda size, at: view.mapping[at : at + size]):
            for rows in self._read_run(run):
                if rows.kvs:
                    yield rows

    def _read_run(self, run: LeafRun) -> Iterator[Rows]:
        data, starts = run.data, run.starts  # there are no `starts` in a run with a deletion
        key_sizes = [data[at + _KEY_AT - 1] for at in starts] if min(run.value_sizes, default=0) > 2 else []
        if key_sizes and max(key_sizes) < _LONG_KEY:  # then the keys are found without copying the values
            keys = [data[at + _KEY_AT : at + _KEY_AT + size] for at, size in zip(starts, key_sizes, strict=True)]
            revisions = [_read_main(data, at)[0] for at in starts]
            is_selected = self._select(keys, revisions)
            places = compress(zip(starts, run.value_sizes, strict=True), is_selected)
            kvs = [data[at + ROW_KEY_SIZE : at + ROW_KEY_SIZE + size] for at, size in places]
            yield Rows(list(compress(revisions, is_selected)), kvs, ())
            return
        for rows in _read_batches(run.batches()):
            puts = sorted(set(range(len(rows.kvs))).difference(rows.tombstones))
            revisions, kvs = [rows.revisions[at] for at in puts], [rows.kvs[at] for at in puts]
            is_selected = self._select(list(map(key_of, kvs)), revisions)
            yield Rows(list(compress(revisions, is_selected)), list(compress(kvs, is_selected)), ())

    def _select(self, keys: Sequence[bytes], revisions: Sequence[int]) -> list[bool]:
        """Return whether each put is selected, and count the others."""
        if self._suffix in b"".join(keys):
            is_selected = [key in self._keys or key.endswith(self._suffix) for key in keys]
        else:
            is_selected = list(map(self._keys.__contains__, keys))
        self.skipped_count += is_selected.count(False)
        self.skipped_revisions.extend(set(compress(revisions, map(not_, is_selected))))
        return is_selected
