"""Converts frozen dataclasses to and from JSON. Fields that a later release added are ignored."""

from __future__ import annotations

import types
import typing
from collections.abc import Mapping, Sequence
from dataclasses import MISSING, asdict, fields, is_dataclass
from functools import cache
from typing import Any, TypeVar

T = TypeVar("T")


def to_plain(value: Any) -> dict[str, Any]:
    return asdict(value)


def of_plain(kind: type[T], value: object) -> T:
    """Raises ValueError where a field without a default is missing, or a value has another shape."""
    try:
        return typing.cast(T, _convert(kind, value))
    except (KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"{kind.__name__}: {error}") from error


def _convert(kind: Any, value: Any) -> Any:
    if kind in (str, int, float, bool):
        return kind(value)
    origin, inner = typing.get_origin(kind), typing.get_args(kind)
    if origin in (typing.Union, types.UnionType):  # X | None
        return None if value is None else _convert(inner[0], value)
    if origin is tuple:
        items = [inner[0]] * len(value) if inner[-1] is Ellipsis else list(inner)
        return tuple(_convert(item_kind, item) for item_kind, item in zip(items, value, strict=True))
    if origin is Mapping:
        return {name: _convert(inner[1], item) for name, item in value.items()}
    if origin is Sequence:
        return [_convert(inner[0], item) for item in value]
    if not is_dataclass(kind):
        return value
    kinds, needed = _fields(typing.cast(type, kind))
    present = value.keys()
    given = {name: _convert(field_kind, value[name]) for name, field_kind in kinds.items() if name in present}
    if missing := needed - set(given):
        raise KeyError(", ".join(sorted(missing)))
    return kind(**given)  # type: ignore[operator]


@cache
def _fields(kind: type[Any]) -> tuple[dict[str, Any], set[str]]:
    """The types of all fields, and the names of those that have no default."""
    needed = {field.name for field in fields(kind) if field.default is MISSING and field.default_factory is MISSING}
    return typing.get_type_hints(kind), needed
