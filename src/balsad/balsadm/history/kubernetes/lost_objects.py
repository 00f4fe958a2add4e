"""The Kubernetes objects that a copy can bring back, with the command for each. It is pure.

This takes the place of the advice to merge. Controllers rewrite objects at once, so a merge by key would restore a
ConfigMap and leave its Deployment, and create a state that never existed.

A *copy* is other data of the cluster, such as a backup or an old directory, that was compared with the current data.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.history.comparing.comparison import Comparison
from balsad.balsadm.history.kubernetes.object_layout import NAMESPACES, ObjectLayout
from balsad.balsadm.history.kubernetes.objects import ROOT, directory_of, kind_name
from balsad.balsadm.output.report import NextStep

_NAMED_MAX: Final = 5
_NAMED_FIRST: Final = (NAMESPACES, "deployments", "statefulsets", "daemonsets")


@dataclass(frozen=True, slots=True, kw_only=True)
class LostObjects:
    """The objects to bring back from a copy, by key. Journals store it.

    Each list has at most _NAMED_MAX keys, and none of the objects that Kubernetes maintains itself, such as pods.
    """

    root: str
    """The prefix of Kubernetes' keys, usually /registry."""
    missing: tuple[str, ...]
    """Only the copy has them. A namespace stands for its contents."""
    changed: tuple[str, ...]
    """Both sides have them, and the copy has changed them."""
    unnamed_count: int
    """How many further objects did not fit into the two lists."""

    def commands(self, copy: str) -> dict[str, list[NextCommand]]:
        """The commands for the copy of this name, by the ID of the text that says when to run them."""
        commands = {
            "objects.missing": [self._undo_command(key, copy) for key in self.missing],
            "objects.changed": [balsadm("rollback", key, "--to", copy) for key in self.changed],
        }
        if self.unnamed_count:
            commands["objects.unnamed"] = [balsadm("diff", f"{self.root}/", "--from", copy)]
        return {text_id: lines for text_id, lines in commands.items() if lines}

    def next_steps(self, copy: str, *, can_wait: bool = False) -> Iterator[NextStep]:
        """Yield the commands as advice. Only the first of each group has the text that introduces them."""
        for text_id, (first, *others) in self.commands(copy).items():
            yield NextStep.of(text_id, first, can_wait=can_wait, name=copy, count=self.unnamed_count)
            yield from (NextStep(None, command, can_wait) for command in others)

    def _undo_command(self, key: str, copy: str) -> NextCommand:
        """Return the `k8s undo` command that recreates the object with this key from the copy."""
        directory, namespace, name = directory_of(key, self.root)
        flags = ["-n", namespace] if namespace else []
        if self.root != ROOT:
            flags += ["--etcd-prefix", self.root]
        return balsadm("k8s undo", kind_name(directory), name, *flags, "--at", copy)


def find_lost_objects(comparison: Comparison) -> LostObjects | None:
    """Describe the copy's side of a comparison. None if it is not Kubernetes' data."""
    copy = comparison.theirs  # what only the copy has
    if not copy.kubernetes_roots:
        return None
    # `own` are the keys with writes that only the copy has. Without those that the cluster has in another version
    # (`rewritten`) and those with a lease, the keys that the cluster lacks remain.
    absent = set(copy.own).difference(copy.leased, copy.rewritten)
    # Changed objects count only if both sides have a common history. An API server on an empty store creates its own
    # kube-system, which is no version of the cluster's.
    return describe_objects(copy.kubernetes_roots[0], absent, copy.rewritten if comparison.is_related else ())


def describe_objects(root: str, absent: set[bytes], rewritten: Iterable[bytes]) -> LostObjects:
    """Select and order the objects to name. The cluster lacks the keys `absent`, and has `rewritten` in another
    version.
    """
    layout = ObjectLayout((root,))

    def users_objects(keys: Iterable[bytes]) -> list[str]:
        """Return the keys of the objects that users have made, and not Kubernetes itself, the most important first."""
        chosen = [key for key in keys if layout.directory(key) is not None and not layout.is_maintained(key)]
        # Namespaces and workloads come first, and the objects of kube-system after the others.
        chosen.sort(key=lambda key: (layout.directory(key) not in _NAMED_FIRST, b"/kube-system/" in key, key))
        return [key.decode(errors="replace") for key in chosen]

    # An object is not named if its parent, such as its namespace, is missing too: that command restores it.
    missing = users_objects(key for key in absent if absent.isdisjoint(layout.parents(key)))
    changed = users_objects(rewritten)
    return LostObjects(
        root=root,
        missing=tuple(missing[:_NAMED_MAX]),
        changed=tuple(changed[:_NAMED_MAX]),
        unnamed_count=len(missing[_NAMED_MAX:]) + len(changed[_NAMED_MAX:]),
    )
