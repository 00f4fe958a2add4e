"""Names that shell completion offers: members, backups and key prefixes. Each function raises Problem."""

from __future__ import annotations

import os
from typing import Final

from balsad.balsadm.invocation.context import Context

_KEYS_MAX: Final = 100
_TIMEOUT_S: Final = 2.0


def member_names(context: Context) -> list[str]:
    """The members as last seen, which needs no connection: their names are wanted most when they are down."""
    recorded = context.session.recorded
    if recorded:
        return list(recorded[-1].names)
    listed = context.session.call(context.session.client.cluster.members(linearizable=False, timeout=_TIMEOUT_S))
    return [member.name for member in listed.members]


def backup_names(context: Context) -> list[str]:
    """The newest first."""
    from balsad.balsadm.backup.formats.manifest import FILE_NAME

    files = (item.name.partition("/") for item in context.backups.target(patient=False).list())
    return ["latest", *sorted((backup for backup, _, name in files if name == FILE_NAME), reverse=True)]


def key_prefixes(context: Context, typed: str) -> list[str]:
    """The keys that start with `typed`, each cut after its next slash. One request each, however many keys it has."""
    prefix = os.fsencode(typed)
    prefixes: list[str] = []
    start = prefix or b"\0"
    while len(prefixes) < _KEYS_MAX:
        request = context.session.client.kv.get(
            start, prefix + b"\xff", limit=1, keys_only=True, serializable=True, timeout=_TIMEOUT_S
        )
        keys = context.session.call(request).kvs
        if not keys:
            break
        segment, slash, _ = keys[0].key[len(prefix) :].partition(b"/")
        prefixes.append(os.fsdecode(prefix + segment + slash))
        start = prefix + segment + (b"0" if slash else b"\0")  # "0" follows "/".
    return prefixes
