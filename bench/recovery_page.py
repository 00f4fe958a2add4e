"""Write the recovery benchmark into docs/PERFORMANCE.md and the READMEs: `python -m bench.recovery_page run.ndjson`.

The files mark their part with `<!-- bench-recovery -->` and `<!-- end -->`. Nothing is written unless the results of
each table are from one commit, and the compiled build has every row at some size.
"""

from __future__ import annotations

import json
import re
import statistics
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from bench.contenders import COMPILED, ROOT
from bench.page import PAGE, Row, RunError, markdown_table, with_range

LABELS: Final = {
    "restore-backup": "`restore` from a backup",
    "restore-file": "`restore` from a snapshot file",
    "member": "`recover member`",
    "member-outage": "`recover` alone, after a lost member",
    "quorum": "`recover quorum`",
    "quorum-outage": "`recover` alone, after a lost majority",
    "backup": "`backup run`",
}
HEADLINES: Final = {
    "README.md": (
        "Time until service, with {gib:g} GiB on three members of etcd ([details](docs/PERFORMANCE.md#recovery)):\n\n"
        "| Repair, median of {runs} runs (range) | balsadm, with all checks | A script without checks |"
    ),
    "README.zh.md": (
        "三个 etcd 成员、{gib:g} GiB 数据时，恢复服务所需的时间（[详情](docs/PERFORMANCE.md#recovery)）：\n\n"
        "| 修复，{runs} 次运行的中位数（范围） | balsadm，包含全部检查 | 不做检查的脚本 |"
    ),
}
_HEADLINE_NAMES: Final = ("restore-file", "member")
"""balsadm and the script start from the same source in these rows."""
_HEADLINE_ROWS: Final = """
|---|---|---|
| `restore` | {restore[0]} s | {restore[1]} s |
| `recover member` | {member[0]} s | {member[1]} s |"""
_COLUMNS: Final = (
    "Runs",
    "Until service, s",
    "Ratio",
    "Until the command ends, s",
    "Traffic, GiB",
    "Memory, MiB",
    "Disk, GiB",
)
_SIDES: Final = ("ours", "by_hand")
_PART: Final = re.compile(r"(<!-- bench-recovery -->\n).*?(<!-- end -->)", re.DOTALL)

Results = dict[tuple[str, float], dict[str, list[Row]]]
"""The runs by build and size, then by row."""


def read_results(lines: Iterable[str]) -> Results:
    results: Results = {}
    for row in map(json.loads, lines):
        results.setdefault((row["build"], row["gib"]), {}).setdefault(row["row"], []).append(row)
    return results


def _cells(label: str, runs: Sequence[Row]) -> list[str]:
    def pair(figure: str, unit: int, digits: int) -> str:
        ours, by_hand = (statistics.median(run[side][figure] for run in runs) / unit for side in _SIDES)
        return f"{ours:,.{digits}f} ({by_hand:,.{digits}f})"

    ratios = [run["ours"]["service_s"] / run["by_hand"]["service_s"] for run in runs]
    ratio = with_range(statistics.median(ratios), ratios, "{:.2f}".format, "x")
    traffic = pair("sent_bytes", 2**30, 1) if runs[0]["ours"]["sent_bytes"] else "not measured"
    sizes = [traffic, pair("memory_bytes", 2**20, 0), pair("disk_bytes", 2**30, 1)]
    return [label, str(len(runs)), pair("service_s", 1, 1), ratio, pair("end_s", 1, 1), *sizes]


def _seconds(runs: Sequence[Row], side: str) -> str:
    """The median time until service, with its range."""
    times = [run[side]["service_s"] for run in runs]
    return with_range(statistics.median(times), times, "{:.0f}".format)


def _tables(results: Results) -> str:
    """Raises RunError."""
    parts = []
    for build, gib in sorted(results, key=lambda key: (key[0] != COMPILED, key[0], -key[1])):
        runs_by_row = results[build, gib]
        conditions = [run["conditions"] for runs in runs_by_row.values() for run in runs]
        if len(commits := {condition["commit"] for condition in conditions}) > 1:
            raise RunError(f"the results at {gib:g} GiB are from several commits: {', '.join(sorted(commits))}")
        rows = (_cells(label, runs_by_row[row]) for row, label in LABELS.items() if row in runs_by_row)
        parts.append("Commit `{commit}` on {date}, with etcd {etcd}:".format(**conditions[0]))
        parts.append(markdown_table([f"{gib:g} GiB, {build}", *_COLUMNS], rows))
    return "\n\n".join(parts)


def render(results: Results, root: Path) -> dict[str, str]:
    """The new content of each file, by its path below `root`. Raises RunError."""
    sizes = {gib: rows for (build, gib), rows in results.items() if build == COMPILED}
    if not any(rows.keys() >= LABELS.keys() for rows in sizes.values()):
        raise RunError(f"the {COMPILED} build must have all rows at one size: {', '.join(LABELS)}")
    gib = max(gib for gib, rows in sizes.items() if rows.keys() >= set(_HEADLINE_NAMES))
    rows = sizes[gib]
    if len({len(rows[name]) for name in _HEADLINE_NAMES}) > 1:
        raise RunError(f"the rows {' and '.join(_HEADLINE_NAMES)} must have the same number of runs for the headline")
    restore, member = ([_seconds(rows[name], side) for side in _SIDES] for name in _HEADLINE_NAMES)
    figures = {"gib": gib, "restore": restore, "member": member, "runs": len(rows["member"])}
    parts = {name: (text + _HEADLINE_ROWS).format(**figures) for name, text in HEADLINES.items()}
    return {name: _replace_part(root / name, part) for name, part in {PAGE: _tables(results), **parts}.items()}


def _replace_part(path: Path, part: str) -> str:
    return _PART.sub(lambda match: f"{match[1]}\n{part}\n\n{match[2]}", path.read_text())


def main(arguments: Sequence[str]) -> int:
    if len(arguments) != 1:
        print("usage: python -m bench.recovery_page RUN.ndjson", file=sys.stderr)
        return 2
    try:
        files = render(read_results(Path(arguments[0]).read_text().splitlines()), ROOT)
    except (RunError, OSError, json.JSONDecodeError) as error:
        print(f"bench.recovery_page: {error}", file=sys.stderr)
        return 1
    for name, text in files.items():
        (ROOT / name).write_text(text)
        print(f"wrote {name}")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
