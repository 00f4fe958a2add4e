"""Report of a run, as text and as JSON."""

from __future__ import annotations

import json
import math
import sys
from collections.abc import Mapping, Sequence

from bench.reports.figures import FIGURES, OTHERS, Row, ThresholdResult

LOAD_HEADING = (
    f"  {'':11} {'ours/s':>8} {'etcd/s':>8} {'ratio':>6} {'(range)':12}"
    f" {'p50 ms':>14} {'p99 ms':>15} {'CPU us/call':>13} {'':>5}"
    f" {'RSS MiB':>9} {'anon MiB':>9} {'others':>6}  thresholds"
)


LOAD_FIGURES = ("per_s", "p50_ms", "p99_ms", "cpu_us", "rss_mib", "anon_mib")


def is_load(row: Row) -> bool:
    """A load's row is printed on one line; any other row gets one line per figure."""
    return "per_s" in row.figures() and "p50_ms" in row.figures()


def lines(row: Row) -> list[str]:
    if not is_load(row):
        return _figure_lines(row)
    extra_lines = [_figure_line(row, name) for name in row.figures() if name not in LOAD_FIGURES]
    return [_load_line(row), *extra_lines]


def _pair(row: Row, figure: str, width: int, digits: int) -> str:
    if figure not in row.figures():
        return f"{'-':>{width}}"
    return f"{f'{row.our_median(figure):.{digits}f}/{row.their_median(figure):.{digits}f}':>{width}}"


def _spread(ratios: Sequence[float]) -> str:
    return f"({min(ratios):.2f}-{max(ratios):.2f})" if ratios else "(-)"


def _load_line(row: Row) -> str:
    cpu_ratio = f"{row.ratio('cpu_us'):.2f}x" if "cpu_us" in row.figures() else "-"
    return (
        f"  {row.build:11} {row.our_median('per_s'):8.0f} {row.their_median('per_s'):8.0f}"
        f" {row.ratio('per_s'):6.2f} {_spread(row.ratios('per_s')):12}"
        f" {_pair(row, 'p50_ms', 14, 2)} {_pair(row, 'p99_ms', 15, 1)} {_pair(row, 'cpu_us', 13, 1)} {cpu_ratio:>5}"
        f" {_pair(row, 'rss_mib', 9, 0)} {_pair(row, 'anon_mib', 9, 0)} {row.others:6.2f}  {threshold_status(row)}"
    )


def _figure_lines(row: Row) -> list[str]:
    return [_figure_line(row, name) for name in row.figures()]


def _figure_line(row: Row, name: str) -> str:
    title, unit, digits = FIGURES[name]
    checks = [check for check in row.check_thresholds() if check.threshold.figure == name]
    status = ", ".join(f"{check.threshold}: {'met' if check.is_met else 'NOT MET'}" for check in checks)
    ratio = f"{row.ratio(name):6.2f}x {_spread(row.ratios(name))}" if row.ratios(name) else f"{'-':>7}"
    ours, theirs = (f"{value:.{digits}f}" for value in (row.our_median(name), row.their_median(name)))
    return f"  {row.build:11} {title:20} {ours:>9} / {theirs:>9} {unit:4} {ratio:22} {status}".rstrip()


def threshold_status(row: Row) -> str:
    missed = [check for check in row.check_thresholds() if not check.is_met]
    if missed:
        return "NOT MET: " + ", ".join(f"{check.threshold} ({check.value:.2f})" for check in missed)
    return "met" if row.thresholds else ""


def json_line(row: Row, conditions: Mapping[str, object] | None = None) -> str:
    """One object: the cell, the conditions of the run, every figure's medians and samples, and the thresholds."""

    def check_object(check: ThresholdResult) -> dict[str, object]:
        threshold = check.threshold
        bounds = {"at_least": threshold.at_least, "at_most": threshold.at_most}
        return {
            "figure": threshold.figure,
            "of": threshold.of,
            **{name: bound for name, bound in bounds.items() if bound is not None},
            "found": None if math.isnan(check.value) else round(check.value, 4),
            "met": check.is_met,
        }

    return json.dumps(
        {
            "group": row.group,
            "cell": row.cell,
            "form": row.build,
            "conditions": conditions or {},
            "figures": {
                name: {
                    "unit": FIGURES[name][1],
                    "ours": round(row.our_median(name), 4),
                    "etcd": round(row.their_median(name), 4),
                    "ratio": round(row.ratio(name), 4) if row.ratios(name) else None,
                    "ratios": [round(ratio, 4) for ratio in row.ratios(name)],
                    "ours_all": [round(sample[name], 4) for sample in row.ours],
                    "etcd_all": [round(sample[name], 4) for sample in row.theirs],
                }
                for name in row.figures()
            },
            OTHERS: round(row.others, 3),
            "bars": [check_object(check) for check in row.check_thresholds()],
        }
    )


def summary(rows: Sequence[Row]) -> list[str]:
    """The number of thresholds that are met, then a line for each that is not."""
    checks = [(row, check) for row in rows for check in row.check_thresholds()]
    missed = [(row, check) for row, check in checks if not check.is_met]
    output = [f"{len(checks) - len(missed)} of {len(checks)} thresholds met"]
    for row, check in missed:
        output.append(f"  not met: {row.group}: {row.cell}, {row.build}: {check.threshold}, measured {check.value:.3f}")
    return output


class Progress:
    """A one-line progress display, shown only if standard error is a terminal."""

    def __init__(self) -> None:
        self._is_shown = sys.stderr.isatty()
        self.prefix = ""

    def update(self, text: str) -> None:
        if self._is_shown:
            print(f"\r\x1b[K{(self.prefix + text)[:110]}", end="", file=sys.stderr, flush=True)

    def clear(self) -> None:
        if self._is_shown:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)
