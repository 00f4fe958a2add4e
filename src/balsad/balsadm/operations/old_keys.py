"""`OldKeys`: the one path by which old keys return to a running cluster.

`rollback`, `restore --prefix`, `restore --merge`, `k8s undo` and the web UI only choose the keys, with a `Selection`
from a `VerifiedState`, and show the values that this object has:

    plan    leases, Patroni    the rules for every way back in time          history/writing/lease_check.py
            owners and claims  no object that Kubernetes would delete        history/kubernetes/object_plan.py
            dependents         no owner while they await their deletion      history/kubernetes/doomed_objects.py
            volumes            a warning about claims that will be Lost      k8s_restore_checks.py
            quota              no writes that would raise NOSPACE            write_quota.py
    write   the quota again, since the plan may have waited for an answer
            plain keys in batches                                            history/writing/key_writer.py
            Kubernetes' objects in their order, and a check that they stay   history/kubernetes/object_writer.py

If `write` fails, `outcome` and `undo` still describe what it has done. Its coroutines raise RequestError and Problem.
"""

from __future__ import annotations

import codecs
from abc import ABC, abstractmethod
from collections.abc import AsyncIterable, AsyncIterator, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.changes import Difference
from balsad.balsadm.history.comparing.key_groups import name_keys
from balsad.balsadm.history.kubernetes.doomed_objects import find_doomed
from balsad.balsadm.history.kubernetes.object_layout import VOLUMES, ObjectLayout
from balsad.balsadm.history.kubernetes.object_order import write_order
from balsad.balsadm.history.kubernetes.object_plan import ObjectPlan, ObjectPlanner, find_layout
from balsad.balsadm.history.kubernetes.object_writer import ObjectWriter
from balsad.balsadm.history.live import CALL_S, TXN_OPS, LiveState
from balsad.balsadm.history.state import shown_key
from balsad.balsadm.history.writing.bulk_deletions import deleted_in_bulk
from balsad.balsadm.history.writing.elections import Api, index_key, scope_fields
from balsad.balsadm.history.writing.key_writer import TXN_BYTES, KeyWrite, KeyWriter, batches
from balsad.balsadm.history.writing.lease_check import LeaseCheck
from balsad.balsadm.history.writing.lease_rule import Holder, age_since
from balsad.balsadm.history.writing.rollback import Plan, plan_rollback
from balsad.balsadm.history.writing.verified_state import VerifiedState
from balsad.balsadm.k8s.links import Owner
from balsad.balsadm.operations.k8s_restore_checks import RestoreChecks
from balsad.balsadm.operations.write_quota import QuotaCheck, QuotaReader
from balsad.balsadm.output.progress import stage
from balsad.balsadm.output.terminal import visible
from balsad.client import Client, put_request

_PAGE_KEYS: Final = 4 * TXN_OPS
_PAGE_BYTES: Final = 4 * TXN_BYTES
_OWNERS_NAMED_MAX: Final = 3


class Selection(ABC):
    """The keys that a command wants back from the state `old`. Their values are read once, and held in memory."""

    def __init__(self, source: VerifiedState, prefix: bytes) -> None:
        """All keys begin with `prefix`."""
        self.old = source.state
        self.time_s = source.time_s
        self.prefix = prefix
        self.is_termination_explained = False
        """Whether the command has already said that its object was terminating, with a better command."""

    @abstractmethod
    def differences(self) -> AsyncIterator[Difference]:
        """Each key as it should be again, and as the cluster has it, with its lease."""

    async def deleted_by_mistake(self, client: Client, absent: Mapping[bytes, Holder]) -> Set[bytes]:
        """Those of its absent keys that one request has deleted together with a key of another lease."""
        return await deleted_in_bulk(client, absent, self.old.revision, self.prefix)

    async def before_writing(self) -> None:  # noqa: B027
        """Prepare for the first write."""

    async def after_page(self, writer: KeyWriter, keys: Sequence[bytes]) -> None:  # noqa: B027
        """These keys have been written or skipped."""

    async def after_writing(self) -> None:  # noqa: B027
        """All keys have been written or skipped."""


class PagedSelection(Selection):
    """A selection of any size that deletes nothing. Its values are read for the plan, and again for the writes."""

    def __init__(self, source: VerifiedState, prefix: bytes, layout: ObjectLayout) -> None:
        super().__init__(source, prefix)
        self.layout = layout

    @abstractmethod
    def read_again(self, keys: Sequence[bytes]) -> AsyncIterator[Difference]:
        """Like `differences`, for some of its keys, and without those that must no longer be written."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteOptions:
    without_lease: bool = False
    """Whether keys that had a lease are written without one."""
    restores_leases: bool = False
    """Whether keys are taken from their present holders, and return to earlier ones whose leases exist."""
    is_dry_run: bool = False
    txn_ops: int = TXN_OPS
    """The maximum number of writes in one transaction."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UndoRange:
    """The rollback that undoes the writes: of a key or a prefix, to the revision `before`."""

    name: bytes
    is_prefix: bool
    before: int
    until: int | None
    """The revision of the last write; None if that is unknown."""
    is_exact: bool
    """False if it may also undo what clients have written meanwhile."""
    restores_leases: bool = False
    """Whether it needs --restore-leases. Only an exact one gets that, since another could take a client's lock."""

    @property
    def text_id(self) -> str:
        """The sentence that says what the rollback undoes."""
        if self.is_exact:
            return "rollback.undo"
        return "rollback.undo-open" if self.until is None else "rollback.undo-shared"


class OldKeys:
    """One plan, which is written at most once: `keys = await OldKeys.plan(...)`, and then `await keys.write()`.

    A *step* is one guarded `KeyWrite`. The steps of an ordinary selection are held in `_held_steps`. For a
    `PagedSelection`, only `_sizes` is kept, and `_load` makes the steps again for each page.
    """

    objects: ObjectPlan
    """Which Kubernetes objects are written, and which are left out. `plan` sets it."""

    def __init__(self, client: Client, selection: Selection, options: WriteOptions, quota: QuotaCheck) -> None:
        self.missing: list[bytes] = []
        """The keys that are created again."""
        self.changed: list[bytes] = []
        """The keys that are overwritten."""
        self.deleted: list[bytes] = []
        """The keys that the source lacks, and that are deleted."""
        self.expired: list[bytes] = []
        """The keys that are left out because their lease is gone."""
        self.warnings: list[Finding] = []
        """About what is written. `left_out` has the findings about what is not."""
        self.leases = LeaseCheck(
            client,
            selection.old,
            selection.prefix,
            age_since(selection.time_s),
            partial(selection.deleted_by_mistake, client),
            strips_leases=options.without_lease,
            permits_all=options.restores_leases,
        )
        self._writer = KeyWriter(client)
        self.outcome = self._writer.outcome
        self._client = client
        self._selection = selection
        self._options = options
        self._quota = quota
        self._held_steps: dict[bytes, KeyWrite] = {}
        """All writes, unless the selection is paged."""
        self._sizes: dict[bytes, int] = {}
        """The size of each write of a paged selection."""
        self._stripped: list[bytes] = []
        """The keys that are written without their leases."""
        self._revision_before = 0

    # ---- the plan

    @classmethod
    async def plan(
        cls, client: Client, selection: Selection, options: WriteOptions, read_quota: QuotaReader
    ) -> OldKeys:
        """Read and check everything. It refuses if the keys do not fit, or if Kubernetes is still deleting."""
        quota = QuotaCheck(client, read_quota, needs_history=isinstance(selection.old, LiveState))
        keys = cls(client, selection, options, quota)
        await keys._plan()
        return keys

    async def _plan(self) -> None:
        """Fill the lists of keys, drop the objects that Kubernetes' rules leave out, and collect the warnings."""
        client, selection = self._client, self._selection
        if isinstance(selection, PagedSelection):
            layout = selection.layout
        else:
            steps = self._list(await self._writes_of(selection.differences()))
            self._held_steps = {step.key: step for step in steps}
            layout = await find_layout(client, steps)

        planner, checks = ObjectPlanner(client, selection.old, layout), RestoreChecks(client, layout)
        async for page in self._planned_pages():
            planner.add(page)
            checks.add(page)
        self.objects = await planner.plan()
        if doomed := await find_doomed(client, self.objects):
            facts = {"count": len(doomed), "keys": name_keys(doomed), "revision": str(selection.old.revision)}
            raise Problem("deletion-pending", code=REFUSED, **facts)
        for key in (*self.objects.stranded, *self.objects.claim_owners):
            self._held_steps.pop(key, None)
            self._sizes.pop(key, None)
        for keys in (self.missing, self.changed, self.deleted):
            keys[:] = [key for key in keys if not self.objects.leaves_out(key)]

        self.warnings = await self._quota.require_space(self._put_sizes(), is_dry_run=self._options.is_dry_run)
        self.warnings += await checks.findings(self.objects, of_terminating=not selection.is_termination_explained)
        self.warnings += self._lease_warnings()
        for scope, verdict in self.leases.closed.items():
            self.warnings.append(Finding(id="election-closes", remedy="", facts=scope_fields(scope, verdict)))
        self.warnings += _unserved_findings(self.objects.unserved)

    def _lease_warnings(self) -> Iterator[Finding]:
        if keys := self._possible_locks(self.leases.returning):
            yield Finding(id="leases-return", remedy="", facts={"count": len(keys), "keys": name_keys(keys)})
        if keys := self._possible_locks(self._stripped):
            yield Finding(id="leases-stripped", remedy="", facts={"count": len(keys), "keys": name_keys(keys)})

    def _possible_locks(self, keys: Iterable[bytes]) -> list[bytes]:
        """Leave out what the rules for objects exclude, and what Kubernetes maintains itself, such as its events."""
        objects = self.objects
        return [key for key in keys if not objects.leaves_out(key) and not objects.layout.is_maintained(key)]

    @property
    def unnoticed(self) -> list[bytes]:
        """The keys that are left out while their owners renew their leases."""
        return self._possible_locks(self.leases.unnoticed)

    async def _planned_pages(self) -> AsyncIterator[Sequence[KeyWrite]]:
        """Yield all steps in pages. For a paged selection, this also fills the lists of keys and `_sizes`."""
        if not isinstance(self._selection, PagedSelection):
            yield list(self._held_steps.values())
            return
        async for page in _in_pages(self._selection.differences()):
            steps = self._list(await self._writes_of(_each(page)))
            self._sizes.update((step.key, step.size) for step in steps)
            yield steps

    async def _writes_of(self, changes: AsyncIterable[Difference]) -> Plan:
        """Turn differences into steps, without the keys that the lease check leaves out."""
        permitted = self.leases.permitted(changes)
        return await plan_rollback(permitted, without_lease=self._options.without_lease, leases=self.leases.live)

    def _list(self, plan: Plan) -> list[KeyWrite]:
        """Add the keys to the lists that are shown, and return their writes."""
        self.missing += [step.key for step in plan.missing]
        self.changed += [step.key for step in plan.changed]
        self.deleted += [step.key for step in plan.deletes]
        self.expired += plan.leased
        self._stripped += plan.stripped
        return plan.steps

    def _put_sizes(self) -> list[int]:
        return [*self._sizes.values(), *(step.size for step in self._held_steps.values() if not step.is_deletion)]

    @property
    def count(self) -> int:
        """The number of keys to write or delete."""
        return len(self.missing) + len(self.changed) + len(self.deleted)

    @property
    def leased_count(self) -> int:
        """The number of keys that are left out because of their leases."""
        return len(self.expired) + len(self.leases.held) + len(self.leases.run_out)

    @property
    def transaction_count(self) -> int:
        """How many transactions it takes at least, for a selection that is not paged."""
        layout, steps = self.objects.layout, self._held_steps.values()
        plain = batches((step for step in steps if layout.directory(step.key) is None), self._options.txn_ops)
        families = sum(map(len, write_order(self.objects.objects)))
        return sum(1 for _ in plain) + families + len(self._deleted_objects())

    def new_value(self, key: bytes) -> bytes:
        """The value that a key gets, for a selection that is not paged."""
        return self._held_steps[key].value

    @property
    def left_out(self) -> list[Finding]:
        """The findings about the selected keys that the plan does not write."""
        findings = []
        if self.expired:
            findings.append(Finding(id="leased-keys", remedy="--without-lease", facts={"count": len(self.expired)}))
        for finding_id, keys in (("leases-held", self.leases.held), ("leases-run-out", self.leases.run_out)):
            if keys:
                facts = {"count": len(keys), "keys": name_keys(keys)}
                findings.append(Finding(id=finding_id, remedy="--restore-leases", facts=facts))
        if kept := self.leases.patroni_kept:
            findings.append(Finding(id="patroni-kept", remedy="", facts={"count": len(kept), "keys": name_keys(kept)}))
        if unnoticed := self.unnoticed:
            facts = {"count": len(unnoticed), "keys": name_keys(unnoticed)}
            findings.append(Finding(id="leases-unnoticed", remedy="", facts=facts))
        findings += stranded_findings(self.objects.layout, self.objects.stranded)
        for key, claim in self.objects.claim_owners.items():
            findings.append(
                Finding(id="owns-claim", about=shown_key(key), remedy="", facts={"claim": shown_key(claim)})
            )
        return findings

    # ---- the writes

    def stop(self) -> None:
        """Make `write` fail as soon as its record is exact. It may be called in a signal handler."""
        self._writer.is_stopping = True

    async def write(self) -> None:
        """Write the plain keys and then the objects, delete objects last, and check that the written objects stay.

        A key that a client has changed since the plan is skipped, and is added to `outcome.changed`.
        """
        if not self.count:
            return
        writer, selection = self._writer, self._selection
        await self._quota.require_space(self._put_sizes(), is_dry_run=False)
        self._revision_before = (await LiveState.at(self._client, next(iter(self._held_steps or self._sizes)))).revision
        for scope in self.leases.closed:  # first, so that no closed election is unknown to `status`
            await self._client.kv.put(index_key(Api.V3, scope), b"", timeout=CALL_S)
        await selection.before_writing()

        object_writer = ObjectWriter(writer, self.objects)
        total_bytes = sum(self._sizes.values()) + sum(step.size for step in self._held_steps.values())
        with stage("progress.write-keys", total_bytes) as writer.advance:
            for keys in self._key_pages(is_object=False):
                await self._write_plain(keys)
                await selection.after_page(writer, keys)
            await object_writer.write(self._load)
            for keys in self._key_pages(is_object=True):
                await selection.after_page(writer, keys)
            self.outcome.changed += await writer.write_singly(self._deleted_objects())
        writer.advance = int

        await selection.after_writing()
        if collected := await object_writer.verify():
            await self._write_again(collected)
            await object_writer.verify()

    async def _write_again(self, keys: Sequence[bytes]) -> None:
        """Restore the objects that the garbage collector has deleted again. They get a plan of their own."""
        selection = self._selection
        pages = [keys[start : start + _PAGE_KEYS] for start in range(0, len(keys), _PAGE_KEYS)]
        await selection.before_writing()
        planner = ObjectPlanner(self._client, selection.old, self.objects.layout)
        for page in pages:
            planner.add(await self._load_as_missing(page))
        await ObjectWriter(self._writer, await planner.plan()).write(self._load_as_missing)
        for page in pages:
            await selection.after_page(self._writer, page)
        await selection.after_writing()

    async def _load_as_missing(self, keys: Sequence[bytes]) -> list[KeyWrite]:
        """Return steps for objects that were written and are gone. `_load` would respect that deletion."""
        if self._held_steps:
            return [replace(self._held_steps[key], guard=0) for key in keys]
        kvs = await self._selection.old.load(keys)
        return [KeyWrite(key, 0, put_request(key, kv.value)) for key, kv in kvs.items()]

    async def _write_plain(self, keys: Sequence[bytes]) -> None:
        steps = await self._load(keys)
        # A paged selection is read again, and drops the keys that must no longer be written.
        if len(steps) < len(keys):
            self.outcome.changed += set(keys).difference(step.key for step in steps)
        for batch in batches(steps, self._options.txn_ops):
            self._writer.raise_if_stopping()
            self.outcome.changed += await self._writer.write(batch)

    async def _load(self, keys: Sequence[bytes]) -> list[KeyWrite]:
        """Return the steps for these keys: from memory, or for a paged selection by reading them again."""
        if isinstance(self._selection, PagedSelection):
            return (await self._writes_of(self._selection.read_again(keys))).steps
        return [self._held_steps[key] for key in keys]

    def _key_pages(self, *, is_object: bool) -> Iterator[list[bytes]]:
        """The keys of Kubernetes' objects or all others, in portions whose values fit into memory."""
        directory = self.objects.layout.directory
        if self._held_steps:
            yield [key for key in self._held_steps if (directory(key) is not None) == is_object]
            return
        page, page_bytes = list[bytes](), 0
        for key, size_bytes in self._sizes.items():
            if (directory(key) is not None) == is_object:
                page.append(key)
                page_bytes += size_bytes
            if len(page) >= _PAGE_KEYS or page_bytes >= _PAGE_BYTES:
                yield page
                page, page_bytes = [], 0
        if page:
            yield page

    def _deleted_objects(self) -> list[KeyWrite]:
        return [self._held_steps[key] for key in self.deleted if self.objects.layout.directory(key) is not None]

    @property
    def may_be_cached(self) -> bool:
        """Whether a key was written whose readers may have no watch. Kubernetes watches all of its objects."""
        return any(self.objects.layout.directory(key) is None for key in self.outcome.written)

    @property
    def undo(self) -> UndoRange | None:
        """The rollback that undoes the writes; None if nothing was written."""
        outcome = self.outcome
        if not outcome.may_have_written:
            return None
        keys = [*outcome.written, *(outcome.unconfirmed - outcome.written)]
        name, is_prefix = common_start(keys), len(keys) > 1
        if is_prefix:
            name = max(_whole_characters(name), self._selection.prefix, key=len)
        # These writes have got no response, so their revisions are unknown.
        if outcome.unconfirmed:
            return UndoRange(name=name, is_prefix=is_prefix, before=self._revision_before, until=None, is_exact=False)
        first, last = min(outcome.revisions), max(outcome.revisions)
        are_consecutive = len(set(outcome.revisions)) == last - first + 1  # no client has written in between
        is_exact = not is_prefix or are_consecutive
        if is_prefix and is_exact:  # its revisions limit it, so it can have the more readable name
            name = max(name[: name.rfind(b"/") + 1], self._selection.prefix, key=len)
        has_new_holders = self._options.restores_leases or not self.leases.returning.isdisjoint(keys)
        return UndoRange(
            name=name,
            is_prefix=is_prefix,
            before=first - 1,
            until=last,
            is_exact=is_exact,
            restores_leases=is_exact and has_new_holders,
        )


def stranded_findings(layout: ObjectLayout, stranded: Mapping[bytes, bytes]) -> Iterator[Finding]:
    """For objects that are left out, each with the owner or claim that it lacks."""
    for key, lacking in stranded.items():
        if layout.directory(key) == VOLUMES:
            name, claim = layout.place(key)[1], "/".join(layout.place(lacking))
            yield Finding(id="volume-unclaimed", about=name, remedy="", facts={"claim": claim})
        else:
            yield Finding(id="object-left-out", about=shown_key(key), remedy="", facts={"lacks": shown_key(lacking)})


def _unserved_findings(unserved: Mapping[bytes, Owner]) -> Iterator[Finding]:
    """One for each kind, which names its first owners."""
    kinds: dict[str, list[bytes]] = {}
    for key, owner in sorted(unserved.items()):
        kinds.setdefault(f"{owner.kind}.{owner.group}", []).append(key)
    for kind, keys in kinds.items():
        names = list(dict.fromkeys(unserved[key].name for key in keys))
        owners = ", ".join(names[:_OWNERS_NAMED_MAX]) + (", ..." if len(names) > _OWNERS_NAMED_MAX else "")
        facts = {"owner": visible(f"{kind} {owners}"), "count": len(keys), "keys": name_keys(keys)}
        yield Finding(id="owner-not-served", remedy="", facts=facts)


def _whole_characters(prefix: bytes) -> bytes:
    """The prefix without a last UTF-8 character that is cut off."""
    _, whole_bytes = codecs.utf_8_decode(prefix, "surrogateescape", False)  # False: more input may follow
    return prefix[:whole_bytes]


async def _in_pages(changes: AsyncIterable[Difference]) -> AsyncIterator[list[Difference]]:
    page, page_bytes = [], 0
    async for change in changes:
        page.append(change)
        page_bytes += len(change.old.value) if change.old else 0
        if len(page) >= _PAGE_KEYS or page_bytes >= _PAGE_BYTES:
            yield page
            page, page_bytes = [], 0
    yield page


async def _each(changes: Sequence[Difference]) -> AsyncIterator[Difference]:
    for change in changes:
        yield change
