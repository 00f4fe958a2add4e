"""Conditional writes to a running cluster, with an exact record of which of them took effect.

Each write is guarded by the version that was read, so a key that changes concurrently is reported, not overwritten.
The guards also make it safe to repeat a transaction, because at most one attempt can succeed:

    the response            what follows
    success                 the keys are written
    a guard has failed      nothing is written; but if an earlier attempt had no response, the keys are read back
    none, or no leader      the transaction is sent again; its keys are *unconfirmed* until a response arrives
    NOSPACE                 the keys are read back, because etcd applies the request that raises the alarm

A *step* is one `KeyWrite`, and a *batch* is the steps of one transaction. To *read back* is to search the cluster's
history for a revision at which the keys are as the batch leaves them. All methods raise RequestError, and Problem.
"""

from __future__ import annotations

from collections.abc import Coroutine, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import PARTLY, Problem
from balsad.balsadm.cluster.paging import is_too_large
from balsad.balsadm.history.live import CALL_S, TXN_OPS, LiveState, first_revision
from balsad.balsadm.output.progress import Advance
from balsad.client import Client, compare, put_request
from balsad.client.errors import RpcError, is_passing
from balsad.client.loops import sleep
from balsad.client.messages import Compare, DeleteRangeRequest, KeyValue, PutRequest
from balsad.errors import (
    Code,
    LeaseNotFoundError,
    NoSpaceError,
    RequestError,
    RequestTooLargeError,
    TooManyOpsError,
)

T = TypeVar("T")
TXN_BYTES: Final = 1 << 20
"""Below the 1.5 MiB that a request may have (--max-request-bytes)."""
CONCURRENT_WRITES: Final = 64
WRITES_PER_S: Final = 2000
RETRY_S: Final = 30.0
"""How long a transaction is repeated. That is enough for several elections."""
_RETRY_PAUSE_S: Final = 0.25


@dataclass(frozen=True, slots=True)
class KeyWrite:
    """A write, and the revision that its key must still have: 0 where it must not be there."""

    key: bytes
    guard: int
    """The `mod_revision` that the key had when it was read."""
    request: PutRequest | DeleteRangeRequest

    @property
    def size(self) -> int:
        """The approximate bytes in a transaction, which has the key twice: in the guard and in the request."""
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

    def has_produced(self, kv: KeyValue | None) -> bool:
        """Whether the key is as this write leaves it."""
        if not isinstance(self.request, PutRequest):
            return kv is None
        if kv is None or kv.mod_revision <= self.guard:
            return False
        return (kv.value, kv.lease) == (self.request.value, self.request.lease)


@dataclass(slots=True)
class Outcome:
    """What the writes of one command have done so far."""

    written: set[bytes] = field(default_factory=set)
    unconfirmed: set[bytes] = field(default_factory=set)
    """The keys of the transactions that may have been applied, or may still be."""
    revisions: list[int] = field(default_factory=list)
    """Of the transactions that are known to have succeeded."""
    changed: list[bytes] = field(default_factory=list)
    """The keys that were skipped, because clients have changed them since the plan."""
    # Only object_writer.py fills the remaining fields, with the keys of Kubernetes objects.
    stranded: dict[bytes, bytes] = field(default_factory=dict)
    """Maps each object that was skipped to the missing object that it needs, such as its owner."""
    replaced: list[bytes] = field(default_factory=list)
    """The objects that were skipped, but that controllers create by themselves."""
    vanished: list[bytes] = field(default_factory=list)
    """The objects that were written, and are deleted or terminating now."""

    @property
    def may_have_written(self) -> bool:
        return bool(self.written or self.unconfirmed)

    @property
    def has_gaps(self) -> bool:
        """Whether any planned key is not as the plan has said."""
        return bool(self.changed or self.stranded or self.vanished)


class KeyWriter:
    """Records each transaction in `outcome`, so that the caller has it after a failure too."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.outcome = Outcome()
        self.advance: Advance = int
        """The progress callback, which gets the bytes of each successful transaction. The default, `int`, does nothing.
        """
        self.is_stopping = False
        """Set it, also in a signal handler, to end the writes once the running transactions have responded."""

    def raise_if_stopping(self) -> None:
        if self.is_stopping:
            raise Problem("interrupted", code=PARTLY)

    async def write(self, batch: Sequence[KeyWrite]) -> list[bytes]:
        """Write a batch, splitting it in halves if it fails as a whole. Returns the keys that had changed."""
        if await self.try_transaction(batch):
            return []
        if len(batch) == 1:
            return [batch[0].key]
        half = len(batch) // 2
        return await self.write(batch[:half]) + await self.write(batch[half:])

    async def write_singly(self, steps: Sequence[KeyWrite]) -> list[bytes]:
        """Like `write`, but with a revision for each key, in any order, and at a limited rate.

        A Kubernetes watcher that resumes within a revision misses its other events (kubernetes#110210).
        """
        loop, conflicts = self.client.loop, list[bytes]()
        for group in batches(steps, CONCURRENT_WRITES):
            self.raise_if_stopping()
            due = loop.time() + len(group) / WRITES_PER_S
            for keys in await finish_all(self.client, map(self._write_one, group)):
                conflicts += keys
            await sleep(loop, max(0.0, due - loop.time()))
        return conflicts

    async def _write_one(self, step: KeyWrite) -> list[bytes]:
        """Write one key, like `write`. If the database is full, a deletion is still made, without a transaction."""
        try:
            return await self.write([step])
        except NoSpaceError:
            if not step.is_deletion:
                raise
        # Before 3.4.20 and 3.5.7, a full etcd fails every transaction, possibly after it has taken effect.
        # So check the guard with a read, and send a plain delete. If the key is gone already, the loop does not run.
        for kv in (await self.client.kv.get(step.key, keys_only=True, timeout=CALL_S)).kvs:
            if kv.mod_revision != step.guard:
                return [step.key]
            self.outcome.unconfirmed.add(step.key)
            self._record([step], (await self.client.kv.delete(step.key, timeout=CALL_S)).header.revision)
        return []

    async def try_transaction(self, batch: Sequence[KeyWrite], conditions: Sequence[Compare] = ()) -> bool:
        """Write all steps or none. False if a condition fails, a lease has ended, or the server takes fewer at once.

        `conditions` are checked in addition to the steps' guards. After an error, the keys stay in
        `outcome.unconfirmed` if an attempt may have been applied.
        """
        loop, keys = self.client.loop, [step.key for step in batch]
        deadline, is_repeated = loop.time() + RETRY_S, False
        self.outcome.unconfirmed.update(keys)
        while True:
            try:
                revision = await self._send(batch, conditions)
                # A guard may have failed only because an earlier attempt, whose response was lost, has succeeded.
                if revision is None and is_repeated:
                    revision = await self._read_back(batch)
            except NoSpaceError:
                self._record(batch, await self._read_back(batch))
                raise
            except (RequestError, Problem) as error:
                # A refusal is final, and proves that this attempt wrote nothing. It proves nothing about an earlier
                # attempt, so it clears `unconfirmed` only on the first one.
                is_refusal = isinstance(error, Problem) or not _has_unknown_result(error)
                if is_refusal and not is_repeated:
                    self._record(batch, None)
                if is_refusal or loop.time() > deadline:
                    raise
                self.raise_if_stopping()
                await sleep(loop, _RETRY_PAUSE_S)
                is_repeated = True
            else:
                self._record(batch, revision)
                return revision is not None

    def _record(self, batch: Sequence[KeyWrite], revision: int | None) -> None:
        """Mark a batch as no longer unconfirmed: it was written at `revision`, or not at all if that is None."""
        keys = [step.key for step in batch]
        if revision is not None:
            self.outcome.written.update(keys)
            self.outcome.revisions.append(revision)
            self.advance(sum(step.size for step in batch))
        self.outcome.unconfirmed.difference_update(keys)

    async def _send(self, batch: Sequence[KeyWrite], conditions: Sequence[Compare]) -> int | None:
        """Return the transaction's revision; None if this attempt has not succeeded."""
        guards = [*(compare(step.key, "mod_revision", "=", step.guard) for step in batch), *conditions]
        try:
            response = await self.client.kv.txn(guards, [step.request for step in batch], timeout=CALL_S)
        except LeaseNotFoundError:
            return None
        except TooManyOpsError:
            if len(batch) == 1:
                raise
            return None
        except RequestError as error:
            # Far above its limit, etcd leaves the refusal to gRPC.
            if not (isinstance(error, RequestTooLargeError) or is_too_large(error)):
                raise
            if len(batch) == 1:
                key = batch[0].key.decode(errors="backslashreplace")
                command = balsadm("restart", "--set", f"max-request-bytes={batch[0].size + TXN_BYTES}")
                raise Problem("value-too-large", code=PARTLY, key=key, command=command).suggest(command) from error
            return None
        return response.header.revision if response.succeeded else None

    async def _read_back(self, batch: Sequence[KeyWrite]) -> int | None:
        """Return the revision at which all keys became as the batch leaves them; None if there is none.

        Clients may have overwritten some of them since, so the others show which revision to read.
        """
        keys = sorted(step.key for step in batch)
        now = await LiveState.at(self.client, keys[0])
        present = await now.load(keys)
        produced = [step for step in batch if step.has_produced(present.get(step.key))]
        # A put whose value is still there has the transaction's revision as its `mod_revision`.
        revisions = {present[step.key].mod_revision for step in produced if not step.is_deletion}
        # Only deletions match, and a deleted key has no revision. Search for the last revision at which one of the keys
        # existed: the next one deleted it. The search begins at its guard, or at the oldest revision that is readable.
        if produced and not revisions:
            key = produced[0].key
            deleted_at = max(produced[0].guard, await first_revision(self.client, keys[0], now.revision))
            if deleted_at < now.revision:
                deleted_at = 1 + await now.last_revision(
                    key, deleted_at, now.revision, lambda kv: kv is not None, keys_only=True
                )
            revisions = {deleted_at}
        # A transaction is atomic, so a candidate counts only if the whole batch is in effect at that revision.
        for revision in sorted(revisions):
            past = await LiveState(self.client, revision).load(keys)
            if all(step.has_produced(past.get(step.key)) for step in batch):
                return revision
        return None


def _has_unknown_result(error: RequestError) -> bool:
    """Whether the request may have been applied, or may succeed if it is sent again."""
    is_broken_off = isinstance(error, RpcError) and error.status in (Code.UNKNOWN, Code.INTERNAL, Code.CANCELED)
    return is_broken_off or is_passing(error)


async def finish_all(client: Client, calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run calls concurrently. All of them end before the first error is raised, so that no write goes unrecorded."""
    results, errors = [], []
    for task in [client.loop.create_task(call) for call in calls]:
        try:
            results.append(await task)
        except (RequestError, Problem) as error:
            errors.append(error)
    if errors:
        raise errors[0]
    return results


def batches(steps: Iterable[KeyWrite], txn_ops: int = TXN_OPS) -> Iterator[list[KeyWrite]]:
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
