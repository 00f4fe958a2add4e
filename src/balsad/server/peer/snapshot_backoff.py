"""Backoff between attempts to send a snapshot to one member.

The unit of the delay is the duration of the failed attempt, and at least one second. A large database therefore backs
off after few attempts, while a member that needs a small one never waits long.

    consecutive failures       1    2     3     4     5     6     7 and more
    attempts of up to 1 s      0    1     2     4     8     16    30          seconds
    attempts of 60 s           0    60    120   240   300   300   300
"""

from __future__ import annotations

from typing import Final

UNIT_S_MIN: Final = 1.0
UNITS_MAX: Final = 30
DELAY_S_MAX: Final = 300.0
EXPIRY_S: Final = 900.0
"""Failures are forgotten after this long without an attempt: the member has caught up from another leader."""


class SnapshotBackoff:
    """Counts consecutive failures. Times are monotonic, in seconds."""

    def __init__(self) -> None:
        self.failures = 0
        self._units = 0
        self._failed_at = 0.0

    def reset(self) -> None:
        self.failures = 0
        self._units = 0

    def record_failure(self, *, started_at: float, failed_at: float) -> float:
        """Record a failed attempt; returns the delay before the next one."""
        if started_at - self._failed_at > EXPIRY_S:
            self.reset()
        delay_s = min(self._units * max(failed_at - started_at, UNIT_S_MIN), DELAY_S_MAX)
        self.failures += 1
        self._units = min(max(1, 2 * self._units), UNITS_MAX)
        self._failed_at = failed_at
        return delay_s
