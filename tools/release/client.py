"""The client alone: a wheel with `balsad.client`, `balsad.etcd3` and the modules that they import.

It needs hpack and no other package. client_loader.py explains how it coexists with the full distribution.
"""

from __future__ import annotations

import ast
import base64
import hashlib
import io
import time
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from .source import ROOT, Source

SRC: Final = ROOT / "src"
PACKAGES: Final = ("balsad.client", "balsad.etcd3")
DIRECTORY: Final = "balsad_client"
TAG: Final = "py3-none-any"
_DESCRIPTION: Final = """An etcd client without grpcio, for programs with and without asyncio.

    from balsad.client.sync import Client

    with Client(["http://127.0.0.1:2379"], timeout=5) as client:
        client.put("greeting", "hello")
        print(client.get("greeting"))

The distribution balsad contains the same client. Both can be installed side by side.
"""


def build(source: Source, dist: Path) -> list[Path]:
    """Write the wheel; the same source gives the same bytes."""
    name = f"balsad_client-{source.version}"
    contents = {f"{DIRECTORY}/{path.relative_to(SRC)}": path.read_bytes() for path in modules()}
    contents[f"{DIRECTORY}/balsad/py.typed"] = b""
    contents["balsad.py"] = Path(__file__).with_name("client_loader.py").read_bytes()
    contents[f"{DIRECTORY}.pth"] = f"{DIRECTORY}\n".encode()  # for type checkers and editors, which run no loader
    info = f"{name}.dist-info"
    contents[f"{info}/METADATA"] = metadata(source.version).encode()
    contents[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: balsad\nRoot-Is-Purelib: true\nTag: {TAG}\n".encode()
    contents[f"{info}/licenses/LICENSE"] = (ROOT / "LICENSE").read_bytes()
    contents[f"{info}/RECORD"] = record(contents, f"{info}/RECORD").encode()
    wheel = dist / f"{name}-{TAG}.whl"
    wheel.write_bytes(zipped(contents, source.epoch))
    return [wheel]


def metadata(version: str) -> str:
    return (
        "Metadata-Version: 2.4\n"
        "Name: balsad-client\n"
        f"Version: {version}\n"
        "Summary: An etcd client for Python.\n"
        "License-Expression: Apache-2.0\n"
        "License-File: LICENSE\n"
        "Requires-Python: >=3.11\n"
        "Requires-Dist: hpack>=4.1\n"
        "Description-Content-Type: text/markdown\n"
        f"\n{_DESCRIPTION}"
    )


def record(contents: dict[str, bytes], own_name: str) -> str:
    lines = []
    for name, data in contents.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
        lines.append(f"{name},sha256={digest},{len(data)}\n")
    return "".join([*lines, f"{own_name},,\n"])


def zipped(contents: dict[str, bytes], epoch: int) -> bytes:
    buffer = io.BytesIO()
    timestamp = time.gmtime(epoch)
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as file:
        for name, data in contents.items():
            entry = zipfile.ZipInfo(name, timestamp[:6])
            entry.compress_type, entry.external_attr = zipfile.ZIP_DEFLATED, 0o644 << 16
            file.writestr(entry, data)
    return buffer.getvalue()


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
