"""Suspending the guards of a cluster: an operator's pause, and the maintenance window of a rolling operation.

    with maintenance(context, "upgrade") as window:
        for member in members:
            window.restarting(member.name, duration_s=600)
            ...

A pause suspends actions. A window also suspends alerts about the planned restarts. It expires by itself if its
command is killed. Both are entries in the action log, so they apply to every guard that uses the same target.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.guard.action_log import ActionLog, open_action_log
from balsad.balsadm.guard.alerts import Alert
from balsad.balsadm.guard.journal import Entry, Event, Journal, Maintenance
from balsad.balsadm.guard.messages import action_text, problem_text
from balsad.balsadm.invocation.context import Context

_OPENING_S: Final = 600.0
_GRACE_S: Final = 60.0
"""A check that began during a restart may end after it."""
_SIDE_EFFECTS: Final = frozenset({"version-mixed", "leader-changes", "repair-runs"})
_OF_RESTART: Final = frozenset({"member-down", "member-hidden", "applied-behind", "peer-slow", "learner-stuck"})
_OF_OUTAGE: Final = frozenset({"no-leader", "unreachable", "no-answer", "guard-follow"})


def is_planned(window: Maintenance, alert: Alert, now: float) -> bool:
    """Whether the alert is an expected effect of the operation."""
    if alert.id in _OF_RESTART:
        return now < window.members.get(alert.about, 0.0)
    if alert.id in _OF_OUTAGE:
        return now < window.outage_until
    return alert.id in _SIDE_EFFECTS and now < max([window.until, *window.members.values()])


def pause(log: ActionLog, until: float) -> Journal:
    """Raises Problem."""
    return _append(log, lambda _: Entry(event=Event.PAUSE, at=time.time(), by=socket.gethostname(), until=until))


def resume(log: ActionLog, seen: Journal) -> None:
    """End a pause, acknowledge failures, and abandon the action and the window that `seen` has. Raises Problem."""
    entry = Entry(event=Event.RESUME, at=time.time(), by=socket.gethostname(), act=seen.open)
    _append(log, lambda _: replace(entry, maintenance=seen.maintenance))


def _append(log: ActionLog, make_entry: Callable[[Journal], Entry]) -> Journal:
    """Retry when another writer takes the entry's number."""
    while True:
        journal = log.read()
        if (changed := log.append(journal, make_entry(journal))) is not None:
            return changed


class GuardBusyError(Problem):
    """A guard's action or another maintenance window is open."""

    def __init__(self, activity: str, host: str) -> None:
        super().__init__("guard-busy", code=REFUSED, activity=activity, host=host)


class Window:
    def __init__(self, context: Context, operation: str) -> None:
        self._context = context
        self._state = Maintenance(operation=operation, owner=f"{socket.gethostname()}:{os.urandom(8).hex()}", until=0)
        self._log: ActionLog | None = None
        self._has_warned = False

    def restarting(self, member: str, duration_s: float = 600.0, *, outage: bool = False) -> None:
        """Announce that this member may be down for `duration_s`, and that the previous one is back.

        `outage`: the cluster has no quorum meanwhile. Raises GuardBusyError if the window expired and was taken.
        """
        now = time.time()
        state, until = self._ending_at(now + _GRACE_S), now + duration_s
        state = replace(state, until=until, members={**state.members, member: until})
        self._write(replace(state, outage_until=until) if outage else state)

    def open(self) -> None:
        self._write(replace(self._state, until=time.time() + _OPENING_S))

    def close(self, grace_s: float) -> None:
        now = time.time()
        try:
            self._write(replace(self._ending_at(now + grace_s), until=now))
        except GuardBusyError:
            return  # the window expired, so there is nothing to close

    def _ending_at(self, end: float) -> Maintenance:
        state = self._state
        members = {name: min(until, end) for name, until in state.members.items()}
        return replace(state, members=members, outage_until=min(state.outage_until, end))

    def _write(self, state: Maintenance) -> None:
        def make_entry(journal: Journal) -> Entry:
            self._refuse_if_busy(journal)
            return Entry(event=Event.PAUSE, at=time.time(), by=state.owner, until=state.until, maintenance=state)

        self._state = state
        try:
            self._log = self._log or open_action_log(self._context)
            _append(self._log, make_entry)
        except GuardBusyError:
            raise
        except Problem as problem:
            # A broken target must not prevent, say, the renewal of expiring certificates. No guard acts without it.
            if not self._has_warned:
                self._context.output.note("guard.window-failed", reason=problem_text(self._context.text, problem))
            self._has_warned = True

    def _refuse_if_busy(self, journal: Journal) -> None:
        texts, action, other = self._context.text, journal.open, journal.maintenance
        # A guard's action may itself run the operation.
        if action is not None and (action.action, action.host) != (self._state.operation, socket.gethostname()):
            raise GuardBusyError(action_text(texts, action), action.host)
        if other is not None and other.owner != self._state.owner and other.until > time.time():
            host = other.owner.partition(":")[0]
            # The same operation on the same host resumes a run that was killed.
            if (other.operation, host) != (self._state.operation, socket.gethostname()):
                activity = texts("guard.window", operation=other.operation, time=format_local_time(other.until))
                raise GuardBusyError(activity, host)


@contextmanager
def maintenance(context: Context, operation: str) -> Iterator[Window]:
    """No guard begins an action during the block. Raises GuardBusyError."""
    window = Window(context, operation)
    window.open()
    grace_s = 0.0  # after a failure, a member that is still down is reported at once
    try:
        yield window
        grace_s = _GRACE_S
    finally:
        window.close(grace_s)
