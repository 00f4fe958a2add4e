"""The recovery benchmark's table and headline come from one complete run."""

import json
import re
from dataclasses import asdict

import pytest

from bench import recovery, recovery_page
from bench.contenders import ROOT
from bench.page import PAGE, READMES, RunError
from bench.recovery_cost import Cost


def result(row: str, gib: float = 4.0, commit: str = "abc", seconds: float = 77) -> str:
    ours = Cost(service_s=seconds, end_s=90, sent_bytes=16 << 30, memory_bytes=300 << 20, disk_bytes=4 << 30)
    by_hand = Cost(service_s=88, end_s=80, sent_bytes=12 << 30, memory_bytes=30 << 20)
    fields = {"row": row, "gib": gib, "build": "compiled", "ours": asdict(ours), "by_hand": asdict(by_hand)}
    return json.dumps(fields | {"conditions": {"commit": commit, "date": "2026-01-01", "etcd": "3.7.5"}})


def test_page_and_readmes_show_the_run() -> None:
    files = recovery_page.render(recovery_page.read_results(map(result, recovery.ROWS)), ROOT)

    line = "| 77.0 (88.0) | 0.88x | 90.0 (80.0) | 16.0 (12.0) | 300 (30) | 4.0 (0.0) |"
    assert files[PAGE].count(line) == len(recovery.ROWS)
    for name in READMES:
        headline = files[name].partition("<!-- bench-recovery -->")[2].partition("<!-- end -->")[0]
        assert (headline.count(" 77 "), headline.count(" 88 ")) == (2, 2)


def test_repeated_rows_show_their_median_and_range() -> None:
    lines = [result(row, seconds=seconds) for seconds in (132, 66, 44) for row in recovery.ROWS]

    files = recovery_page.render(recovery_page.read_results(lines), ROOT)

    assert files[PAGE].count("| 3 | 66.0 (88.0) | 0.75x (0.50–1.50) |") == len(recovery.ROWS)
    assert [files[name].count("| 66 (44–132) s | 88 s |") for name in READMES] == [2, 2]


def test_headline_is_from_the_largest_size_that_has_its_rows() -> None:
    lines = [result(row, gib=0.4) for row in recovery.ROWS]
    lines += [result("restore-file", seconds=55), result("member", seconds=55), result("backup", gib=8)]

    files = recovery_page.render(recovery_page.read_results(lines), ROOT)

    assert [files[name].count("| 55 s | 88 s |") for name in READMES] == [2, 2]


def test_each_table_names_its_commit() -> None:
    lines = [*map(result, recovery.ROWS), result("member", gib=0.4, commit="other")]

    text = recovery_page.render(recovery_page.read_results(lines), ROOT)[PAGE]

    assert re.findall(r"Commit `(\w+)`.*\n\n\| ([\d.]+) GiB", text) == [("abc", "4"), ("other", "0.4")]


def test_headline_rows_with_different_numbers_of_runs_are_refused() -> None:
    with pytest.raises(RunError, match="same number of runs"):
        recovery_page.render(recovery_page.read_results(map(result, (*recovery.ROWS, "member"))), ROOT)


@pytest.mark.parametrize(("last", "reason"), [({"gib": 0.4}, "all rows"), ({"commit": "other"}, "several commits")])
def test_a_mixed_run_is_refused(last: dict, reason: str) -> None:
    lines = [*map(result, recovery.ROWS[:-1]), result(recovery.ROWS[-1], **last)]

    with pytest.raises(RunError, match=reason):
        recovery_page.render(recovery_page.read_results(lines), ROOT)
