"""Keeping a guard running while its package is upgraded in place.

A guard restarts itself, under the same process ID, once the new version is installed and starts: `UpgradeWatcher`.

A guard without that check (the "old guard") keeps running. It runs the new `balsadm` as child processes and fails on
findings that it has no text for, so `adapt_for_old_guard` rewrites them. When it imports a module that has moved, a
stub at the old path restarts it; tools/upgrade_stubs.py adds those to the wheel.

An editable installation has no stubs. There, such a guard exits at its first late import, and systemd restarts it.
"""

from __future__ import annotations

import os
from typing import Any, Final

import balsad
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.subcommand import CONNECTION, finding_text, run_balsadm

_DRY_RUN_TIMEOUT_S: Final = 300.0
_OLD_FINDINGS: Final = {
    **dict.fromkeys(("no-leader", "alarm-space", "alarm-corrupt", "no-backup", "backup-unproven", "open-to-all"), ""),
    **dict.fromkeys(("repair-runs", "repair-unfinished", "learner-stuck"), ""),
    "applied-behind": "count",
    "backup-old": "age",
    "backup-same-disk": "path",
    "cert-expiry": "date",
    "cert-names": "host names",
    "clock-differs": "other seconds",
    "cluster-mismatch": "found wanted",
    "cron-every-minute": "line",
    "data-lost": "revision saved",
    "disk-slow": "ms",
    "fragmented": "share",
    "hash-differs": "member other revision",
    "leader-changes": "count hours",
    "member-down": "reason",
    "member-hidden": "other reason",
    "name-mismatch": "place wanted",
    "no-answer": "endpoints",
    "no-compaction": "revision",
    "peer-slow": "ms peer",
    "space-forecast": "days share",
    "stale-dirs": "days",
    "unreachable": "endpoints reason",
    "url-scheme": "wanted",
    "version-mixed": "found wanted",
}
"""The findings of `doctor` that the old guard has texts for, with the fields that each text needs."""


def adapt_for_old_guard(context: Context) -> None:
    """Replace each finding that the old guard cannot print with `tool`, whose text is one of its fields."""
    adapted = []
    for finding in context.output.findings:
        fields: dict[str, Any] = dict(finding)
        needed = _OLD_FINDINGS.get(fields["id"])
        if needed is not None and set(needed.split()) <= fields["facts"].keys():
            adapted.append(finding)
        elif "cause" not in fields:
            about = f"{fields['id']} {fields['about']}".strip()
            adapted.append({**finding, "id": "tool", "about": about, "facts": {"text": finding_text(context, fields)}})
    context.output.findings[:] = adapted


class UpgradeWatcher:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._running = _installed()

    def is_ready(self) -> bool:
        """Whether another installation has replaced the running one, and works."""
        if _installed() in (None, self._running):
            return False
        try:
            # The new version must accept the cluster file, and must not be half installed.
            arguments = ("guard", "--dry-run")
            result = run_balsadm(self._context, "guard-look", CONNECTION, *arguments, timeout_s=_DRY_RUN_TIMEOUT_S)
        except Problem:
            return False
        return bool(result["code"] == 0)


def _installed() -> tuple[int, int] | None:
    try:
        status = os.stat(balsad.__file__)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns
