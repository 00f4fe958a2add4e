"""The lease by which a cluster remembers an unfinished merge. It has no keys; its ID is the record.

    ID   62 61 6d | the low 40 bits of the cluster's revision before the merge

A merged key can get the very revision that it has in the copy. A comparison would take that for shared history, and
the cluster's earlier writes for the copy's past, which the next merge overwrites. A merge therefore writes such a key
again, and then revokes its marker. If it is interrupted, the marker stays, and shows every machine that the shared
history ends no later than that revision.
"""

from __future__ import annotations

from typing import Final

MARKER_TTL_S: Final = 10 * 365 * 86400
_REVISIONS: Final = 1 << 40
_FIRST_ID: Final = int.from_bytes(b"bam") * _REVISIONS


def marker_id(revision: int) -> int:
    return _FIRST_ID + revision % _REVISIONS


def marked_revision(lease_id: int, current_revision: int) -> int | None:
    """Return the revision that a lease records; None if it is not a marker."""
    if lease_id not in range(_FIRST_ID, _FIRST_ID + _REVISIONS):
        return None
    revisions_since = (current_revision - lease_id) % _REVISIONS
    return current_revision - revisions_since if revisions_since < current_revision else None
