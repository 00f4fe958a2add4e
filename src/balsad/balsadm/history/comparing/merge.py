"""Which keys of a copy a merge adds to the running cluster. It is pure.

A merge writes the copy's own keys (comparison.py), except:

    a key with a lease                                          its owner no longer renews that lease
    a key that the cluster is seen to have deleted              a conflict
    an existing Kubernetes object that the copy was deleting    Kubernetes would complete the deletion
    an object whose namespace or definition will not exist      a conflict

It replaces a value only if the copy once had the cluster's version. If the copy has compacted that revision, the
estimate of the shared history decides. A version that is neither seen to be shared nor to be new is *undecided*.

`comparison.theirs` is the copy's side. Its *own* keys are those that only the copy has created or changed since the
histories parted. `copy.past` has the earlier writes that the copy's file has not compacted, and is None if unknown.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass, replace

from balsad.balsadm.history.comparing.comparison import Comparison, KeySet
from balsad.balsadm.history.kubernetes.object_layout import ObjectLayout


@dataclass(frozen=True, slots=True, kw_only=True)
class MergePlan:
    """All keys are sorted."""

    guards: dict[bytes, int]
    """The keys to write, each with the `mod_revision` that it must still have; 0 if it must be absent."""
    estimated: Sequence[bytes]
    """Those of them that overwrite a value which the copy is only estimated, and not proven, to have had."""
    conflicts: Sequence[bytes]
    """The keys that are left out because both sides have changed them, or because their parent object stays out."""
    undecided: Sequence[bytes]
    """The keys that are left out because it is unknown whether the copy ever had the cluster's version."""
    absent: Sequence[bytes]
    """The keys without a lease that only the copy has, and that stay out. Some are conflicts too."""
    deletions: Sequence[bytes]
    """The keys that the copy has deleted or was deleting. The cluster keeps them."""
    leased: Sequence[bytes]
    """The copy's keys that are left out because they have a lease."""

    @property
    def missing(self) -> list[bytes]:
        """The keys that the merge creates."""
        return [key for key, guard in self.guards.items() if not guard]

    @property
    def changed(self) -> list[bytes]:
        """The keys that the merge overwrites."""
        return [key for key, guard in self.guards.items() if guard]

    def without(self, keys: Container[bytes]) -> MergePlan:
        """The plan that does not write these keys."""
        guards = {key: guard for key, guard in self.guards.items() if key not in keys}
        return replace(self, guards=guards, estimated=[key for key in self.estimated if key in guards])


def plan_merge(
    cluster: KeySet,
    copy: KeySet,
    comparison: Comparison,
    *,
    prefix: bytes = b"",
    deleted_since: Container[bytes] = (),
    terminating: Container[bytes] = (),
) -> MergePlan:
    """Decide for each key below `prefix` whether the merge writes it, and why not.

    `deleted_since` has the cluster's recorded deletions, and `terminating` the objects that the copy was deleting.
    """

    def selected(keys: Iterable[bytes]) -> list[bytes]:
        return [key for key in keys if key.startswith(prefix)]

    # The comparison's conflicts are never written, and are only sorted here. One is certain if the cluster lacks the
    # key, or has written it after the last revision that the two can have shared.
    conflicts, undecided, deletions = [], [], selected(comparison.theirs.deleted)
    for key in selected(comparison.conflicts):
        current = cluster.entry(key)
        if current is None or current.mod_revision > (comparison.shared_at_most or 0):
            conflicts.append(key)
        elif key in copy.entries:
            undecided.append(key)
        else:
            deletions.append(key)

    # The copy's own keys are written, apart from the exceptions above.
    leased = set(selected(comparison.theirs.leased))
    own = [key for key in selected(comparison.theirs.own) if key not in leased]
    existing = {key: cluster.entries[key] for key in own if key in cluster.entries}
    # `proven` are the keys whose present version in the cluster is found in the copy's past.
    proven = copy.past.find(existing) if copy.past else set()
    guards = {}
    for key in own:
        current = cluster.entry(key)
        if key in deleted_since:
            conflicts.append(key)
        elif current is None:
            guards[key] = 0
        elif key in terminating:
            deletions.append(key)
        elif key in proven or copy.past is None or current.mod_revision < copy.past.compacted:
            # The copy once had the cluster's version, or its past cannot show that, and the estimate decides.
            guards[key] = current.mod_revision
        else:
            undecided.append(key)

    # An object is left out if its namespace or its definition is.
    def stays_missing(key: bytes) -> bool:
        return key in copy.entries and key not in cluster.entries and key not in guards

    layout = ObjectLayout.of(copy)
    for key in list(guards):
        if any(map(stays_missing, layout.parents(key))):
            conflicts.append(key)
            del guards[key]

    absent = set(filter(stays_missing, selected(copy.entries)))
    leased.update(key for key in absent if (entry := copy.entry(key)) and entry.is_leased)
    return MergePlan(
        guards=guards,
        estimated=[key for key, guard in guards.items() if guard and key not in proven],
        conflicts=sorted(conflicts),
        undecided=sorted(undecided),
        absent=sorted(absent - leased),
        deletions=sorted(deletions),
        leased=sorted(leased),
    )
