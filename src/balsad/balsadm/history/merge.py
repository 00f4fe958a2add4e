"""Which keys of a copy a merge adds to the running cluster. It is pure.

A merge writes the copy's own keys (comparison.py), except:

    a key with a lease                                          its owner no longer renews that lease
    a key that the cluster is seen to have deleted              a conflict
    an existing Kubernetes object that the copy was deleting    Kubernetes would complete the deletion
    an object whose namespace or definition will not exist      a conflict
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass

from balsad.balsadm.history.comparison import Comparison, KeySet
from balsad.balsadm.history.object_layout import ObjectLayout


@dataclass(frozen=True, slots=True, kw_only=True)
class MergePlan:
    """All keys are sorted."""

    guards: dict[bytes, int]
    """The keys to write, each with the `mod_revision` that it must still have; 0 if it must be absent."""
    conflicts: Sequence[bytes]
    deletions: Sequence[bytes]
    leased: Sequence[bytes]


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
