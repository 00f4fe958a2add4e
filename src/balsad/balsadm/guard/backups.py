"""`Backups`: runs the guard's archiver and daily restore test for one target, and reports their failures as alerts.

A *target* is the directory or bucket with the backups, and the *copy* is the optional second target. The *archiver*
stores every change there. Of several guards, one is *active* and archives; the others are on *standby*.
daemon.py calls `alerts` after each check.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.archiver import Archiver
from balsad.balsadm.backup.formats.guard_records import Role
from balsad.balsadm.backup.protection.findings import CHECK_TARGET, load_guards, remedy_for
from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.guard.alerts import ERROR, Alert
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.guard.messages import problem_text
from balsad.balsadm.invocation.archiving import log_event
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.continuous import ContinuousBackup
from balsad.balsadm.invocation.presence import can_test_restores
from balsad.balsadm.invocation.subcommand import CONNECTION, run_backup
from balsad.balsadm.texts.message import statement_of

_RESTORE_TEST_S: Final = 86400.0
_RESTORE_TEST_RETRY_S: Final = 3600.0
_BACKUP_S_MAX: Final = 3600.0
_FAILURE_S: Final = 60.0
"""How long an error of the archiver must last to be an alert."""
_SEGMENTS_BEHIND: Final = 3
"""The archiver may lag by this many of its segment intervals, if that is longer than `Timings.behind_s`."""
# The IDs of the alerts.
COPY_FAILING: Final = "backup-copy-failing"
STALLED: Final = "guard-follow"
_BACKUP: Final = "guard-backup"
_VERIFICATION: Final = "guard-verify"
_RESTORE_TEST: Final = "guard-drill"
_V2: Final = "guard-v2"
_REMEDIES: Final = {
    _V2: balsadm("backup run"),
    _BACKUP: balsadm("backup run"),
    _VERIFICATION: balsadm("backup list"),
    _RESTORE_TEST: balsadm("backup verify", "--restore-test"),
}
_FOR_ONE_TARGET: Final = frozenset({*_REMEDIES.values(), CHECK_TARGET})
"""The remedies that take --target. With it, `protect` would replace the first target."""


class Backups:
    """The archiver and the restore tests of one target, each in a thread. The guard has one for each target.

    `context.selects_copy` is true for the second target's, which is idle while the policy has no second target.
    `tested_at` comes from the state file. If it is 0, the first restore test is due a day from now.
    """

    def __init__(self, context: Context, timings: Timings, tested_at: float) -> None:
        self._context, self._timings = context, timings
        self.tested_at = tested_at or time.time()
        """The time of the last successful restore test."""
        self._continuous = ContinuousBackup(context, self._on_event, timings.recheck_s)
        self._current_at = time.time()
        """When the archiver was last seen to keep up."""
        self._backing_up_until = 0.0
        """When the last full backup ended. While one runs, this is the time at which it will count as hung."""
        self._tests_for_active = False
        """Whether this standby runs the restore test, because the active guard lacks the secret key."""
        self._failures = dict.fromkeys(_REMEDIES, "")
        """By alert ID, why the last attempt failed."""
        self._stop = threading.Event()
        self._archiving = threading.Thread(target=self._continuous.run, name="archive", daemon=True)

    def start(self) -> None:
        self._archiving.start()
        threading.Thread(target=self._test_restores, name="restore-test", daemon=True).start()

    def restart(self) -> None:
        """Replace the archiver with one that has the current settings."""
        self._continuous.restart()

    def stop(self) -> None:
        self._stop.set()
        self._continuous.stop()

    def join(self, timeout_s: float) -> None:
        if self._archiving.is_alive():
            self._archiving.join(timeout_s)

    @property
    def _archiver(self) -> Archiver | None:
        return self._continuous.archiver

    def was_backing_up(self, at: float) -> bool:
        """Whether a full backup has been running at or since that time. A hung one stops counting after an hour."""
        return at < self._backing_up_until

    def alerts(self, now: float) -> list[Alert]:
        """The current alerts. The second target has at most one, under the ID of `doctor`'s finding."""
        alerts = self._alerts(now)
        if not self._context.selects_copy:
            return alerts
        with suppress(Problem):  # `doctor` reports invalid settings.
            if self._context.has_target:
                url = redact(self._context.backups.copy_url)
                return [self._about_copy(alert, url) for alert in alerts[:1]]
        # There is no second target. Reset the state, so that one that is added later does not start with alerts.
        self._current_at = now
        self.forget_failures(_REMEDIES)
        return []

    def _about_copy(self, alert: Alert, url: str) -> Alert:
        text = self._context.text("finding.backup-copy-failing", url=url, reason=alert.text)
        return replace(alert, id=COPY_FAILING, text=text)

    def _remedy(self, command: NextCommand) -> str:
        """Return the command for an alert. For the second target, it gets --target if it takes that flag."""
        context = self._context
        with suppress(Problem):  # `doctor` reports invalid settings.
            if command in _FOR_ONE_TARGET and context.selects_copy and context.has_target:
                command = command.with_arguments("--target", redact(context.backups.copy_url))
        return context.session.for_any_machine(command)

    def _alerts(self, now: float) -> list[Alert]:
        """Return the alert about a stalled archiver, and one for each task whose last attempt has failed."""
        stalled = self._stall_alert(now)
        alerts = [] if stalled is None else [stalled]
        for id, remedy in _REMEDIES.items():
            if reason := self._failures[id]:
                text = self._context.text(f"finding.{id}", reason=reason)
                alerts.append(Alert(id=id, severity=ERROR, text=text, remedy=self._remedy(remedy)))
        return alerts

    def _stall_alert(self, now: float) -> Alert | None:
        """Record the archiver's progress. Returns an alert if it has failed or lagged for too long."""
        texts, archiver = self._context.text, self._archiver
        behind_s = self._timings.behind_s
        if archiver is not None:
            status, behind_s = archiver.status(), max(behind_s, _SEGMENTS_BEHIND * archiver.segment_s)
            if archiver.is_standby:  # another guard archives, so this one cannot lag and drops its old failures
                self._current_at = now
                self.forget_failures((_BACKUP, _VERIFICATION, _V2) if self._tests_for_active else _REMEDIES)
            elif status.works and status.behind_s < behind_s:
                self._current_at = now - status.behind_s
        failure = self._continuous.failure(min(behind_s, _FAILURE_S))
        is_behind = now - self._current_at >= behind_s
        if failure is None and not is_behind:
            return None
        failure = failure or self._continuous.failure()  # even a brief error may explain the lag
        reason = statement_of(problem_text(texts, failure)) if failure else "-"  # the alert has its own remedy
        text = texts("finding.guard-follow", since=format_local_time(self._current_at), reason=reason)
        remedy = remedy_for(failure.id if failure else "", self._context.session.connection.user_name)
        return Alert(id=STALLED, severity=ERROR, text=text, remedy=self._remedy(remedy))

    def forget_failures(self, ids: Iterable[str]) -> None:
        """Raise these alerts only if the next attempt fails too."""
        self._failures.update({id: "" for id in ids if id in _REMEDIES})

    def _on_event(self, event: events.Event) -> None:
        """Log an event of the archiver, and record or clear the failure of a backup or verification."""
        log_event(self._context, event)
        reason = problem_text(self._context.text, event.problem) if isinstance(event, events.Failure) else ""
        if isinstance(event, events.BackupStarted):
            self._backing_up_until = time.time() + _BACKUP_S_MAX
        elif isinstance(event, events.BackupFailed | events.BackupFinished | events.BackupNotDue):
            self._failures[_BACKUP], self._backing_up_until = reason, time.time()
        elif isinstance(event, events.VerificationFailed | events.Verified):
            self._failures[_VERIFICATION] = reason
        elif isinstance(event, events.V2Failed | events.V2Resumed | events.Archiving):  # the last starts a new copier
            self._failures[_V2] = reason

    def _test_restores(self) -> None:
        """The active guard restores the newest backup once a day, or a standby if the active one lacks the key."""
        context, retry_at = self._context, 0.0
        while not self._stop.wait(self._timings.recheck_s):
            archiver, now = self._archiver, time.time()
            if now < max(self.tested_at + _RESTORE_TEST_S, retry_at) or archiver is None:
                continue
            if not archiver.status().works:
                self._tests_for_active = archiver.is_standby and self._has_key_that_active_lacks()
                if not self._tests_for_active:
                    retry_at = now + _RESTORE_TEST_RETRY_S if archiver.is_standby else 0
                    continue
            try:
                # Without an identity the backups are unreadable here. Each was tested before it was encrypted.
                if context.backups.identities() or not context.backups.recipients():
                    run_backup(context, "verify", CONNECTION, "--restore-test")
            except Problem as problem:
                self._failures[_RESTORE_TEST] = context.text.reason(problem.id, problem.facts)
                retry_at = now + _RESTORE_TEST_RETRY_S
            else:
                self._failures[_RESTORE_TEST], self.tested_at = "", now

    def _has_key_that_active_lacks(self) -> bool:
        """Whether the backups are encrypted, and this guard can test restores while the active guard cannot."""
        settings = self._context.backups
        with suppress(Problem):
            if settings.recipients() and can_test_restores(settings):
                return any(guard.role == Role.ACTIVE and not guard.can_test_restores for guard in load_guards(settings))
        return False
