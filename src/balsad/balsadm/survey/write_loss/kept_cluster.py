"""`KeptCluster`: what is lost with one member that is removed from a running cluster, or replaced.

Usually nothing is, because a quorum has each acknowledged write. The exception is a member that has served on its own,
for example after --force-new-cluster. `Kept` describes the methods. The *samples* are the first and last few writes of
the member's db file, which were looked up in the cluster. In the table, the first row that applies decides.

"They" are the members that keep running. A `position` describes the files of the member that is discarded:

    has_data             its log or its db file could be read
    is_reported          it runs and its files are in use, so this is only what its API reports
    has_own_removal      its log has the entry that removes it, so it was not dropped by force
    has_exact_revision   its db file has every write to a key that its log has
    begins               the index after which its log has entries; 0 if the log is complete
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, is_prefix, may_share_history
from balsad.balsadm.survey.write_loss.kept_data import Kept, whole_history
from balsad.balsadm.survey.write_loss.lost_writes import Loss


@dataclass(frozen=True, slots=True, kw_only=True)
class KeptCluster(Kept):
    """The members that keep running. They were asked after the files were read, so they cannot be behind those.

    the member                                          history
    has only damaged files, and has never joined        UNKNOWN
    has no readable log or db file                      SAME; UNKNOWN if it runs and its files are in use
    is of the cluster that a rebuild has replaced, and  UNKNOWN: its keys may have been deleted since
    was not ahead of that rebuild's source
    has another cluster ID                              DIFFERENT
    has committed or applied more than the cluster      DIFFERENT
    has removed a member of the cluster                 DIFFERENT
    has no readable keys                                SAME
    anything else                                       by the samples

    A member of the cluster's history loses nothing.
    """

    # The state of the remaining members. It keeps these defaults, unused, if the discarded member has no data.
    cluster_id: int = 0
    index: int = 0
    revision: int = 0
    member_ids: frozenset[str] = frozenset()
    samples: Match = Match.UNKNOWN
    """Whether they have the writes sampled from the member's db file."""
    has_last_write: bool = False
    """Whether they have the last write of that file."""
    is_former_member: bool = False
    """Whether its files belong to a member that they had removed before this operation."""
    is_unidentified: bool = False
    """Whether its files are unreadable, and it has never joined them. The files may be those of an earlier cluster."""
    precedes_rebuild: bool = False
    """Whether its files are of the cluster that they have replaced, and end at or before the source of theirs."""
    read_log: Callable[[], DataPosition | None] = lambda: None
    """Transfers the log of one of them, or returns None. Only a plan calls it."""

    def may_have_left_behind(self, position: DataPosition) -> bool:
        """Whether the cluster may have dropped this member by force, and lack its last writes.

        --force-new-cluster removes the other members without their knowledge, and without their last writes.
        """
        if not self.is_former_member or position.has_own_removal:
            return False
        # That flag keeps one voter, so at most one of the voters that this member knew can remain. If it knew only one
        # voter, it was a learner, and has only what that voter has sent.
        may_be_forced = len(position.voters & self.member_ids) <= 1 and len(position.voters) != 1
        # Even then nothing is lost if the cluster has the last write of its db file, and its log has no later one.
        return may_be_forced and not (self.has_last_write and position.has_exact_revision)

    def is_conclusive(self, position: DataPosition) -> bool:
        """Whether the estimate is final, so that the keys of the member need not be compared with the cluster."""
        if position.is_reported or self.is_unidentified:
            return True  # its keys cannot be read, so its history stays UNKNOWN
        if self.may_have_left_behind(position):
            return False
        if position.has_intact_db and not self.has_last_write:
            # The cluster lacks its last write. Equal logs would prove nothing: members that were restored from
            # different snapshots share a log.
            return False
        log = self.read_log()  # of a remaining member
        is_db_missing = not position.has_db and not position.db_reason  # absent, as opposed to damaged
        # Without a db file, a log that lacks its beginning cannot be applied, so there are no keys to compare.
        if is_db_missing and position.begins > 0:
            return log is None or may_share_history(log, position)
        # Otherwise the member's log must be an earlier state of the cluster's.
        return log is not None and is_prefix(position, log)

    def history(self, position: DataPosition) -> Match:
        """Return whether the member's data is of the cluster's history, by the table above."""
        if self.is_unidentified:
            return Match.UNKNOWN
        if not position.has_data:
            return Match.UNKNOWN if position.is_reported else Match.SAME
        if self.precedes_rebuild and self.samples is not Match.DIFFERENT:
            return Match.UNKNOWN
        if self._contradicts_cluster(position):
            return Match.DIFFERENT
        return self.samples if position.revision > 1 else Match.SAME  # an empty store has revision 1

    def _contradicts_cluster(self, position: DataPosition) -> bool:
        """Whether one of the table's three DIFFERENT rows applies."""
        has_other_id = position.cluster_id not in (0, self.cluster_id)  # 0: it has no log, which stores the ID
        is_ahead = position.commit > self.index or position.db_revision > self.revision
        has_removed_member = any(member_id in self.member_ids for member_id in position.removed)
        return has_other_id or is_ahead or has_removed_member

    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the member's lost writes; None if none are known."""
        return whole_history(position) if self.history(position) is Match.DIFFERENT else None

    def follows(self, position: DataPosition) -> bool:
        """Whether the kept data will also get the writes that the member accepts from now on."""
        return self.history(position) is not Match.DIFFERENT

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        """Whether each acknowledged write is in the kept data, or in one of these members' files."""
        return True
