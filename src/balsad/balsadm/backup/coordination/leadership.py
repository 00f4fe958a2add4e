"""The election of the active archiver: one stores changes, and the standbys take over if it fails.

    standby --the stored revision stops following the cluster's--> active
       ^    --the cluster is idle, and the pulses stopped-------->   |
       |    --the active one encrypts for a replaced key--------->   |
       '-------------another archiver took a higher number-----------'

An archiver becomes active by creating the next numbered file in `changes/DIRECTORY/followers/`.

An *archiver* copies the cluster's changes to the backup target. This module has the time limits of the election, and
`TakeoverTimer`, which detects a stalled archiver. An idle cluster has no changes that would show that, so the active
archiver also gives two signs of life: frequent *pulses*, which the caller checks, and rare, numbered *heartbeats*.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

TAKEOVER_S: Final = 5.0
"""Longer than an upload normally takes."""
SILENT_PULSES: Final = 2.5
"""After this many intervals without a pulse (its periodic sign of life), the active archiver counts as dead."""
HEARTBEAT_S: Final = 300.0
"""The interval of heartbeats. They are the only sign of life of an idle archiver that has no `pulse_s`."""
SILENCE_S: Final = 3 * HEARTBEAT_S
"""After this long without a new heartbeat, the active archiver counts as dead."""


@dataclass(slots=True)
class TakeoverTimer:
    """What a standby has observed of the active archiver."""

    timeout_s: float = TAKEOVER_S
    """How long the target may be behind the cluster without any progress."""
    stored: int = -1
    """The highest revision that it had stored; -1 before the first poll."""
    progress_s: float = 0.0
    """When it had last stored more, or had nothing left to store."""
    heartbeat: int = -1
    """The number of its last heartbeat: 0 if it sends none, -1 before the first poll."""
    heartbeat_s: float = 0.0
    """When that number last changed."""

    def should_take_over(self, now_s: float, revision: int, stored: int, heartbeat: int = 0) -> bool:
        """Record one poll, and return whether the active archiver has stalled.

        `revision` is the cluster's, `stored` is the highest one in the target, and `heartbeat` is the number of the
        last heartbeat. A `revision` below `stored` counts as work to do, like one above it: the cluster was restored.
        """
        if heartbeat != self.heartbeat:
            self.heartbeat, self.heartbeat_s = heartbeat, now_s
        elif heartbeat and now_s - self.heartbeat_s >= SILENCE_S:
            return True
        if (
            stored == revision or stored > self.stored
        ):  # it has nothing to store, or has stored more since the last poll
            self.stored, self.progress_s = max(stored, self.stored), now_s
            return False
        return now_s - self.progress_s >= self.timeout_s
