"""The statement about lost writes, which a plan prints and its journal stores. kept_data.py decides its content."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from enum import StrEnum
from typing import Any

from balsad.balsadm.survey.member_files.positions import UNKNOWN_WRITE


class LossKind(StrEnum):
    """The values are parts of text IDs."""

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
    """0 if the writes are known only as log entries."""
    last_revision: int = 0
    last_write: tuple[int, int] = (0, 0)
    """The term and index of the member's last write, which show whether it has accepted more since."""
    bound: Bound = Bound.AT_MOST
    auth: bool = False
    """Whether its users or roles are known to differ from a snapshot's."""
    leases: bool = False
    """The same for its leases."""

    def includes(self, other: Loss) -> bool:
        if (self.member, self.cluster_id) != (other.member, other.cluster_id):
            return False
        if self.last_write == other.last_write:
            return other.count <= self.count
        # Without one of the two logs, only the revisions can be compared.
        is_within = other.count <= self.count or 0 < self.first_revision <= other.first_revision
        has_no_log = UNKNOWN_WRITE in (self.last_write, other.last_write)
        return has_no_log and is_within and 0 < other.last_revision <= self.last_revision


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
    count: int
    summary: str
    """The largest prefixes, each with its number of keys."""
    names: tuple[str, ...]
    """The first keys in their order."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyLoss:
    """The comparison of a member's keys with the kept data, at the time of the plan."""

    members: tuple[str, ...]
    """The compared member, and those whose logs end earlier in the same history."""
    write_marks: tuple[str, ...]
    """Their `write_mark` at that time."""
    own: KeyList
    """The keys that only this member has created or changed."""
    conflicts: KeyList
    deleted: KeyList
    """The keys that it has deleted, and that return."""
    is_other_history: bool
    is_continued: bool
    """Whether the kept data may be a later state of it."""
    can_be_merged: bool

    @property
    def may_be_deleted(self) -> bool:
        """Whether its own keys are either lost, or were deleted later."""
        return self.is_continued and self.own.count > 0

    def as_result(self) -> dict[str, Any]:
        lists = {"own": asdict(self.own), "conflicts": asdict(self.conflicts), "deleted": asdict(self.deleted)}
        return {"members": list(self.members), **lists, "may_be_deleted": self.may_be_deleted}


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
    """Those of all members that the examined files list. The statement holds for these members only."""
    v2: tuple[V2Loss, ...] = ()
    keys: tuple[KeyLoss, ...] = ()

    def beyond(self, announced: LostWrites) -> list[str]:
        """The members that would lose more than was announced."""
        names = [loss.member for loss in self.members if not announced._includes(loss)]
        names += [name for name in self.unexamined if name not in announced.unexamined]
        names += [name for name in self.uncompared if name not in (*announced.uncompared, *announced.unexamined)]
        names += [name for name in self.damaged if name in self.unexamined and name not in announced.damaged]
        names += [loss.member for loss in self.v2 if loss not in announced.v2]
        return [name for name in dict.fromkeys([*names, *self.serving]) if name not in announced.serving]

    def _includes(self, loss: Loss) -> bool:
        if loss.kind == LossKind.NO_KEYS and loss.member in self.keys_only:
            return True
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
        state = "unknown" if unexamined or self.serving or self.keys_only else "none"
        return {
            "state": "some" if self.members or self.v2 else state,
            "count": sum(counts.values()),
            "is_open": bool(self.serving),
            "unexamined": unexamined,
            "keys_only": list(self.keys_only),
            "keys": [loss.as_result() for loss in self.keys],
            "v2": [loss.as_result() for loss in self.v2],
            "members": [{name: getattr(loss, name) for name in fields} for loss in self.members],
        }
