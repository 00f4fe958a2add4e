"""The memory limit of this process's control group, for cgroup v1 and v2."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final

_UNLIMITED_MIN: Final = 1 << 60
"""cgroup v1 reports a missing limit as a number near 2**63."""


def memory_limit(root: Path = Path("/")) -> int:
    """The lowest limit of the cgroup and its ancestors, in bytes; 0 if there is none."""
    limits = []
    for path in _limit_files(root):
        text = _read(path).strip()
        if path.name == "memory.stat":
            # A container does not see its ancestors' directories, only the lowest of their limits.
            text = text.partition("hierarchical_memory_limit ")[2].partition("\n")[0]
        if text.isdigit() and 0 < int(text) < _UNLIMITED_MIN:
            limits.append(int(text))
    return min(limits, default=0)


def _limit_files(root: Path) -> Iterator[Path]:
    mount = root / "sys/fs/cgroup"
    for line in _read(root / "proc/self/cgroup").splitlines():
        _, controllers, group = line.split(":", 2)
        relative = PurePosixPath(group.lstrip("/"))
        # In a container the mount point itself may be the process's group, so every ancestor is tried.
        for directory in (relative, *relative.parents):
            if not controllers:
                yield mount / directory / "memory.max"
                yield mount / directory / "memory.high"
            elif "memory" in controllers.split(","):
                yield mount / "memory" / directory / "memory.limit_in_bytes"
                yield mount / "memory" / directory / "memory.stat"


def _read(path: Path) -> str:
    """The text of a file; empty if this system does not have it."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""
