"""The log of what a cluster acknowledged. It is computed from the requests, never read from a backup."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from itertools import pairwise
from typing import NamedTuple


class Entry(NamedTuple):
    value: bytes
    mod_revision: int
    lease: int


@dataclass(frozen=True)
class State:
    """The contents of a cluster. `ttls` has the leases that exist."""

    revision: int = 1
    keys: Mapping[bytes, Entry] = field(default_factory=dict)
    ttls: Mapping[int, int] = field(default_factory=dict)
    roles: frozenset[bytes] = frozenset()
    is_auth_enabled: bool = False

    @property
    def users(self) -> tuple[frozenset[bytes], bool]:
        return self.roles, self.is_auth_enabled

    def put(self, key: bytes, value: bytes, lease: int = 0) -> State:
        revision = self.revision + 1
        return replace(self, revision=revision, keys={**self.keys, key: Entry(value, revision, lease)})

    def delete(self, prefix: bytes) -> State:
        return self._keeping({key: entry for key, entry in self.keys.items() if not key.startswith(prefix)})

    def move(self, old_key: bytes, key: bytes, value: bytes) -> State:
        """A transaction that deletes one key and puts another."""
        state = self.put(key, value)
        return replace(state, keys={other: entry for other, entry in state.keys.items() if other != old_key})

    def grant(self, lease: int, ttl_s: int) -> State:
        return replace(self, ttls={**self.ttls, lease: ttl_s})

    def revoke(self, lease: int) -> State:
        state = self._keeping({key: entry for key, entry in self.keys.items() if entry.lease != lease})
        return replace(state, ttls={other: ttl_s for other, ttl_s in self.ttls.items() if other != lease})

    def _keeping(self, keys: Mapping[bytes, Entry]) -> State:
        return self if len(keys) == len(self.keys) else replace(self, revision=self.revision + 1, keys=keys)


@dataclass(frozen=True)
class Record:
    state: State
    time_ms: int
    run: int
    """How often the member had been started. A TTL lookup that a restart interrupts may be stored late."""


@dataclass
class Log:
    """All states of one named cluster in the order of time, across restores. An index identifies a record."""

    records: list[Record] = field(default_factory=list)
    stored: int = -1
    """The newest record that balsadm reported as stored."""
    archived: list[tuple[int, int]] = field(default_factory=list)
    """Records that an archiver reported as stored, each with the time of the report. """
    recorded_times: list[int] = field(default_factory=list)
    """Times whose state was stored, and was seen again afterwards. They must be restorable."""
    recorded_latest: int = -1
    """A record that `latest` must deliver for as long as it is the last one."""
    restored_from: dict[int, int] = field(default_factory=dict)
    """By the first revision after a restore by balsadm: the revision of its source, which has the same keys."""
    rewinds: list[int] = field(default_factory=list)
    """The first records after the cluster's data was replaced without balsadm."""
    backups: list[tuple[int, int]] = field(default_factory=list)
    """The record and the raft index of each full backup to an intact target."""

    @property
    def current(self) -> State:
        return self.records[-1].state

    def matches(self, state: State) -> list[int]:
        """The records with this revision and exactly these keys."""
        return [
            index
            for index, record in enumerate(self.records)
            if record.state.keys == state.keys
            and state.revision in (record.state.revision, self.restored_from.get(record.state.revision))
        ]

    def traceable_times(self) -> list[int]:
        """The times of all records, except those that a tool has undone by returning to an earlier state.

        Unless something was stored in between, only a lower raft index tells such a cluster from an idle one.
        """
        undone: set[int] = set()
        for rewind in self.rewinds:
            *earlier, _ = [index for index in self.matches(self.records[rewind].state) if index <= rewind]
            if earlier and not any(earlier[-1] < index < rewind for index, _ in self.archived):
                undone |= {record.time_ms for record in self.records[earlier[0] : self._traced_from(rewind)]}
        undone.discard(self.records[-1].time_ms)
        return sorted({record.time_ms for record in self.records} - undone)

    def _traced_from(self, rewind: int) -> int:
        """The record of the last backup before a rewind, if the next one saw a lower raft index; else the rewind."""
        for (before, stored_index), (after, index) in pairwise(self.backups):
            runs = [self.records[number].run for number in (before, rewind - 1, rewind, after)]
            if before < rewind <= after and runs[0] == runs[1] and runs[2] == runs[3] and 0 < index < stored_index:
                return before
        return rewind

    def index_at(self, time_ms: int) -> int:
        """The record that was current at a time; -1 before the first."""
        return sum(record.time_ms <= time_ms for record in self.records) - 1

    def must_have_ttl(self, lease: int, index: int) -> bool:
        """Whether a lease's TTL must be known for a record. It cannot be requested once the lease has ended."""
        holders = [number for number, record in enumerate(self.records) if lease in record.state.ttls]
        has_lasted = holders == list(range(holders[0], len(self.records)))
        run = self.records[holders[0]].run
        return has_lasted and any(
            holders[0] <= archived_index <= index and self.records[archived_index].run == run
            for archived_index, _ in self.archived
        )
