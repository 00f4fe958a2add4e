"""`ClusterSamples`: the data of the charts of `balsadm ui`. It samples all members, and reads the guard's samples."""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.performance.points import Point, points_of
from balsad.balsadm.performance.sampler import Sampler
from balsad.balsadm.performance.samples import INTERVAL_S
from balsad.balsadm.performance.store import open_store, store_path
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.samples import SAMPLES
from balsad.client import Client


class ClusterSamples:
    """Keeps the last hour of each member in `rings`, by member name."""

    def __init__(self, connection: Connection, client: Client, texts: Texts) -> None:
        self._cluster = connection.title
        self._sampler = Sampler(client, connection, texts, uses_ssh=False, names_load=False)
        self.rings: dict[str, deque[Point]] = {}
        self._task = asyncio.ensure_future(self._run())

    async def recorded(self, start: float, step_s: float) -> Mapping[str, Sequence[Point]]:
        """Read the samples that the guard on this machine has stored. Raises Problem."""

        def read() -> Mapping[str, Sequence[Point]]:
            path = store_path(self._cluster)
            if not os.path.exists(path):
                return {}
            with open_store(path) as store:
                return store.points(start, step_s)

        return await asyncio.to_thread(read)

    async def _run(self) -> None:
        with suppress(Problem):  # the pages of the longer periods report it
            for name, points in (await self.recorded(time.time() - SAMPLES * INTERVAL_S, INTERVAL_S)).items():
                self.rings[name] = deque(points, maxlen=SAMPLES)
        try:
            while True:
                # Take the first two samples early, so that the charts have something to show.
                sample = await self._sampler.next(INTERVAL_S if self.rings else 1.0)
                for name, point in points_of(sample).items():
                    self.rings.setdefault(name, deque(maxlen=SAMPLES)).append(point)
        finally:
            await self._sampler.close()

    def close(self) -> None:
        self._task.cancel()
