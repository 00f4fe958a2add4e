"""Marks of the users, roles and leases in a member's data or a snapshot. A change to them creates no revision.

A remote db file is read page by page, so a mark covers at most `ROWS_MAX` rows of each bucket.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final

from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import StorageError, schema
from balsad.server.storage.bolt import View

ROWS_MAX: Final = 500
LOCK_ID: Final = 0x62616C73 << 32
LOCK_IDS: Final = range(LOCK_ID, LOCK_ID + (1 << 32))
"""The leases of balsadm's own lock, which are no client's data."""
MANY: Final = "many"
"""In place of the digest of more than `ROWS_MAX` leases."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StateMark:
    """An empty digest is unknown."""

    auth_revision: int = 0
    auth_digest: str = ""
    """Of the users, the roles, and whether authentication is enabled."""
    has_pending_auth: bool = False
    """Whether the log has changes to them that the db file lacks."""
    lease_digest: str = ""
    """Of the IDs of the leases, without balsadm's own lock."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredState:
    """What a db file has. The default is for one that cannot be read."""

    auth: StateMark = StateMark()
    lease_ids: frozenset[int] | None = None
    has_many_leases: bool = False

    def mark(self, leases: Iterable[tuple[int, bool]] = (), *, has_pending_auth: bool = False) -> StateMark:
        """`leases`: the ID of each grant (True) and revocation (False) that only the log has, in their order."""
        mark = replace(self.auth, has_pending_auth=has_pending_auth)
        if self.lease_ids is None:
            return mark
        exists = dict.fromkeys(self.lease_ids, True) | dict(leases)
        ids = sorted(lease_id for lease_id, is_granted in exists.items() if is_granted and lease_id not in LOCK_IDS)
        if len(ids) > ROWS_MAX:
            return replace(mark, lease_digest=MANY)
        return mark if self.has_many_leases else replace(mark, lease_digest=_digest(ids))


def read_state(view: View) -> StoredState:
    """Damage in these buckets leaves the keys comparable, so it is no error."""
    buckets, limit = FileBuckets("", view), ROWS_MAX + 10  # the lock has a few leases
    try:
        revision = int.from_bytes(buckets.get(schema.AUTH, schema.AUTH_REVISION) or b"")
        is_enabled = buckets.get(schema.AUTH, schema.AUTH_ENABLED) == b"\1"
        users, roles = (buckets.scan(name, b"", None, ROWS_MAX) for name in (schema.AUTH_USERS, schema.AUTH_ROLES))
        leases = buckets.scan(schema.LEASE, b"", None, limit)
    except (StorageError, ValueError, LookupError, TypeError, struct.error):
        return StoredState()
    rows = [(bytes(name), bytes(value)) for name, value in (*users, *roles)]
    # The revision stands in for the rows that were not read.
    rest = revision if ROWS_MAX in (len(users), len(roles)) else 0
    return StoredState(
        auth=StateMark(auth_revision=revision, auth_digest=_digest([is_enabled, rest, rows])),
        lease_ids=frozenset(int.from_bytes(key, signed=True) for key, _ in leases),
        has_many_leases=len(leases) == limit,
    )


def _digest(value: object) -> str:
    return f"{zlib.crc32(repr(value).encode()):08x}"
