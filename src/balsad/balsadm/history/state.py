"""`State`: the interface of every source of key history."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final, Protocol

from balsad.balsadm.output.terminal import visible
from balsad.client.messages import KeyValue

_LOOP_GAP_MAX: Final = 20
"""The revisions that other clients may write between two deletions of one loop."""


@dataclass(frozen=True, slots=True)
class Version:
    """A key after a change at a revision; `kv` is None where it was deleted."""

    revision: int
    kv: KeyValue | None
    time_ms: int = 0
    """The time of the change, in milliseconds since 1970; 0 if it was not recorded."""


@dataclass(frozen=True, slots=True, order=True)
class Deletion:
    """`count` keys were deleted in the revisions from `first` to `last`."""

    first: int
    last: int
    count: int
    time_ms: int = 0

    @property
    def is_key_by_key(self) -> bool:
        return self.count <= self.last - self.first + 1


def merge_deletions(deletions: Iterable[Deletion]) -> list[Deletion]:
    """The newest first. A loop that deletes one key after the other counts as one deletion."""
    merged: list[Deletion] = []
    for deletion in sorted(deletions):
        is_near = bool(merged) and deletion.first - merged[-1].last <= _LOOP_GAP_MAX
        if is_near and deletion.is_key_by_key and merged[-1].is_key_by_key:
            merged[-1] = replace(merged[-1], last=deletion.last, count=merged[-1].count + deletion.count)
        else:
            merged.append(deletion)
    return merged[::-1]


def is_prefix(name: bytes) -> bool:
    """Whether a name means all keys below it: `app/1` is a key, `app/` is not; no name means all keys."""
    return not name or name.endswith(b"/")


def shown_key(key: bytes) -> str:
    """A key as printable text."""
    return visible(key.decode(errors="surrogateescape"))


class State(Protocol):
    """All keys at one revision."""

    @property
    def source(self) -> str:
        """The place that it is read from: revisions of the same source mean the same writes."""

    @property
    def revision(self) -> int: ...

    async def keys(self, prefix: bytes) -> dict[bytes, int]:
        """The keys that begin so, in order, each with the revision of its last change. Do not modify it."""

    async def load(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        """The keys that exist, with their values."""

    async def history(self, key: bytes, limit: int) -> list[Version]:
        """The versions of a key that can still be read, and its deletions: the newest `limit`, the newest first."""
