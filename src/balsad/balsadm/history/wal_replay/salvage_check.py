"""The checks by which salvage.py finds out whether a db with valid pages is complete.

After a lost write, a page is valid but holds its earlier rows. So a db is compared with one that was built from another
base, and searched for revisions and logged puts that have no row.

A *row* of the bucket `key` is one change: its name encodes the revision, and its value is the KeyValue. A *revision
bump* is the empty row with which a restore has raised the revision. Each db is a `CopyOnWriteDisk`: a `source` file,
with the changed pages kept apart. `readable_rows` skips damage, and appends the skipped ranges to its last argument,
which is ignored here.
"""

from __future__ import annotations

import hashlib
from array import array
from collections.abc import Iterable, Iterator
from itertools import takewhile, zip_longest
from typing import Final, TypeAlias

from balsad.balsadm.history.wal_replay.log_entries import store_request, written_keys
from balsad.base.checksum import crc32c
from balsad.server.offline.db_file import compacted_revision, open_view, store_revision
from balsad.server.offline.db_salvage import Row, key_row, readable_rows
from balsad.server.offline.scan_disk import CopyOnWriteDisk
from balsad.server.offline.wal_scan import ScannedLog
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.proto.rpc_pb2 import PutRequest
from balsad.server.storage import schema
from balsad.server.storage.bolt.page import LEAF, decode_leaf
from balsad.server.storage.bolt.tree import View

_INT64_MAX: Final = (1 << 63) - 1
_FLAGS_AT: Final = 8
"""The offset of the page type in a bbolt page."""
RowSummary: TypeAlias = "array[int]"
"""Two numbers for each valid row of the bucket `key`: its revision, negative for the empty row of a revision bump,
and a hash of its key and value."""
RowCache: TypeAlias = dict[int, RowSummary]
"""The summaries of the branch pages of one file."""


def have_same_content(first: CopyOnWriteDisk, second: CopyOnWriteDisk) -> bool:
    """Whether two dbs have the same keys, leases, users and roles, however far each has compacted."""
    with open_view(first.path, first) as first_view, open_view(second.path, second) as second_view:
        if _other_content(first_view) != _other_content(second_view):
            return False
        # A shortcut for two versions of one file. Different rows prove nothing, because one may have compacted more.
        if first.source == second.source and _have_same_rows(first_view, second_view, (first, second)):
            return True
        return _live_keys(first_view) == _live_keys(second_view)


def _other_content(view: View) -> object:
    """Everything that is compared besides the keys: the revision, leases, users and roles."""
    names = [[name for name, _ in readable_rows(view, bucket, [])] for bucket in (schema.LEASE, schema.AUTH_USERS)]
    auth = [list(readable_rows(view, bucket, [])) for bucket in (schema.AUTH, schema.AUTH_ROLES)]
    return store_revision(view), names, auth


def _live_keys(view: View) -> dict[bytes, bytes]:
    """Return a digest of each current key's row, by key. The empty rows of revision bumps are left out."""
    keys: dict[bytes, bytes] = {}
    for row, value in readable_rows(view, schema.KEY, []):
        key = KeyValue.FromString(value).key
        if schema.decode_revision(row)[2]:  # a tombstone
            keys.pop(key, None)
        elif key:
            keys[key] = hashlib.sha256(value).digest()
    return keys


def _have_same_rows(one: View, other: View, disks: Iterable[CopyOnWriteDisk]) -> bool:
    """Whether two views of one file have the same rows. A subtree that neither has rewritten is not read."""
    views = (one, other)
    # For each view, the pages that remain to be compared, in the order of their keys.
    levels = [[view.bucket(schema.KEY).root] for view in views]
    if [0] in levels:  # an inline bucket has no root page, so the caller compares the keys instead
        return False
    # Descend both trees level by level, dropping the shared pages, until only leaves are left.
    while True:
        common = set(levels[0]) & set(levels[1])
        shared = {page for page in common if all(disk.is_unchanged(page * one.page_size) for disk in disks)}
        # A branch page is replaced by its children, and a leaf stays.
        below = [
            [child for page in level if page not in shared for child in _children(view, page) or [page]]
            for view, level in zip(views, levels, strict=True)
        ]
        if below == levels:
            break
        levels = below
    return all(row == other_row for row, other_row in zip_longest(_rows_of(one, levels[0]), _rows_of(other, levels[1])))


def _children(view: View, page_id: int) -> list[int]:
    """Return the pages below a branch page, or none for a leaf."""
    return [] if view.first_page(page_id)[_FLAGS_AT] == LEAF else view.branch(page_id).pages


def _rows_of(view: View, leaves: Iterable[int]) -> Iterator[Row]:
    for page_id in leaves:
        yield from zip(*decode_leaf(view.page(page_id)), strict=True)


def summarize_rows(view: View, cache: RowCache) -> RowSummary:
    """Return the `RowSummary` of a db whose pages have been checked. `cache` saves reading a subtree again."""

    def summarize_leaf(page: bytes) -> RowSummary:
        summary = array("q")
        for row, value in zip(*decode_leaf(page), strict=True):
            if (stored := key_row(row, value)) is not None:
                # The mask makes any revision fit the array's signed 64 bits.
                revision = schema.decode_revision(row)[0] & _INT64_MAX
                summary.extend((revision if value else -revision, _hash_of(stored)))
        return summary

    def summarize(page_id: int) -> RowSummary:
        if page_id not in cache:
            if (page := view.page(page_id))[_FLAGS_AT] == LEAF:
                return summarize_leaf(page)
            cache[page_id] = array("q", b"".join(map(summarize, view.branch(page_id).pages)))
        return cache[page_id]

    if (bucket := view.buckets.get(schema.KEY)) is None:
        return array("q")
    return summarize(bucket.root) if bucket.root else summarize_leaf(bucket.inline)


def _hash_of(put: KeyValue | PutRequest) -> int:
    """Hash a key with its value, alike for a stored row and a logged put. It is valid only within this process."""
    return hash((put.key, crc32c(put.value)))


def missing_revisions(view: View, rows: RowSummary) -> Iterator[tuple[int, int]]:
    """Ranges (first, last) of revisions without a row. Each revision after the last compaction has one."""
    previous = max(1, compacted_revision(view))
    # Even positions have the revisions. That of a bump is negative, so the gap before it is not reported.
    for revision in rows[::2]:
        if revision > previous + 1:
            yield previous + 1, revision - 1
        previous = max(previous, abs(revision))


def missing_puts(view: View, rows: RowSummary, log: ScannedLog, index: int) -> list[int]:
    """Entries up to the db's `index` whose put must have succeeded after the last compaction, but has no row."""
    if any(readable_rows(view, schema.ALARM, [])) or any(readable_rows(view, schema.AUTH_USERS, [])):
        return []  # Any put may have been rejected.
    puts = {}
    for number, request in _requests_before(log, index):
        # Going back from the newest: before one of these, a put may have been compacted away, or rejected.
        if request.HasField("compaction") or request.HasField("alarm") or request.HasField("auth_disable"):
            break
        if (put := _unconditional_put(request)) is not None:
            puts[number] = _hash_of(put)
    missing = set(puts.values()).difference(rows[1::2])  # odd positions have the hashes
    return sorted(number for number, put_hash in puts.items() if put_hash in missing)


def ends_with_last_write(view: View, rows: RowSummary, log: ScannedLog, index: int) -> bool:
    """Whether a db was never compacted, and its last row is the log's last write. Any lost row then leaves a gap."""
    if compacted_revision(view) or not rows:
        return False
    for _, request in _requests_before(log, index):
        if written_keys(request) or request.HasField("lease_revoke"):
            # Only a plain put can match the last row's hash. For any other write, `request.put` is empty.
            return _hash_of(request.put) == rows[-1]
    return False


def _requests_before(log: ScannedLog, index: int) -> Iterator[tuple[int, InternalRaftRequest]]:
    """The requests up to an index, newest first, as far as the log is unbroken."""
    for entry in log.entries(takewhile(log.positions.__contains__, range(index, 0, -1))):
        if (request := store_request(entry)) is not None:
            yield entry.index, request


def _unconditional_put(request: InternalRaftRequest) -> PutRequest | None:
    """Return the request's put if it cannot fail for lack of a lease or an earlier value, and otherwise None."""
    put = request.put
    return put if put.key and not (put.lease or put.ignore_value or put.ignore_lease) else None
