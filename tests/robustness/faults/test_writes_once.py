"""Clients write while members lose and regain the quorum. No write is applied twice or, if acknowledged, lost."""

import asyncio
import os
import random
import signal
from collections import Counter
from contextlib import AsyncExitStack

import pytest

from balsad.client import CallTimeoutError, Client, RequestError, sync
from balsad.errors import DeadlineExceededError
from balsad.server.config.server_config import ServerConfig
from balsad.server.core.log import driver
from balsad.testing import Cluster
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import real
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.slow
CLIENTS = 6


class Writers:
    """Each writer either puts unique keys or increments its client's counter, and records every result."""

    def __init__(self, seed, pause_s):
        self.random = random.Random(seed)
        self.pause_s = pause_s
        self.is_running = True
        self.keys = set()
        self.increments = Counter()
        self.unknown_increments = Counter()

    async def put_keys(self, client, name):
        number = 0
        while self.is_running:
            key, number = f"key/{name}/{number}".encode(), number + 1
            try:
                await client.put(key, "v")
                self.keys.add(key)
            except RequestError:
                pass  # it may or may not have been applied
            await asyncio.sleep(self.random.uniform(0, self.pause_s))

    async def increment(self, client, key):
        @client.transaction
        def add_one(keys):
            keys[key] = str(int(keys.get(key, b"0")) + 1)

        while self.is_running:
            try:
                await add_one()
                self.increments[key] += 1
            except RequestError:
                self.unknown_increments[key] += 1
            await asyncio.sleep(self.random.uniform(0, self.pause_s))

    async def make_progress(self):
        keys, increments = len(self.keys), self.increments.total()
        async with asyncio.timeout(TIMEOUT_S):
            while len(self.keys) < keys + 20 or self.increments.total() < increments + 5:
                await asyncio.sleep(0.02)

    async def run(self, endpoints, outage, *, rounds, putters):
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(Client(endpoints, timeout=TIMEOUT_S)) for _ in range(CLIENTS)]
            async with asyncio.TaskGroup() as tasks:
                for number, client in enumerate(clients):
                    tasks.create_task(self.increment(client, f"counter/{number // 2}".encode()))
                    for putter in range(putters):
                        tasks.create_task(self.put_keys(client, f"{number}-{putter}"))
                for number in range(rounds):
                    await self.make_progress()
                    await outage(number)
                await self.make_progress()
                self.is_running = False
            stored = (await clients[0].kv.get("key/", prefix=True, keys_only=True)).kvs
            counters = await clients[0].get_prefix("counter/")

        assert [kv.key for kv in stored if kv.version > 1] == []
        assert self.keys - {kv.key for kv in stored} == set()
        for key, acknowledged in self.increments.items():
            assert acknowledged <= int(counters[key]) <= acknowledged + self.unknown_increments[key]


@pytest.fixture
def members(monkeypatch):
    """Members with a short request timeout, which ends as it can in etcd's `Propose`: although raft has the entry."""
    monkeypatch.setattr(ServerConfig, "request_timeout_s", property(lambda _config: 0.25))
    monkeypatch.setattr(driver, "why_late", lambda *_facts: DeadlineExceededError("context deadline exceeded"))
    with Cluster(3) as running:
        yield running


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in (2, 3, 4))])
def test_writes_are_applied_once_across_outages(members, seed):
    writers = Writers(seed, pause_s=0.1)

    async def outage(number):
        leader = await asyncio.to_thread(members.leader)
        followers = [member for member in members if member is not leader]
        paused = [leader, writers.random.choice(followers)] if number % 2 else followers
        for member in paused:
            member.pause()
        await asyncio.sleep(writers.random.uniform(0.7, 1.2))
        for member in paused:
            member.resume()

    asyncio.run(writers.run([members.leader().url], outage, rounds=2, putters=3))


@pytest.mark.soak
@pytest.mark.real
def test_writes_are_applied_once_across_outages_of_etcd(tmp_path):
    writers = Writers(1, pause_s=0.5)
    with cluster(tmp_path, dict.fromkeys(("a", "b", "c"), real(recent=True))) as running:

        async def outage(_number):
            paused = [running.members[name].process.pid for name in ("b", "c")]
            for pid in paused:
                os.kill(pid, signal.SIGSTOP)
            try:
                await asyncio.sleep(writers.random.uniform(8, 16))  # about etcd's request timeout, or twice that
            finally:
                for pid in paused:
                    os.kill(pid, signal.SIGCONT)

        asyncio.run(writers.run([running.seat("a").client_url], outage, rounds=4, putters=100))


def test_a_write_and_a_watch_wait_for_a_leader():
    async def write_until_elected(running):
        async with Client([running[0].url], timeout=TIMEOUT_S) as client:
            with pytest.raises(CallTimeoutError):
                await client.put("refused", "v", timeout=0.3)
            puts = asyncio.gather(*(client.put(f"held/{number}", "v") for number in range(50)))
            asyncio.get_running_loop().call_later(0.2, running.rejoin)
            async with client.watch("later", timeout=TIMEOUT_S) as changes:
                await puts
                await client.put("later", "v")
                assert (await anext(changes)).key == b"later"
            assert [kv.version for kv in (await client.kv.get("held/", prefix=True)).kvs] == [1] * 50
            assert await client.get("refused") is None

    with Cluster(3) as running:
        running.cut_off(running[0])
        with sync.Client([running[0].url], timeout=TIMEOUT_S) as client:
            wait_until(lambda: not client.maintenance.status().leader, "the member to lose its leader")
        running.leader(among=[running[1], running[2]])
        asyncio.run(write_until_elected(running))
