"""Clients of all kinds while members are killed, frozen and cut off: `make soak ARGS=clients`.

No event is missing, no lock has two holders, and no call exceeds its timeout. CHAOS_SECONDS (3600), CHAOS_CLIENTS (50
of each kind) and CHAOS_SEED configure the run.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from balsad.client import Client
from balsad.client.lock import Lock
from balsad.client.messages import RangeResponse
from balsad.errors import RequestError
from tests.kit.processes.servers import HeldPort, clean_environment, member_flags
from tests.kit.waiting import WaitTimeout, async_wait_until

SECONDS = float(os.environ.get("CHAOS_SECONDS", "3600"))
CLIENTS = int(os.environ.get("CHAOS_CLIENTS", "50"))
SEED = int(os.environ.get("CHAOS_SEED", "0")) or random.SystemRandom().getrandbits(32)
LOCKS = 5
LATE_S = 0.5
PROGRAM = Path(__file__).resolve().parents[2] / "kit" / "programs" / "cuttable_member.py"


class Members:
    """Three processes that can be killed, frozen and cut off."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._clients, self._peers = ([HeldPort() for _ in range(3)] for _ in range(2))
        self._processes: list[subprocess.Popen[str] | None] = [None] * 3
        self.endpoints = [f"127.0.0.1:{port.number}" for port in self._clients]
        for at in range(3):
            self.start(at)

    def start(self, at: int) -> None:
        client, peer = (f"http://127.0.0.1:{ports[at].number}" for ports in (self._clients, self._peers))
        founders = ",".join(f"m{number}=http://127.0.0.1:{port.number}" for number, port in enumerate(self._peers))
        flags = [
            f"--name=m{at}",
            *member_flags(self._directory / f"m{at}", client, peer, founders),
            "--unsafe-no-fsync",
        ]
        with (self._directory / f"m{at}.log").open("a") as log:
            self._processes[at] = subprocess.Popen(
                [sys.executable, PROGRAM, *flags], stdin=subprocess.PIPE, stderr=log, env=clean_environment(), text=True
            )

    def signal(self, at: int, number: signal.Signals) -> None:
        process = self._processes[at]
        assert process is not None
        process.send_signal(number)
        if number == signal.SIGKILL:
            process.wait()
            process.stdin.close()

    def cut(self, at: int | None) -> None:
        """Isolate a member from the others; None restores all links."""
        for number, process in enumerate(self._processes):
            assert process is not None and process.stdin is not None
            others = range(3) if number == at else [at]
            ports = [str(self._peers[peer].number) for peer in others if at is not None and peer is not None]
            print("cut", *ports, file=process.stdin, flush=True)

    def close(self) -> None:
        for at, process in enumerate(self._processes):
            if process is not None:
                self.signal(at, signal.SIGKILL)
        for port in (*self._clients, *self._peers):
            port.release()


@dataclass
class Seen:
    """What went wrong, and what must not be missing."""

    ends_at: float
    wrong: list[str] = field(default_factory=list)
    written: set[int] = field(default_factory=set)
    """Revisions of acknowledged writes."""
    read: dict[int, list[int]] = field(default_factory=dict)
    """Revisions that each watcher saw."""
    inside: dict[str, Lock] = field(default_factory=dict)
    turns: int = 0
    calls: int = 0
    failed: int = 0
    worst_s: float = 0.0
    lag_s: float = 0.0
    """How late this process was by all its turns, which is the fault of a busy machine."""
    turn_due_at: float = field(default_factory=time.monotonic)

    def is_over(self) -> bool:
        return time.monotonic() > self.ends_at

    def lag(self) -> float:
        """Seconds of `lag_s`, with those of the present turn."""
        return self.lag_s + max(0.0, time.monotonic() - self.turn_due_at)

    async def timed(self, what: str, limit_s: float, call: Coroutine[Any, Any, Any]) -> Any:
        """Its answer, or None. Whatever comes of it must come in time."""
        self.calls += 1
        lag_before, began = self.lag(), time.monotonic()
        try:
            async with asyncio.timeout(limit_s + 10):
                return await call
        except (RequestError, TimeoutError):
            self.failed += 1
            return None
        finally:
            late = time.monotonic() - began - limit_s - (self.lag() - lag_before)
            self.worst_s = max(self.worst_s, late)
            if late > LATE_S:
                self.wrong.append(f"{what} took {late:.2f} s longer than its limit of {limit_s:.1f} s")


async def write(client: Client, seen: Seen, number: int, draw: random.Random) -> None:
    turn = 0
    while not seen.is_over():
        turn, limit_s = turn + 1, draw.choice((0.2, 1.0, 3.0))
        done = await seen.timed("a put", limit_s, client.kv.put(f"w/{number}", str(turn), timeout=limit_s))
        if done is not None:
            seen.written.add(done.header.revision)
        await asyncio.sleep(draw.random() * 0.5)


async def watch(client: Client, seen: Seen, number: int) -> None:
    mine = seen.read[number] = []
    async for update in client.watch.follow("w/", prefix=True, revision=1):
        if isinstance(update, RangeResponse):
            seen.wrong.append("changes were left out: nothing was compacted")
        else:
            mine += [event.kv.mod_revision for event in update.events]


async def lock(client: Client, seen: Seen, number: int, draw: random.Random) -> None:
    name = f"lock/{number % LOCKS}"
    while not seen.is_over():
        with suppress(RequestError, TimeoutError):
            async with client.session(ttl_s=draw.choice((3, 10))) as session:
                for _ in range(5):
                    held = client.lock(session, name)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(draw.choice((1, 10, 60))), held:
                            await stay(seen, name, held, draw)


async def stay(seen: Seen, name: str, held: Lock, draw: random.Random) -> None:
    before = seen.inside.get(name)
    if before is not None and before.is_held and held.is_held:
        seen.wrong.append(f"{name} has two holders, of revisions {before.revision} and {held.revision}")
    seen.inside[name] = held
    seen.turns += 1
    try:
        await asyncio.sleep(draw.random() * 0.2)
    finally:
        if seen.inside.get(name) is held:
            del seen.inside[name]


async def trouble(members: Members, seen: Seen, draw: random.Random) -> None:
    """One fault after the other, at one member at a time; a majority is always there."""
    while not seen.is_over():
        await asyncio.sleep(1 + draw.random() * 4)
        at, how = draw.randrange(3), draw.choice(("killed", "frozen", "cut off"))
        if how == "killed":
            members.signal(at, signal.SIGKILL)
        elif how == "frozen":
            members.signal(at, signal.SIGSTOP)
        else:
            members.cut(at)
        await asyncio.sleep(draw.choice((0.5, 5, 15)))
        if how == "killed":
            members.start(at)
        elif how == "frozen":
            members.signal(at, signal.SIGCONT)
        else:
            members.cut(None)


async def measure_lag(seen: Seen) -> None:
    while True:
        seen.turn_due_at = time.monotonic() + 0.02
        await asyncio.sleep(0.02)
        seen.lag_s = seen.lag()


@asynccontextmanager
async def clients(endpoints: list[str], number: int) -> AsyncIterator[list[Client]]:
    pool = [Client(endpoints, timeout=3) for _ in range(number)]
    yield pool
    for client in pool:
        await client.close()


async def chaos(members: Members) -> Seen:
    draw = random.Random(SEED)
    async with clients(members.endpoints, 3 * CLIENTS) as pool:
        await pool[0].kv.put("begin", "", timeout=120)
        seen = Seen(time.monotonic() + SECONDS)
        lag = asyncio.create_task(measure_lag(seen))
        watching = [asyncio.create_task(watch(pool[at], seen, at)) for at in range(CLIENTS)]
        async with asyncio.TaskGroup() as group:
            group.create_task(trouble(members, seen, draw))
            for at in range(CLIENTS):
                group.create_task(write(pool[CLIENTS + at], seen, at, random.Random(draw.random())))
                group.create_task(lock(pool[2 * CLIENTS + at], seen, at, random.Random(draw.random())))
        last = (await pool[0].kv.put("w/last", "", timeout=120)).header.revision
        seen.written.add(last)
        with contextlib.suppress(WaitTimeout):  # the checker reports what is missing
            await async_wait_until(lambda: all(mine[-1:] == [last] for mine in seen.read.values()), interval_s=0.1)
        for task in (lag, *watching):
            task.cancel()
    return seen


@pytest.mark.timeout(SECONDS + 900)
@pytest.mark.soak(release=False)
def test_clients_under_faults(tmp_path: Path) -> None:
    print(f"CHAOS_SEED={SEED}")
    members = Members(tmp_path)
    try:
        seen = asyncio.run(chaos(members))
    finally:
        members.close()
    print(f"{seen.calls} calls, {seen.failed} failed, latest {seen.worst_s:.2f} s over its limit; {seen.turns} turns")

    assert not seen.wrong, seen.wrong[:20]
    assert seen.written and seen.turns
    for number, mine in seen.read.items():
        assert mine == sorted(set(mine)), f"watcher {number} saw events twice or in another order"
        assert seen.written <= set(mine), f"watcher {number} missed {sorted(seen.written - set(mine))[:10]}"
