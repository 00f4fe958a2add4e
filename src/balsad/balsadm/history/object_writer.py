"""Writes Kubernetes objects while the controllers run, and checks that they stay. All functions raise RequestError.

A family (object_order.py) is one transaction. In two cases, an object is first written *detached*, without its owner
references, and gets them a moment later:

    its owner has an owner     The garbage collector watches each kind separately. If it sees a claim first, it examines
                               the StatefulSet, and may remember that the owner of that was deleted.
    the family is too large    Its objects are then written one by one, the claims first.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, TypeAlias

from balsad.balsadm.history.kinds import DEFINITIONS
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.object_layout import CLAIMS, VOLUMES
from balsad.balsadm.history.object_order import find_stranded, planned_owners, write_order
from balsad.balsadm.history.object_plan import ObjectPlan, has_api_server
from balsad.balsadm.history.objects import is_being_deleted
from balsad.balsadm.history.rollback import (
    CONCURRENT_WRITES,
    TXN_BYTES,
    TXN_OPS,
    WRITES_PER_S,
    KeyWrite,
    try_transaction,
    write_singly,
    write_steps,
)
from balsad.balsadm.k8s.finalizers import without_owners
from balsad.balsadm.k8s.links import read_links
from balsad.client import Client, compare
from balsad.client.loops import sleep
from balsad.client.messages import KeyValue

_NOTICE_S: Final = 1.0
"""How long the controllers get to see an owner or a definition."""
_REACTION_S: Final = 3.0
"""How long they get to delete an object, before all are read again."""
_ATTACH_TRIES: Final = 20

Loader: TypeAlias = Callable[[Sequence[bytes]], Awaitable[Sequence[KeyWrite]]]
"""Returns the writes of some keys, without those that must no longer be written."""


@dataclass(slots=True)
class Outcome:
    written: set[bytes] = field(default_factory=set)
    changed: list[bytes] = field(default_factory=list)
    """The keys that were skipped, because clients have changed them since the plan."""
    stranded: dict[bytes, bytes] = field(default_factory=dict)
    """The objects that were skipped because of another one, each with that one."""
    replaced: list[bytes] = field(default_factory=list)
    """The objects that were skipped, but that controllers create by themselves."""
    vanished: list[bytes] = field(default_factory=list)
    """The objects that were written, and are deleted or terminating now."""

    def record(self, steps: Sequence[KeyWrite], changed: Sequence[bytes]) -> None:
        self.written |= {step.key for step in steps}.difference(changed)
        self.changed += changed


async def write_rollback(
    client: Client, steps: Sequence[KeyWrite], plan: ObjectPlan, txn_ops: int = TXN_OPS
) -> Outcome:
    """Write plain keys in batches, and objects by their plan."""
    outcome = Outcome()
    plain = [step for step in steps if plan.layout.directory(step.key) is None]
    objects = {step.key: step for step in steps if plan.layout.directory(step.key) is not None}
    deletions = [step for step in objects.values() if step.is_deletion and not plan.leaves_out(step.key)]

    async def load(keys: Sequence[bytes]) -> list[KeyWrite]:
        return [objects[key] for key in keys]

    outcome.record(plain, await write_steps(client, plain, txn_ops))
    writer = ObjectWriter(client, plan, outcome)
    await writer.write(load)
    outcome.record(deletions, await write_singly(client, deletions))
    await writer.verify()
    return outcome


class ObjectWriter:
    """Records its work in `outcome`, so that the caller has it after a failure too."""

    def __init__(self, client: Client, plan: ObjectPlan, outcome: Outcome) -> None:
        self._client = client
        self._layout = plan.layout
        self._objects = plan.objects
        self._outcome = outcome
        self._skipped: set[bytes] = set()
        self._terminating: set[bytes] = set()
        self._detached: list[KeyWrite] = []

    async def write(self, load: Loader) -> None:
        loop, rounds = self._client.loop, write_order(self._objects)
        needed = {need.key for obj in self._objects.values() for need in obj.needs if need.is_owner}
        for families in rounds:
            for page in self._pages(families):
                keys = sorted(key for family in page for key in family)
                due = loop.time() + len(keys) / WRITES_PER_S
                steps = {step.key: step for step in await load(keys)}
                self._terminating.update(key for key, step in steps.items() if is_being_deleted(step.value))
                self._skip([key for key in keys if key not in steps])
                writes = ([steps[key] for key in family if key in steps] for family in page)
                for task in [loop.create_task(self._write_family(family)) for family in writes]:
                    await task
                await sleep(loop, max(0.0, due - loop.time()))
            must_be_seen = any(self._must_be_seen(key, needed) for family in families for key in family)
            if self._detached or (must_be_seen and families is not rounds[-1]):
                await self._wait_for_controllers(_NOTICE_S)
            while self._detached:
                await self._attach(self._detached.pop())

    async def verify(self) -> None:
        """Read the objects again, except those that controllers replace or that were already terminating."""
        written = self._outcome.written.intersection(self._objects) - self._terminating
        expected = [[key] for key in sorted(written) if not self._layout.is_maintained(key)]
        if expected:
            await self._wait_for_controllers(_REACTION_S)
        for page in self._pages(expected):
            keys = [key for (key,) in page]
            kvs = await self._read(keys)
            self._outcome.vanished += [key for key in keys if key not in kvs or not self._is_restored(kvs[key])]

    def _is_restored(self, kv: KeyValue) -> bool:
        links = read_links(kv.value)
        return links is None or (not links.is_terminating and self._objects[kv.key].uid in (None, links.uid))

    def _must_be_seen(self, key: bytes, owners: set[bytes]) -> bool:
        obj = self._objects[key]
        may_have_hidden_owner = not obj.is_readable and obj.directory != "secrets"
        return obj.directory == DEFINITIONS or may_have_hidden_owner or (obj.has_owner and key in owners)

    async def _write_family(self, steps: Sequence[KeyWrite]) -> None:
        while steps := self._without_stranded(steps):
            deep = {step.key for step in steps if self._has_owned_owner(step.key, steps)}
            if await self._commit(steps, detached=deep):
                return
            if not await self._skip_changed(steps):
                await self._write_one_by_one(steps)
                return

    def _has_owned_owner(self, key: bytes, family: Sequence[KeyWrite]) -> bool:
        return len(family) > 1 and any(self._objects[owner].has_owner for owner in planned_owners(self._objects, key))

    async def _write_one_by_one(self, steps: Sequence[KeyWrite]) -> None:
        def position(step: KeyWrite) -> tuple[bool, bool, bool, int]:
            obj = self._objects[step.key]
            is_claim, depth = obj.directory == CLAIMS, len(planned_owners(self._objects, step.key))
            return obj.directory == VOLUMES, is_claim and not obj.is_readable, not is_claim, -depth

        for step in sorted(steps, key=position):
            if step.key in self._skipped:
                continue
            if not await self._commit(
                [step], detached={step.key} if planned_owners(self._objects, step.key) else set()
            ):
                self._skip([step.key])
                self._without_stranded(steps)

    async def _commit(self, steps: Sequence[KeyWrite], *, detached: set[bytes]) -> bool:
        writes = [step.with_value(without_owners(step.value)) if step.key in detached else step for step in steps]
        guards = [compare(key, "create_revision", "=", revision) for key, revision in self._live_needs(steps).items()]
        if not await try_transaction(self._client, writes, guards):
            return False
        self._outcome.record(steps, ())
        self._detached += [step for step in steps if step.key in detached]
        return True

    def _live_needs(self, steps: Sequence[KeyWrite]) -> dict[bytes, int]:
        """The create revisions of the objects that the cluster must still have."""
        needs = (need for step in steps for need in self._objects[step.key].needs)
        return {need.key: need.create_revision for need in needs if need.create_revision is not None}

    async def _skip_changed(self, steps: Sequence[KeyWrite]) -> bool:
        """Skip the objects whose conditions no longer hold. Returns whether there are any."""
        needs = self._live_needs(steps)
        kvs = await self._read(sorted({*needs, *(step.key for step in steps)}))
        gone = {key for key, revision in needs.items() if key not in kvs or kvs[key].create_revision != revision}
        for step in steps:
            if step.guard != (kvs[step.key].mod_revision if step.key in kvs else 0):
                self._skip([step.key])
            elif lacking := gone.intersection(self._live_needs([step])):
                self._strand({step.key: min(lacking)})
        return any(step.key in self._skipped for step in steps)

    def _without_stranded(self, steps: Sequence[KeyWrite]) -> list[KeyWrite]:
        unwritten = (self._objects[step.key] for step in steps if step.key not in self._outcome.written)
        self._strand(find_stranded(unwritten, self._skipped))
        return [step for step in steps if step.key not in self._skipped]

    def _skip(self, keys: Sequence[bytes]) -> None:
        self._skipped.update(keys)
        self._outcome.replaced += filter(self._is_replaceable, keys)
        self._outcome.changed += [key for key in keys if not self._is_replaceable(key)]

    def _strand(self, stranded: dict[bytes, bytes]) -> None:
        self._skipped.update(stranded)
        self._outcome.replaced += filter(self._is_replaceable, stranded)
        self._outcome.stranded.update(item for item in stranded.items() if not self._is_replaceable(item[0]))

    def _is_replaceable(self, key: bytes) -> bool:
        """Whether a controller creates it as soon as its owner is back, and so may have been faster."""
        obj = self._objects[key]
        has_controller = obj.has_owner or obj.directory == "services/endpoints"
        return obj.is_missing and has_controller and self._layout.is_maintained(key)

    async def _attach(self, step: KeyWrite) -> None:
        """Give a detached object its old value. Controllers may have written its status meanwhile."""
        owners = planned_owners(self._objects, step.key)
        for _ in range(_ATTACH_TRIES):
            kvs = await self._read([step.key, *owners])
            if step.key not in kvs or not self._is_restored(kvs[step.key]):
                return  # `verify` reports it
            if not all(key in kvs and key not in self._skipped for key in owners):
                return  # it is safer without an owner
            if not await write_steps(self._client, [replace(step, guard=kvs[step.key].mod_revision)]):
                return
        self._outcome.changed.append(step.key)

    async def _read(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        return await (await LiveState.at(self._client, keys[0])).load(keys)

    async def _wait_for_controllers(self, seconds: float) -> None:
        if any([await has_api_server(self._client, root) is not False for root in self._layout.roots]):
            await sleep(self._client.loop, seconds)

    def _pages(self, families: Sequence[list[bytes]]) -> Iterator[list[list[bytes]]]:
        """As many families as are held in memory, and written concurrently."""
        page: list[list[bytes]] = []
        size_bytes = 0
        for family in families:
            page.append(family)
            size_bytes += sum(self._objects[key].size_bytes for key in family)
            if len(page) >= CONCURRENT_WRITES or size_bytes >= TXN_BYTES:
                yield page
                page, size_bytes = [], 0
        if page:
            yield page
