"""Beside the active archiver: takes full backups when they are due, verifies chains, and removes expired segments.

A *timeline* is one unbroken history of revisions in a target, and `stored` is what the target has of it. A *segment*
is a file of changes. A *base* is a usable full backup, and a *chain* is a base with the segments that continue it;
`reach` returns the chain that gets furthest. *Keys* and *recipients* both mean the public keys for encryption.

The scheduler's thread repeats `_check`. If `backup_cause` finds a backup due, it takes one. Otherwise it verifies the
newest chain, and applies the retention. A second thread stores the changes of the v2 store (v2_copier.py).
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.catalog.archive import EVERYTHING, Archive
from balsad.balsadm.backup.catalog.chain import reach
from balsad.balsadm.backup.catalog.listing import SUMMARIES, lacks_summary, save_summary
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import load_catalog, write_record
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.events import BackupCause
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.changes.v2_copier import V2Copier, V2Source
from balsad.balsadm.backup.formats.anchor import make_anchor
from balsad.balsadm.backup.formats.damage import DAMAGE, DamageRecords
from balsad.balsadm.backup.formats.observations import AuthState
from balsad.balsadm.backup.formats.timeline import Timeline
from balsad.balsadm.backup.restore_points.retention import remove_expired_segments
from balsad.balsadm.backup.restore_points.users import (
    users_periods,
)
from balsad.balsadm.backup.verification.chains import needs_verification
from balsad.balsadm.backup.verification.pruning import check_before_segments_expire
from balsad.balsadm.base.problem import PolicyOutdated, Problem
from balsad.base.go.errors import reason

_RETRY_S_MAX: Final = 900.0
_PURGE_S: Final = 86400.0
"""The least time between two listings of all files."""


@dataclass(frozen=True, slots=True)
class BackupActions:
    """The functions block and raise Problem."""

    take_backup: Callable[[], object]
    verify_chain: Callable[[str], object] | None = None
    """Compares the named full backup with the previous one and the segments between them."""
    v2: V2Source | None = None
    """Without it, only the full backups have the v2 store."""


def backup_cause(
    stored: StoredTimeline,
    now_ms: int,
    every_s: float,
    auth: AuthState | None = None,
    keys: frozenset[str] | None = None,
    offset_ms: int = 0,
) -> BackupCause | None:
    """Why a timeline needs a full backup now; None if it does not.

    `auth` is the cluster's, and `keys` are the configured recipients; None where they need not be compared.
    Intervals begin `offset_ms` after the multiples of `every_s`.
    """
    chain = reach(stored.bases, stored.usable_segments)
    if chain is None:
        return BackupCause.FIRST
    # The timeline has had later revisions than can be restored, or files that could show them are missing.
    if chain.revision < stored.reached or stored.lacks_changes_after(chain.base) or stored.is_partial_copy:
        return BackupCause.GAP
    if _is_newest_backup_damaged(stored):
        return BackupCause.DAMAGE
    manifest = next(backup.manifest for backup in stored.backups if backup.name == chain.base.name)
    if keys is not None and keys != frozenset(manifest.recipients):
        return BackupCause.KEY
    # The users have changed since the backup, or the latest period of users has no backup of its own.
    if auth is not None and not (_has_users(chain.base.auth, auth) and users_periods(stored)[-1].bases):
        return BackupCause.USERS
    every_ms = int(every_s * 1000)
    if not every_ms:
        return None
    backup_interval, present_interval = (chain.base.time_ms - offset_ms) // every_ms, (now_ms - offset_ms) // every_ms
    return BackupCause.SCHEDULE if backup_interval < present_interval else None


def _is_newest_backup_damaged(stored: StoredTimeline) -> bool:
    """Whether the last backup that was taken is damaged, incomplete, or missing from the target."""
    newest = max(stored.backups, key=lambda backup: backup.manifest.sequence)
    is_lost = any(entry.sequence > newest.manifest.sequence for entry in stored.lost_backups)
    return is_lost or bool(newest.damaged_files) or not newest.is_complete


def _has_users(saved: AuthState | None, current: AuthState) -> bool:
    """Whether a backup with the state `saved` has the cluster's present users and authentication switch."""
    return saved is not None and saved.matches(current) and bool(saved.is_enabled) == current.is_enabled


class _TimelineLostError(Exception):
    """The timeline's record is damaged, and no intact manifest repeats it."""


class Scheduler:
    """Works for one timeline, in its own thread."""

    def __init__(
        self,
        archive: Archive,
        timeline: Timeline,
        options: Options,
        actions: BackupActions,
        now_ms: Callable[[], int],
        emit: events.Listener,
        needs_backup: threading.Event,
    ) -> None:
        """While `needs_backup` is set, a full backup is due whatever the target shows."""
        self._needs_backup = needs_backup
        self._withdrawn_ms = 0
        """The time of the last reverted change of keys that this scheduler has acted on."""
        self._purge_s = 0.0
        """When all files of the target may be listed again, by the monotonic clock."""
        self._archive = archive
        self._timeline = timeline
        self._options = options
        self._timings = options.timings
        self._actions = actions
        self._now_ms = now_ms
        self._emit = emit
        self._auth: AuthState | None = None
        self._keys: frozenset[str] | None = None
        """The configured recipients; None until `set_keys` is called."""
        self._saved_keys: frozenset[str] | None = None
        """The recipients of this scheduler's last backup: another host with others must not cause endless backups."""
        self._stop = threading.Event()
        self._is_v2_behind = False
        self._is_delete_refused = False
        self._intact_backups: set[str] = set()
        """The backups from before the retention window that need not be read again before segments expire."""
        self._next_backup_s = 0.0
        """The monotonic time before which no backup is taken, even if one is due."""
        self._retry_s = self._timings.backup_retry_s
        """The pause after the next failure."""
        self._wake = threading.Event()
        self._thread = threading.Thread(target=self._run, name="backup-scheduler", daemon=True)

    def start(self) -> None:
        """May be called more than once."""
        if self._thread.ident is None:
            self._thread.start()
            if self._actions.v2 is not None:
                inputs = self._actions.v2, self._archive, self._timeline, self._options, self._now_ms, self._emit
                copier = V2Copier(*inputs, self._on_v2_setback)
                threading.Thread(target=copier.run, args=(self._stop,), name="v2-copier", daemon=True).start()

    def _on_v2_setback(self) -> None:
        """Take a full backup, which decides whether the cluster has left the timeline."""
        self._is_v2_behind = True
        self._wake.set()

    def stop(self) -> None:
        """Does not wait: a full backup in progress is completed in the background."""
        self._stop.set()
        self._wake.set()

    def wake(self) -> None:
        self._wake.set()

    def set_auth(self, auth: AuthState) -> None:
        """Report the cluster's state of authentication. Enabling or disabling it lifts the pause between backups."""
        previous, self._auth = self._auth, auth
        if previous is not None and previous.is_enabled != auth.is_enabled:
            self._next_backup_s = 0.0
        self._wake.set()

    def set_keys(self, keys: frozenset[str]) -> None:
        """The configured recipients. A new key cannot read anything until there is a full backup for it."""
        if keys != self._keys:
            self._keys, self._next_backup_s = keys, 0.0
            self._wake.set()

    def _run(self) -> None:
        while not self._stop.is_set():
            self._wake.clear()
            try:
                pause_s = self._check_or_replace_timeline()
            except (Problem, OSError) as error:
                if isinstance(error, OSError):
                    error = Problem("system", path=error.filename or "", reason=reason(error))
                self._emit(events.BackupFailed(error))
                pause_s = self._back_off()
            self._pause(pause_s)

    def _pause(self, pause_s: float) -> None:
        """Wait for the next check. It is due at once when any command records damage."""
        deadline, poll_s = time.monotonic() + pause_s, self._timings.damage_poll_s
        known, damage = self._archive.damage.files, DamageRecords(self._archive.target)
        while not self._wake.wait(min(poll_s, deadline - time.monotonic())) and time.monotonic() < deadline:
            with suppress(Problem):  # The archiver reports a failing target.
                damage.refresh(self._archive.target.list(DAMAGE))
            if damage.files - known:
                return

    def _check_or_replace_timeline(self) -> float:
        """Run `_check`, or take a backup if the timeline is lost. Returns the time until the next check."""
        try:
            return self._check()
        except _TimelineLostError:
            self._emit(events.BackupStarted(BackupCause.DAMAGE))
            self._actions.take_backup()  # It starts a new timeline, to which the archiver then moves.
            return self._timings.backup_check_s

    def _back_off(self) -> float:
        """Postpone the next backup after a failure, twice as long each time. Returns the pause."""
        pause_s, self._retry_s = self._retry_s, min(_RETRY_S_MAX, 2 * self._retry_s)
        self._next_backup_s = time.monotonic() + pause_s
        return pause_s

    def _load(self, archive: Archive | None = None) -> tuple[ClusterHistory, StoredTimeline]:
        """Read the catalog, and return the cluster's history and this timeline. A removed record is written again."""
        catalog = load_catalog(archive or self._archive)
        for history in (*catalog.clusters(), *catalog.clones()):
            for stored in history.timelines:
                if stored.timeline.id == self._timeline.id:
                    return history, stored
        if self._timeline.sequence in catalog.damaged_records:
            raise _TimelineLostError
        # A lifecycle rule can remove the record and all backups, and leave the newer segments. If the directory still
        # shows that an archiver was elected (`turn().number` is not 0), write the record again.
        target, anchor = self._archive.target, make_anchor(self._timeline.start_revision, {})
        if ChangeStore(target, self._timeline.directory).turn().number and write_record(target, self._timeline, anchor):
            return self._load()
        raise Problem("target-emptied", url=self._archive.target.url)

    def _check(self) -> float:
        """Do what is due. Returns the time until the next check."""
        try:
            # The generation is the target's record of the current policy, including its encryption keys.
            generation = self._options.check_policy()
        except PolicyOutdated:
            return self._timings.backup_check_s  # The archiver is about to stand by.
        history, stored = self._load()
        every_s, now_ms = self._options.every_s, self._now_ms()
        self._archive.metadata.save()
        # None turns off the comparison of keys. That is right if this scheduler has already taken a backup for the
        # configured keys, unless the newest backup is for keys that the policy has replaced.
        is_replaced = any(generation.is_replaced_key(backup.manifest.recipients) for backup in stored.backups[:1])
        keys = None if self._keys == self._saved_keys and not is_replaced else self._keys
        offset_ms = self._interval_offset_ms(now_ms)
        cause = backup_cause(stored, now_ms, every_s, self._auth, keys, offset_ms)
        # A change of the keys was reverted. Segments may have been stored for the withdrawn key, so a full backup
        # from after that time is needed.
        if generation.withdrawn_ms != self._withdrawn_ms:
            self._withdrawn_ms = generation.withdrawn_ms
            if all(base.time_ms < generation.withdrawn_ms for base in stored.bases):
                self._needs_backup.set()
        if cause is None and self._needs_backup.is_set():
            cause = BackupCause.KEY
        if cause is None and self._is_v2_behind:
            cause = BackupCause.V2
        if cause is not None:
            pause_s = self._next_backup_s - time.monotonic()
            return pause_s if pause_s > 0 else self._take_backup(stored, cause)
        self._retry_s = self._timings.backup_retry_s
        self._emit(events.BackupNotDue())
        self._verify_chain(stored)
        self._apply_retention(history, stored, now_ms)
        check_s = self._timings.backup_check_s
        if not every_s:
            return check_s
        until_next_interval_s = every_s - (now_ms - offset_ms) / 1000 % every_s
        return min(check_s, until_next_interval_s + 1)

    def _interval_offset_ms(self, now_ms: int) -> int:
        """When the intervals of full backups begin, after midnight in UTC."""
        time_of_day_s = self._options.time_of_day_s
        if time_of_day_s is None:
            return 0
        return 1000 * (time_of_day_s - time.localtime(now_ms / 1000).tm_gmtoff)

    def _apply_retention(self, history: ClusterHistory, stored: StoredTimeline, now_ms: int) -> None:
        """Remove the expired segments. Of consecutive refusals, only the first is reported."""
        try:
            self._remove_expired(history, stored, now_ms - int(self._options.keep_s * 1000))
            self._is_delete_refused = False
        except Problem as problem:
            if not self._is_delete_refused:
                self._emit(events.DeleteRefused(problem))
            self._is_delete_refused = True

    def _remove_expired(self, history: ClusterHistory, stored: StoredTimeline, before_ms: int) -> None:
        """Remove the segments that no time from `before_ms` on needs.

        Raises Problem if the target refuses deletes. Segments then pile up, so this writes a *summary* that lets
        listings skip them (catalog/listing.py). `archive.skipped` is not empty if the last listing has skipped any.
        """
        archive, directory = self._archive, stored.timeline.directory
        is_unsummarized = lacks_summary(archive, directory, stored.segments)
        if archive.skipped or is_unsummarized:
            try:
                archive.target.delete([f"{SUMMARIES}{directory}/test"])  # no such file: this tests the permission
            except Problem:
                if is_unsummarized:
                    save_summary(archive.target, directory, stored.segments)
                raise
        if archive.skipped:  # Deletes work again, but the listing has left out the files that had piled up.
            if time.monotonic() < self._purge_s:
                return
            self._purge_s, exhaustive = time.monotonic() + _PURGE_S, Archive(archive.target, EVERYTHING)
            history = self._load(exhaustive)[0]
            archive.target.delete([item.name for item in exhaustive.items if item.name.startswith(SUMMARIES)])
        # Before segments expire, the backups that replace them are read, to prove them intact. Those in `trusted` are
        # not read. A backup within the window needs no proof, because the segments that lead to it are kept.
        recent = {base.name for timeline in history.timelines for base in timeline.bases if base.time_ms > before_ms}
        trusted = self._intact_backups | recent
        unreadable = check_before_segments_expire(archive, history, before_ms, trusted)
        self._intact_backups = trusted - recent  # the check has added the intact ones to `trusted`
        remove_expired_segments(archive.target, history, before_ms, unreadable)

    def _take_backup(self, before: StoredTimeline, cause: BackupCause) -> float:
        """Take a full backup. Returns the time until the next check."""
        if self._stop.is_set():
            return 0
        started_s, keys = time.monotonic(), self._keys
        self._emit(events.BackupStarted(cause))
        self._actions.take_backup()
        known = {backup.name for backup in before.backups}
        new_backups = [backup for backup in self._load()[1].backups if backup.name not in known and backup.is_usable]
        if not new_backups:
            return self._back_off()  # Another process may still be taking it.
        self._emit(events.BackupFinished(new_backups[0].name, new_backups[0].manifest.revision))
        self._saved_keys, self._is_v2_behind = keys, False
        self._needs_backup.clear()
        self._retry_s = self._timings.backup_retry_s
        # If the keys have changed during this backup, the next one is due without the usual pause.
        have_keys_changed = keys != self._keys
        self._next_backup_s = started_s + (0 if have_keys_changed else self._timings.backup_pause_s)
        return 0

    def _verify_chain(self, stored: StoredTimeline) -> None:
        """Check that the segments reproduce the newest backup, if that is still needed, and report the result."""
        newest = next(backup for backup in stored.backups if backup.is_usable)
        if self._actions.verify_chain is None or not needs_verification(stored, newest):
            return
        try:
            self._actions.verify_chain(newest.name)
        except Problem as problem:
            self._emit(events.VerificationFailed(problem, newest.name))
        else:
            self._emit(events.Verified(newest.name))
