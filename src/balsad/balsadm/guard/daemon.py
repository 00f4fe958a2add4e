"""The main loop of `balsadm guard`, and the threads that it starts.

main thread    checks the cluster, decides on actions, queues alerts, sends the heartbeat
reload.py      polls the cluster file
following.py   follows a cluster that was rebuilt or moved from another machine
backups.py     for each target, threads for the archiver and the daily restore test
recorder.py    one thread that stores samples
delivery.py    one thread per channel
actions.py     one thread while an action runs
"""

from __future__ import annotations

import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.coordination.runner import load_runner
from balsad.balsadm.backup.formats.generations import OUTDATED
from balsad.balsadm.backup.formats.metrics import write_metrics
from balsad.balsadm.backup.protection.sheet import STALE_SHEET, refresh_sheet, stale_sheet
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.guard import checks, state
from balsad.balsadm.guard.actions import Actions
from balsad.balsadm.guard.alerts import ERROR, Alert, CheckResult
from balsad.balsadm.guard.backups import COPY_FAILING, STALLED, Backups
from balsad.balsadm.guard.channels import Channel
from balsad.balsadm.guard.following import keep_following
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.guard.messages import Log, problem_text
from balsad.balsadm.guard.notifier import Notifier
from balsad.balsadm.guard.outage_probe import OutageProbe
from balsad.balsadm.guard.recorder import record_samples
from balsad.balsadm.guard.reload import Configuration, ConfigWatcher
from balsad.balsadm.guard.settings import GuardSettings, load_settings
from balsad.balsadm.guard.space import with_prefixes
from balsad.balsadm.guard.state import AlertState
from balsad.balsadm.guard.upgrade import UpgradeWatcher
from balsad.balsadm.invocation.context import Context

_RELOAD_S: Final = 1.0
_FLUSH_S: Final = 25.0
"""How long the archivers may take to store their last changes. systemd kills the service after 30 s."""
_PROBED: Final = checks.OUTAGES | {"alarm-space"}
"""The findings that `OutageProbe` can confirm."""
# The findings that keep the archiver from storing changes.
_NO_BACKUPS: Final = checks.OUTAGES | {"backup-target-full", "backup-target-unreachable", "cluster-mismatch"}
_EXPLAINED_BY: Final[Mapping[str, frozenset[str]]] = {
    STALLED: _NO_BACKUPS,
    "guard-backup": _NO_BACKUPS | {"alarm-corrupt", "hash-differs", STALLED},
    COPY_FAILING: checks.OUTAGES | {"cluster-mismatch", "alarm-corrupt", "hash-differs"},
    "guard-drill": _NO_BACKUPS | {"backup-verification-failed"},
    "guard-v2": _NO_BACKUPS,
    "guard-verify": _NO_BACKUPS | {"backup-verification-failed"},
}
"""The guard's own alerts, and the root causes of which each is only a symptom."""


def serve(context: Context, channels: Mapping[str, Channel] | None = None, timings: Timings | None = None) -> None:
    """Run until SIGTERM or SIGINT. `channels` replace the cluster file's until that changes. Raises Problem."""
    settings = load_settings(context)
    if channels is not None:
        settings = replace(settings, channels=channels)
    guard = Guard(context, settings, timings or Timings())
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: guard.stop())
    if guard.run():
        os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # the service keeps its process ID


class Guard:
    """The service of one cluster. It owns the components above, and `run` is its main loop.

    A check produces *alerts*. A *symptom* is an alert that another one explains: it is not sent, but if it was sent
    earlier, it stays open. The guard's *own* alerts are those about its backups, actions and configuration.
    """

    def __init__(self, context: Context, settings: GuardSettings, timings: Timings) -> None:
        """Raises Problem if another guard of the cluster runs on this machine."""
        self._context, self._settings, self._timings = context, settings, timings
        self._name = context.session.connection.title
        self._log = Log(context)
        self._path = state.path_of(AlertState, self._name)
        self._lock = state.lock(self._path)
        # `stored` has the open alerts (`troubles`) and the times of the last restore tests (`drilled`). `guard` is this
        # guard's identity, `HOST:ID`.
        stored, guard = state.read(AlertState, self._path, self._log.problem), load_runner(self._lock)
        self._config = ConfigWatcher(context)
        self._upgrade = UpgradeWatcher(context)
        self._notifier = Notifier(context, settings.channels, stored.troubles, guard, timings)
        self._backups = Backups(context, timings, stored.drilled)
        second = copy(context)
        second.selects_copy = True  # It is idle until the policy has a second target.
        self._copies = Backups(second, timings, stored.copy_drilled)
        """The backups in the second target."""
        self._actions = Actions(context, settings.policy, guard, self._notifier.announce, timings)
        self._probe = OutageProbe(context, timings)
        self._stop = threading.Event()

    def stop(self) -> None:
        """Make `run` return, and begin no further action. The signal handlers call it."""
        self._stop.set()
        self._actions.stop()

    def run(self) -> bool:
        """Run until `stop`. Returns True instead if the package was upgraded and the process must restart."""
        self._log.say("guard.begins", name=self._name)
        self._backups.start()
        self._copies.start()
        reloading = threading.Thread(target=self._watch_config, name="reload", daemon=True)
        reloading.start()
        threading.Thread(target=record_samples, args=(self._context, self._stop), name="samples", daemon=True).start()
        following = self._context, self._probe, self._stop
        threading.Thread(target=keep_following, args=following, name="following", daemon=True).start()
        try:
            while not self._stop.is_set():
                # After an upgrade, a module that is imported late would not match the loaded ones.
                if not self._actions.is_busy and self._upgrade.is_ready():
                    self._log.say("guard.upgraded")
                    return True
                if self._check():
                    self._wait()
            return False
        finally:
            self._stop.set()
            reloading.join(_RELOAD_S)
            self._notifier.close()
            self._backups.stop()
            self._copies.stop()
            deadline = time.monotonic() + _FLUSH_S
            self._backups.join(_FLUSH_S)
            self._copies.join(max(0.0, deadline - time.monotonic()))
            self._config.close()
            self._probe.close()
            os.close(self._lock)

    def _wait(self) -> None:
        """Wait for the next check, or for an outage. A lost member is observed more often: it may come and go."""
        short_s, now = self._timings.recheck_s, time.monotonic()
        deadline = now + (short_s if self._notifier.tracker.has_unconfirmed else self._timings.check_interval_s)
        observe_at = now + short_s
        while True:
            left_s = min(deadline, observe_at) - time.monotonic()
            if self._stop.wait(min(left_s, self._probe.interval_s)):
                return
            if time.monotonic() >= deadline or self._probe.wants_check():
                return
            if time.monotonic() >= observe_at:
                if self._actions.is_watching_member:
                    self._actions.check()
                observe_at = time.monotonic() + short_s

    # ---- checks

    def _check(self) -> bool:
        """Run `doctor`, begin a due action, and queue the alerts.

        Returns False if the result was discarded, so that the check must be repeated.
        """
        ended_count = self._actions.ended_count
        result = checks.run_check(self._context)
        if self._stop.is_set():
            return False  # the signal has also ended `doctor`
        self._actions.check(checks.finding_keys(result))
        # Drop the findings that work in progress causes or is about to fix.
        if self._actions.is_replacing:
            result = checks.without_replacement_steps(result)
        if self._backups.was_backing_up(result.now):
            result = checks.without_missing_backup(result)
        if self._copies.was_backing_up(result.now):
            result = checks.without_missing_copy(result)
        # The guard rewrites a stale recovery sheet itself. `_refresh_sheet` raises this alert only if that fails.
        result = replace(result, found=[alert for alert in result.found if alert.id != STALE_SHEET])
        known = self._notifier.tracker.alerts
        result = self._with_own_alerts(checks.as_one_outage(result, known), known)
        result = with_prefixes(self._context, result, known)
        # A new outage or full database is confirmed by probes at once, so that its alert need not wait for a second
        # check.
        new_ids = {alert.id for alert in result.found} - {alert.id for alert in known}
        if new_ids & _PROBED and self._probe.confirms(self._stop):
            result = replace(result, confirmed=_PROBED)
        with self._actions.result_lock:
            if self._actions.ended_count != ended_count:
                return False  # an action ended during the check, and may have fixed what the check found
            self._notifier.process(result)
        self._notifier.heartbeat(self._settings.heartbeat)
        self._save(result.now)
        return True

    def _with_own_alerts(self, result: CheckResult, known: Sequence[Alert]) -> CheckResult:
        """Add the guard's own alerts, which `doctor` cannot know. `known` are the alerts of earlier checks."""
        own = self._own_alerts(result)
        result = _without_outside_view(result, is_stalled=any(alert.id == STALLED for alert in own))

        # Find the own alerts that are only symptoms. A cause that has just ended still counts, because the archiver
        # needs a moment to catch up.
        already_sent = [alert for alert in known if alert.told]
        causes = {alert.id for alert in (*result.found, *own, *already_sent)} | {id for id, _ in result.symptoms}
        symptoms = {alert.key for alert in own if causes.intersection(_EXPLAINED_BY.get(alert.id, ()))}
        # A failed attempt is repeated much later. It must not become an alert when its cause ends.
        unsent_symptoms = symptoms - {alert.key for alert in already_sent}
        self._backups.forget_failures(id for id, _ in unsent_symptoms)
        if (STALLED, "") in symptoms:  # No changes are stored, so the cause is more than a warning.
            found = [replace(alert, severity=ERROR) if alert.id in _NO_BACKUPS else alert for alert in result.found]
            result = replace(result, found=found)

        own_causes = [alert for alert in own if alert.key not in symptoms]
        # Of two alerts with one key, the own one wins: its error says more about the second target than `doctor`.
        alerts = {alert.key: alert for alert in (*result.found, *own_causes)}
        return replace(result, found=list(alerts.values()), symptoms=result.symptoms | symptoms)

    def _own_alerts(self, result: CheckResult) -> list[Alert]:
        """Collect the alerts about this guard's backups, actions, recovery sheet and configuration."""
        own = [*self._backups.alerts(result.now), *self._copies.alerts(result.now)]
        own += [*self._actions.failures, *self._actions.obstacles, *self._refresh_sheet()]
        if (error := self._config.error) is not None:
            texts = self._context.text
            text = texts("finding.guard-config", reason=problem_text(texts, error))
            remedy = self._context.session.for_any_machine(balsadm("guard status"))
            own.append(Alert(id="guard-config", about=socket.gethostname(), text=text, remedy=remedy))
        has_outdated_policy = any(alert.key == (OUTDATED, socket.gethostname()) for alert in result.found)
        if has_outdated_policy:  # The archivers then stand by on purpose.
            return [alert for alert in own if alert.id not in (STALLED, COPY_FAILING)]
        return own

    def _refresh_sheet(self) -> list[Alert]:
        """Rewrite a stale recovery sheet. Returns an alert only if that fails."""
        session = self._context.session
        try:
            if path := refresh_sheet(session):
                text = self._context.text("guard.sheet-rewritten", path=path)
                self._log.line(text)
                self._notifier.announce(Alert(id="recovery-sheet-rewritten", severity="info", text=text))
        except Problem as problem:
            self._log.problem(problem)
            facts = {"path": stale_sheet(session)}
            text = self._context.text(f"finding.{STALE_SHEET}", **facts)
            return [
                Alert(
                    id=STALE_SHEET,
                    text=text,
                    remedy=self._context.session.for_any_machine(balsadm("protect")),
                    facts=facts,
                )
            ]
        return []

    def _save(self, now: float) -> None:
        """Write the state file, and the metrics file if one is configured. `now` is the time of the check."""
        try:
            alerts = self._notifier.tracker.alerts
            tested = {"drilled": self._backups.tested_at, "copy_drilled": self._copies.tested_at}
            state.write(self._path, AlertState(looked=now, troubles=alerts, **tested))
            if path := self._context.backups.text("metrics-file"):
                values = {"guard_last_look_timestamp_seconds": now, "guard_stopped": bool(self._actions.failures)}
                write_metrics(path, self._name, values)
        except Problem as problem:
            self._log.problem(problem)

    # ---- configuration

    def _watch_config(self) -> None:
        """Poll the cluster file and apply its changes, in the reload thread. An error that persists is logged once."""
        logged = ""
        while not self._stop.wait(_RELOAD_S):
            try:
                if (configuration := self._config.poll()) is not None:
                    self._apply(configuration)
                error = self._config.error
            except Problem as problem:
                error = problem
            text = "" if error is None else problem_text(self._context.text, error)
            if text and text != logged:
                self._log.say("guard.reload-failed", reason=text)
            logged = text

    def _apply(self, configuration: Configuration) -> None:
        """Switch to a changed configuration. The archivers restart only if their own settings have changed."""
        session = self._context.session
        previous, session.connection = session.connection, configuration.connection
        self._settings = configuration.settings
        self._notifier.set_channels(self._settings.channels)
        self._actions.policy = self._settings.policy
        if _archiver_settings(previous) != _archiver_settings(session.connection):
            self._backups.restart()
            self._copies.restart()
        self._log.say("guard.reloaded")


def _without_outside_view(result: CheckResult, *, is_stalled: bool) -> CheckResult:
    """Turn `doctor`'s findings about this guard into symptoms: it is running, and its own error says more."""
    keys = {("guard-lost", socket.gethostname())}
    if is_stalled:
        keys |= {alert.key for alert in result.found if alert.id == "changes-behind"}
        keys.add(("guard-failing", socket.gethostname()))
    keys &= {alert.key for alert in result.found}
    remaining = [alert for alert in result.found if alert.key not in keys]
    return replace(result, found=remaining, symptoms=result.symptoms | keys)


def _archiver_settings(connection: Connection) -> tuple[Connection, dict[str, object]]:
    """The settings whose change requires a restart of the archivers."""
    settings = {} if connection.cluster is None else connection.cluster.settings
    return replace(connection, cluster=None), {name: settings.get(name) for name in ("id", "backup")}
