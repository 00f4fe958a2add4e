"""The times of changes: the archiver's clock, and the revision of a time."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.formats.segment import Moment

STEP_MS: Final = 500
"""A larger change of the wall clock is a step; smaller corrections are followed at once."""
CLOCK_STEP_DELAY_MS: Final = 30_000
"""How long a step must persist before it is followed: a wrong setting is often corrected soon."""
OFFSET_ERROR_MS: Final = 2000
"""The assumed error of a measured offset between this host's clock and the members'."""
TIME_TOLERANCE_MS: Final = 1000
"""A restore to a time may lack only writes that were acknowledged within this period before it."""
CLOCK_TOLERANCE_MS: Final = 5000
"""Two hosts that both follow the members' clocks may differ by this much."""


class SteadyClock:
    """Milliseconds since 1970, measured by the monotonic clock since the first reading.

    wall clock steps   for CLOCK_STEP_DELAY_MS   then
    +3 h and back      ignored           ignored
    +3 h and stays     ignored           follows the wall clock
    """

    def __init__(self) -> None:
        self._offset_ms = 0
        self._step_seen_ms = 0
        """When the wall clock was first seen to have stepped, by the monotonic clock; 0 while the two agree."""
        self._is_set = False

    def read(self, monotonic_ms: int, wall_ms: int) -> int:
        """The time, from simultaneous readings of both clocks."""
        offset = wall_ms - monotonic_ms
        if not self._is_set or abs(offset - self._offset_ms) < STEP_MS:
            self._is_set = True
            self._offset_ms = offset
            self._step_seen_ms = 0
        elif not self._step_seen_ms:
            self._step_seen_ms = monotonic_ms
        elif monotonic_ms - self._step_seen_ms > CLOCK_STEP_DELAY_MS:
            self._offset_ms = offset
            self._step_seen_ms = 0
        return monotonic_ms + self._offset_ms


class ClusterClock:
    """The local time, corrected to that of the cluster's members, so that all archivers of a cluster agree."""

    def __init__(self, clock_ms: Callable[[], int] | None = None) -> None:
        self._clock_ms = clock_ms
        self._steady = SteadyClock()
        self._offset_ms = 0

    def local_ms(self) -> int:
        if self._clock_ms is not None:
            return self._clock_ms()
        return self._steady.read(int(time.monotonic() * 1000), int(time.time() * 1000))

    def now_ms(self) -> int:
        return self.local_ms() + self._offset_ms

    def correct(self, offset_ms: int) -> bool:
        """Apply a measured offset, unless it equals the present one within the error. Returns whether it changed."""
        if abs(offset_ms - self._offset_ms) < OFFSET_ERROR_MS:
            return False
        self._offset_ms = offset_ms
        return True


@dataclass(frozen=True, slots=True)
class Reached:
    """The revision of a time. If nothing was recorded then, it may have been any up to `unsure`."""

    revision: int
    time_ms: int
    """When it was reached."""
    unsure: int = 0
    """The highest revision that the cluster may have had at that time; 0 if `revision` is exact."""
    complete_ms: int = 0
    """With `unsure`: when the cluster was last known to have no later revision."""


def reached_at(moments: Iterable[Moment], time_ms: int) -> Reached | None:
    """The newest revision that was reached by then; None if all recorded times are later. They come in order.

    A clock that was set back makes times repeat: the newer changes count.
    """
    reached: Reached | None = None
    is_settled = False  # whether a moment is known to be later, so that those after it add no doubt
    for moment in moments:
        if moment.time_ms <= time_ms:
            reached, is_settled = Reached(moment.revision, moment.time_ms), False
        elif not moment.may_precede(time_ms):
            is_settled = True
        elif reached is not None and not is_settled:
            reached = Reached(
                reached.revision, reached.time_ms, moment.revision, reached.complete_ms or moment.since_ms
            )
    return reached


def time_of_revision(moments: Iterable[Moment], revision: int) -> Moment | None:
    """The moment at which a revision was first seen; None if it is beyond them. They come in order."""
    return next((moment for moment in moments if moment.revision >= revision), None)
