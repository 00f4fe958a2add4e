"""A parser for the Prometheus text format of `/metrics`.

etcd_disk_wal_fsync_duration_seconds_bucket{le="0.008"} 1204
"""

from __future__ import annotations

import re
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

    def total(self, name: str) -> float:
        """The sum of a metric over all its labels."""
        return sum(value for _, value in self._values.get(name, ()))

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
