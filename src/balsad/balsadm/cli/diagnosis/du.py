"""`balsadm du [PREFIX]`: space usage by key prefix, in the live cluster or in a backup."""

from __future__ import annotations

from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cli.diagnosis.du_members import report_hosts, report_sizes
from balsad.balsadm.cluster.members import MemberStatus, free_db_bytes, probe_cluster
from balsad.balsadm.cluster.probing import reach
from balsad.balsadm.history.space.usage import (
    FileUsage,
    Usage,
    describe_growth,
    label,
    measure_cluster,
    measure_file,
)
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.space_advice import advising_if_stopped, report_responsible
from balsad.base.go.sizes import humanize_bytes
from balsad.ctl.go_text import bytes_of
from balsad.errors import RequestError

_DEFRAGMENT_BYTES_MIN: Final = 1 << 20


def run(context: Context) -> None:
    """Print the largest prefixes, then the parts of the db file, the members' sizes, and what uses the space.

    `usage.root` is the PREFIX argument, and is empty for all keys. `usage.is_complete` is False if some of the keys
    were not measured.
    """
    output, texts = context.output, context.text
    depth, limit = context.flags.number("depth"), context.flags.number("limit")
    for flag, value in (("depth", depth), ("limit", limit)):
        if value < 0:
            raise Problem("du-negative", code=USAGE, flag=flag, value=value)
    usage = _measure(context, bytes_of(context.args[0] if context.args else ""), depth)
    members = [] if context.flags.text("at") else _add_largest_file(context, usage)
    everything = usage.largest()  # all prefixes, the largest first
    shown = everything[: limit or None]
    keys, size = sum(part.keys for part in everything), sum(part.size for part in everything)
    output.result.update(revision=usage.revision, recent_revisions=usage.recent_revisions, keys=keys, size=size)
    output.result["complete"] = usage.is_complete
    output.result["prefixes"] = [
        {"prefix": part.prefix, "keys": part.keys, "size": part.size, "written": part.written} for part in shown
    ]
    rows = [
        (label(texts, part.prefix), str(part.keys), humanize_bytes(part.size), humanize_bytes(part.written))
        for part in shown
    ]
    output.table(("prefix", "keys", "size", "recently-written"), rows, header=True)
    if len(shown) < len(everything):
        output.say("du.more", count=len(everything) - len(shown))
    output.say("du.total", keys=keys, size=humanize_bytes(size), revision=usage.revision)
    if usage.file is not None:
        _report_file(context, usage.file, size if usage.is_complete and not usage.root else None)
    if members:
        report_sizes(context, members)
    # Name the cause of the size: old revisions, or else the prefix or kind that has most of the current bytes.
    if usage.is_mostly_history():
        _report_history(context, usage)
    else:
        report_responsible(output, usage.responsible, size)
    if growth := describe_growth(texts, usage):
        output.line(growth)
    if not usage.is_complete:
        output.note("du.partial")
    if members and not usage.root:
        report_hosts(context, members)


def _add_largest_file(context: Context, usage: Usage) -> list[MemberStatus]:
    """Set `usage.file` from the member with the largest db file, and return the members that respond.

    Each other member gets a note. Newer releases report their size only to an administrator.
    """
    session = context.session
    try:
        members = session.loop.run(probe_cluster(session.client, session.timeout_s))
    except RequestError as error:
        context.output.note("du.no-file-size", reason=str(error))
        return []
    alive = [member for member in members if member.is_alive]
    statuses = [member.status for member in alive if member.status is not None]
    if largest := max(statuses, key=lambda status: status.dbSize, default=None):
        usage.file = FileUsage(largest.dbSize, free=free_db_bytes(largest))
    for member in members:
        if not member.is_alive:
            context.output.note("du.no-file-size", reason=f"{member.name}: {member.error or member.role}")
    return alive


def _report_file(context: Context, file: FileUsage, current: int | None) -> None:
    """Print the parts of the db file: current keys, history, free pages, and the rest.

    `current` is the size of all current keys; None unless all were measured. A running member reports only its free
    pages, and a file only its history. An unknown part is included in the rest.
    """
    parts = {"current": current, "history": file.history, "free": file.free}
    known = {name: size for name, size in parts.items() if size is not None}
    known["other"] = max(0, file.size - sum(known.values()))
    context.output.result["file"] = {"size": file.size, **known}
    # The label of the rest depends on which unknown parts it includes.
    if current is None or (file.history is None and file.free is None):
        other_text_id = "du.part.other-keys"
    else:
        other_text_id = "du.part.other-live" if file.history is None else "du.part.other"
    rows = [
        (context.text(other_text_id if name == "other" else f"du.part.{name}"), humanize_bytes(size))
        for name, size in known.items()
    ]
    context.output.say("du.file", size=humanize_bytes(file.size))
    context.output.table(("part", "size"), rows)
    # Advise a defragmentation if more than half of the file is free, unless the file is tiny.
    if file.free is not None and 2 * file.free > file.size > _DEFRAGMENT_BYTES_MIN:
        context.output.say("du.mostly-free", command=context.output.advice(balsadm("recover space", "--dry-run")))


def _report_history(context: Context, usage: Usage) -> None:
    """Say that old revisions use most of the space: under which prefix if that is known, or else how to free it."""
    tree = usage.file.history_prefix if usage.file else None
    if tree is None:
        context.output.say("du.mostly-history", command=context.output.advice(balsadm("recover space", "--dry-run")))
    else:
        context.output.say("du.history-prefix", prefix=label(context.text, tree.prefix), size=humanize_bytes(tree.size))


def _measure(context: Context, root: bytes, depth: int) -> Usage:
    """Measure the keys below `root`: in the running cluster or, with --at, in a backup or a file."""
    point = context.flags.text("at")
    if not point:
        with advising_if_stopped(context.session, context.output):
            context.session.call(reach(context.session.client, context.session.timeout_s))
            return context.session.call(measure_cluster(context.session.client, root, depth))
    from balsad.balsadm.history.file import reading
    from balsad.balsadm.history.opening.sources import names_source, snapshot_file

    # --at names either a backup or a file, or else a time or a revision to look up in the backups.
    backup, when = (point, "") if names_source(context.sources, point) else ("backup:latest", point)
    with snapshot_file(context.sources, backup, when, needs_users=False) as path, reading(backup):
        return measure_file(path, root, depth)
