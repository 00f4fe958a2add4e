"""Notices that a cluster has gone back in time, as when all members have started on empty directories.

A cluster's revision never falls, and a rebuild or restore by balsadm raises it. So each probe compares it with one that
the cluster has served earlier. That record follows the cluster upwards, and is lowered only by the operator.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import (
    Membership,
    Progress,
    membership_of,
    notes_path,
    read_notes,
    read_progress,
    replace_notes,
    write_progress,
)
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.config.cluster_file import KnownCluster

_GROWTH: Final = 1.01
"""The record is written again once the revision has grown by this factor, so that a guard rarely writes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setback:
    """A serving cluster is behind a state in which it was seen."""

    unit: str
    """What `present` and `earlier` count: `revision`, or the log's `index` if an older balsadm recorded no revision."""
    present: int
    earlier: int
    seen_at: str


class ProgressRecord:
    """Create it before the probe, because another process may record a later revision meanwhile."""

    def __init__(self, cluster: KnownCluster) -> None:
        self._name, self._path, self._wanted_id = cluster.name, notes_path(cluster.path), cluster.text("id")
        self._progress = read_progress(self._path, self._name)
        self._memberships = read_notes(self._path, self._name)

    def compare(self, probed: Sequence[MemberStatus]) -> Setback | None:
        """Unless the cluster has gone back, record how far it has come. Only healthy voters count."""
        serving, membership = _serving(probed), membership_of(probed, "")
        if not serving or self._wanted_id not in ("", membership.cluster_id):
            return None
        earlier = self._progress
        if earlier is not None and self._wanted_id not in ("", earlier.cluster_id):
            earlier = None  # the operator has put another ID in the cluster file
        highest = max(member.revision for member in serving)
        if earlier is None:
            if setback := self._by_index(membership, highest):
                return setback
        elif highest < earlier.revision:
            return Setback(unit="revision", present=highest, earlier=earlier.revision, seen_at=earlier.at)
        progress = _progress_of(serving, membership)
        if (
            earlier is None
            or earlier.cluster_id != membership.cluster_id
            or progress.revision > earlier.revision * _GROWTH
        ):
            write_progress(self._path, self._name, progress)
        return None

    def _by_index(self, found: Membership, revision: int) -> Setback | None:
        """Detect a setback by the log index, where no revision is recorded.

        A restore by hand also begins a new log, but keeps a revision that so short a log cannot have reached.
        """
        for last in self._memberships[-1:]:
            if last.cluster_id == found.cluster_id and revision <= found.index < last.index:
                return Setback(unit="index", present=found.index, earlier=last.index, seen_at=last.at)
        return None

    def accept(self, probed: Sequence[MemberStatus]) -> None:
        """Make the cluster's present state the reference. Raises Problem."""
        serving, membership = _serving(probed), membership_of(probed, "recover")
        if not serving:
            raise Problem("no-answer", endpoints=", ".join(member.endpoint for member in probed))
        # The member lists of the log that has ended would outrank all later ones.
        kept = [
            old for old in self._memberships if old.cluster_id != membership.cluster_id or old.index <= membership.index
        ]
        is_written = len(kept) == len(self._memberships) or replace_notes(self._path, self._name, [*kept, membership])
        if not is_written or not write_progress(self._path, self._name, _progress_of(serving, membership)):
            raise Problem("record-unwritable", path=self._path)


def _serving(probed: Sequence[MemberStatus]) -> list[MemberStatus]:
    return [member for member in probed if member.is_healthy and not member.member.isLearner]


def _progress_of(serving: Sequence[MemberStatus], found: Membership) -> Progress:
    """Return the progress to record: the lowest revision, because a member with divergent data may be ahead."""
    return Progress(cluster_id=found.cluster_id, revision=min(member.revision for member in serving), at=found.at)
