"""This machine's state for a backup target: its spool, the checks before the first backup, and a full target."""

from __future__ import annotations

import hashlib
import os
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from balsad.balsadm.backup import settings
from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.claims import Capabilities, probe_target
from balsad.balsadm.backup.spool import Spool
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.invocation.context import Context

_FREE_BYTES_MIN: Final = 64 << 10


def spool_of(context: Context, archive: Archive) -> Spool:
    """Each pair of cluster and target has its own spool. Raises Problem."""
    directory = settings.settings_of(context).get("spool") or state_dir(os.environ, "spool")
    name = hashlib.sha256(f"{context.session.connection.title}\0{archive.target.url}".encode()).hexdigest()[:16]
    return Spool(os.path.join(directory, name))


def check_new_target(context: Context, archive: Archive, spool: Spool) -> None:
    """Before this machine's first backup to a target, report what the target does not support. Raises Problem."""
    if spool.was_used:
        return
    target = archive.target
    is_created = spool.is_new and "://" not in target.url and not os.path.isdir(target.url)
    target.check(is_new=spool.is_new)
    if is_created:
        context.output.note("backup.directory-created", path=target.url, mount=_mount_point(target.url))
    report_capabilities(context, target.url, probe_target(target, datetime.now(UTC)))


def report_capabilities(context: Context, url: str, capabilities: Capabilities) -> None:
    if error := capabilities.delete_error:
        context.output.find("not-removed", severity="info", url=url, reason=context.text.reason(error.id, error.facts))
    if not capabilities.is_exclusive:
        context.output.find("not-exclusive", severity="info", url=url)


def _mount_point(path: str) -> str:
    while not os.path.ismount(path):
        path = os.path.dirname(path)
    return path


def is_target_full(context: Context, archive: Archive) -> bool:
    """Whether a directory has no space left, or this machine's last write to the target failed for lack of space."""
    with suppress(OSError):
        if os.path.isdir(archive.target.url) and shutil.disk_usage(archive.target.url).free < _FREE_BYTES_MIN:
            return True
    try:
        return spool_of(context, archive).is_target_full
    except Problem:
        return False  # Without a state directory, nothing on this machine has written a backup.
