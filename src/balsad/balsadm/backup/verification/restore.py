"""Restore to any revision: the db file of a full backup, and the changes after it applied as the rows that etcd writes.

    row name    revision (8 bytes, big endian)  "_"  place within the revision (8 bytes)  "t" for a deletion
    row value   the KeyValue of the event as it came; of a deletion only its key field

The result is the db of that revision, with byte-identical keys: `HashKV` matches the cluster's.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from itertools import islice, takewhile
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.chain import Base, Chain
from balsad.balsadm.backup.catalog.segment_store import ChangeStore, SegmentKeyError
from balsad.balsadm.backup.formats.anchor import overlap_start
from balsad.balsadm.backup.formats.catching_up import rows_after
from balsad.balsadm.backup.formats.segment import Change, SegmentError, lease_ttls, whole_changes
from balsad.balsadm.backup.verification.lease_recovery import NearestLists, choose_leases, read_lease_use
from balsad.balsadm.backup.verification.verify import fetch
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.output.progress import stage
from balsad.base.go.errors import reason
from balsad.server.lease.lessor import Lease, decode_lease, encode_lease, lease_key
from balsad.server.mvcc.revision import TOMBSTONE, UNDERSCORE, pack_revision, pack_tombstone
from balsad.server.offline.db_file import compacted_revision, open_view
from balsad.server.offline.scan_disk import ScratchDisk
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError

UNKNOWN_TTL_S: Final = 60
"""For a lease that ended before the archiver could request its TTL."""
_ROWS_AT_ONCE: Final = 50_000
_BYTES_AT_ONCE: Final = 64 << 20
_SECTOR_BYTES: Final = 512


class OtherHistoryError(Exception):
    """A full backup and a segment of one timeline have different changes under the same revision.

    This takes a restore that neither writer saw: one of them was still storing data from before it.
    """


@dataclass(slots=True)
class Built:
    """A db file that was built."""

    revision: int
    rows: int = 0
    """Changes after the full backup."""
    unknown_leases: set[int] = field(default_factory=set)
    """Leases that got UNKNOWN_TTL_S."""


def build(
    archive: Archive,
    store: ChangeStore,
    chain: Chain,
    identities: Sequence[Any],
    path: str,
    progress: Callable[[int], object] = int,
) -> Built:
    """Write the db file of a chain's revision to `path`. Raises Problem, OtherHistoryError."""
    backup = archive.find(chain.base.name)
    # The segments are compressed, so this is a lower bound.
    require_space(os.path.dirname(path), backup.manifest.file.size + sum(segment.size for segment in chain.segments))
    fetch(archive, backup, identities, path, progress)
    if not chain.segments and chain.revision == chain.base.revision:
        return Built(chain.revision)
    with _editing(path) as backend:
        if chain.revision < chain.base.revision:
            return _cut_off(backend, chain.revision)
        _check_same_history(backend, store, chain)
        return _add(backend, store, chain)


def replace_users(archive: Archive, name: str, identities: Sequence[Any], path: str) -> None:
    """Give a db file the users, roles and authentication switch of a full backup. Raises Problem."""
    source = f"{path}.users"
    fetch(archive, archive.find(name), identities, source)
    with _editing(path) as backend, open_view(source) as view:
        for bucket in (schema.AUTH, schema.AUTH_USERS, schema.AUTH_ROLES):
            for key, _ in backend.scan(bucket, b"", None):
                backend.delete(bucket, key)
            for key, value in zip(*view.scan(bucket, b"", None, 0), strict=True):
                backend.put(bucket, key, value)
    os.unlink(source)


def correct_leases(path: str, chain: Chain, lists: NearestLists, ttls: Mapping[int, int]) -> int:
    """Give a built db the leases of its point. `ttls` replace unknown ones. Raises Problem.

    Returns how many leases are presumed to have ended.
    """
    with _editing(path) as backend:
        rows = (row for _, row in backend.scan(schema.LEASE, b"", None))
        built = {lease: ttl_s for lease, ttl_s, _ in map(decode_lease, rows)}
        if not built and not lists.ttls:
            return 0
        use = read_lease_use(backend.database.view, lists.before.first if lists.before else chain.base.revision)
        leases, ended = choose_leases({**built, **ttls}, use, lists)
        for lease in built.keys() - leases.keys():
            backend.delete(schema.LEASE, lease_key(lease))
        for lease, ttl_s in leases.items() - built.items():
            _put_lease(backend, lease, ttl_s)
    return len(ended)


@contextmanager
def _editing(path: str) -> Iterator[Backend]:
    """Open a snapshot for writing, which removes its checksum. Raises Problem."""
    try:
        os.truncate(path, os.path.getsize(path) // _SECTOR_BYTES * _SECTOR_BYTES)
        with closing(Backend.open(ScratchDisk(), path, sync=False)) as backend:
            yield backend
    except (StorageError, OSError) as error:
        why = reason(error) if isinstance(error, OSError) else str(error)
        raise Problem("system", path=path, reason=why) from error


def _check_same_history(backend: Backend, store: ChangeStore, chain: Chain) -> None:
    """Compare the last revisions of the full backup with the segment that has them. Raises OtherHistoryError."""
    base, segment = chain.base, chain.joint
    if segment is None:
        return
    first, revision, place = overlap_start(base.revision), 0, 0
    try:
        data = store.read(segment)
        for change in takewhile(lambda change: change.revision <= base.revision, whole_changes(segment, data)):
            place = place + 1 if change.revision == revision else 0
            revision = change.revision
            if revision >= first and not _has_change(backend, base, data, change, place):
                raise OtherHistoryError
    except SegmentKeyError:
        return  # It was stored before a key rotation. If its changes are needed, `_add` reports that.
    except SegmentError as error:
        raise store.damaged(segment, error) from error


def _has_change(backend: Backend, base: Base, data: bytes, change: Change, place: int) -> bool:
    """Whether the db has the row of a change, or may have compacted it. `place` is its position in its revision."""
    name = schema.encode_revision(change.revision, place)
    put, deletion = backend.get(schema.KEY, name), backend.get(schema.KEY, name + b"t")
    if put is None and deletion is None:
        # Of the compaction revision itself, only deletes are removed.
        return change.revision < base.compacted or (change.revision == base.compacted and change.is_deletion)
    if change.is_deletion:
        return deletion == data[change.start : change.key_end]
    return put == data[change.start : change.end]


def _add(backend: Backend, store: ChangeStore, chain: Chain) -> Built:
    """Add the changes of the segments, up to the chain's revision."""
    built = Built(chain.revision)
    ttls: dict[int, int] = {}
    leased: dict[bytes, int] = {}  # by key: the lease of its last change
    last = chain.base.revision
    rows = backend.pending_of(schema.KEY)
    size = 0
    with stage("progress.replay", 0) as advance:
        for segment, data in store.read_all(chain.segments):
            # Segments may overlap, so the revisions up to `added_until` are skipped.
            revision, place, added_until = 0, 0, last
            try:
                ttls.update(lease_ttls(store.times_and_leases(segment, data)))
                for changed_at, is_deletion, lease, start, key_start, key_end, end in whole_changes(segment, data):
                    if changed_at <= added_until:
                        continue
                    if changed_at > chain.revision:
                        break
                    place = place + 1 if changed_at == revision else 0
                    revision = changed_at
                    if is_deletion:
                        rows[pack_tombstone(revision, UNDERSCORE, place, TOMBSTONE)] = data[start:key_end]
                    else:
                        rows[pack_revision(revision, UNDERSCORE, place)] = data[start:end]
                    if lease:
                        leased[data[key_start:key_end]] = lease
                    elif leased:
                        leased.pop(data[key_start:key_end], None)
                    size += end - start
                    if size > _BYTES_AT_ONCE or len(rows) >= _ROWS_AT_ONCE:
                        built.rows += len(rows)
                        backend.commit()
                        advance(size)
                        rows, size = backend.pending_of(schema.KEY), 0
            except SegmentError as error:
                raise store.damaged(segment, error) from error
            last = segment.last
    built.rows += len(rows)
    _add_leases(backend, built, set(leased.values()), ttls)
    return built


def _cut_off(backend: Backend, revision: int) -> Built:
    """Remove the rows after a revision: the db is then as it was at that revision, unless compacted since."""
    if compacted_revision(backend.database.view) > revision:
        raise Problem("no-chain", revision=revision, advice="")
    # The view is fetched again after each commit, which may reuse its pages.
    while names := [name for name, _ in islice(rows_after(backend.database.view, revision), _ROWS_AT_ONCE)]:
        for name in names:
            backend.delete(schema.KEY, name)
        backend.commit()
    built = Built(revision)
    # Leases that ended before the full backup was made still had keys at that revision.
    _add_leases(backend, built, read_lease_use(backend.database.view, revision).attached, {})
    return built


def _add_leases(backend: Backend, built: Built, leases: set[int], ttls: Mapping[int, int]) -> None:
    """Add the leases of the keys, which would never expire without them."""
    for lease in leases:
        if backend.get(schema.LEASE, lease_key(lease)) is None:
            _put_lease(backend, lease, ttls.get(lease) or UNKNOWN_TTL_S)
            if lease not in ttls:
                built.unknown_leases.add(lease)


def _put_lease(backend: Backend, lease: int, ttl_s: int) -> None:
    backend.put(schema.LEASE, lease_key(lease), encode_lease(Lease(lease, ttl_s)))
