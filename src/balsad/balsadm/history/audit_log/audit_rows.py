"""Summarizes an entry of an audit log as one row of a table: time, user, call and keys."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from balsad.balsadm.history.audit_log.audit import DELETE, AuditFilter, Effect, Entry, bytes_of
from balsad.balsadm.texts import Texts

SHOWN_MAX: Final = 3
# The fields of a request that are shown for an entry without keys.
_NAMES: Final = (
    "name",
    "user",
    "role",
    "id",
    "target",
    "member",
    "peer_urls",
    "revision",
    "action",
    "alarm",
    "version",
    "reason",
)


@dataclass(frozen=True, slots=True)
class Keys:
    """A key, or those from it up to `end`."""

    key: bytes
    end: bytes | None = None
    outcome: str = ""
    """What the request has done to them, unless its call says so."""


@dataclass(frozen=True, slots=True)
class Row:
    """All fields are raw client input: the caller must escape what cannot be displayed."""

    time: str
    who: str = ""
    call: str = ""
    what: tuple[Keys | str, ...] = ()
    """The keys, or else the request."""
    more: int = 0
    """The number of further items."""
    revision: str = ""
    result: str = ""
    lost: int = 0
    """If set, the row only reports that this many entries are missing."""


def row_of(entry: Entry, wanted: AuditFilter, texts: Texts) -> Row:
    """If the filter names keys, the row shows only what was done to those."""
    time = _local(str(entry["time"]))
    if "lost" in entry:
        return Row(time, lost=int(entry["lost"]))
    subjects = _subjects(entry, wanted, texts)
    after = entry.get("after")
    return Row(
        time,
        who=texts("audit.expired") if entry.get("reason") == "expired" else _who(entry),
        call=str(entry.get("call", "")),
        what=tuple(subjects[:SHOWN_MAX]),
        more=max(0, len(subjects) - SHOWN_MAX),
        revision=str(after) if after is not None and after != entry.get("before") else "",
        result=str(entry.get("result", "")),
    )


def _local(text: str) -> str:
    try:
        return datetime.fromisoformat(text).astimezone().strftime("%Y-%m-%d %H:%M:%S")
    except ValueError:
        return text


def _who(entry: Entry) -> str:
    """The user and the client's address, such as `ann@10.0.0.7`."""
    name = str(entry.get("user") or entry.get("certificate") or "")
    address = str(entry.get("address", "")).rpartition(":")[0]
    return f"{name}@{address}" if name and address else name or address


def _subjects(entry: Entry, wanted: AuditFilter, texts: Texts) -> list[Keys | str]:
    """What an entry is about: its keys, or else the fields of its request."""
    subjects: list[Keys | str] = []
    for effect in wanted.matching_effects(entry):
        if effect.key is None:
            subjects.append(texts("audit.unlisted", count=effect.deleted))
        else:
            subjects.append(Keys(effect.key, effect.end, _outcome(entry, effect, texts)))
    if not subjects:
        request: dict[str, Any] = entry.get("request", {})
        subjects += [f"{name}={request[name]}" for name in _NAMES if name in request]
        if "key" in request:
            subjects.append(_keys(request))
    return subjects


def _outcome(entry: Entry, effect: Effect, texts: Texts) -> str:
    if effect.deleted == 0:
        return texts("audit.deleted-none")
    if effect.deleted is not None:
        return texts("audit.deleted") if effect.end is None else texts("audit.deleted-in-range", count=effect.deleted)
    if "operations" not in entry:
        return ""
    kind = {"Put": "put", DELETE: "delete"}.get(effect.call, "read")
    return texts(f"audit.{kind}-done" if entry.get("result") == "OK" else f"audit.{kind}-requested")


def _keys(request: Entry) -> Keys:
    return Keys(bytes_of(request["key"]), bytes_of(request["range_end"]) if "range_end" in request else None)
