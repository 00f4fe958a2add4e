"""The result of `balsadm diff` if one side is a copy of the data: a file, a data directory or a backup.

A copy need not be an earlier state of the cluster. A key that only the copy has was either deleted or lost, and the
data cannot show which. So the output names the side that has each key, and the way back has a condition.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.times import parse_past_time
from balsad.balsadm.cli.names import shown
from balsad.balsadm.history.changes import differences
from balsad.balsadm.history.comparing.comparison import kubernetes_roots
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.kubernetes.lost_objects import describe_objects
from balsad.balsadm.history.kubernetes.objects import ROOT
from balsad.balsadm.history.opening.points import FILE
from balsad.balsadm.history.state import State
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.report import NextStep, Report
from balsad.balsadm.texts import Note

_WITH_REVISION: Final = re.compile(r".+@\d+")
_SYSTEM_NAMESPACE: Final = f"{ROOT}/namespaces/kube-system".encode()


@dataclass(frozen=True, slots=True)
class Point:
    """One side: the value of --from or --to, and its data."""

    name: str
    state: State

    @classmethod
    def of(cls, flag_value: str, state: State) -> Point:
        """A flag gives a path the prefix `file:`, which an absolute one does not need."""
        return cls(flag_value.removeprefix(FILE) if flag_value.startswith(f"{FILE}/") else flag_value, state)

    @property
    def is_copy(self) -> bool:
        """False for the cluster at any time or revision, even if that was read from its backups."""
        return isinstance(self.state, FileState) and not self.name.isdecimal() and not _is_time(self.name)

    @property
    def is_present(self) -> bool:
        return self.name in ("", "now")

    @property
    def title(self) -> Note | str:
        if self.is_copy:
            return self.name
        return Note("diff.cluster", {}) if self.is_present else Note("diff.cluster-at", {"point": self.name})


def _is_time(text: str) -> bool:
    try:
        parse_past_time(text, datetime.now(UTC))
    except Problem:
        return False
    return True


def show_sides(context: Context, found: Sequence[tuple[bytes, str]], old: Point, new: Point, limit: int) -> None:
    """Print how many keys only each side has, and then the keys. `found` has the `Difference.kind` of each."""
    counts = Counter(kind for _, kind in found)
    fields = {"old": old.title, "new": new.title, **{kind: counts[kind] for kind in ("added", "changed", "deleted")}}
    context.output.say("diff.sides", **fields)

    def only_in(side: Point, other: Point) -> str:
        is_the_copy = side.is_copy and not other.is_copy
        return context.text("diff.only-in", side=Note("diff.copy", {}) if is_the_copy else side.title)

    states = {
        "deleted": only_in(old, new),
        "added": only_in(new, old),
        "changed": context.text("diff.differs"),
    }
    context.output.table(("state", "key"), [(states[kind], shown(key)) for key, kind in found[: limit or None]])


def advise_way_back(context: Context, old: Point, new: Point, keys: bytes | list[bytes]) -> None:
    """Say how the cluster gets the keys that only the copy has. `keys` is a prefix, or a list of one key."""
    copy, cluster = (old, new) if old.is_copy else (new, old)
    is_earlier_revision = bool(_WITH_REVISION.fullmatch(copy.name)) and not os.path.exists(copy.name)
    if is_earlier_revision or not cluster.is_present:  # a merge is between a whole copy and the present data
        return
    missing = context.session.call(_permanent_keys_only_in(copy.state, cluster.state, keys))
    if not missing:
        return
    if roots := context.session.call(_kubernetes_roots(copy.state, keys)):
        objects = replace(describe_objects(roots[0], missing, ()), unnamed_count=0)  # the others are listed above
        steps = list(objects.next_steps(copy.name))
    else:
        steps = [NextStep.of("diff.way-back", _restore_command(context, copy.name, keys), count=len(missing))]
    context.output.show(Report(next_steps=steps))


async def _permanent_keys_only_in(copy: State, cluster: State, keys: bytes | list[bytes]) -> set[bytes]:
    """Keys with a lease are meant to expire, and no merge adds them."""
    missing = set()
    async for difference in differences(copy, cluster, keys):
        if difference.new is None and difference.old is not None and not difference.old.lease:
            missing.add(difference.key)
    return missing


async def _kubernetes_roots(copy: State, keys: bytes | list[bytes]) -> tuple[str, ...]:
    """Return the roots of Kubernetes' objects among these keys. Objects are not merged by key."""
    if isinstance(keys, bytes) and (roots := kubernetes_roots(await copy.keys(keys))):
        return roots
    is_below_root = (keys if isinstance(keys, bytes) else keys[0]).startswith(f"{ROOT}/".encode())
    return kubernetes_roots(await copy.load([_SYSTEM_NAMESPACE])) if is_below_root else ()


def _restore_command(context: Context, name: str, keys: bytes | list[bytes]) -> NextCommand:
    flags = context.given("timeline", "target", "target-option", "identity")
    if isinstance(keys, list):
        return balsadm("rollback", keys[0], "--to", name, *flags)
    return balsadm("restore", name, "--merge", *([b"--prefix=" + keys] if keys else []), *flags)
