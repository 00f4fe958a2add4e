"""`balsadm history`: the versions of a key, or the deletions below a prefix."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED, NotPermitted, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.keys.reading import facts_of, key_of, suggest_prefix
from balsad.balsadm.cli.names import limit_of, shown
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.opening.points import BACKUP, FILE
from balsad.balsadm.history.opening.reporting import time_text
from balsad.balsadm.history.opening.stored_versions import with_stored_deletions, with_stored_versions
from balsad.balsadm.history.state import State, Version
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
            raise Problem("no-history", code=FAILED, key=shown(key), quoted=quote(key), revision=state.revision)
    versions = found[:limit]
    context.output.result["versions"] = [_version_facts(version) for version in versions]
    rows: list[tuple[str, ...]] = []
    for version in versions:
        if version.kv is None:
            rows.append((str(version.revision), "-", context.text("past.deleted")))
        else:
            rows.append((str(version.revision), str(version.kv.version), _preview(version.kv.value)))
    if any(version.time_ms for version in versions):
        rows = [(time_text(version.time_ms), *row) for version, row in zip(versions, rows, strict=True)]
        context.output.table(("time", "revision", "version", "value"), rows, header=True)
    else:
        context.output.table(("revision", "version", "value"), rows, header=True)
    if len(found) > limit:
        context.output.say("past.more-versions", limit=limit)
    last_put = next((version.revision for version in versions if version.kv is not None), 0)
    if last_put:
        context.output.say("past.history-next", key=quote(key), revision=last_put)


def _versions(context: Context, state: State, key: bytes, limit: int) -> list[Version]:
    found = context.session.call(state.history(key, limit))
    if context.flags.text("at").startswith((BACKUP, FILE)):
        return found
    return with_stored_versions(context.sources, key, found, state.revision, limit)


def _show_deletions(context: Context, state: State, prefix: bytes, limit: int) -> bool:
    """For a name that is no key. Returns False if no key below it is known to have been deleted."""
    assert isinstance(state, LiveState | FileState)
    when, output, found = context.flags.text("at"), context.output, []
    with suppress(NotPermitted):
        found = context.session.call(state.deletions(prefix, limit + 1))
        if not when:
            found = with_stored_deletions(context.sources, prefix, found, limit + 1, state.revision)
    if not (deletions := found[:limit]):
        return False
    listed = [{"first_revision": item.first, "last_revision": item.last, "count": item.count} for item in deletions]
    output.result.update(versions=[], deletions=listed, more=len(found) > limit)
    rows = [
        (time_text(item.time_ms), f"{item.first}-{item.last}".removesuffix(f"-{item.first}"), str(item.count))
        for item in deletions
    ]
    output.table(("time", "revision-range", "deleted-keys"), rows, header=True)
    if len(found) > limit:
        output.say("past.more-versions", limit=limit)
    largest = max(deletions, key=lambda deletion: deletion.count)
    source = f"{when.partition('@')[0]}@" if when.startswith((BACKUP, FILE)) else ""
    points = ("--to", f"{source}{largest.first - 1}", "--until", f"{source}{largest.last}")
    flags = context.given("target", "target-option", "identity", "timeline")
    command = balsadm("rollback", os.fsdecode(prefix), "--prefix", *points, "--deleted-only", *flags)
    output.say("past.deletions-next", revision=largest.first, command=output.advice(command))
    return True


def _version_facts(one: Version) -> dict[str, object]:
    facts: dict[str, object] = {"revision": one.revision, "deleted": one.kv is None}
    if one.time_ms:
        facts["time"] = time_text(one.time_ms, exact=True)
    return facts if one.kv is None else {**facts, **facts_of(one.kv), "value": one.kv.value}


def _preview(value: bytes) -> str:
    """The beginning of a value, on one line; of an object of Kubernetes its kind."""
    if value.startswith((b"k8s", b"\0k8s")) and (stored := find_stored(value)) is not None:
        return f"{stored.kind or stored.how.value}, {len(value)} B"
    text = value[:_PREVIEW_BYTES].decode(errors="backslashreplace")
    text = "".join(char if char.isprintable() else "·" for char in text)
    is_complete = len(text) <= _PREVIEW_CHARS and len(value) <= _PREVIEW_BYTES
    return text if is_complete else text[: _PREVIEW_CHARS - len("...")] + "..."
