"""Which keys are Kubernetes objects, and of which kind. It is pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from balsad.balsadm.history.comparing.comparison import KeySet, kubernetes_roots
from balsad.balsadm.history.kubernetes.objects import ROOT, directory_of

CLAIMS: Final = "persistentvolumeclaims"
VOLUMES: Final = "persistentvolumes"
STATEFULSETS: Final = "statefulsets"
NAMESPACES: Final = "namespaces"
EVENTS: Final = "events"
_DEFINITIONS: Final = "apiextensions.k8s.io/customresourcedefinitions"
# The directories of the kinds that Kubernetes itself creates and replaces.
MAINTAINED: Final = frozenset(
    {
        "pods",
        "replicasets",
        "controllerrevisions",
        "services/endpoints",
        "endpointslices",
        "ipaddresses",
        "ranges",
        EVENTS,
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
    """The --etcd-prefix of each API server, such as `/registry`."""

    @classmethod
    def of(cls, keys: KeySet) -> ObjectLayout:
        return cls((*kubernetes_roots(keys.entries), ROOT))

    def directory(self, key: bytes) -> str | None:
        """The directory of an object's kind, such as `pods`; None for a key that is below no root."""
        text = key.decode(errors="replace")
        root = self._root(text)
        return None if root is None else directory_of(text, root)[0]

    def is_maintained(self, key: bytes) -> bool:
        """Whether Kubernetes itself creates and replaces the objects of this kind."""
        return self.directory(key) in MAINTAINED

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
        return "/".join((self.root_of(key), *filter(None, names))).encode()

    def place(self, key: bytes) -> tuple[str, str]:
        """The namespace of an object, which may be empty, and its name."""
        return directory_of(key.decode(errors="replace"), self.root_of(key))[1:]

    def root_of(self, key: bytes) -> str:
        root = self._root(key.decode(errors="replace"))
        assert root is not None, "the key is an object's"
        return root

    def _root(self, key: str) -> str | None:
        for root in self.roots:
            if key.startswith(root) and key.startswith("/", len(root)):
                return root
        return None
