"""Which keys of a copy a merge adds to the running cluster, and in which order. It is pure.

A merge writes the copy's own keys (comparison.py), except:

    a key with a lease                                          its owner no longer renews that lease
    a key that the cluster is seen to have deleted              a conflict
    an existing Kubernetes object that the copy was deleting    Kubernetes would complete the deletion
    an object whose namespace or definition will not exist      a conflict
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.history.comparison import Comparison, KeySet
from balsad.balsadm.history.objects import ROOT, directory_of

_NAMESPACES: Final = "namespaces"
_DEFINITIONS: Final = "apiextensions.k8s.io/customresourcedefinitions"
_SYSTEM_NAMESPACE: Final = b"/namespaces/kube-system"


@dataclass(frozen=True, slots=True, kw_only=True)
class MergePlan:
    """All keys are sorted."""

    guards: dict[bytes, int]
    """The keys to write, each with the `mod_revision` that it must still have; 0 if it must be absent."""
    conflicts: Sequence[bytes]
    deletions: Sequence[bytes]
    leased: Sequence[bytes]


@dataclass(frozen=True, slots=True)
class ObjectLayout:
    """Where Kubernetes stores its objects."""

    roots: tuple[str, ...]

    @classmethod
    def of(cls, keys: KeySet) -> ObjectLayout:
        """Each API server creates the namespace kube-system below its --etcd-prefix."""
        roots = (key.removesuffix(_SYSTEM_NAMESPACE) for key in keys.entries if key.endswith(_SYSTEM_NAMESPACE))
        return cls((*(root.decode(errors="replace") for root in roots), ROOT))

    def directory(self, key: bytes) -> str | None:
        """That of an object's kind; None for any other key."""
        text = key.decode(errors="replace")
        root = self._root(text)
        return None if root is None else directory_of(text, root)[0]

    def parents(self, key: bytes) -> list[bytes]:
        """The keys that an object's namespace and the definition of its kind would have."""
        text = key.decode(errors="replace")
        if (root := self._root(text)) is None:
            return []
        directory, namespace, _ = directory_of(text, root)
        group, _, plural = directory.partition("/")
        return [f"{root}/{_NAMESPACES}/{namespace}".encode(), f"{root}/{_DEFINITIONS}/{plural}.{group}".encode()]

    def _root(self, key: str) -> str | None:
        return next((root for root in self.roots if key.startswith(f"{root}/")), None)


def plan_merge(
    cluster: KeySet,
    copy: KeySet,
    comparison: Comparison,
    *,
    prefix: bytes = b"",
    deleted_since: Container[bytes] = (),
    terminating: Container[bytes] = (),
) -> MergePlan:
    """`deleted_since` has the cluster's recorded deletions, and `terminating` the copy's objects that were going."""

    def selected(keys: Iterable[bytes]) -> list[bytes]:
        return [key for key in keys if key.startswith(prefix)]

    conflicts, deletions = selected(comparison.conflicts), selected(comparison.theirs.deleted)
    leased, guards = set(selected(comparison.theirs.leased)), {}
    for key in selected(comparison.theirs.own):
        if key in leased:
            continue
        current = cluster.entry(key)
        if key in deleted_since:
            conflicts.append(key)
        elif current is not None and key in terminating:
            deletions.append(key)
        else:
            guards[key] = 0 if current is None else current.mod_revision

    def stays_missing(parent: bytes) -> bool:
        return parent in copy.entries and parent not in cluster.entries and parent not in guards

    layout = ObjectLayout.of(copy)
    for key in list(guards):
        if any(map(stays_missing, layout.parents(key))):
            conflicts.append(key)
            del guards[key]
    return MergePlan(guards=guards, conflicts=sorted(conflicts), deletions=sorted(deletions), leased=sorted(leased))


def object_groups(plan: MergePlan, layout: ObjectLayout) -> tuple[list[bytes], list[bytes], list[bytes]]:
    """The Kubernetes objects to write, in the order of `k8s undo`.

    Definitions and existing namespaces come before their contents. A missing namespace comes after them: until it
    exists, no controller can create an object in it before the old one is back.
    """
    parents, contents, new_namespaces = [], [], []
    for key, guard in plan.guards.items():
        directory = layout.directory(key)
        if directory == _NAMESPACES and not guard:
            new_namespaces.append(key)
        elif directory in (_NAMESPACES, _DEFINITIONS):
            parents.append(key)
        elif directory is not None:
            contents.append(key)
    return parents, contents, new_namespaces
