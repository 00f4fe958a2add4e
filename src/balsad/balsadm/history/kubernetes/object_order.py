"""Which Kubernetes objects can be restored, and in which transactions and order. It is pure.

Controllers act on each write at once:

    an object without any of its owners    is deleted by the garbage collector
    a StatefulSet without its claims       gets new, empty ones; an operator replaces its Secrets likewise
    a volume without its claim             is reclaimed, which may erase its storage

So an object *needs* those others, and is left out without them. Objects that need each other form a *family*, which is
written in one transaction. Pods and other objects that Kubernetes replaces by itself follow their owners instead.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum, auto
from typing import Final

from balsad.balsadm.history.kubernetes.kinds import DEFINITIONS
from balsad.balsadm.history.kubernetes.object_layout import CLAIMS, MAINTAINED, NAMESPACES, STATEFULSETS, VOLUMES

_WORKLOADS: Final = ("deployments", STATEFULSETS, "daemonsets", "cronjobs")


@dataclass(frozen=True, slots=True)
class Need:
    """An owner or a claim. Unless `create_revision` is set, it exists only if the plan writes it."""

    key: bytes
    create_revision: int | None = None
    """Of the object in the cluster."""
    is_met: bool = True
    """False if neither the cluster nor the plan has it, with the right UID."""
    is_owner: bool = False

    @property
    def is_planned(self) -> bool:
        """Whether the needed object will exist only once the plan has written it."""
        return self.is_met and self.create_revision is None


@dataclass(slots=True, kw_only=True)
class PlannedObject:
    """An object that the plan writes."""

    key: bytes
    directory: str
    """The part of the key that names its kind, such as `pods`."""
    size_bytes: int
    is_missing: bool
    """Whether the cluster lacks it now."""
    is_readable: bool
    """False if its value cannot be decoded, as when it is encrypted."""
    uid: str | None = None
    needs: Sequence[Need] = ()
    has_owner: bool = False
    """Whether its value has owner references."""

    @property
    def may_have_owner(self) -> bool:
        """Whether it has an owner, or is encrypted and of a kind that often has one."""
        return self.has_owner or not (self.is_readable or self.directory in (NAMESPACES, DEFINITIONS, VOLUMES))


class Stage(IntEnum):
    """The order of the writes. An encrypted value hides its owners, so it follows the kinds that usually own it."""

    PARENTS = auto()
    """Definitions and existing namespaces. A terminating one would have its contents deleted again."""
    STORAGE = auto()
    CONTENTS = auto()
    ENCRYPTED_WORKLOADS = auto()
    ENCRYPTED = auto()
    MAINTAINED = auto()
    """The kinds, other than pods, that Kubernetes itself creates and replaces."""
    PODS = auto()
    NEW_NAMESPACES = auto()
    """Until a namespace exists, no controller can create an object in it before the old one is back."""


def find_stranded(objects: Iterable[PlannedObject], unwritten: Container[bytes]) -> dict[bytes, bytes]:
    """The objects that must be left out, each with the one that it lacks.

    An object is *stranded* if a need is not met, or is an object that is itself stranded or in `unwritten`.
    `unwritten` are the keys of planned objects that were skipped; they are not part of the result.
    """
    dependents: dict[bytes, list[bytes]] = {}
    pending = []
    for obj in objects:
        for need in obj.needs:
            if not need.is_met or (need.is_planned and need.key in unwritten):
                pending.append((obj.key, need.key))
            elif need.is_planned:
                dependents.setdefault(need.key, []).append(obj.key)
    stranded = {}
    for key, lacking in pending:  # it grows meanwhile
        if key not in stranded and key not in unwritten:
            stranded[key] = lacking
            pending += [(dependent, key) for dependent in dependents.get(key, ())]
    return stranded


def write_order(objects: Mapping[bytes, PlannedObject]) -> list[list[list[bytes]]]:
    """The rounds of writes, each with its families. No object may be stranded.

    A family is a list of keys, owners first. A round is identified by its stage and a depth. Families have depth 0.
    A *follower* is an object that Kubernetes replaces by itself and that no family needs. Its depth is the length of
    its chain of planned owners, so that it is written after them.
    """
    rounds: dict[tuple[Stage, int], list[list[bytes]]] = {}
    stages: dict[bytes, Stage] = {}
    followers = []
    for family in _families(objects):
        if len(family) == 1 and objects[family[0]].directory in MAINTAINED:
            followers.append(family[0])
            continue
        stage = _family_stage([_stage(objects[key]) for key in family])
        stages.update(dict.fromkeys(family, stage))
        rounds.setdefault((stage, 0), []).append(sorted(family, key=lambda key: len(planned_owners(objects, key))))
    for key in followers:
        owners = planned_owners(objects, key)
        stage = max(stages.get(other) or _stage(objects[other]) for other in (key, *owners))
        rounds.setdefault((stage, len(owners)), []).append([key])
    return [rounds[position] for position in sorted(rounds)]


def planned_owners(objects: Mapping[bytes, PlannedObject], key: bytes) -> list[bytes]:
    """The owner, its owner, and so on, as far as the plan restores them."""
    chain = [key]
    for dependent in chain:  # it grows meanwhile
        needs = objects[dependent].needs
        chain += [need.key for need in needs if need.is_owner and need.is_planned and need.key not in chain]
    return chain[1:]


def _families(objects: Mapping[bytes, PlannedObject]) -> list[list[bytes]]:
    """Group the objects that need each other, directly or through others."""
    family_of = {key: [key] for key in objects}
    pending = [key for key, obj in objects.items() if obj.directory not in MAINTAINED]
    seen = set(pending)
    for key in pending:  # it grows by each pod that owns a claim, and by its owners
        for need in objects[key].needs:
            if not need.is_planned:
                continue
            if need.key not in seen:
                seen.add(need.key)
                pending.append(need.key)
            smaller, larger = sorted((family_of[key], family_of[need.key]), key=len)
            if smaller is not larger:
                larger += smaller
                family_of.update(dict.fromkeys(smaller, larger))
    return [family for key, family in family_of.items() if family[0] == key]


def _family_stage(stages: Sequence[Stage]) -> Stage:
    """Return the stage of a family from those of its objects: the earliest, unless one must come after CONTENTS."""
    return max(stages) if max(stages) > Stage.CONTENTS else min(stages)


def _stage(obj: PlannedObject) -> Stage:
    if obj.directory == NAMESPACES and obj.is_missing:
        return Stage.NEW_NAMESPACES
    if obj.directory in (NAMESPACES, DEFINITIONS):
        return Stage.PARENTS
    if obj.directory in MAINTAINED:
        return Stage.PODS if obj.directory == "pods" else Stage.MAINTAINED
    if obj.is_readable:
        return Stage.STORAGE if obj.directory in (CLAIMS, VOLUMES) else Stage.CONTENTS
    if "." in obj.directory:  # a custom resource
        return Stage.CONTENTS
    return Stage.ENCRYPTED_WORKLOADS if obj.directory in (*_WORKLOADS, CLAIMS) else Stage.ENCRYPTED
