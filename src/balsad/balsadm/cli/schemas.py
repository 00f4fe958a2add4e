"""`balsadm COMMAND --schema`: the JSON Schema of a command's output, from the shape in its declaration."""

from __future__ import annotations

import json
from typing import Any, Final

from balsad.balsadm.commands import declared
from balsad.balsadm.commands.shapes import Maybe, OrNull
from balsad.ctl.console import Console

FINDING: Final = {
    "id": str,
    "severity": str,
    "about": str,
    "facts": {},
    "remedy": str,
    "otherwise": Maybe(str),
    "cause": Maybe({"id": str, "about": str}),
}


def schema_of(command: str) -> dict[str, Any]:
    """The whole JSON object of a command, as JSON Schema."""
    envelope = {
        "format": int,
        "command": str,
        "cluster": str,
        "code": int,
        "changed": bool,
        "result": declared()[command].result,
        "findings": [FINDING],
        "next": Maybe([str]),
        "next_details": Maybe([{"command": str, "description": str, "changes": bool}]),
    }
    schema = _schema(envelope)
    # A command that ended early reports fewer fields.
    schema["properties"]["result"].pop("required", None)
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", "title": f"balsadm {command}", **schema}


def _schema(shape: Any) -> dict[str, Any]:
    if isinstance(shape, Maybe):
        return _schema(shape.shape)
    if isinstance(shape, OrNull):
        inner = _schema(shape.shape)
        return {**inner, "type": [inner["type"], "null"]}
    if isinstance(shape, list):
        return {"type": "array", "items": _schema(shape[0])}
    if isinstance(shape, dict):
        if str in shape:
            return {"type": "object", "additionalProperties": _schema(shape[str])}
        schema: dict[str, Any] = {"type": "object"}
        if shape:
            schema["properties"] = {name: _schema(field) for name, field in shape.items()}
            schema["required"] = [name for name, field in shape.items() if not isinstance(field, Maybe)]
        return schema
    if shape is bytes:
        return {"type": ["string", "object"]}
    return {"type": {str: "string", int: "integer", float: "number", bool: "boolean"}[shape]}


def print_schema(console: Console, command: str) -> None:
    console.print(json.dumps(schema_of(command), indent=2))
