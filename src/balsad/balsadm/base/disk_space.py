"""Checks for free disk space before a command writes large files."""

from __future__ import annotations

import os
import shutil
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.base.go.sizes import humanize_bytes

RESERVE_BYTES: Final = 192 << 20
"""Left free: the disk is often etcd's own, which needs two WAL segments of 64 MB."""


def require_space(path: str, size_bytes: int) -> None:
    """Raises Problem unless `size_bytes` can be written at `path`, which need not exist yet."""
    existing = os.path.abspath(path)
    while not os.path.exists(existing):
        existing = os.path.dirname(existing)
    check_space("localhost", path, size_bytes, shutil.disk_usage(existing).free)


def check_space(host: str, path: str, size_bytes: int, free_bytes: int) -> None:
    """Raises Problem unless `size_bytes` and the reserve fit into `free_bytes`."""
    needed = size_bytes + RESERVE_BYTES
    if free_bytes < needed:
        sizes = {"needed": humanize_bytes(needed), "free": humanize_bytes(free_bytes)}
        raise Problem("disk-space", code=REFUSED, host=host, path=path, **sizes)
