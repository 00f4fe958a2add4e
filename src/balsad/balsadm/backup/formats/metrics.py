"""Backup metrics, as a file for node_exporter's textfile collector."""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Final

from balsad.balsadm.base.files import PUBLIC_FILE, replace_file
from balsad.balsadm.base.problem import os_errors_as

HELP: Final = {
    "last_run_timestamp_seconds": "When the last backup run ended.",
    "last_run_success": "Whether the last run produced a verified backup.",
    "last_proven_timestamp_seconds": "When the newest verified backup was taken.",
    "size_bytes": "Stored size of the newest backup.",
    "keys": "Number of keys in the newest backup.",
    "duration_seconds": "Duration of the last backup run.",
    "changes_stored_timestamp_seconds": "When the target last had all revisions of the cluster.",
    "copy_last_run_success": "Whether the last run produced a verified backup in the second target.",
    "copy_last_proven_timestamp_seconds": "When the newest verified backup in the second target was taken.",
    "copy_changes_stored_timestamp_seconds": "When the second target last had all revisions of the cluster.",
    "guard_last_look_timestamp_seconds": "When a guard last checked the cluster.",
    "guard_stopped": "Whether automatic repairs are stopped until an operator resumes them.",
}
_LINE: Final = re.compile(r"balsad_(?:backup_)?(\w+)\{cluster=\"(.*)\"\} (\S+)")


def full_name(metric: str) -> str:
    return f"balsad_{metric}" if metric.startswith("guard_") else f"balsad_backup_{metric}"


def write_metrics(
    path: str, cluster: str, values: Mapping[str, float], *, is_copy: bool = False, has_copy: bool = True
) -> None:
    """Update these metrics; the others, and those of other clusters, are retained. Raises Problem.

    The second target has metrics of its own: with a label, it would hide a failing first one from a rule with `max`.
    """
    if is_copy:
        values = {f"copy_{metric}": value for metric, value in values.items()}
    known: dict[tuple[str, str], str] = {}  # the values, by metric and cluster
    with os_errors_as("cannot-write-metrics", path=path), ExitStack() as lock:
        # An archiver and its full backups write the same file.
        directory = os.open(os.path.dirname(os.path.abspath(path)), os.O_RDONLY | os.O_DIRECTORY)
        lock.callback(os.close, directory)
        fcntl.flock(directory, fcntl.LOCK_EX)
        if os.path.exists(path):
            with open(path, errors="replace") as file:
                known = {(match[1], match[2]): match[3] for line in file if (match := _LINE.match(line))}
        name = cluster.replace("\\", r"\\").replace('"', r"\"")
        known |= {(metric, name): f"{value:.10g}" for metric, value in values.items()}
        if not has_copy:  # The metrics of a removed target would raise an alert forever.
            known = {
                (metric, owner): value
                for (metric, owner), value in known.items()
                if not (owner == name and metric.startswith("copy_"))
            }
        replace_file(path, _format_metrics(known).encode(), PUBLIC_FILE)


def _format_metrics(values: Mapping[tuple[str, str], str]) -> str:
    """Write values, by metric and cluster, in Prometheus' text format."""
    lines = []
    for metric, text in HELP.items():
        name = full_name(metric)
        rows = [
            f'{name}{{cluster="{cluster}"}} {value}'
            for (row_metric, cluster), value in values.items()
            if row_metric == metric
        ]
        if rows:
            lines += [f"# HELP {name} {text}", f"# TYPE {name} gauge", *rows]
    return "".join(f"{line}\n" for line in lines)
