"""Statistics of the v2 tree: `Stats` are part of snapshots, `Counters` belong to this process.

Source: etcd v2store/stats.go, metrics.go.
"""

from __future__ import annotations

from typing import Final

from balsad.server.v2store import events

_OPERATIONS: Final = ("gets", "sets", "delete", "update", "create", "compareAndSwap", "compareAndDelete")
_NAMES: Final = (*(name + result for name in _OPERATIONS for result in ("Success", "Fail")), "expireCount", "watchers")
_PLURALS: Final = {events.GET: "gets", events.SET: "sets"}


class Stats:
    """Successes and failures by operation, since the tree was first made."""

    __slots__ = ("counts",)

    def __init__(self) -> None:
        self.counts = dict.fromkeys(_NAMES, 0)
        """Counts by their names in JSON, in Go's order."""

    def count(self, action: str, *, ok: bool) -> None:
        """Count a get or change by the name of its event."""
        self.counts[f"{_PLURALS.get(action, action)}{'Success' if ok else 'Fail'}"] += 1

    def encode(self) -> str:
        """The JSON object of /v2/stats/store and of snapshots."""
        return "{" + ",".join(f'"{name}":{count}' for name, count in self.counts.items()) + "}"

    @staticmethod
    def decode(fields: dict[str, object]) -> Stats:
        """The stats in a snapshot's JSON object. Raises ValueError."""
        stats = Stats()
        for name in _NAMES:
            value = fields.get(name, 0)
            if not isinstance(value, int):
                raise ValueError(f"Stats.{name}: expected a number, found {value!r}")
            stats.counts[name] = value
        return stats


class Counters:
    """Totals by action for etcd_debugging_store_*, with the failed ones."""

    __slots__ = ("expires", "reads", "watch_requests", "writes")

    def __init__(self) -> None:
        self.reads: dict[str, int] = {}
        self.writes: dict[str, int] = {}
        self.expires = 0
        self.watch_requests = 0

    def read(self, *, recursive: bool) -> None:
        action = "getRecursive" if recursive else events.GET
        self.reads[action] = self.reads.get(action, 0) + 1

    def write(self, action: str) -> None:
        self.writes[action] = self.writes.get(action, 0) + 1
