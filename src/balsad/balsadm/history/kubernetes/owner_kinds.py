"""Which owners Kubernetes' garbage collector cannot look up. It does not delete an object that has such an owner.

    a namespaced owner of a cluster-scoped object    never: the reference does not say in which namespace it is
    an owner whose kind is not served                it keeps trying, and deletes the object once the definition is back

Source: Kubernetes pkg/controller/garbagecollector, isDangling and apiResource.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import Final

from balsad.balsadm.k8s.fields import table
from balsad.balsadm.k8s.links import Definition, Owner

_NAMESPACED_KINDS: Final = frozenset(
    """
    CSIStorageCapacity ConfigMap ControllerRevision CronJob DaemonSet Deployment EndpointSlice Endpoints Event
    HorizontalPodAutoscaler Ingress Job Lease LeaseCandidate LimitRange NetworkPolicy PersistentVolumeClaim Pod
    PodCertificateRequest PodDisruptionBudget PodTemplate ReplicaSet ReplicationController ResourceClaim
    ResourceClaimTemplate ResourceQuota Role RoleBinding Secret Service ServiceAccount StatefulSet
    """.split()  # noqa: SIM905
)
"""Of Kubernetes' own kinds. An owner of a kind that is missing here counts as one that can be looked up."""


class Lookup(Enum):
    """Whether the garbage collector can find out that an owner is missing."""

    POSSIBLE = auto()
    NOT_SERVED = auto()
    IMPOSSIBLE = auto()


def is_built_in(owner: Owner) -> bool:
    """Whether the owner's group is one of Kubernetes' own. That of a custom resource always has a dot."""
    return "." not in owner.group or f"{owner.api_version} {owner.kind}" in table().kinds


def look_up_built_in(owner: Owner, *, from_namespace: bool) -> Lookup:
    """`from_namespace`: whether the dependent is in a namespace."""
    is_known = any(kind.endswith(f" {owner.kind}") for kind in table().kinds)
    is_possible = is_known and (from_namespace or owner.kind not in _NAMESPACED_KINDS)
    return Lookup.POSSIBLE if is_possible else Lookup.IMPOSSIBLE


def look_up_custom(owner: Owner, definitions: Sequence[Definition | None], *, from_namespace: bool) -> Lookup:
    """`definitions` are those of the owner's group. None is one that is encrypted, and so may be the owner's."""
    for definition in definitions:
        if definition is None:
            return Lookup.POSSIBLE
        if definition.kind == owner.kind and owner.version in definition.served_versions:
            return Lookup.POSSIBLE if from_namespace or not definition.is_namespaced else Lookup.IMPOSSIBLE
    return Lookup.NOT_SERVED
