"""Numbers, types and JSON names of the fields of Kubernetes' objects, read from `fields.json.gz`.

tools/kubernetes/fields makes that file: `kinds` says which message a kind is ("apps/v1 Deployment": 12), `types` lists
the fields of each message as [number, name, shape, when it is left out].

    shape   s b i d y         string, bool, integer, double, bytes
            m12               message 12
            *X [X {X          a pointer to X, a list of X, a map from strings to X
            wX                a list that is a message of its own, with X in field 1
            !time ...         one whose JSON is made by hand; values.py knows how
    left    "", empty, zero   never; when it is empty; when all in it is zero

A field without a name is inlined into its parent's JSON object.
"""

from __future__ import annotations

import gzip
import json
from dataclasses import dataclass
from functools import cache


@dataclass(frozen=True, slots=True)
class Field:
    number: int
    name: str
    shape: str
    left: str
    """When JSON leaves it out."""


class Table:
    """The table of all messages, each unpacked on first use."""

    def __init__(self, text: bytes) -> None:
        whole = json.loads(text)
        self.kinds: dict[str, int] = whole["kinds"]
        self._types: list[list[tuple[int, str, str, str]]] = whole["types"]
        self._known: dict[int, tuple[Field, ...]] = {}

    def message(self, at: int) -> tuple[Field, ...]:
        """The fields of the message with this number, as `kinds` and the shapes `m12` give it."""
        fields = self._known.get(at)
        if fields is None:
            fields = self._known[at] = tuple(Field(*field) for field in self._types[at])
        return fields


@cache
def table() -> Table:
    from importlib.resources import files

    return Table(gzip.decompress(files("balsad.balsadm.k8s").joinpath("fields.json.gz").read_bytes()))
