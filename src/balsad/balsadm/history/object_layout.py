"""Which keys are Kubernetes objects, and the order in which `k8s undo` and a merge restore them. It is pure."""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.history.comparison import KeySet, kubernetes_roots
from balsad.balsadm.history.objects import ROOT, directory_of

CLAIMS: Final = "persistentvolumeclaims"
VOLUMES: Final = "persistentvolumes"
NAMESPACES: Final = "namespaces"
_DEFINITIONS: Final = "apiextensions.k8s.io/customresourcedefinitions"
_MAINTAINED: Final = frozenset(
    {
        "pods",
        "replicasets",
        "controllerrevisions",
        "services/endpoints",
        "endpointslices",
        "ipaddresses",
        "ranges",
        "events",
        "leases",
        "masterleases",
        "peerserverleases",
        "minions",
        "csinodes",
        "volumeattachments",
    }
)


@dataclass(frozen=True, slots=True)
class ObjectLayout:
    """Where Kubernetes stores its objects."""

    roots: tuple[str, ...]

    @classmethod
    def of(cls, keys: KeySet) -> ObjectLayout:
        return cls((*kubernetes_roots(keys.entries), ROOT))

    def directory(self, key: bytes) -> str | None:
        """That of an object's kind; None for any other key."""
        text = key.decode(errors="replace")
        root = self._root(text)
        return None if root is None else directory_of(text, root)[0]

    def is_maintained(self, key: bytes) -> bool:
        """Whether Kubernetes itself creates and replaces the objects of this kind."""
        return self.directory(key) in _MAINTAINED

    def parents(self, key: bytes) -> list[bytes]:
        """The keys that an object's namespace and the definition of its kind would have."""
        text = key.decode(errors="replace")
        if (root := self._root(text)) is None:
            return []
        directory, namespace, _ = directory_of(text, root)
        group, _, plural = directory.partition("/")
        return [f"{root}/{NAMESPACES}/{namespace}".encode(), f"{root}/{_DEFINITIONS}/{plural}.{group}".encode()]

    def related_key(self, key: bytes, *names: str) -> bytes:
        """The key of another object of the same API server, from its directory, any namespace, and its name."""
        root = self._root(key.decode(errors="replace"))
        assert root is not None, "the key is an object's"
        return "/".join((root, *names)).encode()

    def write_order(self, keys: Iterable[bytes], missing: Container[bytes]) -> list[list[bytes]]:
        """The objects among `keys`, in the groups in which they are restored. The cluster lacks those in `missing`.

        1. Definitions and existing namespaces. A terminating one would have its contents deleted again.
        2. Their contents.
        3. Volumes. Kubernetes reclaims one whose claim does not exist.
        4. Missing namespaces. Until one exists, no controller can create an object in it before the old one is back.
        """
        parents, contents, volumes, new_namespaces = [], [], [], []
        for key in keys:
            directory = self.directory(key)
            if directory == NAMESPACES and key in missing:
                new_namespaces.append(key)
            elif directory in (NAMESPACES, _DEFINITIONS):
                parents.append(key)
            elif directory == VOLUMES:
                volumes.append(key)
            elif directory is not None:
                contents.append(key)
        return [parents, contents, volumes, new_namespaces]

    def _root(self, key: str) -> str | None:
        return next((root for root in self.roots if key.startswith(f"{root}/")), None)
