"""Anchors: digests of the last stored revisions, by which a cluster proves that it continues a timeline.

    stored    ... 97 98 99 100          the anchor covers the last OVERLAP revisions
    cluster   ... 97 98 99 100 101 ...  a watch or a snapshot supplies the same revisions again

An anchor is stored unencrypted, so that an archiver needs no secret key. The digest of a single revision would let a
reader of the target test guesses of a value; with encryption, only the digest of all revisions together is stored.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.backup.formats.segment import changes
from balsad.balsadm.backup.formats.timeline import Reason

OVERLAP: Final = 16
FIRST_REVISION: Final = 2
"""Revision 1 is the empty store: it has no events."""
_DIGEST_CHARS: Final = 16


@dataclass(frozen=True, slots=True)
class Anchor:
    """The events of the revisions `first` to `revision`. With `first` above `revision`, none could be read."""

    revision: int
    first: int
    digest: str = ""
    """Of all these revisions together."""
    digests: tuple[str, ...] = ()
    """One for each revision; empty in an encrypted target."""
    term: int = 0
    """A raft term that the cluster had reached; 0 if unknown."""
    index: int = 0
    """A raft index that the cluster had committed; 0 if unknown."""

    @property
    def by_revision(self) -> dict[int, str]:
        return dict(enumerate(self.digests, self.first))

    @property
    def previous(self) -> Anchor:
        """The anchor of the revision before; this one if the digests do not reach that far."""
        if len(self.digests) <= 1:
            return self
        return make_anchor(self.revision - 1, self.by_revision, self.term, self.index)

    def for_target(self, *, is_encrypted: bool) -> Anchor:
        """Return the anchor as it may be stored: with encryption, it lacks the digests of single revisions."""
        return replace(self, digests=()) if is_encrypted else self


def digest_revisions(messages: Iterable[bytes], first: int, last: int) -> dict[int, str]:
    """The digest of each revision from `first` to `last` in watch responses or segments. Raises SegmentError."""
    return digest_changes(_changes_between(messages, first, last))


def _changes_between(messages: Iterable[bytes], first: int, last: int) -> Iterator[tuple[int, bool, bytes]]:
    for data in messages:
        for revision, is_deletion, _, start, _, key_end, end in changes(data):
            if revision > last:
                break
            if revision >= first:
                yield revision, is_deletion, data[start : key_end if is_deletion else end]


def digest_changes(bodies: Iterable[tuple[int, bool, bytes]]) -> dict[int, str]:
    """The digest of each revision. A change is its revision, whether it is a delete, and its encoded KeyValue.

    Of a delete, that must be only the key field: a snapshot stores nothing else about it.
    """
    hashes: defaultdict[int, hashlib._Hash] = defaultdict(hashlib.sha256)
    for revision, is_deletion, body in bodies:
        hashes[revision].update((b"D" if is_deletion else b"P") + len(body).to_bytes(4, "big") + body)
    return {revision: digest.hexdigest()[:_DIGEST_CHARS] for revision, digest in hashes.items()}


def overlap_start(revision: int, compacted: int = 0) -> int:
    """The first revision of an anchor. The compaction revision itself may have lost its deletes."""
    return max(FIRST_REVISION, revision - OVERLAP + 1, compacted + 1)


def make_anchor(revision: int, digests: Mapping[int, str], term: int = 0, index: int = 0) -> Anchor:
    """The anchor of the consecutive revisions in `digests` that end at `revision`."""
    first = revision + 1
    while first - 1 in digests and first > overlap_start(revision):
        first -= 1
    consecutive = tuple(digests[number] for number in range(first, revision + 1))
    return Anchor(revision, first, _combined(consecutive), consecutive, term, index)


def _combined(digests: Iterable[str]) -> str:
    return hashlib.sha256("".join(digests).encode()).hexdigest()[: 2 * _DIGEST_CHARS]


@dataclass(frozen=True, slots=True)
class Break:
    """The cluster does not continue a timeline, or that cannot be proved."""

    reason: Reason
    fork_revision: int = 0
    """The last revision that both histories are proved to share; 0 if unknown."""


@dataclass(frozen=True, slots=True)
class Position:
    """Where a cluster is after a linearizable read, which cannot be stale."""

    cluster_id: str
    revision: int
    term: int
    index: int = 0
    """0 if unknown."""


def check_position(anchor: Anchor, position: Position) -> Break | None:
    """A break if the cluster's revision, term or index is below the anchor's; otherwise None."""
    if position.revision < anchor.revision:
        return Break(Reason.REVISION)
    if position.term < anchor.term:
        return Break(Reason.TERM)
    if 0 < position.index < anchor.index:
        return Break(Reason.INDEX)
    return None


def check_events(anchor: Anchor, found: Mapping[int, str], compacted: int) -> Break | None:
    """Compare an anchor with the digests that the cluster supplied. None means that continuity is proved."""
    if anchor.revision < FIRST_REVISION:
        return None
    if anchor.first > anchor.revision:
        return Break(Reason.COMPACTED if compacted >= anchor.revision else Reason.UNVERIFIED)
    if _combined(found.get(number, "") for number in range(anchor.first, anchor.revision + 1)) == anchor.digest:
        return None
    stored = anchor.by_revision
    if not stored:  # An encrypted target has only the combined digest, so the revisions cannot be compared singly.
        return Break(Reason.COMPACTED if compacted >= anchor.first else Reason.EVENTS)
    # The combined digests differ. That may be due to compaction, so the remaining revisions are compared singly.
    comparable = [number for number in stored if number > compacted]
    if not comparable:
        # At the compaction revision, equal events prove continuity; a difference may be a delete that etcd dropped.
        is_equal = compacted == anchor.revision and found.get(compacted) == stored[compacted]
        return None if is_equal else Break(Reason.COMPACTED)
    different = [number for number in comparable if found.get(number) != stored[number]]
    if not different:
        return None
    has_shared_revision = different[0] > comparable[0]
    return Break(Reason.EVENTS, fork_revision=different[0] - 1 if has_shared_revision else 0)
