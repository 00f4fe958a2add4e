"""Notices that a cluster has gone back in time, as when all members have started on empty directories.

A cluster's revision never falls, and a rebuild or restore by balsadm raises it. So each probe compares it with one that
the cluster has served earlier. That record follows the cluster upwards, and is lowered only by the operator.
Heartbeats soon pass any revision, so the record also has a sample of the keys, which shows the history (key_sample.py).
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.key_sample import KeySample, has_other_history, take_sample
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
from balsad.errors import RequestError

if TYPE_CHECKING:
    from balsad.client.client import Client

_GROWTH: Final = 1.01
"""The record is written again once the revision has grown by this factor, so that a guard rarely writes it."""
_SAMPLE_S: Final = 60.0
"""A session reads keys at most this often, unless the members are in another term. etcd counts all keys to respond."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setback:
    """A serving cluster is behind a state in which it was seen."""

    unit: str
    """What `present` and `earlier` count: `revision`, or the log's `index` if an older balsadm recorded no revision.

    With `history` they are revisions too, but the cluster has reached `earlier` by other writes than the recorded ones.
    """
    present: int
    earlier: int
    seen_at: str


@dataclass(slots=True)
class SampleCheck:
    """When a session has last found no fault with the recorded sample."""

    terms: frozenset[int] = frozenset()
    at: float = 0.0

    def is_due(self, serving: Sequence[MemberStatus]) -> bool:
        return self.terms != _terms(serving) or time.monotonic() - self.at > _SAMPLE_S

    def mark_passed(self, serving: Sequence[MemberStatus]) -> None:
        self.terms, self.at = _terms(serving), time.monotonic()


class ProgressRecord:
    """Create it before the probe, because another process may record a later revision meanwhile."""

    def __init__(self, cluster: KnownCluster, last_check: SampleCheck) -> None:
        self._name, self._path, self._wanted_id = cluster.name, notes_path(cluster.path), cluster.text("id")
        self._progress = read_progress(self._path, self._name)
        self._memberships = read_notes(self._path, self._name)
        self._last_check = last_check

    async def compare(self, client: Client, probed: Sequence[MemberStatus]) -> Setback | None:
        """Unless the cluster has gone back, record how far it has come. Only healthy voters count."""
        serving, membership = _serving(probed), membership_of(probed, "")
        if not serving or self._wanted_id not in ("", membership.cluster_id):
            return None
        earlier = self._progress
        if earlier is not None and self._wanted_id not in ("", earlier.cluster_id):
            earlier = None  # the operator has put another ID in the cluster file
        highest, lowest = max(member.revision for member in serving), min(member.revision for member in serving)
        if earlier is None:
            if setback := self._by_index(membership, highest):
                return setback
        elif highest < earlier.revision:
            self._last_check.terms = frozenset()  # check the keys as soon as the revision is reached again
            return Setback(unit="revision", present=highest, earlier=earlier.revision, seen_at=earlier.at)

        recorded = sample = None if earlier is None else earlier.keys
        is_new = earlier is None or earlier.cluster_id != membership.cluster_id
        has_grown = earlier is None or lowest > earlier.revision * _GROWTH
        if is_new or self._last_check.is_due(serving):
            with suppress(RequestError):  # as for a user who may not read all keys; the recorded sample is kept
                if (
                    earlier is not None
                    and recorded is not None
                    and await _have_other_history(client, serving, recorded)
                ):
                    return Setback(unit="history", present=highest, earlier=recorded.revision, seen_at=earlier.at)
                if is_new or recorded is None or lowest > recorded.revision * _GROWTH:
                    sample = await take_sample(client, serving) or recorded
            self._last_check.mark_passed(serving)
        if is_new or has_grown or sample != recorded:
            write_progress(self._path, self._name, _progress_of(serving, membership, sample))
        return None

    def _by_index(self, found: Membership, revision: int) -> Setback | None:
        """Detect a setback by the log index, where no revision is recorded.

        A restore by hand also begins a new log, but keeps a revision that so short a log cannot have reached.
        """
        for last in self._memberships[-1:]:
            if last.cluster_id == found.cluster_id and revision <= found.index < last.index:
                return Setback(unit="index", present=found.index, earlier=last.index, seen_at=last.at)
        return None

    async def accept(self, client: Client, probed: Sequence[MemberStatus]) -> None:
        """Make the cluster's present state the reference. Raises Problem."""
        serving, membership = _serving(probed), membership_of(probed, "recover")
        if not serving:
            raise Problem("no-answer", endpoints=", ".join(member.endpoint for member in probed))
        # The member lists of the log that has ended would outrank all later ones.
        kept = [
            old for old in self._memberships if old.cluster_id != membership.cluster_id or old.index <= membership.index
        ]
        sample = None
        with suppress(RequestError):
            sample = await take_sample(client, serving)
        is_written = len(kept) == len(self._memberships) or replace_notes(self._path, self._name, [*kept, membership])
        if not is_written or not write_progress(self._path, self._name, _progress_of(serving, membership, sample)):
            raise Problem("record-unwritable", path=self._path)


def _serving(probed: Sequence[MemberStatus]) -> list[MemberStatus]:
    return [member for member in probed if member.is_healthy and not member.member.isLearner]


def _terms(serving: Sequence[MemberStatus]) -> frozenset[int]:
    return frozenset(member.status.raftTerm for member in serving if member.status is not None)


async def _have_other_history(client: Client, serving: Sequence[MemberStatus], sample: KeySample) -> bool:
    """Whether no member continues the sample's history. A single one that differs has a finding of its own."""
    for member in sorted(serving, key=lambda member: -member.revision):
        if member.revision >= sample.revision and not await has_other_history(client, member, sample):
            return False
    return True


def _progress_of(serving: Sequence[MemberStatus], found: Membership, sample: KeySample | None) -> Progress:
    """Return the progress to record: the lowest revision, because a member with divergent data may be ahead."""
    revision = min(member.revision for member in serving)
    return Progress(cluster_id=found.cluster_id, revision=revision, at=found.at, keys=sample)
