"""The client alone: a wheel with `balsad.client`, `balsad.etcd3` and the modules that they import.

It needs hpack and no other package. client_loader.py explains how it coexists with the full distribution.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from .pure_wheel import write_wheel
from .source import ROOT, Source

SRC: Final = ROOT / "src"
PACKAGES: Final = ("balsad.client", "balsad.etcd3")
DIRECTORY: Final = "balsad_client"
_DESCRIPTION: Final = """An etcd client without grpcio, for programs with and without asyncio.

    from balsad.client.sync import Client

    with Client(["http://127.0.0.1:2379"], timeout=5) as client:
        client.put("greeting", "hello")
        print(client.get("greeting"))

The distribution balsad contains the same client. Both can be installed side by side.
"""


def build(source: Source, dist: Path) -> list[Path]:
    """Write the wheel; the same source gives the same bytes."""
    contents = {f"{DIRECTORY}/{path.relative_to(SRC).as_posix()}": path.read_bytes() for path in modules()}
    contents[f"{DIRECTORY}/balsad/py.typed"] = b""
    contents["balsad.py"] = Path(__file__).with_name("client_loader.py").read_bytes()
    contents[f"{DIRECTORY}.pth"] = f"{DIRECTORY}\n".encode()  # for type checkers and editors, which run no loader
    summary = "An etcd client for Python."
    return [write_wheel(source, dist, "balsad-client", summary, _DESCRIPTION, ["hpack>=4.1"], contents)]


def modules() -> list[Path]:
    """The source files of the client and all that it imports, including lazy imports."""
    visited: set[Path] = set()
    pending = [path for name in PACKAGES for path in (SRC / name.replace(".", "/")).glob("*.py")]
    while pending:
        path = pending.pop()
        if path not in visited:
            visited.add(path)
            pending += [parent / "__init__.py" for parent in path.parents if parent.is_relative_to(SRC / "balsad")]
            pending += [file for name in imports(path) if (file := find_module_file(name)) is not None]
    return sorted(visited)


def imports(path: Path) -> Iterator[str]:
    """The names that a module imports at run time, excluding imports for type checking only."""
    pending: list[ast.AST] = [ast.parse(path.read_bytes())]
    while pending:
        node = pending.pop()
        if isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test):
            pending += node.orelse
            continue
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
        pending += ast.iter_child_nodes(node)


def find_module_file(name: str) -> Path | None:
    path = SRC / name.replace(".", "/")
    return next(
        (candidate for candidate in (path / "__init__.py", path.with_suffix(".py")) if candidate.is_file()), None
    )
