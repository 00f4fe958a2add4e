"""Compaction: deletes old revisions, in bounded pieces.

    1. [hash]   optional: the hash that members compare, of everything up to the revision
    2. index    for every key with history, drop what is older than its newest revision <= the revision
    3. rows     delete the rows of the dropped revisions, in the order of the file

The index identifies the rows, so the work depends on what is removed, not on what is
kept. `scheduledCompactRev` is written at the start, `finishedCompactRev` at the end;
a restart in between resumes the compaction.

A *row* is one revision in the db file. Its name is (main, sub): the transaction's revision, and the change's number in
it. The index yields revisions by key, but rows are deleted by revision. To avoid one huge sort, step 2 files them into
*groups* of neighbouring revisions, and step 3 sorts one group at a time:

    index --_forget--> `_gone` --_group--> `_rows` --_delete--> `_sorted` --> deleted from the backend

Source: etcd server/mvcc kvstore_compaction.go.
"""

from __future__ import annotations

from array import array
from typing import TYPE_CHECKING, Final

from balsad.server.mvcc.history import changes_between, take_oldest
from balsad.server.mvcc.revision import FINISHED_COMPACT_KEY, KEY_BUCKET, META_BUCKET, revision_key

if TYPE_CHECKING:
    from balsad.server.mvcc.hash import HashJob, HashResult
    from balsad.server.mvcc.store import Store

# A group spans 2**_GROUP_BITS main revisions and 2**_GROUP_SUB_BITS sub revisions, as one transaction may have very
# many. The low _SUB_BITS bits of a group's number are for the sub part, so groups are ordered by their main part first.
_GROUP_BITS: Final = 5
_GROUP_SUB_BITS: Final = 10
_SUB_BITS: Final = 32
# A batch in the index handles this many times as many items as a batch of rows: each takes about a fifth as long.
_KEYS_PER_ROW: Final = 4


class CompactionJob:
    """One compaction. Jobs of a store run one after the other: `step` of a later one works on the first."""

    __slots__ = (
        "_gone",
        "_groups",
        "_hash",
        "_keys_left",
        "_rows",
        "_sorted",
        "_store",
        "began_tick",
        "deleted",
        "finished",
        "grouped",
        "revision",
    )

    def __init__(self, store: Store, revision: int, hash_job: HashJob | None) -> None:
        self._store = store
        self.revision = revision
        self.began_tick = store.watchers.retention.ticks
        self.finished = False
        # Number of revisions dropped from the index, and of rows deleted, so far.
        self.grouped = 0
        self.deleted = 0
        self._hash = hash_job
        # Number of keys with history that are still to do: the first ones in the index. Making a list of them, and
        # collecting garbage in it, would take long.
        self._keys_left = -1  # not counted yet
        self._gone = bytearray()  # dropped revisions of the last key, not in a group yet
        # For each row of a group its main revision, and twice its sub revision plus 1 for a tombstone. In arrays, which
        # the garbage collector skips, unlike lists of tuples.
        self._rows: dict[int, array[int]] = {}
        self._groups: list[int] = []  # the keys of `_rows` that are still to delete, the next one last
        self._sorted: list[tuple[int, int]] = []  # rows of the present group, the next one last

    @property
    def hash(self) -> HashResult | None:
        """The hash, when the job is finished; None if it was not requested."""
        return None if self._hash is None else self._hash.result

    @property
    def is_in_index(self) -> bool:
        """Whether the next batch works on the index, and so writes nothing."""
        return self._keys_left > 0 or bool(self._gone)

    def step(self) -> bool:
        """Do one batch; True once this compaction is finished."""
        if self.finished:
            return True
        first = self._store.compactions[0]  # the oldest unfinished job, which may be this one
        if any(job.read_at < first.revision for job in self._store.range_jobs):
            return False  # a sliced read still needs older revisions; it ends soon, because it waits for no client
        watchers = self._store.watchers
        # Lagging watchers, and large revisions that are being sent, may still need the old revisions. Help them to
        # advance instead of deleting.
        if not watchers.retention.try_release(first.revision, first.began_tick):
            watchers.sync_step()
            return False
        if watchers.reads_before(first.revision):
            watchers.large_step()
            return False
        first._batch()
        if first.finished:
            self._store.compactions.popleft()
        return self.finished

    def _batch(self) -> None:
        """Do one batch of the current phase: hash, index, rows, or the final record."""
        if self._keys_left < 0:
            self._begin()
        elif self._keys_left or self._gone:
            self._forget()
        elif self._groups or self._sorted:
            self._delete()
        else:
            self._finish()

    def _begin(self) -> None:
        """Advance the hash if one is wanted. Once that is done, count the keys, which starts the work on the index."""
        if self._hash is not None and not self._hash.step():
            return
        self._keys_left = len(self._store.index.history)

    def _forget(self) -> None:
        """Drop one batch of revisions from the index, and note their rows for `_delete`."""
        index = self._store.index
        left = self._store.compaction_batch * _KEYS_PER_ROW  # the work that this batch may still do
        if self._gone:
            left -= self._group(self._gone, left)
        if left > 0 and self._keys_left:
            # The dropped revisions come in two parts. `earlier` has those of all keys but the last, and fits this
            # batch. Those of the last key may be very many, so what does not fit stays in `_gone`.
            key_count, earlier, self._gone = index.compact_oldest(self.revision, self._keys_left, left)
            self._keys_left -= key_count
            left -= self._group(earlier, left)
            self._group(self._gone, left)
        if not self._keys_left and not self._gone:
            self._groups = sorted(self._rows, reverse=True)

    def _group(self, gone: bytearray, limit: int) -> int:
        """Move up to `limit` dropped revisions from `gone` into groups; returns their number."""
        rows = self._rows
        # One key may have had a million revisions.
        metas = changes_between(take_oldest(gone, limit), 0, limit)
        self.grouped += len(metas)
        for meta in metas:
            main, sub, _, version = meta
            number = main >> _GROUP_BITS << _SUB_BITS | sub >> _GROUP_SUB_BITS
            group = rows.get(number)
            if group is None:
                group = rows[number] = array("q")
            group.append(main)
            tombstone_bit = 0 if version else 1
            group.append(sub << 1 | tombstone_bit)
        return len(metas)

    def _delete(self) -> None:
        """Delete one batch of the grouped rows from the backend, in ascending order of their revisions."""
        backend = self._store.backend
        left = self._store.compaction_batch
        while left > 0 and (self._groups or self._sorted):
            if not self._sorted:
                group = self._rows.pop(self._groups.pop())
                self._sorted = sorted(zip(group[::2], group[1::2], strict=True), reverse=True)
            batch = self._sorted[-left:]
            del self._sorted[-left:]
            # `sub` still has the tombstone bit. The row of a tombstone has a "t" after its revision.
            for main, sub in reversed(batch):
                key = revision_key(main, sub >> 1)
                backend.delete(KEY_BUCKET, key + b"t" if sub & 1 else key)
            left -= len(batch)
            self.deleted += len(batch)

    def _finish(self) -> None:
        """Record in the db that the compaction is complete, and publish its hash."""
        self._store.backend.put(META_BUCKET, FINISHED_COMPACT_KEY, revision_key(self.revision, 0))
        self.finished = True
        if self._hash is not None:
            self._store.hashes.add(self._hash.result)
