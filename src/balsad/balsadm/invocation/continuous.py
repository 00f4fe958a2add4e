"""`ContinuousBackup`: keeps an archiver running for one target, for `backup follow` and the guard.

It runs two more threads. One publishes this process's role in the target (`Presence`), and restarts a failing
archiver whose files have changed. The other responds to an *installer*, such as `protect`, which waits to see that
the service it has just started can take a backup (`Handshake`, installation.py).

An *archiver* stores every change of the cluster. Of several for one target, one is *active* and the others are on
standby. `context.separate()` returns a context with a session of its own, which its user must close.
"""

from __future__ import annotations

import os
import threading
import time
from contextlib import closing, suppress
from typing import Final

from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.archiver import Archiver
from balsad.balsadm.backup.formats.guard_records import Role
from balsad.balsadm.backup.formats.manifest import FILE_NAME
from balsad.balsadm.backup.schedule.handshake import Handshake, Request, Response
from balsad.balsadm.base.problem import FAILED, BackupRunFailed, CloneRefused, PolicyOutdated, Problem
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.config.target_kinds import FILE_SETTINGS, Value, kind_of
from balsad.balsadm.invocation import archiving
from balsad.balsadm.invocation.archiving import BACKUP_FLAGS, export_metrics, make_archiver
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.presence import Presence
from balsad.balsadm.invocation.subcommand import run_backup
from balsad.base.small_files import read_small_file

_POLL_S: Final = 0.5
_LAST_RECORD_S: Final = 5.0
_DISPLACED_S: Final = 3600.0
"""The published record counts how often another archiver has replaced this one within this time."""
_FAILURE_S: Final = 10.0
"""How long an error must last before an installer is told that the service does not work."""


class ContinuousBackup:
    """`run` blocks; all other methods may be called from any thread.

    `on_event` receives the archiver's events. `retry_s` is the pause after a failed start.
    """

    def __init__(self, context: Context, on_event: events.Listener, retry_s: float) -> None:
        self.archiver: Archiver | None = None
        """None until the cluster and the target respond, and while the policy has no such target."""
        self._context, self._on_event, self._retry_s = context, on_event, retry_s
        self._stop = threading.Event()
        self._reconfigure = threading.Event()
        """Set to end the current archiver or pause, so that `_archive` builds a new one or sees `_stop`."""
        self._is_archiving = False
        """Whether the archiver has last announced that it is the active one, and not a standby."""
        self._has_backup_failed = False
        """Whether the last full backup failed. It outlives the archiver, whose successor may find that none is due."""
        self._failures: dict[type[events.Failure], tuple[float, Problem]] = {}
        """Since when reading or storing has failed, and why. The dictionary is replaced, never changed."""
        self._inputs: object = None
        """The files from which the archiver was built."""
        self._displaced_s: list[float] = []
        """The latest times at which another archiver has replaced this one."""
        self._backup_lock = threading.Lock()
        self._last_backup = (0.0, "")
        """When this process last completed a full backup, and its name."""

    def failure(self, lasting_s: float = 0.0) -> Problem | None:
        """Why no changes are stored, if that has lasted this long."""
        since_s, problem = min(self._failures.values(), key=lambda own: own[0], default=(0.0, None))
        return problem if time.monotonic() - since_s >= lasting_s else None

    def restart(self) -> None:
        """Replace the archiver with one that has the current settings."""
        self._reconfigure.set()
        if (archiver := self.archiver) is not None:
            archiver.request_stop()

    def stop(self) -> None:
        self._stop.set()
        self.restart()

    def run(self, *, retries_all: bool = True) -> Archiver | None:
        """Archive until `stop`, however long the cluster or the target is unreachable. Returns the last archiver.

        The guard `retries_all` failures. `backup follow` does not, and gets a Problem for invalid settings at its
        start.
        """
        threading.Thread(target=self._serve_installers, name="handshake", daemon=True).start()
        has_ended = threading.Event()
        supervising = threading.Thread(target=self._supervise, args=(has_ended,), name="presence", daemon=True)
        supervising.start()
        try:
            return self._archive(retries_all=retries_all)
        finally:
            has_ended.set()
            supervising.join(_LAST_RECORD_S)

    def _archive(self, *, retries_all: bool) -> Archiver | None:
        """Run one archiver after another, each with the current settings, until stopped. Returns the last one.

        Without `retries_all`, invalid settings at the first start are raised. Every other failure is retried.
        """
        reported, archiver = "", None  # `reported` is the ID of the last failure to start, which is not repeated
        while not self._stop.is_set():
            self._reconfigure.clear()
            context = self._context.separate()  # An archiver keeps the settings with which it was created.
            # The guard watches the cluster file itself, but `backup follow` does not. So after its first attempt, drop
            # the inherited connection settings, and read the file again: it may have been corrected.
            if (reported or archiver is not None) and not retries_all:
                context.session.close()
            with closing(context.session):
                try:
                    if not retries_all:  # the other threads must use those new settings too
                        self._context.session.connection = context.session.connection
                    if not context.has_target:  # nothing is to be archived until the policy changes
                        self._failures = {}
                        self._reconfigure.wait(self._retry_s)
                        continue
                    self._inputs = _read_inputs(context)
                    archiver = make_archiver(context, self._listen, self._take_backup)
                except FAILURES as error:
                    problem = context.session.problem_of(error)
                    # Any other code than FAILED means a wrong setting or a refusal, which waiting does not fix.
                    if problem.code != FAILED and not retries_all and archiver is None:
                        raise
                    if problem.id != reported:
                        self._listen(events.Interrupted(problem))
                    reported = problem.id
                    self._reconfigure.wait(self._retry_s)
                    continue
                self.archiver, self._failures, reported = archiver, {}, ""
                # A `restart` while the archiver was being built could not reach it.
                if self._stop.is_set() or self._reconfigure.is_set():
                    archiver.request_stop()
                export_metrics(context, archiver)
                archiver.run()
                self.archiver, self._is_archiving, self._last_backup = None, False, (0.0, "")
        return archiver

    def _listen(self, event: events.Event) -> None:
        """Update the recorded failures and the role from an event of the archiver, and pass the event on.

        `BackupNotDue` is passed on only after a failed backup, whose alert it ends.
        """
        if isinstance(event, events.BackupNotDue) and not self._has_backup_failed:
            return
        if isinstance(event, events.BackupFailed | events.BackupFinished | events.BackupNotDue):
            self._has_backup_failed = isinstance(event, events.BackupFailed)
        failures = dict(self._failures)
        if isinstance(event, events.Interrupted | events.TargetUnavailable):
            since_s, _ = failures.get(type(event), (time.monotonic(), None))
            failures[type(event)] = since_s, event.problem
        elif isinstance(event, events.Resumed):
            failures.pop(events.Interrupted, None)
        elif isinstance(event, events.TargetRecovered):
            failures.pop(events.TargetUnavailable, None)
        elif isinstance(event, events.Archiving | events.Standby):
            failures, self._is_archiving = {}, isinstance(event, events.Archiving)
        elif isinstance(event, events.Replaced):
            self._displaced_s = [*self._displaced_s[-9:], time.monotonic()]  # the last ten
        if failures != self._failures:
            self._failures = failures
        self._on_event(event)

    def _take_backup(self, context: Context, age_s_max: float = 0.0) -> str:
        """Return the name of a backup of this process that is at most `age_s_max` old, and take one if there is none.

        Without `age_s_max`, a backup that another process has made instead is accepted too. Raises Problem.
        """
        since = time.time() - age_s_max
        with self._backup_lock:
            while self._last_backup[0] < since:
                result = run_backup(context, "run", BACKUP_FLAGS)
                if "made_by" not in result:  # the field is set if another process has made the backup
                    self._last_backup = time.time(), result["name"]
                elif not age_s_max:
                    return str(result["name"])
            return self._last_backup[1]

    # ---- supervision

    def _supervise(self, has_ended: threading.Event) -> None:
        """Publish the record, and rebuild a failing archiver whose inputs have changed.

        With the same inputs it is left alone: it keeps queueing changes while the target is unavailable.
        """
        record_s = archiving.TIMINGS.record_s
        presence = Presence(self._context, record_s)
        while not has_ended.wait(_POLL_S):
            if self._failures and self.archiver is not None and not self._reconfigure.is_set():
                with closing((context := self._context.separate()).session), suppress(*FAILURES):
                    if _read_inputs(context) != self._inputs:
                        self.restart()
            error, since_s = self.failure(), time.monotonic() - _DISPLACED_S
            if isinstance(error, CloneRefused):
                presence.withdraw()
                continue
            if not isinstance(error, PolicyOutdated):  # Any other failure is published only once it has lasted.
                error = self.failure(record_s)
            presence.update(self._role(error), error, sum(at_s > since_s for at_s in self._displaced_s))
        presence.leave()

    def _role(self, error: Problem | None) -> Role:
        """Return the role to publish in the target. `error` is the failure that is published with it, if any."""
        archiver = self.archiver
        if error is not None:
            return Role.FAILING
        if archiver is not None and archiver.is_standby:
            return Role.STANDBY
        return Role.ACTIVE if archiver is not None and archiver.status().works else Role.STARTING

    # ---- installers

    def _serve_installers(self) -> None:
        """Poll for an installer's request, and respond to it once the archiver works or has failed."""
        context = self._context
        handshake = Handshake(context.name.split()[-1], context.session.connection.title, is_copy=context.selects_copy)
        while not self._stop.wait(_POLL_S):
            if request := handshake.pending():
                with suppress(Problem):  # The installer times out.
                    handshake.acknowledge(request)
                    if response := self._response(request):
                        handshake.respond(response)

    def _response(self, request: Request) -> Response | None:
        """The response to an installer: a recent backup, or an error. None while the archiver is starting."""
        archiver, context = self.archiver, self._context.separate()
        with closing(context.session):
            try:
                if (failure := self.failure(_FAILURE_S)) is not None:
                    raise failure
                if self._failures or archiver is None:
                    return None
                is_standby = archiver.is_standby
                if not (is_standby or (self._is_archiving and archiver.status().works)):
                    return None
                settings, name = context.backups, self._last_backup[1]
                if name and settings.target().get(f"{name}/{FILE_NAME}") is None:
                    self._last_backup = (0.0, "")  # that backup is no longer in the target
                name = self._take_backup(context, settings.every_s(context.flag("every")))
                return Response(request.nonce, name, is_standby=is_standby)
            except FAILURES as error:
                problem = context.session.problem_of(error)
                # A failed `backup run` has already worded its own message.
                is_child = isinstance(problem, BackupRunFailed)
                text = problem.facts["reason"] if is_child else context.text(f"problem.{problem.id}", **problem.facts)
                return Response(request.nonce, error=str(text), error_id=problem.id)


def _read_inputs(context: Context) -> list[bytes | None]:
    """The contents of the files that open the target. Those for the cluster are read for each connection."""
    cluster, table = context.session.connection.cluster, context.backups.table
    paths = [cluster.path if cluster else "", *(table.get(name, "") for name in ("identity", *FILE_SETTINGS))]
    kind = kind_of(context.backups.text("target"))
    paths += [os.environ.get(own.variables[0], "") for own in kind.credentials if own.value is Value.FILE]
    paths += [own.path(os.environ) for own in kind.login_files if table.get(own.setting)]
    contents: list[bytes | None] = []
    for path in filter(None, paths):
        try:
            contents.append(read_small_file(path))
        except OSError:
            contents.append(None)
    return contents
