"""Removal of finalizers or owner references from a value. All other bytes stay unchanged.

Their paths in a protobuf value, as field numbers from the envelope (see stored.py) inwards:

    object, ObjectMeta, finalizers          2, 1, 14     of every kind
    object, NamespaceSpec, finalizers       2, 2, 1      of a namespace, which exists until they are removed
    object, ObjectMeta, ownerReferences     2, 1, 13
"""

from __future__ import annotations

import json
from typing import Any, Final, NamedTuple

from balsad.balsadm.k8s.compressed import UnreadableValueError, compress, decompress
from balsad.balsadm.k8s.stored import PROTOBUF, How, Stored, fields, read_json, read_plain
from balsad.base.wire import WireError, read_uvarint, skip_field, uvarint

_OF_ALL: Final = (2, 1, 14)
_OF_NAMESPACES: Final = (2, 2, 1)
_OWNERS: Final = (2, 1, 13)
_LENGTH_DELIMITED: Final = 2


class _Member(NamedTuple):
    """A member of a JSON object, with its offsets in the text."""

    name: str
    start: int
    value_start: int
    end: int


def finalizers_of(value: bytes, *, and_spec: bool = True) -> list[str]:
    """The finalizers of a value. Raises: UnreadableValueError.

    `and_spec=False` leaves out a namespace's second list: Kubernetes itself clears that once the namespace is empty,
    and gives up on a namespace where it is empty before.
    """
    value = decompress(value)
    stored = read_plain(value)
    if stored.how is How.JSON:
        return [str(name) for name in _json_lists(read_json(value), _is_namespace(stored, and_spec))]
    if stored.how is not How.PROTOBUF:
        return []
    try:
        paths = _paths(_is_namespace(stored, and_spec))
        return [name for path in paths for name in _find(value[len(PROTOBUF) :], path)]
    except (WireError, UnicodeDecodeError) as error:
        raise UnreadableValueError(str(error)) from error


def without_finalizers(value: bytes, *, and_spec: bool = True) -> bytes:
    """The value without finalizers. Raises: UnreadableValueError, also for one that is encrypted."""
    plain = decompress(value)
    freed = _without_finalizers(plain, and_spec)
    if freed == plain:
        return value
    return freed if plain is value else compress(freed)


def without_owners(value: bytes) -> bytes:
    """The value without owner references. Its metadata must be readable."""
    plain = decompress(value)
    if read_plain(plain).how is How.JSON:
        detached = _without_member(plain.decode(), ("metadata", "ownerReferences")).encode()
    else:
        detached = PROTOBUF + _cut(plain[len(PROTOBUF) :], _OWNERS)
    return detached if plain is value else compress(detached)


def _without_finalizers(value: bytes, and_spec: bool) -> bytes:
    stored = read_plain(value)
    if stored.how is How.JSON:
        return _cut_json(value, _is_namespace(stored, and_spec))
    if stored.how is not How.PROTOBUF:
        raise UnreadableValueError(f"it is {stored.how.value}")
    body = value[len(PROTOBUF) :]
    try:
        for path in _paths(_is_namespace(stored, and_spec)):
            if _find(body, path):
                body = _cut(body, path)
    except (WireError, UnicodeDecodeError) as error:
        raise UnreadableValueError(str(error)) from error
    return PROTOBUF + body


def _is_namespace(stored: Stored, and_spec: bool) -> bool:
    """Whether `spec.finalizers` counts too: the object is a namespace, and the caller has asked for that list."""
    return and_spec and stored.kind == "Namespace"


def _paths(is_namespace: bool) -> tuple[tuple[int, ...], ...]:
    return (_OF_ALL, _OF_NAMESPACES) if is_namespace else (_OF_ALL,)


def _find(data: bytes, path: tuple[int, ...]) -> list[str]:
    """Return the strings at a path of field numbers in a protobuf message."""
    values = [field for number, field in fields(data, 0, len(data)) if number == path[0] and isinstance(field, bytes)]
    if len(path) == 1:
        return [name.decode() for name in values]
    return [name for inner in values for name in _find(inner, path[1:])]


def _cut(data: bytes, path: tuple[int, ...]) -> bytes:
    """`data` without the fields at `path`, with corrected sizes of the messages around them."""
    parts: list[bytes] = []
    at = 0
    while at < len(data):
        tag, start = read_uvarint(data, at)
        end = skip_field(data, start, tag)
        if tag != path[0] << 3 | _LENGTH_DELIMITED:
            parts.append(data[at:end])
        elif len(path) > 1:
            inner = _cut(data[read_uvarint(data, start)[1] : end], path[1:])
            parts += [uvarint(tag), uvarint(len(inner)), inner]
        at = end
    return b"".join(parts)


def _json_lists(document: dict[str, Any], is_namespace: bool) -> list[Any]:
    """Return the finalizers of a JSON object: those of its metadata and, for a namespace, those of its spec."""
    places = [document.get("metadata"), document.get("spec") if is_namespace else None]
    return [name for place in places if isinstance(place, dict) for name in place.get("finalizers") or []]


def _cut_json(value: bytes, is_namespace: bool) -> bytes:
    text = value.decode()
    for place in ("metadata", *(["spec"] if is_namespace else [])):
        text = _without_member(text, (place, "finalizers"))
    return text.encode()


def _without_member(text: str, path: tuple[str, str]) -> str:
    """JSON text without one member of a member; all other text is unchanged."""
    outer = next((member for member in _members(text, 0) if member.name == path[0]), None)
    if outer is None or text[outer.value_start] != "{":
        return text
    members = _members(text, outer.value_start)
    for at, (name, start, _, end) in enumerate(members):
        if name != path[1]:
            continue
        # One comma goes with it: the one after it, or else the one before it.
        if at + 1 < len(members):
            end = members[at + 1].start
        elif at:
            start = members[at - 1].end
        return text[:start] + text[end:]
    return text


def _members(text: str, at: int) -> list[_Member]:
    """The members of the object at offset `at`. The JSON must be valid."""
    decoder = json.JSONDecoder()
    members: list[_Member] = []
    at = _skip_whitespace(text, text.index("{", at) + 1)
    while text[at] != "}":
        name, colon = decoder.raw_decode(text, at)
        value = _skip_whitespace(text, text.index(":", colon) + 1)
        end = decoder.raw_decode(text, value)[1]
        members.append(_Member(name, at, value, end))
        at = _skip_whitespace(text, end)
        if text[at] == ",":
            at = _skip_whitespace(text, at + 1)
    return members


def _skip_whitespace(text: str, at: int) -> int:
    while text[at] in " \t\r\n":
        at += 1
    return at
