"""The objects that `k8s undo` chooses. old_keys.py checks and writes them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence

from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.changes import PART_KEYS, Difference, differences
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.kubernetes.object_layout import EVENTS, STATEFULSETS, ObjectLayout
from balsad.balsadm.history.kubernetes.object_plan import ClaimIndex
from balsad.balsadm.history.kubernetes.objects import below
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing.verified_state import VerifiedState
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.links import read_links
from balsad.balsadm.operations.k8s_objects import read_metadata, without_foreign_finalizers
from balsad.balsadm.operations.old_keys import PagedSelection
from balsad.client import Client
from balsad.client.messages import KeyValue


class Undo(PagedSelection):
    """The objects that are missing or only terminating, but not those that were changed or recreated."""

    def __init__(self, client: Client, source: VerifiedState, keys: Sequence[bytes], layout: ObjectLayout) -> None:
        super().__init__(source, b"", layout)
        self.existing: list[bytes] = []
        """The objects that stay as they are. Events are not among them: controllers keep counting those up."""
        self._client = client
        self._keys = sorted(keys)

    async def differences(self) -> AsyncIterator[Difference]:
        await self._index()
        for start in range(0, len(self._keys), PART_KEYS):
            async for change in await self._compare(self._keys[start : start + PART_KEYS]):
                if _is_deletion(change):
                    yield change
                elif change.old is not None and self.layout.directory(change.key) != EVENTS:
                    self.existing.append(change.key)

    async def read_again(self, keys: Sequence[bytes]) -> AsyncIterator[Difference]:
        """It compares again, because Kubernetes keeps rewriting the status of a terminating namespace."""
        async for change in await self._compare(keys):
            if _is_deletion(change):
                yield change

    async def before_writing(self) -> None:
        await self._index()

    async def _compare(self, keys: Sequence[bytes]) -> AsyncIterator[Difference]:
        return differences(self.old, await LiveState.at(self._client, keys[0]), keys)

    async def _index(self) -> None:
        """Let one pass over a file serve all pages."""
        if isinstance(self.old, FileState):
            await self.old.keys(common_start(self._keys))


async def missing_claims(client: Client, old: State, layout: ObjectLayout, key: bytes) -> list[bytes]:
    """The claims that must return together with a StatefulSet; none for another object."""
    if layout.directory(key) != STATEFULSETS:
        return []
    links = read_links((await old.load([key]))[key].value)
    claims = await ClaimIndex(old, layout).claims_of(key, links)
    present = await (await LiveState.at(client, key)).load([key, *claims])
    return [] if key in present else [claim for claim in claims if claim not in present]


async def missing_dependents(client: Client, old: State, layout: ObjectLayout, owners: Sequence[bytes]) -> list[bytes]:
    """The objects that these ones owned, directly or not, and that the cluster lacks. Encrypted ones show no owner."""
    root = below(layout.roots[0])
    present = await (await LiveState.at(client, root)).keys(root)
    absent = [key for key in await old.keys(root) if key not in present and not layout.is_maintained(key)]
    keys = sorted({*owners, *absent})
    uids, dependents = dict[bytes, str | None](), dict[str | None, list[bytes]]()
    for start in range(0, len(keys), PART_KEYS):
        for key, kv in (await old.load(keys[start : start + PART_KEYS])).items():
            if links := read_links(kv.value):
                uids[key] = links.uid
                for owner in links.owners:
                    dependents.setdefault(owner.uid, []).append(key)
    found = list(owners)
    for key in found:  # it grows meanwhile
        found += dependents.pop(uids.get(key), ())
    return sorted(set(found).difference(owners))


def _is_deletion(change: Difference) -> bool:
    """Whether an object is gone, is being deleted and was not then, or has only lost its finalizers."""
    old, new = change.old, change.new
    if old is None or new is None:
        return old is not None
    is_terminating = "deletionTimestamp" in read_metadata(new) and "deletionTimestamp" not in read_metadata(old)
    return is_terminating or _is_freed(old, new)


def _is_freed(old: KeyValue, new: KeyValue) -> bool:
    try:
        return new.value == without_foreign_finalizers(old.value)
    except UnreadableValueError:
        return False
