"""Decides whether an archiver may write under its cluster's name, when a second cluster uses that name too.

    the cluster is a known clone                                         it is refused (coordination/clones.py)
    it has served since another cluster's timeline has ended its own     it takes its timeline back
    it has left the timeline, whose archiver still sends signs of life   it is refused (coordination/live_history.py)
    it may be a copy, and the active archiver is alive                   it does not take over

A *turn* is the election of the active archiver, and a *runner* is an archiver's name in it. That name is kept in a
file, so a copy of the host has the same. All methods raise Problem and RequestError.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.catalog import store as timelines
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import Election
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.options import Options
from balsad.balsadm.backup.coordination import clones
from balsad.balsadm.backup.coordination.live_history import (
    COPY_PULSES,
    is_elsewhere,
    may_serve_other_cluster,
    refuse_live_history,
    runs_here,
    wait_for_life,
)
from balsad.balsadm.backup.coordination.runner import may_be_copy, record_machine
from balsad.balsadm.backup.formats.anchor import Position
from balsad.balsadm.backup.formats.timeline import DIVERGED, ClusterIdentity
from balsad.balsadm.backup.members.continuity import find_break
from balsad.balsadm.backup.members.member import read_log_position
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.base.problem import HistoryInUse, Problem
from balsad.balsadm.cluster.members import probe_cluster
from balsad.client.client import Client
from balsad.client.loops import SmallLoop

_OUTAGE_MS_MAX: Final = 3_600_000
"""A cluster that returns later than this after another has replaced it is a leftover, whatever it serves."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """The connection and the view of the target for one pass through the archiver's loop."""

    loop: SmallLoop
    client: Client
    member: Client
    """`client`, restricted to the one endpoint that was chosen."""
    cluster: ClusterIdentity
    catalog: Catalog
    history: ClusterHistory


class Contest:
    """The memory of one archiver about other clusters under its cluster's name."""

    def __init__(
        self, target: Target, options: Options, stop: threading.Event, emit: events.Listener, now_ms: Callable[[], int]
    ) -> None:
        self.followed_id = ""
        """The timeline in which the archiver has seen its cluster, with no error and no break since."""
        self._target, self._options, self._stop, self._emit, self._now_ms = target, options, stop, emit, now_ms
        self._was_active = False
        self._second_cluster: tuple[str, Problem] | None = None
        """A timeline that was seen to be another cluster's. It stays that while its archiver restarts."""
        self._unstored: tuple[str, int] | None = None
        """A timeline, and a revision of this cluster that its living archiver did not store."""
        self._first_stored: dict[str, int] = {}
        """By timeline, the revision that was stored when this archiver first saw it."""
        self._twin: Problem | None = None
        """Set once a living archiver on another machine was seen to have this one's name."""

    def may_compete(self, attempt: Attempt, current: StoredTimeline, turn: Election, runner: str) -> bool:
        """Raises Problem if the timeline is another cluster's. Returns False if the catalog must be read again."""
        if self._twin is not None:
            raise self._twin
        self._first_stored.setdefault(current.timeline.id, turn.stored)
        if self._unstored is not None and self._unstored[0] == current.timeline.id:
            if turn.stored < self._unstored[1] or self._has_left(attempt, current):
                raise clones.clone_refusal(self._target.url, current, attempt.cluster)
            self._unstored = None  # That archiver was only slow.
        is_moved = may_be_copy(self._options.directory)
        if self._takes_back(attempt, current):
            return False
        has_same_id = current.timeline.cluster_id == attempt.cluster.cluster_id
        if turn.candidate.runner == runner and (has_same_id or runs_here(turn)):
            return self._outlives_twin(attempt, current, turn, is_moved=is_moved)
        if not may_serve_other_cluster(current, turn, attempt.cluster):
            return True
        try:
            return self._outlives_rival(attempt, current)
        except HistoryInUse:
            if self._takes_back_after_outage(attempt, current):
                return False
            raise

    def refuse_clone(self, attempt: Attempt) -> None:
        clones.refuse_clone(attempt.catalog, attempt.cluster, lambda stored: self._has_left(attempt, stored))

    def may_take_over(self, attempt: Attempt, current: StoredTimeline, turn: Election) -> bool:
        """Whether a standby may replace an archiver that seems to have stalled. It may be that of the original.

        A copy continues the timeline of an idle original. Only a change that was stored since this archiver started
        tells them apart, and `may_compete` has compared that.
        """
        if not turn.runner:
            return True
        revision = self._position(attempt).revision
        is_same_cluster = turn.stored > self._first_stored[current.timeline.id] or turn.stored == revision
        if is_same_cluster and not may_be_copy(self._options.directory):
            return True
        live = self._wait_for_life(attempt, current, turn)
        if live is not None and live.stored < revision:
            self._unstored = current.timeline.id, revision
        return live is None and not self._is_outdated(attempt, current)

    def record_win(self) -> None:
        """Raises OSError."""
        self._was_active = True
        record_machine(self._options.directory)

    # ---- another archiver is alive

    def _outlives_twin(self, attempt: Attempt, current: StoredTimeline, turn: Election, *, is_moved: bool) -> bool:
        """Make sure that a turn under this archiver's own name is that of an earlier run.

        Of two living archivers with one name, the one whose directory has not moved keeps the turn.
        """
        was_displaced = self._was_active and not runs_here(turn)
        if not turn.runner or not (was_displaced or is_moved):
            return True
        if self._wait_for_life(attempt, current, turn) is not None:
            record_machine(self._options.directory, is_copy=True)
            self._twin = clones.clone_refusal(self._target.url, current, attempt.cluster)
            raise self._twin
        return not self._is_outdated(attempt, current)

    def _outlives_rival(self, attempt: Attempt, current: StoredTimeline) -> bool:
        if self._second_cluster is not None and self._second_cluster[0] == current.timeline.id:
            raise self._second_cluster[1]
        if not self._has_left(attempt, current):
            return True
        try:
            refuse_live_history(self._target, attempt.catalog, current, attempt.cluster, sleep=self._stop.wait)
        except HistoryInUse as problem:
            if is_elsewhere(current, attempt.cluster) or may_be_copy(self._options.directory):
                self._second_cluster = current.timeline.id, problem
            raise
        return not self._is_outdated(attempt, current)

    def _wait_for_life(self, attempt: Attempt, current: StoredTimeline, turn: Election) -> Election | None:
        wait_s = COPY_PULSES * turn.candidate.pulse_s
        return wait_for_life(self._target, attempt.catalog, current, turn, wait_s, self._stop.wait)

    def _is_outdated(self, attempt: Attempt, current: StoredTimeline) -> bool:
        """After a wait: whether the archiver must stop, or the catalog has changed."""
        if self._stop.is_set() or timelines.has_newer_timeline(self._target, attempt.catalog):
            return True
        return timelines.is_marked_as_clone(self._target, current.timeline)

    # ---- a later timeline is a clone's

    def _takes_back(self, attempt: Attempt, current: StoredTimeline) -> bool:
        """Take an earlier timeline back if the cluster has served in it without an interruption."""
        earlier = attempt.history.timelines[:-1]
        own = next((stored for stored in earlier if stored.timeline.id == self.followed_id), None)
        if own is None:
            own = clones.displaced_timeline(attempt.history, attempt.cluster)
            if own is None or not clones.has_kept_its_leader(self._target, own, self._position(attempt)):
                return False
        # With one cluster ID, only a history that has provably changed shows that there are two clusters.
        later = attempt.history.timelines[earlier.index(own) + 1 :]
        if not any(stored.timeline.has_diverged for stored in later) or not self._has_left(attempt, current):
            return False
        return self._take_back(attempt, own)

    def _takes_back_after_outage(self, attempt: Attempt, current: StoredTimeline) -> bool:
        """Take a timeline back if the cluster has returned soon, with all its members, and has accepted writes.

        The lost members of a real rebuild may return too, but not the one from which it was made. A restore from a
        backup uses no member, so the return of all proves nothing against it.
        """
        own = clones.displaced_timeline(attempt.history, attempt.cluster)
        if own is None or self._now_ms() - current.timeline.started_ms > _OUTAGE_MS_MAX:
            return False
        successor = attempt.history.timelines[attempt.history.timelines.index(own) + 1]
        if not successor.timeline.is_recovered or self._position(attempt).revision <= own.reached:
            return False
        members = attempt.loop.run(probe_cluster(attempt.client, self._options.timings.request_s))
        is_whole = all(member.is_alive and f"{member.cluster_id:x}" == attempt.cluster.cluster_id for member in members)
        return is_whole and self._take_back(attempt, own)

    def _take_back(self, attempt: Attempt, own: StoredTimeline) -> bool:
        if self._has_left(attempt, own):
            return False
        for stored in clones.take_back(self._target, attempt.history, own):
            self._emit(events.CloneFound(stored.label))
        return True

    def _has_left(self, attempt: Attempt, stored: StoredTimeline) -> bool:
        """Whether the cluster provably does not continue a timeline. It needs a quorum."""
        store = timelines.open_for_writing(self._target, stored, self._options.identities)
        newest, timeout_s = timelines.newest_anchor(store, stored), self._options.timings.request_s
        why = attempt.loop.run(find_break(attempt.member, stored, newest, None, timeout_s))
        return why is not None and why.reason in DIVERGED

    def _position(self, attempt: Attempt) -> Position:
        return attempt.loop.run(read_log_position(attempt.member, self._options.timings.request_s))
