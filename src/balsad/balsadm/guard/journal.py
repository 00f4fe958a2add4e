"""The journal: the state that all guards of a cluster share. Plain values; action_log.py stores them.

    idle --begin--> one action is open --end--> idle

An *action* is an automatic repair. `Result` lists how one can end. Entries have one order, and each is derived from the
state before it, so only one of two guards can begin. The field names are stored in the action log.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum


class Event(StrEnum):
    BEGIN = "begin"
    END = "end"
    PAUSE = "pause"
    """No action begins until a given time."""
    RESUME = "resume"
    """An operator ends a pause and acknowledges all failures."""


class Result(StrEnum):
    DONE = "done"
    FAILED = "failed"
    """The same action is not tried again until `guard resume`."""
    UNHEALTHY = "surprise"
    """The cluster was unhealthy afterwards. No action begins until `guard resume`."""
    CANCELLED = "dropped"
    """Nothing was changed."""
    UNKNOWN = "unknown"
    """The guard was killed or its request failed, and no repair is left unfinished."""


@dataclass(frozen=True, slots=True)
class Reason:
    """The text `guard.why.ID` and its fields."""

    id: str
    places: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class ActionRecord:
    """An action that a guard began. `about` is a member's name or empty. `runner` is the guard, as `HOST:ID`."""

    action: str
    about: str = ""
    runner: str
    at: float
    why: Reason

    @property
    def host(self) -> str:
        return self.runner.partition(":")[0]

    @property
    def identity(self) -> tuple[str, float]:
        return self.runner, self.at


@dataclass(frozen=True, slots=True, kw_only=True)
class Maintenance:
    """A maintenance window, which an operation opens so that no guard acts or alerts on its restarts."""

    operation: str
    owner: str
    """`HOST:ID` of the command that opened it."""
    until: float
    """The Unix time at which the window ends."""
    members: Mapping[str, float] = field(default_factory=dict)
    """Until when each member may be down for a planned restart, by name."""
    outage_until: float = 0.0
    """Until when the loss of the quorum is planned, too."""
    written: float = 0.0
    """When its command last showed that it runs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogState:
    """The state after an entry. `number` is that entry's number, and 0 before the first."""

    number: int = 0
    open: ActionRecord | None = None
    """The action that has begun and not ended."""
    ended: float = 0.0
    """When the last action ended."""
    paused_until: float = 0.0
    begun: Mapping[str, float] = field(default_factory=dict)
    """When each action last began."""
    failed: tuple[ActionRecord, ...] = ()
    """The actions that are not tried again until `guard resume`."""
    stopped: ActionRecord | None = None
    """The action after which the cluster was unhealthy."""
    maintenance: Maintenance | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """One event in the action log. `at` is its Unix time, and `by` names the guard, command or host that wrote it.

    `act` is the action that begins, ends or is abandoned by a RESUME. `result` (a `Result`) and `detail` belong to
    an END, and `until` to a PAUSE. A PAUSE with `maintenance` sets the window instead of the pause, and a RESUME
    with it abandons that window.
    """

    event: Event
    at: float
    by: str
    act: ActionRecord | None = None
    result: str = ""
    detail: str = ""
    until: float = 0.0
    maintenance: Maintenance | None = None


def apply_entry(journal: LogState, entry: Entry) -> LogState:
    """Return the state that follows from one more entry."""
    journal = replace(journal, number=journal.number + 1)
    if entry.event == Event.BEGIN:
        assert entry.act is not None and journal.open is None, "one action at a time"
        return replace(journal, open=entry.act, begun={**journal.begun, entry.act.action: entry.at})
    if entry.event == Event.END:
        assert entry.act is not None
        # An abandoned action may still end while another one is open.
        is_open = journal.open is not None and journal.open.identity == entry.act.identity
        journal = replace(journal, open=None if is_open else journal.open, ended=entry.at)
        if entry.result == Result.FAILED:
            return replace(journal, failed=(*journal.failed, entry.act))
        return replace(journal, stopped=entry.act) if entry.result == Result.UNHEALTHY else journal
    if entry.event == Event.PAUSE:
        if entry.maintenance is not None:
            return replace(journal, maintenance=entry.maintenance)
        return replace(journal, paused_until=entry.until)
    assert entry.event == Event.RESUME, entry.event
    return LogState(
        number=journal.number,
        # Only the action that the operator saw is abandoned. Another one may have begun since.
        open=None if journal.open == entry.act else journal.open,
        # A time in the future comes from a wrong clock, and would block its action until then.
        ended=min(journal.ended, entry.at),
        begun={action: at for action, at in journal.begun.items() if at <= entry.at},
        maintenance=None if journal.maintenance == entry.maintenance else journal.maintenance,
    )
