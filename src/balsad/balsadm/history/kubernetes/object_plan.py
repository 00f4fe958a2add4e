"""Reads what the Kubernetes objects of a plan need: their owners, and the claims of StatefulSets and volumes.

`Links` are an object's references to others, parsed from its value; they are None if that is unreadable, as when it is
encrypted. A *claim* is a PersistentVolumeClaim.

object_order.py has the rules, and object_writer.py writes the result. All functions raise RequestError.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from balsad.balsadm.history.kubernetes.kinds import DEFINITIONS
from balsad.balsadm.history.kubernetes.object_layout import CLAIMS, NAMESPACES, STATEFULSETS, VOLUMES, ObjectLayout
from balsad.balsadm.history.kubernetes.object_order import Need, PlannedObject, find_stranded
from balsad.balsadm.history.kubernetes.objects import ROOT, below, likely_directory
from balsad.balsadm.history.kubernetes.owner_kinds import Lookup, is_built_in, look_up_built_in, look_up_custom
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing.key_writer import KeyWrite
from balsad.balsadm.k8s.links import Definition, Links, Owner, read_links
from balsad.balsadm.k8s.stored import find_stored
from balsad.client import Client
from balsad.errors import PermissionDeniedError


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectPlan:
    """What `ObjectPlanner` has decided about the objects of a plan. All mappings are by the object's key."""

    layout: ObjectLayout
    objects: Mapping[bytes, PlannedObject]
    """Those that are written."""
    stranded: Mapping[bytes, bytes]
    """Those that are left out, each with the owner or claim that it lacks."""
    claim_owners: Mapping[bytes, bytes]
    """Those that are neither deleted nor replaced, each with a claim or volume that would be lost with it."""
    unchecked_count: int
    """The number of objects whose owners are encrypted, or may not be read."""
    unserved: Mapping[bytes, Owner] = field(default_factory=dict)
    """Those that lose their owner references, or Kubernetes would delete them once it serves this owner's kind."""

    @property
    def is_partial(self) -> bool:
        """Whether it leaves out all objects, or any that no controller replaces."""
        missed = (key for key in self.stranded if not self.objects or not self.layout.is_maintained(key))
        return any(missed) or bool(self.claim_owners)

    def leaves_out(self, key: bytes) -> bool:
        return key in self.stranded or key in self.claim_owners


async def has_api_server(client: Client, root: str) -> bool | None:
    """Whether Kubernetes stores its objects below this prefix. None if the user may not see that."""
    try:
        response = await client.kv.get(below(root, NAMESPACES) + b"kube-system", count_only=True, timeout=CALL_S)
    except PermissionDeniedError:
        return None
    return bool(response.count)


async def find_layout(client: Client, steps: Sequence[KeyWrite]) -> ObjectLayout:
    """Recognize Kubernetes' objects among arbitrary keys. Other programs use /registry too."""
    if await has_api_server(client, ROOT):
        return ObjectLayout((ROOT,))
    sample = next((step.key for step in steps if find_stored(step.value)), b"")
    root = sample.decode(errors="replace")
    while root := root.rpartition("/")[0]:
        if root == ROOT or await has_api_server(client, root):
            return ObjectLayout((root,))
    return ObjectLayout(())


class ClaimIndex:
    """Finds the claims of a StatefulSet in a state. They are named TEMPLATE-STATEFULSET-ORDINAL."""

    def __init__(self, state: State, layout: ObjectLayout) -> None:
        self._state = state
        self._layout = layout
        self._roots: set[bytes] = set()
        """The prefixes whose claims have been indexed."""
        self._claims: dict[bytes, list[tuple[str, bytes]]] = {}
        """By the key of each StatefulSet that the name could mean: the template, and the claim."""

    async def claims_of(self, key: bytes, links: Links | None) -> list[bytes]:
        """Return the keys of a StatefulSet's claims. If its `links` are unreadable, any template name matches."""
        prefix = self._layout.related_key(key, CLAIMS) + b"/"
        if prefix not in self._roots:
            for claim in await self._state.keys(prefix):
                namespace, name = self._layout.place(claim)
                *words, ordinal = name.split("-")
                if not ordinal.isdecimal():
                    continue
                for cut in range(1, len(words)):  # both names may have dashes, so each split is possible
                    owner = self._layout.related_key(claim, STATEFULSETS, namespace, "-".join(words[cut:]))
                    self._claims.setdefault(owner, []).append(("-".join(words[:cut]), claim))
            self._roots.add(prefix)
        return [claim for name, claim in self._claims.get(key, ()) if links is None or name in links.claim_templates]


class ObjectPlanner:
    """Builds an `ObjectPlan`: call `add` for each page of writes, and then `plan`. It keeps none of the values.

    The writes come from the state `old`. *Live* means as the running cluster has it now.
    """

    def __init__(self, client: Client, old: State, layout: ObjectLayout) -> None:
        self._client = client
        self._layout = layout
        self._old_claims = ClaimIndex(old, layout)
        self._objects: dict[bytes, PlannedObject] = {}
        """The objects that the plan puts. `_links` has the links of their old values."""
        self._links: dict[bytes, Links | None] = {}
        self._deleted: set[bytes] = set()
        """The keys of the objects that the plan deletes."""
        self._unchecked: set[bytes] = set()
        """The keys of the objects whose owners could not be determined."""
        self._unserved: dict[bytes, Owner] = {}
        # The caches of `_read`, `_directories_of` and `_definitions_of`.
        self._live: dict[bytes, tuple[int, Links | None] | None] = {}
        self._group_directories: dict[bytes, list[str]] = {}
        self._definition_keys: dict[bytes, set[bytes]] = {}

    def add(self, steps: Iterable[KeyWrite]) -> None:
        """Record a page of writes. Keys that are not Kubernetes objects are ignored."""
        for step in steps:
            if (directory := self._layout.directory(step.key)) is None:
                continue
            if step.is_deletion:
                self._deleted.add(step.key)
                continue
            self._links[step.key] = links = read_links(step.value)
            if links is None and find_stored(step.value):
                self._unchecked.add(step.key)
            self._objects[step.key] = PlannedObject(
                key=step.key,
                directory=directory,
                size_bytes=step.size,
                is_missing=not step.guard,
                is_readable=links is not None,
                uid=links.uid if links else None,
                has_owner=bool(links and links.owners),
            )

    async def plan(self) -> ObjectPlan:
        """Read from the cluster what each object needs, and leave out those that cannot be written safely."""
        claim_owners: dict[bytes, bytes] = {}
        with suppress(PermissionDeniedError):
            claim_owners = await self._find_claim_owners()
        for key in claim_owners:
            self._objects.pop(key, None)
            self._deleted.discard(key)
        for obj in self._objects.values():
            try:
                obj.needs = await self._needs(obj)
            except PermissionDeniedError:
                self._unchecked.add(obj.key)
        stranded = find_stranded(self._objects.values(), ())
        objects = {key: obj for key, obj in self._objects.items() if key not in stranded}
        return ObjectPlan(
            layout=self._layout,
            objects=objects,
            stranded=stranded,
            claim_owners=claim_owners,
            unchecked_count=len(self._unchecked & objects.keys()),
            unserved={key: owner for key, owner in self._unserved.items() if key in objects},
        )

    async def _needs(self, obj: PlannedObject) -> list[Need]:
        """The owners and claims without which Kubernetes would delete an object, or lose its storage."""
        links, needs = self._links[obj.key], []
        if links and links.is_terminating:  # it goes in any case
            return []
        if links and links.owners:
            needs += await self._owner_needs(obj.key, links.owners)
        if obj.directory == STATEFULSETS and obj.is_missing:
            needs += [await self._locate(claim, None) for claim in await self._old_claims.claims_of(obj.key, links)]
        if obj.directory == VOLUMES and links and links.claim:
            claim = await self._locate(self._layout.related_key(obj.key, CLAIMS, links.claim), links.claim_uid)
            # A volume that is retained without its claim loses nothing, so it is written even if the claim is gone.
            if claim.is_met or not links.is_retained:
                needs.append(claim)
        return needs

    async def _owner_needs(self, key: bytes, owners: Sequence[Owner]) -> list[Need]:
        """The owners that will exist. One is enough for the garbage collector; without any, the first is missing."""
        candidates = []
        for owner in owners:
            keys = await self._possible_keys(key, owner)
            if not keys:
                self._unchecked.add(key)
                return []
            candidates += [replace(await self._locate(other, owner.uid), is_owner=True) for other in keys]
        if met := [need for need in candidates if need.is_met]:
            return met
        # No owner will exist. The object is still safe if the garbage collector cannot find that out.
        lookups = [await self._look_up(key, owner) for owner in owners]
        if Lookup.IMPOSSIBLE in lookups:
            return []
        if Lookup.NOT_SERVED in lookups:
            self._unserved[key] = owners[lookups.index(Lookup.NOT_SERVED)]
            return []
        return candidates[:1]

    async def _look_up(self, key: bytes, owner: Owner) -> Lookup:
        """Whether the garbage collector can find out that this owner of an object is missing."""
        from_namespace = bool(self._layout.place(key)[0])
        if is_built_in(owner):
            return look_up_built_in(owner, from_namespace=from_namespace)
        definitions = await self._definitions_of(key, owner.group)
        if not definitions:
            # A newer Kubernetes may serve the group by itself. Without an API server, nothing shows what is served.
            is_registered = await self._read(self._api_service(key, owner)) is not None
            if is_registered or not await has_api_server(self._client, self._layout.root_of(key)):
                return Lookup.POSSIBLE
        return look_up_custom(owner, definitions, from_namespace=from_namespace)

    async def _definitions_of(self, key: bytes, group: str) -> list[Definition | None]:
        """The definitions of a group, as they will be after the writes."""
        prefix = self._layout.related_key(key, DEFINITIONS) + b"/"
        if prefix not in self._definition_keys:
            planned = (other for other in self._objects if other.startswith(prefix))
            self._definition_keys[prefix] = {*await self._list(prefix), *planned} - self._deleted
        definitions = []
        for other in self._definition_keys[prefix]:
            if self._layout.place(other)[1].partition(".")[2] == group:
                links = self._links[other] if other in self._objects else await self._live_links(other)
                definitions.append(links.definition if links else None)
        return definitions

    def _api_service(self, key: bytes, owner: Owner) -> bytes:
        """Return the key of the APIService that registers the owner's group and version. `key` supplies the root."""
        return self._layout.related_key(key, likely_directory("apiservice"), f"{owner.version}.{owner.group}")

    async def _locate(self, key: bytes, uid: str | None) -> Need:
        """Find where an object with this UID will come from. An unknown UID matches."""

        def matches(links: Links | None) -> bool:
            return links is None or uid in (None, links.uid)

        planned = self._objects.get(key)
        if key in self._deleted or (planned and not matches(self._links[key])):
            return Need(key, is_met=False)
        if planned and planned.is_missing:
            return Need(key)
        if live := await self._read(key):
            create_revision, links = live
            if matches(links) and not (links and links.is_terminating):
                return Need(key, create_revision)
        return Need(key, is_met=planned is not None)

    async def _possible_keys(self, key: bytes, owner: Owner) -> list[bytes]:
        """Where the owner of an object may be, the likeliest first. Empty if another API server stores it."""
        layout, group = self._layout, owner.group
        if is_built_in(owner):
            directories = [likely_directory(owner.kind) or owner.kind.lower()]
        else:
            api_service = await self._live_links(self._api_service(key, owner))
            if api_service and api_service.is_aggregated_api:
                return []
            # Only its definition knows the plural of a custom kind, and that may be deleted or encrypted.
            directories = [likely_directory(f"{owner.kind}.{group}"), *await self._directories_of(key, group)]
        namespaces = (layout.place(key)[0], "")
        keys = (layout.related_key(key, kind, space, owner.name) for kind in directories for space in namespaces)
        return list(dict.fromkeys(keys))

    async def _directories_of(self, key: bytes, group: str) -> list[str]:
        """Return the directories of a custom group's kinds that have objects in the cluster or in the plan."""
        prefix = self._layout.related_key(key, group) + b"/"
        if prefix not in self._group_directories:
            keys = [*await self._list(prefix), *(other for other in self._objects if other.startswith(prefix))]
            self._group_directories[prefix] = sorted(filter(None, set(map(self._layout.directory, keys))))
        return self._group_directories[prefix]

    async def _find_claim_owners(self) -> dict[bytes, bytes]:
        """Find the objects that the plan deletes or gives another UID, although they own a claim that it keeps."""
        replaced = self._deleted.union(key for key, obj in self._objects.items() if not obj.is_missing)
        claim_owners = {}
        for prefix in {self._layout.related_key(key, CLAIMS) + b"/" for key in replaced}:
            for claim in await self._list(prefix):
                if claim in self._objects and (volume := await self._erased_volume(claim)):
                    claim_owners[claim] = volume
                elif claim in replaced:
                    continue
                for key, uid in (await self._live_owners(claim)).items():
                    if key in self._deleted or (key in replaced and self._objects[key].uid not in (None, uid)):
                        claim_owners[key] = claim
        return claim_owners

    async def _erased_volume(self, claim: bytes) -> bytes | None:
        """The volume that Kubernetes would reclaim, because the plan gives its claim another UID."""
        present = await self._live_links(claim)
        if present is None or not present.volume or self._objects[claim].uid in (None, present.uid):
            return None
        key = self._layout.related_key(claim, VOLUMES, present.volume)
        volume = await self._live_links(key)
        return key if volume and not volume.is_retained else None

    async def _live_owners(self, key: bytes) -> dict[bytes, str]:
        """The UIDs of an object's owners in the cluster, of their owners, and so on."""
        uids: dict[bytes, str] = {}
        pending = [key]
        for dependent in pending:  # it grows meanwhile
            links = await self._live_links(dependent)
            for owner in links.owners if links else ():
                for other in await self._possible_keys(dependent, owner):
                    if other in uids:
                        continue
                    owner_links = await self._live_links(other)
                    if owner_links and owner_links.uid == owner.uid:
                        uids[other] = owner.uid
                        pending.append(other)
        return uids

    async def _list(self, prefix: bytes) -> Iterable[bytes]:
        """Return the keys that the cluster now has below a prefix."""
        return await (await LiveState.at(self._client, prefix)).keys(prefix)

    async def _live_links(self, key: bytes) -> Links | None:
        """Return the links of an object in the cluster; None if it is absent or unreadable."""
        live = await self._read(key)
        return live[1] if live else None

    async def _read(self, key: bytes) -> tuple[int, Links | None] | None:
        """The create revision and the links of an object in the cluster; None if it is absent."""
        if key not in self._live:
            kvs = (await self._client.kv.get(key, timeout=CALL_S)).kvs
            self._live[key] = (kvs[0].create_revision, read_links(kvs[0].value)) if kvs else None
        return self._live[key]
