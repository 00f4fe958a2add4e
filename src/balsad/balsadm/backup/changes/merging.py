"""Merging: joins small consecutive segments, so that a target has hundreds and not 86,400 a day.

1 s 1 s 1 s ... (60)  ->  1 min 1 min ... (60)  ->  1 h         a run ends early once it has BYTES_MAX
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.backup.formats.segment import Segment

RUN: Final = 60
"""How many consecutive segments of one level are merged into one of the next."""
BYTES_MAX: Final = 8 << 20
LEVELS: Final = 2


@dataclass(slots=True)
class Merging:
    """Runs of segments by level; level 0 are those that were never merged."""

    runs: list[list[Segment]] = field(default_factory=lambda: [[] for _ in range(LEVELS)])

    def add(self, segment: Segment, level: int) -> list[Segment]:
        """Record a stored segment; returns the segments to merge into one of the next level, if there are enough.

        A segment that does not follow its run ends that run and begins a new one.
        """
        if level >= LEVELS or segment.size >= BYTES_MAX:
            return []
        run = self.runs[level]
        if run and run[-1].last + 1 != segment.first:
            self.runs[level] = [segment]
            return run
        run.append(segment)
        if len(run) < RUN and sum(part.size for part in run) < BYTES_MAX:
            return []
        return self.close(level)

    def close(self, level: int) -> list[Segment]:
        """End a run early."""
        run, self.runs[level] = self.runs[level], []
        return run

    def needs(self, segment: Segment) -> bool:
        """Whether a segment waits to be merged."""
        return any(segment in run for run in self.runs)
