"""Which writes in a member's data are missing from the data that survives an operation.

Everything here is a pure function of evidence that kept_evidence.py has read. The statement in a plan and the data
gate both get their answers from it. In each table, the first row that applies decides.

A member whose history is DIFFERENT loses all its writes. An UNKNOWN history is treated as the same, and the statement
says that it could not be compared. lost_keys.py corrects all this if a member loses writes, or `is_unconfirmed`.

    KeptLog        the data of one member, from which a new cluster is made
    KeptSnapshot   a backup, a snapshot file or salvaged data, from which a new cluster is made
    KeptCluster    the running cluster, from which one member is removed or replaced

A *position* is what a member's files show. If they are in use, it is only *reported*, through the member's API.
The *samples* are the first and last few writes of a member's db file, looked up in the kept data.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from balsad.balsadm.survey.member_files.auth_and_leases import MANY, StateMark
from balsad.balsadm.survey.member_files.histories import (
    Match,
    compare_logs,
    covers_every_quorum,
    has_same_history,
    have_one_revision_count,
    newest_log,
)
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.lost_writes import Bound, Loss, LossKind
from balsad.server.storage import schema


class Kept(ABC):
    """The data that survives."""

    @abstractmethod
    def history(self, position: DataPosition) -> Match:
        """Whether the member's data is of the same history."""

    @abstractmethod
    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the writes in the member's files that are lost; None if the kept data contains them all."""

    @abstractmethod
    def follows(self, position: DataPosition) -> bool:
        """Whether it will also contain the writes that the member accepts from now on."""

    @abstractmethod
    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        """Whether every acknowledged write is in it, or in one of these members' files."""

    def is_source(self, position: DataPosition) -> bool:
        """Whether it is made of this member's data."""
        return False

    def is_unconfirmed(self, position: DataPosition) -> bool:
        """Whether only a comparison of all keys can show that it has the writes in the member's db file."""
        return self.history(position) is not Match.SAME

    def can_compare(self, position: DataPosition) -> bool:
        """Whether enough of the member's files is readable for `lacks` to be complete."""
        return position.has_log

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        """Select the members whose member lists show who else may have had writes."""
        return positions

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` may omit changes to users, roles and leases."""
        return False


# ---- the log of one member


@dataclass(frozen=True, slots=True)
class KeptLog(Kept):
    """The data of one member, the source, from which a new cluster is made.

    the member                                          history         loses
    its sampled writes differ from the source's         DIFFERENT
    has no readable log                                 by the samples  at least the revisions above the source's
    its log contradicts the source's (histories.py)     DIFFERENT
    its db file is ahead of its log and of the source   by the samples  the revisions above the source's
    its log ends no later than the source's             by the samples  nothing
    it or the source only reports its position          by the samples  the revisions above the source's
    its log overlaps the source's                       by the samples  the writes after the last common entry
    has no readable db file                             by the samples  all its writes
    anything else                                       by the samples  at most the revisions above the source's db

    Without samples, the history is the SAME: they are left out if the logs share a request, or there are no keys.
    """

    source: DataPosition
    follows_source: bool = False
    """Whether the source is yet to be copied."""
    follows_newest: bool = False
    """Whether the source is chosen again once all members have stopped."""
    samples: Mapping[str, Match] = field(default_factory=dict)
    """By name, for each member that `needs_samples`: whether the source has the writes sampled from its db file."""
    confirmed: frozenset[str] = frozenset()
    """The members whose last sampled write the source has, or whose log it shares without a sample that differs."""

    def is_source(self, position: DataPosition) -> bool:
        return position.name == self.source.name

    def is_unconfirmed(self, position: DataPosition) -> bool:
        if not position.has_applied_writes or position.is_reported or self.source.is_reported:
            return False
        return position.name not in self.confirmed or not have_one_revision_count(position, self.source)

    def needs_samples(self, position: DataPosition) -> bool:
        """Whether it has keys, and the logs leave its history open."""
        if position.revision <= 1 or (position.name, position.end) == (self.source.name, self.source.end):
            return False
        return not position.has_log or compare_logs(self.source, position) is Match.UNKNOWN

    def history(self, position: DataPosition) -> Match:
        if position.has_log and not has_same_history(self.source, position):
            return Match.DIFFERENT
        return self.samples.get(position.name, Match.SAME)

    def lacks(self, position: DataPosition) -> Loss | None:
        source = self.source
        if self.history(position) is Match.DIFFERENT:
            return whole_history(position)
        if not position.has_log:
            return _lost_revisions(position, source.revision) if source.has_known_revision else None
        if position.is_log_truncated and (revisions := _lost_revisions(position, source.revision)):
            return revisions
        if position.end <= source.end:
            return None  # Raft's own rule: the more recent log has all that the other one has acknowledged
        if source.is_reported or position.is_reported:
            return _lost_revisions(position, source.revision, source_may_have_more=source.is_reported)
        if (common := _last_common_index(source, position)) is not None:
            return _lost_entries(position, common)
        if not position.has_known_revision:
            return whole_history(position)
        # The logs do not overlap. Without a higher revision, it may still have writes to users or leases.
        revisions = _lost_revisions(position, source.db_revision, source_may_have_more=not source.has_exact_revision)
        return revisions or _lost_entries(position, source.commit)

    def covers_only_keys(self, position: DataPosition) -> bool:
        if (loss := self.lacks(position)) is not None:
            return loss.kind is LossKind.REVISIONS
        is_reported = self.source.is_reported or position.is_reported
        return is_reported and position.end > self.source.end

    def follows(self, position: DataPosition) -> bool:
        if self.follows_newest:
            return not position.cluster_id or self._is_related(position)  # without a log, it has no cluster ID
        return self.follows_source and position.name == self.source.name

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return _covers_newest([self.source, *filter(self._is_related, positions)])

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        return [log for log in positions if not log.has_log or self._is_related(log)] or positions

    def _is_related(self, position: DataPosition) -> bool:
        """Whether the member has a log that may be of the source's history."""
        return position.has_log and self.history(position) is not Match.DIFFERENT


def _last_common_index(source: DataPosition, position: DataPosition) -> int | None:
    """Find the last entry that both logs have. None if they do not overlap."""
    first = max(source.begins, position.begins)
    for index in reversed(range(first, source.index + 1)):
        if source.term_at(index) == position.term_at(index):
            return index
    return None


# ---- a snapshot


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotMark:
    """Where a snapshot ends, and what shows that a member's data continues it. A snapshot has no cluster ID."""

    revision: int = 0
    member_ids: tuple[str, ...] = ()
    last_row: str = ""
    """The key of its newest row in the bucket `key`, in hexadecimal."""
    last_row_crc: int = 0
    is_partial: bool = False
    """Whether it was salvaged, and may lack writes below its revision."""
    salvaged_from: str = ""
    """The fingerprint of the files that it was salvaged from."""
    state: StateMark = field(default_factory=StateMark)
    earlier: tuple[tuple[str, str], ...] = ()
    """The `write_mark` and `Match` of each member that was behind it, and had sampled writes that it has too."""

    @property
    def last_row_revision(self) -> int:
        return schema.decode_revision(bytes.fromhex(self.last_row))[0] if self.last_row else 0

    def has_all_of(self, position: DataPosition) -> bool:
        """Whether it was salvaged without a loss from the files as they are now."""
        is_origin = bool(self.salvaged_from) and self.salvaged_from == position.fingerprint
        return is_origin and not self.is_partial and position.db_revision <= self.revision


def write_mark(position: DataPosition) -> str:
    """Return a text that changes when the member accepts a write, but not in an election."""
    return f"{position.name} {position.cluster_id:x} {position.last_write} {position.revision}"


class LastRow(Enum):
    """What a member's db file has in the place of a snapshot's last row."""

    EQUAL = auto()
    OTHER = auto()
    ABSENT = auto()
    UNREAD = auto()
    """The file has not reached that revision, or could not be read."""


def continues_snapshot(mark: SnapshotMark, position: DataPosition, row: LastRow) -> Match:
    """Decide from one member's files whether its history contains the snapshot.

    The proof is the snapshot's last write, its last `row`. Without that, other member IDs show another history.
    Equal ones prove nothing: a reinstallation or `etcdutl snapshot restore` can repeat them.
    """
    if mark.has_all_of(position):
        return Match.SAME
    if position.revision < max(1, mark.revision):
        return Match.DIFFERENT
    has_same_ids = not mark.member_ids or any(member.id in mark.member_ids for member in position.members)
    if mark.revision <= 1:  # an empty snapshot has no row
        return Match.SAME if has_same_ids else Match.DIFFERENT
    if position.is_reported:
        return Match.UNKNOWN
    is_compacted = mark.last_row_revision <= position.compacted
    if is_compacted and not has_same_ids:
        return Match.DIFFERENT
    if row is LastRow.EQUAL:
        return Match.SAME
    if row is LastRow.OTHER or (row is LastRow.ABSENT and not is_compacted):
        return Match.DIFFERENT
    return Match.UNKNOWN if has_same_ids else Match.DIFFERENT


def compare_auth(mark: SnapshotMark, position: DataPosition) -> Match:
    """Whether the snapshot has all changes to the users and roles of a member of its history."""
    kept, own = mark.state, position.state
    if not kept.is_auth_known or not own.is_auth_known:
        return Match.UNKNOWN
    if own.has_pending_auth:
        return Match.DIFFERENT
    is_behind = own.auth_revision < kept.auth_revision and position.revision <= mark.revision
    return Match.SAME if own.auth_digest == kept.auth_digest or is_behind else Match.DIFFERENT


def compare_leases(mark: SnapshotMark, position: DataPosition) -> Match:
    """Whether the snapshot has the same leases as a member of its history."""
    kept, own = mark.state, position.state
    if not kept.are_leases_known or not own.are_leases_known:
        return Match.UNKNOWN
    if kept.lease_digest != own.lease_digest:
        return Match.DIFFERENT
    return Match.UNKNOWN if own.lease_digest == MANY else Match.SAME


@dataclass(frozen=True, slots=True)
class KeptSnapshot(Kept):
    """A backup, a snapshot file or salvaged data, from which a new cluster is made.

    A member of the snapshot's history loses the revisions above it, and its changes to users, roles and leases.
    """

    mark: SnapshotMark
    verdicts: Sequence[tuple[DataPosition, Match]]
    """Each examined member, with the result of `continues_snapshot`."""

    def is_source(self, position: DataPosition) -> bool:
        return self.mark.has_all_of(position)

    def is_unconfirmed(self, position: DataPosition) -> bool:
        return position.has_known_revision and self.history(position) is not Match.SAME

    def history(self, position: DataPosition) -> Match:
        """Take the member's own verdict or, unless its db file refutes it, a better one of a member of its history."""
        by_last_row = next(verdict for other, verdict in self.verdicts if other == position)
        by_samples = dict(self.mark.earlier).get(write_mark(position))  # only for a member behind the snapshot
        own = by_last_row if by_samples is None else Match(by_samples)
        is_refuted = by_last_row is Match.DIFFERENT and position.db_revision >= self.mark.revision
        if is_refuted or not position.has_log:
            return own

        # Another member of its history can vouch for one that is behind.
        verdicts = {own}
        for other, verdict in self.verdicts:
            if other.has_log and has_same_history(other, position):
                verdicts.add(verdict)
        if Match.SAME in verdicts:
            return Match.SAME
        return Match.UNKNOWN if Match.UNKNOWN in verdicts else Match.DIFFERENT

    def lacks(self, position: DataPosition) -> Loss | None:
        if not position.has_known_revision or self.mark.has_all_of(position):
            return None
        if self.history(position) is Match.DIFFERENT:
            return whole_history(position)
        loss = _lost_revisions(position, max(1, self.mark.revision))
        auth, leases = (verdict is Match.DIFFERENT for verdict in self._compare_state(position))
        if auth or leases:
            return replace(loss or _loss(position, LossKind.NO_KEYS, 0), auth=auth, leases=leases)
        return loss

    def covers_only_keys(self, position: DataPosition) -> bool:
        return self.history(position) is not Match.DIFFERENT and Match.UNKNOWN in self._compare_state(position)

    def _compare_state(self, position: DataPosition) -> tuple[Match, Match]:
        """Return the verdicts on the member's users and roles, and on its leases."""
        mark = self.mark
        if position.revision < mark.revision:
            # A member that is behind has nothing newer, except perhaps users and roles.
            has_newer_auth = mark.state.is_auth_known and position.state.auth_revision > mark.state.auth_revision
            auth = compare_auth(mark, position) if has_newer_auth else Match.SAME
            return auth, Match.SAME
        if mark.has_all_of(position):
            return Match.SAME, Match.SAME
        return compare_auth(mark, position), compare_leases(mark, position)

    def follows(self, position: DataPosition) -> bool:
        return False

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        if len(self.mark.member_ids) == 1 and any(map(self.mark.has_all_of, positions)):
            return True  # the only member was salvaged without a loss
        return not self.mark.is_partial and _covers_newest(list(filter(self.can_compare, positions)))

    def can_compare(self, position: DataPosition) -> bool:
        if not position.has_log or self.mark.is_partial:
            return False
        if position.has_known_revision:
            return True
        # Without a db file, its log must be a part of the one that was salvaged.
        salvaged = (log for log, _ in self.verdicts if self.mark.has_all_of(log))
        return any(position.end <= log.end and compare_logs(log, position) is Match.SAME for log in salvaged)


# ---- the running cluster


@dataclass(frozen=True, slots=True, kw_only=True)
class KeptCluster(Kept):
    """The members that keep running. They were asked after the files were read, so they cannot be behind those.

    the member                                          history
    has neither a log nor a db file                     SAME; UNKNOWN if it runs and its files are in use
    has another cluster ID                              DIFFERENT
    has committed or applied more than the cluster      DIFFERENT
    has removed a member of the cluster                 DIFFERENT
    has no keys, and no sample differs                  SAME
    anything else                                       by the samples

    A member of the cluster's history loses nothing.
    """

    cluster_id: int = 0
    index: int = 0
    revision: int = 0
    member_ids: frozenset[str] = frozenset()
    samples: Match = Match.UNKNOWN
    """Whether they have the writes sampled from the member's db file."""
    has_last_write: bool = False
    """Whether they have the last write of that file."""

    def is_unconfirmed(self, position: DataPosition) -> bool:
        return position.has_applied_writes and not position.is_reported and not self.has_last_write

    def history(self, position: DataPosition) -> Match:
        if not position.has_data:
            return Match.UNKNOWN if position.is_reported else Match.SAME
        is_ahead = position.commit > self.index or position.db_revision > self.revision
        has_split = not self.member_ids.isdisjoint(position.removed)  # --force-new-cluster
        has_other_id = bool(position.cluster_id) and position.cluster_id != self.cluster_id  # only a log has the ID
        if has_other_id or is_ahead or has_split:
            return Match.DIFFERENT
        if position.revision <= 1 and self.samples is Match.UNKNOWN:
            return Match.SAME
        return self.samples

    def lacks(self, position: DataPosition) -> Loss | None:
        return None if self.follows(position) else whole_history(position)

    def follows(self, position: DataPosition) -> bool:
        return self.history(position) is not Match.DIFFERENT

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return True


# ---- the size of a loss


def _lost_entries(position: DataPosition, after: int) -> Loss | None:
    """Describe the loss of the logged writes after an index; None if there are none."""
    count = sum(index > after for index in position.writes)
    return _loss(position, LossKind.ENTRIES, count) if count else None


def _lost_revisions(position: DataPosition, after: int, *, source_may_have_more: bool = False) -> Loss | None:
    """Describe the loss of the member's revisions above `after`; None if there are none."""
    if position.revision <= after:
        return None
    if not position.has_log or position.is_reported:  # its log may have more
        bound = Bound.AT_LEAST
    elif source_may_have_more or not position.has_exact_revision:
        bound = Bound.AT_MOST
    else:
        bound = Bound.EXACT
    return replace(_loss(position, LossKind.REVISIONS, position.revision - after, after + 1), bound=bound)


def whole_history(position: DataPosition) -> Loss | None:
    """Describe the loss of all of a member's writes; None if it has none."""
    if not position.has_writes:
        return None
    if not position.has_known_revision:  # its db cannot be read
        has_whole_log = position.begins == 0
        return _loss(position, LossKind.ENTRIES, len(position.writes) if has_whole_log else position.index)
    # The first write to a key has revision 2. Writes to users and leases have none.
    count = max(position.revision - 1, len(position.writes))
    loss = _loss(position, LossKind.HISTORY, count, min(2, position.revision))
    return loss if position.has_log else replace(loss, bound=Bound.AT_LEAST)


def _loss(position: DataPosition, kind: LossKind, count: int, first_revision: int = 0) -> Loss:
    return Loss(
        member=position.name,
        kind=kind,
        cluster_id=f"{position.cluster_id:x}",
        count=count,
        first_revision=first_revision,
        last_revision=position.revision,
        last_write=position.last_write,
    )


def _covers_newest(positions: Sequence[DataPosition]) -> bool:
    """Whether these logs have each acknowledged write of the cluster to which most of them belong."""
    return bool(positions) and covers_every_quorum(newest_log(positions), positions)
