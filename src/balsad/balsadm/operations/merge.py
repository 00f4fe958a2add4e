"""Reads what a merge needs, and writes its keys with the conditional writes of a rollback.

A key that has been merged is no longer a difference, so the same command completes the work.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history import FileState, LiveState
from balsad.balsadm.history.comparison import Comparison, KeySet, compare, pack_entry
from balsad.balsadm.history.key_sets import read_file_keys, read_lease_ids, read_live_keys
from balsad.balsadm.history.live import first_revision
from balsad.balsadm.history.merge import plan_merge
from balsad.balsadm.history.merge_marker import MARKER_TTL_S, marker_id
from balsad.balsadm.history.object_layout import ObjectLayout
from balsad.balsadm.history.object_plan import ObjectPlanner
from balsad.balsadm.history.object_writer import ObjectWriter, Outcome
from balsad.balsadm.history.objects import is_being_deleted
from balsad.balsadm.history.rollback import CALL_S, KeyWrite, write_singly, write_steps
from balsad.balsadm.operations.k8s_objects import load_pages
from balsad.balsadm.operations.k8s_restore_checks import check_restored
from balsad.client import Client, put_request
from balsad.client.messages import Event, KeyValue
from balsad.errors import CompactedError, LeaseExistError


class DeletionLog:
    """Finds which of some keys the cluster has deleted after a revision, as far as it has not compacted that.

    Neither the present keys nor a condition of a transaction can tell such a key from one that never existed.
    """

    def __init__(self, client: Client, keys: Iterable[bytes], revision: int) -> None:
        self.deleted: set[bytes] = set()
        self._client = client
        self._keys = frozenset(keys)
        self._revision = revision

    async def catch_up(self) -> None:
        """Raises RequestError."""
        newest = (await LiveState.at(self._client, b"")).revision
        while self._keys and self._revision < newest:
            await self._read_until(newest)

    async def _read_until(self, newest: int) -> None:
        """It watches all events, because only those show that `newest` has been reached."""
        try:
            await self._client.kv.get(b"\0", revision=self._revision, count_only=True, timeout=CALL_S)
        except CompactedError:  # the revision of the compaction may have no event left
            self._revision = await first_revision(self._client, b"\0", newest)
            return
        watcher = self._client.watch.watch(b"\0", from_key=True, revision=self._revision + 1)
        try:
            while self._revision < newest and (response := await watcher.next(timeout=CALL_S)) is not None:
                for event in response.events:
                    self._revision = event.kv.mod_revision
                    if event.type == Event.DELETE and event.kv.key in self._keys:
                        self.deleted.add(event.kv.key)
        finally:
            watcher.cancel()
        if watcher.error is not None and not isinstance(watcher.error, CompactedError):
            raise watcher.error


async def _compare_histories(client: Client, ours: KeySet, theirs: KeySet) -> Comparison:
    """Compare the keys, and check that the copy has really had the cluster's state at the common revision.

    Clients often repeat their writes after a restore. The cluster may have overwritten those that differed.
    """
    comparison = compare(ours, theirs)
    while theirs.past is not None and comparison.common is not None and comparison.common > theirs.past.compacted:
        try:
            then = await read_live_keys(client, revision=comparison.common)
        except CompactedError:
            break
        if (revision := theirs.past.first_unshared(then.entries)) is None:
            break
        comparison = compare(ours, theirs, unshared=[revision])
    return comparison


class Merge:
    """The merge of one verified db file. Creating it makes the plan. All methods raise Problem."""

    def __init__(self, session: ClusterSession, copy: FileState, name: str, prefix: bytes, way_out: Advice) -> None:
        """`way_out` is the command for a copy that cannot be merged."""
        self._session = session
        self._copy = copy
        self.copy_keys = theirs = read_file_keys(copy.source)
        ours = session.call(read_live_keys(session.client))
        if ours.leases is None:  # they show an interrupted merge, so a refusal to list them is an error here
            ours = replace(ours, leases=session.call(read_lease_ids(session.client)))
        self.comparison = comparison = session.call(_compare_histories(session.client, ours, theirs))
        if comparison.common is None:
            raise Problem("merge-unrelated", code=REFUSED, name=name, command=way_out).suggest(way_out)
        self._layout = ObjectLayout.of(theirs)
        own = [key for key in comparison.theirs.own if key.startswith(prefix)]
        self._log = DeletionLog(session.client, (key for key in own if key not in ours.entries), comparison.common)
        session.call(self._log.catch_up())
        session.call(copy.keys(prefix))  # one pass over the file serves all pages
        terminating = self._terminating(own)
        plan = plan_merge(
            ours, theirs, comparison, prefix=prefix, deleted_since=self._log.deleted, terminating=terminating
        )
        planner, sizes = ObjectPlanner(session.client, copy, self._layout), {}
        for page in load_pages(session, copy, list(plan.guards)):
            steps = [KeyWrite(kv.key, plan.guards[kv.key], put_request(kv.key, kv.value)) for kv in page]
            planner.add(steps)
            sizes.update({step.key: step.size for step in steps})
        self.objects = session.call(planner.plan())
        guards = {key: guard for key, guard in plan.guards.items() if not self.objects.leaves_out(key)}
        self.plan = replace(plan, guards=guards, estimated=[key for key in plan.estimated if key in guards])
        self.sizes = [sizes[key] for key in guards]
        session.call(copy.keys(prefix))
        self.findings = check_restored(session, copy, self._layout, list(guards))
        self.outcome = Outcome()

    def _terminating(self, keys: Iterable[bytes]) -> set[bytes]:
        objects = [key for key in keys if self._layout.directory(key) is not None]
        found: set[bytes] = set()
        for page in load_pages(self._session, self._copy, objects):
            found.update(kv.key for kv in page if is_being_deleted(kv.value))
        return found

    def write(self) -> None:
        """Fills `outcome`."""
        session, outcome = self._session, self.outcome
        marker = session.call(self._grant_marker())
        plain = [key for key in self.plan.guards if key not in self.objects.objects]
        for page in load_pages(session, self._copy, plain):
            steps = session.call(self._steps(page))
            outcome.changed += [kv.key for kv in page if kv.key in self._log.deleted]
            outcome.record(steps, session.call(write_steps(session.client, steps)))
            session.call(self._tell_apart(page))
        writer = ObjectWriter(session.client, self.objects, outcome)
        session.call(writer.write(self._load))
        for page in load_pages(session, self._copy, list(self.objects.objects)):
            session.call(self._tell_apart(page))
        if marker is not None:
            session.call(session.client.lease.revoke(marker, timeout=CALL_S))
        session.call(writer.verify())

    async def _load(self, keys: Sequence[bytes]) -> list[KeyWrite]:
        return await self._steps((await self._copy.load(keys)).values())

    async def _steps(self, kvs: Iterable[KeyValue]) -> list[KeyWrite]:
        """The writes, except of the keys that clients have created and deleted since the plan."""
        await self._log.catch_up()
        wanted = (kv for kv in kvs if kv.key not in self._log.deleted)
        return [KeyWrite(kv.key, self.plan.guards[kv.key], put_request(kv.key, kv.value)) for kv in wanted]

    async def _grant_marker(self) -> int | None:
        """Record the merge in the cluster, if it can reproduce an entry. Returns the lease to revoke afterwards."""
        planned_at = self.comparison.ours.revision
        if not self.plan.guards or self.copy_keys.revision <= planned_at:
            return None
        try:
            lease = await self._session.client.lease.grant(MARKER_TTL_S, marker_id(planned_at), timeout=CALL_S)
        except LeaseExistError:  # it belongs to another merge, which may still need it
            return None
        return lease.ID

    async def _tell_apart(self, page: Sequence[KeyValue]) -> None:
        """Write a key again if it has got the very revision that it has in the copy; merge_marker.py says why."""
        client, planned_at = self._session.client, self.comparison.ours.revision
        now = await LiveState.at(client, b"")
        candidates = sorted(kv.key for kv in page if planned_at < kv.mod_revision <= now.revision)
        if not candidates:
            return
        steps = []
        for key, kv in (await now.load(candidates)).items():
            entry = pack_entry(kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)
            if entry == self.copy_keys.entries[key]:
                steps.append(KeyWrite(key, kv.mod_revision, put_request(key, kv.value)))
        await write_singly(client, steps)
