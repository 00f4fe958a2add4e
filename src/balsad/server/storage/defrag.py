"""Defragmentation: writes a new db file without free pages, while the old one is in use.

    copy       write the leaves of one pinned state to a temporary file; record changes that are committed meanwhile
    catch up   commit the recorded changes to the new file, then those recorded during that, and so on
    switch     when no changes are left, and no commit is in progress: rename, and use the new file
    settle     sync the directory; until then there must be no commit, as a power cut could restore the old file

Both files are valid: after a crash one of them has the name, and the other is removed at the next open.

Source: etcd server/mvcc/backend/backend.go (defrag), which holds all locks meanwhile.
"""

from __future__ import annotations

import logging
import os
from collections import deque
from collections.abc import Callable, Iterator
from enum import Enum
from typing import Final

from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.bulk import BulkWriter
from balsad.server.storage.bolt.db import Database, lock
from balsad.server.storage.bolt.page import may_hold_buckets
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.commit_job import CommitJob
from balsad.server.storage.errors import StorageError, os_error
from balsad.server.storage.overlay import Changes, Overlay

log = logging.getLogger(__name__)

STEP_LEAVES: Final = 200
_STEP_BRANCHES: Final = 50
_STEP_CHANGES: Final = 20_000
BUFFER_BYTES: Final = 4 << 20
CATCH_UP_CHANGES: Final = 50_000
"""Number of recorded changes in a commit to the new file; the last recorded commit may exceed it."""


class Next(Enum):
    """The next call that a DefragJob needs."""

    STEP = "step"
    FLUSH = "flush, in whichever thread, and step then"
    SWITCH = "switch, unless a commit is under way"
    CLOSE = "close; all is done"


class DefragJob:
    """One defragmentation. `step` returns the next call to make. Each may raise StorageError; call `close` then."""

    def __init__(self, backend: Backend, *, leaves_per_step: int | None = None) -> None:
        """Begin with the state of the last commit. Raises: StorageError."""
        assert backend.on_commit is None, "a defragmentation is under way"
        self._backend = backend
        self._leaves_per_step = STEP_LEAVES if leaves_per_step is None else leaves_per_step
        self._disk = disk = backend.disk
        self._sync = backend.sync
        self._old = backend.database
        number = 0
        while disk.exists(f"{backend.path}.tmp.{number}"):
            number += 1
        self._temporary = f"{backend.path}.tmp.{number}"
        self._fd = self._create()
        self._view: View | None = self._old.pin()
        self._bytes_before = (backend.size, backend.size_in_use)
        log.info("defragmenting", extra={"path": backend.path, **_sizes(*self._bytes_before)})
        self._writer = BulkWriter(disk, self._temporary, self._fd, self._view.page_size)
        self._names = sorted(self._view.buckets, reverse=True)
        """The buckets that are still to be copied. The current one is last."""
        self._leaves: Iterator[bytes] | None = None  # of the present bucket
        self._is_copied = False
        self._copy: Backend | None = None
        """The new file, opened once the copy phase has ended."""
        self._commit: CommitJob | None = None
        """The commit to the new file that is in progress while catching up."""
        # For each commit since: the buckets deleted before it, and its changes.
        self._since: deque[tuple[list[bytes], dict[bytes, Changes]]] = deque()
        self._is_overtaken = False  # whether a snapshot has replaced the old file meanwhile
        self._is_switched = False
        self._flush: Callable[[], None] | None = None  # the disk work for the next `flush`
        self._known = set(self._view.buckets)  # the buckets after the last commit
        self._release: Callable[[], None] | None = None  # closes the old file
        backend.on_commit = self._on_commit
        backend.on_replace = self._on_replace

    def _create(self) -> int:
        disk, path = self._disk, self._temporary
        try:
            fd = disk.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
        except OSError as error:
            raise os_error(path, "open", error) from error
        try:
            lock(disk, path, fd)
        except BaseException:
            disk.close(fd)
            self._remove()
            raise
        return fd

    # ---- events of the old file

    def _on_commit(self, in_flight: dict[bytes, Overlay]) -> None:
        """Record the changes of a commit."""
        names = self._backend.database.view.buckets
        gone = sorted(self._known - names.keys())
        self._known = set(names)
        self._since.append((gone, {name: overlay.changes for name, overlay in in_flight.items()}))

    def _on_replace(self) -> None:
        """Record that the old file was replaced."""
        self._is_overtaken = True

    # ---- steps

    def step(self) -> Next:
        """Do a bounded piece of the work in memory; returns the next call. Raises: StorageError."""
        if self._is_switched:
            return Next.CLOSE if self._flush is None else Next.FLUSH
        if self._is_overtaken:
            raise StorageError(self._temporary, "the database was replaced while it was defragmented")
        if self._flush is not None:
            return Next.FLUSH
        if not self._is_copied:
            return self._copy_some()
        if self._copy is None:
            return self._open_copy()
        return self._catch_up(self._copy)

    def flush(self) -> None:
        """Do the disk's part, in any thread, without other calls meanwhile. Raises: StorageError."""
        assert self._flush is not None
        self._flush()
        self._flush = None

    def _copy_some(self) -> Next:
        """Copy the next leaves of the pinned state, or finish the file after the last bucket."""
        view, writer = self._view, self._writer
        assert view is not None
        if self._leaves is None:
            if not self._names:
                writer.finish()
                self._is_copied = True
                return self._to_flush(self._finish_copy)
            name = self._names[-1]
            bucket = view.buckets[name]
            writer.begin_bucket(name, bucket.sequence)
            if bucket.root:
                self._leaves = view.leaves(bucket.root)
            else:
                writer.add_leaf(bucket.inline)
                self._leaves = iter(())
        for _ in range(self._leaves_per_step):
            page = next(self._leaves, None)
            if page is None:
                if writer.end_bucket(_STEP_BRANCHES):
                    self._names.pop()
                    self._leaves = None
                break
            if may_hold_buckets(page):
                raise view.broken(int.from_bytes(page[:8], "little"), "plain keys", "a bucket inside a bucket")
            writer.add_leaf(page)
        return self._to_flush(writer.write_out) if writer.buffered >= BUFFER_BYTES else Next.STEP

    def _to_flush(self, flush: Callable[[], None]) -> Next:
        """Set the work for the caller's next `flush`, and ask for that call."""
        self._flush = flush
        return Next.FLUSH

    def _finish_copy(self) -> None:
        self._writer.write_out()
        try:
            if self._sync:
                self._disk.fsync(self._fd)
        except OSError as error:
            raise os_error(self._temporary, "fsync", error) from error

    def _open_copy(self) -> Next:
        self._unpin()
        # It has no free pages, so there is no search for them.
        database = Database(self._disk, self._temporary, self._fd, sync=self._sync)
        self._copy = Backend(self._disk, self._temporary, database, sync=self._sync)
        return Next.STEP

    def _catch_up(self, copy: Backend) -> Next:
        """Commit recorded changes to the new file."""
        commit = self._commit
        if commit is None:
            if not self._apply_recorded(copy):
                return Next.STEP
            if not self._since:
                # A bucket that was created empty appears in no recorded change.
                for name in self._backend.database.view.buckets:
                    copy.create_bucket(name)
            self._commit = copy.commit_job()
            return Next.STEP if self._since or self._commit is not None else Next.SWITCH
        if not commit.step():
            return Next.STEP
        if not commit.is_flushed:
            return self._to_flush(commit.flush)
        commit.finish()
        self._commit = None
        return Next.STEP

    def _apply_recorded(self, copy: Backend) -> bool:
        """Move recorded changes to the new file's pending ones; returns whether to commit them.

        It returns True only at the end of an old commit: half a commit must never become the state of a file.
        """
        taken = 0
        while self._since and copy.pending_ops < CATCH_UP_CHANGES:
            gone, changed = self._since[0]
            while gone:
                copy.delete_bucket(gone.pop())
            while changed:
                name, changes = changed.popitem()
                copy.create_bucket(name)
                pending = copy.pending_of(name)
                while changes and taken < _STEP_CHANGES:
                    key, value = changes.popitem()
                    pending[key] = value
                    taken += 1
                if changes:
                    changed[name] = changes
                    return False
            self._since.popleft()
        return True

    def switch(self) -> Next:
        """Use the new file, when `step` asks for it and no commit is in progress; none may begin before `close`.

        Raises: StorageError.
        """
        backend, copy = self._backend, self._copy
        assert copy is not None and not self._since and not backend.committing
        if self._is_overtaken:
            return Next.STEP
        try:
            self._disk.rename(self._temporary, backend.path)
        except OSError as error:
            raise os_error(self._temporary, "rename", error) from error
        self._is_switched = True
        self._detach()
        copy.database.path = backend.path
        backend.take_over(copy.database)
        size, in_use = self._bytes_before
        log.info(
            "finished defragmenting directory",
            extra={
                "path": backend.path,
                "current-db-size-bytes-diff": backend.size - size,
                "current-db-size-in-use-bytes-diff": backend.size_in_use - in_use,
                **_sizes(backend.size, backend.size_in_use),
            },
        )
        self._release = self._old.retire()
        return self._to_flush(self._settle)

    def _settle(self) -> None:
        """Make the rename durable, and close the old file."""
        database = self._backend.database
        try:
            if self._sync:
                self._disk.sync_dir(os.path.dirname(self._backend.path) or ".")
        except OSError as error:
            # A power cut could restore the old file, so the new one must not get further commits.
            database.failure = os_error(self._backend.path, "fsync of its directory", error)
            raise database.failure from error
        finally:
            if self._release is not None:
                self._release()  # removing a large file takes a while, too

    def _detach(self) -> None:
        self._backend.on_commit = None
        self._backend.on_replace = None

    def _unpin(self) -> None:
        view, self._view = self._view, None
        if view is not None:
            self._old.unpin(view)

    def close(self) -> None:
        """End the job; remove a new file that is not in use yet."""
        self._unpin()
        if self._is_switched:
            return
        self._is_switched = True
        self._flush = None
        self._detach()
        if self._copy is not None:
            self._copy.abandon()
        else:
            self._disk.close(self._fd)
        self._remove()

    def _remove(self) -> None:
        try:
            self._disk.unlink(self._temporary)
        except OSError:
            pass  # the next open removes it


def _sizes(size: int, in_use: int) -> dict[str, int]:
    return {"current-db-size-bytes": size, "current-db-size-in-use-bytes": in_use}


def defragment(backend: Backend) -> None:
    """Commit pending changes, and defragment at once. Open snapshots keep the old file.

    Raises: StorageError; if the new file has failed, the old one stays in use.
    """
    backend.commit()
    job = DefragJob(backend)
    try:
        following = Next.STEP
        while following is not Next.CLOSE:
            if following is Next.FLUSH:
                job.flush()
            following = job.switch() if following is Next.SWITCH else job.step()
    finally:
        job.close()
