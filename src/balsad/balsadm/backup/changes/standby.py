"""Watching another archiver through the target, to decide whether to take over from it.

A `turn` is the election of the active archiver, and a *pulse* is a small file in which it reports its last stored
revision.

Listings cost over ten times as much as reads, so a standby reads pulses, and lists only before it would take over.
All functions raise Problem if the target fails.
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
    def __init__(self, store: ChangeStore, catalog: Catalog, turn: Election, timings: Timings) -> None:
        self._store, self._catalog, self._timings = store, catalog, timings
        self._poll = 0
        self._timer = TakeoverTimer()
        self._follow(turn)

    @property
    def is_due(self) -> bool:
        """Whether this is one of the polls that read everything."""
        return self._poll % IDLE_POLLS == 0

    def _follow(self, turn: Election) -> None:
        timings = self._timings
        self.turn, self._pulses = turn, Pulses(self._store, turn.number)
        self._pulses.find_newest()
        self._pulse_s = time.monotonic()
        segment_s = turn.candidate.segment_s or timings.segment_s
        self._timer.timeout_s = timings.takeover_s + 2 * segment_s + timings.election_poll_s / 2

    def poll(self, revision: int) -> StandbyDecision:
        """Decide whether to take over. `revision` is the cluster's, or -1 if it has another ID than the timeline."""
        self._poll += 1
        is_behind, has_pulses = revision != self.turn.stored, bool(self.turn.candidate.pulse_s)
        should_read = is_behind or self.is_due

        # Single reads, which are cheap.
        if should_read and has_pulses and (stored := self._pulses.read_new()) is not None:
            self.turn, self._pulse_s = replace(self.turn, stored=max(stored, self.turn.stored)), time.monotonic()
        is_suspect = self._is_overdue(revision) or (should_read and self._store.has_ended(self.turn))
        if not (is_suspect or self.is_due or revision < self.turn.stored):
            return StandbyDecision.WAIT
        if has_newer_timeline(self._store.target, self._catalog):
            return StandbyDecision.NEW_TIMELINE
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
