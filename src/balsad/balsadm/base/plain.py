"""Converts frozen dataclasses to and from JSON. Fields that a later release added are ignored."""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping, Sequence
from dataclasses import MISSING, Field, fields, is_dataclass
from enum import StrEnum
from functools import cache
from typing import Any, Final, TypeVar

T = TypeVar("T")
STORED_AS: Final = "stored_as"
"""With `field(metadata={STORED_AS: KEY})`, a field can be renamed and still keep its key in stored files."""


def to_plain(value: Any) -> dict[str, Any]:
    return {_key_of(field): _plain_value(getattr(value, field.name)) for field in fields(value)}


def _key_of(field: Field[Any]) -> str:
    return str(field.metadata.get(STORED_AS, field.name))


def _plain_value(value: Any) -> Any:
    if is_dataclass(value):
        return to_plain(value)
    if isinstance(value, dict):
        return {key: _plain_value(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_plain_value(item) for item in value]
    if isinstance(value, frozenset):
        return sorted(value)
    if isinstance(value, tuple):
        return tuple(_plain_value(item) for item in value)
    return value


def of_plain(kind: type[T], value: object) -> T:
    """Raises ValueError where a field without a default is missing, or a value has another shape."""
    try:
        return typing.cast(T, _convert(kind, value))
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"{kind.__name__}: {error}") from error


def _convert(kind: Any, value: Any) -> Any:
    if kind in (str, int, float, bool):
        return kind(value)
    if isinstance(kind, type) and issubclass(kind, StrEnum):  # a later release may have more values
        return next((member for member in kind if member == value), value)
    origin, inner = typing.get_origin(kind), typing.get_args(kind)
    if origin in (typing.Union, types.UnionType):  # X | None
        return None if value is None else _convert(inner[0], value)
    if origin is tuple:
        items = [inner[0]] * len(value) if inner[-1] is Ellipsis else list(inner)
        return tuple(_convert(item_kind, item) for item_kind, item in zip(items, value, strict=True))
    if origin is frozenset:
        return frozenset(_convert(inner[0], item) for item in value)
    if origin is Mapping:
        return {name: _convert(inner[1], item) for name, item in value.items()}
    if origin is Sequence:
        return [_convert(inner[0], item) for item in value]
    if not is_dataclass(kind):
        return value
    kinds, needed = _fields(typing.cast(type, kind))
    present = value.keys()
    given = {}
    for field in fields(kind):
        if (key := _key_of(field)) in present:
            given[field.name] = _convert(kinds[field.name], value[key])
    if missing := needed - set(given):
        raise KeyError(", ".join(sorted(missing)))
    return kind(**given)  # type: ignore[operator]


@cache
def _fields(kind: type[Any]) -> tuple[dict[str, Any], set[str]]:
    """The types of all fields, and the names of those that have no default."""
    needed = {field.name for field in fields(kind) if field.default is MISSING and field.default_factory is MISSING}
    return typing.get_type_hints(kind), needed
