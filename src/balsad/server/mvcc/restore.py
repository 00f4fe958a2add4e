"""Restore: builds the index of keys from the db file.

It checks that each KeyValue can be decoded, because rows are later sent to clients as they are. Large values are
skipped.

    rows --> index (live, history, dead), lease of each key --> keys in order --> keys attached to their leases

A start does it at once. For a leader's snapshot it works in slices and fills a new
index, while the store uses the old one.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from struct import error as StructError
from typing import Any, Final

from balsad.base.merge_sort import MergeSort
from balsad.base.wire import WireError, read_uvarint, uvarint
from balsad.server.mvcc.first_puts import PutTwiceError, take_first_puts
from balsad.server.mvcc.history import pack_change
from balsad.server.mvcc.key_index import KeyIndex
from balsad.server.mvcc.key_value import check_fields, create_and_version
from balsad.server.mvcc.protocols import LeaseAttacher, StoreBackend
from balsad.server.mvcc.revision import (
    FINISHED_COMPACT_KEY,
    KEY_BUCKET,
    META_BUCKET,
    ROW_KEY_SIZE,
    SCHEDULED_COMPACT_KEY,
    TOMBSTONE_KEY_SIZE,
    unpack_revision,
)
from balsad.server.mvcc.row_heads import rows_without_values
from balsad.server.storage.bolt.runs import LargeLeaves
from balsad.server.storage.bolt.tree import ItemBatch
from balsad.server.storage.errors import StorageError

KEY_TAG: Final = 0x0A
FREEZE_KEYS_MIN: Final = 100_000
"""With this many keys or more, the index is frozen: the garbage collector neither scans nor frees it."""


@contextmanager
def temporary_store() -> Iterator[None]:
    """Wrap the use of a store that the process outlives: the garbage collector frees it afterwards."""
    # Objects that the process froze itself remain frozen. Python 3.12 freezes a few hundred at startup.
    is_mine = gc.get_freeze_count() < 1000
    try:
        yield
    finally:
        if is_mine:
            gc.unfreeze()


def restore(backend: StoreBackend, leases: LeaseAttacher) -> RestoreJob:
    """Restore the content of a backend at once.

    Raises: StorageError when a row is broken.
    Source: etcd server/mvcc kvstore.go restore.
    """
    # Millions of tuples, none of them garbage: the collector would take a third of the time to check them repeatedly.
    job = RestoreJob(backend, leases, in_one_piece=True)
    collecting = gc.isenabled()
    gc.disable()
    try:
        try:
            _finish(job)
        except PutTwiceError:
            # The bulk path has met a second first put of a live key, and overwritten it. Start again, row by row.
            job = RestoreJob(backend, leases)
            _finish(job)
    finally:
        if len(job.index.live) >= FREEZE_KEYS_MIN:
            # Otherwise the next collection checks it all. After a full one, the dict of keys would be untracked, as it
            # holds only bytes and ints, but the next put would make it count as a new object.
            gc.freeze()
        if collecting:
            gc.enable()
    return job


def _finish(job: RestoreJob) -> None:
    while not job.step(sys.maxsize):
        pass


class RestoreJob:
    """Reads a backend, to which nothing is written meanwhile. A store then takes over the result.

    `leases` are those of the same backend, still without keys; all of them must be there at the first step.

    `step` passes through four phases. Each of the first three sets its field to None when it is done:

        _batches   rows that are still to index
        _live      the sort of the live keys
        _dead      the sort of the keys with a tombstone
        _hanging   keys that are still to attach, each with its lease

    `compact_revision` is that of the last finished compaction, and `scheduled` that of the last one begun; -1 for none.
    `newest` is the highest revision of a row.
    """

    def __init__(self, backend: StoreBackend, leases: LeaseAttacher, *, in_one_piece: bool = False) -> None:
        """`in_one_piece`: the first step takes as long as it needs, and may raise PutTwiceError.

        Raises: StorageError.
        """
        backend.create_bucket(KEY_BUCKET)
        backend.create_bucket(META_BUCKET)
        self.index = KeyIndex()
        self.compact_revision = _stored_revision(backend, FINISHED_COMPACT_KEY)
        self.scheduled = _stored_revision(backend, SCHEDULED_COMPACT_KEY)
        self.newest = 1
        self._backend = backend
        self._leases = leases
        self._lease_by_key: dict[bytes, int] = {}
        self._batches: Iterator[ItemBatch] | None = self._rows(in_one_piece)
        self._main: Any = -1  # the main revision of the last indexed row
        self._live: MergeSort[bytes] | None = None
        self._dead: MergeSort[bytes] | None = None
        self._hanging: Iterator[tuple[bytes, int]] | None = None

    @property
    def current_revision(self) -> int:
        # After a compaction at a tombstone the newest revisions may have no row.
        return max(self.newest, self.compact_revision, self.scheduled)

    def step(self, count: int) -> bool:
        """Process about `count` rows or keys; returns whether all is done. Raises: StorageError for a broken row."""
        if self._batches is not None:
            if self._index_rows(count):
                self._batches = None
                self._hanging = iter(self._lease_by_key.items())
                # If all keys fit into one step, sort them now instead of in slices.
                if count > len(self.index.live) + len(self.index.dead):
                    self.index.restored()
                else:
                    self._live = MergeSort(self.index.live)
                    self._dead = MergeSort(self.index.dead)
                return self._attach(count) if self._live is None else False
            return False
        live, dead = self._live, self._dead
        if live is not None:
            if live.step(count):
                self.index.live_sorted.take_chunks(live.chunks)
                self._live = None
            return False
        if dead is not None:
            if dead.step(count):
                self.index.dead_sorted.take_chunks(dead.chunks)
                self._dead = None
            return False
        return self._attach(count)

    def _attach(self, count: int) -> bool:
        """Attach up to `count` keys to their leases; returns whether all are done."""
        hanging = self._hanging
        assert hanging is not None
        leases = self._leases
        for key, lease in hanging:
            if leases.exists(lease):
                leases.attach(lease, key)
            count -= 1
            if count <= 0:
                return False
        return True

    def _index_rows(self, count: int) -> bool:
        """Index the next rows of the `key` bucket, `count` or some more; returns whether all are done."""
        batches = self._batches
        assert batches is not None
        index = self.index
        # `Any`, because metas are compared by identity below, and share the int object of their transaction. mypyc
        # would copy objects of a known type.
        live: dict[bytes, Any] = index.live
        history = index.history
        meta: Any
        previous: Any
        main: Any = self._main
        has_leases = len(self._leases) > 0
        lease_by_key = self._lease_by_key
        # The bytes after the key in the row of a first put.
        stored = uvarint(max(main, 0))
        first_put = b"\x10%b\x18%b\x20\x01" % (stored, stored)
        ended = True
        rows = b""
        at = row = end = 0
        try:
            for rows, at, key_sizes, value_sizes in batches:
                end = at
                for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
                    # The places of the row, its key and its KeyValue.
                    row = end
                    at = row + key_size
                    end = at + value_size
                    number, sub = unpack_revision(rows, row)
                    if number != main:
                        main = number  # the same int object for all rows of a transaction
                        stored = uvarint(main)
                        first_put = b"\x10%b\x18%b\x20\x01" % (stored, stored)
                    # Read the key from the KeyValue. A row without a value is the mark of a restore with
                    # --bump-revision.
                    if value_size:
                        begin = at + 2
                        size = rows[at + 1]
                        if size >= 128:
                            size, begin = read_uvarint(rows, at + 1)
                        stop = begin + size
                        if rows[at] != KEY_TAG or stop > end:
                            raise WireError("a stored KeyValue does not begin with its key")
                        key = rows[begin:stop]
                    else:
                        stop = at
                        key = b""
                    # A longer row key marks a tombstone: the key moves from `live` to `history`.
                    if key_size != ROW_KEY_SIZE:
                        if key_size != TOMBSTONE_KEY_SIZE:
                            raise WireError("not the name of a revision")
                        if stop != end:
                            check_fields(rows, stop, end)
                        previous = live.pop(key, None)
                        older = history.get(key)
                        if older is None:
                            older = bytearray()
                            history[key] = older
                        elif previous is None:
                            continue  # two tombstones in a row: the second changes nothing
                        tombstone = pack_change(main, sub, 0, 0)
                        older += tombstone if previous is None else pack_change(*previous) + tombstone
                        index.dead.add(key)
                        if has_leases:
                            lease_by_key.pop(key, None)
                        continue
                    is_first_put = rows.startswith(first_put, stop, end)
                    lease = check_fields(rows, stop + len(first_put) if is_first_put else stop, end)
                    if is_first_put:
                        meta = (main, sub, main, 1)
                        # For most rows one lookup is enough: it is the first of its key.
                        previous = live.setdefault(key, meta)
                    else:
                        meta = None
                        previous = live.get(key)
                        if previous is None:
                            # Its first put was compacted.
                            create, version = create_and_version(rows[at:end])
                            meta = (main, sub, create, version)
                            previous = meta
                            live[key] = meta
                    if previous is not meta:
                        # The key was live already: its previous revision goes into the history.
                        older = history.get(key)
                        if older is None:
                            history[key] = bytearray(pack_change(*previous))
                        else:
                            older += pack_change(*previous)
                        live[key] = (main, sub, previous[2], previous[3] + 1)
                    if has_leases:
                        if lease:
                            lease_by_key[key] = lease
                        else:
                            lease_by_key.pop(key, None)
                count -= len(key_sizes)
                if count <= 0:
                    ended = False
                    break
        except (IndexError, StructError, WireError) as error:
            name, kv = rows[row:at].hex(), rows[at:end][:32].hex()
            reason = f"bucket key, row {name}: expected a revision and its KeyValue, found {kv}"
            raise StorageError(self._backend.path, reason) from error
        self._main = main
        self.newest = max(main, self.newest)
        return ended

    def _rows(self, in_one_piece: bool) -> Iterator[ItemBatch]:
        """Yield the rows that `_index_rows` must read one by one.

        The file is read in runs of pages, which saves the search for free pages a second pass over it. A run that has
        only first puts is added to the index here, in bulk, and is not yielded. That shortcut is off when restoring
        in slices. Of large rows, the values are left out.
        Raises: PutTwiceError.
        """
        runs = self._backend.runs(KEY_BUCKET, ROW_KEY_SIZE if in_one_piece else 0)
        if runs is None:
            yield from self._backend.batches(KEY_BUCKET)
            return
        live: dict[bytes, Any] = self.index.live
        lease_by_key = self._lease_by_key
        for run in runs:
            newest = take_first_puts(live, lease_by_key, run.data, run.starts, run.value_sizes) if run.starts else 0
            if newest:
                self.newest = max(newest, self.newest)
            elif isinstance(run, LargeLeaves):
                yield rows_without_values(run)
            else:
                yield from run.batches()


def _stored_revision(backend: StoreBackend, name: bytes) -> int:
    """A main revision from the `meta` bucket, -1 if there is none."""
    stored = backend.get(META_BUCKET, name)
    if not stored:
        return -1
    if len(stored) != ROW_KEY_SIZE:
        where = f"bucket meta, {name.decode()}"
        raise StorageError(backend.path, f"{where}: expected a revision, found {stored[:32].hex()}")
    main: int = unpack_revision(stored)[0]
    return main
