"""The leases of a restored db. A watch reports neither grants nor revocations, so they are derived from the keys."""

from __future__ import annotations

import os
from collections.abc import Sequence, Set
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.changes.catching_up import PUT_BYTES, lease_ttls_of, rows_after
from balsad.balsadm.backup.changes.chain import Base, following
from balsad.balsadm.backup.changes.segment import SegmentError, lease_ttls
from balsad.balsadm.backup.changes.store import ChangeStore
from balsad.balsadm.backup.timelines.outcomes import RestorePoint
from balsad.balsadm.backup.verify import fetch
from balsad.balsadm.base.problem import Problem
from balsad.client.codec import decode
from balsad.client.messages import KeyValue
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError
from balsad.server.storage.bolt import View

_LATE_SEGMENTS: Final = 3
"""A TTL whose request failed is stored with one of the next segments."""


@dataclass(frozen=True, slots=True)
class LeaseUse:
    attached: set[int]
    """Leases that have keys."""
    emptied: set[int]
    """Leases whose last key was deleted. That is all that a watch shows of a lease's end."""


def read_lease_use(view: View, after_revision: int) -> LeaseUse:
    """Only deletions after `after_revision` count."""
    leased: dict[bytes, int] = {}
    deleted: set[int] = set()
    for name, value in rows_after(view, 0):
        kv = decode(KeyValue, value)
        previous = leased.pop(kv.key, 0)
        if len(name) == PUT_BYTES:
            deleted.discard(previous)
            if kv.lease:
                leased[kv.key] = kv.lease
        elif previous and int.from_bytes(name[:8], "big") > after_revision:
            deleted.add(previous)
    attached = set(leased.values())
    return LeaseUse(attached, deleted - attached)


def find_ttls(
    archive: Archive, store: ChangeStore, point: RestorePoint, identities: Sequence[Any], leases: Set[int], path: str
) -> dict[int, int]:
    """The TTLs of `leases` in the files next to a point's chain. `path` is for a temporary file.

    An unreadable file is skipped: the keys do not depend on it, and the caller reports what remains unknown.
    """
    ttls: dict[int, int] = {}
    for segment in following(point.stored.usable_segments, point.revision - 1)[: 1 + _LATE_SEGMENTS]:
        with suppress(Problem, SegmentError):
            ttls = lease_ttls(store.read(segment)) | ttls
    if (missing := leases - ttls.keys()) and (other := _backup_on_other_side(point)):
        with suppress(Problem, OpsError):
            fetch(archive, archive.find(other.name), identities, path)
            with open_view(path) as view:
                ttls |= lease_ttls_of(view, missing)
            os.unlink(path)
    return {lease: ttls[lease] for lease in leases if lease in ttls}


def _backup_on_other_side(point: RestorePoint) -> Base | None:
    """Of the two full backups around a point, the one that it is not built from."""
    bases = sorted(point.stored.bases, key=lambda base: base.position)
    if point.revision < point.chain.base.revision:
        return next((base for base in reversed(bases) if base.revision <= point.revision), None)
    return next((base for base in bases if base.revision > point.revision), None)
