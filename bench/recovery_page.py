"""Write the recovery benchmark into docs/PERFORMANCE.md and the READMEs: `python -m bench.recovery_page run.ndjson`.

Only the rows that have results in the file are replaced. Nothing is written if the runs of a row mix commits.
"""

from __future__ import annotations

import statistics
import sys
from collections.abc import Iterable, Sequence
from typing import Final

from bench.harness.contenders import COMPILED
from bench.reports.documents import Documents, Row, RunError, format_ratio, publish, with_range
from bench.reports.published import RECOVERY_HEADLINE_GIB, RECOVERY_HEADLINES

LABELS: Final = {
    "restore-backup": "`restore` from a backup",
    "restore-file": "`restore` from a snapshot file",
    "member": "`recover member`",
    "member-outage": "`recover`, lost member",
    "quorum": "`recover quorum`",
    "quorum-outage": "`recover`, lost majority",
    "quorum-rebooted": "`recover quorum`, rebooted survivor",
    "quorum-outage-rebooted": "`recover`, rebooted survivor",
    "backup": "`backup run`",
    "healthy": "`recover`, healthy cluster",
    "restore-serving": "`restore` of a serving cluster",
    "space": "`recover space`",
    "upgrade": "`upgrade` and `--finalize`",
}


def _ratios(runs: Sequence[Row], figure: str = "service_s") -> tuple[float, list[float]]:
    """The median, and the ratio of each run."""
    ratios = [run["ours"][figure] / run["by_hand"][figure] for run in runs]
    return statistics.median(ratios), ratios


def _seconds(runs: Sequence[Row], side: str, figure: str) -> str:
    samples = [run[side][figure] for run in runs]
    return with_range(statistics.median(samples), samples, "{:.1f}".format)


def _cells(runs: Sequence[Row]) -> list[str]:
    def pair(figure: str, unit: int, digits: int) -> str:
        ours, by_hand = (statistics.median(run[side][figure] for run in runs) / unit for side in ("ours", "by_hand"))
        return f"{ours:,.{digits}f} ({by_hand:,.{digits}f})"

    return [
        str(len(runs)),
        pair("first_write_s", 1, 1) if runs[0]["ours"].get("first_write_s") else "",
        pair("service_s", 1, 1),
        format_ratio(*_ratios(runs)),
        pair("end_s", 1, 1),
        pair("sent_bytes", 2**30, 1) if runs[0]["ours"]["sent_bytes"] else "",
        pair("memory_bytes", 2**20, 0),
        pair("disk_bytes", 2**30, 1),
        "{version}, {etcd}".format(**runs[0]["conditions"]),
    ]


def render(results: Iterable[Row]) -> Documents:
    """Raises RunError."""
    rows: dict[tuple[str, float, str], list[Row]] = {}
    for run in results:
        rows.setdefault((run["row"], run["gib"], run["build"]), []).append(run)
    if not rows:
        raise RunError("the file has no results")
    documents = Documents()
    for (name, gib, build), runs in rows.items():
        label = f"{gib:g} GiB, {build}: {LABELS[name]}".replace(f", {COMPILED}", "")
        if len(commits := {run["conditions"]["commit"] for run in runs}) > 1:
            raise RunError(f"{label}: the results are from several commits: {', '.join(sorted(commits))}")
        documents.set_row("recovery", [label, *_cells(runs)])
        for (row, figure), headline in RECOVERY_HEADLINES.items():
            if (row, gib, build) == (name, RECOVERY_HEADLINE_GIB, COMPILED):
                cells = [_seconds(runs, side, figure) for side in ("ours", "by_hand")]
                median, _ = _ratios(runs, figure)
                documents.set_headline("repairs", headline, cells, median)
    return documents


if __name__ == "__main__":
    sys.exit(publish("bench.recovery_page", sys.argv[1:], render))
