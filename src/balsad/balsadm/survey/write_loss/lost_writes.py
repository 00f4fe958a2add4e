"""The statement about lost writes, which a plan prints and its journal stores. `Kept` decides its content.

The operator confirms one statement, the *announced* one. Just before any data is moved, the data gate computes another,
and refuses if that goes `beyond` the first: for example, if revisions 101 to 120 were announced, and 121 exists now.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.base.plain import STORED_AS
from balsad.balsadm.history.comparing.key_groups import KeyTally, describe_keys
from balsad.balsadm.history.kubernetes.lost_objects import LostObjects
from balsad.balsadm.survey.judgement import Judgement
from balsad.balsadm.survey.member_files.data_position import UNKNOWN_WRITE

_NAMES_MAX: Final = 1000


class LossKind(StrEnum):
    """The unit in which a loss is stated. The values are parts of text IDs."""

    ENTRIES = "entries"
    REVISIONS = "revisions"
    HISTORY = "history"
    NO_KEYS = "no-keys"
    """Only changes to users, roles or leases, which are not counted."""


class Bound(StrEnum):
    """How a range of revisions relates to the revisions that are lost."""

    EXACT = "exact"
    AT_MOST = "at-most"
    AT_LEAST = "at-least"


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """The writes of one member that the result lacks. A logged write may have failed, and is counted anyway."""

    member: str
    kind: LossKind
    cluster_id: str
    count: int
    first_revision: int = 0
    last_revision: int = 0
    last_write: tuple[int, int] = UNKNOWN_WRITE
    """The term and index of the member's last write, which show whether it has accepted more since."""
    bound: Bound = Bound.AT_MOST
    auth: bool = False
    """Whether its users or roles are known to differ from a snapshot's."""
    leases: bool = False
    """The same for its leases."""

    @property
    def has_revision_range(self) -> bool:
        """False if the writes are known only as log entries. Journals and JSON output then have revision 0."""
        return self.first_revision > 0

    def includes(self, other: Loss) -> bool:
        """Whether this announced loss covers one that was determined later."""
        if (self.member, self.cluster_id) != (other.member, other.cluster_id):
            return False
        if self.last_write == other.last_write:
            return other.count <= self.count
        if UNKNOWN_WRITE not in (self.last_write, other.last_write):
            return False  # the member has accepted another write

        # Without one of the two logs, only the revisions can be compared.
        is_end_known = other.last_revision > 0
        if not is_end_known or other.last_revision > self.last_revision:
            return False
        begins_no_earlier = self.has_revision_range and self.first_revision <= other.first_revision
        return begins_no_earlier or other.count <= self.count


@dataclass(frozen=True, slots=True, kw_only=True)
class V2Loss:
    """The keys of the v2 API that one member has and the result lacks."""

    member: str
    count: int | None
    """None if its files are damaged."""
    prefixes: tuple[str, ...] = ()

    def as_result(self) -> dict[str, Any]:
        count = {} if self.count is None else {"count": self.count}
        return {"member": self.member, "prefixes": list(self.prefixes), **count}


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyList:
    """A set of keys, shortened for a plan."""

    count: int
    summary: str
    """The largest prefixes, each with its number of keys."""
    names: tuple[str, ...]
    """The first keys in their order."""
    tally: KeyTally | None = None
    """Of those without a lease. None in the journals of earlier releases."""

    @classmethod
    def of(cls, keys: Sequence[bytes], leased: Collection[bytes] = ()) -> KeyList:
        names = tuple(key.decode(errors="backslashreplace") for key in keys[:_NAMES_MAX])
        return cls(count=len(keys), summary=describe_keys(keys), names=names, tally=KeyTally.of(keys, leased))

    def as_result(self) -> dict[str, Any]:
        return {"count": self.count, "summary": self.summary, "names": self.names}


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyLoss:
    """The comparison of a member's keys with the kept data, at the time of the plan."""

    members: tuple[str, ...]
    """The compared member, and those whose logs end earlier in the same history."""
    write_marks: tuple[str, ...]
    """The `write_mark` of each at that time, which changes with its next write."""
    own: KeyList
    """The keys that only this member has created or changed."""
    conflicts: KeyList
    """The keys that both sides have changed."""
    deleted: KeyList
    """The keys that it has deleted, and that return."""
    is_other_history: bool
    """Whether the keys prove that the member is neither an earlier nor a later state of the kept data."""
    may_be_earlier_state: bool = field(metadata={STORED_AS: "is_continued"})
    """Whether the member may be just an earlier state of the kept data."""
    can_be_merged: bool
    """Whether it shares some history with the kept data, and has own keys without a lease."""
    judgement: Judgement | None = None
    """None in the journals of earlier releases, as is `permanent`."""
    permanent: KeyList | None = None
    """Those of `own` that have no lease."""
    objects: LostObjects | None = None
    """Set for Kubernetes' data, of which no merge is advised."""

    @property
    def may_be_deleted(self) -> bool:
        """Whether its own keys are either lost, or were deleted later."""
        return self.may_be_earlier_state and self.own.count > 0 and self.judgement is not Judgement.PROVEN

    def as_result(self) -> dict[str, Any]:
        lists = {
            "own": self.own.as_result(),
            "conflicts": self.conflicts.as_result(),
            "deleted": self.deleted.as_result(),
        }
        return {
            "members": list(self.members),
            **lists,
            "may_be_deleted": self.may_be_deleted,
            **({} if self.judgement is None else {"judgement": self.judgement.value}),
        }


def with_earlier_losses(
    losses: Sequence[KeyLoss], earlier: Sequence[KeyLoss], reread: Collection[str]
) -> tuple[KeyLoss, ...]:
    """Add the `earlier` comparisons of the members whose data is already aside. Each member is in at most one."""
    aside = (replace(loss, members=tuple(name for name in loss.members if name not in reread)) for loss in earlier)
    return (*losses, *(loss for loss in aside if loss.members))


@dataclass(frozen=True, slots=True, kw_only=True)
class LostWrites:
    """What an operation loses. The journal stores the statement that the operator has confirmed."""

    members: tuple[Loss, ...] = ()
    unexamined: tuple[str, ...] = ()
    """Members without readable data, if they may have had writes that no examined member has."""
    damaged: tuple[str, ...] = ()
    """Members that have files which cannot be read."""
    uncompared: tuple[str, ...] = ()
    """Members whose older writes could not be compared with the source, and may be of another history."""
    keys_only: tuple[str, ...] = ()
    """Members whose users, roles and leases could not be compared."""
    serving: tuple[str, ...] = ()
    """Members that still accept writes, which the result will lack."""
    peer_urls: tuple[str, ...] = ()
    """The peer URLs of all members that the examined files list. The statement holds for these members only."""
    v2: tuple[V2Loss, ...] = ()
    keys: tuple[KeyLoss, ...] = ()

    def beyond(self, announced: LostWrites) -> list[str]:
        """List the members that would lose more than was announced."""
        names = [loss.member for loss in self.members if not announced._includes(loss)]
        names += self._newly_uncertain(announced)
        names += [loss.member for loss in self.v2 if loss not in announced.v2]
        names += self.serving
        # For a member that was announced as serving, the operator has accepted the loss of all later writes.
        return [name for name in dict.fromkeys(names) if name not in announced.serving]

    def _newly_uncertain(self, announced: LostWrites) -> list[str]:
        """List the members about whose data less is known than was announced."""
        newly_damaged = set(self.damaged) - set(announced.damaged)
        still_unexamined = set(announced.unexamined) - newly_damaged
        names = [name for name in self.unexamined if name not in still_unexamined]
        return names + [name for name in self.uncompared if name not in (*announced.uncompared, *announced.unexamined)]

    def _includes(self, loss: Loss) -> bool:
        if loss.kind == LossKind.NO_KEYS and loss.member in self.keys_only:
            return True  # the statement has said that its users and leases may be lost
        return any(known.includes(loss) for known in self.members)

    def as_result(self) -> dict[str, Any]:
        """The JSON output."""
        fields = ("member", "cluster_id", "count", "first_revision", "last_revision", "bound", "auth", "leases")
        # Members of one history have the same writes, as far as their logs go.
        counts: dict[tuple[str, str], int] = {}
        for loss in self.members:
            history = (loss.cluster_id, loss.kind)
            counts[history] = max(counts.get(history, 0), loss.count)
        unexamined = [*self.unexamined, *self.uncompared]
        if self.members or self.v2:
            state = "some"
        elif unexamined or self.serving or self.keys_only:
            state = "unknown"
        else:
            state = "none"
        return {
            "state": state,
            "count": sum(counts.values()),
            "is_open": bool(self.serving),
            "unexamined": unexamined,
            "keys_only": list(self.keys_only),
            "keys": [loss.as_result() for loss in self.keys],
            "v2": [loss.as_result() for loss in self.v2],
            "members": [{name: getattr(loss, name) for name in fields} for loss in self.members],
        }
