"""A parser for the Prometheus text format of `/metrics`.

etcd_disk_wal_fsync_duration_seconds_bucket{le="0.008"} 1204
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

_LINE: Final = re.compile(r"^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? (\S+)")
_LABEL: Final = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


class Metrics:
    """Values by name and labels."""

    def __init__(self, text: str) -> None:
        self._values: dict[str, list[tuple[dict[str, str], float]]] = {}
        for line in text.splitlines():
            match = _LINE.match(line)
            if match:
                try:
                    value = float(match[3])
                except ValueError:
                    continue
                self._values.setdefault(match[1], []).append((dict(_LABEL.findall(match[2] or "")), value))

    def value(self, name: str) -> float | None:
        """The value of a metric without labels."""
        samples = self._values.get(name)
        return samples[0][1] if samples else None

    def by_label(self, name: str, label: str) -> dict[str, float]:
        """The values of a metric, by one of its labels."""
        return {labels[label]: value for labels, value in self._values.get(name, ()) if label in labels}

    def buckets(self, name: str, **wanted: str) -> tuple[list[float], list[float]]:
        """A histogram over all its labels, or with some: its bounds, and the counts between them and above the last."""
        sums: dict[float, float] = {}
        for labels, count in self._values.get(name + "_bucket", ()):
            if wanted.items() <= labels.items():
                bound = float(labels.get("le", "inf"))
                sums[bound] = sums.get(bound, 0.0) + count
        bounds = sorted(sums)
        counts = [sums[bound] - (sums[bounds[at - 1]] if at else 0.0) for at, bound in enumerate(bounds)]
        return bounds[:-1], counts

    def p99(self, name: str, **labels: str) -> tuple[float, int]:
        """The 99th percentile of a histogram, and how many values it has."""
        bounds, counts = self.buckets(name, **labels)
        return quantile(bounds, counts) or 0.0, int(sum(counts))

    def median(self, name: str, **labels: str) -> tuple[float, int]:
        """The median of a histogram, and how many values it has."""
        bounds, counts = self.buckets(name, **labels)
        return quantile(bounds, counts, 0.5) or 0.0, int(sum(counts))


def quantile(bounds: Sequence[float], counts: Sequence[float], share: float = 0.99) -> float | None:
    """A quantile, interpolated within its bucket as Prometheus does; at most the last bound."""
    wanted, below = share * sum(counts), 0.0
    if not wanted or not bounds:
        return None
    for at, count in enumerate(counts[:-1]):
        if below + count >= wanted:
            low = bounds[at - 1] if at else 0.0
            return low + (bounds[at] - low) * (wanted - below) / count
        below += count
    return bounds[-1]
