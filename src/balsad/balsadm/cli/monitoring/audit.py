"""`balsadm audit`: search the audit logs of balsad members and the guards' action log."""

from __future__ import annotations

from typing import Any, Final

from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.cli.names import limit_of, shown
from balsad.balsadm.history.audit_log import audit
from balsad.balsadm.history.audit_log.audit_rows import Keys, row_of
from balsad.balsadm.hosts.detection import find_local
from balsad.balsadm.invocation.context import Context
from balsad.base.go.errors import reason
from balsad.ctl.go_text import bytes_of

_GUARD_ENTRIES_MAX: Final = 200


def run(context: Context) -> None:
    flags = context.flags
    guards = [] if flags.texts("log") else _guard_actions(context)
    paths = flags.texts("log") or _local_log(context, is_needed=not guards)
    limit = limit_of(context)
    oldest_first = flags.on("oldest-first")
    wanted = audit.AuditFilter.asked(
        bytes_of(context.args[0] if context.args else ""),
        prefix=bytes_of(flags.text("prefix")),
        user=flags.text("user"),
        address=flags.text("address"),
        call=flags.text("call"),
        since=flags.text("since"),
        until=flags.text("until"),
        refused=flags.on("refused"),
    )
    try:
        # One entry beyond the limit shows whether there are more.
        matches = audit.search(paths, wanted, limit=limit and limit + 1, newest_first=not oldest_first)
    except OSError as error:
        path = error.filename or paths[0]
        raise Problem("audit-unreadable", code=FAILED, path=path, reason=reason(error)) from error
    if guard_matches := [entry for entry in guards if wanted.fits(entry)]:
        matches = sorted([*matches, *guard_matches], key=lambda entry: str(entry["time"]), reverse=not oldest_first)
    more = bool(limit) and len(matches) > limit
    entries = matches[:limit] if more else matches
    context.output.result.update(files=list(paths), more=more, entries=entries)
    if not entries:
        context.output.say("audit.none" if paths else "audit.none-of-guards", files=", ".join(paths))
    context.output.table(
        ("time", "who", "call", "what", "revision", "result"),
        [_row(context, entry, wanted) for entry in entries],
        header=True,
    )
    if more:
        context.output.say("audit.more", limit=limit)


def _guard_actions(context: Context) -> list[dict[str, Any]]:
    """The automatic actions of the cluster's guards, as audit entries."""
    from balsad.balsadm.guard.action_log import recent_entries
    from balsad.balsadm.guard.messages import audit_entries

    try:
        if context.session.connection.cluster is None:
            return []
        return audit_entries(context.text, recent_entries(context, _GUARD_ENTRIES_MAX))
    except Problem as problem:
        context.output.note(f"problem.{problem.id}", **problem.facts)
        return []


def _local_log(context: Context, *, is_needed: bool) -> list[str]:
    """The log of the member that runs here. Raises Problem if it is needed and there is none."""
    for server in find_local():
        if path := server.path("audit-log-path"):
            context.output.say("audit.chosen", path=path, name=server.name, source=server.source)
            return [path]
    if is_needed:
        raise Problem("audit-which", code=USAGE)
    return []


def _row(context: Context, entry: audit.Entry, wanted: audit.AuditFilter) -> tuple[str, ...]:
    row = row_of(entry, wanted, context.text)
    if row.lost:
        return row.time, "", "", context.text("audit.lost", count=row.lost)
    what = ", ".join(_plain(part) if isinstance(part, str) else _keys(part) for part in row.what)
    more = context.text("audit.others", count=row.more) if row.more else ""
    return _plain(row.time), _plain(row.who), row.call, what + more, row.revision, row.result


def _keys(keys: Keys) -> str:
    name = shown(keys.key) + (f" .. {shown(keys.end)}" if keys.end is not None else "")
    return f"{name} ({keys.outcome})" if keys.outcome else name


def _plain(text: str) -> str:
    return shown(text.encode("utf-8", "surrogatepass"))
