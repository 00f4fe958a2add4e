"""Watching another archiver through the target, to decide whether to take over from it.

A `turn` is the election of the active archiver, and a *pulse* is a small file in which it reports its last stored
revision.

Listings cost over ten times as much as reads, so a standby reads pulses, and lists only before it would take over.
All functions raise Problem if the target fails.

A turn has its `number`, the `runner` that won it (empty once that has resigned), the revision up to which it has
`stored` everything, and that archiver's own intervals in `candidate`. An archiver whose `pulse_s` is 0 sends no pulses.
Its sign of life is a rarer *heartbeat*, which is read only together with the listings.
"""

from __future__ import annotations

import time
from dataclasses import replace
from enum import Enum, auto
from typing import Final

from balsad.balsadm.backup.catalog.model import Catalog
from balsad.balsadm.backup.catalog.segment_store import ChangeStore, Election, Pulses
from balsad.balsadm.backup.catalog.store import has_newer_timeline
from balsad.balsadm.backup.changes.options import Timings
from balsad.balsadm.backup.coordination.leadership import SILENT_PULSES, TakeoverTimer

IDLE_POLLS: Final = 5
"""What is not urgent is read in only one of this many polls."""


class StandbyDecision(Enum):
    WAIT = auto()
    TAKE_OVER = auto()
    NEW_TIMELINE = auto()
    """A timeline was started meanwhile, so the catalog must be read again."""


class Standby:
    """Observes the active archiver of one timeline. The caller calls `poll` at intervals."""

    def __init__(self, store: ChangeStore, catalog: Catalog, turn: Election, timings: Timings) -> None:
        self._store, self._catalog, self._timings = store, catalog, timings
        self._poll = 0  # the number of polls so far
        self._timer = TakeoverTimer()
        self._follow(turn)

    @property
    def is_due(self) -> bool:
        """Whether this is one of the polls that read everything."""
        return self._poll % IDLE_POLLS == 0

    def _follow(self, turn: Election) -> None:
        """Begin to observe the archiver that has won this election."""
        timings = self._timings
        self.turn, self._pulses = turn, Pulses(self._store, turn.number)
        self._pulses.find_newest()
        self._pulse_s = time.monotonic()  # when a new pulse was last seen; `candidate.pulse_s` is an interval
        segment_s = turn.candidate.segment_s or timings.segment_s
        # How long the stored revision may stand still behind the cluster's. It allows for two of the active archiver's
        # segment intervals, and for half an interval between polls.
        self._timer.timeout_s = timings.takeover_s + 2 * segment_s + timings.election_poll_s / 2

    def poll(self, revision: int) -> StandbyDecision:
        """Decide whether to take over. `revision` is the cluster's, or -1 if it has another ID than the timeline."""
        self._poll += 1
        is_behind, has_pulses = revision != self.turn.stored, bool(self.turn.candidate.pulse_s)
        should_read = is_behind or self.is_due

        # Single reads, which are cheap.
        if should_read and has_pulses and (stored := self._pulses.read_new()) is not None:
            self.turn, self._pulse_s = replace(self.turn, stored=max(stored, self.turn.stored)), time.monotonic()
        # Suspect: the active archiver seems to have stalled, or has resigned.
        is_suspect = self._is_overdue(revision) or (should_read and self._store.has_ended(self.turn))
        # A revision below the stored one suggests a restore, after which there may be a new timeline.
        if not (is_suspect or self.is_due or revision < self.turn.stored):
            return StandbyDecision.WAIT
        if has_newer_timeline(self._store.target, self._catalog):
            return StandbyDecision.NEW_TIMELINE
        # Without pulses, list once in a long while even if nothing is suspect, to see the heartbeat.
        needs_heartbeat = not has_pulses and self._poll % (IDLE_POLLS * IDLE_POLLS) == 0
        if not (is_suspect or needs_heartbeat or self._store.has_successor(self.turn)):
            return StandbyDecision.WAIT

        # Listings, which confirm a suspicion or find the successor.
        turn = self._store.turn()
        if turn.number != self.turn.number:
            self._follow(turn)
        elif has_pulses and self._pulses.find_newest():
            self._pulse_s = time.monotonic()
        self.turn = turn
        return StandbyDecision.TAKE_OVER if not turn.runner or self._is_overdue(revision) else StandbyDecision.WAIT

    def _is_overdue(self, revision: int) -> bool:
        """Whether the active archiver has stopped storing changes, or stopped sending signs of life, for too long."""
        turn, now_s = self.turn, time.monotonic()
        if pulse_s := turn.candidate.pulse_s:
            is_silent = now_s - self._pulse_s >= max(SILENT_PULSES * pulse_s, self._timer.timeout_s)
            return self._timer.should_take_over(now_s, revision, turn.stored) or is_silent
        return self._timer.should_take_over(now_s, revision, turn.stored, turn.heartbeat)
