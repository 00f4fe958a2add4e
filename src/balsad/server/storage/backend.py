"""Backend: a bbolt file with a batch of pending writes.

    put, delete --> pending --commit_job()--> in flight --step(), flush(), finish()--> the file's state
    get, scan   <-- pending, else             in flight, else                          the file's state

Reads see pending writes at once. They are durable after the next commit; until then the write-ahead log has them.
A commit has three parts, to not block the event loop: `step` builds a bounded piece of the new pages, `flush` writes
and syncs them, possibly in a thread, `finish` switches to the new state. Puts and reads are possible meanwhile.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from typing import Final

from balsad.server.env.protocols import Disk
from balsad.server.storage import schema
from balsad.server.storage.bolt.db import Database
from balsad.server.storage.bolt.digest import ContentHashJob
from balsad.server.storage.bolt.errors import BucketNotFoundError
from balsad.server.storage.bolt.page import KEY_SIZE_MAX
from balsad.server.storage.bolt.runs import LeafRun, leaf_runs
from balsad.server.storage.bolt.snapshot import BackendSnapshot
from balsad.server.storage.bolt.tree import ItemBatch, batch_of
from balsad.server.storage.bolt.tx import WriteTx
from balsad.server.storage.commit_job import CommitJob
from balsad.server.storage.errors import StorageError, os_error
from balsad.server.storage.overlay import Changes, Overlay

BATCH_LIMIT: Final = 10_000
_CHANGED_AT_ONCE: Final = 1000
"""The most items that `batches_between` returns for a range with uncommitted changes."""


class Backend:
    """The backend; see the module's text. It belongs to one thread."""

    __slots__ = (
        "_created",
        "_job",
        "_pending",
        "_size_in_use",
        "_takers",
        "batch_limit",
        "before_commit",
        "commit_count",
        "database",
        "disk",
        "in_flight",
        "on_commit",
        "on_replace",
        "path",
        "size",
        "sync",
    )

    def __init__(
        self, disk: Disk, path: str, database: Database, *, batch_limit: int = BATCH_LIMIT, sync: bool = True
    ) -> None:
        self.disk = disk
        self.sync = sync
        self.path = path
        self.database = database
        self.batch_limit = batch_limit
        self.before_commit: list[Callable[[], None]] = []
        """The hooks that run before a commit begins. They may add changes to it."""
        self.commit_count = 0
        # Callbacks for a defragmentation: changes committed meanwhile, and a replacement of the file.
        self.on_commit: Callable[[dict[bytes, Overlay]], None] | None = None
        self.on_replace: Callable[[], None] | None = None
        self.in_flight: dict[bytes, Overlay] = {}
        """The changes that the running commit writes, by bucket."""
        self._pending: dict[bytes, Overlay] = {name: Overlay({}) for name in database.view.buckets}
        """The changes for the next commit, by bucket. Every existing bucket has an entry."""
        self._created: list[bytes] = []
        """The buckets that the next commit creates in the file."""
        self._takers: dict[bytes, Callable[[Changes], None]] = {}
        """The callbacks of `lend_pending`, by bucket."""
        self._job: CommitJob | None = None
        self.size = 0
        """The size of the file's allocated pages: etcd's dbSize."""
        self._size_in_use = 0
        self._update_size()

    @staticmethod
    def open(
        disk: Disk,
        path: str,
        *,
        batch_limit: int = BATCH_LIMIT,
        sync: bool = True,
        free_pages_later: bool = False,
        appends: bool = False,
    ) -> Backend:
        """Open or create the database file; remove files of an unfinished defragmentation.

        Without `sync` a power cut may lose or corrupt it (etcd's --unsafe-no-fsync). `free_pages_later`, `appends`: see
        Database.
        Raises: DatabaseLockedError, CorruptDatabaseError, StorageError.
        """
        database = Database.open(disk, path, sync=sync, free_pages_later=free_pages_later, appends=appends)
        directory, name = os.path.split(path)
        try:
            for other in disk.listdir(directory or "."):
                if other.startswith(f"{name}.tmp."):
                    disk.unlink(os.path.join(directory, other))
        except OSError as error:
            database.close()
            raise os_error(path, "remove temporary files", error) from error
        return Backend(disk, path, database, batch_limit=batch_limit, sync=sync)

    # ---- writing

    def create_bucket(self, bucket: bytes) -> None:
        """Create a bucket, unless it exists."""
        if bucket not in self._pending:
            self._renew(bucket)
            self._created.append(bucket)

    def _renew(self, bucket: bytes) -> None:
        """Give the bucket a new, empty dict of pending changes; the old one is not changed."""
        overlay = self._pending[bucket] = Overlay({})
        callback = self._takers.get(bucket)
        if callback is not None:
            callback(overlay.changes)

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        """Set a key. Raises: BucketNotFoundError."""
        assert 0 < len(key) <= KEY_SIZE_MAX
        self.pending_of(bucket)[key] = value

    def delete(self, bucket: bytes, key: bytes) -> None:
        """Remove a key, which need not exist. Raises: BucketNotFoundError."""
        self.pending_of(bucket)[key] = None

    def delete_bucket(self, bucket: bytes) -> None:
        """Remove a bucket with all keys; it need not exist. Commits before and after."""
        if bucket in self._pending:
            self.commit()
            tx, release = self._begin()
            tx.delete_bucket(bucket)
            del self._pending[bucket]
            self._job = CommitJob(self, tx, release, [])
            self._job.complete()

    def pending_overlay(self, bucket: bytes) -> Overlay:
        """The pending changes of a bucket. Raises: BucketNotFoundError."""
        try:
            return self._pending[bucket]
        except KeyError:
            raise BucketNotFoundError(self.path, bucket) from None

    def pending_of(self, bucket: bytes) -> Changes:
        """The dict of a bucket's pending changes, for direct writes: key -> value, or None for a deletion.

        The next commit replaces it by a new dict. Entries may be set, but not removed.
        Raises: BucketNotFoundError.
        """
        return self.pending_overlay(bucket).changes

    def lend_pending(self, bucket: bytes, take: Callable[[Changes], None]) -> None:
        """Call `take` with the dict of `pending_of`, now and whenever it is replaced. A bucket has one `take`.

        Raises: BucketNotFoundError.
        """
        take(self.pending_of(bucket))
        self._takers[bucket] = take

    @property
    def pending_ops(self) -> int:
        """The number of pending changes; the owner commits when they reach `batch_limit`."""
        count = len(self._created)
        for overlay in self._pending.values():
            count += len(overlay.changes)
        return count

    # ---- reading

    def has_bucket(self, bucket: bytes) -> bool:
        return bucket in self._pending

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        """The value of a key, or None. Raises: BucketNotFoundError."""
        try:
            changes = self._pending[bucket].changes
        except KeyError:
            raise BucketNotFoundError(self.path, bucket) from None
        if key in changes:
            return changes[key]
        if self.in_flight:
            overlay = self.in_flight.get(bucket)
            if overlay is not None and key in overlay.changes:
                return overlay.changes[key]
        view = self.database.view
        return view.get(bucket, key) if bucket in view.buckets else None

    def scan(self, bucket: bytes, start: bytes, end: bytes | None, limit: int = 0) -> list[tuple[bytes, bytes]]:
        """The items with `start` <= key < `end` (None: no end), ascending; `limit` 0 means no limit.

        Raises: BucketNotFoundError.
        """
        pending = self.pending_overlay(bucket)
        view = self.database.view
        in_file = bucket in view.buckets
        overlay = self.in_flight.get(bucket)
        if in_file and overlay is None and not pending.changes:
            keys, values = view.scan(bucket, start, end, limit)
            return list(zip(keys, values, strict=True))
        items: list[tuple[bytes, bytes]] = []
        while True:
            # In pieces: each ends with the keys of the file that the limit needs, or after a number of changes. So a
            # reader of few old keys does not have to scan all pending changes.
            wanted = limit - len(items) if limit else 0
            changes_max = 2 * wanted + 64 if limit else sys.maxsize
            keys, values = view.scan(bucket, start, end, wanted) if in_file else ([], [])
            # The piece is complete only below `stop`. Each overlay may lower that, if it has too many changes.
            stop = keys[-1] + b"\0" if wanted and len(keys) == wanted else end
            changes: Changes = {}
            if overlay is not None:
                stop = overlay.collect(start, stop, changes_max, changes)
            stop = pending.collect(start, stop, changes_max, changes)
            merged: Changes = dict(zip(keys, values, strict=True))
            merged.update(changes)
            for key in sorted(merged):
                if stop is not None and key >= stop:
                    break
                value = merged[key]
                if value is not None:
                    items.append((key, value))
                    if len(items) == limit:
                        return items
            if stop is None or stop == end:
                return items
            start = stop

    def batches(self, bucket: bytes) -> Iterator[ItemBatch]:
        """All items of a bucket in order, in large pieces, mostly undecoded. There must be no write meanwhile.

        Raises: BucketNotFoundError, CorruptDatabaseError.
        """
        view = self.database.view
        if bucket in view.buckets and bucket not in self.in_flight and not self.pending_of(bucket):
            return view.batches(bucket)
        items = self.scan(bucket, b"", None)
        return iter((batch_of([key for key, _ in items], [value for _, value in items]),))

    def runs(self, bucket: bytes, key_size: int) -> Iterator[LeafRun] | None:
        """All items of a bucket as from `leaf_runs`; None if some are pending. There must be no write meanwhile.

        Raises: BucketNotFoundError, CorruptDatabaseError.
        """
        view = self.database.view
        if bucket in view.buckets and bucket not in self.in_flight and not self.pending_of(bucket):
            return leaf_runs(view, bucket, key_size, self.database.read)
        return None

    def batches_between(
        self, bucket: bytes, start: bytes, end: bytes, page_bytes: int
    ) -> tuple[list[ItemBatch], bytes | None]:
        """The next items with `start` <= key < `end`, and the start of the next piece: None at the end.

        Up to `page_bytes` of the file's leaves, or a limited number of pending changes.
        Raises: BucketNotFoundError, CorruptDatabaseError.
        """
        pending = self.pending_overlay(bucket)
        overlay = self.in_flight.get(bucket)
        view = self.database.view
        batches: list[ItemBatch] = []
        following: bytes | None = None
        if bucket in view.buckets:
            batches, following = view.batches_between(bucket, start, end, page_bytes)
        stop = end if following is None else following
        if pending.touches(start, stop) or (overlay is not None and overlay.touches(start, stop)):
            items = self.scan(bucket, start, stop, _CHANGED_AT_ONCE)
            if len(items) == _CHANGED_AT_ONCE:
                following = items[-1][0] + b"\0"
            batches = [batch_of([key for key, _ in items], [value for _, value in items])]
        return batches, following

    # ---- committing

    @property
    def committing(self) -> bool:
        """Whether a commit job is not finished yet."""
        return self._job is not None

    def commit_job(self, *, with_hooks: bool = False) -> CommitJob | None:
        """Begin to commit all pending changes; None if there are none. There can be one commit at a time.

        `with_hooks`: call the hooks even if nothing is pending, as they may add changes.
        Raises: StorageError when an earlier write failed: this backend will never commit again.
        """
        self._check()
        assert self._job is None, "a commit is under way"
        if not self.pending_ops and not with_hooks:
            return None
        self._run_hooks()
        return self._start() if self.pending_ops else None

    def _check(self) -> None:
        """Raise the error of an earlier failed write, if there was one."""
        if self.database.failure is not None:
            raise self.database.failure

    def _begin(self) -> tuple[WriteTx, list[tuple[int, int]]]:
        """Return a new write transaction, and the result of `Freelist.begin` for it, which the CommitJob needs."""
        freelist = self.database.freelist
        tx = WriteTx(self.database.view, freelist)
        return tx, freelist.begin(tx.txid)

    def _run_hooks(self) -> None:
        for hook in self.before_commit:
            hook()

    def _start(self) -> CommitJob:
        """Move the pending changes to `in_flight`, and return the job that commits them."""
        tx, release = self._begin()
        for name in self._created:
            tx.create_bucket(name)
        self._created = []
        names: list[bytes] = []
        for name, overlay in self._pending.items():
            if overlay.changes:
                self.in_flight[name] = overlay
                names.append(name)
        for name in names:
            self._renew(name)
        job = CommitJob(self, tx, release, names)
        self._job = job
        return job

    def finished(self, job: CommitJob, tx: WriteTx) -> list[Changes]:
        """Called by CommitJob: switch to the written state. Returns the changes that are no longer needed."""
        assert job is self._job
        self.database.publish(tx)
        in_flight, self.in_flight = self.in_flight, {}
        self._job = None
        self.commit_count += 1
        self._update_size()
        if self.on_commit is not None:
            self.on_commit(in_flight)
            return []
        return [overlay.changes for overlay in in_flight.values()]

    def commit(self) -> None:
        """Commit all pending changes, and wait for the disk. A job in progress is finished first.

        Raises: StorageError.
        """
        self._check()
        if self._job is not None:
            self._job.complete()
        self._run_hooks()
        if self.pending_ops:
            self._start().complete()

    # ---- the file as a whole

    def _update_size(self) -> None:
        database = self.database
        view = database.view
        self.size = view.high_water * view.page_size
        self._size_in_use = -1  # unknown
        if database.knows_free_pages:
            self._size_in_use = self.size - database.freelist.free_count * view.page_size

    @property
    def size_in_use(self) -> int:
        """`size` without the free pages after the last commit: etcd's dbSizeInUse."""
        if self._size_in_use < 0:
            self.find_free_pages()
        return self._size_in_use

    def find_free_pages(self) -> None:
        """Find the free pages, after `free_pages_later`. Raises: CorruptDatabaseError."""
        self.database.find_free_pages()
        self._update_size()

    @property
    def open_readers(self) -> int:
        """The number of open snapshots."""
        return len(self.database.freelist.readers)

    def snapshot(self) -> BackendSnapshot:
        """Commit, and pin the present state. Close it soon: until then replaced pages cannot be reused."""
        self.commit()
        return BackendSnapshot(self.database)

    def committed_snapshot(self) -> BackendSnapshot:
        """Like `snapshot`, but without a commit: the state of the last one."""
        return BackendSnapshot(self.database)

    def hash_job(self) -> ContentHashJob:
        """`hash` in slices, for the state of the last commit. Close it afterwards."""
        return ContentHashJob(self.database, schema.HASH_IGNORED)

    def hash(self) -> int:
        """Commit, and hash all buckets (crc32c), without the keys of `meta` that differ between members.

        Source: etcd Maintenance.Hash.
        """
        self.commit()
        job = self.hash_job()
        try:
            while not job.step():
                pass
            return job.value
        finally:
            job.close()

    def take_over(self, database: Database) -> None:
        """Called by DefragJob: switch to another file with the same content, which is at this one's path already.

        There must be no commit in progress. The caller closes the old file.
        """
        assert self._job is None, "a commit is under way"
        self.database = database
        self._update_size()

    def replace(self, path: str) -> None:
        """Replace this database by the file at `path`.

        Pending changes are dropped, as the other file is newer; open snapshots keep the old one. There must be no
        commit in progress. Raises: StorageError; if the other file cannot be opened, the old one stays in use.
        """
        retired = self.replace_by(Backend(self.disk, path, Database.open(self.disk, path, sync=self.sync)))
        if retired is not None:
            retired()

    def replace_by(self, other: Backend) -> Callable[[], None] | None:
        """Like `replace`, by the file of another backend, which has no changes and is not used afterwards.

        Returns a function that closes the old file, in any thread; None while open snapshots need it.
        Raises: StorageError; then the other file is closed, and the old one stays in use.
        """
        assert self._job is None, "a commit is under way"
        database = other.database
        try:
            self.disk.rename(other.path, self.path)
            if self.sync:
                self.disk.sync_dir(os.path.dirname(self.path) or ".")
        except OSError as error:
            database.close()
            raise os_error(other.path, "rename", error) from error
        database.path = database.view.path = self.path
        old = self.database
        self.database = database
        retired = old.retire()
        if self.on_replace is not None:
            self.on_replace()
        self._created = []
        for overlay in self._pending.values():
            overlay.clear()
        for name in self._pending:
            if name not in database.view.buckets:
                self._created.append(name)
        # Afterwards the backend has the buckets of both files.
        for name in database.view.buckets:
            if name not in self._pending:
                self._pending[name] = Overlay({})
        self._update_size()
        return retired

    def refuse(self, error: Exception) -> None:
        """Refuse all further commits, as the log may lack the pending changes."""
        if self.database.failure is None:
            if isinstance(error, StorageError):
                self.database.failure = error
            else:
                self.database.failure = StorageError(self.path, f"writes are disabled after an earlier error: {error}")

    def abandon(self) -> None:
        """Close the file without another write. No flush may be running in another thread."""
        self.database.close()

    def close(self) -> None:
        """Commit pending changes, unless a write has failed before, and close the file."""
        try:
            if self.database.failure is None:
                self.commit()
        finally:
            self.database.close()
