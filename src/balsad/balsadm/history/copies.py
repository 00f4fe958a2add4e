"""Copies of keys that a command is about to delete, to put them back byte for byte.

    deleted/20261218-153100/keys.jsonl     {"cluster": "prod", "revision": 48211907}
                                           {"key": BASE64, "value": BASE64, "mod_revision": 7, ..., "lease": 0}

The copies include secrets, so only the owner may read the directory and the file.
"""

from __future__ import annotations

import json
import os
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from balsad.balsadm.base.problem import USAGE, Problem, reason
from balsad.balsadm.base.state_dir import new_dir, state_dir
from balsad.balsadm.history.state import Version
from balsad.client.messages import KeyValue

DIRECTORY: Final = "deleted"
FILE: Final = "keys.jsonl"
_NUMBERS: Final = ("create_revision", "mod_revision", "version", "lease")


class Copy:
    """A saved copy: a state that has only these keys."""

    def __init__(self, source: str, facts: Mapping[str, Any], kvs: Iterable[KeyValue]) -> None:
        self.source = source
        self.facts = facts
        self.revision = int(facts["revision"])
        self._kvs = {kv.key: kv for kv in kvs}

    async def keys(self, prefix: bytes) -> dict[bytes, int]:
        return {key: self._kvs[key].mod_revision for key in sorted(self._kvs) if key.startswith(prefix)}

    async def load(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        return {key: self._kvs[key] for key in keys if key in self._kvs}

    async def history(self, key: bytes, limit: int) -> list[Version]:
        kv = self._kvs.get(key)
        return [] if kv is None else [Version(kv.mod_revision, kv)][:limit]


def keep_copy(
    environ: Mapping[str, str], now: datetime, facts: Mapping[str, Any], kvs: Iterable[KeyValue]
) -> tuple[str, str]:
    """Write a copy and sync it; returns its id and its file. Raises Problem."""
    above = state_dir(environ, DIRECTORY)
    directory = new_dir(above, now.strftime("%Y%m%d-%H%M%S"))
    path = os.path.join(directory, FILE)
    lines = [dict(facts)]
    for kv in kvs:
        texts = {"key": b64encode(kv.key).decode(), "value": b64encode(kv.value).decode()}
        lines.append({**texts, **{field: getattr(kv, field) for field in _NUMBERS}})
    try:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.writelines(json.dumps(line) + "\n" for line in lines)
            file.flush()
            os.fsync(file.fileno())
        for one in (directory, above):
            descriptor = os.open(one, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)
    except OSError as error:
        raise Problem("cannot-write", path=path, reason=reason(error)) from error
    return os.path.basename(directory), path


def read_copy(environ: Mapping[str, str], name: str) -> Copy:
    """Raises Problem, which lists the existing IDs."""
    above = state_dir(environ, DIRECTORY)
    known = sorted(os.listdir(above), reverse=True)
    if name not in known:
        raise Problem("no-copy", code=USAGE, name=name, path=above, known=", ".join(known[:10]) or "-")
    path = os.path.join(above, name, FILE)
    try:
        with open(path) as file:
            facts, *rows = [json.loads(line) for line in file]
        kvs = [
            KeyValue(
                key=b64decode(row["key"]),
                value=b64decode(row["value"]),
                **{field: row[field] for field in _NUMBERS},
            )
            for row in rows
        ]
        return Copy(path, facts, kvs)
    except OSError as error:
        raise Problem("unreadable", path=path, reason=reason(error)) from error
    except (ValueError, KeyError, TypeError) as error:
        raise Problem("unreadable", path=path, reason=f"it is no copy of balsadm ({error})") from error
