"""Chains within one timeline: the full backup and the segments that lead to a revision.

    full backup 100   segments 101-180 181-260 261-300   350-400
                      '--------- reach: 300 --------'    '- after a gap: needs a full backup from 349 on

Segments may overlap after a takeover or a merge. Of those that continue a chain, the one that reaches furthest is used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import takewhile
from typing import Final

from balsad.balsadm.backup.formats.observations import AuthState
from balsad.balsadm.backup.formats.segment import Segment

NO_LIMIT: Final = 1 << 63


@dataclass(frozen=True, slots=True)
class Base:
    """A full backup in a chain: it contains all revisions from `compacted` to `revision`."""

    name: str
    revision: int
    compacted: int
    time_ms: int
    auth: AuthState | None = None
    sequence: int = 0
    """Its number within the timeline."""
    limit: int = NO_LIMIT
    """Segments must not extend it beyond this revision: they may belong to another history."""

    @property
    def position(self) -> tuple[int, int, int]:
        """The key that sorts full backups from oldest to newest."""
        return self.revision, self.sequence, self.time_ms


@dataclass(frozen=True, slots=True)
class Gap:
    """A range of revisions, first and last included."""

    first: int
    last: int


@dataclass(frozen=True, slots=True)
class Chain:
    """A full backup and the segments from it to `revision`; no segments if the backup contains that revision."""

    base: Base
    segments: tuple[Segment, ...]
    revision: int
    joint: Segment | None = None
    """A segment that also contains the backup's last revision.

    A restore uses it to check that both have one history.
    """
    users_from: Base | None = None
    """Another full backup, which supplies users, roles and the authentication switch."""

    @property
    def users_base(self) -> Base:
        return self.users_from or self.base


class NoChainError(Exception):
    """No full backup and segments lead to a revision."""


def following(segments: Iterable[Segment], revision: int) -> list[Segment]:
    """The consecutive segments after a revision, each reaching as far as possible."""
    consecutive: list[Segment] = []
    # `revision` advances to the end of `consecutive`. `best` is the segment that reaches furthest among those that
    # continue it. It is accepted once a segment begins too late to compete with it.
    best: Segment | None = None
    for segment in sorted(segments):
        if segment.last <= revision:
            continue
        if segment.first > revision + 1 and best is not None:
            consecutive.append(best)
            revision, best = best.last, None
        if segment.first > revision + 1:
            return consecutive
        if segment.last > revision and (best is None or segment.last > best.last):
            best = segment
    return [*consecutive, best] if best is not None else consecutive


def gaps(segments: Iterable[Segment], first: int, last: int) -> list[Gap]:
    """The revisions from `first` to `last` that no segment contains."""
    missing = []
    uncovered_from = first
    for segment in sorted(segments):
        if segment.first > last:
            break
        if segment.first > uncovered_from:
            missing.append(Gap(uncovered_from, segment.first - 1))
        uncovered_from = max(uncovered_from, segment.last + 1)
    return [*missing, Gap(uncovered_from, last)] if uncovered_from <= last else missing


def extend(base: Base, segments: Sequence[Segment], up_to: int = NO_LIMIT) -> Chain:
    """The longest chain from a full backup that ends at or before `up_to`."""
    limit = min(base.limit, up_to)
    if limit <= base.revision:
        return Chain(base, (), base.revision)
    consecutive = following((segment for segment in segments if segment.first <= limit), base.revision)
    if not consecutive:
        return Chain(base, (), base.revision)
    candidates = (consecutive[0], *segments)
    joint = next((segment for segment in candidates if segment.first <= base.revision <= segment.last), None)
    return Chain(base, tuple(consecutive), min(limit, consecutive[-1].last), joint)


def reach(bases: Sequence[Base], segments: Sequence[Segment], up_to: int = NO_LIMIT) -> Chain | None:
    """The shortest chain to the highest revision that can be restored; None without a full backup."""
    best: Chain | None = None
    for base in sorted(bases, key=lambda base: base.position, reverse=True):
        chain = extend(base, segments, up_to)
        if best is None or chain.revision > best.revision:
            best = chain
        if base.limit == NO_LIMIT:
            break  # An older backup would need the same segments, and more.
    return best


def chain_to(bases: Sequence[Base], segments: Sequence[Segment], revision: int) -> Chain:
    """The shortest chain to a revision. Raises NoChainError."""
    chain = reach([base for base in bases if base.revision <= revision], segments, revision)
    if chain is not None and chain.revision == revision:
        return chain
    # A later full backup contains the revisions that were not compacted when it was taken.
    later = [base for base in bases if base.compacted <= revision < base.revision]
    if later:
        return Chain(min(later, key=lambda base: base.position), (), revision)
    raise NoChainError(revision)


@dataclass(frozen=True, slots=True)
class Span:
    """Consecutive revisions that can be restored, with the times of both ends."""

    first: int
    last: int
    first_ms: int
    last_ms: int


def longest_chains(bases: Sequence[Base], segments: Sequence[Segment]) -> Iterator[Chain]:
    """The chain of each full backup, oldest first, except those that are the tail of an earlier one."""
    previous: Chain | None = None
    first = min((segment.first for segment in segments), default=NO_LIMIT)
    for base in sorted(bases, key=lambda base: base.position):
        if previous is None or base.revision >= previous.revision or base.limit != previous.base.limit:
            # A backup that ends before the oldest segment, with a gap, cannot be extended: the search is skipped.
            previous = extend(base, segments if base.revision + 1 >= first else ())
            yield previous


def spans(bases: Sequence[Base], segments: Sequence[Segment]) -> list[Span]:
    """The revisions that can be restored, in order, from the oldest full backup on."""
    restorable: list[Span] = []
    for chain in longest_chains(bases, segments):
        base = chain.base
        last_ms = chain.segments[-1].time_ms if chain.segments else base.time_ms
        # A backup also contains its uncompacted revisions. If they reach back to the last span, it continues that.
        if restorable and base.compacted <= restorable[-1].last + 1:
            previous = restorable[-1]
            if chain.revision > previous.last:
                restorable[-1] = Span(previous.first, chain.revision, previous.first_ms, last_ms)
        else:
            first = base.compacted if restorable else base.revision
            restorable.append(Span(first, chain.revision, base.time_ms, last_ms))
    return restorable


def expired(bases: Sequence[Base], segments: Sequence[Segment], before_ms: int) -> list[Segment]:
    """The oldest segments, as far as no time from `before_ms` on needs them.

    They end at the last full backup before that time. Without one, all are kept: their backup may be damaged, and be
    put back. The `joint` of a chain that remains, or that the next segment will begin, is never included.
    """
    start = max((base.revision for base in bases if base.time_ms <= before_ms), default=0)
    removable = list(takewhile(lambda segment: segment.last <= start, sorted(segments)))
    if not removable:
        return removable
    is_joint = any(base.revision == removable[-1].last for base in bases)
    is_chain_needed = len(removable) < len(segments) or removable[-1].time_ms >= before_ms
    if is_joint and is_chain_needed:
        removable.pop()
    return removable
