"""Write the recovery benchmark into docs/PERFORMANCE.md and the READMEs: `python -m bench.recovery_page run.ndjson`.

The files mark their part with `<!-- bench-recovery -->` and `<!-- end -->`. Nothing is written unless all results are
from one commit, and the compiled build has every row at some size.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from bench.contenders import COMPILED, ROOT
from bench.page import PAGE, Row, RunError, markdown_table

LABELS: Final = {
    "restore-backup": "`restore` from a backup",
    "restore-file": "`restore` from a snapshot file",
    "member": "`recover member`",
    "quorum": "`recover quorum`",
    "backup": "`backup run`",
}
HEADLINES: Final = {
    "README.md": (
        "With {gib:g} GiB on three members of etcd, `balsadm restore` brings the service back in {restore[0]:.0f} s,"
        " and `recover member`\nin {member[0]:.0f} s, with all checks. The same procedures as a script without checks"
        " take {restore[1]:.0f} s and {member[1]:.0f} s ([details](docs/PERFORMANCE.md#recovery))."
    ),
    "README.zh.md": (
        "在三个 etcd 成员、{gib:g} GiB 数据的集群上，包含全部检查，`balsadm restore` 用 {restore[0]:.0f} 秒恢复服务，"
        "`recover member` 用 {member[0]:.0f} 秒。\n同样的步骤写成不做检查的脚本，分别需要 {restore[1]:.0f} 秒和"
        " {member[1]:.0f} 秒（[详情](docs/PERFORMANCE.md#recovery)）。"
    ),
}
_COLUMNS: Final = ("Until service, s", "Ratio", "Until the command ends, s", "Traffic, GiB", "Memory, MiB", "Disk, GiB")
_PART: Final = re.compile(r"(<!-- bench-recovery -->\n).*?(<!-- end -->)", re.DOTALL)

Results = dict[tuple[str, float], dict[str, Row]]
"""By build and size, then by row. A row that was repeated counts with its last result."""


def read_results(lines: Iterable[str]) -> Results:
    results: Results = {}
    for row in map(json.loads, lines):
        results.setdefault((row["build"], row["gib"]), {})[row["row"]] = row
    return results


def _cells(label: str, row: Row) -> list[str]:
    def pair(figure: str, unit: int, digits: int) -> str:
        return f"{row['ours'][figure] / unit:,.{digits}f} ({row['by_hand'][figure] / unit:,.{digits}f})"

    ratio = row["ours"]["service_s"] / row["by_hand"]["service_s"]
    sizes = [pair("sent_bytes", 2**30, 1), pair("memory_bytes", 2**20, 0), pair("disk_bytes", 2**30, 1)]
    return [label, pair("service_s", 1, 1), f"{ratio:.2f}x", pair("end_s", 1, 1), *sizes]


def _tables(results: Results) -> str:
    """Raises RunError."""
    conditions = [row["conditions"] for rows in results.values() for row in rows.values()]
    if len(commits := {condition["commit"] for condition in conditions}) > 1:
        raise RunError(f"the results are from several commits: {', '.join(sorted(commits))}")
    parts = ["The figures come from one run of commit `{commit}` on {date}, with etcd {etcd}.".format(**conditions[0])]
    for build, gib in sorted(results, key=lambda key: (key[0] != COMPILED, key[0], -key[1])):
        rows = (_cells(label, results[build, gib][row]) for row, label in LABELS.items() if row in results[build, gib])
        parts.append(markdown_table([f"{gib:g} GiB, {build}", *_COLUMNS], rows))
    return "\n\n".join(parts)


def render(results: Results, root: Path) -> dict[str, str]:
    """The new content of each file, by its path below `root`. Raises RunError."""
    sizes = [gib for (build, gib), rows in results.items() if build == COMPILED and rows.keys() >= LABELS.keys()]
    if not sizes:
        raise RunError(f"the {COMPILED} build must have all rows at one size: {', '.join(LABELS)}")
    rows = results[COMPILED, max(sizes)]
    restore, member = (
        [rows[name][side]["service_s"] for side in ("ours", "by_hand")] for name in ("restore-backup", "member")
    )
    parts = {name: text.format(gib=max(sizes), restore=restore, member=member) for name, text in HEADLINES.items()}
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
