"""The objects that `k8s undo` chooses. old_keys.py checks and writes them.

`old` is the state from which objects return. In a `Difference`, `old` is the key in that state and `new` the key in the
live cluster; None means absent. A *claim* is a PersistentVolumeClaim. `layout` says which keys hold which kinds of
objects. Keys are loaded in pages of PART_KEYS.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence

from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.history.changes import PART_KEYS, Difference, differences
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.kubernetes.object_layout import EVENTS, STATEFULSETS, ObjectLayout
from balsad.balsadm.history.kubernetes.object_plan import ClaimIndex
from balsad.balsadm.history.kubernetes.objects import below, is_being_deleted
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
    """The objects that are missing or only terminating, but not those that were changed or recreated.

    `OldKeys` calls `differences` for the plan, then `before_writing`, and then `read_again` for each page that it
    writes. `keys` are the candidates that the command has selected.
    """

    def __init__(self, client: Client, source: VerifiedState, keys: Sequence[bytes], layout: ObjectLayout) -> None:
        super().__init__(source, b"", layout)  # no common prefix is required
        self.existing: list[bytes] = []
        """The objects that stay as they are. Events are not among them: controllers keep counting those up."""
        self._client = client
        self._keys = sorted(keys)
        self._planned: set[bytes] = set()

    async def differences(self) -> AsyncIterator[Difference]:
        """Yield the candidates that must return. Those that differ in another way are added to `existing`."""
        await self._index()
        for start in range(0, len(self._keys), PART_KEYS):
            async for change in await self._compare(self._keys[start : start + PART_KEYS]):
                if _is_deletion(change):
                    self._planned.add(change.key)
                    yield change
                elif change.old is not None and self.layout.directory(change.key) != EVENTS:
                    self.existing.append(change.key)

    async def read_again(self, keys: Sequence[bytes]) -> AsyncIterator[Difference]:
        """Yield those of `keys` that must still return.

        They are compared again, because Kubernetes keeps rewriting the status of a terminating namespace.
        """
        async for change in await self._compare(keys):
            if _is_deletion(change):
                yield change

    async def deleted_since_plan(self) -> list[bytes]:
        """The candidates that the plan found intact, and that a deletion has reached since.

        Left out are those that controllers replace, and those that were terminating in the old state.
        """
        keys = [key for key in self._keys if key not in self._planned and not self.layout.is_maintained(key)]
        return [
            change.key
            for start in range(0, len(keys), PART_KEYS)
            async for change in self.read_again(keys[start : start + PART_KEYS])
            if change.old and not is_being_deleted(change.old.value)
        ]

    async def before_writing(self) -> None:
        await self._index()

    async def _compare(self, keys: Sequence[bytes]) -> AsyncIterator[Difference]:
        """Compare these keys with the cluster as it is now. `LiveState.at` needs some key that the user may read."""
        return differences(self.old, await LiveState.at(self._client, keys[0]), keys)

    async def _index(self) -> None:
        """If the old state is a file, index all candidates now, so that one pass over the file serves all pages."""
        if isinstance(self.old, FileState):
            await self.old.keys(common_start(self._keys))


async def missing_claims(client: Client, old: State, layout: ObjectLayout, key: bytes) -> list[bytes]:
    """The claims that must return together with a StatefulSet; none for another object."""
    if layout.directory(key) != STATEFULSETS:
        return []
    links = read_links((await old.load([key]))[key].value)
    claims = await ClaimIndex(old, layout).claims_of(key, links)
    present = await (await LiveState.at(client, key)).load([key, *claims])
    # A StatefulSet that still exists gets no claims back.
    return [] if key in present else [claim for claim in claims if claim not in present]


async def missing_dependents(client: Client, old: State, layout: ObjectLayout, owners: Sequence[bytes]) -> list[bytes]:
    """The objects that these ones owned, directly or not, and that the cluster lacks. Encrypted ones show no owner."""
    root = below(layout.roots[0])
    present = await (await LiveState.at(client, root)).keys(root)
    # Kinds that Kubernetes itself creates and replaces (`is_maintained`) are left out.
    absent = [key for key in await old.keys(root) if key not in present and not layout.is_maintained(key)]
    keys = sorted({*owners, *absent})
    # Objects refer to their owners by UID. `uids` maps a key to its UID, and `dependents` a UID to the keys it owns.
    uids, dependents = dict[bytes, str | None](), dict[str | None, list[bytes]]()
    for start in range(0, len(keys), PART_KEYS):
        for key, kv in (await old.load(keys[start : start + PART_KEYS])).items():
            if links := read_links(kv.value):
                uids[key] = links.uid
                for owner in links.owners:
                    dependents.setdefault(owner.uid, []).append(key)
    found = list(owners)
    for key in found:  # Breadth first: the loop also visits the keys that it appends.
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
    """Whether the live object is exactly the old one without the finalizers of its controllers."""
    try:
        return new.value == without_foreign_finalizers(old.value)
    except UnreadableValueError:
        return False
