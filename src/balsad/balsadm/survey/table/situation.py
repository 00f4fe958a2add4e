"""`Situation`: what is wrong with a cluster, and the way out."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.next_command import Advice, NextCommand, balsadm
from balsad.balsadm.survey.readings.copies import DataCopy
from balsad.balsadm.survey.table.actions import Operate, RecoveryAction

if TYPE_CHECKING:
    from balsad.balsadm.history.kubernetes.lost_objects import LostObjects

RECOVER: Final = balsadm("recover")


class SituationId(StrEnum):
    """The kind of a situation. The values appear in JSON output, and end the text ID `situation.VALUE`."""

    OPERATION_RUNNING = "operation-running"
    INTERRUPTED = "interrupted"
    INTERRUPTED_ABSENT = "interrupted-absent"
    NOT_FOUND = "not-found"
    NOT_STARTABLE = "not-startable"
    SCALED_DOWN = "scaled-down"
    UNFORMED = "unformed"
    TWO_HISTORIES = "two-histories"
    WRITES_ELSEWHERE = "writes-elsewhere"
    WENT_BACK = "went-back"
    UNCOMPARED = "uncompared"
    SKIPS_WRITES = "skips-writes"
    CLONE = "clone"
    ADDRESS_CHANGED = "address-changed"
    CERTIFICATES = "certificates"
    STOPPED = "stopped"
    FAILED = "failed"
    WRONG_SETTINGS = "wrong-settings"
    BLOCKED = "blocked"
    UNVISITED = "unvisited"
    NO_ACCESS = "no-access"
    CHANGED_KEY = "changed-key"
    UNCLEAR = "unclear"
    UNCLEAR_START = "unclear-start"
    UNMANAGED = "unmanaged"
    POD = "pod"
    REJECTED = "rejected"
    ACCESS_DENIED = "access-denied"
    PARTITIONED = "partitioned"
    LAGGING = "lagging"
    NOT_LISTENING = "not-listening"
    UNSTARTED_VOTERS = "unstarted-voters"
    OUT_OF_REACH = "out-of-reach"
    MAJORITY_ABSENT = "majority-absent"
    MAJORITY_WITHOUT_DATA = "majority-without-data"
    MORE_ELSEWHERE = "more-elsewhere"
    ONLY_DAMAGED_DATA = "only-damaged-data"
    BACKUP_ONLY = "backup-only"
    FOUND_COPY = "found-copy"
    NO_DATA = "no-data"
    RESTORE = "restore"
    FORCED = "forced"
    FULL = "full"
    CORRUPT = "corrupt"
    WITHOUT_DATA = "without-data"
    INCOMPLETE_LOG = "incomplete-log"
    DIVERGENT_TIE = "divergent-tie"
    ABSENT = "absent"
    BLANK = "blank"
    UNFINISHED_REBUILD = "unfinished-rebuild"
    UNPROMOTED = "unpromoted"
    UNFINISHED_TLS = "unfinished-tls"
    UNJOINED = "unjoined"
    UNSTARTED = "unstarted"
    ZOMBIE = "zombie"
    FILES_DELETED = "files-deleted"
    ONLY_LOG_DELETED = "only-log-deleted"
    REPLACEMENT = "replacement"
    REMOVED = "removed"
    DISK_FULL = "disk-full"
    RESTARTING = "restarting"
    CLIENTS_REJECTED = "clients-rejected"
    HEALTHY = "healthy"
    UNEXPLAINED = "unexplained"
    PERSISTS = "persists"
    """No rule returns it: `recover` has run an action, and the situation is the same."""


class Question(StrEnum):
    """What only the operator can answer. The values are the last part of the text ID `question.VALUE`."""

    NONE = ""
    LOST = "lost"
    ADDRESS = "address"
    HISTORY = "history"
    SOURCE = "source"
    AGREE = "agree"
    """Whether the condition of the situation's command holds."""


@dataclass(frozen=True, slots=True)
class Situation:
    """A diagnosis with its advice.

    `id` and `facts` select and fill the text `situation.ID`, which ends by introducing `command`.
    """

    id: SituationId
    members: tuple[str, ...] = ()
    """The names of the members or copies that it is about."""
    command: Advice = ""
    """The first advice."""
    otherwise: Advice = ""
    """The command for another answer, or if `command` does not help. The text says which."""
    action: RecoveryAction | None = None
    """What `recover` runs. None while `question` is open, and if only the operator can act."""
    question: Question = Question.NONE
    offer: Operate | None = None
    """The repair that becomes the action if the operator agrees."""
    copies: tuple[DataCopy, ...] = ()
    """The copies between which there is a choice, the advised one first."""
    facts: Mapping[str, object] = field(default_factory=dict)
    way_back: Advice = ""
    """If `command` merges a copy: the command that replaces the cluster's data with it instead."""
    objects: LostObjects | None = None
    """The Kubernetes objects that the copy `members[0]` can bring back."""

    def with_facts(self, **facts: object) -> Situation:
        """Return a copy with more values for its text. `variant` selects the text `situation.ID.VARIANT`."""
        return replace(self, facts={**self.facts, **facts})

    @property
    def fields(self) -> dict[str, object]:
        """The values that fill its text, and appear in JSON output."""
        return {"id": self.id.value, "members": ", ".join(self.members), **self.facts}


def repaired_by(action: Operate, situation_id: SituationId, *members: str, **facts: object) -> Situation:
    """Build a situation whose action needs no answer from the operator."""
    return Situation(situation_id, members, action.line, action=action, facts=facts)


def offered(action: Operate, situation_id: SituationId, *members: str) -> Situation:
    """Build a situation whose action runs only after the operator has agreed to the condition in its text."""
    return Situation(situation_id, members, action.line, question=Question.AGREE, offer=action)


def recover_with(*arguments: str) -> NextCommand:
    """Return the command that answers a question."""
    return balsadm("recover", *arguments)
