"""Installs a job with systemd, and observes that it works. `protect`, `guard install` and `backup schedule` end here.

write the cluster file and the units -> start the job -> it reports a backup in each target -> restore test
                                                               any failure: the earlier files and job are put back

A *job* is a backup timer, or a service that archives continuously. It reports through a `Handshake`, one for each
target. Of several archivers, one holds the *turn* and is active; it shows that it works by writing *pulses* to the
target.
"""

from __future__ import annotations

import fcntl
import os
import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.backup.catalog.archive import Archive, Backup
from balsad.balsadm.backup.catalog.segment_store import Pulses
from balsad.balsadm.backup.catalog.store import open_for_writing
from balsad.balsadm.backup.configuration.selection import load_history
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.configuration.target_setup import changes_directory
from balsad.balsadm.backup.coordination.runner import read_runner
from balsad.balsadm.backup.formats.generations import load_generation
from balsad.balsadm.backup.formats.guard_records import Role, read_guards, remove_guard
from balsad.balsadm.backup.formats.packing import AGE
from balsad.balsadm.backup.protection.findings import load_guards
from balsad.balsadm.backup.protection.health import damage_findings
from balsad.balsadm.backup.restore_points.outcomes import EmptiedClusterError, Refusal, Request
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.schedule.handshake import Handshake, Response
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.backup.verification.verify import run_restore_test
from balsad.balsadm.base.files import PRIVATE_FILE
from balsad.balsadm.base.problem import REFUSED, Problem, os_errors_as
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.state_dir import scratch_dir, state_dir
from balsad.balsadm.config import cluster_file
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.config.file_changes import FileChange, SavedFiles
from balsad.balsadm.history.opening.sources import advising
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.texts import Note

_INSTALL: Final = "sudo sh tools/balsadm_package/install"
_POLL_S: Final = 0.5
_START_S_MAX: Final = 120.0
_BACKUP_S_MAX: Final = 3600.0
_FIXED_BY_RESTART: Final = (
    "job-silent",
    "part-missing",
    "part-altered",
    "backup-altered",
    "manifest-altered",
    "target-emptied",
)
"""Problems that a restart of the job fixes: a new process responds, and takes a new backup."""
_ACTIVE_S_MAX: Final = 180.0
"""Longer than a takeover from a silent archiver, and the pulse after it."""
_HEARTBEAT_S_MAX: Final = 90.0
"""Longer than an archiver takes to back up a change of users."""


@dataclass(frozen=True, slots=True)
class Observed:
    """What the job has stored in one target."""

    url: str
    backup: Backup
    is_restored: bool
    """False without the secret key: the restore test then ran before encryption."""
    is_standby: bool
    active_host: str = ""
    """Where the active archiver runs; empty for a timer."""

    @property
    def note(self) -> Note:
        facts = {"name": self.backup.name, "url": self.url, "keys": self.backup.manifest.keys}
        return Note("install.restored" if self.is_restored else "install.read-back", facts)


class Installation:
    """`job.cluster` has the settings to save; `earlier` has those in the cluster file. All methods raise Problem."""

    def __init__(
        self, context: Context, job: Job, earlier: KnownCluster | None, secrets: Sequence[FileChange] = ()
    ) -> None:
        self._context, self._job, self._earlier = context, job, earlier
        self.unit = systemd.main_unit(job)
        self._service = systemd.unit_name(job, ".service")
        self.files = [change for change in (*secrets, *systemd.file_changes(job)) if change.is_needed]
        self._was_enabled, self._was_active = systemd.is_enabled(self.unit), systemd.is_active(self.unit)
        self._changes_settings = earlier is None or earlier.settings != job.cluster.settings
        self._invocation = ""
        """systemd's ID of the service's observed run. It selects the log, and changes at a restart."""

    @property
    def is_needed(self) -> bool:
        """Whether a file or a setting would change, or the unit is not enabled and active."""
        return bool(self.files) or self._changes_settings or not (self._was_enabled and self._was_active)

    def run(self, *, restarts: bool) -> list[Observed]:
        """Install and start the job, and return what it has stored in each target. A lock allows one run at a time.

        Without `restarts`, a job that is installed as wanted is only observed.
        """
        path = os.path.join(state_dir(os.environ, "jobs"), "lock")
        with os_errors_as("system", path=path):
            lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, PRIVATE_FILE)
        try:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise Problem("install-runs", code=REFUSED) from error
            return self._run(restarts=restarts)
        finally:
            os.close(lock)

    def _run(self, *, restarts: bool) -> list[Observed]:
        session = self._context.session
        session.connection = replace(session.connection, cluster=self._job.cluster)
        if not (restarts or self.is_needed):
            try:
                return self._observe()
            except Problem as problem:
                if problem.facts.get("cause", problem.id) not in _FIXED_BY_RESTART:
                    raise
                reason = self._context.text(f"problem.{problem.id}", **problem.facts)
                self._context.output.find("job-restarted", about=self.unit, reason=reason)
        saved, has_started = SavedFiles(), False
        try:
            for change in self.files:
                saved.save(change.path)
                change.apply()
            saved.save(self._job.cluster.path)
            self._save_settings()
            systemd.systemctl("daemon-reload")
            has_started = True
            systemd.systemctl("enable", self.unit)
            systemd.systemctl("restart", self.unit)  # a running unit would keep its old command
            return self._observe()
        except BaseException as error:
            if has_started and isinstance(error, Problem) and systemd.could_not_execute(self._service):
                self._context.output.find("job-not-executable", remedy=_INSTALL, path=self._job.command[0])
            self._undo(saved, has_started=has_started)
            raise

    def show_log(self) -> list[str]:
        """Print and return the log of the observed run of the service."""
        lines = systemd.read_log(self._service, self._invocation) if self._invocation else []
        for line in lines:
            self._context.output.line(f"  {line}")
        return lines

    def _save_settings(self) -> None:
        cluster, earlier = self._job.cluster, self._earlier
        if earlier is None:
            is_first = not self._context.session.cluster_file.default
            cluster_file.add(cluster.path, cluster.name, cluster.settings, make_default=is_first)
        elif changes := cluster_file.changes_between(earlier.settings, cluster.settings):
            cluster_file.update_cluster(cluster.path, cluster.name, changes)

    def _undo(self, saved: SavedFiles, *, has_started: bool) -> None:
        """Put the earlier files back, and return the unit to its earlier state. A failure of that is only reported."""
        output = self._context.output
        try:
            if has_started:
                systemd.systemctl("stop", self.unit, self._service, check=False)
            if not self._was_enabled:
                systemd.systemctl("disable", self.unit, check=False)
            systemd.systemctl("reset-failed", self._service, check=False)
            if not self._was_active:
                forget_own_guard(self._context)
            saved.restore()
            systemd.systemctl("daemon-reload")
            if self._was_active:
                systemd.systemctl("start", self.unit)
        except Problem as problem:
            output.note("install.not-undone", reason=output.text(f"problem.{problem.id}", **problem.facts))
        else:
            output.note("install.undone-earlier" if self._was_active else "install.undone", unit=self.unit)

    # ---- observation

    def _observe(self) -> list[Observed]:
        """Ask the job for a backup in each target, wait for its responses, and verify those backups."""
        job, output = self._job, self._context.output
        overrides = {name: value for name, value in (("target", job.target), ("identity", job.identity)) if value}
        targets = BackupSettings(self._context.session, overrides).each_target()
        handshakes = [Handshake(job.kind, job.cluster.name, is_copy=bool(number)) for number in range(len(targets))]
        output.status("install.waiting", unit=self._service)
        output.console.flush()
        try:
            responses = self._run_timer(handshakes) if job.kind is JobKind.BACKUP else self._ask_service(handshakes)
        finally:
            for handshake in handshakes:
                handshake.clear()
        return [self._verify(settings, response) for settings, response in zip(targets, responses, strict=True)]

    def _run_timer(self, handshakes: Sequence[Handshake]) -> list[Response]:
        """Run the backup with the unit's user, variables and files, like all later ones."""
        for handshake in handshakes:
            handshake.request()
        for is_first in (True, False):  # The first `start` may join a run that began before the request.
            try:
                systemd.systemctl("start", self._service)
            except Problem as problem:
                self._invocation = systemd.invocation_id(self._service)
                lines = self.show_log()
                if is_first and not lines:  # The timer may have begun the next run, whose log is still empty.
                    continue
                reason = lines[-1] if lines else self._context.text.reason(problem.id, problem.facts)
                raise Problem("schedule-first-failed", unit=self._service, reason=reason.rstrip(".")) from problem
            self._invocation = systemd.invocation_id(self._service)
            if len(responses := _responses(handshakes)) == len(handshakes):
                return responses
        self.show_log()
        raise Problem("job-silent", unit=self._service)

    def _ask_service(self, handshakes: Sequence[Handshake]) -> list[Response]:
        """Wait for the service to respond for every target. Raises Problem if it fails, ends or stays silent."""
        service, started_s = self._service, time.monotonic()
        self._invocation = systemd.invocation_id(service)
        for handshake in handshakes:
            handshake.request(self._invocation)
        while True:
            responses = _responses(handshakes)
            for response in responses:
                if response.error:
                    raise Problem("job-fails", unit=service, reason=response.error, cause=response.error_id)
            if len(responses) == len(handshakes):
                return responses
            if not systemd.is_active(service) or systemd.invocation_id(service) != self._invocation:
                lines = self.show_log()
                raise Problem("service-ends", unit=service, reason=lines[-1] if lines else "-")
            is_working = all(handshake.is_acknowledged() for handshake in handshakes)
            if time.monotonic() - started_s > (_BACKUP_S_MAX if is_working else _START_S_MAX):
                self.show_log()
                raise Problem("job-silent", unit=service)
            time.sleep(_POLL_S)

    def _verify(self, settings: BackupSettings, response: Response) -> Observed:
        """Check the backup that the job has reported, and wait until its archiver, if it has one, is seen to work."""
        archive, identities = settings.recent_archive(), settings.identities()
        backup, url = archive.find(response.backup), redact(archive.target.url)
        is_readable = AGE not in backup.manifest.packed or bool(identities)
        if is_readable:
            expect, now = settings.table.get("expect", {}), datetime.now(UTC)
            with scratch_dir(os.environ, "drills") as scratch:
                _, failures = run_restore_test(
                    archive, backup, identities, scratch, expect=expect, read_all=False, now=now
                )
            self._context.output.find_errors(failures, backup.name)
            backup = archive.find(response.backup)
        else:
            archive.read(backup, identities, None)
        if backup.state != "proven" or not backup.is_usable:
            raise Problem("job-backup-unusable", name=backup.name, url=url)
        host, is_standby = "", response.is_standby
        if self._job.kind is not JobKind.BACKUP:
            if is_standby:
                host, is_standby = self._await_active_archiver(settings, archive)
            else:
                host = socket.gethostname()
            self._await_heartbeat(settings, archive)
        self._context.output.report(*damage_findings(load_history(settings, archive)))
        return Observed(url, backup, is_readable, is_standby, host)

    def _await_active_archiver(self, settings: BackupSettings, archive: Archive) -> tuple[str, bool]:
        """Wait until the active archiver is seen to work with the current policy.

        Returns its host, and whether the job is still a standby: it takes over from one that is dead or outdated.
        """
        target, name, url = archive.target, self._job.cluster.name, redact(archive.target.url)
        deadline = time.monotonic() + _ACTIVE_S_MAX + 2 * settings.max_lag_s(target.url)
        watched: tuple[object, Pulses] | None = None  # The turn that is being watched, and the reader of its pulses.
        while time.monotonic() < deadline:
            current = load_history(settings, archive).timelines[-1]
            store, generation = open_for_writing(target, current), load_generation(target, name, archive.items)
            turn = store.turn()
            guards = [own for own in read_guards(target, name, archive.items) if own.host == turn.host]
            is_outdated = any(own.role == Role.ACTIVE and generation.updates_for(own.settings) for own in guards)
            # Wait while there is no active archiver with the current policy. Then note its newest pulse, and wait for
            # another. An archiver of an earlier release writes none, and is accepted with a finding.
            if not turn.runner or is_outdated or generation.is_replaced_key(turn.candidate.recipients):
                watched = None
            elif not turn.candidate.pulse_s:
                self._context.output.find("protect-earlier-release", about=turn.host, url=url)
                return turn.host, True
            elif watched is None or watched[0] != (current.timeline.id, turn.number):
                watched = (current.timeline.id, turn.number), Pulses(store, turn.number)
                watched[1].find_newest()
            elif watched[1].read_new() is not None:
                is_local = turn.runner == read_runner(changes_directory(settings, archive))[0]
                return turn.host, not is_local or any(own.role == Role.STANDBY for own in guards)
            time.sleep(2 * _POLL_S)
        raise Problem("job-without-heartbeat", unit=self._service, url=url)

    def _await_heartbeat(self, settings: BackupSettings, archive: Archive) -> None:
        """Wait until the target shows an archiver's observation of the cluster, and `restore latest` is accepted."""
        deadline = time.monotonic() + _HEARTBEAT_S_MAX
        while True:
            history, is_late = load_history(settings, archive), time.monotonic() > deadline
            try:
                with advising(self._context.sources, ""):
                    base = resolve(history, Request()).chain.base.name
            except EmptiedClusterError as refusal:
                self._context.output.find(refusal.id, about="", severity="warning", remedy="", **refusal.facts)
                return
            except Refusal:
                if is_late:
                    raise
            else:
                # Another host may have completed a backup with the replaced key since.
                keys = next(set(own.manifest.recipients) for own in history.backups if own.name == base)
                if history.timelines[-1].observations and keys == set(settings.recipients()):
                    return
                if is_late:
                    raise Problem("job-without-heartbeat", unit=self._service, url=redact(archive.target.url))
            time.sleep(_POLL_S)


def forget_own_guard(context: Context) -> None:
    """Delete the records of this host's guard after its removal, so that the others do not report it as lost."""
    name, host = context.session.connection.name, socket.gethostname()
    try:
        for settings in BackupSettings(context.session, {}).each_target():
            for record in load_guards(settings):
                if record.host == host and not record.is_running(time.time()):
                    remove_guard(settings.target(patient=False), name, record, time.time())
    except Problem as problem:
        context.output.note("install.record-remains", reason=context.text.reason(problem.id, problem.facts))


def _responses(handshakes: Sequence[Handshake]) -> list[Response]:
    return list(filter(None, (handshake.response() for handshake in handshakes)))
