"""Commit job: one commit of the backend, in slices.

APPLYING --step--> ENCODING --step--> BUILT --flush--> FLUSHED --finish--> FINISHED

APPLYING   Released pages join the freelist. Then each bucket's changed keys are sorted into chunks, and applied to
           the transaction in that order.
ENCODING   The transaction is sealed, and its branch pages are encoded.
BUILT      All pages are ready to be written.
FLUSHED    The pages and the meta page are synced. Reads still use the old tree and the changes in memory.
FINISHED   Reads use the new tree. `shed` frees the changes.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

from balsad.base.merge_sort import MergeSort
from balsad.server.storage import schema
from balsad.server.storage.bolt.tx import FILL_APPEND, FILL_DEFAULT, WriteTx
from balsad.server.storage.errors import StorageError
from balsad.server.storage.overlay import Changes

if TYPE_CHECKING:
    from balsad.server.storage.backend import Backend

# The _STEP constants limit the work of one step. An append is a change after all keys of its bucket.
_STEP_APPENDS: Final = 1024
_STEP_CHANGES: Final = 100
_SORTED_AT_ONCE: Final = 16_384
_STEP_BYTES: Final = 1 << 19
_STEP_BRANCHES: Final = 100
_STEP_SPANS: Final = 2000
FREED_AT_ONCE: Final = 50_000
"""After a commit with more changes the memory is freed in slices."""

_APPLYING: Final = 0
_ENCODING: Final = 1
_BUILT: Final = 2
_FLUSHED: Final = 3
_FINISHED: Final = 4


class CommitJob:
    """A commit in progress. Call `step` until it returns True, then `flush`, then `finish`; each may raise
    StorageError.

    `step` and `finish` must run in the backend's thread, `flush` may run in any thread. If the commit `is_large`, call
    `shed` afterwards.
    """

    __slots__ = (
        "_backend",
        "_bucket",
        "_buckets",
        "_changes",
        "_chunk",
        "_chunks",
        "_is_appending",
        "_lock",
        "_position",
        "_released_spans",
        "_sorting",
        "_state",
        "_to_free",
        "_tx",
    )

    def __init__(self, backend: Backend, tx: WriteTx, release: list[tuple[int, int]], names: list[bytes]) -> None:
        """`release` has the spans that `Freelist.begin` returned, and `names` the buckets that have changes."""
        self._backend = backend
        self._tx = tx
        self._state = _APPLYING
        self._lock = threading.Lock()  # `complete` may call `flush` while another thread is in it
        # The work that remains while APPLYING; the next item of each list is its last.
        self._released_spans = release
        self._buckets = names
        # The bucket that is being applied.
        self._bucket = b""
        self._changes: Changes = {}
        self._sorting: MergeSort[bytes] | None = None
        self._chunks: list[list[bytes]] = []  # its remaining keys; the next chunk is the last
        self._chunk: list[bytes] = []
        self._position = 0  # of the next key in the chunk
        self._is_appending = False  # the remaining keys are after all keys in the tree
        # Once FINISHED.
        self._to_free: list[Changes] = []

    def step(self) -> bool:
        """Build the next pages, for a few milliseconds at most; returns whether all are built."""
        if self._state >= _BUILT:
            return True
        try:
            self._step()
        except BaseException as error:
            # This cannot be undone, as the freelist has changed.
            database = self._backend.database
            if isinstance(error, StorageError):
                database.failure = error
            else:
                database.failure = StorageError(database.path, f"commit failed: {error}")
            raise
        return self._state >= _BUILT

    def _step(self) -> None:
        """Do one piece of the first kind of work that remains; the branches are in the order of the work."""
        if self._released_spans:
            freelist = self._backend.database.freelist
            for start, length in self._released_spans[-_STEP_SPANS:]:
                freelist.add(start, length)
            del self._released_spans[-_STEP_SPANS:]
        elif self._position < len(self._chunk):
            self._apply_some()
        elif self._sorting is not None:
            if self._sorting.step(_SORTED_AT_ONCE):
                self._chunks = self._sorting.chunks[::-1]
                self._sorting = None
                self._begin_chunk()
        elif self._buckets:
            self._bucket = self._buckets.pop()
            changes = self._changes = self._backend.in_flight[self._bucket].changes
            self._is_appending = False
            if len(changes) > _SORTED_AT_ONCE:
                self._sorting = MergeSort(changes)
            else:
                self._chunks = [sorted(changes)]
                self._begin_chunk()
        elif self._state == _APPLYING:
            self._changes = {}
            self._tx.seal()
            self._state = _ENCODING
        elif self._tx.encode(_STEP_BRANCHES):
            self._state = _BUILT

    def _begin_chunk(self) -> None:
        self._chunk = self._chunks.pop()
        self._position = 0

    def _apply_some(self) -> None:
        """Apply the next keys of the chunk to the transaction, and finish the bucket after its last chunk."""
        start = self._position
        chunk = self._chunk
        if not self._is_appending:
            # Deletes of old revisions come first, then puts, whose keys are after all others.
            self._is_appending = self._tx.is_append(self._bucket, chunk[start])
        if not self._is_appending:
            # The leaves for the next step arrive while the event loop does other work.
            first = start + _STEP_CHANGES if start else 0
            self._tx.view.prefetch(self._bucket, chunk[first : start + 2 * _STEP_CHANGES])
        keys = chunk[start : start + (_STEP_APPENDS if self._is_appending else _STEP_CHANGES)]
        values = _limit_to_step(list(map(self._changes.__getitem__, keys)))
        fill = FILL_APPEND if self._bucket == schema.KEY else FILL_DEFAULT
        self._tx.update(self._bucket, keys, values, 0, len(values), fill)
        self._position = start + len(values)
        if self._position == len(chunk):
            if self._chunks:
                self._begin_chunk()
            else:
                self._tx.settle(self._bucket)

    def flush(self) -> None:
        """Write the pages and the meta, each with a sync. Puts and reads are possible meanwhile.

        Raises: StorageError; then the backend refuses further commits.
        """
        with self._lock:
            if self._state < _FLUSHED:
                assert self._state == _BUILT, "flush before all is built"
                self._backend.database.write(self._tx)
                self._state = _FLUSHED

    @property
    def is_flushed(self) -> bool:
        return self._state >= _FLUSHED

    def finish(self) -> None:
        """Switch to the new state, unless `complete` has done so already."""
        if self._state == _FINISHED:
            return
        assert self._state == _FLUSHED, "finish before flush"
        self._state = _FINISHED
        self._to_free = self._backend.finished(self, self._tx)

    @property
    def is_large(self) -> bool:
        """After `finish`: whether freeing the memory takes long."""
        return sum(map(len, self._to_free)) > FREED_AT_ONCE

    def shed(self, count: int) -> int:
        """After `finish`: free about `count` changes or pages; returns their number, 0 at the end."""
        done = 0
        while self._to_free and done < count:
            changes = self._to_free[-1]
            if changes:
                changes.popitem()
                done += 1
            else:
                self._to_free.pop()
        pages = self._tx.leaves
        while pages and done < count:
            pages.popitem()
            done += 1
        return done

    def complete(self) -> None:
        """Do the rest at once; waits for a flush in another thread."""
        while not self.step():
            pass
        self.flush()
        self.finish()


def _limit_to_step(values: list[bytes | None]) -> list[bytes | None]:
    """The values for one step: up to the first that exceeds _STEP_BYTES."""
    if sum(map(len, filter(None, values))) > _STEP_BYTES:
        size = 0
        for at, value in enumerate(values):
            size += len(value or b"")
            if size > _STEP_BYTES:
                return values[: at + 1]
    return values
