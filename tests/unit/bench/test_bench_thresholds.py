"""Benchmark rows, ratios and their target thresholds."""

from __future__ import annotations

import json
import math

import pytest

from bench.cells import failover
from bench.harness.contenders import ETCD, UNCOMPILED
from bench.reports import report
from bench.reports.figures import Row, Threshold, rows


def row(ours: list[float], theirs: list[float], *limits: Threshold, figure: str = "per_s") -> Row:
    samples = {
        ETCD: [{figure: value} for value in theirs],
        UNCOMPILED: [{figure: value} for value in ours],
    }
    return rows("group", "cell", samples, {UNCOMPILED: limits})[0]


def test_bench_ratio_is_the_median_of_each_rounds_pair() -> None:
    """Not the ratio of the medians: drift affects both samples of a round."""
    result = row([10.0, 200.0, 30.0], [10.0, 100.0, 20.0])

    assert result.ratios("per_s") == [1.0, 2.0, 1.5]
    assert result.ratio("per_s") == 1.5


@pytest.mark.parametrize(
    ("threshold", "ours", "is_met"),
    [
        (Threshold("per_s", at_least=1.5), 150.0, True),
        (Threshold("per_s", at_least=1.5), 149.9, False),
        (Threshold("per_s", at_most=0.4), 40.0, True),
        (Threshold("per_s", at_most=0.4), 40.1, False),
        (Threshold("per_s", at_most=50.0, of="ours"), 50.0, True),
        (Threshold("per_s", at_most=50.0, of="ours"), 51.0, False),
    ],
)
def test_bench_threshold_is_met_at_its_bound(threshold: Threshold, ours: float, is_met: bool) -> None:
    (check,) = row([ours], [100.0], threshold).check_thresholds()

    assert check.is_met is is_met


def test_bench_ratio_to_zero_meets_no_threshold() -> None:
    (check,) = row([1.0], [0.0], Threshold("per_s", at_least=1.0)).check_thresholds()

    assert math.isnan(check.value)
    assert not check.is_met


def test_bench_figure_without_a_sample_meets_no_threshold() -> None:
    result = row([2.0], [1.0], Threshold("p99_ms", at_most=1.0))

    assert [(bar["found"], bar["met"]) for bar in json.loads(report.json_line(result))["bars"]] == [(None, False)]


def test_bench_summary_names_each_threshold_that_is_not_met() -> None:
    results = [row([1.0], [2.0], Threshold("per_s", at_least=1.0)), row([2.0], [2.0], Threshold("per_s", at_least=1.0))]

    lines = report.summary(results)

    assert lines[0] == "1 of 2 thresholds met"
    assert lines[1:] == ["  not met: group: cell, uncompiled: throughput >= 1x etcd's, measured 0.500"]


def test_bench_json_has_the_ratios_and_thresholds() -> None:
    decoded = json.loads(report.json_line(row([3.0, 4.0], [2.0, 2.0], Threshold("per_s", at_least=1.0))))

    assert (decoded["cell"], decoded["form"]) == ("cell", UNCOMPILED)
    assert decoded["figures"]["per_s"]["ratios"] == [1.5, 2.0]
    assert decoded["bars"] == [{"figure": "per_s", "of": "ratio", "at_least": 1.0, "found": 1.75, "met": True}]


def test_bench_pause_is_counted_from_the_kill_or_the_last_response_after_it() -> None:
    """Responses to puts that were committed earlier arrive shortly after the leader is killed."""
    assert failover.longest_pause(10.0, [9.0, 9.99, 11.5, 11.6]) == pytest.approx(1.5)
    assert failover.longest_pause(10.0, [9.99, 10.02, 11.5, 11.6]) == pytest.approx(1.48)
    assert failover.longest_pause(10.0, [9.99]) == 0.0
