"""The values and errors of recorded calls as JSON. A value that is no JSON type becomes `{"TYPE": CONTENT}`."""

import base64
import dataclasses
from enum import Enum
from pkgutil import resolve_name


def to_json(value):
    name = f"{type(value).__module__}:{type(value).__qualname__}"
    if isinstance(value, Enum):
        return {name: value.name}
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, bytes):
        return _bytes_to_json(value)
    if isinstance(value, dict):
        return {name: [[to_json(key), to_json(item)] for key, item in value.items()]}
    if isinstance(value, list | tuple | frozenset):
        return {name: [to_json(item) for item in value]}
    if isinstance(value, BaseException):
        return {name: to_json([value.args, vars(value), value.__cause__])}
    return {name: {field.name: to_json(getattr(value, field.name)) for field in dataclasses.fields(value)}}


def _bytes_to_json(data):
    """Text stays readable, so that it compresses well, and a search finds it."""
    try:
        if b"\0" not in data:
            return {"text": data.decode()}
    except UnicodeDecodeError:
        pass
    return {"base64": base64.b64encode(data).decode()}


def from_json(stored):
    if not isinstance(stored, dict):
        return stored
    ((name, content),) = stored.items()
    if name in ("text", "base64"):
        return content.encode() if name == "text" else base64.b64decode(content)
    kind = resolve_name(name)
    if issubclass(kind, Enum):
        return kind[content]
    if issubclass(kind, dict):
        return {from_json(key): from_json(item) for key, item in content}
    if issubclass(kind, BaseException):
        return _error(kind, *from_json(content))
    if isinstance(content, dict):
        return kind(**{field: from_json(item) for field, item in content.items()})
    items = map(from_json, content)
    return kind(*items) if hasattr(kind, "_fields") else kind(items)


def _error(kind, args, attributes, cause):
    """The project's errors take other arguments than their `args`, so their constructors are not called."""
    error = OSError.__new__(kind) if issubclass(kind, OSError) else Exception.__new__(kind)
    if isinstance(error, OSError) and len(args) == 2:
        error.errno, error.strerror = args
    error.args, error.__cause__ = args, cause
    for name, value in attributes.items():
        setattr(error, name, value)
    return error
