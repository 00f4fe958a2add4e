"""A request to the resolver, and its two outcomes: an `ExactPoint` or a `Refusal`."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from balsad.balsadm.backup.catalog.chain import (
    Chain,
)
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.base.problem import REFUSED, NoChain, Problem


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What to restore. Without a backup, a revision or a time, it means `latest`."""

    backup: str = ""
    """The full name of a backup. With a time, it only selects the timeline. With a revision, it also supplies the
    users if those of the revision are unknown."""
    revision: int = 0
    time_ms: int | None = None
    timeline: str = ""
    needs_users: bool = True
    """False if only keys will be read."""
    needs_all_targets: bool = False
    """True if the data is restored, and not only shown: `latest` is then refused while a target cannot be read."""


class Evidence(StrEnum):
    """Why a point is the requested one. The values are JSON output and parts of text IDs."""

    NAMED = "named"
    """The request names its backup or its revision."""
    END = "end"
    """No file shows that the timeline had a later state."""
    NEXT_CHANGE = "next-change"
    """The next change was recorded after the requested time."""
    UNCHANGED = "unchanged"
    """The cluster was seen at this revision both before and after the requested time."""


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """A state that can be built from stored files. Only an `ExactPoint` is ever delivered."""

    stored: StoredTimeline
    chain: Chain
    time_ms: int = 0
    """When the cluster was first seen at the revision; 0 if unknown."""
    since_ms: int = 0
    """If the change was stored late, it was made at some time between this and `time_ms`."""

    @property
    def revision(self) -> int:
        return self.chain.revision

    def proved_by(self, evidence: Evidence) -> ExactPoint:
        return ExactPoint(self.stored, self.chain, self.time_ms, self.since_ms, evidence=evidence)


@dataclass(frozen=True, slots=True, kw_only=True)
class ExactPoint(RestorePoint):
    """The requested state."""

    evidence: Evidence


class Refusal(Problem):
    """The requested state cannot be delivered. `alternative` is the nearest point that can be restored.

    The caller fills in the field `advice`: the command that names the alternative.
    """

    def __init__(self, id: str, alternative: RestorePoint | None, **facts: object) -> None:
        super().__init__(id, code=REFUSED, **facts, advice="")
        self.alternative = alternative
        self.target = ""
        """The URL of the target that has the alternative, if that is the second one."""


class ChainRefusal(Refusal, NoChain):
    """No backup leads to the revision, but one leads to an earlier revision."""


class LossRefusal(Refusal):
    """The target has lost changes that it had stored."""


class UnconfirmedTimeError(Refusal):
    """The target does not show how long the cluster stayed at the alternative. The running cluster may."""


class UnknownUsersError(Refusal):
    """The alternative has the requested keys, but possibly other users."""


class EmptiedClusterError(Refusal):
    """The cluster lost its data and continued. Both histories can be restored, and the user has to choose."""
