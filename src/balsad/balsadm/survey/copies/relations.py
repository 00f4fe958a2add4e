"""How a copy relates to the current data. Pure functions of what comparison.py has read.

Revision numbers alone cannot show that nothing is lost, because new writes reach any number again. A copy is *apart*
if one of its sampled writes differs from the current data, and none agrees. The first row that applies decides:

    the copy                                                                relation
    is a member's, which has served and is listed as never started          PREDECESSOR
    is apart, and was written before the current data began                 PREDECESSOR; after a week, DIVERGED
    is apart, was written after that, and belongs to no server              FOREIGN
    is apart, and its server's data began before the current data           PREDECESSOR; after a week, DIVERGED
    is apart, and its server's data began after that, within a week         SUCCESSOR
    has a sampled write that differs                                        DIVERGED
    has applied a revision that the current data cannot reach               AHEAD
    has an acknowledged write in its log, and the current log lacks it      DIVERGED
    anything else                                                           CONTAINED
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.cluster.verdict import quorum_of
from balsad.balsadm.survey.copies.model import REVISIONS_AHEAD, CopyKind, DataCopy, Relation
from balsad.balsadm.survey.data.histories import Match
from balsad.balsadm.survey.data.positions import DataPosition

_ESTABLISHED_S: Final = 7 * 86400
"""A cluster that has served for this long is not put behind the data of an earlier installation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CurrentData:
    revision: int
    """It was read after the copies, so no copy of its history is ahead of it."""
    now: float
    began_at: float = 0.0
    """When its oldest member was created or restored; 0 if that is unknown."""
    is_restored: bool = False
    is_rebuilt: bool = False
    """Whether balsadm has installed the data of that member."""
    is_exported: bool = False
    """Whether it was restored from a file that `restore --to-file` had written."""
    declined_until: float = 0.0
    """The operator has preferred it to the files and backups that were written up to this time."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyEvidence:
    applied: int
    """The revision of its db file."""
    samples: Collection[Match] = ()
    has_other_entries: bool = False
    is_forgotten: bool = False
    began_at: float = 0.0
    """When the data of its server was created; 0 if that is unknown."""


def relate(copy: DataCopy, evidence: CopyEvidence, current: CurrentData) -> Relation:
    differs = Match.DIFFERENT in evidence.samples
    if evidence.is_forgotten:
        return Relation.PREDECESSOR
    if differs and Match.SAME not in evidence.samples and current.began_at and copy.written_at:
        if int(copy.written_at) <= current.began_at:
            return before_restart(current.now - current.began_at)
        if copy.kind in (CopyKind.SNAPSHOT, CopyKind.DIRECTORY):
            return Relation.FOREIGN
        if 0 < evidence.began_at < current.began_at and not is_declined(copy, current):
            return before_restart(current.now - current.began_at)
        if evidence.began_at > max(current.began_at, current.now - _ESTABLISHED_S) and not _is_bumped(copy, current):
            return Relation.SUCCESSOR
    if differs:
        return Relation.DIVERGED
    if evidence.applied > current.revision:
        return Relation.AHEAD
    return Relation.DIVERGED if evidence.has_other_entries else Relation.CONTAINED


def _is_bumped(copy: DataCopy, current: CurrentData) -> bool:
    """Whether it was restored or rebuilt, and so has not started from nothing."""
    return copy.revision // REVISIONS_AHEAD > current.revision // REVISIONS_AHEAD


def before_restart(age_s: float) -> Relation:
    """Of the data that a cluster had until it started from nothing, this long ago."""
    return Relation.PREDECESSOR if age_s < _ESTABLISHED_S else Relation.DIVERGED


def may_be_rolled_back(copy: DataCopy, current: CurrentData) -> bool:
    """Whether the members got new data after the copy was written, recently and for no known reason."""
    return predates_new_data(copy.written_at, current.began_at, current.now) and not is_declined(copy, current)


def predates_new_data(written_at: float, began_at: float, now: float) -> bool:
    return 0 < int(written_at) <= began_at and now - began_at < _ESTABLISHED_S


def lacks_replaced_data(copies: Sequence[DataCopy], current: CurrentData) -> bool:
    """Whether a recent restore by hand has replaced data that was not found, so that its loss cannot be seen."""
    if not current.is_restored or current.is_rebuilt or current.is_exported or current.declined_until:
        return False
    files = (copy for copy in copies if copy.kind not in (CopyKind.SNAPSHOT, CopyKind.BACKUP))
    is_found = any(
        copy.is_missed or predates_new_data(copy.written_at, current.began_at, current.now) for copy in files
    )
    return not is_found and current.now - current.began_at < _ESTABLISHED_S


def is_declined(copy: DataCopy, current: CurrentData) -> bool:
    """A rebuild raises the revision. So can a restore by hand, which does not say what it has lost."""
    is_older = copy.revision // REVISIONS_AHEAD < current.revision // REVISIONS_AHEAD
    is_settled = current.is_exported or not predates_new_data(copy.written_at, current.began_at, current.now)
    if is_older and (current.is_rebuilt or (is_settled and copy.kind in (CopyKind.SNAPSHOT, CopyKind.BACKUP))):
        return True
    return copy.kind not in (CopyKind.MEMBER, CopyKind.UNLISTED) and 0 < copy.written_at <= current.declined_until


def unapplied_writes(position: DataPosition, logs: Sequence[DataPosition]) -> list[int]:
    """The indexes of the acknowledged writes that only its log has. The commit index on a disk lags behind."""

    def is_on_quorum(index: int) -> bool:
        if any(log.discarded.get(index) == position.checksums[index] for log in logs):
            return True  # no election has shown that it was not
        holders = {log.member_id for log in logs if log.checksums.get(index) == position.checksums[index]}
        return bool(position.voters) and len(holders) >= quorum_of(len(position.voters))

    unapplied = (index for index in position.writes if index > position.db_index)
    return [index for index in unapplied if index <= position.commit or is_on_quorum(index)]


def count_discarded(position: DataPosition, logs: Sequence[DataPosition]) -> int:
    """The writes that --force-new-cluster has cut from a log, and that no other log has."""
    return sum(all(log.checksums.get(index) != crc for log in logs) for index, crc in position.discarded.items())


def writes_after_fork(current: DataPosition, position: DataPosition) -> list[int]:
    """The indexes of its applied writes after the last request that both logs have. A restored log shares none."""
    shared = [index for index, checksum in position.checksums.items() if current.checksums.get(index) == checksum]
    fork = max(shared, default=position.db_index)
    return [index for index in position.writes if fork < index <= position.db_index]


def lacks_entries(current: DataPosition, position: DataPosition, indexes: Sequence[int]) -> bool:
    """Entries that the current log has already dropped cannot be compared."""
    comparable = [index for index in indexes if current.has_log and index > current.begins]
    return any(current.checksums.get(index) != position.checksums[index] for index in comparable)
