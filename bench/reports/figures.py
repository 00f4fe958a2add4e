"""Figures of a cell, relative to etcd, with their thresholds.

a sample   {"per_s": 50512.0, "p50_ms": 1.56, ...}      one run of one contender
samples    by contender, one sample for each round
a row      one balsad build compared with etcd: medians, and the ratio of each round's pair
"""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from bench.harness.contenders import ETCD

Sample = Mapping[str, float]
Samples = Mapping[str, Sequence[Sample]]

FIGURES: Final[dict[str, tuple[str, str, int]]] = {
    "per_s": ("throughput", "/s", 0),
    "p50_ms": ("p50", "ms", 3),
    "p99_ms": ("p99", "ms", 2),
    "cpu_us": ("CPU per operation", "us", 1),
    "seconds": ("time", "s", 2),
    "cpu_s": ("server CPU", "s", 2),
    "rss_mib": ("memory, RSS", "MiB", 0),
    "anon_mib": ("memory, anonymous", "MiB", 0),
    "puts_per_s": ("concurrent puts", "/s", 0),
    "probe_p50_ms": ("latency, p50", "ms", 2),
    "probe_p99_ms": ("latency, p99", "ms", 1),
    "longest_ms": ("maximum latency", "ms", 1),
    "over_50": ("responses over 50 ms", "", 0),
    "late_s": ("expiry delay", "s", 2),
    "took_s": ("operation time", "s", 2),
    "pause_s": ("pause", "s", 2),
    "kib_each": ("memory per item", "KiB", 1),
    "p99_before_ms": ("p99 before defrag", "ms", 1),
    "p99_during_ms": ("p99 during defrag", "ms", 1),
    "p99_after_ms": ("p99 after defrag", "ms", 1),
    "list_p99_ms": ("list of all pods, p99", "ms", 0),
    "failed": ("failed requests", "", 0),
    "peak_anon_mib": ("peak anonymous memory", "MiB", 0),
    "restart_s": ("restart after kill -9", "s", 2),
    "cold_restart_s": ("restart, cold cache", "s", 2),
    "leader_cpu_us": ("leader CPU per write", "us", 0),
    "write_p50_ms": ("write, p50", "ms", 2),
    "write_p99_ms": ("write, p99", "ms", 1),
    "get_p99_ms": ("get, p99", "ms", 1),
    "progress_p99_ms": ("progress, p99", "ms", 1),
    "paged_list_s": ("first list, paged", "s", 2),
    "streamed_list_s": ("first list, streamed", "s", 2),
    "generator_cpu_s": ("generator CPU", "s", 2),
    "file_mib": ("database size", "MiB", 0),
}
"""By JSON name: label, unit, digits. Lower is better, except for the rates, whose names end in `per_s`."""

OTHERS: Final = "others"
"""In every sample: cores that neither the servers under load nor the generators used, on average."""


@dataclass(frozen=True, slots=True)
class Threshold:
    """A target for a row. `of` is "ratio" (balsad's value divided by etcd's), "excess" (balsad's minus etcd's) or
    "ours" (balsad's absolute value).
    """

    figure: str
    at_least: float | None = None
    at_most: float | None = None
    of: str = "ratio"

    def __str__(self) -> str:
        title, unit, _ = FIGURES[self.figure]
        sign, bound = (">=", self.at_least) if self.at_least is not None else ("<=", self.at_most)
        if self.of == "excess":
            return f"{title} {sign} etcd's + {bound:g} {unit}".rstrip()
        return f"{title} {sign} {bound:g}" + ("x etcd's" if self.of == "ratio" else f" {unit}".rstrip())


@dataclass(frozen=True, slots=True)
class ThresholdResult:
    threshold: Threshold
    value: float
    is_met: bool


@dataclass(frozen=True, slots=True)
class Row:
    group: str
    cell: str
    build: str
    ours: Sequence[Sample]
    theirs: Sequence[Sample]
    thresholds: tuple[Threshold, ...]

    def figures(self) -> list[str]:
        """The names of the figures that both have, in the order of FIGURES."""
        return [name for name in FIGURES if all(name in sample for sample in (*self.ours, *self.theirs))]

    def our_median(self, figure: str) -> float:
        return statistics.median(sample[figure] for sample in self.ours)

    def their_median(self, figure: str) -> float:
        return statistics.median(sample[figure] for sample in self.theirs)

    def ratios(self, figure: str) -> list[float]:
        """balsad's value divided by etcd's, for each round. Rounds in which etcd's value was 0 are skipped."""
        return [
            our_sample[figure] / their_sample[figure]
            for our_sample, their_sample in zip(self.ours, self.theirs, strict=True)
            if their_sample[figure] != 0
        ]

    def ratio(self, figure: str) -> float:
        """The median of the rounds' ratios; NaN if there are none."""
        ratios = self.ratios(figure)
        return statistics.median(ratios) if ratios else float("nan")

    @property
    def others(self) -> float:
        return max((sample.get(OTHERS, 0.0) for sample in (*self.ours, *self.theirs)), default=0.0)

    def check_thresholds(self) -> list[ThresholdResult]:
        """A figure that was not measured, as in the short form of a cell, does not meet its threshold."""
        checks = []
        for threshold in self.thresholds:
            if threshold.figure not in self.figures():
                checks.append(ThresholdResult(threshold, float("nan"), is_met=False))
                continue
            value = self.ratio(threshold.figure) if threshold.of == "ratio" else self.our_median(threshold.figure)
            if threshold.of == "excess":
                value -= self.their_median(threshold.figure)
            # NaN meets no threshold.
            is_met = (threshold.at_least is None or value >= threshold.at_least) and (
                threshold.at_most is None or value <= threshold.at_most
            )
            checks.append(ThresholdResult(threshold, value, is_met))
        return checks


def rows(group: str, cell: str, samples: Samples, thresholds: Mapping[str, tuple[Threshold, ...]]) -> list[Row]:
    """A row for each balsad build; `thresholds` is keyed by build."""
    theirs = samples[ETCD]
    return [
        Row(group, cell, build, ours, theirs, thresholds.get(build, ()))
        for build, ours in samples.items()
        if build != ETCD
    ]
