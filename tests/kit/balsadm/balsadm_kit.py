"""Run `balsadm` in this process, capture its output, and validate its JSON against its schema."""

from __future__ import annotations

import json
import os
import tempfile
from dataclasses import dataclass
from typing import Any

from balsad.balsadm.cli.app import run
from balsad.balsadm.cli.schemas import schema_of
from balsad.ctl.console import Console


@dataclass(frozen=True)
class Answer:
    """Exit code and both outputs."""

    code: int
    out: str
    error: str

    @property
    def json(self) -> Any:
        """The JSON output, validated against the command's schema."""
        whole = json.loads(self.out)
        problems = mismatches(whole, schema_of(whole["command"]), "")
        assert not problems, problems
        return whole


def balsadm(*args: object) -> Answer:
    """Run a command in the current environment."""
    with tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as error:
        console = Console(out.fileno(), error.fileno())
        code = run(console, [os.fspath(arg) if isinstance(arg, os.PathLike) else str(arg) for arg in args])
        console.flush()
        texts = []
        for file in (out, error):
            file.seek(0)
            texts.append(file.read().decode())
    return Answer(code, *texts)


KINDS = {"object": dict, "array": list, "string": str, "integer": int, "number": (int, float), "boolean": bool}


def mismatches(value: Any, schema: dict[str, Any], place: str) -> list[str]:
    """Validate a value against the subset of JSON Schema that balsadm uses, and return the violations."""
    kind = schema["type"]
    if isinstance(kind, list) and kind[-1] == "null":
        return [] if value is None else mismatches(value, {**schema, "type": kind[0]}, place)
    if isinstance(kind, list):
        return [] if isinstance(value, str) or list(value) == ["base64"] else [f"{place}: {value!r} is no text"]
    if not isinstance(value, KINDS[kind]) or (kind != "boolean" and isinstance(value, bool)):
        return [f"{place or 'all'}: {value!r} is no {kind}"]
    if kind == "array":
        return [
            violation
            for at, item in enumerate(value)
            for violation in mismatches(item, schema["items"], f"{place}[{at}]")
        ]
    if kind != "object":
        return []
    violations = [f"{place}.{name} is missing" for name in schema.get("required", ()) if name not in value]
    for name, item in value.items():
        below = schema.get("properties", {}).get(name) or schema.get("additionalProperties")
        if below is not None:
            violations += mismatches(item, below, f"{place}.{name}")
        elif "properties" in schema:
            violations.append(f"{place}.{name} is in no schema")
    return violations
