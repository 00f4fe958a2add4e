"""Lists the public names of balsad's packages with their arguments, one per line.

    python -m tests.compatibility.promises.names >> tests/compatibility/promises/names.txt        at a release

A `?` marks an argument that may be left out. The client's methods are listed, too: most programs use those.
"""

from __future__ import annotations

import importlib
import inspect
import pkgutil
from collections.abc import Iterator
from types import ModuleType
from typing import Any

import balsad

CLIENTS = ("balsad.client.client", "balsad.client.sync")


def lines() -> Iterator[str]:
    packages = [module.name for module in pkgutil.walk_packages(balsad.__path__, "balsad.") if module.ispkg]
    for name in packages:
        module = importlib.import_module(name)
        for public in sorted(getattr(module, "__all__", ())):
            yield line(name, public, getattr(module, public))
    for name in CLIENTS:
        yield from methods(importlib.import_module(name))


def methods(module: ModuleType) -> Iterator[str]:
    for owner, kind in vars(module).items():
        if inspect.isclass(kind) and kind.__module__ == module.__name__ and not owner.startswith("_"):
            for name, function in vars(kind).items():
                if inspect.isfunction(function) and not name.startswith("_"):
                    yield line(module.__name__, f"{owner}.{name}", function)


def line(module: str, name: str, value: Any) -> str:
    return " ".join([module, name, *arguments(value)])


def arguments(value: Any) -> list[str]:
    """The arguments of a function or class; empty if it has no signature."""
    if not (inspect.isclass(value) or inspect.isfunction(value)):
        return []
    try:
        found = inspect.signature(value).parameters.values()
    except ValueError:
        return []
    variable = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)
    is_free = [one.default is not one.empty or one.kind in variable for one in found]
    return [one.name + "?" * free for one, free in zip(found, is_free, strict=True)]


if __name__ == "__main__":
    print("\n".join(lines()))
