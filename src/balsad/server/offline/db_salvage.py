"""Reads a db file that may be damaged: its intact states, or else every row that can still be read.

A bbolt file has two states, those of the last two transactions. After a power cut the older one is often intact when
the newer one is not. If neither is, `copy_readable` walks the tree and skips the broken pages. A row of the bucket
`key` never changes, so rows below a broken page are also taken from pages that the tree no longer reaches.
"""

from __future__ import annotations

import mmap
import os
import struct
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Final

from google.protobuf.message import DecodeError

from balsad.server.env.protocols import Mapping
from balsad.server.offline.scan_disk import ScanDisk, ScratchDisk
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.check import check
from balsad.server.storage.bolt.meta import Meta, decode_meta
from balsad.server.storage.bolt.page import HEADER, LEAF, decode_leaf
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.errors import StorageError

_PAGE_SIZES: Final = tuple(1 << shift for shift in range(10, 17))
_META_BYTES: Final = 80
_BATCH_BYTES: Final = 16 << 20
_ROW_OVERHEAD_BYTES: Final = 200
_UNREADABLE: Final = (StorageError, struct.error, IndexError, ValueError)

Row = tuple[bytes, bytes]


@dataclass(frozen=True, slots=True)
class Hole:
    """Rows of a bucket that were on a broken page: `low` <= key < `high`, where None means no upper bound."""

    bucket: bytes
    low: bytes
    high: bytes | None

    def covers(self, key: bytes) -> bool:
        return self.low <= key and (self.high is None or key < self.high)


@dataclass(slots=True)
class PartialCopy:
    """The data that `copy_readable` could not copy."""

    holes: list[Hole] = field(default_factory=list)
    stray_rows: int = 0
    """Rows that were found outside the tree. They may include rows that a compaction had removed."""


class DamagedDb:
    """A db file, opened without any check."""

    def __init__(self, path: str, mapping: Mapping) -> None:
        self.path = path
        self._mapping = mapping
        decoded = (decode_meta(mapping[offset : offset + _META_BYTES]) for offset in (0, *_PAGE_SIZES))
        self.metas = sorted((meta for meta in decoded if isinstance(meta, Meta)), key=lambda meta: -meta.txid)[:2]
        """The valid meta pages, the newest first."""

    def view(self, meta: Meta) -> View | None:
        """The state of a meta page; None if not even its list of buckets can be read."""
        view = View(self.path, meta, self._mapping)
        try:
            view.load_buckets()
        except _UNREADABLE:
            return None
        return view

    def problem(self, meta: Meta) -> str:
        """The first error in the pages of a state; empty if it is intact."""
        if len(self._mapping) < meta.high_water * meta.page_size:
            return f"the file has {len(self._mapping)} of {meta.high_water * meta.page_size} bytes"
        view = self.view(meta)
        if view is None:
            return "the list of buckets is unreadable"
        problems = check(view)
        return problems[0] if problems else ""

    def newest_view(self) -> View | None:
        return next((view for meta in self.metas if (view := self.view(meta)) is not None), None)

    def copy_readable(self, view: View | None, target: str) -> PartialCopy:
        """Write a new db file with all readable rows of a state; without a state, with the rows of stray pages."""
        result = PartialCopy()
        with closing(Backend.open(ScratchDisk(), target, sync=False)) as backend:
            schema.create_all_buckets(backend)
            if view is None:
                result.holes += [Hole(bucket, b"", None) for bucket in schema.ALL_BUCKETS]
            else:
                for bucket in view.buckets:
                    backend.create_bucket(bucket)
                    _put_all(backend, bucket, readable_rows(view, bucket, result.holes))
            if holes := [hole for hole in result.holes if hole.bucket == schema.KEY]:
                result.stray_rows = _put_all(backend, schema.KEY, self._stray_rows(holes, backend))
        return result

    def _stray_rows(self, holes: list[Hole], backend: Backend) -> Iterator[Row]:
        """Rows of the bucket `key` within the holes, from any leaf page in the file."""
        size = self.metas[0].page_size if self.metas else mmap.PAGESIZE
        for page_id in range(2, len(self._mapping) // size):
            found_id, flags, _, overflow = HEADER.unpack(self._mapping[page_id * size : page_id * size + HEADER.size])
            if found_id != page_id or flags != LEAF:
                continue
            try:
                keys, values = decode_leaf(self._mapping[page_id * size : (page_id + overflow + 1) * size])
            except _UNREADABLE:
                continue
            for key, value in zip(keys, values, strict=True):
                is_missing = any(hole.covers(key) for hole in holes) and backend.get(schema.KEY, key) is None
                if is_missing and key_row(key, value) is not None:
                    yield key, value


@contextmanager
def open_damaged(path: str, disk: ScanDisk | None = None) -> Iterator[DamagedDb | None]:
    """None if the file is missing or empty. Raises: OSError."""
    if not os.path.isfile(path) or not os.path.getsize(path):
        yield None
        return
    with open(path, "rb") as file:
        yield DamagedDb(path, (disk or ScanDisk()).map(file.fileno(), os.fstat(file.fileno()).st_size))


def readable_rows(view: View, bucket: bytes, holes: list[Hole]) -> Iterator[Row]:
    """The readable rows of a bucket, in order. Skipped ranges are appended to `holes`."""
    if bucket not in view.buckets:
        return
    root = view.buckets[bucket]
    # Walk the tree depth first. Each page comes with its span of keys, which becomes a hole if the page is broken.
    stack: list[tuple[int, Hole]] = [(root.root, Hole(bucket, b"", None))]
    visited: set[int] = set()
    while stack:
        page_id, span = stack.pop()
        try:
            # A small bucket has no root page: its only leaf is stored inline. Byte 8 of a page has its type.
            page = view.page(page_id) if root.root else root.inline
            if page[8] == LEAF:
                rows = list(zip(*decode_leaf(page), strict=True))
                valid = [row for row in rows if row[0] and span.covers(row[0])]
                if bucket == schema.KEY:
                    valid = [row for row in valid if key_row(*row) is not None]
                if len(valid) < len(rows):
                    holes.append(span)
                yield from valid
                continue
            if page_id in visited:
                raise ValueError("a loop of branch pages")
            visited.add(page_id)
            branch = view.branch(page_id)
        except _UNREADABLE:
            holes.append(span)
            continue
        bounds = zip(branch.pages, branch.keys, [*branch.keys[1:], span.high], strict=True)
        stack += reversed([(child, Hole(bucket, low, high)) for child, low, high in bounds])


def key_row(key: bytes, value: bytes) -> KeyValue | None:
    """The content of a row of the bucket `key`; None if it is invalid."""
    try:
        revision, _, is_tombstone = schema.decode_revision(key)
        stored = KeyValue.FromString(value)
    except (ValueError, DecodeError):
        return None
    if not value:
        return stored  # the mark of a restore with --bump-revision
    fits_row_key = is_tombstone or stored.mod_revision == revision
    return stored if stored.key and fits_row_key else None


def _put_all(backend: Backend, bucket: bytes, rows: Iterator[Row]) -> int:
    """Write rows in transactions of bounded size; returns their number."""
    count = pending_bytes = 0
    for key, value in rows:
        backend.put(bucket, key, value)
        count += 1
        pending_bytes += len(key) + len(value) + _ROW_OVERHEAD_BYTES
        if pending_bytes > _BATCH_BYTES:
            backend.commit()
            pending_bytes = 0
    return count
