"""Differences between two states of the same keys."""

from __future__ import annotations

import heapq
from collections.abc import AsyncIterator, Container, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, islice
from typing import Final

from balsad.balsadm.cluster.paging import FIRST_PAGE_KEYS, next_page_keys
from balsad.balsadm.history.state import State
from balsad.client.messages import KeyValue

PART_KEYS: Final = 500
"""The maximum number of keys that are compared at once; with large values there are fewer."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A key that differs between two states: `old` is None if it was created, `new` if it was deleted."""

    key: bytes
    old: KeyValue | None
    new: KeyValue | None

    @property
    def kind(self) -> str:
        if self.old is None:
            return "added"
        return "deleted" if self.new is None else "changed"


async def differences(old: State, new: State, keys: Sequence[bytes] | bytes) -> AsyncIterator[Difference]:
    """All differences below a prefix, or of some keys, in order.

    A key that was rewritten with the same value is not a difference, unless a lease would delete it.
    """
    candidates: Iterator[bytes]
    before: Container[bytes]
    after: Container[bytes]
    if isinstance(keys, bytes):
        before = old_revisions = await old.keys(keys)
        after = new_revisions = await new.keys(keys)
        candidates = (key for key, _ in groupby(heapq.merge(old_revisions, new_revisions)))
        if old.source == new.source:
            candidates = (key for key in candidates if old_revisions.get(key) != new_revisions.get(key))
    else:
        before = after = set(keys)
        candidates = iter(sorted(keys))
    part_keys = FIRST_PAGE_KEYS
    while part := list(islice(candidates, part_keys)):
        old_values, new_values = await _load(old, part, before), await _load(new, part, after)
        for key in part:
            difference = Difference(key, old_values.get(key), new_values.get(key))
            if not _is_same(difference.old, difference.new):
                yield difference
        part_keys = next_page_keys(part_keys, [*old_values.values(), *new_values.values()], PART_KEYS)
        del old_values, new_values  # release these values before the next ones are read


async def _load(state: State, keys: Sequence[bytes], candidates: Container[bytes]) -> dict[bytes, KeyValue]:
    """Read the keys, except those that the state is known to lack."""
    wanted = [key for key in keys if key in candidates]
    return await state.load(wanted) if wanted else {}


def _is_same(old: KeyValue | None, new: KeyValue | None) -> bool:
    if old is None or new is None:
        return old is new
    return old.value == new.value and bool(old.lease) == bool(new.lease)
