"""Decodes the Kubernetes objects that etcd stores to the form of `kubectl get -o json`.

A protobuf value is decoded with the table in fields.py, which lists the fields of each message type. A field's `shape`
is its type:

    s b i d y    string, bool, integer, double, bytes
    m12          the message type with index 12 in the table
    *X [X {X     a pointer to X, a list of X, a map from strings to X
    wX           a list of X that is wrapped in a message of its own, as field 1
    !NAME        a type with its own JSON form, such as !time: see `_special_type`

Which fields are shown follows Go's rules for JSON. A field's `left` says when it is left out: "empty" for `omitempty`,
"zero" for `omitzero`, and "" for never. The other fields are shown even if the value does not have them.
"""

from __future__ import annotations

import base64
import struct
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.fields import Field, table
from balsad.balsadm.k8s.served import as_served
from balsad.balsadm.k8s.stored import How, fields, read_json, read_stored
from balsad.base.wire import WireError, read_uvarint, to_int64

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_DEPTH_MAX: Final = 100
_MANAGED: Final = "managedFields"

Raw = int | bytes
"""One occurrence of a protobuf field: an integer for a varint, and otherwise its bytes."""


def decode(value: bytes, *, revision: int = 0, managed_fields: bool = False) -> dict[str, Any]:
    """The object in a value; `revision` is that of the key, which clients see as its resourceVersion.

    Raises: UnreadableValueError, for what is encrypted, of an unknown kind or broken.
    """
    stored = read_stored(value)
    if stored.how is How.JSON:
        whole: dict[str, Any] = read_json(stored.body)
    elif stored.how is How.PROTOBUF:
        at = table().kinds.get(f"{stored.api_version} {stored.kind}")
        if at is None:
            raise UnreadableValueError(f"the kind {stored.kind} of {stored.api_version} is not known")
        try:
            body = _message(stored.body, at, 0)
        except (WireError, UnicodeDecodeError, OverflowError, struct.error) as error:
            raise UnreadableValueError(str(error)) from error
        whole = {"apiVersion": stored.api_version, "kind": stored.kind, **body}
    else:
        raise UnreadableValueError(f"it is {stored.how.value}")
    metadata = whole.get("metadata")
    if isinstance(metadata, dict):
        if revision:
            metadata["resourceVersion"] = str(revision)
        if not managed_fields:
            metadata.pop(_MANAGED, None)
    return as_served(whole)


def decode_metadata(value: bytes) -> dict[str, Any]:
    """The object's metadata only, which is much faster for a pod. Also of kinds that are not known.

    Raises: UnreadableValueError.
    """
    stored = read_stored(value)
    if stored.how is How.JSON:
        metadata = read_json(stored.body).get("metadata")
        return {name: item for name, item in metadata.items() if name != _MANAGED} if isinstance(metadata, dict) else {}
    if stored.how is not How.PROTOBUF:
        raise UnreadableValueError(f"it is {stored.how.value}")
    # All kinds have the same type of metadata in the same field.
    field = next(field for field in table().message(table().kinds["v1 Namespace"]) if field.name == "metadata")
    try:
        raws = [_bytes(raw) for number, raw in fields(stored.body, 0, len(stored.body)) if number == field.number]
        # The shape is "m" and the index of the type. The metadata is at depth 1.
        return _message(b"".join(raws), int(field.shape[1:]), 1, without=_MANAGED)
    except (WireError, UnicodeDecodeError, OverflowError, struct.error) as error:
        raise UnreadableValueError(str(error)) from error


def _message(data: bytes, at: int, depth: int, *, without: str = "") -> dict[str, Any]:
    """Decode a protobuf message whose type has the index `at` in the table. `without` is a field to skip.

    Raises: WireError.
    """
    if depth > _DEPTH_MAX:
        raise WireError("messages within messages")
    raw_fields: dict[int, list[Raw]] = {}
    for number, raw in fields(data, 0, len(data)):
        raw_fields.setdefault(number, []).append(raw)
    out: dict[str, Any] = {}
    for field in table().message(at):
        if without and field.name == without:
            continue
        value = _value(field.shape, raw_fields.get(field.number, []), depth)
        if not field.name:  # an embedded struct, whose fields JSON shows inline
            out.update(value or {})
        elif not _is_left_out(field, value, raw_fields):
            out[field.name] = value
    return out


def _is_left_out(field: Field, value: Any, raw_fields: dict[int, list[Raw]]) -> bool:
    """Whether Go's JSON would omit this field, because it is empty and tagged `omitempty` or `omitzero`."""
    if not field.left:
        return False
    if field.shape[0] == "*":
        return value is None
    if field.shape[0] == "m" or field.shape.startswith(("!quantity", "!int-or-string")):
        # Go never takes a struct for empty.
        return field.left == "zero" and not any(raw_fields.get(field.number, []))
    if field.shape == "!time" or field.shape == "!microtime":
        return field.left == "zero" and value is None
    return value is None or value is False or value in ("", 0) or (isinstance(value, list | dict) and not value)


def _value(shape: str, raws: list[Raw], depth: int) -> Any:
    """Decode a field of this shape from its occurrences `raws`. An absent field gets its zero value in Go."""
    kind, inner = shape[0], shape[1:]
    if kind == "*":
        return _value(inner, raws, depth) if raws else None
    if kind == "[":
        return [_value(inner, [raw], depth) for raw in _unpacked(inner, raws)] or None
    if kind == "{":
        # Each occurrence is an entry, with its key in field 1 and its value in field 2.
        pairs = [dict(fields(_bytes(raw), 0, len(_bytes(raw)))) for raw in raws]
        return {_text(pair.get(1, b"")): _value(inner, [pair[2]] if 2 in pair else [], depth) for pair in pairs} or None
    if kind == "w":
        items = [item for raw in raws for number, item in fields(_bytes(raw), 0, len(_bytes(raw))) if number == 1]
        return [_value(inner, [item], depth) for item in items] if raws else None
    # In protobuf, the last occurrence of a scalar wins, and the occurrences of a message are merged.
    last = raws[-1] if raws else None
    if kind == "m":
        return _message(b"".join(map(_bytes, raws)), int(inner), depth + 1)
    if kind == "!":
        return _special_type(inner, b"".join(map(_bytes, raws)), depth)
    if kind == "s":
        return "" if last is None else _text(last)
    if kind == "y":
        return None if last is None else base64.b64encode(_bytes(last)).decode()
    if kind == "d":
        number = 0.0 if last is None else struct.unpack("<d", _bytes(last))[0]
        return int(number) if number == int(number) else number
    number = last or 0
    if not isinstance(number, int):
        raise WireError("a number is written as text")
    return number != 0 if kind == "b" else to_int64(number)


def _unpacked(shape: str, raws: list[Raw]) -> list[Raw]:
    """The numbers of a repeated field, packed or not."""
    if shape not in ("i", "b") or not any(isinstance(raw, bytes) for raw in raws):
        return raws
    numbers: list[Raw] = []
    for raw in raws:
        if isinstance(raw, int):
            numbers.append(raw)
            continue
        at = 0
        while at < len(raw):
            number, at = read_uvarint(raw, at)
            numbers.append(number)
    return numbers


def _bytes(raw: Raw) -> bytes:
    if isinstance(raw, int):
        raise WireError("text is written as a number")
    return raw


def _text(raw: Raw) -> str:
    return _bytes(raw).decode()


def _special_type(shape: str, data: bytes, depth: int) -> Any:
    """Decode a type with its own JSON form. `shape` is its name; for the schema types, an index in the table follows.

    The numbers are the protobuf fields of Kubernetes' types. A time has seconds (1) and nanoseconds (2). An
    int-or-string has its type (1: nonzero for a string), the integer (2) and the string (3). A quantity, raw JSON and a
    duration have only field 1.
    """
    name, _, at = shape.partition(" ")
    raw_fields = dict(fields(data, 0, len(data)))
    if name in ("time", "microtime"):
        return _time(raw_fields, "microseconds" if name == "microtime" else "seconds")
    if name == "quantity":
        return _text(raw_fields.get(1, b"")) or "0"
    if name == "int-or-string":
        number = raw_fields.get(2, 0)
        return (
            _text(raw_fields.get(3, b"")) if raw_fields.get(1) else to_int64(number if isinstance(number, int) else 0)
        )
    if name == "json":
        raw = _bytes(raw_fields.get(1, b""))
        return read_json(raw) if raw else None
    if name == "duration":
        nanoseconds = raw_fields.get(1, 0)
        return f"{to_int64(nanoseconds) / 1e9:g}s" if isinstance(nanoseconds, int) else None
    # In place of a schema, there may be a list of schemas, a list of strings, or a bool.
    parts = _message(data, int(at), depth + 1)
    if name == "schema-or-bool":
        return parts["Schema"] if parts["Schema"] is not None else parts["Allows"]
    other = parts["JSONSchemas"] if name == "schema-or-list" else parts["Property"]
    return other or parts["Schema"]


def _time(raw_fields: dict[int, Raw], precision: str) -> str | None:
    """Format a time as RFC 3339 in UTC; None for the zero time. `precision` is a `timespec` of `isoformat`."""
    seconds, nanoseconds = raw_fields.get(1, 0), raw_fields.get(2, 0)
    if not isinstance(seconds, int) or not isinstance(nanoseconds, int):
        raise WireError("a time is written as text")
    if not seconds and not nanoseconds:
        return None
    at = _EPOCH + timedelta(seconds=to_int64(seconds), microseconds=to_int64(nanoseconds) // 1000)
    return at.replace(tzinfo=None).isoformat(timespec=precision) + "Z"
