"""The prefix that is responsible for most of the bytes, found in one pass over sorted keys.

    app/                 100 MB     descend: it has most of everything
    app/jobs/             90 MB     descend: it has most of app/
    app/jobs/2026/        40 MB     no subdirectory has most of app/jobs/, which is the result

Among Kubernetes objects, the descent ends at the largest kind. Before a key's first slash, other punctuation
also ends a directory, as in session:user:4711.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.history.kubernetes.objects import ROOT, directory_of

_MOST: Final = 0.6
"""The share of a directory's bytes that a subdirectory needs to count as responsible."""
_DEPTH_MAX: Final = 32
_SEPARATOR: Final = re.compile(rb"[/:._|#-]")
_KUBERNETES_ROOTS: Final = (ROOT, "/kubernetes.io")
"""The default --etcd-prefix, and OpenShift's."""


@dataclass(slots=True)
class Subtree:
    """A directory of keys: its prefix, and the number and total size of all keys below it."""

    prefix: bytes
    keys: int = 0
    size: int = 0
    largest: Subtree | None = None
    """Its largest subdirectory."""

    @property
    def kubernetes_root(self) -> str:
        """The Kubernetes prefix, such as /registry, below which this directory is; empty if there is none."""
        return next((root for root in _KUBERNETES_ROOTS if self.prefix.startswith(f"{root}/".encode())), "")

    @property
    def kind_directory(self) -> str:
        """`pods` or `example.com/widgets` if the prefix has exactly the objects of one kind; otherwise empty."""
        if not self.kubernetes_root:
            return ""
        # Parse a made-up key directly below the prefix. It is an object without a namespace only if the prefix is a
        # kind's.
        directory, namespace, name = directory_of(self.prefix.decode(errors="replace") + "name", self.kubernetes_root)
        return directory if name and not namespace else ""


class Descent:
    """Sums the sizes by directory: call `add` for each key, and then `finish`.

    `_open` is the stack of the directories that contain the last key, the root first. Keys are sorted, so a directory
    is complete once a key is outside it. Of the complete ones, each parent keeps only the largest.
    """

    def __init__(self, root: bytes = b"") -> None:
        self._open = [Subtree(root)]

    def add(self, key: bytes, size: int) -> None:
        """Count a key. Keys must begin with the root, and come in ascending order."""
        while not key.startswith(self._open[-1].prefix):
            self._close()
        # Open each further directory on the way to the key.
        while len(self._open) < _DEPTH_MAX and (end := _segment_end(key, len(self._open[-1].prefix))):
            self._open.append(Subtree(key[:end]))
        self._open[-1].keys += 1
        self._open[-1].size += size

    def _close(self) -> None:
        """Remove the innermost directory from the stack, and add its totals to its parent."""
        child = self._open.pop()
        parent = self._open[-1]
        parent.keys += child.keys
        parent.size += child.size
        if parent.largest is None or child.size > parent.largest.size:
            parent.largest = child

    def finish(self) -> Subtree | None:
        """Return the directory that is responsible for most of the bytes; None if none below the root stands out."""
        while len(self._open) > 1:
            self._close()
        root = tree = self._open[0]
        # Descend into the largest subdirectory. Stop at a Kubernetes kind, unless that is the root of the search.
        while tree.largest is not None and (tree is root or not tree.kind_directory):
            # Below a Kubernetes root, the largest is followed even if it has less than most of the bytes.
            if tree.largest.size < _MOST * tree.size and not tree.kubernetes_root:
                break
            tree = tree.largest
        return None if tree is root else tree


def _segment_end(key: bytes, start: int) -> int:
    """The position after the next separator; 0 if there is none. A leading separator does not end a segment."""
    # Once the key has had a slash, only slashes separate its directories.
    if b"/" in key[: start + 1]:
        return key.find(b"/", start + 1) + 1
    separator = _SEPARATOR.search(key, start + 1)
    return separator.end() if separator else 0


def descend(sizes: Mapping[bytes, int], root: bytes = b"") -> Subtree | None:
    """Run a `Descent` over these sizes, which are given by key."""
    descent = Descent(root)
    for key in sorted(sizes):
        descent.add(key, sizes[key])
    return descent.finish()
