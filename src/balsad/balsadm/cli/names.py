"""Names on the command line: `app/1` is a key, `app/` or `app --prefix` are all keys with that prefix."""

from __future__ import annotations

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.history.state import State, is_prefix, shown_key
from balsad.balsadm.invocation.context import Context
from balsad.ctl.go_text import bytes_of

shown = shown_key


def name_of(context: Context) -> tuple[bytes, bool]:
    """The first argument, and whether it is meant as a prefix."""
    name = bytes_of(context.args[0] if context.args else "")
    return name, context.flags.on("prefix") or is_prefix(name)


def check_is_key(context: Context, name: bytes, *states: State) -> None:
    """Raises Problem if the key does not exist but is a prefix of others: a prefix must be requested explicitly."""
    if any(context.session.call(state.load([name])) for state in states):
        return
    below = {key for state in states for key in context.session.call(state.keys(name))}
    if below:
        raise Problem("no-key-but-prefix", code=USAGE, key=shown(name), count=len(below))


def limit_of(context: Context) -> int:
    """The number of rows that are wanted; 0 means all. Raises Problem."""
    limit = context.flags.number("limit")
    if limit < 0:
        raise Problem("limit", code=USAGE, limit=limit)
    return limit


def refuse_empty(context: Context, *flags: str) -> None:
    """For commands that write: an unset shell variable must not select the default. Raises Problem."""
    for name in flags:
        flag = context.flags.flags.get(name)
        if flag is not None and flag.changed and flag.value in ("", "backup:", [], [""]):
            raise Problem("empty-value", code=USAGE, name=f"--{name}")
