"""`KeptLog`: what the other members lose if a new cluster is made from one member's data. It reads nothing.

`recover` asks this before it discards their data. For example, the source's log ends at index 60, and another member
also has puts at 61 and 62: it loses these two. A member with a DIFFERENT history loses all its writes.

A member's *samples* are the first and last few writes of its db file, which were looked
up in the source. A running pod, whose files cannot be read, only *reports* its position through the API.
In the table, the first row that applies decides.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import (
    Match,
    compare_logs,
    have_one_history,
)
from balsad.balsadm.survey.write_loss.kept_data import Kept, covers_newest, lost_entries, lost_revisions, whole_history
from balsad.balsadm.survey.write_loss.lost_writes import Loss, LossKind


@dataclass(frozen=True, slots=True)
class KeptLog(Kept):
    """The data of one member, the source, from which a new cluster is made.

    the member                                          loses
    has another history                                 all its writes
    has no readable log                                 at least the revisions above the source's
    its db file is ahead of its log and of the source   the revisions above the source's
    its log ends no later than the source's             nothing
    it or the source only reports its position          the revisions above the source's
    its log overlaps the source's                       the writes after the last common entry
    has no readable db file                             all its writes
    anything else                                       at most the revisions above the source's db

    The logs decide the history (histories.py), or else the samples.
    """

    source: DataPosition
    follows_source: bool = False
    """Whether the source is yet to be copied, so that its further writes are kept too."""
    follows_newest: bool = False
    """Whether the source is chosen again once all members have stopped, so that any of them may become it."""
    samples: Mapping[str, Match] = field(default_factory=dict)
    """By name, whether the source has a member's sampled writes. Only the members with writes have an entry."""

    def is_source(self, position: DataPosition) -> bool:
        return position.name == self.source.name

    def is_conclusive(self, position: DataPosition) -> bool:
        if not position.has_applied_writes:
            return True  # it has only its log, which `lacks` compares
        if self._are_files_in_use(position):
            return True  # they cannot be read, so its history stays UNKNOWN
        # A member can have the source's log and yet other keys, so an intact db file must agree too.
        db_agrees = bool(position.db_reason) or self.samples.get(position.name) is Match.SAME
        return db_agrees and have_one_history(position, self.source)

    def _are_files_in_use(self, position: DataPosition) -> bool:
        """Whether the member or the source is a running pod, which only reports its position."""
        return position.is_reported or self.source.is_reported

    def history(self, position: DataPosition) -> Match:
        by_logs = compare_logs(self.source, position) if position.has_log else Match.UNKNOWN
        return self.samples.get(position.name, Match.SAME) if by_logs is Match.UNKNOWN else by_logs

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        source = self.source
        if self.history(position) is Match.DIFFERENT:
            return whole_history(position)
        if not position.has_log:
            return lost_revisions(position, source.revision) if source.has_known_revision else None
        if position.is_log_truncated and (revisions := lost_revisions(position, source.revision)):
            return revisions  # before the next rule, for which the truncated log would seem to be behind
        if position.end <= source.end:
            return None  # Raft's own rule: the more recent log has all that the other one has acknowledged
        return self._loss_of_newer_log(position)

    def _loss_of_newer_log(self, position: DataPosition) -> Loss | None:
        """Apply the table's last four rows to a member whose log ends later than the source's."""
        source = self.source
        if self._are_files_in_use(position):
            return lost_revisions(position, source.revision, source_may_have_more=source.is_reported)
        if (common := _last_common_index(source, position)) is not None:
            return lost_entries(position, common)
        if not position.has_known_revision:
            return whole_history(position)
        # The logs do not overlap. Without a higher revision, it may still have writes to users or leases.
        revisions = lost_revisions(position, source.db_revision, source_may_have_more=not source.has_exact_revision)
        return revisions or lost_entries(position, source.commit)

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` has compared revisions. A change to users, roles or leases creates none."""
        if (loss := self.lacks(position)) is not None:
            return loss.kind is LossKind.REVISIONS
        return self._are_files_in_use(position) and position.end > self.source.end

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        if self.follows_newest:
            is_cluster_unknown = position.cluster_id == 0  # only a log stores the ID
            return is_cluster_unknown or self._has_related_log(position)
        return self.follows_source and self.is_source(position)

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        """Whether each acknowledged write is in the kept data, or in one of these members' files."""
        return covers_newest([self.source, *filter(self._has_related_log, positions)])

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        """Leave out the members of another history, whose lists describe another cluster, unless none remains."""
        remaining = [position for position in positions if not self._has_log_of_other_history(position)]
        return remaining or positions

    def _has_log_of_other_history(self, position: DataPosition) -> bool:
        return position.has_log and self.history(position) is Match.DIFFERENT

    def _has_related_log(self, position: DataPosition) -> bool:
        """Whether the member has a log that may be of the source's history."""
        return position.has_log and self.history(position) is not Match.DIFFERENT


def _last_common_index(source: DataPosition, position: DataPosition) -> int | None:
    """Find the last entry that both logs have. None if they do not overlap."""
    first = max(source.begins, position.begins)
    for index in reversed(range(first, source.index + 1)):
        if source.term_at(index) == position.term_at(index):
            return index
    return None
