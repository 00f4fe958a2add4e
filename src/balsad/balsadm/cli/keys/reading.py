"""`balsadm get` and `balsadm ls`: keys now or at an earlier point."""

from __future__ import annotations

import os
from contextlib import AbstractContextManager, nullcontext, suppress
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cli.names import check_is_key, limit_of, name_of, shown
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.invocation.context import Context
from balsad.client.messages import KeyValue
from balsad.ctl.go_text import bytes_of

BACKUP_FLAGS: Final = ("target", "target-option", "identity", "timeline")
"""The flags that say where a point in the backups is. A suggested command needs them too."""


def get(context: Context) -> None:
    key = key_of(context)
    with _open_selected(context, key) as state:
        kv = context.session.call(state.load([key])).get(key)
        context.output.result.update(key=key, revision=state.revision)
        if kv is None:
            suggest_prefix(context, state, key)
            raise Problem("no-key", code=FAILED, key=shown(key), quoted=quote(key), revision=state.revision)
    context.output.result.update(facts_of(kv), value=kv.value)
    if context.output.format != "json":
        context.output.console.write((kv.value.hex().encode() if context.flags.on("hex") else kv.value) + b"\n")


def ls(context: Context) -> None:
    prefix, is_prefix = name_of(context)
    limit = limit_of(context)
    with _open_selected(context, prefix) as state:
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


def suggest_prefix(context: Context, state: State, name: bytes) -> None:
    """Suggest the command for a prefix if the user passed a prefix as a key."""
    with suppress(Problem):  # a user may not be permitted to read them
        if count := len(context.session.call(state.keys(name))):
            flags = context.given("at", *BACKUP_FLAGS)
            command = context.output.advice(balsadm("ls", "--prefix", os.fsdecode(name), *flags))
            context.output.note("past.keys-below", count=count, prefix=quote(name), command=command)


def key_of(context: Context) -> bytes:
    """Raises Problem for an empty key, which cannot exist."""
    if not context.args[0]:
        raise Problem("empty-key", code=USAGE)
    return bytes_of(context.args[0])


def facts_of(kv: KeyValue) -> dict[str, object]:
    """All but key and value."""
    names = ("create_revision", "mod_revision", "version", "lease")
    return {name: getattr(kv, name) for name in names}


def _open_selected(context: Context, about: bytes) -> AbstractContextManager[State]:
    """The state that --at selects. Importing the code for backups and files takes longer than a read of the cluster."""
    if not context.given("at", "timeline"):
        return nullcontext(context.session.call(LiveState.at(context.session.client, about)))
    from balsad.balsadm.invocation.copy_names import open_point

    return open_point(context.sources, context.flags.text("at"), about)
