"""Load by key prefix and by client, as a member counts it and `balsadm top` shows it.

/registry/pods/default/web-0               /registry/pods/                   a Kubernetes kind
/registry/example.com/widgets/default/a    /registry/example.com/widgets/
by-dev/meta/datacoord-meta/s/1             by-dev/meta/datacoord-meta/       at most three segments
/jobs/4711/state                           /jobs/                            up to the first ID
session:4711                               session:
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

LOAD_METHOD: Final = "/balsad.Diagnostics/Load"
"""Field 1 of its response is JSON: `prefixes` and `clients` map each name to the fields of `Load`, in order."""
PROBE_KEY: Final = "balsadm"
"""The key that balsadm reads to check a member. These reads are not counted as load."""
NAME_BYTES_MAX: Final = 128
ROWS_MAX: Final = 512
_CALL_BYTES: Final = 4096
"""A call or an open watch weighs as much as this many bytes."""
# Three alternatives: a Kubernetes kind; up to three segments that are no IDs (decimal, or long hexadecimal); a word.
_PREFIX: Final = re.compile(
    rb"/(?:registry|kubernetes\.io|openshift\.io)/(?:services/|[^/.]*\.[^/]*/)?[^/]+/?"
    rb"|/?(?:(?![0-9]+/|[0-9a-f-]{12,}/)[^/]+/){1,3}"
    rb"|/?[A-Za-z_.-]*:?"
)


def prefix_of(key: bytes) -> str:
    match = _PREFIX.match(key, 0, NAME_BYTES_MAX)
    assert match is not None, "the last alternative matches the empty string"
    return match[0].decode(errors="backslashreplace")


@dataclass(slots=True)
class Load:
    reads: float = 0
    read_bytes: float = 0
    read_s: float = 0
    writes: float = 0
    write_bytes: float = 0
    write_s: float = 0
    watches: float = 0
    """Open now. All other fields are sums."""

    @property
    def weight(self) -> float:
        """One number by which loads are ranked."""
        return _CALL_BYTES * (self.reads + self.writes + self.watches) + self.read_bytes + self.write_bytes

    def values(self) -> tuple[float, ...]:
        return self.reads, self.read_bytes, self.read_s, self.writes, self.write_bytes, self.write_s, self.watches

    def add(self, other: Load) -> None:
        self.reads += other.reads
        self.read_bytes += other.read_bytes
        self.read_s += other.read_s
        self.writes += other.writes
        self.write_bytes += other.write_bytes
        self.write_s += other.write_s
        self.watches += other.watches


class LoadTable:
    """Loads by name, in at most ROWS_MAX rows. A full table drops the half with the least recent load."""

    def __init__(self) -> None:
        self.rows: dict[str, Load] = {}
        self._aged: dict[str, float] = {}
        """The part of a row's weight that no longer counts as recent."""

    def add(self, name: str, load: Load) -> None:
        row = self.rows.get(name)
        if row is None:
            if len(self.rows) >= ROWS_MAX:
                self._evict()
            row = self.rows[name] = Load()
        row.add(load)

    def _evict(self) -> None:
        recent = {name: row.weight - self._aged.get(name, 0.0) for name, row in self.rows.items()}
        kept = sorted(recent, key=recent.__getitem__, reverse=True)[: ROWS_MAX // 2]
        self.rows = {name: self.rows[name] for name in kept}
        self._aged = {name: row.weight - recent[name] / 2 for name, row in self.rows.items()}
