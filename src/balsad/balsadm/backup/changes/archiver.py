"""The archiver: stores every change of a cluster in a target.

    read the catalog -> win the election -> store queued segments -> prove continuity -> watch (watching.py)
          ^                                                              | no              | a break, or replaced
          '-------------------- start a new timeline <-------------------'-----------------'

It runs in its own thread (`start`, `stop`) or in the caller's (`run`). Errors are reported as events and retried.

A *timeline* is one unbroken history of a cluster. An *anchor* has digests of the last stored revisions: the cluster
proves continuity by supplying the same events, and a `Break` says why it did not. Several hosts may run an archiver;
the one whose *turn* it is writes, and the others are standbys. A *runner* is an archiver's name in that election.
"""

from __future__ import annotations

import os
import shutil
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.catalog import store as timelines
from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.emptied import NewHistory, classify_break
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.queued import QUEUED
from balsad.balsadm.backup.catalog.segment_store import Candidate, ChangeStore, Election, ReplacedError
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.contest import Attempt, Contest
from balsad.balsadm.backup.changes.observing import Heartbeats, Pulsing
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.changes.outbox import DISCARD_QUEUED, Outbox, remove_unmerged
from balsad.balsadm.backup.changes.scheduler import BackupActions, Scheduler
from balsad.balsadm.backup.changes.standby import IDLE_POLLS, Standby, StandbyDecision
from balsad.balsadm.backup.changes.watching import Watcher, WatchHooks
from balsad.balsadm.backup.coordination.runner import LOCK, load_runner, machine_token, try_lock
from balsad.balsadm.backup.formats.anchor import Anchor, Break
from balsad.balsadm.backup.formats.manifest import format_time
from balsad.balsadm.backup.formats.observations import parse_record
from balsad.balsadm.backup.formats.packing import AGE
from balsad.balsadm.backup.formats.segment import SegmentError
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, Reason, Timeline
from balsad.balsadm.backup.formats.times import ClusterClock
from balsad.balsadm.backup.members.continuity import check_newer_backup, find_break, identify, read_anchor, read_digests
from balsad.balsadm.backup.members.member import StreamEndedError, choose_endpoint
from balsad.balsadm.base.problem import PolicyOutdated, Problem
from balsad.balsadm.cluster.call_problem import problem_of_call
from balsad.base.go.errors import reason
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError
from balsad.server.offline.errors import OpsError
from balsad.server.storage.errors import StorageError

_TIMELINE_PAUSE_S_MAX: Final = 600.0
_REPEAT_PAUSES: Final = 4
"""A timeline that follows the previous one within this many pauses doubles the pause."""
_ERRORS: Final = (RequestError, Problem, OSError, SegmentError, OpsError, StorageError, StreamEndedError)


@dataclass(frozen=True, slots=True)
class ArchiverStatus:
    works: bool = False
    """Whether this archiver is the active one."""
    revision: int = 0
    """The last revision that the target has."""
    stored_ms: int = 0
    behind_s: float = 0.0
    """The time since the cluster was last seen to have nothing that the target lacks."""


class Archiver:
    """Continuous backup of one cluster to one target.

    `connect` creates a client on a loop; it is called again after each error, and may raise Problem.
    """

    def __init__(
        self,
        connect: Callable[[SmallLoop], Client],
        archive: Archive,
        options: Options,
        actions: BackupActions,
        on_event: events.Listener,
    ) -> None:
        self.stored = 0
        """The last revision that this archiver stored."""
        self.segment_s = options.timings.segment_s
        self.is_standby = False
        self.has_queued_segments = False
        """Whether it left changes on the local disk that the target lacks."""
        self.dropped_revision = 0
        """The last revision that it received but could not write to the local disk; 0 once that is made up for."""
        self._connect = connect
        self._archive = archive
        self._options = options
        self._timings = options.timings
        self._actions = actions
        self._emit = on_event
        self._clock = ClusterClock(options.clock_ms)
        self._stop = threading.Event()
        self._thread: threading.Thread | None = None
        self._active: tuple[Outbox, Watcher] | None = None  # set while it watches the cluster
        self._runner = ""  # this archiver's name in the election, read from its lock file
        self._own_runners = {""}
        """Runners that this archiver need not wait for: itself, and the empty name of an ended turn."""
        self._endpoints: tuple[str, ...] = ()
        self._error_id = ""  # the problem that was last reported; empty while all works
        self._timeline: Timeline | None = None
        """The cluster's current timeline when the catalog was last read."""
        self._break: Break | None = None
        """Why the watch of `_timeline` ended."""
        self._new_anchor: Anchor | None = None
        """The anchor of `_timeline`, if this archiver has just started it."""
        self._timeline_started_s = -_TIMELINE_PAUSE_S_MAX
        self._timeline_pause_s = 0.0
        self._contest = Contest(archive.target, options, self._stop, on_event, self._clock.now_ms)
        self._needs_backup = threading.Event()
        """The last segments may be encrypted for a replaced key."""

    # ---- for any thread

    def start(self) -> None:
        self._thread = threading.Thread(target=self.run, name="archiver", daemon=True)
        self._thread.start()

    def request_stop(self) -> None:
        """Make `run` store the last changes and return."""
        self._stop.set()

    def stop(self) -> None:
        """Stop an archiver that was started, and wait until it has stored the last changes."""
        self._stop.set()
        if self._thread is not None:
            self._thread.join()

    def wait_for_stop(self, timeout_s: float) -> bool:
        return self._stop.wait(timeout_s)

    def status(self) -> ArchiverStatus:
        if (active := self._active) is None:
            return ArchiverStatus()
        outbox, watcher = active
        behind_ms = self._clock.now_ms() - watcher.lag.complete_ms(outbox.stored)
        return ArchiverStatus(True, outbox.stored, outbox.stored_ms, max(0.0, behind_ms / 1000))

    def run(self) -> None:
        """Archive until `stop` or `request_stop`."""
        pause_s, lock = self._timings.retry_s, None
        try:
            while not self._stop.is_set():
                try:
                    lock = self._open_lock() if lock is None else lock
                    self.is_standby = not try_lock(lock)  # another archiver on this host has the lock
                    if self.is_standby:
                        self._stop.wait(self._timings.election_poll_s)
                        continue
                    self._runner = self._runner or load_runner(lock)
                    self._own_runners.add(self._runner)
                    self._attempt()
                    pause_s = self._timings.retry_s
                except _ERRORS as error:
                    self._contest.followed_id = ""
                    if not self._error_id:  # the first of a series of errors restarts the backoff
                        pause_s = self._timings.retry_s
                    self._report(error)
                    self._stop.wait(pause_s)
                    pause_s = min(self._timings.retry_s_max, 2 * pause_s)
        finally:
            if lock is not None:
                os.close(lock)

    def _open_lock(self) -> int:
        os.makedirs(self._options.directory, mode=0o700, exist_ok=True)
        return os.open(os.path.join(self._options.directory, LOCK), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def _report(self, error: Exception) -> None:
        if isinstance(error, Problem):
            problem = error
        elif isinstance(error, RequestError):
            problem = problem_of_call(error, self._endpoints, self._options.user)
        elif isinstance(error, StreamEndedError):
            problem = Problem("watch-silent")
        else:
            why = reason(error) if isinstance(error, OSError) else str(error)
            problem = Problem("spool", path=self._options.directory, reason=why)
        if problem.id != self._error_id:
            self._error_id = problem.id
            self._emit(events.Interrupted(problem))

    def _clear_error(self) -> None:
        if self._error_id:
            self._error_id = ""
            self._emit(events.Resumed())

    # ---- finding the timeline

    def _attempt(self) -> None:
        """Make one pass through the diagram at the top, with a new connection."""
        self._check_policy()
        # Queued segments may be all that is left of the cluster: store them without waiting for it.
        catalog = timelines.load_catalog(self._archive)
        if self._timeline is not None and not (catalog.timelines or catalog.damaged_records):
            raise Problem("target-emptied", url=catalog.url)  # Do not fill the mount point of an unmounted disk.
        if self._store_queued_segments(catalog):
            return
        loop = SmallLoop()
        client = self._connect(loop)
        self._endpoints = tuple(client.endpoints)
        clients = [client]
        try:
            expected_id = self._options.expected_id()
            known = self._history_in(catalog, ClusterIdentity(self._options.cluster, expected_id)).current
            endpoint = loop.run(choose_endpoint(client, [known.timeline.cluster_id if known else "", expected_id]))
            clients.append(member := client.only(endpoint))
            cluster = loop.run(identify(member, self._options.cluster, self._endpoints, self._timings.request_s))
            self._synchronize_clock()
            self._archive_timeline(Attempt(loop, client, member, cluster, catalog, self._history_in(catalog, cluster)))
        finally:
            self.is_standby = False
            for opened in clients:
                loop.run(opened.close())

    def _check_policy(self) -> None:
        try:
            self._options.check_policy()
        except PolicyOutdated:
            remove_unmerged(self._options.directory)
            raise

    def _history_in(self, catalog: Catalog, cluster: ClusterIdentity) -> ClusterHistory:
        """The cluster's timelines, or else those that contain the timeline which this archiver has followed."""
        history = catalog.history_of(cluster)
        if history.timelines or self._timeline is None:
            return history
        # A cluster without a name was restored under a new ID.
        for candidate in catalog.clusters():
            if any(stored.timeline.id == self._timeline.id for stored in candidate.timelines):
                return candidate
        return history

    def _archive_timeline(self, attempt: Attempt) -> None:
        """Win the election for the current timeline and extend it, or start a new one if the cluster has left it."""
        self._contest.refuse_clone(attempt)
        current = attempt.history.current
        if current is None:
            self._start_timeline(attempt, Break(Reason.FIRST))
            return
        store = timelines.open_for_writing(self._archive.target, current, self._options.identities)
        if not self._contest.may_compete(attempt, current, store.turn(), self._runner):
            return
        if self._timeline is None or self._timeline.id != current.timeline.id:
            is_new = self._timeline is not None and self._timeline.sequence <= current.timeline.sequence
            self._adopt(attempt.history, current.timeline, is_new=is_new)
        if not self._win_election(attempt, store, current):
            return
        # The watch starts at `resume`. The cluster must also match `newest`, which may be a later full backup's.
        resume = timelines.segment_anchor(store, current) or timelines.backup_anchor(current)
        if current.timeline.is_restored and resume.revision == current.timeline.start_revision:
            self._new_anchor = resume  # It has no events to compare, but only that restore has this cluster ID.
        if self._new_anchor is not None and not current.segments_end:  # a new timeline has no segment yet
            resume = self._new_anchor
        newest = timelines.newest_anchor(store, current)
        timeout_s = self._timings.request_s
        self._break = self._break or attempt.loop.run(find_break(attempt.member, current, newest, resume, timeout_s))
        if self._break is None:
            timelines.record_name(self._archive.target, current, self._options.cluster)
            self._break = self._watch(attempt, store, current, resume)
            self._contest.followed_id = current.timeline.id if self._break is None else ""
        elif self._start_timeline(attempt, self._break):
            store.end_turn()

    def _adopt(self, history: ClusterHistory, timeline: Timeline, *, is_new: bool) -> None:
        """Make a timeline the current one. If it `is_new`, report that it was started."""
        self._timeline, self._break, self._new_anchor = timeline, None, None
        self.dropped_revision = 0
        if is_new:
            previous = next((stored.label for stored in history.timelines if stored.timeline.id == timeline.parent), "")
            revisions = timeline.start_revision, timeline.parent_revision
            self._emit(events.TimelineStarted(timeline.label, timeline.reason, previous, *revisions))

    def _start_timeline(self, attempt: Attempt, why: Break) -> bool:
        """Record a new timeline. Returns False if it had to wait first, or if another writer was faster."""
        # Two clusters under one name would otherwise start timelines and full backups without end.
        elapsed_s = time.monotonic() - self._timeline_started_s
        if elapsed_s < self._timeline_pause_s:
            self._stop.wait(self._timeline_pause_s - elapsed_s)
            return False
        anchor, compacted = attempt.loop.run(read_anchor(attempt.member, self._timings.request_s))
        now_ms = self._clock.now_ms()
        new = NewHistory(
            anchor.revision, bool(compacted), lambda *span: attempt.loop.run(read_digests(attempt.member, *span))
        )
        why = classify_break(why, new, attempt.history, self._archive.target, self._options.identities)
        planned = timelines.plan_timeline(attempt.history, attempt.cluster, why, anchor, now_ms)
        stored_anchor = anchor.for_target(is_encrypted=AGE in self._options.packer().steps)
        timeline = timelines.create_timeline(self._archive.target, attempt.catalog, planned, stored_anchor)
        if timeline is None:
            return False
        is_repeated = elapsed_s < _REPEAT_PAUSES * self._timeline_pause_s
        doubled_s = min(_TIMELINE_PAUSE_S_MAX, 2 * self._timeline_pause_s)
        self._timeline_pause_s = doubled_s if is_repeated else self._timings.timeline_pause_s
        self._timeline_started_s = time.monotonic()
        self._adopt(attempt.history, timeline, is_new=True)
        # After a restore, store the last revision as well. The first segment then overlaps the timeline's start, and
        # the target shows that archiving has resumed even if the cluster is idle.
        self._new_anchor = anchor.previous if timeline.has_diverged else anchor
        return True

    def _store_queued_segments(self, catalog: Catalog) -> bool:
        """Store what earlier runs left in the outboxes. Returns whether the catalog has changed. Raises Problem."""
        has_changed = False
        for stored in catalog.timelines:
            directory = self._outbox_directory(stored.timeline)
            if stored.timeline.reason == Reason.LEGACY and stored.timeline.cluster == self._options.cluster:
                self._adopt_legacy_outbox(stored.timeline, directory)
            if not os.path.isdir(directory):
                continue
            if any(name.endswith(QUEUED) or parse_record(name) for name in os.listdir(directory)):
                store = timelines.open_for_writing(self._archive.target, stored)
                # While another archiver is active, it reads these revisions from the cluster itself.
                is_own = store.turn().runner in self._own_runners
                outbox = Outbox(directory, store, self._options, lambda _: None)
                # Continue the last segment, not a later full backup: only overlapping segments verify its history.
                has_changed |= bool(outbox.open(stored.segments_end if is_own else DISCARD_QUEUED))
                outbox.close()
                outbox.send()
                if outbox.error is not None:
                    raise outbox.error
            if any(other.timeline.parent == stored.timeline.id and not other.is_clone for other in catalog.timelines):
                shutil.rmtree(directory, ignore_errors=True)
        self.has_queued_segments = False
        return has_changed

    def _adopt_legacy_outbox(self, timeline: Timeline, directory: str) -> None:
        """Take over the segments that a release without timelines left queued, unless it is still running."""
        legacy = Path(self._options.directory).with_name(f"changes-{timeline.cluster_id}")
        with suppress(FileNotFoundError), open(legacy / LOCK, "rb") as lock:
            if try_lock(lock.fileno()):
                for path in legacy.glob(f"*{QUEUED}"):
                    os.makedirs(directory, mode=0o700, exist_ok=True)
                    path.rename(Path(directory, path.name))
                self._own_runners.add(f"{socket.gethostname()}:{lock.read(32).decode(errors='replace')}")

    def _outbox_directory(self, timeline: Timeline) -> str:
        return os.path.join(self._options.directory, timeline.id)

    def _synchronize_clock(self) -> None:
        if self._options.member_http is not None:
            offset_ms = self._options.member_http().clock_offset_ms(self._clock.local_ms)
            if offset_ms is not None and self._clock.correct(offset_ms) and offset_ms:
                self._emit(events.ClockSkew(round(-offset_ms / 1000)))

    # ---- the election

    def _win_election(self, attempt: Attempt, store: ChangeStore, current: StoredTimeline) -> bool:
        """Become the active archiver, after standing by if there is another.

        Returns False if the archiver must stop, or must read the catalog again first.
        """
        turn = store.turn()
        if not self._may_replace(turn):
            self.is_standby, self._break, self._new_anchor = True, None, None
            self.dropped_revision = 0
            remove_unmerged(self._options.directory)
            self._clear_error()
            self._emit(events.Standby(turn.host))
            if not self._wait_for_takeover(attempt, Standby(store, attempt.catalog, turn, self._timings), current):
                return False
            turn = store.turn()
            if not (self._may_replace(turn) or self._confirms_takeover(attempt, turn)):
                return False
            if not turn.number and not timelines.load_catalog(self._archive).timelines:  # no election, and no data
                raise Problem("target-emptied", url=store.target.url)  # An election would make a mount point look used.
        if self._has_replaced_key(turn):
            self._needs_backup.set()
        at = format_time(datetime.fromtimestamp(self._clock.now_ms() / 1000, UTC))
        keys = sorted(self._options.packer().public_keys)
        candidate = Candidate(
            segment_s=self._timings.segment_s,
            pulse_s=self._timings.pulse_s,
            recipients=keys,
            machine=machine_token(),
            queue=os.path.abspath(self._options.directory),
        )
        if has_won := store.take_turn(turn.number + 1, self._runner, at, candidate):
            self._contest.record_win()
        # The previous archiver may have stored more since the catalog was read.
        later = store.segments(current.segments[-1].first if current.segments else 0)
        is_stale = self.is_standby or max((segment.last for segment in later), default=0) > current.segments_end
        return has_won and not is_stale

    def _confirms_takeover(self, attempt: Attempt, turn: Election) -> bool:
        """After standing by: whether the archiver that seems to have stalled does not just follow another cluster."""
        catalog = timelines.load_catalog(self._archive)
        attempt = replace(attempt, catalog=catalog, history=self._history_in(catalog, attempt.cluster))
        current = attempt.history.current
        if current is None or self._timeline is None or current.timeline.id != self._timeline.id:
            return False
        may_compete = self._contest.may_compete(attempt, current, turn, self._runner)
        return may_compete and self._contest.may_take_over(attempt, current, turn)

    def _may_replace(self, turn: Election) -> bool:
        """Whether a turn can be taken over at once: it has ended, is this archiver's own, or uses a replaced key."""
        return turn.runner in self._own_runners or self._has_replaced_key(turn)

    def _has_replaced_key(self, turn: Election) -> bool:
        """Whether a turn's archiver encrypts for a replaced key. Raises Problem if our own policy is outdated."""
        return self._options.check_policy().is_replaced_key(turn.candidate.recipients) and bool(turn.number)

    def _wait_for_takeover(self, attempt: Attempt, standby: Standby, current: StoredTimeline) -> bool:
        """Stand by until this archiver should take over. Returns False if it must stop, or a timeline was started."""
        while not self._stop.wait(self._timings.election_poll_s):
            header = attempt.loop.run(attempt.member.maintenance.status(timeout=self._timings.request_s)).header
            is_same_cluster = f"{header.cluster_id:x}" == current.timeline.cluster_id
            verdict = standby.poll(header.revision if is_same_cluster else -1)  # -1: the revisions are not comparable
            if is_same_cluster and header.revision == standby.turn.stored:
                self._contest.followed_id = current.timeline.id
            if verdict is not StandbyDecision.WAIT:
                return verdict is StandbyDecision.TAKE_OVER
            if standby.is_due and self._may_replace(standby.turn):
                return True
        return False

    # ---- the active archiver

    def _watch(self, attempt: Attempt, store: ChangeStore, current: StoredTimeline, anchor: Anchor) -> Break | None:
        """Extend the current timeline until a break, until it is superseded, or until the archiver must stop."""
        timeline, options = current.timeline, self._options
        scheduler = Scheduler(
            self._archive, timeline, options, self._actions, self._clock.now_ms, self._emit, self._needs_backup
        )
        is_done, is_superseded, is_replaced = threading.Event(), threading.Event(), threading.Event()

        def emit(event: events.Event) -> None:
            if isinstance(event, events.SegmentLost):
                scheduler.wake()
            self._emit(event)

        outbox = Outbox(self._outbox_directory(timeline), store, options, emit)
        outbox.open(DISCARD_QUEUED)
        outbox.stored, outbox.stored_ms = anchor.revision, timelines.anchor_time_ms(current, anchor)
        store.announce_start(anchor.revision + 1)
        hooks = self._hooks(timeline, anchor, scheduler, lambda: is_superseded.is_set() or is_replaced.is_set())
        is_new, self._new_anchor = self._new_anchor is not None, None
        watcher = Watcher(
            attempt.client,
            timeline,
            outbox,
            options,
            hooks,
            anchor=anchor,
            anchor_ms=outbox.stored_ms,
            complete_ms=timelines.complete_ms(current, anchor),
            is_new=is_new,
        )
        sender = threading.Thread(target=outbox.send, args=(is_replaced.set,), name="outbox", daemon=True)
        monitor_args = attempt, store, scheduler, is_done, is_superseded, is_replaced
        sender.start()
        threading.Thread(target=self._monitor, args=monitor_args, name="archiver-monitor", daemon=True).start()
        self._active = outbox, watcher
        attempt.loop.before_wait = lambda: time.sleep(self._timings.read_pause_s)
        try:
            timeline_break = attempt.loop.run(watcher.run())
        finally:
            is_done.set()
            attempt.loop.before_wait = None
            scheduler.stop()
            outbox.wait_until_empty(0 if is_replaced.is_set() else self._timings.drain_s)
            outbox.close()
            sender.join()
            self._active = None
            if (last := watcher.observer.last) is not None and outbox.error is None:
                with suppress(Problem, ReplacedError):  # Without it, the last idle period is refused.
                    store.put_record(last)
            self.stored, self.has_queued_segments = outbox.stored, outbox.queued_bytes > 0
        if is_replaced.is_set():  # another archiver has taken over
            self._emit(events.Replaced())
            return None
        outbox.finish()
        if timeline_break is None:
            store.end_turn()
        return timeline_break

    def _hooks(
        self, timeline: Timeline, anchor: Anchor, scheduler: Scheduler, is_over: Callable[[], bool]
    ) -> WatchHooks:
        """The watcher's callbacks. They report `Archiving` once, as soon as changes are known to be stored again."""
        unreported = [events.Archiving(timeline.label, anchor.revision + 1)]

        def resume_at(revision: int) -> None:
            # After a failure of the local disk, a new connection alone does not show that archiving works again.
            if revision >= self.dropped_revision:
                self.dropped_revision = 0
                self._clear_error()
                if unreported:
                    self._emit(unreported.pop())

        def on_connected() -> None:
            resume_at(anchor.revision)
            scheduler.start()

        def on_queued(revision: int) -> None:
            if self.dropped_revision:
                resume_at(revision)

        def on_dropped(revision: int) -> None:
            self.dropped_revision = revision

        return WatchHooks(
            should_stop=lambda: self._stop.is_set() or is_over(),
            now_ms=self._clock.now_ms,
            emit=self._emit,
            on_connected=on_connected,
            on_queued=on_queued,
            on_dropped=on_dropped,
            on_error=self._report,
            on_auth=scheduler.set_auth,
            check_backups=lambda member, known: check_newer_backup(
                member, self._archive, timeline.id, known, self._timings.request_s
            ),
        )

    def _monitor(
        self,
        attempt: Attempt,
        store: ChangeStore,
        scheduler: Scheduler,
        is_done: threading.Event,
        is_superseded: threading.Event,
        is_replaced: threading.Event,
    ) -> None:
        """In a thread, until `is_done`: send the active archiver's signs of life, and check that it may continue.

        It sets `is_replaced` if another archiver has taken over, and `is_superseded` if the timeline or the policy is
        no longer the current one.
        """
        catalog, timeline = attempt.catalog, attempt.history.timelines[-1].timeline
        heartbeats, polls, pause_s = Heartbeats(store, self._timings), count(), 0.0
        pulsing = Pulsing(store, self._timings, self._emit)
        clock_check_due_s = time.monotonic() + self._timings.clock_check_s
        while not is_done.wait(pause_s):
            pause_s, now_s = self._timings.election_poll_s, time.monotonic()
            with suppress(Problem):  # The cluster file is being edited.
                scheduler.set_keys(self._options.packer().public_keys)
                if now_s >= clock_check_due_s:
                    clock_check_due_s = now_s + self._timings.clock_check_s
                    self._synchronize_clock()
            try:
                if (active := self._active) is not None:
                    outbox, watcher = active
                    if outbox.error is None:
                        pulsing.poll(now_s, watcher.observer.last, outbox.stored)
                    heartbeats.poll(now_s, watcher.observer.last, outbox.stored, has_leases=watcher.lister.has_leases)
                if next(polls) % IDLE_POLLS:  # the checks below are not urgent
                    continue
                store.check_elected()
                self._options.check_policy()
                if timelines.is_marked_as_clone(self._archive.target, timeline):
                    is_superseded.set()
                if timelines.has_newer_timeline(self._archive.target, catalog):
                    catalog = timelines.load_catalog(self._archive)
                    current = catalog.history_of(attempt.cluster).current
                    if current is not None and current.timeline.id != timeline.id:
                        is_superseded.set()
            except ReplacedError:
                is_replaced.set()
            except Problem as problem:  # A failing target is reported by the outbox and the pulses.
                if isinstance(problem, PolicyOutdated):
                    is_superseded.set()
