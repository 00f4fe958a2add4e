"""Suspending the guards of a cluster: an operator's pause, and the maintenance window of an operation.

A pause suspends actions. A window also suspends alerts about the planned restarts. It expires by itself if its
command is killed. Both are entries in the action log, so they apply to every guard that uses the same target.

An *action* is a guard's automatic repair, and the *action log* is their shared record in the backup target. An open
action or window is a *claim* on the cluster: while it is recent, another operation cannot open its window.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.doctor.checks import with_alerting
from balsad.balsadm.doctor.checks.declaration import Alerting
from balsad.balsadm.guard.action_log import ActionLog, known_cluster_id, open_action_log
from balsad.balsadm.guard.alerts import Alert
from balsad.balsadm.guard.checks import OUTAGES
from balsad.balsadm.guard.journal import Entry, Event, LogState, Maintenance
from balsad.balsadm.guard.messages import action_text
from balsad.balsadm.guard.rules import DEFRAGMENTATION, SPACE
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.host_lock import LockedError, Owner

_OPERATIONS: Final = {DEFRAGMENTATION: SPACE}
"""The kind of operation that an action runs, where it has another name."""
_OPENING_S: Final = 600.0
"""How long a window stays open after it was opened or renewed."""
_GRACE_S: Final = 60.0
"""A check that began during a restart may end after it."""
_SIDE_EFFECTS: Final = with_alerting(Alerting.EXPECTED_OF_OPERATION)
_OF_RESTART: Final = with_alerting(Alerting.EXPECTED_OF_RESTART)
_OF_OUTAGE: Final = OUTAGES | {"guard-follow"}


def is_planned(window: Maintenance, alert: Alert, now: float) -> bool:
    """Whether the alert is an expected effect of the operation."""
    if alert.id in _OF_RESTART:
        return now < window.members.get(alert.about, 0.0)
    if alert.id in _OF_OUTAGE:
        return now < window.outage_until
    return alert.id in _SIDE_EFFECTS and now < max([window.until, *window.members.values()])


def pause(log: ActionLog, until: float) -> LogState:
    """Suspend all automatic repairs until this time. Raises Problem."""
    return _append(log, lambda _: Entry(event=Event.PAUSE, at=time.time(), by=socket.gethostname(), until=until))


def resume(log: ActionLog, seen: LogState) -> None:
    """End a pause, acknowledge failures, and abandon the action and the window that `seen` has. Raises Problem."""
    entry = Entry(event=Event.RESUME, at=time.time(), by=socket.gethostname(), act=seen.open)
    _append(log, lambda _: replace(entry, maintenance=seen.maintenance))


def _append(log: ActionLog, make_entry: Callable[[LogState], Entry]) -> LogState:
    """Retry when another writer takes the entry's number."""
    while True:
        journal = log.read()
        if (changed := log.append(journal, make_entry(journal))) is not None:
            return changed


class GuardBusyError(LockedError):
    """A guard's action or another maintenance window is open."""

    def __init__(self, activity: str, host: str) -> None:
        super().__init__("guard-busy", activity=activity, host=host)


class Window:
    """An operation's claim in the backup target. No guard begins an action while it is open."""

    def __init__(self, context: Context, operation: str, owners: Sequence[Owner]) -> None:
        """`owners`: the operation, then any whose claim it takes over."""
        self._context = context
        self._owners = [f"{socket.gethostname()}:{owner.token:08x}" for owner in owners]
        self._state = Maintenance(operation=operation, owner=self._owners[0], until=0)
        self._log: ActionLog | None = None
        self._is_skipped = False
        """Whether the operation runs without a window, because none is needed or the target has failed."""

    def restarting(self, member: str, duration_s: float = 600.0, *, outage: bool = False) -> None:
        """Announce that this member may be down for `duration_s`, and that the previous one is back.

        `outage`: the cluster has no quorum meanwhile. Raises GuardBusyError if the window expired and was taken.
        """
        now = time.time()
        state, until = self._ending_at(now + _GRACE_S), now + duration_s
        state = replace(state, until=until, members={**state.members, member: until})
        self._write(replace(state, outage_until=until) if outage else state)

    def open(self) -> None:
        """Claim the cluster for `_OPENING_S`. Raises GuardBusyError if an action or another window has a claim."""
        self._write(replace(self._state, until=time.time() + _OPENING_S))

    def renew(self) -> None:
        """Write the window again if that is due, so that the claim stays recent (see `_is_recent`)."""
        now = time.time()
        if now - self._state.written > TIMING.lock_ttl_s / 3:
            self._write(replace(self._state, until=max(self._state.until, now + _OPENING_S)))

    def close(self, *, has_succeeded: bool) -> None:
        """End the window. After a success, restarts stay planned for `_GRACE_S`; after a failure, they end at once."""
        now, grace_s = time.time(), _GRACE_S if has_succeeded else 0.0
        try:
            self._write(replace(self._ending_at(now + grace_s), until=now))
        except GuardBusyError:
            return  # the window expired, so there is nothing to close

    def _ending_at(self, end: float) -> Maintenance:
        """Return the window with every planned restart and outage cut off at this time."""
        state = self._state
        members = {name: min(until, end) for name, until in state.members.items()}
        return replace(state, members=members, outage_until=min(state.outage_until, end))

    def _write(self, state: Maintenance) -> None:
        """Append the window to the action log. Raises GuardBusyError. Any other failure ends the attempts."""

        def make_entry(journal: LogState) -> Entry:
            self._refuse_if_busy(journal)
            return Entry(event=Event.PAUSE, at=time.time(), by=state.owner, until=state.until, maintenance=state)

        self._state = state = replace(state, written=time.time())
        try:
            if self._log is None and not self._is_skipped:
                self._log = self._open_log()
                self._is_skipped = self._log is None
            if self._log is not None:
                _append(self._log, make_entry)
        except GuardBusyError:
            raise
        except Problem as problem:
            # A broken target must not prevent or delay a repair. No guard acts without it.
            self._context.output.note(
                "guard.window-failed", reason=self._context.text.reason(problem.id, problem.facts)
            )
            self._log, self._is_skipped = None, True

    def _open_log(self) -> ActionLog | None:
        """None if there is nothing to claim, or if this command is a guard's action, which is the claim."""
        context = self._context
        if context.flag("target"):
            return None  # the source of a restore, which may belong to another cluster
        # The action log is found by the cluster's ID. If that is not recorded, only a serving member can supply it.
        if not known_cluster_id(context):
            cluster = connect(context.session, may_be_down=True)
            if not cluster.serving(cluster.client.endpoints):
                return None
        log = open_action_log(context)
        action = log.read().open
        if action is None or action.host != socket.gethostname():
            return log
        is_this_command = self._state.operation == _OPERATIONS.get(action.action, action.action)
        return None if is_this_command else log

    def _refuse_if_busy(self, journal: LogState) -> None:
        """Raise GuardBusyError if a guard's action or the window of another command has a recent claim."""
        texts, action, other = self._context.text, journal.open, journal.maintenance
        if action is not None and _is_recent(action.at):
            raise GuardBusyError(action_text(texts, action), action.host)
        if other is None or other.owner in self._owners:
            return
        # A window that was closed ends before it was written, however far this machine's clock is behind.
        has_ended = other.until <= max(time.time(), other.written)
        if not has_ended and _is_recent(other.written):
            activity = texts("guard.window", operation=other.operation, time=format_local_time(other.until))
            raise GuardBusyError(activity, other.owner.partition(":")[0])


def _is_recent(written: float) -> bool:
    """Whether a claim in the action log still blocks other commands. It expires sooner than the cluster's lock.

    The holder of an older claim is dead, or also holds the cluster's lease or its hosts.
    """
    return abs(time.time() - written) < TIMING.lock_ttl_s * 2 / 3
