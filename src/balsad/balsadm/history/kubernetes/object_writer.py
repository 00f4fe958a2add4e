"""Writes Kubernetes objects while the controllers run, and checks that they stay. All functions raise RequestError.

An object *needs* others, such as its owner, without which the controllers would delete or replace it. Objects that need
each other form a *family*, which is one transaction. object_order.py groups the families into *rounds*, which are
written in order. A *page* is the families of a round that are loaded and written concurrently. An object is *skipped*
if a client has changed it since the plan, and *stranded* if an object that it needs is skipped or gone. A *claim* is a
PersistentVolumeClaim, a *definition* is a CustomResourceDefinition, and a *step* is the `KeyWrite` of one object.

In two cases, an object is first written *detached*, without its owner references. `_attach` adds them after the round:

    its owner has an owner     The garbage collector watches each kind separately. If it sees a claim first, it examines
                               the StatefulSet, and may remember that the owner of that was deleted.
    the family is too large    Its objects are then written one by one, the claims first.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import replace
from enum import IntEnum, auto
from typing import Final, TypeAlias

from balsad.balsadm.history.kubernetes.kinds import DEFINITIONS
from balsad.balsadm.history.kubernetes.object_layout import CLAIMS, EVENTS, VOLUMES
from balsad.balsadm.history.kubernetes.object_order import PlannedObject, find_stranded, planned_owners, write_order
from balsad.balsadm.history.kubernetes.object_plan import ObjectPlan, has_api_server
from balsad.balsadm.history.kubernetes.objects import is_being_deleted
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.writing.key_writer import (
    CONCURRENT_WRITES,
    TXN_BYTES,
    WRITES_PER_S,
    KeyWrite,
    KeyWriter,
    finish_all,
)
from balsad.balsadm.k8s.finalizers import without_owners
from balsad.balsadm.k8s.links import read_links
from balsad.client import compare
from balsad.client.loops import sleep
from balsad.client.messages import KeyValue

_NOTICE_S: Final = 1.0
"""How long the controllers get to see an owner or a definition."""
_REACTION_S: Final = 3.0
"""How long they get to delete an object, before all are read again."""
_ATTACH_TRIES: Final = 20

Loader: TypeAlias = Callable[[Sequence[bytes]], Awaitable[Sequence[KeyWrite]]]
"""Returns the writes of some keys, without those that must no longer be written."""


class _Turn(IntEnum):
    """When an object is written, if its family does not fit into one transaction."""

    CLAIMS = auto()
    """A StatefulSet that came first would get new, empty ones."""
    OTHERS = auto()
    ENCRYPTED_CLAIMS = auto()
    """They cannot be detached, so their owners must exist."""
    VOLUMES = auto()
    """One that came before its claim would be reclaimed."""

    @classmethod
    def of(cls, obj: PlannedObject) -> _Turn:
        if obj.directory == VOLUMES:
            return cls.VOLUMES
        if obj.directory == CLAIMS:
            return cls.CLAIMS if obj.is_readable else cls.ENCRYPTED_CLAIMS
        return cls.OTHERS


class ObjectWriter:
    """Executes an `ObjectPlan`: call `write`, and then `verify`. It records its work in the outcome of `writer`."""

    def __init__(self, writer: KeyWriter, plan: ObjectPlan) -> None:
        self._writer = writer
        self._client = writer.client
        self._layout = plan.layout
        # `_objects` has the planned objects by key. `_orphans` are the keys of those that lose their owner references
        # for good, because Kubernetes does not serve their owner's kind.
        self._objects, self._orphans = plan.objects, plan.unserved.keys()
        self._outcome = writer.outcome
        self._skipped: set[bytes] = set()
        """The keys that are not written after all, because they have changed or lack an object that they need."""
        self._terminating: set[bytes] = set()
        """The keys whose old value is marked for deletion, so that `verify` does not expect them to stay."""
        self._detached: list[KeyWrite] = []
        """The complete writes of the objects that this round has written without their owner references."""

    async def write(self, load: Loader) -> None:
        """Write round by round. Between rounds, wait for the controllers if needed, and attach the detached objects."""
        rounds = write_order(self._objects)
        owner_keys = {need.key for obj in self._objects.values() for need in obj.needs if need.is_owner}
        for families in rounds:
            for page in self._pages(families):
                if not self._writer.is_stopping:
                    await self._write_page(page, load)
            must_be_seen = any(self._must_be_seen(key, owner_keys) for family in families for key in family)
            if self._detached or (must_be_seen and families is not rounds[-1]):
                await self._wait_for_controllers(_NOTICE_S)
            while self._detached:
                await self._attach(self._detached.pop())
            self._writer.raise_if_stopping()  # only now, so that no object stays detached

    async def _write_page(self, families: Sequence[list[bytes]], load: Loader) -> None:
        """Load the values of some families and write them concurrently, at no more than `WRITES_PER_S`."""
        loop, keys = self._client.loop, sorted(key for family in families for key in family)
        due = loop.time() + len(keys) / WRITES_PER_S
        steps = {step.key: step for step in await load(keys)}
        self._terminating.update(key for key, step in steps.items() if is_being_deleted(step.value))
        self._skip([key for key in keys if key not in steps])
        writes = ([steps[key] for key in family if key in steps] for family in families)
        await finish_all(self._client, map(self._write_family, writes))
        await sleep(loop, max(0.0, due - loop.time()))

    async def verify(self) -> list[bytes]:
        """Read the objects again, except those that controllers replace or that were already terminating.

        `outcome.vanished` gets those that are gone, are terminating, or have another UID by now. The garbage collector
        deletes only about 20 objects per second, so this is repeated until nothing more has vanished.

        Returns the *collected* ones, which may be written again: those that are gone, if only dependents have vanished.
        After the deletion of an owner, the garbage collector queues its dependents, and ignores its return.
        """
        written = self._outcome.written.intersection(self._objects) - self._terminating
        expected = [key for key in sorted(written) if not self._layout.is_maintained(key)]
        seen: set[tuple[bytes, bool]] = set()
        while expected:
            await self._wait_for_controllers(_REACTION_S)
            vanished = await self._find_vanished(expected)
            self._outcome.vanished = list(vanished)
            if seen.issuperset(vanished.items()):
                are_dependents = all(self._objects[key].may_have_owner for key in vanished)
                return [key for key, is_gone in vanished.items() if is_gone and are_dependents]
            seen.update(vanished.items())
            self._writer.raise_if_stopping()
        return []

    async def _find_vanished(self, expected: Sequence[bytes]) -> dict[bytes, bool]:
        """Map each of these objects that has vanished to whether its key is gone."""
        vanished: dict[bytes, bool] = {}
        for page in self._pages([[key] for key in expected]):  # each key is a family of one
            keys = [key for (key,) in page]
            kvs = await self._read(keys)
            vanished |= {key: key not in kvs for key in keys if key not in kvs or not self._is_restored(kvs[key])}
        return vanished

    def _is_restored(self, kv: KeyValue) -> bool:
        """Whether the cluster's object is the planned one and is not being deleted. An unreadable one counts."""
        links = read_links(kv.value)
        return links is None or (not links.is_terminating and self._objects[kv.key].uid in (None, links.uid))

    def _must_be_seen(self, key: bytes, owners: set[bytes]) -> bool:
        """Whether the controllers must see an object before the next round. `owners` are the keys that own others.

        That applies to a definition, whose custom resources follow; to an owner that has an owner itself; and to an
        encrypted object other than a Secret, because it may have an owner that cannot be seen.
        """
        obj = self._objects[key]
        may_have_hidden_owner = not obj.is_readable and obj.directory != "secrets"
        return obj.directory == DEFINITIONS or may_have_hidden_owner or (obj.has_owner and key in owners)

    async def _write_family(self, steps: Sequence[KeyWrite]) -> None:
        """Write a family in one transaction. If that fails, retry without the changed objects, or else one by one."""
        # Each failed attempt removes at least one object. If none has changed, the transaction was too large.
        while steps := self._without_stranded(steps):
            with_owned_owner = {step.key for step in steps if self._has_owned_owner(step.key, steps)}
            if await self._commit(steps, detached=with_owned_owner):
                return
            if not await self._skip_changed(steps):
                await self._write_one_by_one(steps)
                return

    def _has_owned_owner(self, key: bytes, family: Sequence[KeyWrite]) -> bool:
        """Whether an object must be detached because one of its planned owners has an owner itself.

        That is never needed in a family of one.
        """
        return len(family) > 1 and any(self._objects[owner].has_owner for owner in planned_owners(self._objects, key))

    async def _write_one_by_one(self, steps: Sequence[KeyWrite]) -> None:
        """Write a family that is too large for one transaction. An object that precedes its owners is detached."""
        for step in self._in_single_order(steps):
            if step.key in self._skipped:
                continue
            has_planned_owner = bool(planned_owners(self._objects, step.key))
            is_written = await self._commit([step], detached={step.key} if has_planned_owner else set())
            if not is_written:
                self._skip([step.key])
                self._strand_dependents(steps)

    def _in_single_order(self, steps: Sequence[KeyWrite]) -> list[KeyWrite]:
        """Sort by turn. Within one, dependents precede their owners, whose controllers would create them again."""
        owner_counts = {step.key: len(planned_owners(self._objects, step.key)) for step in steps}
        dependents_first = sorted(steps, key=lambda step: owner_counts[step.key], reverse=True)
        return sorted(dependents_first, key=lambda step: _Turn.of(self._objects[step.key]))

    async def _commit(self, steps: Sequence[KeyWrite], *, detached: set[bytes]) -> bool:
        """Try one transaction. The objects in `detached` get their owner references later, from `_attach`."""
        ownerless = detached.union(step.key for step in steps if step.key in self._orphans)
        writes = [step.with_value(without_owners(step.value)) if step.key in ownerless else step for step in steps]
        guards = [compare(key, "create_revision", "=", revision) for key, revision in self._live_needs(steps).items()]
        if not await self._writer.try_transaction(writes, guards):
            return False
        self._detached += [step for step in steps if step.key in detached]
        return True

    def _live_needs(self, steps: Sequence[KeyWrite]) -> dict[bytes, int]:
        """Return the create revision, by key, of each object that the steps need and that is already in the cluster.

        The transaction requires these revisions, so it fails if such an object was deleted or recreated since the plan.
        """
        needs = (need for step in steps for need in self._objects[step.key].needs)
        return {need.key: need.create_revision for need in needs if need.create_revision is not None}

    async def _skip_changed(self, steps: Sequence[KeyWrite]) -> bool:
        """Skip the objects whose conditions no longer hold. Returns whether there are any."""
        needs = self._live_needs(steps)
        kvs = await self._read(sorted({*needs, *(step.key for step in steps)}))
        gone = {key for key, revision in needs.items() if key not in kvs or kvs[key].create_revision != revision}
        for step in steps:
            # The object itself has changed since the plan; or else an object that it needs may be gone.
            if step.guard != (kvs[step.key].mod_revision if step.key in kvs else 0):
                self._skip([step.key])
            elif lacking := gone.intersection(self._live_needs([step])):
                self._strand({step.key: min(lacking)})
        return any(step.key in self._skipped for step in steps)

    def _strand_dependents(self, steps: Sequence[KeyWrite]) -> None:
        """Skip the unwritten objects that need a skipped one."""
        unwritten = (self._objects[step.key] for step in steps if step.key not in self._outcome.written)
        self._strand(find_stranded(unwritten, self._skipped))

    def _without_stranded(self, steps: Sequence[KeyWrite]) -> list[KeyWrite]:
        """Strand the objects that need a skipped one, and return the steps that remain to be written."""
        self._strand_dependents(steps)
        return [step for step in steps if step.key not in self._skipped]

    def _skip(self, keys: Sequence[bytes]) -> None:
        """Give up objects that have changed since the plan, and record them in the outcome."""
        self._skipped.update(keys)
        self._outcome.replaced += filter(self._is_replaceable, keys)
        self._outcome.changed += [key for key in keys if not self._is_replaceable(key)]

    def _strand(self, stranded: dict[bytes, bytes]) -> None:
        """Give up objects, each mapped to the key that it lacks, and record them in the outcome."""
        self._skipped.update(stranded)
        self._outcome.replaced += filter(self._is_replaceable, stranded)
        self._outcome.stranded.update(item for item in stranded.items() if not self._is_replaceable(item[0]))

    def _is_replaceable(self, key: bytes) -> bool:
        """Whether skipping an object is harmless, so that it is reported as `replaced` instead of as a gap.

        That holds for an event, and for a missing object such as a pod, which a controller creates as soon as its owner
        is back, and so may have created first.
        """
        obj = self._objects[key]
        if obj.directory == EVENTS:  # they are only reports, which controllers keep counting up
            return True
        has_controller = obj.has_owner or obj.directory == "services/endpoints"
        return obj.is_missing and has_controller and self._layout.is_maintained(key)

    async def _attach(self, step: KeyWrite) -> None:
        """Write a detached object again, with its owner references.

        Controllers may have written its status meanwhile, so each attempt reads the object for a new guard.
        """
        owners = planned_owners(self._objects, step.key)
        for _ in range(_ATTACH_TRIES):
            kvs = await self._read([step.key, *owners])
            if step.key not in kvs or not self._is_restored(kvs[step.key]):
                return  # `verify` reports it
            if not all(key in kvs and key not in self._skipped for key in owners):
                return  # an owner is missing, and a reference to it would get the object deleted
            if not await self._writer.write([replace(step, guard=kvs[step.key].mod_revision)]):
                return  # it was written: `write` returns the keys that had changed
        self._outcome.changed.append(step.key)

    async def _read(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        """Read the present values of the keys. Missing keys are left out."""
        return await (await LiveState.at(self._client, keys[0])).load(keys)

    async def _wait_for_controllers(self, seconds: float) -> None:
        """Sleep, unless it is certain that no API server has used this data."""
        if any([await has_api_server(self._client, root) is not False for root in self._layout.roots]):
            await sleep(self._client.loop, seconds)

    def _pages(self, families: Sequence[list[bytes]]) -> Iterator[list[list[bytes]]]:
        """Split families into pages. A page ends once it has CONCURRENT_WRITES families or TXN_BYTES of values."""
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
