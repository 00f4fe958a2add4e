"""Snapshots of other tools in `backup list` and `backup verify`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import closing
from datetime import UTC, datetime

from balsad.balsadm.backup.catalog.archive import LATEST
from balsad.balsadm.backup.catalog.listing import list_needed
from balsad.balsadm.backup.formats.manifest import format_time
from balsad.balsadm.backup.full.run import read_revisions
from balsad.balsadm.backup.verification.restore_test import RestoreTest
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import FAILED, NotASnapshot, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.opening.data_dir import data_dir_of
from balsad.balsadm.history.opening.sources import is_file, snapshot_file, stored_snapshot
from balsad.balsadm.history.opening.stored_snapshots import (
    StoredSnapshot,
    find_snapshot,
    list_snapshots,
    newest_snapshot,
)
from balsad.balsadm.history.opening.v2_keys import read_v2
from balsad.balsadm.invocation.context import Context
from balsad.base.go.sizes import humanize_bytes

_PAGE_BYTES_MIN = 512


def print_snapshots(context: Context, snapshots: Sequence[StoredSnapshot]) -> None:
    if not snapshots:
        return
    now, rows, listed = datetime.now(UTC), [], []
    for item in (snapshot.item for snapshot in snapshots):
        modified = datetime.fromtimestamp(item.modified, UTC)
        listed.append({"name": item.name, "modified": format_time(modified), "size": item.size})
        rows.append((item.name, context.text.ago(now - modified), humanize_bytes(item.size)))
    context.output.result["snapshots"] = listed
    context.output.say("snapshots.found")
    context.output.table(("snapshot", "age", "size"), rows, header=True)


def selected_snapshot(context: Context, name: str) -> str:
    """The snapshot that `backup verify NAME` means; `latest` is the last modified one. Empty if there is none."""
    if name != LATEST:
        return name if is_file(name) or find_snapshot(context.backups, name) else ""
    archive = context.backups.recent_archive()
    snapshots = list_snapshots(archive.target, list_needed(archive))
    if snapshots:
        context.output.say("snapshots.newest", count=len(snapshots), url=archive.target.url)
    return newest_snapshot(snapshots, context.output).url if snapshots else ""


def ignore_backup_flags(context: Context, source: str, *, uses_target: bool) -> None:
    """Warn of a flag that applies only to balsadm's own backups, if the source is a file.

    `uses_target`: the command needs the target even for a local file, as a new cluster does for its first revision.
    """
    if not context.given("identity", "target"):
        return
    if (stored := stored_snapshot(context.backups, source)) is not None:
        context.ignore_flags("identity", because=stored.url)
    elif is_file(source):
        path = os.path.abspath(source.removeprefix("file:"))
        context.ignore_flags("identity", *([] if uses_target else ["target"]), because=path)


def verify_snapshot(context: Context, name: str) -> None:
    """Always a restore test: a snapshot has no manifest to compare it with. Nothing is written beside it."""
    context.reject_flags("changes", because=name)
    ignore_backup_flags(context, name, uses_target=name not in context.args)
    try:
        _test_restore(context, name)
    except NotASnapshot as problem:
        problem.code = FAILED  # The command line is right, and the check has found a fault.
        raise


def _test_restore(context: Context, name: str) -> None:
    output, expect = context.output, context.backups.table.get("expect", {})
    with snapshot_file(context.sources, name) as path, scratch_dir(os.environ, "drills") as scratch:
        name = str(output.result.pop("backup"))
        size, link = os.path.getsize(path), os.path.join(scratch, "snapshot.db")
        require_space(scratch, size)
        os.symlink(os.path.abspath(path), link)
        data_dir = data_dir_of(path)
        v2_count = len(read_v2(data_dir).key_set().entries) if data_dir else 0
        revision = read_revisions(path, name)[0]
        try:
            with closing(RestoreTest()) as restore_test:
                verdict = restore_test.run(link, revision, lambda: None, expect, read_all=context.flags.on("read-all"))
        except Problem as problem:
            problem.facts |= {field: name for field, value in problem.facts.items() if value == link}
            raise
    output.result.update(name=name, drilled=True, parts=0, keys=verdict.keys, revision=revision)
    for prefix, (count, wanted) in verdict.missing.items():
        output.find("keys-missing", severity="error", prefix=prefix, count=count, wanted=wanted)
    if not verdict.missing:
        output.say("snapshots.verified", name=name, revision=revision, keys=verdict.keys)
    if v2_count:
        output.say("snapshots.v2-keys", count=v2_count)
    has_only_v2_keys = v2_count and not verdict.keys  # Their files have checksums of their own.
    lacks_checksum = size % _PAGE_BYTES_MIN == 0  # A checksum would follow the last whole page.
    if lacks_checksum and not has_only_v2_keys:
        output.find("snapshot-without-checksum", about=name)
    if not (verdict.keys or v2_count):
        output.find("snapshot-without-keys", about=name)
