"""`balsadm diff`: the keys that differ between two points."""

from __future__ import annotations

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.keys.copy_diff import Point, advise_way_back, show_sides
from balsad.balsadm.cli.names import check_is_key, limit_of, name_of, shown
from balsad.balsadm.history.changes import differences
from balsad.balsadm.history.state import State
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.copy_names import open_point
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.values import decode
from balsad.balsadm.k8s.yaml_text import to_yaml
from balsad.client.messages import KeyValue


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
