"""`balsadm restore`: a data dir, a snapshot file, a prefix, a merge or a whole cluster from a copy of the data."""

from __future__ import annotations

import os
from contextlib import closing, suppress
from dataclasses import replace

from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cli.backup.snapshots import ignore_backup_flags
from balsad.balsadm.cli.keys.merge import merge_copy
from balsad.balsadm.cli.keys.rollback import put_back
from balsad.balsadm.cli.keys.writing import source_of_restore
from balsad.balsadm.cli.names import refuse_empty, shown
from balsad.balsadm.cli.operation import launcher, start
from balsad.balsadm.cli.repair.rebuild import (
    action_of_flags,
    advise_protection,
    known_revision,
    members_flag,
    named_cluster,
    print_hosts,
)
from balsad.balsadm.cli.repair.restore_report import restored_directory, restored_file
from balsad.balsadm.history.opening.snapshot_file import SnapshotDamaged
from balsad.balsadm.history.opening.sources import OpenedSource, names_source
from balsad.balsadm.history.opening.verifier import verify_source
from balsad.balsadm.history.writing.verified_state import verified
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import opened_copy
from balsad.balsadm.invocation.repairs.rebuild import restore_cluster
from balsad.balsadm.invocation.write_target import require_one_cluster
from balsad.balsadm.operations.member_data.archives import remove_locks, restore_options
from balsad.balsadm.operations.member_data.db_metadata import revision_of
from balsad.balsadm.operations.member_data.snapshot_export import export_snapshot
from balsad.balsadm.operations.rollback import Rollback, Undone
from balsad.balsadm.output.progress import stage
from balsad.balsadm.survey.copies.choices import record_export
from balsad.balsadm.survey.table.actions import RestoreCopy
from balsad.ctl.go_text import bytes_of
from balsad.server.offline.errors import OpsError
from balsad.server.offline.restore import snapshot_restore
from balsad.server.offline.scan_disk import ScanDisk
from balsad.server.storage.datadir import DataDir

_DESTINATIONS = ("to-dir", "to-file", "prefix", "print")
_REQUIRED_FLAGS = {"delete-new": "prefix", "without-lease": "prefix", "name": "to-dir"}
"""Flags that a restore of the whole cluster rejects, each with the destination that it needs."""
_IGNORED_FLAGS = {
    "to-dir": ("restore-leases", "delete-new", "only", "gone", "ca-key"),
    "to-file": ("restore-leases", "delete-new", "name", "members", "only", "gone", "ca-key"),
    "prefix": ("name", "members", "only", "gone", "ca-key"),
    "merge": ("name", "members", "only", "gone", "ca-key"),
    "print": ("delete-new", "name", "ca-key"),
}
"""By destination: the flags that have no effect there."""


def run(context: Context) -> None:
    try:
        _restore(context)
    except SnapshotDamaged as problem:
        problem.code = REFUSED  # like every source that fails a check
        raise


def _restore(context: Context) -> None:
    destination = _read_destination(context)
    _check_flags(context, destination)
    if destination is None:
        start(context)
    source, when = _read_source(context)
    ignore_backup_flags(context, source, uses_target=destination in (None, "print", "to-file"))
    if destination is None:
        origin = restore_cluster(launcher(context), action_of_flags(context, RestoreCopy, source), when)
        advise_protection(context, origin)
        return
    if destination == "merge":
        with opened_copy(context.sources, source, when, needs_users=False, needs_log=False) as opened:
            _report_v2_keys(context, opened)
            merge_copy(context, opened)
        return
    if destination == "to-file":
        _new_file(context)  # before a long download
    with opened_copy(context.sources, source, when, needs_users=destination != "prefix") as opened:
        if destination == "to-file":
            _report_v2_keys(context, opened)
        writers = {"to-dir": _to_dir, "to-file": _to_file, "prefix": _prefix, "print": print_hosts}
        writers[destination](context, opened)


def _read_destination(context: Context) -> str | None:
    """The name of the flag that says where the data goes; None if the whole cluster is restored."""
    chosen = [flag for flag in _DESTINATIONS if context.flags.flags[flag].changed]
    if context.flags.on("merge"):
        context.reject_flags("to-dir", "to-file", "print", "delete-new", "without-lease", because="--merge")
        refuse_empty(context, "prefix")
        return "merge"
    if len(chosen) > 1:
        raise Problem("restore-how", code=USAGE, backup=" ".join(context.args) or "latest")
    return chosen[0] if chosen else None


def _check_flags(context: Context, destination: str | None) -> None:
    """Refuse empty values, and refuse or ignore the flags that do not apply to the destination."""
    refuse_empty(context, "at", "timeline", "to-dir", "to-file", "print", "only", "members")
    if context.args and context.args[0] in ("", "backup:", "file:"):
        raise Problem("empty-value", code=USAGE, name="BACKUP")
    if destination is not None:
        if destination != "prefix" and context.flags.on("without-lease"):  # The keys would keep their leases.
            context.reject_flags("without-lease", because=f"--{destination}")
        context.ignore_flags(*_IGNORED_FLAGS[destination], because=f"--{destination}")
    else:
        for flag, required in _REQUIRED_FLAGS.items():
            if context.flags.flags[flag].changed:
                raise Problem("flag-requires", code=USAGE, flag=flag, required=required)


def _read_source(context: Context) -> tuple[str, str]:
    """The name of the copy to restore, and the value of --at; that is empty if it names the copy itself."""
    when = context.flags.text("at")
    if not context.args and not when and not context.flags.text("timeline"):
        raise Problem("arguments", code=USAGE, use="balsadm restore BACKUP | --at TIME")
    source = context.args[0] if context.args else "backup:latest"
    if not context.args and names_source(context.sources, when):
        return when, ""
    return source, when


def _report_v2_keys(context: Context, source: OpenedSource) -> None:
    """Report that the source has v2 keys, which this destination does not get."""
    if source.read_v2().saved:
        context.output.find("v2-stored-only", about=source.name)


# ---- --to-dir


def _to_dir(context: Context, source: OpenedSource) -> None:
    """Create a data dir for one member, which can be inspected or started."""
    data_dir = os.path.abspath(context.flags.text("to-dir"))
    name = context.flags.text("name") or "default"
    given_members = {member.name: member.peer_urls for member in members_flag(context).members}
    members = given_members or {name: ("http://localhost:2380",)}
    if name not in members:
        raise Problem("name-not-in-members", code=USAGE, name=name, known=", ".join(members))
    if os.path.isdir(data_dir) and os.listdir(data_dir):
        raise Problem("folder-not-empty", code=USAGE, path=data_dir)
    if context.flags.on("dry-run"):  # a new directory needs no confirmation
        context.confirm([context.text("step.to-dir", member=name, path=data_dir)])
    path = source.path
    verify_source(path, source.name)
    require_space(data_dir, os.path.getsize(path))
    try:
        with stage("progress.write", os.path.getsize(path)) as advance:
            options = replace(restore_options(path, name, members, data_dir), v2_tree=source.read_v2().saved)
            restored = snapshot_restore(options, disk=ScanDisk(advance))
        remove_locks(DataDir(data_dir).db)
    except OpsError as error:
        raise Problem("restore-failed", path=data_dir, reason=str(error)) from error
    mark_changed()
    revision = max(1, restored.revision)  # A database without keys has no rows, but its member starts at revision 1.
    context.output.result.update(path=data_dir, revision=revision, name=name)
    context.output.show(restored_directory(data_dir, name, revision, has_v2_keys=bool(options.v2_tree)))


# ---- --to-file


def _new_file(context: Context) -> str:
    """The absolute path of --to-file. Raises Problem unless it names a new file in an existing directory."""
    typed = context.flags.text("to-file")
    if typed == "-" or os.path.basename(typed) in ("", os.curdir, os.pardir):
        raise Problem("to-file-name", code=USAGE)
    path = os.path.abspath(typed)
    if os.path.lexists(path):
        raise Problem("to-file-exists", code=USAGE, path=path)
    if not os.path.isdir(os.path.dirname(path)):
        raise Problem("to-file-directory", code=USAGE, path=os.path.dirname(path))
    return path


def _to_file(context: Context, source: OpenedSource) -> None:
    target = _new_file(context)
    if context.flags.on("dry-run"):  # a new file needs no confirmation
        context.confirm([context.text("step.to-file", path=target)])
    revision = export_snapshot(
        source.path, source.name, target, known_revision(context, named_cluster(context), source)
    )
    mark_changed()
    with suppress(Problem, OSError):  # without the record, `recover` asks once which data to keep
        record_export(revision)
    context.output.result.update(path=target, revision=revision)
    context.output.show(restored_file(target, revision_of(source.path), revision))


# ---- --prefix


def _prefix(context: Context, source: OpenedSource) -> None:
    """Roll the keys below --prefix back to the source, in the running cluster."""
    require_one_cluster(context)
    prefix, deletes = bytes_of(context.flags.text("prefix")), context.flags.on("delete-new")
    with closing(source.open_state()) as old:
        if not deletes and not context.session.call(old.keys(prefix)):
            raise Problem("prefix-not-in-source", code=USAGE, prefix=shown(prefix) or "-")
        checked = context.session.call(verified(old))
        undone = Undone.ALL if deletes else Undone.ALL_BUT_CREATIONS
        selection = Rollback(context.session.client, checked, prefix, is_prefix=True, undone=undone)
        put_back(context, selection, source_of_restore(context))
