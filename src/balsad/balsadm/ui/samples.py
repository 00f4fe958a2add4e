"""The last hour of the member that serves the pages, sampled from its own metrics."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster.metrics import Metrics as ParsedMetrics
from balsad.balsadm.performance.points import Point, point_of
from balsad.balsadm.performance.readings import MemberSeries, Reading
from balsad.balsadm.performance.samples import INTERVAL_S

if TYPE_CHECKING:
    from balsad.server.observe.metrics import Metrics

SAMPLES: Final = 360


class Samples:
    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        self._series = MemberSeries("")
        self._timer: asyncio.TimerHandle | None = None
        self.ring: deque[Point] = deque(maxlen=SAMPLES)

    def start(self) -> None:
        try:
            sample = self._series.add(Reading(ParsedMetrics(self._metrics.render()), time.monotonic()), {})
        finally:  # counted from the end, so that requests get the interval however long a sample takes
            self._timer = asyncio.get_running_loop().call_later(INTERVAL_S, self.start)
        if sample.seconds:
            self.ring.append(point_of(sample, time.time()))

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
