"""Reports whether this installation is compiled with mypyc or pure Python.

The build writes a note into the package: whether it compiled (or why not), and the commit. A checkout has no note.
"""

from __future__ import annotations

import importlib
from pathlib import Path
from typing import Final

import balsad
from balsad.server.config.notes import Note
from balsad.server.config.versions import PYTHON_VERSION

NOTE: Final = "built.txt"
"""The two-line build note in the package directory; see tools/compiled_build.py."""


def is_compiled() -> bool:
    # Check a module that is always compiled, rather than the note: the build may have been for another Python.
    return not str(importlib.import_module("balsad.base.wire").__file__).endswith(".py")


def why_not_compiled() -> str:
    """The build's reason; empty when all is compiled, or when there was no build."""
    if is_compiled():
        return ""
    note, prefix = _read_note()[0], "compiled for "
    return f"built for {note.removeprefix(prefix)}" if note.startswith(prefix) else note


def commit() -> str:
    """The short hash of the commit that was built; empty in a checkout, and where the build did not know it."""
    return _read_note()[1]


def _read_note() -> tuple[str, str]:
    try:
        lines = (Path(balsad.__file__).parent / NOTE).read_text(encoding="utf-8").splitlines()
    except (OSError, UnicodeDecodeError):
        lines = []
    form, commit = (*lines, "", "")[:2]
    return form.strip(), commit.strip()


def form_note() -> Note:
    """The log line about balsad itself, written at startup and for `--version`, whose output imitates etcd's."""
    fields: dict[str, object] = {
        "version": balsad.__version__,
        "python-version": PYTHON_VERSION,
        "compiled": is_compiled(),
    }
    if reason := why_not_compiled():
        fields["not-compiled-because"] = reason
    if built_from := commit():
        fields["commit"] = built_from
    return Note("info", "balsad runs in place of etcd", fields)
