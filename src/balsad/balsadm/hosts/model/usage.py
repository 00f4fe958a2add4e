"""What a member uses of its host, as plain values. `hosts/usage.py` reads them. Sizes are in bytes.

The guard stores these classes by their field names: rename none.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

VOLUME_PARTS: Final = ("database", "wal", "snapshots", "old", "other")
"""`old` is data that was moved aside or left behind."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Volume:
    """The file system of a member's database or WAL."""

    path: str
    used: int
    free: int
    """Without the blocks that are reserved for root."""
    parts: Mapping[str, int] = field(default_factory=dict)
    """The used bytes, by the names in VOLUME_PARTS."""
    growth_per_s: float = 0.0
    observed_s: float = 0.0
    """The time throughout which it has grown at least that fast."""

    @property
    def size(self) -> int:
        return self.used + self.free

    @property
    def share(self) -> float:
        return self.used / self.size if self.size else 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class HostUsage:
    cores: int = 0
    """The number of CPUs on which the member may run."""
    quota_cores: float = 0.0
    """The lowest CPU quota of its cgroup and those above it; 0 if there is none."""
    throttled: float = 0.0
    """The share of the time in which that quota was used up."""
    memory_limit: int = 0
    """The limit of the cgroup that is nearest to its limit; 0 if there is none."""
    memory_used: int = 0
    """The memory that this cgroup uses, without the page cache."""
    host_memory: int = 0
    host_available: int = 0
    has_cgroup: bool = True
    """False if its cgroup could not be read, so that there may be unknown limits."""
    uptime_s: float = 0.0
    was_killed: bool = False
    """Whether it has recently been started again after it ran out of memory."""
    snapshot_index: int = 0
    """The index of its newest Raft snapshot; 0 if it has none."""
    volumes: tuple[Volume, ...] = ()


@dataclass(frozen=True, slots=True)
class Socket:
    """A client's connection. The counters are since it was opened."""

    queued_bytes: int
    """Sent by the member, and not yet acknowledged."""
    sent_bytes: int
    received_bytes: int
    packets: int
    """The number of received packets that had data."""
