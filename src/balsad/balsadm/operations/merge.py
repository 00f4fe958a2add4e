"""The keys that a merge chooses, and its marker in the cluster. old_keys.py checks and writes them.

A key that has been merged is no longer a difference, so the same command completes the work.

The *copy* is the db file whose keys are merged. As in history/comparing, `ours` is the cluster and `theirs` is the
copy. The *common revision* is the last one that both share. `Selection` in old_keys.py describes the public methods.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import replace

from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.paging import FIRST_PAGE_KEYS, PAGE_KEYS_MAX, next_page_keys
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.changes import Difference
from balsad.balsadm.history.comparing.comparison import Comparison, KeySet, compare, pack_entry
from balsad.balsadm.history.comparing.key_sets import read_file_keys, read_lease_ids, read_live_keys
from balsad.balsadm.history.comparing.merge import plan_merge
from balsad.balsadm.history.comparing.merge_marker import MARKER_TTL_S, marker_id
from balsad.balsadm.history.kubernetes.object_layout import ObjectLayout
from balsad.balsadm.history.kubernetes.objects import is_being_deleted
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.writing.deletion_log import DeletionLog
from balsad.balsadm.history.writing.key_writer import KeyWrite, KeyWriter
from balsad.balsadm.history.writing.verified_state import VerifiedState
from balsad.balsadm.operations.k8s_objects import load_pages
from balsad.balsadm.operations.old_keys import PagedSelection
from balsad.client import Client, put_request
from balsad.client.messages import KeyValue
from balsad.errors import CompactedError, LeaseExistError


async def _compare_histories(client: Client, ours: KeySet, theirs: KeySet) -> Comparison:
    """Compare the keys, and check that the copy has really had the cluster's state at the common revision.

    Clients often repeat their writes after a restore. The cluster may have overwritten those that differed.
    """
    comparison = compare(ours, theirs)
    # Each round moves the common revision back, until the states agree or the history is compacted.
    while theirs.past is not None and comparison.common is not None and comparison.common > theirs.past.compacted:
        try:
            then = await read_live_keys(client, revision=comparison.common)
        except CompactedError:
            break
        if (revision := theirs.past.first_unshared(then.entries)) is None:
            break
        comparison = compare(ours, theirs, unshared=[revision])
    return comparison


class Merge(PagedSelection):
    """The keys of one verified db file that the cluster lacks. Creating it compares the two, and raises Problem."""

    def __init__(
        self, session: ClusterSession, source: VerifiedState, name: str, prefix: bytes, way_out: Advice
    ) -> None:
        """`way_out` is the command for a copy that cannot be merged."""
        self._session, copy = session, source.state
        self.copy_keys = theirs = read_file_keys(copy.source)
        ours = session.call(read_live_keys(session.client))
        if ours.leases is None:  # they show an interrupted merge, so a refusal to list them is an error here
            ours = replace(ours, leases=session.call(read_lease_ids(session.client)))
        self.comparison = comparison = session.call(_compare_histories(session.client, ours, theirs))
        if comparison.common is None:
            raise Problem("merge-unrelated", code=REFUSED, name=name, command=way_out).suggest(way_out)
        super().__init__(source, prefix, ObjectLayout.of(theirs))
        copy_only_writes = [key for key in comparison.theirs.own if key.startswith(prefix)]
        self._log = DeletionLog(
            session.client, (key for key in copy_only_writes if key not in ours.entries), comparison.common
        )
        session.call(self._log.catch_up())
        session.call(copy.keys(prefix))  # one pass over the file serves all pages
        terminating = self._terminating(copy_only_writes)
        self.plan = plan_merge(
            ours, theirs, comparison, prefix=prefix, deleted_since=self._log.deleted, terminating=terminating
        )
        self._marker: int | None = None

    def _terminating(self, keys: Iterable[bytes]) -> set[bytes]:
        """Return those of the keys whose Kubernetes objects are being deleted in the copy."""
        objects = [key for key in keys if self.layout.directory(key) is not None]
        found: set[bytes] = set()
        for page in load_pages(self._session, self.old, objects):
            found.update(kv.key for kv in page if is_being_deleted(kv.value))
        return found

    async def differences(self) -> AsyncIterator[Difference]:
        keys, start, limit = list(self.plan.guards), 0, FIRST_PAGE_KEYS
        while page := list((await self.old.load(keys[start : start + limit])).values()):
            for change in await self._against_cluster(page):
                yield change
            start, limit = start + limit, next_page_keys(limit, page, PAGE_KEYS_MAX)

    async def read_again(self, keys: Sequence[bytes]) -> AsyncIterator[Difference]:
        """Read some of the keys again, without those that clients have created and deleted since the plan."""
        await self._log.catch_up()
        page = await self.old.load([key for key in keys if key not in self._log.deleted])
        for change in await self._against_cluster(list(page.values())):
            yield change

    async def _against_cluster(self, page: Sequence[KeyValue]) -> list[Difference]:
        """Pair the copy's keys with the cluster's, at the compared revisions: a later write must fail its guard."""
        # A guard is the mod revision that the key must still have in the cluster, or 0 if it must be absent.
        guards = self.plan.guards
        present = {kv.key: KeyValue(key=kv.key) for kv in page if guards[kv.key]}
        if present:
            present |= await (await LiveState.at(self._session.client, b"")).load(list(present))
        for key, kv in present.items():
            kv.mod_revision = guards[key]
        return [Difference(kv.key, kv, present.get(kv.key)) for kv in page]

    async def before_writing(self) -> None:
        await self.old.keys(self.prefix)  # the plan has listed other prefixes
        self._marker = await self._grant_marker()

    async def after_writing(self) -> None:
        if self._marker is not None:
            await self._session.client.lease.revoke(self._marker, timeout=CALL_S, retry=True)

    async def _grant_marker(self) -> int | None:
        """Grant the lease that marks an unfinished merge, and return its ID if this merge must revoke it.

        It is needed only if the copy is ahead of the cluster: a merged key can then get the very revision that it has
        in the copy (merge_marker.py).
        """
        planned_at = self.comparison.ours.revision
        if not self.plan.guards or self.copy_keys.revision <= planned_at:
            return None
        try:
            lease = await self._session.client.lease.grant(
                MARKER_TTL_S, marker_id(planned_at), timeout=CALL_S, retry=True
            )
        except LeaseExistError:  # it belongs to another merge, which may still need it
            return None
        return lease.ID

    async def after_page(self, writer: KeyWriter, keys: Sequence[bytes]) -> None:
        """Write a key again if it has got the very revision that it has in the copy; merge_marker.py says why."""
        planned_at, page = self.comparison.ours.revision, (await self.old.load(keys)).values()
        now = await LiveState.at(writer.client, b"")
        candidates = sorted(kv.key for kv in page if planned_at < kv.mod_revision <= now.revision)
        if not candidates:
            return
        steps = []
        for key, kv in (await now.load(candidates)).items():
            entry = pack_entry(kv.create_revision, kv.mod_revision, kv.version, kv.lease, kv.value)
            if entry == self.copy_keys.entries[key]:
                steps.append(KeyWrite(key, kv.mod_revision, put_request(key, kv.value)))
        await writer.write_singly(steps)
