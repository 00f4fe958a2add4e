"""Load for recovery tests: writers that record acknowledged writes, and one watcher."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

from balsad.client import Client
from balsad.client.loops import SmallLoop, sleep
from balsad.errors import CompactedError, RequestError
from balsad.server.embed import open_member
from tests.kit.hosts.recover_hosts import Hosts
from tests.kit.waiting import TIMEOUT_S, wait_until

PREFIX = "load/"
PAUSE_S = 0.1
BURST_KEYS = 400
"""Writers run at full speed up to here, so that a kill after `wait` finds entries in flight. Then they are paced."""


class Load:
    """Writers and a watcher that run until `end`.

    `went_back` lists the revisions at which the watcher received an older revision than before.
    """

    def __init__(self, cluster: Hosts, name: str = "0", writers: int = 4, on: int = 3, pause_s: float = 0.0) -> None:
        """`on` is the number of members that the clients know. A writer waits `pause_s` after each key."""
        self.acknowledged: set[bytes] = set()
        self.went_back: list[tuple[int, int]] = []
        self.seen = 0
        self.name = name
        self._pause_s = pause_s
        self._enough = threading.Event()
        self._ended = threading.Event()
        self._urls = [host.client_url for host in cluster.hosts[:on]]
        self._threads = [self._start(partial(self._write, number)) for number in range(writers)]
        self._watcher = self._start(self._watch)

    def _start(self, work: Callable[[Client], Coroutine[Any, Any, None]]) -> threading.Thread:
        thread = threading.Thread(target=self._run, args=(work,), daemon=True)
        thread.start()
        return thread

    def _run(self, work: Callable[[Client], Coroutine[Any, Any, None]]) -> None:
        loop = SmallLoop()
        client = Client(self._urls, loop=loop)
        loop.run(work(client))
        loop.run(client.close())

    async def _write(self, writer: int, client: Client) -> None:
        for number in range(1_000_000):
            key = f"{PREFIX}{self.name}/{writer}/{number}"
            try:
                await client.kv.put(key, "x" * 100, timeout=3)
                self.acknowledged.add(key.encode())
                is_paced = len(self.acknowledged) > BURST_KEYS
                await sleep(client.loop, self._pause_s or (PAUSE_S if is_paced else 0))
            except RequestError:
                await sleep(client.loop, PAUSE_S)
            if len(self.acknowledged) > 200:
                self._enough.set()
            if self._ended.is_set():
                return

    async def _watch(self, client: Client) -> None:
        """As Kubernetes' informers do: list, watch from there on, and list again when that is compacted."""
        while not self._ended.is_set():
            try:
                listing = await client.kv.get(PREFIX, prefix=True, count_only=True, timeout=3)
                self._note(listing.header.revision)
                watcher = client.watch.watch(PREFIX, prefix=True, revision=listing.header.revision + 1)
                client.loop.create_task(self._cancel_at_end(client, watcher))
                async for response in watcher:
                    for event in response.events:
                        self._note(event.kv.mod_revision)
            except CompactedError:
                continue
            except RequestError:
                await sleep(client.loop, PAUSE_S)

    async def _cancel_at_end(self, client: Client, watcher: Any) -> None:
        while not self._ended.is_set():
            await sleep(client.loop, PAUSE_S)
        watcher.cancel()

    def _note(self, revision: int) -> None:
        if revision < self.seen:
            self.went_back.append((self.seen, revision))
        self.seen = max(self.seen, revision)

    def wait(self) -> None:
        """Wait until enough keys were written."""
        assert self._enough.wait(120), "the cluster takes too few writes"

    def wait_for(self, revision: int) -> None:
        """Wait until the watcher has received `revision`."""
        wait_until(
            lambda: self.seen >= revision,
            lambda: f"the watcher is at {self.seen}, not at {revision}",
            interval_s=PAUSE_S,
        )

    def end(self) -> None:
        self._ended.set()
        for thread in (*self._threads, self._watcher):
            thread.join(120)
            assert not thread.is_alive()


def keys_of(cluster: Hosts) -> set[bytes]:
    """All keys of the writers, by a linearizable read."""

    async def ask() -> set[bytes]:
        client = cluster.client()
        try:
            return {kv.key for kv in (await client.kv.get(PREFIX, prefix=True, keys_only=True, timeout=TIMEOUT_S)).kvs}
        finally:
            await client.close()

    return cluster.loop.run(ask())


def keys_by_force(data_dir: Path) -> set[bytes]:
    """The keys after `etcd --force-new-cluster`, which drops the entries not known to be committed."""

    async def ask() -> set[bytes]:
        async with open_member(str(data_dir), stands_alone=True) as client:
            return {kv.key for kv in (await client.kv.get(PREFIX, prefix=True, keys_only=True)).kvs}

    return asyncio.run(ask())
