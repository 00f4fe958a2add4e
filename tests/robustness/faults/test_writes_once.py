"""Clients write while members lose and regain the quorum. No write is applied twice or, if acknowledged, lost.

Leases, locks, elections and watches of a user with a valid password outlast the same outages, and restarts.
"""

import asyncio
import os
import random
import signal
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack

import pytest

from balsad import etcd3
from balsad.client import CallTimeoutError, Client, RequestError, sync
from balsad.client.errors import is_passing
from balsad.errors import DeadlineExceededError
from balsad.server.config.server_config import ServerConfig
from balsad.server.core.log import driver
from balsad.testing import Cluster, Member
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


class Holders:
    """Tasks that use leases, a lock, an election and a watch. Any error that they do not expect fails the test."""

    TTL_S = 3600

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.is_running = True
        self.rounds = Counter()
        self.granted = set()
        self.kept_leases = set()
        self.fencing_tokens = []

    async def repeat(self, name, step, client):
        while self.is_running:
            await step(client)
            self.rounds[name] += 1
            await asyncio.sleep(self.random.uniform(0, 0.05))

    async def use_lease(self, client):
        lease_id = (await client.lease.grant(self.TTL_S)).ID
        self.granted.add(lease_id)
        try:
            await client.lease.keep_alive_once(lease_id)
        except RequestError as error:
            assert is_passing(error)
        if self.random.random() < 0.2:
            self.kept_leases.add(lease_id)
        else:
            await client.lease.revoke(lease_id)

    async def use_lock(self, client):
        async with client.lock("lock", ttl=self.TTL_S + 1) as lock:
            self.fencing_tokens.append(lock.revision)

    async def use_election(self, client):
        async with client.session(ttl_s=self.TTL_S + 1) as session:
            await client.election(session, "election").campaign("me")

    async def use_watch(self, client):
        async with client.watch("lock/", prefix=True) as changes:
            await self.use_lock(client)
            await anext(changes)

    async def make_progress(self, names):
        before = self.rounds.copy()
        async with asyncio.timeout(TIMEOUT_S):
            while any(self.rounds[name] < before[name] + 2 for name in names):
                await asyncio.sleep(0.02)

    async def run(self, endpoints, outages):
        steps = [*[self.use_lease] * 6, self.use_lock, self.use_election, self.use_watch]
        async with Client(endpoints, user="root", password="secret", timeout=TIMEOUT_S) as client:
            async with asyncio.TaskGroup() as tasks:
                for name, step in enumerate(steps):
                    tasks.create_task(self.repeat(name, step, client))
                for outage in outages:
                    await self.make_progress(range(len(steps)))
                    await outage()
                await self.make_progress(range(len(steps)))
                self.is_running = False
            leases = [await client.lease.time_to_live(lease.ID) for lease in (await client.lease.list()).leases]

        # A late attempt may grant a lease again after its revocation, but never under another ID.
        assert self.kept_leases <= {lease.ID for lease in leases if lease.grantedTTL == self.TTL_S} <= self.granted
        assert self.fencing_tokens == sorted(set(self.fencing_tokens))


@pytest.fixture
def short_request_timeout(monkeypatch):
    """A short request timeout, which ends as it can in etcd's `Propose`: although raft has the entry."""
    monkeypatch.setattr(ServerConfig, "request_timeout_s", property(lambda _config: 0.25))
    monkeypatch.setattr(driver, "why_late", lambda *_facts: DeadlineExceededError("context deadline exceeded"))


@pytest.fixture
def members(short_request_timeout):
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


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.soak) for seed in (2, 3, 4))])
def test_leases_and_locks_of_a_user_outlast_outages_and_restarts(short_request_timeout, seed):
    holders = Holders(seed)
    with Cluster(3, users={"root": "secret"}) as members:
        used = members.leader()

        async def lose_quorum():
            others = [member for member in members if member is not used]
            for member in others:
                member.pause()
            await asyncio.sleep(holders.random.uniform(0.7, 1.2))
            for member in others:
                member.resume()

        async def restart():
            await asyncio.to_thread(used.kill)
            await asyncio.to_thread(used.launch)

        asyncio.run(holders.run([used.url], [lose_quorum, restart]))


def test_concurrent_calls_and_streams_share_a_login_after_a_restart():
    async def main(member):
        async with Client([member.url], user="root", password="secret", timeout=TIMEOUT_S) as client:
            leases = [(await client.lease.grant(600)).ID for _ in range(3)]
            await asyncio.to_thread(member.stop)
            calls = asyncio.gather(
                *map(client.lease.keep_alive_once, leases), client.get("k"), anext(client.maintenance.snapshot())
            )
            await asyncio.to_thread(member.launch)
            assert [renewed.ID for renewed in (await calls)[:3]] == leases

    with Member(users={"root": "secret"}) as member:
        asyncio.run(main(member))


def test_a_lost_session_leaves_the_queue_when_the_cluster_is_back():
    """The server's copy of the lease would outlast the test, as it does after a new leader has extended it."""

    async def main(member):
        async with Client([member.url], timeout=TIMEOUT_S) as client:
            lock = client.lock("lock", ttl=3600)
            await lock.acquire()
            await asyncio.to_thread(member.stop)
            clock = client.loop.time
            client.loop.time = lambda: clock() + 3600
            await lock.wait_lost()
            await asyncio.to_thread(member.launch)
            async with asyncio.timeout(TIMEOUT_S), client.lock("lock", ttl=3600):
                assert not lock.is_held

    with Member() as member:
        asyncio.run(main(member))


def test_python_etcd3_calls_fail_without_a_quorum_and_when_their_member_stops(members):
    used = members.leader()
    with ThreadPoolExecutor(10) as pool, etcd3.client(port=used.port) as client:
        lease, holder = client.lease(600), client.lock("lock", ttl=600)
        holder.acquire()
        waiter = pool.submit(client.lock("lock").acquire, None)
        wait_until(lambda: client.watcher._watches, "the second lock to wait")
        members.cut_off(used)
        wait_until(lambda: not client.status().leader, "the member to lose its leader")
        calls = [lambda: client.put("k", "v"), lambda: client.get("k"), lambda: client.lease(5), lease.revoke]
        for call in [pool.submit(call) for call in calls]:
            assert isinstance(call.exception(TIMEOUT_S), etcd3.exceptions.Etcd3Exception)

        pending = [waiter, *map(pool.submit, calls)]
        used.kill()
        local_calls = [lease.refresh, client.status, lambda: list(client.members), lambda: client.watch("k")]
        pending += map(pool.submit, local_calls)
        for call in pending:
            assert isinstance(call.exception(TIMEOUT_S), etcd3.exceptions.Etcd3Exception)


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
