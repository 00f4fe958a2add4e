"""Kinds of objects: Kubernetes' own, and the custom ones that CustomResourceDefinitions (*definitions*) name.

A `State` is the keys at one revision. A kind's *directory* is its part of the key below the root, such as `pods`. A
*resource* is the name of a definition, PLURAL.GROUP, such as `certificates.cert-manager.io`.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable
from typing import Any, Final

from balsad.balsadm.history.kubernetes.objects import ROOT, SHORT, below, directory_of, is_kind
from balsad.balsadm.history.live import CALL_S, LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.fields import table
from balsad.balsadm.k8s.values import decode
from balsad.client import Client, prefix_end
from balsad.client.messages import KeyValue

DEFINITIONS: Final = "apiextensions.k8s.io/customresourcedefinitions"
"""The directory that holds the definitions of custom kinds."""


def _built_in_kinds() -> set[str]:
    """The names of Kubernetes' own kinds, without the API version that precedes each in the generated table."""
    return {kind.partition(" ")[2] for kind in table().kinds}


def is_own(kind: str) -> bool:
    """Whether Kubernetes itself has a kind of that name."""
    return any(is_kind(kind, name, name) for name in _built_in_kinds())


async def custom_kinds(state: State, root: str = ROOT) -> dict[str, list[str]]:
    """Map each name that kubectl accepts for a custom kind to the resources that it can mean."""
    keys = await state.keys(below(root, DEFINITIONS))
    resources_by_name: dict[str, list[str]] = {}
    for kv in (await state.load(list(keys))).values():
        resource = kv.key.decode(errors="replace").rpartition("/")[2]
        for name in _names(kv, resource):
            resources_by_name.setdefault(name, []).append(resource)
    return resources_by_name


def _names(kv: KeyValue, resource: str) -> set[str]:
    """Return the names in one definition: plural, singular, kind and short names, each with and without the group.

    If the definition cannot be read, its resource is the only name.
    """
    try:
        names: Any = decode(kv.value)["spec"]["names"]
        forms = {names["plural"], names.get("singular"), names["kind"].lower(), *(names.get("shortNames") or ())}
    except (UnreadableValueError, KeyError, TypeError, AttributeError):
        return {resource}
    group = resource.partition(".")[2]
    return {resource, *(name for form in forms if form for name in (form, f"{form}.{group}"))}


class KindSamples(LiveState):
    """A state with all definitions, but only one object of each kind: enough to find where a kind is stored."""

    def __init__(self, client: Client, revision: int, root: str) -> None:
        super().__init__(client, revision)
        self._root = root

    async def keys(self, prefix: bytes) -> dict[bytes, int]:
        """Return the first key of each directory below the prefix, with its revision; for the definitions, all keys."""
        if prefix == below(self._root, DEFINITIONS):
            return await super().keys(prefix)
        start, end = prefix, prefix_end(prefix)
        samples = {}
        while start < end:
            page = await self._client.kv.get(
                start, end, limit=1, revision=self.revision, keys_only=True, timeout=CALL_S
            )
            if not page.kvs:
                break
            kv = page.kvs[0]
            samples[kv.key] = kv.mod_revision
            directory, _, name = directory_of(kv.key.decode(errors="replace"), self._root)
            # After an object, skip the rest of its directory. A key that is no object has no `name`: skip only that.
            start = kv.key + b"\0"
            if name:
                start = max(start, prefix_end(below(self._root, directory)))
        return samples


def nearest(kind: str, custom: Iterable[str]) -> str:
    """Return the built-in, short or `custom` name that is most similar to a mistyped kind; empty if none is close."""
    known = [*(name.lower() for name in sorted(_built_in_kinds())), *SHORT, *custom]
    return next(iter(difflib.get_close_matches(kind.lower(), known, 1, 0.7)), "")
