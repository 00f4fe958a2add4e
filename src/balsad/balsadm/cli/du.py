"""`balsadm du [PREFIX]`: space usage by key prefix, in the live cluster or in a backup."""

from __future__ import annotations

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.sizes import humanize_bytes
from balsad.balsadm.cli.space import advising_if_stopped, report_responsible
from balsad.balsadm.cluster.probing import reach
from balsad.balsadm.history.usage import Usage, describe_growth, label, measure_cluster, measure_file
from balsad.balsadm.invocation.context import Context
from balsad.ctl.go_text import bytes_of


def run(context: Context) -> None:
    output, texts = context.output, context.text
    depth, limit = context.flags.number("depth"), context.flags.number("limit")
    for flag, value in (("depth", depth), ("limit", limit)):
        if value < 0:
            raise Problem("du-negative", code=USAGE, flag=flag, value=value)
    usage = _measure(context, bytes_of(context.args[0] if context.args else ""), depth)
    everything = usage.largest()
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
    report_responsible(context.session, output, usage.responsible, size)
    if growth := describe_growth(texts, usage):
        output.line(growth)
    if not usage.is_complete:
        output.note("du.partial")


def _measure(context: Context, root: bytes, depth: int) -> Usage:
    backup = context.flags.text("backup")
    if not backup:
        with advising_if_stopped(context.session, context.output):
            context.session.call(reach(context.session.client, context.session.timeout_s))
            return context.session.call(measure_cluster(context.session.client, root, depth))
    from balsad.balsadm.history.file import reading
    from balsad.balsadm.history.sources import snapshot_file

    with snapshot_file(context.sources, backup, needs_users=False) as path, reading(backup):
        return measure_file(path, root, depth)
