"""Protocol-buffer messages as plain Python classes, without the protobuf runtime.

A command line tool lives for milliseconds, and importing the protobuf runtime
costs more of them than everything else it does; so the client describes its
messages itself:

    class AlarmMember(Message):
        memberID: int = field(1, UINT64)
        alarm: int = field(2, ENUM)

Encoding, decoding, comparing and Go-like printing read the table that this
makes, `FIELDS`. The class attribute becomes the default: absent fields fall
back to it, so an instance holds only what was set. A message field is written
when it was set, a member of a oneof (its default is None) when it is not None,
a scalar when it is not zero. Unknown fields are skipped.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar, Final

from balsad.client.encoding import (
    BOOL,
    BYTES,
    ENUM,
    HEADER,
    INT64,
    MESSAGE,
    STRING,
    UINT64,
    CodecError,
    Field,
    M,
    by_name,
    decode,
    encode,
    uvarint,
)

if TYPE_CHECKING:
    from typing import dataclass_transform
else:

    def dataclass_transform(**_options: object):
        return lambda cls: cls


__all__ = [
    "BOOL",
    "BYTES",
    "ENUM",
    "INT64",
    "MESSAGE",
    "STRING",
    "UINT64",
    "CodecError",
    "Field",
    "M",
    "Message",
    "add_field",
    "decode",
    "encode",
    "field",
    "uvarint",
]


_DEFAULTS: Final = {INT64: 0, UINT64: 0, BOOL: False, BYTES: b"", STRING: ""}


class _Declared:
    """The arguments of `field`, kept until the class is made."""

    def __init__(self, *arguments: Any) -> None:
        self.arguments = arguments

    def __set_name__(self, owner: type[Message], name: str) -> None:
        add_field(owner, name, *self.arguments)


def field(number: int, kind: int | type[Message], repeated: bool = False, optional: bool = False) -> Any:
    """A field of a scalar kind, or of a message class; an `optional` one is None while absent."""
    return _Declared(number, kind, repeated, optional)


def add_field(
    owner: type[Message],
    name: str,
    number: int,
    kind: int | type[Message],
    repeated: bool = False,
    optional: bool = False,
) -> None:
    """Add a field to a message. Needed for a field whose class is defined later."""
    target = None if isinstance(kind, int) else kind
    owner.FIELDS += (Field(number, name, kind if isinstance(kind, int) else MESSAGE, target, repeated),)
    default: object = () if repeated else None
    if not (repeated or optional):
        default = _DEFAULTS[kind] if isinstance(kind, int) else kind()
    setattr(owner, name, default)


@dataclass_transform(kw_only_default=True)
class Message:
    """The base of every request and response."""

    FIELDS: ClassVar[tuple[Field, ...]] = ()

    if not TYPE_CHECKING:

        def __init__(self, **values: object) -> None:
            fields = by_name(type(self))
            if not values.keys() <= fields.keys():
                name = next(name for name in values if name not in fields)
                raise TypeError(f"{type(self).__name__} has no field {name!r}")
            self.__dict__ = values

        def __get__(self, owner: Message | None, _kind: type) -> Message:
            """The value of a field whose default this is: the received header, decoded now, or the default."""
            data = None if owner is None else owner.__dict__.get(HEADER)
            if data is None or type(owner).__dict__.get("header") is not self:
                return self
            header = owner.__dict__["header"] = decode(type(self), data)
            return header

    def __eq__(self, other: object) -> bool:
        if type(other) is not type(self):
            return NotImplemented
        for item in self.FIELDS:
            mine, theirs = getattr(self, item.name), getattr(other, item.name)
            if item.repeated:
                mine, theirs = list(mine), list(theirs)
            if mine != theirs:
                return False
        return True

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        parts = [f"{item.name}={value!r}" for item in self.FIELDS if (value := getattr(self, item.name))]
        return f"{type(self).__name__}({', '.join(parts)})"
