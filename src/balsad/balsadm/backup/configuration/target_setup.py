"""This machine's state for a backup target: the checks before the first backup, and a full target."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.configuration.spool import Spool
from balsad.balsadm.backup.coordination.claims import Capabilities, probe_target
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.output.reporter import Reporter

_FREE_BYTES_MIN: Final = 64 << 10


def check_new_target(output: Reporter, archive: Archive, spool: Spool) -> None:
    """Before this machine's first backup to a target, report what the target does not support. Raises Problem."""
    if spool.was_used:
        return
    target = archive.target
    is_created = spool.is_new and "://" not in target.url and not os.path.isdir(target.url)
    target.check(is_new=spool.is_new)
    if is_created:
        output.add_note("backup.directory-created", path=target.url, mount=_mount_point(target.url))
    report_capabilities(output, target.url, probe_target(target, datetime.now(UTC)))


def report_capabilities(output: Reporter, url: str, capabilities: Capabilities) -> None:
    if error := capabilities.delete_error:
        output.find("not-removed", severity="info", url=url, reason=output.text.reason(error.id, error.facts))
    if capabilities.is_versioned:
        output.find("target-versioned", severity="info", url=url)
    if not capabilities.is_exclusive:
        output.find("not-exclusive", severity="info", url=url)


def _mount_point(path: str) -> str:
    while not os.path.ismount(path):
        path = os.path.dirname(path)
    return path


def is_target_full(settings: BackupSettings, archive: Archive) -> bool:
    """Whether a directory has no space left, or this machine's last write to the target failed for lack of space."""
    with suppress(OSError):
        if os.path.isdir(archive.target.url) and shutil.disk_usage(archive.target.url).free < _FREE_BYTES_MIN:
            return True
    try:
        return settings.spool(archive.target.url).is_target_full
    except Problem:
        return False  # Without a state directory, nothing on this machine has written a backup.


def changes_directory(settings: BackupSettings, archive: Archive) -> str:
    """Where an archiver queues its segments. Raises Problem."""
    return f"{settings.spool(archive.target.url).directory}-changes"
