"""Detects a second cluster that still runs and writes to the same timeline, before a new timeline would end it.

A *timeline* is one unbroken history in a backup target. A cluster that does not continue its timeline was either
restored, or is a copy under the same name. In the second case, the timeline's *archiver*, the process that stores its
changes, keeps writing signs of life (see catalog/segment_store.py):

    pulse       a small file, written at least every `pulse_s` seconds while the archiver sees its cluster
    heartbeat   a slower sign, every HEARTBEAT_S; it is the only one of an idle archiver whose `pulse_s` is 0
    segment     new changes

One archiver is elected at a time. A `turn` is the record of the latest election:

    number      counts the elections; 0 if there was none
    runner      identifies the elected archiver; empty once that has ended
    candidate   its settings, with `pulse_s`
    heartbeat   the number of its last heartbeat
    stored      the revision up to which it has stored all changes

A failing target raises Problem.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from balsad.balsadm.backup.catalog.model import Catalog, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import Election, Pulses
from balsad.balsadm.backup.catalog.store import has_newer_timeline, is_marked_as_clone, open_for_writing
from balsad.balsadm.backup.coordination.leadership import HEARTBEAT_S, SILENT_PULSES
from balsad.balsadm.backup.coordination.runner import machine_token
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.redaction import redact

COPY_PULSES: Final = 1.2
"""For how many intervals between pulses a possible copy waits. After a power cut, that delays the archiving."""
_POLL_S: Final = 1.0
_LISTING_POLLS: Final = 5
"""Without a pulse, the target is listed in only one of this many polls."""
_RESTART_SHARE: Final = 0.2
"""The share of the usual wait that an archiver gets if it has ended its turn. That is enough for a restart."""
_LONG_AGO_MS: Final = 86_400_000
"""A timeline that has been silent for this long is abandoned. No two clusters' clocks plausibly differ by more."""


def is_elsewhere(stored: StoredTimeline, cluster: ClusterIdentity) -> bool:
    """Whether a timeline belongs to a cluster with another ID, on other hosts."""
    timeline = stored.timeline
    has_other_id = bool(cluster.cluster_id) and timeline.cluster_id != cluster.cluster_id
    # Compare only the addresses: both identities get an empty name.
    return has_other_id and ClusterIdentity(addresses=timeline.addresses).differs_from(replace(cluster, name=""))


def may_serve_other_cluster(stored: StoredTimeline, turn: Election, cluster: ClusterIdentity) -> bool:
    """Whether a timeline's last archiver could be following another cluster than this one."""
    if not turn.number or time.time() * 1000 - _last_sign_ms(stored) > _LONG_AGO_MS:
        return False
    # A copy in an isolated network has the same addresses, and may have the same ID. So any archiver on another host
    # counts, if it has not ended and sends pulses.
    # So does one with another ID: the timeline of a rebuild may list the addresses from before it.
    has_other_id = cluster.cluster_id not in ("", stored.timeline.cluster_id)
    may_be_alive = bool(turn.runner and turn.candidate.pulse_s)
    return (may_be_alive and (has_other_id or not runs_here(turn))) or is_elsewhere(stored, cluster)


def runs_here(turn: Election) -> bool:
    """Whether a turn's archiver was started on this running system. Earlier releases recorded only the host name."""
    if turn.candidate.machine:
        return turn.candidate.machine == machine_token()
    return turn.host == socket.gethostname()


def refuse_live_history(
    target: Target,
    catalog: Catalog,
    stored: StoredTimeline,
    cluster: ClusterIdentity,
    on_wait: Callable[[str, float], object] = lambda *_: None,
    sleep: Callable[[float], object] = time.sleep,
) -> None:
    """Wait for a sign of life in a timeline that this cluster does not continue, and raise Problem if one comes.

    Only a sign of life that is written from now on proves that the other cluster exists, so no clocks are compared.
    `on_wait` gets the archiver's host and the longest wait. `sleep` returns a true value to end the wait.
    """
    turn = open_for_writing(target, stored).turn()
    if not may_serve_other_cluster(stored, turn, cluster):
        return
    # Wait until the archiver would count as dead: for SILENT_PULSES intervals, or without pulses for a heartbeat.
    wait_s = SILENT_PULSES * turn.candidate.pulse_s or _heartbeat_wait_s(stored, turn)
    if not turn.runner:
        wait_s *= _RESTART_SHARE
    on_wait(turn.host, wait_s)
    if (live := wait_for_life(target, catalog, stored, turn, wait_s, sleep)) is not None:
        addresses = ", ".join(stored.timeline.addresses) or "-"
        fields = {"name": cluster.name or "-", "host": live.host, "addresses": addresses}
        raise Problem("history-in-use", code=REFUSED, url=redact(target.url), **fields)


def is_unwatched(
    target: Target, catalog: Catalog, stored: StoredTimeline, cluster: ClusterIdentity, revision: int
) -> bool:
    """Whether a living archiver stores none of a cluster's writes up to `revision`, so that it watches another."""
    first = turn = open_for_writing(target, stored).turn()
    stores_between_pulses = 2 * turn.candidate.segment_s < turn.candidate.pulse_s
    if turn.stored >= revision or not stores_between_pulses or not may_serve_other_cluster(stored, turn, cluster):
        return False
    for _ in range(2):  # The first pulse may have been due just before the archiver stored those writes.
        live = wait_for_life(target, catalog, stored, turn, COPY_PULSES * turn.candidate.pulse_s, time.sleep)
        if live is None or (live.number, live.stored) != (first.number, first.stored):
            return False
        turn = live
    return True


def wait_for_life(
    target: Target,
    catalog: Catalog,
    stored: StoredTimeline,
    initial_turn: Election,
    wait_s: float,
    sleep: Callable[[float], object],
) -> Election | None:
    """Return a timeline's turn as soon as it shows a new sign of life; None without one, or after a new timeline."""
    store, turn = open_for_writing(target, stored), initial_turn
    pulses, started_s = Pulses(store, turn.number), time.monotonic()
    pulses.find_newest()  # skips the existing pulses, so that `read_new` returns only later ones
    poll = 0
    while time.monotonic() - started_s < wait_s and not sleep(min(_POLL_S, wait_s / 10)):
        poll += 1
        has_pulse = pulses.read_new() is not None
        if not has_pulse and poll % _LISTING_POLLS:
            continue
        # The archiver has started a new timeline itself, so it follows this cluster; or it was found to be a clone's.
        if has_newer_timeline(target, catalog) or is_marked_as_clone(target, stored.timeline):
            return None
        previous, turn = turn, store.turn()
        # Another archiver has taken over. Watch its pulses instead, and give it time to send one.
        if turn.number != previous.number:
            pulses, wait_s = Pulses(store, turn.number), wait_s + turn.candidate.pulse_s
        has_new_heartbeat = turn.number == initial_turn.number and turn.heartbeat > initial_turn.heartbeat
        if has_pulse or turn.stored > initial_turn.stored or has_new_heartbeat:
            return turn
    return None


def _heartbeat_wait_s(stored: StoredTimeline, turn: Election) -> float:
    """How long to wait for an archiver without pulses: just over one heartbeat, unless it has long been silent."""
    last_s = _last_sign_ms(stored) / 1000
    may_be_alive = turn.runner and time.time() - last_s < 3 * HEARTBEAT_S
    return 1.1 * HEARTBEAT_S if may_be_alive else 0


def _last_sign_ms(stored: StoredTimeline) -> int:
    """Return the time of the timeline's newest record: its start, an observation of the cluster, or a segment."""
    times = [seen.time_ms for seen in stored.observations] + [segment.time_ms for segment in stored.segments[-1:]]
    return max([stored.timeline.started_ms, *times])
