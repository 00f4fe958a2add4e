"""`ContinuousBackup`: keeps an archiver running for one target, for `backup follow` and the guard."""

from __future__ import annotations

import threading
import time
from contextlib import closing, suppress
from typing import Final

from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.archiver import Archiver
from balsad.balsadm.backup.manifest import FILE_NAME
from balsad.balsadm.backup.schedule.handshake import Handshake, Request, Response
from balsad.balsadm.base.problem import FAILED, Problem
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.invocation.archiving import BACKUP_FLAGS, export_metrics, make_archiver
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.subcommand import run_backup

_POLL_S: Final = 0.5
_FAILURE_S: Final = 10.0
"""How long an error must last before an installer is told that the service does not work."""


class ContinuousBackup:
    """`run` blocks; all other methods may be called from any thread."""

    def __init__(self, context: Context, on_event: events.Listener, retry_s: float) -> None:
        self.archiver: Archiver | None = None
        """None until the cluster and the target respond, and while the policy has no such target."""
        self._context, self._on_event, self._retry_s = context, on_event, retry_s
        self._stop = threading.Event()
        self._reconfigure = threading.Event()
        self._is_archiving = False
        self._failure: tuple[float, Problem] | None = None
        """Since when no changes are stored, and why."""
        self._backup_lock = threading.Lock()
        self._last_backup = (0.0, "")
        """When this process last completed a full backup, and its name."""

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

        Raises Problem for invalid settings, unless it `retries_all`.
        """
        threading.Thread(target=self._serve_installers, name="handshake", daemon=True).start()
        reported, archiver = "", None
        while not self._stop.is_set():
            self._reconfigure.clear()
            context = self._context.separate()  # An archiver keeps the settings with which it was created.
            if reported and not retries_all:
                context.session.close()  # Only the guard watches the cluster file, which may have been corrected.
            with closing(context.session):
                try:
                    if not context.has_target:
                        self._reconfigure.wait(self._retry_s)
                        continue
                    archiver = make_archiver(context, self._listen, self._take_backup)
                except FAILURES as error:
                    problem = context.session.problem_of(error)
                    if problem.code != FAILED and not retries_all:
                        raise
                    if problem.id != reported:
                        self._listen(events.Interrupted(problem))
                    reported = problem.id
                    self._reconfigure.wait(self._retry_s)
                    continue
                self.archiver, self._failure, reported = archiver, None, ""
                if self._stop.is_set() or self._reconfigure.is_set():
                    archiver.request_stop()
                export_metrics(context, archiver)
                archiver.run()
                self.archiver, self._is_archiving, self._last_backup = None, False, (0.0, "")
        return archiver

    def _listen(self, event: events.Event) -> None:
        if isinstance(event, events.Interrupted | events.TargetUnavailable):
            self._failure = (self._failure[0] if self._failure else time.monotonic()), event.problem
        elif isinstance(event, events.Resumed | events.TargetRecovered):
            self._failure = None
        elif isinstance(event, events.Archiving):
            self._is_archiving = True
        self._on_event(event)

    def _take_backup(self, context: Context, age_s_max: float = 0.0) -> str:
        """The name of a backup that this process has completed since that long before the call. Raises Problem."""
        since = time.time() - age_s_max
        with self._backup_lock:
            while self._last_backup[0] < since:
                result = run_backup(context, "run", BACKUP_FLAGS)
                if "made_by" not in result:
                    self._last_backup = time.time(), result["name"]
                elif not age_s_max:
                    return str(result["name"])
            return self._last_backup[1]

    # ---- installers

    def _serve_installers(self) -> None:
        context = self._context
        handshake = Handshake(context.name.split()[-1], context.session.connection.title, is_copy=context.selects_copy)
        while not self._stop.wait(_POLL_S):
            if request := handshake.pending():
                with suppress(Problem):  # The installer times out.
                    handshake.acknowledge(request)
                    if response := self._response(request):
                        handshake.respond(response)

    def _response(self, request: Request) -> Response | None:
        """None while the archiver is starting."""
        archiver, failure, context = self.archiver, self._failure, self._context.separate()
        with closing(context.session):
            try:
                if failure is not None and time.monotonic() - failure[0] >= _FAILURE_S:
                    raise failure[1]
                if failure is not None or archiver is None:
                    return None
                is_standby = archiver.is_standby
                if not (is_standby or (self._is_archiving and archiver.status().works)):
                    return None
                settings, name = context.backups, self._last_backup[1]
                if name and settings.target().get(f"{name}/{FILE_NAME}") is None:
                    self._last_backup = (0.0, "")
                name = self._take_backup(context, settings.every_s(context.flag("every")))
                return Response(request.nonce, name, is_standby=is_standby)
            except FAILURES as error:
                problem = context.session.problem_of(error)
                is_child = problem.id == "follow-run"
                text = problem.facts["reason"] if is_child else context.text(f"problem.{problem.id}", **problem.facts)
                return Response(request.nonce, error=str(text))
