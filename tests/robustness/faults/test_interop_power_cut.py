"""Real etcd starts from the files that a balsad member leaves after a power failure during writes.

An in-process member runs on an in-memory disk, with puts, deletes, transactions, compactions, defragmentations, `.snap`
files and purges. Power fails at an arbitrary disk operation: each unsynced sector survives completely, partly or not at
all. After a few restarts the files are copied to a real directory, where real etcd and balsad must both find every
acknowledged write, and the same data.
"""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from balsad.server.core.kv.requests import txn_of
from balsad.server.proto import kv_pb2
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.storage.wal.replay import WalError
from tests.kit.clients.v3 import connect
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, config_of, new_call
from tests.kit.fakes.bolt_disks import MappingDisk
from tests.kit.fakes.memory_disk import Inode, PowerCut
from tests.kit.processes.servers import real, start
from tests.kit.tiers import sized
from tests.robustness.property.test_property_wal_power_cut import open_by_hand

pytestmark = [pytest.mark.real]

SEEDS = range(sized(6, full=300))
CLIENTS = 4
DIRECTORY = "/node"
Row = tuple[bytes, bytes, int, int, int, int]
CONFIG: dict[str, Any] = {
    "snapshot_count": 25,
    "snapshot_catchup_entries": 5,
    "max_snapshots": 2,
    "max_wals": 2,
    "backend_batch_interval_s": 0.003,
}

SMALL_BUDGETS: dict[str, Any] = {"raft_log_budget_bytes": 4_000, "backend_budget_bytes": 500, "value_cache_bytes": 500}


class CutDisk(MappingDisk):
    """Remembers that the power went: whoever lived on it may have caught the exception."""

    is_off = False

    def _step(self) -> None:
        try:
            super()._step()
        except PowerCut:
            self.is_off = True
            raise

    def restart(self, rnd: random.Random, tears: bool = False) -> CutDisk:
        plain = super().restart(rnd, tears)
        disk = CutDisk()
        disk.names = plain.names
        disk.journal = plain.journal
        return disk


class LateThread(ThreadPoolExecutor):
    """Does what is to be done in a thread some turns of the loop later, in the loop's own: a seed lives one life."""

    def __init__(self) -> None:
        super().__init__(1)
        self._jobs: deque[tuple[Future[Any], Callable[[], Any]]] = deque()

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        self._jobs.append((future, partial(function, *args, **kwargs)))
        return future

    def turn(self) -> None:
        if self._jobs:
            future, job = self._jobs.popleft()
            try:
                future.set_result(job())
            except BaseException as error:
                future.set_exception(error)


class Client:
    """One request at a time on keys of its own.

    `acked` is what the member confirmed, `open` what the request says that it has not yet confirmed: that may have
    happened, whole, or not at all.
    """

    def __init__(self, number: int, rnd: random.Random) -> None:
        self.prefix = b"c%d/" % number
        self.rnd = rnd
        self.acked: dict[bytes, bytes] = {}
        self.open: dict[bytes, bytes | None] = {}
        self.count = 0
        self.call: Any = None
        self.is_confirmed = False

    def flush(self) -> None:
        """What the member has answered leaves it now."""
        self.is_confirmed = self.call is not None and self.call.status is not None

    def step(self, harness: Running) -> None:
        """Send a random request, once the previous one has completed."""
        if self.call is not None:
            if not self.is_confirmed:
                return
            assert self.call.status == (0, ""), self.call.status
            self.acked = self.after()
        self.count += 1
        rnd, service = self.rnd, harness.member.service
        self.call, self.is_confirmed = new_call(), False
        call = self.call
        key, twin = self.prefix + b"%d" % rnd.randrange(8), self.prefix + b"twin"
        value = b"%d " % self.count + rnd.randbytes(rnd.choice((0, 10, 500, 505, 3000)))
        what = rnd.random()
        if what < 0.6:
            self.open = {key: value}
            server_kit.put(harness.member, call, rpc.PutRequest(key=key, value=value))
        elif what < 0.8:
            self.open = {key: None}
            service.delete_range(call.given, rpc.DeleteRangeRequest(key=key))
        else:
            self.open = {key: value, twin: value}
            ops = [rpc.RequestOp(request_put=rpc.PutRequest(key=written, value=value)) for written in (key, twin)]
            txn = rpc.TxnRequest(success=ops)
            service.txn(call.given, txn.SerializeToString(), txn_of(txn))

    def after(self) -> dict[bytes, bytes]:
        """What is there if the open request has happened."""
        after: dict[bytes, bytes | None] = {**self.acked, **self.open}
        return {key: value for key, value in after.items() if value is not None}

    def recognize(self, rows: list[Row]) -> None:
        """Assert that all acknowledged writes are stored, and record the outcome of the pending one."""
        if self.is_confirmed and self.call is not None and self.call.status == (0, ""):
            self.acked, self.open = self.after(), {}
        stored = {row[0]: row[1] for row in rows if row[0].startswith(self.prefix)}
        short = [
            {key: value and value[:8] for key, value in state.items()} for state in (self.acked, self.open, stored)
        ]
        assert stored in (self.acked, self.after()), f"acknowledged, open, found: {short}"
        self.acked, self.open, self.call = stored, {}, None


async def live(disk: CutDisk, clients: list[Client], rnd: random.Random, budgets: dict[str, Any]) -> bool:
    """A member's life until the power goes; whether it ever served."""
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda loop, context: None)  # nobody hears of it any more
    thread = LateThread()
    loop.set_default_executor(thread)
    try:
        harness = Running(config_of(DIRECTORY, **CONFIG, **budgets), disk, None)
    except PowerCut:
        return False
    harness.flush = lambda: [client.flush() for client in clients] and None
    harness.start()
    while True:
        await asyncio.sleep(0)
        if disk.is_off:
            harness.vanish()
            return harness.ready
        assert not harness.failures, harness.failures
        if not harness.ready:
            thread.turn()  # a replay that fills the backend's budget waits for a commit
            continue
        if rnd.random() < 0.3:
            thread.turn()
        if rnd.random() < 0.01:
            harness.member.service.defrags.start(lambda: None, lambda text: None)
        elif rnd.random() < 0.05:
            harness.member.snapshots.begin_purge()
        elif rnd.random() < 0.02 and harness.member.store.current_revision > 20:
            revision = harness.member.store.current_revision - rnd.randrange(1, 15)
            harness.member.service.compact(new_call().given, rpc.CompactionRequest(revision=revision))
        for client in clients:
            if rnd.random() < 0.5:
                client.step(harness)


def copy_of(disk: CutDisk) -> CutDisk:
    copy = CutDisk()
    for name, inode in disk.names.items():
        copied = copy.names[name] = None if inode is None else Inode()
        if copied is not None and inode is not None:
            copied.content[:] = copied.durable[:] = inode.content
    copy.journal = [dict(copy.names)]
    return copy


async def found_by_balsad(disk: CutDisk) -> list[Row]:
    harness = Running(config_of(DIRECTORY, **CONFIG), disk, None)
    harness.start()
    try:
        await harness.until(lambda: harness.ready, "the start")
        return [row_of(kv_pb2.KeyValue.FromString(kv)) for kv in harness.member.store.range(b"\0", b"\0").kvs]
    finally:
        await harness.member.stop()


def found_by_etcd(disk: CutDisk, directory: Path) -> list[Row]:
    for name, inode in disk.names.items():
        path = directory / name.lstrip("/")
        if inode is None:
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
        else:
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            path.write_bytes(inode.content)
    with start(real(), directory / DIRECTORY.lstrip("/") / "data") as member, connect(member.address) as etcd:
        return [row_of(kv) for kv in etcd.range(b"\0", range_end=b"\0").kvs]


def row_of(kv: kv_pb2.KeyValue) -> Row:
    return kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease


@pytest.mark.parametrize("seed", SEEDS)
def test_the_real_etcd_starts_on_what_a_power_cut_leaves(seed: int, tmp_path: Path) -> None:
    rnd = random.Random(seed)
    clients = [Client(number, rnd) for number in range(CLIENTS)]
    disk = CutDisk()
    disk.makedirs(DIRECTORY)
    disk.sync_dir("/")
    served = False
    for round_number in range(rnd.choice((1, 2, 4))):
        disk.cut_at = disk.operations + rnd.choice((50, 200, 700, 2000))
        served |= asyncio.run(live(disk, clients, rnd, SMALL_BUDGETS if seed % 2 else {}))
        disk = disk.restart(rnd, tears=round_number % 3 != 2)
        mine: list[Row] | None = None
        while mine is None:
            copy = copy_of(disk)
            try:
                mine = asyncio.run(found_by_balsad(copy))
            except WalError as error:
                # A partly written sector: balsad reports it, as etcd does, and it is repaired manually.
                open_by_hand(disk, error)
        # etcd waits forever on a WAL that lacks the entry that adds the member to its cluster.
        assert served or mine == []
        if served:
            try:
                theirs = found_by_etcd(disk, tmp_path / str(round_number))
            except AssertionError as failed:
                # A record's length may be torn too. etcd then reports an oversized entry and does not start,
                # whereas balsad treats it as the end of the WAL. etcd does start on what balsad leaves.
                assert "wal: max entry size limit exceeded" in str(failed)
                theirs = found_by_etcd(copy, tmp_path / f"{round_number} mended")
            assert theirs == mine
        for client in clients:
            client.recognize(mine)
