"""Copies of keys that a command is about to delete, to put them back byte for byte.

    deleted/20261218-153100/keys.jsonl     {"cluster": "prod", "revision": 48211907}
                                           {"key": BASE64, "value": BASE64, "mod_revision": 7, ..., "lease": 0}

The copies include secrets, so only the owner may read the directory and the file.
"""

from __future__ import annotations

import json
import os
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any, BinaryIO, Final

from balsad.balsadm.base.files import persist
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import new_dir, state_dir
from balsad.balsadm.history.state import Version
from balsad.base.go.errors import reason
from balsad.client.messages import KeyValue

DIRECTORY: Final = "deleted"
FILE: Final = "keys.jsonl"
_NUMBERS: Final = ("create_revision", "mod_revision", "version", "lease")


class Copy:
    """A saved copy: a state that has only these keys. Values are read on demand. Raises Problem."""

    def __init__(self, path: str) -> None:
        self.source = path
        self._rows: dict[bytes, tuple[int, int]] = {}
        """By key: its mod_revision, and the offset of its line."""
        with self._reading() as file:
            self.facts: Mapping[str, Any] = json.loads(file.readline())
            self.revision = int(self.facts["revision"])
            offset = file.tell()
            for line in file:
                if line.endswith(b"\n"):  # The key of an unfinished line was not deleted.
                    kv = _parse(line)
                    self._rows[kv.key] = (kv.mod_revision, offset)
                offset += len(line)

    @contextmanager
    def _reading(self) -> Iterator[BinaryIO]:
        try:
            with open(self.source, "rb") as file:
                yield file
        except OSError as error:
            raise Problem("unreadable", path=self.source, reason=reason(error)) from error
        except (ValueError, KeyError, TypeError) as error:
            raise Problem("unreadable", path=self.source, reason=f"it is no copy of balsadm ({error})") from error

    async def keys(self, prefix: bytes) -> dict[bytes, int]:
        return {key: self._rows[key][0] for key in sorted(self._rows) if key.startswith(prefix)}

    async def load(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        kvs = {}
        with self._reading() as file:
            for key in keys:
                if key in self._rows:
                    file.seek(self._rows[key][1])
                    kvs[key] = _parse(file.readline())
        return kvs

    async def history(self, key: bytes, limit: int) -> list[Version]:
        return [Version(kv.mod_revision, kv) for kv in (await self.load([key])).values()][:limit]


def _parse(line: bytes) -> KeyValue:
    row = json.loads(line)
    return KeyValue(key=b64decode(row["key"]), value=b64decode(row["value"]), **{name: row[name] for name in _NUMBERS})


def _row(kv: KeyValue) -> dict[str, object]:
    texts = {"key": b64encode(kv.key).decode(), "value": b64encode(kv.value).decode()}
    return {**texts, **{name: getattr(kv, name) for name in _NUMBERS}}


def keep_copy(
    environ: Mapping[str, str], now: datetime, facts: Mapping[str, Any], kvs: Iterable[KeyValue] = ()
) -> tuple[str, str]:
    """Write a copy and sync it; returns its id and its file. Raises Problem."""
    above = state_dir(environ, DIRECTORY)
    directory = new_dir(above, now.strftime("%Y%m%d-%H%M%S"))
    path = os.path.join(directory, FILE)
    _append(path, [dict(facts), *map(_row, kvs)], directory)
    return os.path.basename(directory), path


def extend_copy(path: str, kvs: Iterable[KeyValue]) -> None:
    """Add keys to a copy and sync it. Raises Problem."""
    _append(path, map(_row, kvs))


def _append(path: str, rows: Iterable[Mapping[str, object]], *new_directories: str) -> None:
    flags = os.O_WRONLY | (os.O_CREAT | os.O_EXCL if new_directories else os.O_APPEND)
    try:
        with open(os.open(path, flags, 0o600), "w") as file:
            file.writelines(json.dumps(row) + "\n" for row in rows)
        persist(path, *new_directories)
    except OSError as error:
        raise Problem("cannot-write", path=path, reason=reason(error)) from error


def read_copy(environ: Mapping[str, str], name: str) -> Copy:
    """Raises Problem, which lists the existing IDs."""
    above = state_dir(environ, DIRECTORY)
    known = sorted(os.listdir(above), reverse=True)
    if name not in known:
        raise Problem("no-copy", code=USAGE, name=name, path=above, known=", ".join(known[:10]) or "-")
    return Copy(os.path.join(above, name, FILE))
