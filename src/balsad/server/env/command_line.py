"""The command line of this process as `ps`, `pidof` and `pgrep -f` show it: that of etcd, not that of Python.

    before   .venv/bin/python \\0 -E \\0 -P \\0 -S \\0 .venv/bin/etcd \\0 --name=m1 \\0
    after    etcd \\0 --name=m1 \\0 \\0 \\0 ...                        (the rest is cut off where the kernel permits it)

The kernel reads it from the process's memory, which is overwritten here. Scripts that stop etcd look for a process
whose command line begins with `etcd`.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Mapping, Sequence
from typing import Final

# Source: linux/prctl.h.
_SET_MM: Final = 35
_ARG_END: Final = 9


def show_as_etcd(arguments: Sequence[str], environ: Mapping[str, str]) -> None:
    """Show `etcd` as the program, as the real one appears: with its path if systemd has started it."""
    program = arguments[0]
    if os.path.basename(program) == "etcd":
        show_command_line([program if "INVOCATION_ID" in environ else "etcd", *arguments[1:]])


def show_command_line(words: Sequence[str]) -> bool:
    """Set the command line that the system shows; returns False if that is impossible."""
    text = b"".join([os.fsencode(word) + b"\0" for word in words])
    try:
        with open("/proc/self/stat", "rb") as stat, open("/proc/self/cmdline", "rb") as shown:
            # The third field is the first after the name, which may contain spaces. Source: proc(5).
            # These two are arg_start and arg_end: where the command line is in this process's memory.
            start, end = (int(field) for field in stat.read().rpartition(b")")[2].split()[45:47])
            before = shown.read()
    except (OSError, ValueError):
        return False
    size = end - start
    if not start or len(text) > size:
        return False
    # Overwrite the memory only if it really holds the command line.
    if len(before) != size or ctypes.string_at(start, size) != before:
        return False
    ctypes.memmove(start, text.ljust(size, b"\0"), size)
    ctypes.CDLL(None).prctl(_SET_MM, _ARG_END, ctypes.c_ulong(start + len(text)), 0, 0)
    return True
