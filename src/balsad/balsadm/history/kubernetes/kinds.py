"""Kinds of objects: Kubernetes' own, and those that a state's CustomResourceDefinitions name."""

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
    return {kind.partition(" ")[2] for kind in table().kinds}


def is_own(kind: str) -> bool:
    """Whether Kubernetes itself has a kind of that name."""
    return any(is_kind(kind, name, name) for name in _built_in_kinds())


async def custom_kinds(state: State, root: str = ROOT) -> dict[str, list[str]]:
    """The names of custom resources, short ones too, each with the PLURAL.GROUP that it can mean."""
    keys = await state.keys(below(root, DEFINITIONS))
    resources_by_name: dict[str, list[str]] = {}
    for kv in (await state.load(list(keys))).values():
        resource = kv.key.decode(errors="replace").rpartition("/")[2]
        for name in _names(kv, resource):
            resources_by_name.setdefault(name, []).append(resource)
    return resources_by_name


def _names(kv: KeyValue, resource: str) -> set[str]:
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
            start = kv.key + b"\0"
            if name:
                start = max(start, prefix_end(below(self._root, directory)))
        return samples


def nearest(kind: str, custom: Iterable[str]) -> str:
    """A kind with a similar name, or ""."""
    known = [*(name.lower() for name in sorted(_built_in_kinds())), *SHORT, *custom]
    return next(iter(difflib.get_close_matches(kind.lower(), known, 1, 0.7)), "")
