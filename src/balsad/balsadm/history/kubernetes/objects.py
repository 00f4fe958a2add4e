"""Objects of Kubernetes among the keys of a state. The key of an object gives its namespace and name:

    /registry/pods/default/web-0                         RESOURCE/NAMESPACE/NAME
    /registry/minions/node-1                             RESOURCE/NAME
    /registry/services/specs/default/web                 two segments, for services and their endpoints
    /registry/example.com/widgets/default/w1             two segments where the first is a group's name

Only the value states the kind (`minions` are nodes). All objects in a directory have the same kind.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.history.state import State, Version
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.fields import table
from balsad.balsadm.k8s.stored import read_stored
from balsad.balsadm.k8s.values import decode_metadata
from balsad.client.messages import KeyValue

ROOT: Final = "/registry"
VERSIONS_SEARCHED: Final = 50

SHORT: Final = {
    "cj": "cronjob",
    "cm": "configmap",
    "crd": "customresourcedefinition",
    "csr": "certificatesigningrequest",
    "deploy": "deployment",
    "ds": "daemonset",
    "ep": "endpoints",
    "ev": "event",
    "hpa": "horizontalpodautoscaler",
    "ing": "ingress",
    "limits": "limitrange",
    "netpol": "networkpolicy",
    "no": "node",
    "ns": "namespace",
    "pc": "priorityclass",
    "pdb": "poddisruptionbudget",
    "po": "pod",
    "pv": "persistentvolume",
    "pvc": "persistentvolumeclaim",
    "quota": "resourcequota",
    "rc": "replicationcontroller",
    "rs": "replicaset",
    "sa": "serviceaccount",
    "sc": "storageclass",
    "sts": "statefulset",
    "svc": "service",
}
"""kubectl's short names."""
_VERSION: Final = re.compile(r"^v\d+(?:(?:alpha|beta)\d+)?(?:\.|$)")


@dataclass(frozen=True, slots=True)
class Object:
    """The location of an object.

    `kind` is the directory's name if its values are encrypted. `group` is empty if the key does not name it.
    """

    key: bytes
    kind: str
    namespace: str
    name: str
    group: str = ""


def directory_of(key: str, root: str = ROOT) -> tuple[str, str, str]:
    """Split a key into directory, namespace and name. The name is empty if the key is not an object."""
    parts = key.removeprefix(root.rstrip("/") + "/").split("/")
    directory_parts = 2 if "." in parts[0] or parts[0] == "services" else 1
    directory, rest = "/".join(parts[:directory_parts]), parts[directory_parts:]
    if not 1 <= len(rest) <= 2:
        return directory, "", ""
    namespace = rest[0] if len(rest) == 2 else ""
    return directory, namespace, rest[-1]


def is_being_deleted(value: bytes) -> bool:
    """Whether a value is an object marked for deletion. If it is restored unchanged, Kubernetes deletes it again."""
    try:
        return bool(decode_metadata(value).get("deletionTimestamp"))
    except UnreadableValueError:
        return False


async def before_deletion(state: State, key: bytes) -> Version | None:
    """The newest version of an object from before it was marked for deletion; None where none is left."""
    versions = await state.history(key, VERSIONS_SEARCHED)
    return next(
        (version for version in versions if version.kv is not None and not is_being_deleted(version.kv.value)), None
    )


async def objects(state: State, *, root: str = ROOT, kind: str = "", namespace: str = "") -> list[Object]:
    """All objects; of a kind and of a namespace, if they are named. Reads all keys: see `in_directory`."""
    all_objects = await _objects(state, root, await state.keys(below(root)), kind)
    return [obj for obj in all_objects if namespace in ("", obj.namespace)]


async def in_directory(state: State, directory: str, *, root: str = ROOT, namespace: str = "") -> list[Object]:
    """The objects of one directory, or of a namespace in it. Reads no other keys."""
    return await _objects(state, root, await state.keys(below(root, directory, namespace)))


def below(root: str, *names: str) -> bytes:
    """The prefix of the keys in a directory; empty names are left out."""
    return "/".join((root, *filter(None, names), "")).encode()


async def _objects(state: State, root: str, keys: Iterable[bytes], kind: str = "") -> list[Object]:
    """Turn keys into objects, only those of `kind` if that is given. One value of each directory supplies its kind."""
    directories: dict[str, list[bytes]] = {}
    for key in keys:
        directory, _, name = directory_of(key.decode(errors="replace"), root)
        if name:
            directories.setdefault(directory, []).append(key)
    samples = await state.load([directory_keys[0] for directory_keys in directories.values()])
    located: list[Object] = []
    for directory, directory_keys in directories.items():
        stored_kind = kind_of(samples.get(directory_keys[0]), directory)
        if kind and not is_kind(kind, stored_kind, directory):
            continue
        group = directory.partition("/")[0] if "." in directory else ""
        for key in directory_keys:
            _, namespace, name = directory_of(key.decode(errors="replace"), root)
            located.append(Object(key, stored_kind, sys.intern(namespace), name, group))
    return located


_SPECIAL: Final = {
    "apiservice": "apiregistration.k8s.io/apiservices",
    "customresourcedefinition": "apiextensions.k8s.io/customresourcedefinitions",
    "endpoints": "services/endpoints",
    "ingress": "ingress",
    "node": "minions",
    "rangeallocation": "ranges",
    "replicationcontroller": "controllers",
    "service": "services/specs",
}
"""Directories that are not named by the plural alone. Source: Kubernetes default_storage_factory_builder.go."""


def likely_directory(wanted: str) -> str:
    """The directory of a kind, if its name says so: it is one of Kubernetes' own, or NAME.GROUP; else ""."""
    built_in = next((kind for _, kind in _own_kinds() if is_kind(wanted, kind, kind)), "").lower()
    if built_in:
        return _SPECIAL.get(built_in) or _plural(built_in)
    name, _, rest = wanted.lower().partition(".")
    group = _VERSION.sub("", rest)
    return f"{group}/{_plural(_singular(name))}" if "." in group else ""


def kind_name(directory: str) -> str:
    """The name of a directory's kind on the command line: `nodes` for minions, PLURAL.GROUP for a custom resource."""
    for kind, special in _SPECIAL.items():
        if directory == special:
            return kind if kind == "endpoints" else _plural(kind)
    return ".".join(reversed(directory.split("/")))


def _plural(singular: str) -> str:
    if singular.endswith("y") and singular[-2:-1] not in "aeiou":
        return singular[:-1] + "ies"
    return singular + ("es" if singular.endswith(("s", "x", "ch", "sh")) else "s")


def _singular(wanted: str) -> str:
    """A kind as typed, without its plural suffix; `ingress` and `endpoints` are not treated as plurals."""
    name = wanted.lower()
    name = SHORT.get(name) or SHORT.get(name.removesuffix("s"), name)
    if name.endswith("ies"):
        return name[:-3] + "y"
    if name.endswith(("sses", "xes", "ches")):
        return name[:-2]
    is_plural = name.endswith("s") and not name.endswith("ss") and name != "endpoints"
    return name[:-1] if is_plural else name


def _forms(singular: str) -> tuple[str, ...]:
    """Return the singular and each plural that it might have."""
    return (singular, singular + "s", singular + "es", singular[:-1] + "ies")


def kind_of(sample: KeyValue | None, directory: str) -> str:
    """The kind stated in a value, or else the directory's name."""
    try:
        return read_stored(sample.value if sample else b"").kind or directory
    except UnreadableValueError:
        return directory


def is_kind(wanted: str, kind: str, directory: str) -> bool:
    """Whether `wanted` is a name of this kind: pod, pods, po, Pod, deploy.v1.apps, widgets.example.com."""
    name, _, rest = wanted.lower().partition(".")
    *before, resource = directory.lower().split("/")
    if not any(form in (kind.lower(), resource) for form in (name, *_forms(_singular(name)))):
        return False
    if not rest:
        return True
    group = _VERSION.sub("", rest).rstrip(".")
    if before and "." in before[0]:  # the directory names the group
        return group == before[0]
    # The keys of built-in Kubernetes kinds usually omit the group.
    return group in _own_groups(name)


def _own_groups(name: str) -> set[str]:
    """The groups that have a kind of Kubernetes' own of that name."""
    return {version.rpartition("/")[0] for version, kind in _own_kinds() if is_kind(name, kind, kind)}


def _own_kinds() -> Iterable[tuple[str, str]]:
    """Version and name of Kubernetes' own kinds."""
    return ((version, kind) for version, _, kind in (text.partition(" ") for text in table().kinds))
