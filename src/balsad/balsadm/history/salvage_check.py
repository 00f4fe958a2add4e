"""Checks of a db whose pages are all valid. After a lost write, a page is valid but holds its earlier rows."""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Iterator
from itertools import takewhile

from balsad.balsadm.history.log_entries import store_request, written_keys
from balsad.server.offline.db_file import compacted_revision, store_revision
from balsad.server.offline.db_salvage import readable_rows
from balsad.server.offline.wal_scan import ScannedLog
from balsad.server.proto.kv_pb2 import KeyValue
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.proto.rpc_pb2 import PutRequest
from balsad.server.storage import schema
from balsad.server.storage.bolt import View


def fingerprint(view: View) -> object:
    """Equal for two dbs with the same keys, leases, users and roles, however far each has compacted."""
    keys: dict[bytes, bytes] = {}
    for row, value in readable_rows(view, schema.KEY, []):
        key = KeyValue.FromString(value).key
        if schema.decode_revision(row)[2]:
            keys.pop(key, None)
        elif key:
            keys[key] = hashlib.sha256(value).digest()
    names = [[name for name, _ in readable_rows(view, bucket, [])] for bucket in (schema.LEASE, schema.AUTH_USERS)]
    auth = [list(readable_rows(view, bucket, [])) for bucket in (schema.AUTH, schema.AUTH_ROLES)]
    return store_revision(view), keys, names, auth


def missing_revisions(view: View) -> Iterator[tuple[int, int]]:
    """Ranges (first, last) of revisions without a row. Each revision after the last compaction has one."""
    previous = max(1, compacted_revision(view))
    for row, value in readable_rows(view, schema.KEY, []):
        revision = schema.decode_revision(row)[0]
        if value and revision > previous + 1:  # An empty row marks a revision bump.
            yield previous + 1, revision - 1
        previous = max(previous, revision)


def missing_puts(view: View, log: ScannedLog, index: int) -> list[int]:
    """Entries up to the db's `index` whose put must have succeeded after the last compaction, but has no row."""
    if any(readable_rows(view, schema.ALARM, [])) or any(readable_rows(view, schema.AUTH_USERS, [])):
        return []  # Any put may have been rejected.
    stored = (KeyValue.FromString(value) for _, value in readable_rows(view, schema.KEY, []))
    rows = {hash((row.key, row.value)) for row in stored}
    missing = []
    for number, request in _requests_before(log, index):
        if request.HasField("compaction") or request.HasField("alarm") or request.HasField("auth_disable"):
            break
        if (put := _unconditional_put(request)) is not None and hash((put.key, put.value)) not in rows:
            missing.append(number)
    return missing[::-1]


def ends_with_last_write(view: View, log: ScannedLog, index: int) -> bool:
    """Whether a db was never compacted, and its last row is the log's last write. Any lost row then leaves a gap."""
    rows = deque(readable_rows(view, schema.KEY, []), maxlen=1)
    if compacted_revision(view) or not rows:
        return False
    last = KeyValue.FromString(rows[0][1])
    for _, request in _requests_before(log, index):
        if written_keys(request) or request.HasField("lease_revoke"):
            return (request.put.key, request.put.value) == (last.key, last.value)
    return False


def _requests_before(log: ScannedLog, index: int) -> Iterator[tuple[int, InternalRaftRequest]]:
    """The requests up to an index, newest first, as far as the log is unbroken."""
    for entry in log.entries(takewhile(log.positions.__contains__, range(index, 0, -1))):
        if (request := store_request(entry)) is not None:
            yield entry.index, request


def _unconditional_put(request: InternalRaftRequest) -> PutRequest | None:
    put = request.put
    return put if put.key and not (put.lease or put.ignore_value or put.ignore_lease) else None
