"""`balsadm history`: the versions of a key, or the deletions below a prefix."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from typing import Final

from balsad.balsadm.backup.catalog.chain import NO_LIMIT
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED, NotPermitted, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.keys.reading import BACKUP_FLAGS, facts_of, key_of, suggest_prefix
from balsad.balsadm.cli.names import limit_of, name_of, shown
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live_deletions import live_deletions
from balsad.balsadm.history.opening.points import BACKUP, FILE
from balsad.balsadm.history.opening.reporting import period_text, time_text
from balsad.balsadm.history.opening.whole_history import whole_deletions, whole_versions
from balsad.balsadm.history.state import UNKNOWN_TIME, Deletion, State, Version, merge_loops
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import open_point
from balsad.balsadm.k8s.stored import find_stored

_PREVIEW_BYTES: Final = 200
_PREVIEW_CHARS: Final = 60


def history(context: Context) -> None:
    """All versions of a key that can still be read, the newest first; with their times where changes are stored."""
    key = key_of(context)
    limit = limit_of(context) or sys.maxsize - 1
    with open_point(context.sources, context.flags.text("at"), key) as state:
        found = [] if context.flags.on("prefix") else _versions(context, state, key, limit + 1)
        context.output.result.update(key=key, revision=state.revision, more=len(found) > limit)
        if not found and _show_deletions(context, state, key, limit):
            return
        if not found:
            suggest_prefix(context, state, key)
            raise _nothing_found(context, state.revision)
    versions = found[:limit]
    context.output.result["versions"] = [_version_facts(version) for version in versions]
    rows: list[tuple[str, ...]] = []
    for version in versions:
        if version.kv is None:
            rows.append((str(version.revision), "-", context.text("past.deleted")))
        else:
            rows.append((str(version.revision), str(version.kv.version), _preview(version.kv.value)))
    _print_table(context, ("revision", "version", "value"), rows, versions)
    if len(found) > limit:
        context.output.say("past.more-versions", limit=limit)
    if last_put := next((version for version in versions if version.kv is not None), None):
        context.output.say("past.history-next", key=quote(key), revision=last_put.point or last_put.revision)


def _nothing_found(context: Context, revision: int) -> Problem:
    """A deletion that was compacted still shows in a comparison with a backup."""
    name, is_prefix = name_of(context)
    if not is_prefix:
        return Problem("no-history", code=FAILED, key=shown(name), quoted=quote(name), revision=revision)
    command = balsadm("diff", os.fsdecode(name), "--prefix", "--from", "backup:latest", *context.given(*BACKUP_FLAGS))
    return Problem("no-deletion", code=FAILED, prefix=shown(name), revision=revision, command=command)


def _print_table(
    context: Context, columns: tuple[str, ...], rows: list[tuple[str, ...]], changes: Sequence[Version | Deletion]
) -> None:
    """Print a row for each change, after its time and its earlier timeline if any change has one."""
    if any(change.timeline for change in changes):
        columns = ("timeline", *columns)
        rows = [(change.timeline, *row) for change, row in zip(changes, rows, strict=True)]
    if any(change.time != UNKNOWN_TIME for change in changes):
        columns = ("time", *columns)
        rows = [(period_text(context.text, change.time), *row) for change, row in zip(changes, rows, strict=True)]
    context.output.table(columns, rows, header=True)


def _versions(context: Context, state: State, key: bytes, limit: int) -> list[Version]:
    found, when = context.session.call(state.history(key, limit)), context.flags.text("at")
    if when.startswith((BACKUP, FILE)) or context.flag("timeline"):
        return found
    return whole_versions(context.sources, key, found, state.revision, limit, state.revision if when else NO_LIMIT)


def _deletions(context: Context, state: State, prefix: bytes, limit: int) -> list[Deletion]:
    session, when = context.session, context.flags.text("at")
    if isinstance(state, FileState):
        source = when.partition("@")[0] if when.startswith((BACKUP, FILE)) else ""
        return [replace(deletion, source=source) for deletion in merge_loops(session.call(state.deletions(prefix)))]
    found = session.call(live_deletions(session.client, prefix, state.revision, limit))
    return merge_loops(found) if when else whole_deletions(context.sources, prefix, found, state.revision, limit)


def _show_deletions(context: Context, state: State, prefix: bytes, limit: int) -> bool:
    """For a name that is no key. Returns False if no key below it is known to have been deleted."""
    output, found = context.output, []
    with suppress(NotPermitted):
        found = _deletions(context, state, prefix, limit + 1)
    if not (deletions := found[:limit]):
        return False
    output.result.update(versions=[], deletions=list(map(_deletion_facts, deletions)), more=len(found) > limit)
    rows: list[tuple[str, ...]] = [
        (
            f"{item.first}-{item.last}".removesuffix(f"-{item.first}"),
            context.text("past.at-least", count=item.count) if item.is_estimate else str(item.count),
            shown(item.prefix) + ("" if item.is_one_key else "..."),
        )
        for item in deletions
    ]
    _print_table(context, ("revision-range", "deleted-keys", "key"), rows, deletions)
    if len(found) > limit:
        output.say("past.more-versions", limit=limit)
    _suggest_undo(context, prefix, deletions)
    return True


def _suggest_undo(context: Context, prefix: bytes, deletions: Sequence[Deletion]) -> None:
    """Print the command that undoes the largest deletion. That may be a loop too short to share a row."""
    by_timeline = groupby(deletions, lambda deletion: deletion.timeline)
    loops = (loop for _, rows in by_timeline for loop in merge_loops(rows, keys_min=2))
    largest = max(loops, key=lambda deletion: (not deletion.is_routine, deletion.count))
    before, after = largest.points
    # Between the steps of a loop, other clients may have deleted other keys.
    name = prefix if largest.first == largest.last or b"\0" in largest.prefix else largest.prefix
    flags = context.given(*BACKUP_FLAGS)
    points = ("--to", before, "--until", after)
    mode = "--deleted-only" if largest.first == largest.last else "--undelete"
    command = balsadm("rollback", os.fsdecode(name), "--prefix", *points, mode, *flags)
    text_id = "past.deletions-next" if largest.first == largest.last else "past.loop-next"
    context.output.say(text_id, revision=largest.first, last=largest.last, command=context.output.advice(command))


def _deletion_facts(deletion: Deletion) -> dict[str, object]:
    facts: dict[str, object] = {"first_revision": deletion.first, "last_revision": deletion.last}
    facts |= {"count": deletion.count, "prefix": deletion.prefix, "estimated": deletion.is_estimate}
    return facts | _origin_facts(deletion)


def _version_facts(version: Version) -> dict[str, object]:
    facts = {"revision": version.revision, "deleted": version.kv is None, **_origin_facts(version)}
    if version.point:
        facts["point"] = version.point
    return facts if version.kv is None else {**facts, **facts_of(version.kv), "value": version.kv.value}


def _origin_facts(change: Version | Deletion) -> dict[str, object]:
    """The time of a change or its bounds, and its earlier timeline. What is unknown is left out."""
    time = change.time
    times = (
        {"time": time.exact_ms} if time.exact_ms else {"time_after": time.earliest_ms, "time_before": time.latest_ms}
    )
    facts: dict[str, object] = {name: time_text(time_ms, exact=True) for name, time_ms in times.items() if time_ms}
    return facts | {"timeline": change.timeline} if change.timeline else facts


def _preview(value: bytes) -> str:
    """The beginning of a value, on one line; of an object of Kubernetes its kind."""
    if value.startswith((b"k8s", b"\0k8s")) and (stored := find_stored(value)) is not None:
        return f"{stored.kind or stored.how.value}, {len(value)} B"
    text = value[:_PREVIEW_BYTES].decode(errors="backslashreplace")
    text = "".join(char if char.isprintable() else "·" for char in text)
    is_complete = len(text) <= _PREVIEW_CHARS and len(value) <= _PREVIEW_BYTES
    return text if is_complete else text[: _PREVIEW_CHARS - len("...")] + "..."
