"""Beside the active archiver: takes full backups when they are due, verifies chains, and removes expired segments."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.chain import reach
from balsad.balsadm.backup.changes.events import BackupCause
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.changes.verification import needs_verification
from balsad.balsadm.backup.retention import remove_expired_segments
from balsad.balsadm.backup.timelines.catalog import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.timelines.store import load_catalog
from balsad.balsadm.base.problem import Problem, reason

_RETRY_S_MAX: Final = 900.0


@dataclass(frozen=True, slots=True)
class BackupActions:
    """Both functions block and raise Problem."""

    take_backup: Callable[[], object]
    verify_chain: Callable[[str], object] | None = None
    """Compares the named full backup with the previous one and the segments between them."""


def backup_cause(stored: StoredTimeline, now_ms: int, every_s: float, auth_revision: int = -1) -> BackupCause | None:
    """Why a timeline needs a full backup now; None if it does not. `auth_revision` is the cluster's, or -1."""
    chain = reach(stored.bases, stored.usable_segments)
    if chain is None:
        return BackupCause.FIRST
    if chain.revision < stored.reached or stored.lacks_changes_after(chain.base):
        return BackupCause.GAP
    if auth_revision not in (-1, chain.base.users):
        return BackupCause.USERS
    every_ms = int(every_s * 1000)
    if every_ms and chain.base.time_ms // every_ms < now_ms // every_ms:
        return BackupCause.SCHEDULE
    return None


class Scheduler:
    """Works for one timeline, in its own thread."""

    def __init__(
        self,
        archive: Archive,
        timeline_id: str,
        options: Options,
        actions: BackupActions,
        now_ms: Callable[[], int],
        emit: events.Listener,
    ) -> None:
        self._archive = archive
        self._timeline_id = timeline_id
        self._options = options
        self._timings = options.timings
        self._actions = actions
        self._now_ms = now_ms
        self._emit = emit
        self._auth_revision = -1
        self._saved_auth_revision = -1
        """The auth revision that the last backup was taken for: each change causes one backup at most."""
        self._is_stopped = False
        self._is_delete_refused = False
        self._has_failed = False
        self._next_backup_s = 0.0
        self._retry_s = self._timings.backup_retry_s
        self._wake = threading.Event()
        self._thread = threading.Thread(target=self._run, name="backup-scheduler", daemon=True)

    def start(self) -> None:
        """May be called more than once."""
        if self._thread.ident is None:
            self._thread.start()

    def stop(self) -> None:
        """Does not wait: a full backup in progress is completed in the background."""
        self._is_stopped = True
        self._wake.set()

    def wake(self) -> None:
        self._wake.set()

    def set_auth_revision(self, auth_revision: int) -> None:
        if auth_revision != self._auth_revision:
            self._auth_revision = auth_revision
            self._wake.set()

    def _run(self) -> None:
        while not self._is_stopped:
            self._wake.clear()
            try:
                pause_s = self._check()
            except (Problem, OSError) as error:
                if isinstance(error, OSError):
                    error = Problem("system", path=error.filename or "", reason=reason(error))
                self._has_failed = True
                self._emit(events.BackupFailed(error))
                pause_s = self._back_off()
            self._wake.wait(pause_s)

    def _back_off(self) -> float:
        pause_s, self._retry_s = self._retry_s, min(_RETRY_S_MAX, 2 * self._retry_s)
        self._next_backup_s = time.monotonic() + pause_s
        return pause_s

    def _load(self) -> tuple[ClusterHistory, StoredTimeline]:
        for history in load_catalog(self._archive).clusters():
            for stored in history.timelines:
                if stored.timeline.id == self._timeline_id:
                    return history, stored
        raise Problem("target-emptied", url=self._archive.target.url)

    def _check(self) -> float:
        """Do what is due. Returns the time until the next check."""
        history, stored = self._load()
        every_s, now_ms = self._options.every_s, self._now_ms()
        auth_revision = -1 if self._auth_revision == self._saved_auth_revision else self._auth_revision
        if cause := backup_cause(stored, now_ms, every_s, auth_revision):
            pause_s = self._next_backup_s - time.monotonic()
            return pause_s if pause_s > 0 else self._take_backup(stored, cause)
        if self._has_failed:
            self._has_failed, self._retry_s = False, self._timings.backup_retry_s
            self._emit(events.BackupNotDue())
        self._verify_chain(stored)
        try:
            remove_expired_segments(self._archive.target, history, now_ms - int(self._options.keep_s * 1000))
            self._is_delete_refused = False
        except Problem as problem:
            if not self._is_delete_refused:
                self._emit(events.DeleteRefused(problem))
            self._is_delete_refused = True
        check_s = self._timings.backup_check_s
        return min(check_s, every_s - now_ms / 1000 % every_s + 1) if every_s else check_s

    def _take_backup(self, before: StoredTimeline, cause: BackupCause) -> float:
        if self._is_stopped:
            return 0
        started_s, auth_revision = time.monotonic(), self._auth_revision
        self._emit(events.BackupStarted(cause))
        self._actions.take_backup()
        known = {backup.name for backup in before.backups}
        new_backups = [backup for backup in self._load()[1].backups if backup.name not in known and backup.is_usable]
        if not new_backups:
            return self._back_off()  # Another process may still be taking it.
        self._emit(events.BackupFinished(new_backups[0].name, new_backups[0].manifest.revision))
        self._saved_auth_revision, self._has_failed = auth_revision, False
        self._retry_s = self._timings.backup_retry_s
        self._next_backup_s = started_s + self._timings.backup_pause_s
        return 0

    def _verify_chain(self, stored: StoredTimeline) -> None:
        newest = next(backup for backup in stored.backups if backup.is_usable)
        if self._actions.verify_chain is None or not needs_verification(stored, newest):
            return
        try:
            self._actions.verify_chain(newest.name)
        except Problem as problem:
            self._emit(events.VerificationFailed(problem, newest.name))
        else:
            self._emit(events.Verified(newest.name))
