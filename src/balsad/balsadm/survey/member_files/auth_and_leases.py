"""Digests of the users, roles and leases in a member's data or a snapshot.

A change to them creates no revision, so a plan compares these digests to say whether a restore loses one.
A remote db file is read page by page, so a digest covers at most `ROWS_MAX` rows of each bucket.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final

from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import schema
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.errors import StorageError

ROWS_MAX: Final = 500
LOCK_ID: Final = 0x62616C73 << 32
LOCK_IDS: Final = range(LOCK_ID, LOCK_ID + (1 << 32))
"""The leases of balsadm's own lock, which are no client's data."""
_LEASE_ROWS_MAX: Final = ROWS_MAX + 10
"""Leaves room for the leases of the lock."""
MANY: Final = "many"
"""In place of the digest of more than `ROWS_MAX` leases."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StateMark:
    """The digests of one member or snapshot. Journals store an unknown digest as an empty string."""

    auth_revision: int = 0
    auth_digest: str = ""
    """Covers the users, the roles, and whether authentication is enabled."""
    has_pending_auth: bool = False
    """Whether the log has changes to them that the db file lacks."""
    lease_digest: str = ""
    """Covers the IDs of the leases, without balsadm's own lock."""

    @property
    def is_auth_known(self) -> bool:
        return bool(self.auth_digest)

    @property
    def are_leases_known(self) -> bool:
        return bool(self.lease_digest)


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredState:
    """The users, roles and leases of a db file, before its log is applied. By default, they are unknown."""

    auth: StateMark = StateMark()
    lease_ids: frozenset[int] | None = None
    has_many_leases: bool = False
    """Whether `lease_ids` are only the first ones."""

    def mark(self, leases: Iterable[tuple[int, bool]] = (), *, has_pending_auth: bool = False) -> StateMark:
        """Compute the digests after the changes that only the log has.

        `leases` has the ID of each grant (True) and revocation (False), in their order.
        """
        mark = replace(self.auth, has_pending_auth=has_pending_auth)
        if self.lease_ids is None:
            return mark
        lease_ids = set(self.lease_ids)
        for lease_id, is_granted in leases:
            if is_granted:
                lease_ids.add(lease_id)
            else:
                lease_ids.discard(lease_id)

        client_ids = sorted(lease_id for lease_id in lease_ids if lease_id not in LOCK_IDS)
        if len(client_ids) > ROWS_MAX:
            return replace(mark, lease_digest=MANY)
        if self.has_many_leases:  # the number of unread ones is unknown
            return mark
        return replace(mark, lease_digest=_digest(client_ids))


def read_state(view: View) -> StoredState:
    """Read the users, roles and leases of a db file.

    If their buckets are damaged, the state is unknown. That is no error, because the keys can still be compared.
    """
    buckets = FileBuckets("", view)
    try:
        revision = int.from_bytes(buckets.get(schema.AUTH, schema.AUTH_REVISION) or b"")
        is_enabled = buckets.get(schema.AUTH, schema.AUTH_ENABLED) == b"\1"
        users = buckets.scan(schema.AUTH_USERS, b"", None, ROWS_MAX)
        roles = buckets.scan(schema.AUTH_ROLES, b"", None, ROWS_MAX)
        leases = buckets.scan(schema.LEASE, b"", None, _LEASE_ROWS_MAX)
    except (StorageError, ValueError, LookupError, TypeError, struct.error):
        return StoredState()
    rows = [(bytes(name), bytes(value)) for name, value in (*users, *roles)]
    # The revision stands in for the rows that were not read.
    has_unread_rows = len(users) == ROWS_MAX or len(roles) == ROWS_MAX
    unread_marker = revision if has_unread_rows else 0
    return StoredState(
        auth=StateMark(auth_revision=revision, auth_digest=_digest([is_enabled, unread_marker, rows])),
        lease_ids=frozenset(int.from_bytes(key, signed=True) for key, _ in leases),
        has_many_leases=len(leases) == _LEASE_ROWS_MAX,
    )


def _digest(value: object) -> str:
    return f"{zlib.crc32(repr(value).encode()):08x}"
