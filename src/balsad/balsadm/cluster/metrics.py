"""A parser for the Prometheus text format of `/metrics`.

etcd_disk_wal_fsync_duration_seconds_bucket{le="0.008"} 1204
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Final

_LABEL: Final = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


class Metrics:
    """Values by name and labels. A page has about 2,000 lines, so only those that are asked for are parsed."""

    def __init__(self, text: str) -> None:
        self._text = f"\n{text}"
        self._parsed: dict[str, list[tuple[dict[str, str], float]]] = {}

    def _samples(self, name: str) -> list[tuple[dict[str, str], float]]:
        if name not in self._parsed:
            samples = []
            for labels, value in re.findall(rf"\n{re.escape(name)}(?:\{{(.*)\}})? (\S+)", self._text):
                with suppress(ValueError):
                    samples.append((dict(_LABEL.findall(labels)), float(value)))
            self._parsed[name] = samples
        return self._parsed[name]

    def value(self, name: str) -> float | None:
        """The value of a metric without labels."""
        samples = self._samples(name)
        return samples[0][1] if samples else None

    def total(self, name: str) -> float:
        """The sum of a metric over all its labels."""
        return sum(value for _, value in self._samples(name))

    def by_label(self, name: str, label: str) -> dict[str, float]:
        """The values of a metric, by one of its labels."""
        return {labels[label]: value for labels, value in self._samples(name) if label in labels}

    def sums_by_label(self, name: str, label: str, **wanted: str) -> dict[str, float]:
        """The sums of a metric by one of its labels, over the samples that have the `wanted` label values."""
        sums: dict[str, float] = {}
        for labels, value in self._samples(name):
            if label in labels and wanted.items() <= labels.items():
                sums[labels[label]] = sums.get(labels[label], 0.0) + value
        return sums

    def buckets(self, name: str, **wanted: str) -> tuple[list[float], list[float]]:
        """A histogram, summed over the samples that have the `wanted` label values.

        Returns its finite upper bounds, and the count in each bucket. The last count is of the values above them.
        """
        sums: dict[float, float] = {}
        for labels, count in self._samples(name + "_bucket"):
            if wanted.items() <= labels.items():
                bound = float(labels.get("le", "inf"))
                sums[bound] = sums.get(bound, 0.0) + count
        bounds = sorted(sums)
        counts, below = [], 0.0
        for bound in bounds:  # in the text, each bucket includes all lower ones
            counts.append(sums[bound] - below)
            below = sums[bound]
        return bounds[:-1], counts
