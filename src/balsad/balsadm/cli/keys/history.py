"""`balsadm get|ls|diff|history|rollback`: keys at an earlier time."""

from __future__ import annotations

import os
import sys
from contextlib import suppress

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED, USAGE, NotPermitted, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.keys.copy_diff import Point, advise_way_back, show_sides
from balsad.balsadm.cli.names import check_is_key, limit_of, name_of, shown
from balsad.balsadm.history.changes import differences
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.points import BACKUP, FILE, with_stored, with_stored_deletions
from balsad.balsadm.history.reporting import time_text
from balsad.balsadm.history.state import State, Version
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import open_point
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.stored import find_stored
from balsad.balsadm.k8s.values import decode
from balsad.balsadm.k8s.yaml_text import to_yaml
from balsad.client.messages import KeyValue
from balsad.ctl.go_text import bytes_of


def get(context: Context) -> None:
    key = _key_of(context)
    with open_point(context.sources, context.flags.text("at"), key) as state:
        kv = context.session.call(state.load([key])).get(key)
        context.output.result.update(key=key, revision=state.revision)
        if kv is None:
            _suggest_prefix(context, state, key)
            raise Problem("no-key", code=FAILED, key=shown(key), quoted=quote(key), revision=state.revision)
    context.output.result.update(facts_of(kv), value=kv.value)
    if context.output.format != "json":
        context.output.console.write((kv.value.hex().encode() if context.flags.on("hex") else kv.value) + b"\n")


def ls(context: Context) -> None:
    prefix, is_prefix = name_of(context)
    limit = limit_of(context)
    with open_point(context.sources, context.flags.text("at"), prefix) as state:
        if not is_prefix:
            check_is_key(context, prefix, state)
        found = context.session.call(state.keys(prefix))
        if not is_prefix:
            found = {key: revision for key, revision in found.items() if key == prefix}
        keys = list(found.items())[: limit or None]
        context.output.result.update(prefix=prefix, revision=state.revision, count=len(found))
    if context.output.format == "json":
        context.output.result["keys"] = [{"key": key, "mod_revision": revision} for key, revision in keys]
    if context.output.format == "table":
        context.output.table(("key", "revision"), [(shown(key), str(revision)) for key, revision in keys])
        return
    for key, _ in keys:
        context.output.line(shown(key))
    if context.output.format == "simple" and len(found) > len(keys):
        context.output.note("restore.more", count=len(found) - len(keys))


def history(context: Context) -> None:
    """All versions of a key that can still be read, the newest first; with their times where changes are stored."""
    key = _key_of(context)
    limit = limit_of(context) or sys.maxsize - 1
    with open_point(context.sources, context.flags.text("at"), key) as state:
        found = [] if context.flags.on("prefix") else _versions(context, state, key, limit + 1)
        context.output.result.update(key=key, revision=state.revision, more=len(found) > limit)
        if not found and _show_deletions(context, state, key, limit):
            return
        if not found:
            _suggest_prefix(context, state, key)
            raise Problem("no-history", code=FAILED, key=shown(key), quoted=quote(key), revision=state.revision)
    versions = found[:limit]
    context.output.result["versions"] = [_version_facts(one) for one in versions]
    rows: list[tuple[str, ...]] = [
        (str(one.revision), "-", context.text("past.deleted"))
        if one.kv is None
        else (str(one.revision), str(one.kv.version), _preview(one.kv.value))
        for one in versions
    ]
    if any(one.time_ms for one in versions):
        rows = [(time_text(one.time_ms), *row) for one, row in zip(versions, rows, strict=True)]
        context.output.table(("time", "revision", "version", "value"), rows, header=True)
    else:
        context.output.table(("revision", "version", "value"), rows, header=True)
    if len(found) > limit:
        context.output.say("past.more-versions", limit=limit)
    alive = next((one.revision for one in versions if one.kv is not None), 0)
    if alive:
        context.output.say("past.history-next", key=quote(key), revision=alive)


def _versions(context: Context, state: State, key: bytes, limit: int) -> list[Version]:
    found = context.session.call(state.history(key, limit))
    if context.flags.text("at").startswith((BACKUP, FILE)):
        return found
    return with_stored(context.sources, key, found, state.revision, limit)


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


def _suggest_prefix(context: Context, state: State, name: bytes) -> None:
    """Suggest the command for a prefix if the user passed a prefix as a key."""
    with suppress(Problem):  # a user may not be permitted to read them
        if count := len(context.session.call(state.keys(name))):
            context.output.note("past.keys-below", count=count, prefix=quote(name))


def _version_facts(one: Version) -> dict[str, object]:
    facts: dict[str, object] = {"revision": one.revision, "deleted": one.kv is None}
    if one.time_ms:
        facts["time"] = time_text(one.time_ms, exact=True)
    return facts if one.kv is None else {**facts, **facts_of(one.kv), "value": one.kv.value}


def diff(context: Context) -> None:
    """Print the keys below a prefix that were added, changed and deleted; of one key also the lines that differ."""
    prefix, is_prefix = name_of(context)
    if not context.flags.text("from"):
        raise Problem("diff-since", code=USAGE, prefix=shown(prefix), quoted=quote(prefix))
    limit = limit_of(context)
    with (
        open_point(context.sources, context.flags.text("from"), prefix) as old,
        open_point(context.sources, context.flags.text("to"), prefix) as new,
    ):
        context.output.result.update(prefix=prefix, **{"from": old.revision, "to": new.revision})
        if not is_prefix:
            check_is_key(context, prefix, old, new)
        found = context.session.call(_kinds(old, new, prefix if is_prefix else [prefix]))
        values = [] if is_prefix else [context.session.call(state.load([prefix])).get(prefix) for state in (old, new)]
        sides = Point.of(context.flags.text("from"), old), Point.of(context.flags.text("to"), new)
        has_copy = any(side.is_copy for side in sides)
        if has_copy and found:
            advise_way_back(context, *sides, prefix if is_prefix else [prefix])
    show_differences(context, found, limit=limit, sides=sides if has_copy else None)
    if found and values:
        _show_lines(context, *values)


def _show_lines(context: Context, old: KeyValue | None, new: KeyValue | None) -> None:
    from difflib import unified_diff

    before, after = ([] if kv is None else _lines(kv.value) for kv in (old, new))
    one, other = (f"{context.text('column.revision')} {kv.mod_revision if kv else '-'}" for kv in (old, new))
    for line in unified_diff(before, after, one, other, lineterm=""):
        context.output.line(line)


def _lines(value: bytes) -> list[str]:
    """A value as lines of text: YAML for an object of Kubernetes, hex for binary data."""
    try:
        return to_yaml(decode(value)).splitlines()
    except UnreadableValueError:
        pass
    try:
        text = value.decode()
    except UnicodeDecodeError:
        text = ""
    if text and all(char.isprintable() or char in "\t\n\r" for char in text):
        return text.splitlines()
    return [value[at : at + 32].hex(" ") for at in range(0, len(value), 32)]


async def _kinds(old: State, new: State, keys: bytes | list[bytes]) -> list[tuple[bytes, str]]:
    return [(one.key, one.kind) async for one in differences(old, new, keys)]


def show_differences(
    context: Context, found: list[tuple[bytes, str]], *, limit: int = 0, sides: tuple[Point, Point] | None = None
) -> None:
    """Keys with their kind of change or, given `sides`, the side that has them; and how many there are of each."""
    counts = {kind: sum(1 for _, one in found if one == kind) for kind in ("added", "changed", "deleted")}
    context.output.result.update(counts, keys=[{"key": key, "state": kind} for key, kind in found[: limit or None]])
    shown_keys = found[: limit or None]
    if sides is not None:
        show_sides(context, found, *sides, limit)
    else:
        context.output.say("past.differences", **counts)
        rows = [(context.text(f"past.is-{kind}"), shown(key)) for key, kind in shown_keys]
        context.output.table(("state", "key"), rows)
    if len(found) > len(shown_keys):
        context.output.say("restore.more", count=len(found) - len(shown_keys))


def _key_of(context: Context) -> bytes:
    """Raises Problem for an empty key, which cannot exist."""
    if not context.args[0]:
        raise Problem("empty-key", code=USAGE)
    return bytes_of(context.args[0])


def facts_of(kv: KeyValue) -> dict[str, object]:
    """All but key and value."""
    names = ("create_revision", "mod_revision", "version", "lease")
    return {name: getattr(kv, name) for name in names}


def _preview(value: bytes) -> str:
    """The beginning of a value, on one line; of an object of Kubernetes its kind."""
    if value.startswith((b"k8s", b"\0k8s")) and (stored := find_stored(value)) is not None:
        return f"{stored.kind or stored.how.value}, {len(value)} B"
    try:
        text = value[:200].decode()
    except UnicodeDecodeError:
        text = value[:200].decode(errors="backslashreplace")
    text = "".join(char if char.isprintable() else "·" for char in text)
    return text if len(text) <= 60 and len(value) <= 200 else text[:57] + "..."
