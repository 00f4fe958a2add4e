"""Decides which leases a restore to a point between two full backups gets, and their TTLs. restore.py calls it.

A watch reports neither grants nor revocations, so the archiver stores a list of all leases now and then (a
`LeaseList`). The leases are those of the last list or full backup before the point, corrected by the restored keys.

A *point* is the revision to restore. Its *chain* is a full backup (the *base*) and the *segments*, files of recorded
changes, that lead to it; `point.stored` has all files of its timeline. A list was read at `time_ms`, while the cluster
had a revision from `first` to `last`. Lists and bases are ordered by `position`: the revision, and then the time.

    read_lists, nearest_lists   find the lists just before and after the point
    read_lease_use              finds which leases have keys in the restored db
    choose_leases               combines both
    find_ttls                   searches further files for the TTLs that are still unknown
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.chain import Base, Chain, following
from balsad.balsadm.backup.catalog.segment_store import UNREADABLE, ChangeStore
from balsad.balsadm.backup.formats.catching_up import lease_ttls_of
from balsad.balsadm.backup.formats.segment import LeaseList, SegmentError, lease_lists, lease_ttls
from balsad.balsadm.backup.restore_points.outcomes import RestorePoint
from balsad.balsadm.backup.verification.verify import fetch
from balsad.balsadm.base.problem import Problem
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_rows import read_rows
from balsad.server.offline.errors import OpsError
from balsad.server.storage.bolt.tree import View

_LATE_SEGMENTS: Final = 3
"""How many further segments are searched for a TTL. If its request failed, the archiver stores it with a later one."""


@dataclass(frozen=True, slots=True)
class LeaseUse:
    attached: set[int]
    """Leases that have keys."""
    emptied: set[int]
    """Leases whose last key was deleted. That is all that a watch shows of a lease's end."""


def read_lease_use(view: View, after_revision: int) -> LeaseUse:
    """Replay the rows of a db to find which leases have keys. Only deletions after `after_revision` count."""
    from balsad.server.proto.kv_pb2 import KeyValue  # most commands that import this module need no protobuf

    # `leased` maps each present key to its lease. `deleted` has the leases that have lost a key by a deletion.
    leased: dict[bytes, int] = {}
    deleted: set[int] = set()
    for rows in read_rows(view):
        tombstones = set(rows.tombstones)
        for at, kv in enumerate(map(KeyValue.FromString, rows.kvs)):
            previous = leased.pop(kv.key, 0)
            if at not in tombstones:  # a put, which shows that the key's previous lease had not ended
                if previous:
                    deleted.discard(previous)
                if kv.lease:
                    leased[kv.key] = kv.lease
            elif previous and rows.revisions[at] > after_revision:
                deleted.add(previous)
    attached = set(leased.values())
    return LeaseUse(attached, deleted - attached)


@dataclass(frozen=True, slots=True)
class NearestLists:
    """The lease lists on both sides of a point. There is no `before` if the point's full backup is nearer."""

    before: LeaseList | None = None
    after: LeaseList | None = None

    @property
    def ttls(self) -> dict[int, int]:
        """The TTLs of both lists by lease ID. The earlier list wins."""
        return {**(self.after.ttls if self.after else {}), **(self.before.ttls if self.before else {})}


def read_lists(store: ChangeStore, point: RestorePoint, on_unreadable: Callable[[str], None]) -> Iterator[LeaseList]:
    """The lists in the segment that has a point's revision, and in its neighbours."""
    # The last two segments of the chain, the one that has the point's revision, and the one that has the next revision.
    # `following(segments, r)` lists the consecutive segments from revision r + 1 on.
    segments = {*point.chain.segments[-2:], *following(point.stored.usable_segments, point.revision - 1)[:1]}
    segments.update(following(point.stored.usable_segments, point.revision)[:1])
    for segment in sorted(segments):
        if segment.last <= point.chain.base.revision <= point.revision:
            continue  # The base is between this segment and the point, so it has newer leases.
        try:
            yield from lease_lists(store.times_and_leases(segment))
        except UNREADABLE:
            on_unreadable(store.prefix + segment.name)


def nearest_lists(lists: Iterable[LeaseList], chain: Chain, time_ms: int | None) -> NearestLists:
    """The lists just before and after a point. Without a time, the last list of the chain's revision counts."""
    before, after, base = None, None, chain.base
    for listed in lists:
        # `chain.revision` is the point's. A list that may have been read on either side of it is not used.
        if listed.last <= chain.revision and (time_ms is None or listed.time_ms <= time_ms):
            if before is None or listed.position >= before.position:
                before = listed
        elif listed.first >= chain.revision and (after is None or listed.position < after.position):
            after = listed
    # A base may also be after the point. If it is before the point and not older than the list, its leases count
    # instead.
    is_base_before = base.revision <= chain.revision and (time_ms is None or base.time_ms <= time_ms)
    if before is not None and is_base_before and before.position <= (base.revision, base.time_ms):
        before = None
    return NearestLists(before, after)


def choose_leases(built: Mapping[int, int], use: LeaseUse, lists: NearestLists) -> tuple[dict[int, int], set[int]]:
    """The TTLs of a point's leases, and the leases that are presumed to have ended. `built` are those in its db.

    A lease that has lost its last key may have ended, unless a later list has it. If an ended lease came back, its
    holder could renew it and assume that it still has its lock.
    """
    leases = dict(built)
    # The list before the point is newer than the backup: only its leases remain, and those that have keys.
    if lists.before is not None:
        known = leases | lists.ttls
        leases = {lease: known[lease] for lease in known if lease in use.attached or lease in lists.before.ttls}
    # A lease that has lost its last key has ended, unless the list after the point still has it.
    listed_later = lists.after.ttls if lists.after else {}
    ended = (use.emptied & leases.keys()) - listed_later.keys()
    # Such a lease that the later list has was alive at the point: add it if it is missing.
    leases = {lease: listed_later[lease] for lease in use.emptied & listed_later.keys()} | leases
    return {lease: ttl_s for lease, ttl_s in leases.items() if lease not in ended}, ended


def find_ttls(
    archive: Archive, store: ChangeStore, point: RestorePoint, identities: Sequence[Any], leases: Set[int], path: str
) -> dict[int, int]:
    """Search for the TTLs of `leases`: in the segments from the point on, then in the other full backup next to it.

    `identities` are the keys that decrypt that backup, and `path` is where it is stored temporarily. An unreadable file
    is skipped: the keys do not depend on it, and the caller reports what remains unknown.
    """
    ttls: dict[int, int] = {}
    for segment in following(point.stored.usable_segments, point.revision - 1)[: 1 + _LATE_SEGMENTS]:
        with suppress(Problem, SegmentError):
            ttls = lease_ttls(store.times_and_leases(segment)) | ttls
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
