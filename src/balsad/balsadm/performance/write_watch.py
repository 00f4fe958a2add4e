"""The prefixes that are written to etcd, estimated from short watches of all keys.

A watch that starts in the past or falls behind makes etcd reread its history under a lock that blocks writes. So each
watch starts now, and is canceled after a few events; the next one starts about a second later. Deletes are filtered
out, because one request can delete any number of keys.
"""

from __future__ import annotations

import random
from typing import Final

from balsad.base.load import Load, LoadTable, prefix_of
from balsad.client.client import Client
from balsad.client.loops import sleep
from balsad.client.messages import WatchCreateRequest
from balsad.errors import RequestError

_EVENTS_MAX: Final = 100
_BYTES_MAX: Final = 1 << 20
_RETRY_S: Final = 10.0


class WriteWatch:
    def __init__(self, client: Client) -> None:
        """It watches while the client's loop runs."""
        self.client = client
        self.error = ""
        self.is_open = False
        self._seen = LoadTable()
        self._requests = 0
        self._task = client.loop.create_task(self._run())

    def take(self, puts: float, put_bytes: float) -> dict[str, Load]:
        """The writes since the last call, scaled up to these totals from the metrics."""
        rows, self._seen = self._seen.rows, LoadTable()
        if not rows or not puts:
            return rows
        factor = puts / sum(load.writes for load in rows.values())
        # Large values that the watches missed must not be attributed to the prefixes that they saw.
        byte_factor = min(factor, put_bytes / sum(load.write_bytes for load in rows.values())) or factor
        return {
            name: Load(writes=load.writes * factor, write_bytes=load.write_bytes * byte_factor)
            for name, load in rows.items()
        }

    def take_requests(self) -> int:
        """The number of watches that it has created or canceled since the last call."""
        requests, self._requests = self._requests, 0
        return requests

    def close(self) -> None:
        self._task.cancel()

    async def _run(self) -> None:
        while True:
            try:
                await self._watch()
            except RequestError as error:
                self.error = error.text
                await sleep(self.client.loop, _RETRY_S)
            # A fixed pause could always miss a periodic writer.
            await sleep(self.client.loop, random.uniform(0.3, 1.3))

    async def _watch(self) -> None:
        filters = [WatchCreateRequest.NODELETE]
        watcher = self.client.watch.watch(b"", prefix=True, filters=filters, require_leader=False, verify_history=False)
        events, total_bytes = 0, 0
        self._requests, self.is_open = self._requests + 1, True
        try:
            async for response in watcher:
                self.error = ""
                for event in response.events:
                    size = len(event.kv.key) + len(event.kv.value)
                    self._seen.add(prefix_of(event.kv.key), Load(writes=1, write_bytes=size))
                    events, total_bytes = events + 1, total_bytes + size
                if events >= _EVENTS_MAX or total_bytes >= _BYTES_MAX:
                    return
        finally:
            watcher.cancel()
            self._requests, self.is_open = self._requests + 1, False
