"""Rolls keys of a running cluster back to an earlier state.

Each write is guarded by the version that was read, so a key that changes concurrently is reported, not overwritten.
Running the rollback again completes it. Create revisions, versions and expired leases are not restored.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, Container, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import PARTLY, Problem
from balsad.balsadm.cluster.paging import is_too_large
from balsad.balsadm.history.changes import Difference
from balsad.client import Client, compare, delete_request, put_request
from balsad.client.loops import sleep
from balsad.client.messages import Compare, DeleteRangeRequest, PutRequest
from balsad.errors import (
    LeaseNotFoundError,
    NoSpaceError,
    PermissionDeniedError,
    RequestError,
    RequestTooLargeError,
    TooManyOpsError,
)

CALL_S: Final = 30.0
TXN_OPS: Final = 128
"""The default limit of a server for one transaction (--max-txn-ops)."""
TXN_BYTES: Final = 1 << 20
"""Below the 1.5 MiB that a request may have (--max-request-bytes)."""
CONCURRENT_WRITES: Final = 64
WRITES_PER_S: Final = 2000


@dataclass(frozen=True, slots=True)
class KeyWrite:
    """A write, and the revision that its key must still have: 0 where it must not be there."""

    key: bytes
    guard: int
    request: PutRequest | DeleteRangeRequest

    @property
    def size(self) -> int:
        return 2 * len(self.key) + len(self.value)

    @property
    def is_deletion(self) -> bool:
        return not isinstance(self.request, PutRequest)

    @property
    def value(self) -> bytes:
        """Empty for a deletion."""
        return self.request.value if isinstance(self.request, PutRequest) else b""

    def with_value(self, value: bytes) -> KeyWrite:
        assert isinstance(self.request, PutRequest)
        return KeyWrite(self.key, self.guard, put_request(self.key, value, lease=self.request.lease))


@dataclass(slots=True)
class Plan:
    """The writes of a rollback, and the keys that are left out."""

    puts: list[KeyWrite] = field(default_factory=list)
    deletes: list[KeyWrite] = field(default_factory=list)
    leased: list[bytes] = field(default_factory=list)
    """Keys that had a lease, which is gone: without it they would stay for ever."""

    @property
    def missing(self) -> list[KeyWrite]:
        """Keys that are not there any more."""
        return [step for step in self.puts if not step.guard]

    @property
    def changed(self) -> list[KeyWrite]:
        return [step for step in self.puts if step.guard]

    @property
    def steps(self) -> list[KeyWrite]:
        return [*self.puts, *self.deletes]


async def plan_rollback(found: AsyncIterable[Difference], *, without_lease: bool, leases: Container[int] = ()) -> Plan:
    """The writes that undo differences: from `new`, which is the current state, back to `old`.

    A key that had a lease gets it back if that lease is in `leases`, the live ones.
    """
    plan = Plan()
    async for one in found:
        guard = 0 if one.new is None else one.new.mod_revision
        if one.old is None:
            plan.deletes.append(KeyWrite(one.key, guard, delete_request(one.key)))
            continue
        lease = 0
        if one.old.lease and not without_lease:
            if one.old.lease not in leases:
                plan.leased.append(one.key)
                continue
            lease = one.old.lease
        plan.puts.append(KeyWrite(one.key, guard, put_request(one.key, one.old.value, lease=lease)))
    return plan


async def live_leases(client: Client) -> frozenset[int]:
    """The ids of all leases; none for a user who may not ask."""
    try:
        found = await client.lease.list(timeout=CALL_S)
    except PermissionDeniedError:
        return frozenset()
    return frozenset(lease.ID for lease in found.leases)


async def write_steps(client: Client, steps: Sequence[KeyWrite], txn_ops: int = TXN_OPS) -> list[bytes]:
    """Write the steps, at most `txn_ops` per transaction. Returns the keys that were changed concurrently."""
    conflicts: list[bytes] = []
    for batch in batches(steps, txn_ops):
        conflicts += await _write(client, batch)
    return conflicts


async def write_singly(client: Client, steps: Sequence[KeyWrite]) -> list[bytes]:
    """Like `write_steps`, but with a revision for each key, in any order, and at a limited rate.

    A Kubernetes watcher that resumes within a revision misses its other events (kubernetes#110210).
    """
    loop, conflicts = client.loop, list[bytes]()
    for group in batches(steps, CONCURRENT_WRITES):
        due = loop.time() + len(group) / WRITES_PER_S
        for task in [loop.create_task(_write_one(client, step)) for step in group]:
            conflicts += await task
        await sleep(loop, max(0.0, due - loop.time()))
    return conflicts


async def _write_one(client: Client, step: KeyWrite) -> list[bytes]:
    try:
        return await _write(client, [step])
    except NoSpaceError:
        if isinstance(step.request, PutRequest):
            raise
    # Before 3.4.20 and 3.5.7, a full etcd fails every transaction, possibly after it has taken effect.
    for kv in (await client.kv.get(step.key, keys_only=True, timeout=CALL_S)).kvs:
        if kv.mod_revision != step.guard:
            return [step.key]
        await client.kv.delete(step.key, timeout=CALL_S)
    return []


async def try_transaction(client: Client, batch: Sequence[KeyWrite], conditions: Sequence[Compare] = ()) -> bool:
    """Write all steps or none. False if a condition fails, a lease has ended, or the server takes fewer at once.

    Raises Problem for a single value that is too large.
    """
    guards = [*(compare(step.key, "mod_revision", "=", step.guard) for step in batch), *conditions]
    try:
        return (await client.kv.txn(guards, [step.request for step in batch], timeout=CALL_S)).succeeded
    except LeaseNotFoundError:
        return False
    except TooManyOpsError:
        if len(batch) == 1:
            raise
    except RequestError as error:
        # Far above its limit, etcd leaves the refusal to gRPC.
        if not (isinstance(error, RequestTooLargeError) or is_too_large(error)):
            raise
        if len(batch) == 1:
            key = batch[0].key.decode(errors="backslashreplace")
            command = balsadm("restart", "--set", f"max-request-bytes={batch[0].size + TXN_BYTES}")
            raise Problem("value-too-large", code=PARTLY, key=key, command=command).suggest(command) from error
    return False


async def _write(client: Client, batch: Sequence[KeyWrite]) -> list[bytes]:
    """Write a batch, splitting it in halves if it fails as a whole; returns the keys that had changed."""
    if await try_transaction(client, batch):
        return []
    if len(batch) == 1:
        return [batch[0].key]
    half = len(batch) // 2
    return await _write(client, batch[:half]) + await _write(client, batch[half:])


def batches(steps: Sequence[KeyWrite], txn_ops: int) -> Iterator[list[KeyWrite]]:
    """Steps in order, as many together as a transaction takes."""
    batch: list[KeyWrite] = []
    size = 0
    for step in steps:
        if batch and (len(batch) >= txn_ops or size + step.size > TXN_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(step)
        size += step.size
    if batch:
        yield batch
