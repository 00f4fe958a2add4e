"""`Kept`: the questions that are asked about the data that survives an operation, before a member's data is discarded.

    kept_log.py        the data of one member, from which a new cluster is made
    kept_snapshot.py   a backup, a snapshot file or salvaged data, from which a new cluster is made
    kept_cluster.py    the running cluster, from which one member is removed or replaced

For example, a survivor's log ends at index 100, and a member's at 120. If the logs agree, the member's `history` is the
SAME, and the survivor `lacks` its last 20 entries. If they contradict each other, its history is DIFFERENT, and all its
writes are lost. UNKNOWN is counted like SAME, and the plan says that it is uncertain unless the keys decide.

A `position` is what one member's files show. The answers are cheap, because the data gate repeats them in the outage.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import (
    Match,
    covers_every_quorum,
    newest_log,
)
from balsad.balsadm.survey.write_loss.lost_writes import Bound, Loss, LossKind


class Kept(ABC):
    """An estimate of what the surviving data has of each member's writes. Below, "it" is that data."""

    @abstractmethod
    def history(self, position: DataPosition) -> Match:
        """Whether the member's data is of the same history."""

    @abstractmethod
    def lacks(self, position: DataPosition) -> Loss | None:
        """Return the writes in the member's files that are lost; None if the kept data contains them all."""

    @abstractmethod
    def follows(self, position: DataPosition) -> bool:
        """Whether it will also get the writes that the member accepts from now on. A snapshot never does."""

    @abstractmethod
    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        """Whether every acknowledged write is in it, or in one of these members' files."""

    def is_edited(self) -> bool:
        """Whether keys with leases, or Patroni's, were removed or replaced in it. They then prove no other history."""
        return False

    def is_source(self, position: DataPosition) -> bool:
        """Whether it is made of this member's data."""
        return False

    def is_conclusive(self, position: DataPosition) -> bool:
        """Whether no keys need be compared: the member has no db file, or its log is a prefix of the kept one."""
        return not position.has_known_revision

    def may_have_left_behind(self, position: DataPosition) -> bool:
        """Whether it may have continued without the member's last writes, even if the member looks merely behind."""
        return False

    def can_compare(self, position: DataPosition) -> bool:
        """Whether enough of the member's files is readable for `lacks` to be complete."""
        return position.has_log

    def witnesses(self, positions: Sequence[DataPosition]) -> Sequence[DataPosition]:
        """Select the members whose member lists name the others that may have had writes, if it is not complete."""
        return positions

    def covers_only_keys(self, position: DataPosition) -> bool:
        """Whether `lacks` may omit changes to users, roles and leases."""
        return False


def write_mark(position: DataPosition) -> str:
    """Return a text that changes when the member accepts a write, but not in an election."""
    return f"{position.name} {position.cluster_id:x} {position.last_write} {position.revision}"


def covers_newest(positions: Sequence[DataPosition]) -> bool:
    """Whether these logs have each acknowledged write of the cluster to which most of them belong."""
    return bool(positions) and covers_every_quorum(newest_log(positions), positions)


# ---- counting the lost writes
#
# Revisions are often only a bound. A write that is still only in the log may fail, and then creates no revision.


def lost_entries(position: DataPosition, after: int) -> Loss | None:
    """Describe the loss of the logged writes after an index; None if there are none."""
    count = sum(index > after for index in position.writes)
    return member_loss(position, LossKind.ENTRIES, count) if count else None


def lost_revisions(position: DataPosition, after: int, *, source_may_have_more: bool = False) -> Loss | None:
    """Describe the loss of the member's revisions above `after`; None if there are none.

    `source_may_have_more` says that `after` is only a lower bound of the revision of the kept data.
    """
    if position.revision <= after:
        return None
    if not position.has_log or position.is_reported:  # its log may have more
        bound = Bound.AT_LEAST
    elif source_may_have_more or not position.has_exact_revision:
        bound = Bound.AT_MOST
    else:
        bound = Bound.EXACT
    return replace(member_loss(position, LossKind.REVISIONS, position.revision - after, after + 1), bound=bound)


def whole_history(position: DataPosition) -> Loss | None:
    """Describe the loss of all of a member's writes; None if it has none."""
    if not position.has_writes:
        return None
    if not position.has_known_revision:  # its db cannot be read
        dropped = position.begins % REVISIONS_AHEAD  # a rebuild skips whole billions of indexes
        return member_loss(position, LossKind.ENTRIES, dropped + len(position.writes))
    # The first write to a key has revision 2. Writes to users and leases have none.
    count = max(position.revision % REVISIONS_AHEAD - 1, len(position.writes))
    loss = member_loss(position, LossKind.HISTORY, count, min(2, position.revision))
    return loss if position.has_log else replace(loss, bound=Bound.AT_LEAST)


def member_loss(position: DataPosition, kind: LossKind, count: int, first_revision: int = 0) -> Loss:
    """Build a `Loss` that records where the member's data ends, so that a later write is noticed."""
    return Loss(
        member=position.name,
        kind=kind,
        cluster_id=f"{position.cluster_id:x}",
        count=count,
        first_revision=first_revision,
        last_revision=position.revision,
        last_write=position.last_write,
    )
