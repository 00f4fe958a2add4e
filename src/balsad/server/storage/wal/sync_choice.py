"""Sync choice: inline while the disk is fast, otherwise by the helper process.

    inline --a sync took SLOW_S, or none of several was fast, or large writes are expected--> by helper
    helper --the large writes are over, and several syncs in a row were fast enough--> inline

A fast disk is slow during large writes, such as a defragmentation, or a backup that a client stores on the same disk.
Then waiting inline would block all requests, reads too. The helper needs a few wake-ups for each sync, which is only
worth it while the disk is slow. Time in which a sync waited for a CPU does not count (`Syncer.note`). Worked example,
with syncs in milliseconds:

    0.1 0.1 0.1 12 | 9 0.2 0.1 ... 0.1 (until HOLD_S after the 12 and a row without a slow one) | 0.1
    inline           by helper                                                                    inline
"""

from __future__ import annotations

from typing import Final

INLINE_SECONDS_MAX: Final = 0.0005
"""A faster fdatasync takes less time inline than by the helper."""
SLOW_S: Final = 0.01
"""A sync of this length delays all requests noticeably."""
QUICK_S: Final = 0.002
"""With a fast disk some syncs take less than this, even with large batches."""
HOLD_S: Final = 1.0
"""How long the helper stays in use after a slow sync. It doubles, up to HOLD_MAX_S, if that keeps happening."""
HOLD_MAX_S: Final = 30.0
ROW: Final = 16
"""The number of syncs in a series, after which the quickest of them decides."""


class SyncChoice:
    """Gets the time of each sync; `by_helper` decides on the next one."""

    __slots__ = ("_count", "_hold_s", "_quickest", "_until", "by_helper")

    def __init__(self, *, by_helper: bool) -> None:
        self.by_helper = by_helper
        self._until = 0.0  # time before which syncs are not inline
        self._hold_s = HOLD_S
        # Number of syncs in the current series; a slow sync starts a new series.
        self._count = 0
        self._quickest = 0.0

    def expect(self, now: float, for_s: float) -> None:
        """Expect a busy disk for `for_s` seconds."""
        self._until = max(self._until, now + for_s)
        self.by_helper = True
        self._count = 0

    def note(self, seconds: float, now: float) -> None:
        """Record the duration of a sync that has just ended."""
        if seconds >= SLOW_S:
            if not self.by_helper:
                # If inline syncs turn out slow too soon, wait longer the next time.
                self._hold_s = HOLD_S if now > self._until + HOLD_MAX_S else min(2 * self._hold_s, HOLD_MAX_S)
                self.by_helper = True
            self._until = max(self._until, now + self._hold_s)
            self._count = 0
            return
        if self._count == 0 or seconds < self._quickest:
            self._quickest = seconds
        self._count += 1
        if self._count < ROW:
            return
        self._count = 0
        if not self.by_helper:
            self.by_helper = self._quickest > QUICK_S
        elif now >= self._until and self._quickest <= INLINE_SECONDS_MAX:
            self.by_helper = False
