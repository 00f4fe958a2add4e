"""Watching another archiver through the target: whether to take over from it, and whether it serves another cluster.

Listings cost over ten times as much as reads, so a standby reads pulses, and lists only before it would take over.
All functions raise Problem if the target fails.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from dataclasses import replace
from enum import Enum, auto
from itertools import count
from typing import Final

from balsad.balsadm.backup.changes.leadership import HEARTBEAT_S, SILENT_PULSES, TakeoverTimer
from balsad.balsadm.backup.changes.options import Timings
from balsad.balsadm.backup.changes.store import ChangeStore, Election, Pulses
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.backup.timelines.catalog import Catalog, StoredTimeline
from balsad.balsadm.backup.timelines.store import has_newer_timeline, open_for_writing
from balsad.balsadm.backup.timelines.timeline import ClusterIdentity
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.redaction import redact

IDLE_POLLS: Final = 5
"""What is not urgent is read in only one of this many polls."""
_POLL_S: Final = 1.0
_LISTING_POLLS: Final = 5
_RESTART_SHARE: Final = 0.2
"""An archiver that has ended its turn is awaited only for as long as a restart takes."""
_LONG_AGO_MS: Final = 86_400_000
"""Longer than the clocks of two clusters plausibly differ."""


class StandbyDecision(Enum):
    WAIT = auto()
    TAKE_OVER = auto()
    NEW_TIMELINE = auto()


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
        """`revision` is the cluster's, or -1 if it has another ID than the timeline."""
        self._poll += 1
        is_behind, has_pulses = revision != self.turn.stored, bool(self.turn.candidate.pulse_s)
        if (is_behind or self.is_due) and has_pulses and (stored := self._pulses.read_new()) is not None:
            self.turn, self._pulse_s = replace(self.turn, stored=max(stored, self.turn.stored)), time.monotonic()
        is_suspect = self._is_overdue(revision) or ((is_behind or self.is_due) and self._store.has_ended(self.turn))
        if not (is_suspect or self.is_due or revision < self.turn.stored):
            return StandbyDecision.WAIT
        if has_newer_timeline(self._store.target, self._catalog):
            return StandbyDecision.NEW_TIMELINE
        needs_heartbeat = not has_pulses and self._poll % (IDLE_POLLS * IDLE_POLLS) == 0
        if not (is_suspect or needs_heartbeat or self._store.has_successor(self.turn)):
            return StandbyDecision.WAIT
        turn = self._store.turn()
        if turn.number != self.turn.number:
            self._follow(turn)
        elif has_pulses and self._pulses.find_newest():
            self._pulse_s = time.monotonic()
        self.turn = turn
        return StandbyDecision.TAKE_OVER if not turn.runner or self._is_overdue(revision) else StandbyDecision.WAIT

    def _is_overdue(self, revision: int) -> bool:
        turn, now_s = self.turn, time.monotonic()
        if pulse_s := turn.candidate.pulse_s:
            is_silent = now_s - self._pulse_s >= max(SILENT_PULSES * pulse_s, self._timer.timeout_s)
            return self._timer.should_take_over(now_s, revision, turn.stored) or is_silent
        return self._timer.should_take_over(now_s, revision, turn.stored, turn.heartbeat)


def is_elsewhere(stored: StoredTimeline, cluster: ClusterIdentity) -> bool:
    """Whether a timeline belongs to a cluster with another ID, on other hosts."""
    timeline = stored.timeline
    has_other_id = bool(cluster.cluster_id) and timeline.cluster_id != cluster.cluster_id
    return has_other_id and ClusterIdentity(addresses=timeline.addresses).differs_from(replace(cluster, name=""))


def may_have_rival(stored: StoredTimeline, turn: Election, cluster: ClusterIdentity) -> bool:
    """Whether a timeline's last archiver could be following another cluster than this one."""
    if not turn.number or time.time() * 1000 - _last_sign_ms(stored) > _LONG_AGO_MS:
        return False
    # A copy in an isolated network has the same addresses, and may have the same ID.
    is_remote = bool(turn.runner and turn.candidate.pulse_s) and turn.host != socket.gethostname()
    return is_remote or is_elsewhere(stored, cluster)


def refuse_live_history(
    target: Target,
    catalog: Catalog,
    stored: StoredTimeline,
    cluster: ClusterIdentity,
    on_wait: Callable[[str, float], object] = lambda *_: None,
    sleep: Callable[[float], object] = time.sleep,
) -> None:
    """For a cluster that does not continue a timeline. Raises Problem if an archiver still extends that timeline.

    Only a sign of life that is written from now on proves that the other cluster exists, so no clocks are compared.
    `on_wait` gets the archiver's host and the longest wait. `sleep` returns a true value to end the wait.
    """
    store = open_for_writing(target, stored)
    first = turn = store.turn()
    if not may_have_rival(stored, turn, cluster):
        return
    pulses, started_s = Pulses(store, turn.number), time.monotonic()
    pulses.find_newest()
    wait_s = SILENT_PULSES * turn.candidate.pulse_s or _heartbeat_wait_s(stored, turn)
    if not turn.runner:
        wait_s *= _RESTART_SHARE
    on_wait(turn.host, wait_s)
    for poll in count(1):
        if time.monotonic() - started_s >= wait_s or sleep(min(_POLL_S, wait_s / 10)):
            return
        has_pulse = pulses.read_new() is not None
        if not has_pulse and poll % _LISTING_POLLS:
            continue
        if has_newer_timeline(target, catalog):
            return  # The archiver has seen the same break, so it is this cluster's.
        previous, turn = turn, store.turn()
        if turn.number != previous.number:
            pulses, wait_s = Pulses(store, turn.number), wait_s + turn.candidate.pulse_s
        is_beating = turn.number == first.number and turn.heartbeat > first.heartbeat
        if has_pulse or turn.stored > first.stored or is_beating:
            addresses = ", ".join(stored.timeline.addresses) or "-"
            fields = {"name": cluster.name or "-", "host": turn.host, "addresses": addresses}
            raise Problem("history-in-use", code=REFUSED, url=redact(target.url), **fields)


def _heartbeat_wait_s(stored: StoredTimeline, turn: Election) -> float:
    """An archiver that sends no pulses shows a sign of life only with each heartbeat."""
    last_s = _last_sign_ms(stored) / 1000
    return 1.1 * HEARTBEAT_S if turn.runner and time.time() - last_s < 3 * HEARTBEAT_S else 0


def _last_sign_ms(stored: StoredTimeline) -> int:
    times = [seen.time_ms for seen in stored.observations] + [segment.time_ms for segment in stored.segments[-1:]]
    return max([stored.timeline.started_ms, *times])
