"""Searches the audit logs of members: the current file, and the rotated files beside it, compressed or not.

audit.log, audit-2026-12-22T09-52-40.117.log, audit-2026-12-21T08-11-02.530.log.gz    one log, the newest first

A file is read line by line; of each no more than the wanted number of entries is kept.
Source: api/audit/entries.py has the format of an entry.
"""

from __future__ import annotations

import base64
import gzip
import heapq
import json
import re
import zlib
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import islice
from pathlib import Path
from typing import IO, Any, Final, cast

from balsad.balsadm.base.problem import USAGE, InvalidTime, Problem
from balsad.balsadm.base.times import parse_past_time
from balsad.balsadm.history.state import is_prefix
from balsad.base.small_files import FILE_BYTES_MAX, FileTooLargeError, parse_json
from balsad.client.kv import prefix_end

_ROTATED: Final = re.compile(r"-(\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d)\.\d{3}$")
_GZIP: Final = b"\x1f\x8b"
_RANGES: Final = (b'"range_end"', b'"base64"', b'"keys"')
"""Markers of a line that may cover a key without containing it literally."""

DELETE: Final = "DeleteRange"

Entry = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Effect:
    """One operation of an entry on a key, or on the keys from it up to `end`."""

    call: str
    key: bytes | None
    """None for those keys of a lease that the entry does not list. They may be any."""
    end: bytes | None = None
    deleted: int | None = None
    """The number of keys that it has deleted; None unless it is a deletion whose result is known."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AuditFilter:
    """A filter for entries; empty fields match everything."""

    key: bytes = b""
    prefix: bytes = b""
    user: str = ""
    """A user's name, or the name in the client's certificate."""
    address: str = ""
    """An address with its port or without."""
    call: str = ""
    """A part of the name of the call, such as `put`. Case is ignored."""
    since: str = ""
    until: str = ""
    """`since` is inclusive and `until` is exclusive. Both are in the entries' format: `2026-12-23T12:40:01.123Z`."""
    refused: bool = False
    """Only requests that failed."""

    @classmethod
    def asked(cls, name: bytes = b"", *, since: str = "", until: str = "", **others: Any) -> AuditFilter:
        """A filter from user input: `app/` means all keys below it, `2h` and `15:00` are times. Raises Problem."""
        names_prefix = bool(name) and is_prefix(name)
        others["prefix"] = others.get("prefix") or (name if names_prefix else b"")
        return cls(key=b"" if names_prefix else name, since=_moment(since), until=_moment(until), **others)

    def fits(self, entry: Entry) -> bool:
        """Whether an entry matches. One that reports lost entries matches anything within the range of times."""
        time = str(entry.get("time", ""))
        if (self.since and time < self.since) or (self.until and time >= self.until):
            return False
        if "lost" in entry:
            return True
        if self.refused and entry.get("result") == "OK":
            return False
        if self.user and self.user not in (entry.get("user"), entry.get("certificate")):
            return False
        address = str(entry.get("address", ""))
        if self.address and self.address not in (address, address.rpartition(":")[0].strip("[]")):
            return False
        if self.key or self.prefix:
            return bool(self.matching_effects(entry))
        return any(self._is_call(name) for name in (*calls(entry), *(effect.call for effect in effects(entry))))

    def matching_effects(self, entry: Entry) -> list[Effect]:
        """What an entry has done to the filter's keys. In a txn, the same operation must match the key and the call."""
        is_whole_call = self._is_call(str(entry.get("call", "")))
        touching = filter(self._touches, effects(entry))
        return [effect for effect in touching if is_whole_call or self._is_call(effect.call)]

    def _is_call(self, name: str) -> bool:
        return self.call.lower() in name.lower()

    def _touches(self, effect: Effect) -> bool:
        """Whether its range includes the filter's key, or overlaps its prefix."""
        if effect.key is None or not (self.key or self.prefix):
            return True
        end = effect.key + b"\0" if effect.end is None else _end(effect.end)
        if self.key:
            return effect.key <= self.key < end
        return effect.key < _end(prefix_end(self.prefix)) and end > self.prefix

    @property
    def needle(self) -> bytes:
        """Bytes that each wanted line has, unless it has one of `_RANGES`."""
        text = (self.key or self.prefix).decode("utf-8", "replace")
        return b"" if "\ufffd" in text else json.dumps(text, ensure_ascii=False)[1:-1].encode()


def _moment(when: str) -> str:
    """A time as entries have it. Raises Problem."""
    if not when:
        return ""
    try:
        return parse_past_time(when, datetime.now(UTC)).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
    except InvalidTime as problem:
        raise Problem("audit-when", code=USAGE, text=when) from problem


class _AfterAllKeys:
    """Sorts after any key."""

    def __gt__(self, other: object) -> bool:
        return True

    def __lt__(self, other: object) -> bool:
        return False


_AFTER_ALL_KEYS: Final = cast(bytes, _AfterAllKeys())


def _end(range_end: bytes) -> bytes:
    """Convert a `range_end` to a bound that can be compared. In etcd's API, a zero byte means that there is none."""
    return _AFTER_ALL_KEYS if range_end == b"\0" else range_end


def calls(entry: Entry) -> list[str]:
    """The call, and those in a txn that were carried out."""
    return [str(entry.get("call", "")), *(str(operation["call"]) for operation in entry.get("operations", ()))]


def _changed(entry: Entry) -> list[Entry]:
    """The parts that have the keys: the entry itself, or of a txn its writes; its reads if it wrote nothing."""
    operations: list[Entry] = entry.get("operations", [])
    writes = [operation for operation in operations if operation["call"] != "Range"]
    return writes or operations or [entry]


def effects(entry: Entry) -> Iterator[Effect]:
    """The operations of an entry on keys. The end of a lease is a deletion of each of its keys.

    The keys in a transaction's conditions, and in the branch that was not taken, are left out.
    """
    has_succeeded = entry.get("result") == "OK"
    for operation in _changed(entry):
        if "key" in operation:
            end = bytes_of(operation["range_end"]) if "range_end" in operation else None
            deleted = operation.get("deleted") if has_succeeded else None
            yield Effect(str(operation.get("call", "")), bytes_of(operation["key"]), end, deleted)
    if keys := entry.get("keys"):
        yield from (Effect(DELETE, bytes_of(key), deleted=1) for key in keys)
        if (unlisted := entry.get("deleted", 0) - len(keys)) > 0:
            yield Effect(DELETE, None, deleted=unlisted)


def bytes_of(value: object) -> bytes:
    """Decode a key of an entry, which is either a string or an object with the field `base64`."""
    return base64.b64decode(value["base64"]) if isinstance(value, dict) else str(value).encode("utf-8", "surrogatepass")


def files_of(path: str) -> list[Path]:
    """A log's files, the newest first. Raises OSError when there is none."""
    current = Path(path)

    def is_rotated(file: Path) -> bool:
        name = file.name.removesuffix(".gz")
        return name.endswith(current.suffix) and _ROTATED.search(name.removesuffix(current.suffix)) is not None

    rotated = list(filter(is_rotated, current.parent.glob(f"{_escaped(current.stem)}-*")))
    # A file exists twice while it is being compressed.
    names = {file.name for file in rotated}
    rotated = [file for file in rotated if file.suffix != ".gz" or file.name.removesuffix(".gz") not in names]
    if not current.exists() and not rotated:
        current.stat()  # raises the OSError
    rotated.sort(key=lambda file: file.name, reverse=True)
    return [current, *rotated] if current.exists() else rotated


def _escaped(text: str) -> str:
    """Escape the characters that are special in a glob pattern."""
    return re.sub(r"([*?[])", r"[\1]", text)


def search(paths: Sequence[str], wanted: AuditFilter, *, limit: int = 0, newest_first: bool = True) -> list[Entry]:
    """The entries of several members' logs that match, in the order of their times. Raises OSError."""
    logs = [_search_log(files_of(path), wanted, limit, newest_first) for path in paths]
    merged = heapq.merge(*logs, key=lambda entry: str(entry.get("time", "")), reverse=newest_first)
    return list(islice(merged, limit or None))


def _search_log(files: Sequence[Path], wanted: AuditFilter, limit: int, newest_first: bool) -> Iterator[Entry]:
    """Yield the matching entries of one member's log. `files` are newest first; a `limit` of 0 means none."""
    for path in files if newest_first else files[::-1]:
        rotated = _ROTATED.search(path.name.removesuffix(".gz").removesuffix(files[0].suffix))
        if rotated is not None and wanted.since:
            # Nothing was written to it after that time. Its time zone is unknown, so allow a day of margin.
            ended = datetime.strptime(rotated[1], "%Y-%m-%dT%H-%M-%S").replace(tzinfo=UTC)
            if (datetime.fromisoformat(wanted.since) - ended).total_seconds() > 86_400:
                if newest_first:
                    return
                continue
        if newest_first:
            yield from reversed(deque(_read(path, wanted), maxlen=limit or None))
        else:
            yield from _read(path, wanted)


def _read(path: Path, wanted: AuditFilter) -> Iterator[Entry]:
    """The matching entries of a file. Truncated lines and other text are skipped."""
    needle = wanted.needle
    with _open(path) as file:
        try:
            while line := file.readline(FILE_BYTES_MAX + 1):
                if len(line) > FILE_BYTES_MAX:
                    raise FileTooLargeError.of(path, FILE_BYTES_MAX, "a line")
                may_match = not needle or needle in line or any(mark in line for mark in _RANGES)
                if not may_match and b'"lost"' not in line:
                    continue
                try:
                    entry = parse_json(line)
                except ValueError:
                    continue
                if isinstance(entry, dict) and "time" in entry and wanted.fits(entry):
                    yield entry
        except (EOFError, zlib.error, gzip.BadGzipFile):
            return  # a compressed file that was cut off


def _open(path: Path) -> IO[bytes]:
    with path.open("rb") as file:
        is_compressed = file.read(2) == _GZIP
    return cast(IO[bytes], gzip.open(path)) if is_compressed else path.open("rb")
