"""Compiles the C files that mypyc writes: in parallel, incrementally, and with progress on the terminal.

Two measures shorten the build with gcc without changing the code that serves requests:

- All modules of a group include the same 600 kB of headers, which are therefore precompiled.
- A module's top-level code is one very long function that runs once, on import. It is not optimized.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

_RUN_ONCE = re.compile(r"^(?:extern )?((?:char|int) (?:CPyDef_\w*___top_level__|CPyExec_\w+)\(.*\));$", re.MULTILINE)
_REPORTS = 20


def report(message: str) -> None:
    """Show a message on the terminal, too: pip hides the output of a build unless it is run with -v."""
    print(f"balsad: {message}", flush=True)
    if not os.isatty(1):
        with suppress(OSError), open("/dev/tty", "w") as terminal:
            terminal.write(f"\r\x1b[Kbalsad: {message}\n")


class ParallelCompiler:
    """Replaces the `compile` method of a setuptools compiler."""

    def __init__(self, compiler: Any, sources: list[str]) -> None:
        """`sources`: all files of the build, for the progress report."""
        self._compile = compiler.compile
        self._object_names = compiler.object_filenames
        self._is_gcc = _is_gcc(compiler.compiler_so)
        self._total_bytes = sum(map(os.path.getsize, sources))
        self._done_bytes = self._reported = 0
        self._lock = threading.Lock()

    def compile(self, sources: list[str], output_dir: str | None = None, **options: Any) -> list[str]:
        """The object files of `sources`. Those that are newer than all their inputs are reused."""
        objects: list[str] = self._object_names(sources, 0, output_dir or "")
        headers = options.get("depends") or []
        stale = [
            source
            for source, object_file in zip(sources, objects, strict=True)
            if _is_stale(object_file, [source, *headers])
        ]
        self._count([source for source in sources if source not in stale])
        modules = [source for source in stale if Path(source).name.startswith("__native")]
        header_flags = (
            self._prepare_headers(Path(modules[0]).parent, output_dir, options) if modules and self._is_gcc else []
        )

        def compile_one(source: str) -> None:
            flags = [*(options.get("extra_postargs") or []), *(header_flags if source in modules else [])]
            self._compile([source], output_dir=output_dir, **{**options, "extra_postargs": flags})
            self._count([source])

        with ThreadPoolExecutor(os.cpu_count() or 1) as pool:
            # Largest first, so that no core is left with a long file at the end.
            list(pool.map(compile_one, sorted(stale, key=os.path.getsize, reverse=True)))
        return objects

    def _prepare_headers(self, directory: Path, output_dir: str | None, options: dict[str, Any]) -> list[str]:
        """Precompile the headers of a group; returns the compiler flags for its modules."""
        (internal,) = directory.glob("__native_internal*.h")
        extra = directory / "precompiled"
        extra.mkdir(exist_ok=True)
        include = f'#include "../{internal.name}"\n'
        for name in ("common.h", "common.c"):  # setuptools compiles only files named .c
            (extra / name).write_text(include)
        as_header = {**options, "extra_preargs": ["-x", "c-header"]}
        (precompiled,) = self._compile([str(extra / "common.c")], output_dir=output_dir, **as_header)
        shutil.move(precompiled, extra / "common.h.gch")
        prototypes = _RUN_ONCE.findall(internal.read_text())
        (extra / "run_once.h").write_text("".join(f'{line} __attribute__((optimize("O0")));\n' for line in prototypes))
        return ["-include", str(extra / "common.h"), "-include", str(extra / "run_once.h")]

    def _count(self, sources: list[str]) -> None:
        with self._lock:
            self._done_bytes += sum(map(os.path.getsize, sources))
            step = self._done_bytes * _REPORTS // self._total_bytes
            if step > self._reported:
                self._reported = step
                report(f"compiling C: {step * 100 // _REPORTS}%")


def _is_stale(target: str, inputs: list[str]) -> bool:
    return not os.path.exists(target) or os.path.getmtime(target) <= max(map(os.path.getmtime, inputs))


def _is_gcc(command: list[str]) -> bool:
    version = subprocess.run([*command, "--version"], capture_output=True, text=True, check=False)
    return "Free Software Foundation" in version.stdout
