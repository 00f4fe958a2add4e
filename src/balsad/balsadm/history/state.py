"""`State`: the interface of every source of key history."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Protocol

from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.output.terminal import visible
from balsad.client.messages import KeyValue

_LOOP_GAP_MAX: Final = 20
"""The revisions that other clients may write between two deletions of one loop."""
LOOP_KEYS_MIN: Final = 10
_LOCK_KEY: Final = re.compile(rb"(.*/)[0-9a-f]{12,16}(?:-\d+)?")
"""A key of etcd's locks and elections: their name, and a lease's ID."""


@dataclass(frozen=True, slots=True)
class Period:
    """The bounds of a time, in milliseconds since 1970. They are equal if it was recorded, and None where unknown."""

    earliest_ms: int | None = None
    latest_ms: int | None = None

    @property
    def exact_ms(self) -> int | None:
        return self.latest_ms if self.earliest_ms == self.latest_ms else None


UNKNOWN_TIME: Final = Period()


@dataclass(frozen=True, slots=True)
class Version:
    """A key after a change at a revision; `kv` is None where it was deleted."""

    revision: int
    kv: KeyValue | None
    time: Period = UNKNOWN_TIME
    point: str = ""
    """The value of `--at` that shows it, if the cluster's revision does not: `backup:NAME@REVISION`."""
    timeline: str = ""
    """The label of the earlier timeline that has it; empty for the cluster's own history."""


@dataclass(frozen=True, slots=True, order=True)
class Deletion:
    """`count` keys were deleted in the revisions from `first` to `last`: by one request, or by a loop."""

    first: int
    last: int
    count: int
    prefix: bytes
    """What all these keys begin with."""
    is_estimate: bool = False
    """Whether only the number of keys is known to have fallen by `count`. More may have been deleted."""
    time: Period = field(default=UNKNOWN_TIME, compare=False)
    source: str = field(default="", compare=False)
    """`backup:NAME`, if the revisions are those of that backup's timeline."""
    timeline: str = field(default="", compare=False)
    """The label of that timeline."""
    lock: bytes = field(default=b"", compare=False)
    """The name of the lock, if the keys look like those of one."""

    @property
    def is_routine(self) -> bool:
        """Whether it looks like the releases of a lock. That is acquired in between, so it takes two revisions each."""
        return bool(self.lock) and 2 * self.count - 1 <= self.last - self.first + 1

    @property
    def is_key_by_key(self) -> bool:
        return self.count <= self.last - self.first + 1

    @property
    def is_one_key(self) -> bool:
        """Whether `prefix` is the whole name of the only key."""
        return self.count == 1 and not self.is_estimate

    @property
    def points(self) -> tuple[str, str]:
        """The values of `--at` for the states before and after it."""
        source = f"{self.source}@" if self.source else ""
        return f"{source}{self.first - 1}", f"{source}{self.last}"


def deletions_of(keys_by_revision: Mapping[int, Sequence[bytes]]) -> list[Deletion]:
    """One deletion for each request, from the keys that it has deleted."""
    return [Deletion(at, at, len(keys), common_start(keys)) for at, keys in keys_by_revision.items()]


def merge_loops(deletions: Iterable[Deletion], keys_min: int = LOOP_KEYS_MIN) -> list[Deletion]:
    """The newest first. A loop that deletes many keys of one top directory, one after the other, counts as one.

    The releases of a lock join no other keys. They go on all the time, so the undo of such a loop would start from a
    state long before the other keys were deleted.
    """
    runs: list[list[Deletion]] = []
    open_runs: dict[tuple[bytes, bytes], list[Deletion]] = {}  # by lock, or else by top directory
    for deletion in _with_locks(sorted(deletions)):
        group = (deletion.lock, b"" if deletion.lock else deletion.prefix[: deletion.prefix.find(b"/", 1) + 1])
        run = open_runs.get(group)
        if not deletion.is_key_by_key:
            runs.append([deletion])
            open_runs.clear()  # The undo of a loop around it would undo it too.
        elif run and deletion.first - run[-1].last <= _LOOP_GAP_MAX:
            run.append(deletion)
        else:
            open_runs[group] = [deletion]
            runs.append(open_runs[group])
    return sorted((deletion for run in runs for deletion in _as_loop(run, keys_min)), reverse=True)


def _with_locks(deletions: Sequence[Deletion]) -> Iterator[Deletion]:
    """Name the lock of each key that ends in a lease's ID, or that is deleted again and again."""
    times = Counter(deletion.prefix for deletion in deletions if deletion.is_one_key)
    for deletion in deletions:
        if deletion.is_one_key and (match := _LOCK_KEY.fullmatch(deletion.prefix)):
            yield replace(deletion, lock=match[1])
        elif deletion.is_one_key and times[deletion.prefix] >= LOOP_KEYS_MIN:
            yield replace(deletion, lock=deletion.prefix)
        else:
            yield deletion


def _as_loop(run: list[Deletion], keys_min: int) -> list[Deletion]:
    if sum(deletion.count for deletion in run) < keys_min:
        return run
    # A key that is deleted again and again, as that of a lock, counts once.
    count = len({part.prefix for part in run if part.is_one_key})
    count += sum(part.count for part in run if not part.is_one_key)
    prefix, is_estimate = common_start([part.prefix for part in run]), any(part.is_estimate for part in run)
    return [replace(run[0], last=run[-1].last, count=count, prefix=prefix, is_estimate=is_estimate)]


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
