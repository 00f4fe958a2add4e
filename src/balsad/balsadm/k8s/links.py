"""The fields by which an object refers to others, and on which Kubernetes' controllers act."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.stored import read_stored
from balsad.balsadm.k8s.values import decode, decode_metadata

_DEFINITION: Final = "CustomResourceDefinition"
_WITH_LINKS_IN_SPEC: Final = ("StatefulSet", "PersistentVolume", "PersistentVolumeClaim", "APIService", _DEFINITION)


class Owner(NamedTuple):
    api_version: str
    kind: str
    name: str
    uid: str

    @property
    def group(self) -> str:
        return self.api_version.rpartition("/")[0]

    @property
    def version(self) -> str:
        return self.api_version.rpartition("/")[2]


class Definition(NamedTuple):
    """What a CustomResourceDefinition makes the API server serve."""

    kind: str
    served_versions: tuple[str, ...]
    is_namespaced: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Links:
    uid: str | None
    is_terminating: bool
    owners: tuple[Owner, ...]
    claim_templates: tuple[str, ...]
    """Of a StatefulSet."""
    volume: str | None
    """Of a bound claim."""
    claim: str | None
    """Of a bound volume, as NAMESPACE/NAME."""
    claim_uid: str | None
    is_retained: bool
    """Whether a volume outlives its claim."""
    is_aggregated_api: bool
    """Whether an APIService leads to another API server."""
    definition: Definition | None = None


def read_links(value: bytes) -> Links | None:
    """None for a value that is encrypted, malformed or no object."""
    try:
        metadata = decode_metadata(value)
        kind = read_stored(value).kind
        spec = decode(value).get("spec", {}) if kind in _WITH_LINKS_IN_SPEC else {}
        claim = spec.get("claimRef") or {}
        return Links(
            uid=metadata.get("uid"),
            is_terminating=bool(metadata.get("deletionTimestamp")),
            owners=tuple(
                Owner(*(str(owner[name]) for name in ("apiVersion", "kind", "name", "uid")))
                for owner in metadata.get("ownerReferences") or ()
            ),
            claim_templates=tuple(item["metadata"]["name"] for item in spec.get("volumeClaimTemplates") or ()),
            volume=spec.get("volumeName"),
            claim=f"{claim['namespace']}/{claim['name']}" if claim.get("uid") else None,
            claim_uid=claim.get("uid"),
            is_retained=spec.get("persistentVolumeReclaimPolicy") == "Retain",
            is_aggregated_api=bool(spec.get("service")),
            definition=_read_definition(spec) if kind == _DEFINITION else None,
        )
    except (UnreadableValueError, KeyError, TypeError, AttributeError):
        return None


def _read_definition(spec: dict[str, Any]) -> Definition | None:
    """None if it is incomplete."""
    if not (kind := spec.get("names", {}).get("kind")) or not spec.get("versions"):
        return None
    served = tuple(version["name"] for version in spec["versions"] if version.get("served"))
    return Definition(kind, served, is_namespaced=spec.get("scope") == "Namespaced")
