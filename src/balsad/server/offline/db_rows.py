"""Reads all rows of a db file's bucket `key` in groups, which the caller can pass to functions that loop in C."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from struct import Struct
from typing import Final, NamedTuple

from balsad.server.mvcc.revision import ROW_KEY_SIZE, UNDERSCORE
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View

_GROUP_BYTES: Final = 64 << 10
_read_main: Final = Struct(">QB").unpack_from
"""The main revision in a row's name, and the separator after it."""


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
    revisions: list[int] = []
    kvs: list[bytes] = []
    tombstones: list[int] = []
    group_bytes = 0
    for data, end, name_sizes, kv_sizes in view.batches(schema.KEY):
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
