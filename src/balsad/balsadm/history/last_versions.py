"""The last version of each key that a range of revisions has deleted.

A loop deletes its keys one after the other, while clients still write those that it has not reached. So the state
before the loop may have an older value of a key, or none.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.kubernetes.objects import is_being_deleted
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.live_deletions import replay_events
from balsad.balsadm.history.state import State
from balsad.client import Client, prefix_end
from balsad.client.messages import KeyValue


class LastVersions:
    """Collects the changes below a prefix, in their order."""

    def __init__(self) -> None:
        self.deletions: Counter[bytes] = Counter()
        """How often each key was deleted."""
        self._absent: set[bytes] = set()
        self._written: dict[bytes, KeyValue] = {}

    def add(self, key: bytes, kv: KeyValue | None) -> None:
        """`kv` is None for a deletion."""
        if kv is None:
            self.deletions[key] += 1
            self._absent.add(key)
            return
        self._absent.discard(key)
        if key not in self._written or not is_being_deleted(kv.value):
            self._written[key] = kv

    def choose(self, earlier: Iterable[KeyValue]) -> dict[bytes, KeyValue]:
        """The versions that return. `earlier` are those of the deleted keys from before the first change."""
        chosen = {kv.key: kv for kv in earlier}
        for key in self._absent & self._written.keys():
            kv = self._written[key]
            if key in chosen and is_being_deleted(kv.value):
                continue  # Kubernetes would delete that object again.
            if key in chosen or self.deletions[key] == 1:  # a new key that comes and goes is a lock
                chosen[key] = kv
        return chosen


async def last_versions(
    client: Client, old: State, later: State, name: bytes, earlier: Iterable[KeyValue], *, is_prefix: bool
) -> dict[bytes, KeyValue]:
    """Read the history between two states. `earlier` are the keys of `old` that `later` lacks.

    Raises Problem if `later` no longer has all of that history, and RequestError.
    """
    found, earlier = LastVersions(), list(earlier)
    if later.revision - old.revision <= 1:
        return found.choose(earlier)
    if isinstance(later, FileState):
        is_whole = await later.replay(name, old.revision, found.add, is_prefix=is_prefix)
    else:
        start, end = (name or b"\0", prefix_end(name) if name else b"\0") if is_prefix else (name, b"")
        revisions = range(old.revision + 1, later.revision + 1)
        is_whole = isinstance(later, LiveState) and await replay_events(client, start, end, revisions, found.add)
    if not is_whole or not all(found.deletions[kv.key] for kv in earlier):
        raise Problem("undelete-without-history", code=REFUSED, to=old.revision, until=later.revision)
    return found.choose(earlier)
