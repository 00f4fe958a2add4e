"""The events that an archiver reports. Each has the text `follow.ID`; the listener may be called from any thread.

An *archiver* stores every change of a cluster in a target; see archiver.py.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum
from typing import ClassVar

from balsad.balsadm.backup.formats.timeline import DIVERGED
from balsad.balsadm.base.problem import Problem, TargetFull


@dataclass(frozen=True)
class Event:
    ID: ClassVar[str]


Listener = Callable[[Event], None]


@dataclass(frozen=True)
class Failure(Event):
    """An error that the archiver retries. The same error is reported only once in a row."""

    problem: Problem


# ---- the watch


@dataclass(frozen=True)
class Archiving(Event):
    """This archiver is active and has proved continuity."""

    ID = "archiving"
    timeline: str
    revision: int
    """The first revision that it stores."""


@dataclass(frozen=True)
class Standby(Event):
    """Another archiver is active, and this one waits to take over."""

    ID = "standby"
    host: str
    """The host of the active archiver."""


@dataclass(frozen=True)
class Replaced(Event):
    """Another archiver has taken over from this one."""

    ID = "replaced"


@dataclass(frozen=True)
class TimelineStarted(Event):
    """Also reported when another process, such as `backup run`, started the timeline."""

    ID = "timeline-started"
    timeline: str
    reason: str
    """A `Reason`."""
    previous: str
    """The label of the parent timeline; empty for the first one."""
    revision: int
    previous_revision: int

    @property
    def is_alert(self) -> bool:
        """Whether the cluster's history provably changed, as after a restore or a data loss."""
        return self.reason in DIVERGED


@dataclass(frozen=True)
class CloneFound(Event):
    """A later timeline was started by a clone, and the cluster continues its own."""

    ID = "clone-found"
    timeline: str


@dataclass(frozen=True)
class Interrupted(Failure):
    """No changes are being read."""

    ID = "interrupted"


@dataclass(frozen=True)
class Resumed(Event):
    """The error that `Interrupted` reported is over."""

    ID = "resumed"


@dataclass(frozen=True)
class CatchingUp(Event):
    """The archiver is far behind, and reads the changes from revision `first` on from a snapshot."""

    ID = "catching-up"
    first: int


@dataclass(frozen=True)
class ClockSkew(Event):
    """This host's clock differs from the members' clocks, whose time is stored instead."""

    ID = "clock-skew"
    seconds: int
    """Positive if this host is ahead."""


# ---- the outbox and the target


@dataclass(frozen=True)
class TargetUnavailable(Failure):
    """Segments are queued on the local disk."""

    ID = "target-unavailable"

    @property
    def is_full(self) -> bool:
        return isinstance(self.problem, TargetFull)


@dataclass(frozen=True)
class TargetRecovered(Event):
    ID = "target-recovered"


@dataclass(frozen=True)
class OutboxFull(Event):
    """The local queue at `path` has reached its limit. No changes are read until the target accepts some."""

    ID = "outbox-full"
    path: str


@dataclass(frozen=True)
class SegmentLost(Event):
    """A queued segment was removed from the local disk."""

    ID = "segment-lost"
    first: int
    last: int


@dataclass(frozen=True)
class DeleteRefused(Failure):
    """The target refused to delete merged or expired segments. No data is at risk."""

    ID = "delete-refused"


@dataclass(frozen=True)
class V2Failed(Failure):
    """Changes of the v2 store are not being stored."""

    ID = "v2-failed"


@dataclass(frozen=True)
class V2Resumed(Event):
    ID = "v2-resumed"


# ---- full backups


class BackupCause(StrEnum):
    """Why a full backup is due. `scheduler.backup_cause` decides it."""

    FIRST = "first"
    """The timeline has no usable full backup."""
    GAP = "gap"
    """The stored files do not lead to the timeline's last revision."""
    DAMAGE = "damage"
    """The newest full backup or the timeline's record is damaged or lost."""
    USERS = "users"
    """Users, roles or the authentication switch have changed, which segments do not record."""
    KEY = "key"
    """The encryption keys have changed."""
    V2 = "v2"
    """The v2 store is older than the stored one."""
    SCHEDULE = "schedule"


@dataclass(frozen=True)
class BackupStarted(Event):
    ID = "backup-started"
    cause: BackupCause


@dataclass(frozen=True)
class BackupFinished(Event):
    ID = "backup-finished"
    name: str
    revision: int


@dataclass(frozen=True)
class BackupFailed(Failure):
    ID = "backup-failed"


@dataclass(frozen=True)
class BackupNotDue(Event):
    """A check has found no full backup missing: none was due, or another process has taken it."""

    ID = "backup-not-due"


@dataclass(frozen=True)
class Verified(Event):
    """The previous full backup and the segments after it reproduce this full backup."""

    ID = "verified"
    name: str


@dataclass(frozen=True)
class VerificationFailed(Failure):
    ID = "verification-failed"
    name: str
