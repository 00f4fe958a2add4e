"""The lag of an archiver, measured against the cluster."""

from __future__ import annotations

import threading
from collections import deque
from typing import Final

_SAMPLES_MAX: Final = 3600


class LagTracker:
    """Finds the last time at which the cluster had no revision that is missing in the target.

    Without new samples that time does not advance, so the lag grows while the cluster is unreachable.
    """

    def __init__(self, complete_ms: int) -> None:
        self._complete_ms = complete_ms
        self._samples: deque[tuple[int, int]] = deque(maxlen=_SAMPLES_MAX)
        """Pairs of a time and the cluster's revision, oldest first, that the target may not have reached yet."""
        self._lock = threading.Lock()

    def observe(self, time_ms: int, revision: int) -> None:
        """At `time_ms`, the cluster's revision was at most `revision`."""
        with self._lock:
            if self._samples and self._samples[-1][1] == revision:  # keep only the latest time of a revision
                time_ms = max(time_ms, self._samples.pop()[0])
            self._samples.append((time_ms, revision))

    def complete_ms(self, stored_revision: int) -> int:
        """The last time at which the cluster had no revision after this one. It must not decrease between calls."""
        with self._lock:
            while self._samples and self._samples[0][1] <= stored_revision:
                self._complete_ms = max(self._complete_ms, self._samples.popleft()[0])
            return self._complete_ms
