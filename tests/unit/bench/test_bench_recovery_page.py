"""Results of the recovery benchmark replace their own rows in the performance page and the READMEs."""

from dataclasses import asdict

import pytest

from bench import recovery_page
from bench.recovery import comparison as recovery
from bench.recovery.cost import Cost
from bench.reports.documents import READMES, Documents, RunError


def result(row: str, gib: float = 0.6, commit: str = "abc", seconds: float = 77) -> dict:
    ours = Cost(service_s=seconds, end_s=90, sent_bytes=16 << 30, memory_bytes=300 << 20, disk_bytes=4 << 30)
    by_hand = Cost(service_s=88, end_s=80, sent_bytes=12 << 30, memory_bytes=30 << 20)
    if row.startswith("quorum"):
        ours.first_write_s, by_hand.first_write_s = seconds / 11, 8
    fields = {"row": row, "gib": gib, "build": "compiled", "ours": asdict(ours), "by_hand": asdict(by_hand)}
    return fields | {"conditions": {"version": "9.9", "commit": commit, "etcd": "3.7.5"}}


def test_every_row_shows_its_median_its_range_and_its_version() -> None:
    documents = recovery_page.render(result(row, seconds=seconds) for seconds in (132, 66, 44) for row in recovery.ROWS)

    times = "| 66.0 (88.0) | 0.75x (0.50–1.50) | 90.0 (80.0) |"
    line = f"{times} 16.0 (12.0) | 300 (30) | 4.0 (0.0) | 9.9, 3.7.5 |"
    assert documents.part("recovery").count(line) == len(recovery.ROWS)
    assert documents.part("recovery").count("| 3 | 6.0 (8.0) |") == 4
    for path in READMES:
        assert documents.part("repairs", path).count("| 66.0 (44.0–132.0) | 88.0 | balsadm |") == 4
        assert documents.part("repairs", path).count("| 6.0 (4.0–12.0) | 8.0 | balsadm |") == 1
        assert documents.texts[path].count("\n") == Documents().texts[path].count("\n")


@pytest.mark.parametrize(("seconds", "winner"), [(66, "balsadm"), (74, "tie"), (101, "tie"), (103, "by hand")])
def test_a_difference_within_the_noise_is_a_tie(seconds: float, winner: str) -> None:
    documents = recovery_page.render([result("backup", seconds=seconds)])

    assert f"| {seconds}.0 | 88.0 | {winner} |" in documents.part("repairs", "README.md")
    (row,) = (line for line in documents.part("recovery").splitlines() if "9.9" in line)
    assert ("tie" in row) == (winner == "tie")


def test_a_partial_run_replaces_only_its_rows() -> None:
    results = [result("restore-file"), result("quorum-outage", gib=0.02)]

    before, after = (files.part("recovery").splitlines() for files in (Documents(), recovery_page.render(results)))

    changed = [new.split(" | ")[0] for old, new in zip(before, after, strict=True) if old != new]
    assert changed == ["| 0.6 GiB: `restore` from a snapshot file", "| 0.02 GiB: `recover`, lost majority"]


def test_a_row_from_several_commits_is_refused() -> None:
    with pytest.raises(RunError, match="several commits"):
        recovery_page.render([result("member"), result("member", commit="other")])
