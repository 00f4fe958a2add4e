"""Key history from a db file that no member has open. There is no index: each query is one pass over the file.

Rows of the bucket `key` are ordered by revision, each with the whole KeyValue. A key therefore has its latest state in
the last of its rows, and what a row is about can be seen from how its value begins:

    revision                  0a, size of the key, key, 10 ...     a put
    revision, `t`             0a, size of the key, key             a deletion
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any, Final, TypeVar

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.opening.data_dir import refuse_running
from balsad.balsadm.history.opening.snapshot_file import check_hash, opened_snapshot
from balsad.balsadm.history.state import UNKNOWN_TIME, Deletion, Version, deletions_of
from balsad.base.wire import read_uvarint, uvarint
from balsad.client.encoding import decode
from balsad.client.messages import KeyValue
from balsad.server.env.real import real_env
from balsad.server.offline.db_file import compacted_revision, last_revision, open_db
from balsad.server.offline.errors import OpsError
from balsad.server.storage import schema
from balsad.server.storage.errors import StorageError
from balsad.server.storage.schema import encode_revision

T = TypeVar("T")
_REVISION_BYTES: Final = 17
"""The length of a put's row name: the main revision (8 bytes), `_` and the sub revision. A deletion's adds `t`."""


class FileState:
    """The keys of a db file, at its newest revision or at an older one. It implements `State` (state.py).

    `path` may be a stopped member's data dir, or a snapshot as another tool packed it. A `revision` of 0 selects the
    newest. `_path` is the file as it is stored, and `_plain_path` is the db file after unpacking.
    """

    def __init__(self, path: str, revision: int = 0) -> None:
        """Raises Problem, for a file of another kind or a revision that it does not have."""
        self.source = os.path.abspath(path)
        self.name = self.source
        """What messages call it."""
        self.defect: Problem | None = None
        """Why the state may be read, but not written to a cluster."""
        self.time_s: float | None = None
        """When the cluster had this state, at the latest; None if that is not known."""
        self.period = UNKNOWN_TIME
        """The bounds of a time at which the cluster had this state. Unlike `time_s`, they are no assumption."""
        self.offload: Callable[[Callable[[], Any]], Awaitable[Any]] | None = None
        """Runs the queries, which take seconds, for a caller whose event loop must not block. One at a time."""
        self._is_verified = False
        self._path = db_path(path)
        with ExitStack() as files, reading(self._path):
            self._plain_path = files.enter_context(opened_snapshot(self._path))
            self._view = files.enter_context(closing(open_db(real_env().disk, self._plain_path))).view
            self.revision = self._checked_revision(path, revision)
            self._files = files.pop_all()
        # The keys below the prefix that was listed last: their main revisions, and their sub revisions unless 0.
        self._mains: dict[bytes, int] = {}
        self._subs: dict[bytes, int] = {}
        self._prefix: bytes | None = None

    def _checked_revision(self, path: str, revision: int) -> int:
        """Check that the file can be read at this revision, and return it, or the newest for 0. Raises Problem."""
        if os.path.isdir(path):
            refuse_running(path)
        if schema.KEY not in self._view.buckets:
            raise Problem("no-db-file", code=USAGE, path=self._path, reason="it has no keys of etcd v3")
        newest = max(last_revision(self._view), self.compacted, 1)
        if revision > newest:
            raise Problem("future-revision", code=USAGE, revision=revision, newest=newest)
        if revision and revision < self.compacted:
            raise Problem("compacted", code=USAGE, revision=revision, first=self.compacted)
        return revision or newest

    def close(self) -> None:
        self._mains, self._subs, self._prefix = {}, {}, None
        self._files.close()

    def verify(self) -> None:
        """Check the whole file before its keys are written to a cluster. Raises Problem."""
        from balsad.balsadm.history.opening.verifier import verify_source

        if self.defect is not None:
            raise self.defect
        if not self._is_verified:
            check_hash(self._plain_path, self.name, code=REFUSED)
            verify_source(self._plain_path, self.name)
            self._is_verified = True

    def earlier(self, revision: int) -> FileState:
        """Open another revision of the same source. Raises Problem."""
        state = FileState(self.source, revision)
        state.name, state.defect, state.time_s, state.offload = self.name, self.defect, self.time_s, self.offload
        return state

    async def run(self, query: Callable[[], T]) -> T:
        """Run a blocking query: through `offload` if that is set, and otherwise directly."""
        result: T = query() if self.offload is None else await self.offload(query)
        return result

    @property
    def compacted(self) -> int:
        """The oldest revision that can be read; 0 for a file that was never compacted."""
        return compacted_revision(self._view)

    async def keys(self, prefix: bytes) -> dict[bytes, int]:
        return await self.run(lambda: self._keys(prefix))

    async def load(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        return await self.run(lambda: self._load(keys))

    async def history(self, key: bytes, limit: int) -> list[Version]:
        return await self.run(lambda: self._history(key, limit))

    def _keys(self, prefix: bytes) -> dict[bytes, int]:
        """Return the mod revision of each key below a prefix, sorted by key. The last result is cached for `_load`."""
        if prefix == self._prefix:
            return self._mains
        self._mains, self._subs, self._prefix = {}, {}, None
        mains: dict[bytes, int] = {}
        subs: dict[bytes, int] = {}
        with reading(self._path):
            for key, row in self._scan_rows(prefix):
                subs.pop(key, None)
                if len(row) > _REVISION_BYTES:
                    mains.pop(key, None)
                    continue
                mains[key] = int.from_bytes(row[:8], "big")
                if sub := int.from_bytes(row[9:], "big"):
                    subs[key] = sub
        self._mains, self._subs, self._prefix = {key: mains[key] for key in sorted(mains)}, subs, prefix
        return self._mains

    def _load(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        """Read those of the keys that exist. The file is scanned only if the cached listing does not cover them."""
        if not keys:
            return {}
        if self._prefix is None or not all(key.startswith(self._prefix) for key in keys):
            self._keys(common_start(keys))
        mains, subs = self._mains, self._subs
        with reading(self._path):
            return {key: self._read(encode_revision(mains[key], subs.get(key, 0))) for key in keys if key in mains}

    def _history(self, key: bytes, limit: int) -> list[Version]:
        """Return the last `limit` versions and deletions of a key, newest first."""
        with reading(self._path):
            rows = [row for row_key, row in self._scan_rows(key, whole=True) if row_key == key]
        # A compaction may temporarily leave rows that are no longer readable. Only the last is, if it is a put.
        compacted_count = sum(1 for row in rows if int.from_bytes(row[:8], "big") <= self.compacted)
        if compacted_count:
            is_last_deletion = len(rows[compacted_count - 1]) > _REVISION_BYTES
            first_readable = compacted_count if is_last_deletion else compacted_count - 1
            rows = rows[first_readable:]
        newest_first = rows[: -limit - 1 : -1]
        return [
            Version(int.from_bytes(row[:8], "big"), None if len(row) > _REVISION_BYTES else self._read(row))
            for row in newest_first
        ]

    async def deletions(self, prefix: bytes) -> list[Deletion]:
        """The requests that have deleted keys below a prefix, as far as those keys can still be read."""
        deleted: dict[int, list[bytes]] = {}
        with reading(self._path):
            compacted = self.compacted
            for key, row in self._scan_rows(prefix):
                if len(row) > _REVISION_BYTES and (revision := int.from_bytes(row[:8])) > compacted:
                    deleted.setdefault(revision, []).append(key)
        return deletions_of(deleted)

    async def replay(
        self, name: bytes, after: int, add: Callable[[bytes, KeyValue | None], None], *, is_prefix: bool
    ) -> bool:
        """Pass each change after a revision to `add`, with None for a deletion. Returns False if some are compacted."""

        def read() -> bool:
            with reading(self._path):
                for key, row in self._scan_rows(name):
                    if int.from_bytes(row[:8]) > after and (is_prefix or key == name):
                        add(key, None if len(row) > _REVISION_BYTES else self._read(row))
                return self.compacted <= after

        return await self.run(read)

    def _read(self, row: bytes) -> KeyValue:
        stored = self._view.get(schema.KEY, row)
        assert stored is not None, "a row of this file"
        return decode(KeyValue, stored)

    def _scan_rows(self, prefix: bytes, *, whole: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """The key and the row name of each row up to this state's revision whose key has this prefix.

        With `whole`, the caller wants only the key that equals `prefix`, so batches without it are skipped.
        """
        after = encode_revision(self.revision + 1, 0)
        needle = b"\x0a" + uvarint(len(prefix)) + prefix if whole else prefix
        # `rows` holds a batch of row names, each followed by its value, from the offset `at`. `key_sizes` are the
        # lengths of the row names, not of etcd's keys.
        for rows, at, key_sizes, value_sizes in self._view.batches(schema.KEY):
            if rows[at : at + _REVISION_BYTES] >= after:
                return
            if needle not in rows:
                continue
            for key_size, value_size in zip(key_sizes, value_sizes, strict=True):
                value_start = at + key_size
                if not value_size:  # the row with which a restore has raised the revision
                    at = value_start
                    continue
                key_length = rows[value_start + 1]
                key_start = value_start + 2
                if key_length > 127:  # a varint of more than one byte
                    key_length, key_start = read_uvarint(rows, value_start + 1)
                if rows.startswith(prefix, key_start) and key_length >= len(prefix):
                    row = rows[at:value_start]
                    if row >= after:
                        return
                    yield rows[key_start : key_start + key_length], row
                at = value_start + value_size


@contextmanager
def reading(path: str) -> Iterator[None]:
    """Convert db file errors to a Problem. Pages are read lazily, so they can occur at any time."""
    try:
        yield
    except (OpsError, StorageError) as error:
        raise Problem("no-db-file", code=USAGE, path=path, reason=str(error)) from error


def db_path(path: str) -> str:
    """The db file: the path itself, or the one in a data dir."""
    if os.path.isdir(path):
        for below in ("member/snap/db", "snap/db"):
            if os.path.isfile(os.path.join(path, below)):
                return os.path.join(path, below)
        raise Problem("no-db-file", code=USAGE, path=path, reason="there is no member/snap/db in it")
    return path
