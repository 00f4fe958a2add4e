"""Pack the modules that etcdctl or etcdutl always loads into one file, for packaging/archive/fast_start.py.

The archive's own Python runs this: `python modules.py FILE SITE_PACKAGES MODULE...`. The output is marshalled. It
begins with the size of its table, in 4 bytes, and the table, a tuple:

    modules      {name: (path below the archive's Python, whether it is a package, offset and size of its byte code)};
                 without a size it is a shared library
    generated    offset and size of {text: byte code}: the code that `dataclasses` generates for each class and would
                 compile at every start
    patterns     offset and size of {(text, flags): compiled pattern}, in the same way
"""

from __future__ import annotations

import _sre  # type: ignore[import-not-found]
import builtins
import importlib
import marshal
import os
import re
import sys
from importlib.machinery import ExtensionFileLoader, SourceFileLoader
from importlib.util import cache_from_source
from types import CodeType, SimpleNamespace
from typing import Any, Final

HEADER: Final = 16
"""Bytes of a .pyc file before the code."""
NOT_NEEDED: Final = {"inspect", "ast", "dis", "opcode", "_opcode_metadata", "tokenize", "token", "linecache"}
"""Modules that only `dataclasses` imports. fast_start.py gives it a substitute."""


def main(target: str, packages: str, names: list[str]) -> None:
    sys.path.append(packages)
    generated: dict[str, CodeType] = {}
    run: Any = exec

    def exec_and_record(code: str | CodeType, *scopes: Any) -> None:
        if isinstance(code, str):
            text, code = code, compile(code, "<string>", "exec", dont_inherit=True)
            generated[text] = code
        run(code, *scopes)

    vars(builtins)["exec"] = exec_and_record
    for name in names:
        importlib.import_module(name)
    entries = modules()
    with open(target, "wb") as file:
        file.write(pack(entries, {text: marshal.dumps(code) for text, code in generated.items()}, patterns()))


def pack(
    entries: dict[str, tuple[str, bool, bytes]],
    generated: dict[str, bytes],
    compiled: dict[tuple[str | bytes, int], tuple[Any, ...]],
) -> bytes:
    """The file's content. Offsets in the table have a fixed width, so the table's size is known in advance."""
    parts = [code for _, _, code in entries.values()] + [marshal.dumps(generated), marshal.dumps(compiled)]

    def table(start: int) -> bytes:
        offsets = [start + sum(map(len, parts[:position])) for position in range(len(parts))]
        spans = [(offset, len(part)) for offset, part in zip(offsets, parts, strict=True)]
        named = zip(entries.items(), spans, strict=False)
        index = {name: (path, is_package, *span) for (name, (path, is_package, _)), span in named}
        return marshal.dumps((index, *spans[-2:]))

    size = len(table(0))
    encoded_table = table(4 + size)
    assert len(encoded_table) == size
    return b"".join([size.to_bytes(4, "little"), encoded_table, *parts])


def patterns() -> dict[tuple[str | bytes, int], tuple[Any, ...]]:
    """The patterns that were compiled, each with the arguments of `_sre.compile` for it."""
    internals: Any = re
    compiler = internals._compiler

    def record_arguments(pattern: str | bytes, flags: int, code: list[int], *groups: Any) -> tuple[Any, ...]:
        return pattern, int(flags), [int(part) for part in code], *groups

    compiler._sre = SimpleNamespace(**{**vars(_sre), "compile": record_arguments})
    return {(pattern, flags): compiler.compile(pattern, flags) for _, pattern, flags in internals._cache}


def modules() -> dict[str, tuple[str, bool, bytes]]:
    """All modules that were imported from files in the archive."""
    entries = {}
    for name, module in sorted(sys.modules.items()):
        if name in NOT_NEEDED:
            continue
        loader = getattr(module.__spec__, "loader", None)
        if isinstance(loader, SourceFileLoader) and loader.path.startswith(f"{sys.prefix}/"):
            with open(cache_from_source(loader.path), "rb") as file:
                code = file.read()[HEADER:]
            entries[name] = (os.path.relpath(loader.path, sys.prefix), loader.is_package(name), code)
        elif isinstance(loader, ExtensionFileLoader):
            entries[name] = (os.path.relpath(loader.path, sys.prefix), False, b"")
    return entries


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3:])
