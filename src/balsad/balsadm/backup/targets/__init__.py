"""Backup targets, all behind the `Target` protocol. `config/target_kinds.py` declares their kinds.

File names are relative and use `/`. Files are small enough to be sent in one request.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from itertools import chain
from typing import Any, Final, Protocol

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.config.target_kinds import KINDS, kind_of
from balsad.base.small_files import FILE_BYTES_MAX

STORED_BYTES_MAX: Final = 1 << 30
"""Of a file that is read whole. A part has at most 32 MiB, and a segment about 8 MiB plus one revision."""
PAGE_ITEMS: Final = 1000
"""What an object store lists in one request."""
_SCHEMES: Final = ("file", *(kind.scheme for kind in KINDS if kind.scheme))
_DESCENDING_MAX: Final = 10**19 - 1
SETTLE_S: Final = 1.0
"""Longer than a writer needs between finding a name free and writing its file."""
TEMPORARY_PREFIX: Final = ".aside-"
"""The name prefix of a file that is still being written."""
BACKUP_NAME: Final = re.compile(r"\d{8}T\d{6}Z(-\d+)?")


def is_listed(name: str) -> bool:
    """False for a file that is being written, for `lost+found` and for a file server's `.snapshot`."""
    return not name.startswith(".") and name != "lost+found"


@dataclass(frozen=True, slots=True)
class Item:
    """A file of a target."""

    name: str
    size: int
    etag: str = field(default="", compare=False)
    """Changes with the contents; empty if the target has no such value."""
    modified: float = field(default=0.0, compare=False)
    """Seconds since 1970; 0 if unknown."""


class Target(Protocol):
    """All methods raise Problem and may be called from several threads."""

    url: str
    is_exclusive: bool
    """Whether the target supports conditional writes. It is known after the first write."""

    def put_new(self, name: str, data: bytes) -> bool:
        """Write a whole file. Returns False, and changes nothing, if the name exists."""

    def get(self, name: str, bytes_max: int = STORED_BYTES_MAX) -> bytes | None:
        """Read a whole file; None if it does not exist. One above `bytes_max` is not transferred, and is empty."""

    def get_range(self, name: str, start: int, length: int) -> bytes:
        """Read a part of an existing file, which another tool may have made too large for `get`."""

    def list(self, prefix: str = "") -> list[Item]:
        """All files with this prefix, sorted by name."""

    def delete(self, names: Sequence[str]) -> None:
        """Delete files. A missing file is not an error."""

    def check(self, *, is_new: bool = False) -> None:
        """Check that backups can be written here.

        `is_new`: this machine has never used the target, so a missing directory is created.
        """


class MountedTarget:
    """A target in a directory, which becomes a bare mount point if its disk is not mounted.

    Once this machine has seen backups there, the directory is the target only while it has a timeline or a backup.
    Other files do not count. Subclasses apply this rule before they create a subdirectory, and to a whole listing.
    """

    def __init__(self, url: str) -> None:
        self.url = url
        self.was_used: Callable[[], bool] = lambda: False

    def require_mounted(self, paths: Iterable[str]) -> None:
        """`paths` are the directory's entries, or all files below it. Raises Problem."""
        names = (path.partition("/")[0] for path in paths)
        if not any(name == "timelines" or BACKUP_NAME.fullmatch(name) for name in names) and self.was_used():
            raise Problem("target-empty", url=self.url)


def read_record(target: Target, name: str) -> bytes | None:
    """Read a small file; None if it does not exist. Beyond the limit it is empty, so that it counts as damaged."""
    return target.get(name, FILE_BYTES_MAX)


def put_exclusive(target: Target, name: str, data: bytes) -> bool:
    """Create a file that only one writer may own; False if another has it. Each writer's `data` must be unique.

    Without conditional writes, the last writer wins once all concurrent writers have finished.
    """
    if not target.put_new(name, data):
        return False
    if target.is_exclusive and not target.put_new(name, data):  # the second write tests the condition
        return True
    target.is_exclusive = False
    time.sleep(SETTLE_S)
    return read_record(target, name) == data


def is_versioned(target: Target) -> bool:
    """Whether the last write showed that the bucket retains deleted objects as old versions."""
    return bool(getattr(target, "is_versioned", False))


def list_pages(target: Target, prefix: str = "", after: str = "") -> Iterator[list[Item]]:
    """The files with this prefix whose names follow `after`. An object store sends each page when it is needed."""
    if (pages := getattr(target, "pages", None)) is not None:
        yield from pages(prefix, after)
    else:
        yield [item for item in target.list(prefix) if item.name > after]


def list_after(target: Target, prefix: str = "", after: str = "") -> Iterator[Item]:
    return chain.from_iterable(list_pages(target, prefix, after))


def first_page(target: Target, prefix: str) -> list[Item]:
    """For a prefix below which files pile up if the target refuses deletes."""
    return next(list_pages(target, prefix), [])


def descending(number: int) -> str:
    """A number as part of a name, so that a listing begins with the highest."""
    return f"{_DESCENDING_MAX - number:019}"


def of_descending(text: str) -> int:
    return _DESCENDING_MAX - int(text)


def open_target(url: str, settings: Mapping[str, Any], environ: Mapping[str, str], *, patient: bool = True) -> Target:
    """The target of a URL. `settings` are those of `[clusters.NAME.backup]`. Raises Problem.

    With `patient=False`, requests time out after a few seconds, and are not retried after that.
    """
    module, _, function = kind_of(url).opener.partition(":")
    if not module:
        raise Problem("target-scheme", code=USAGE, url=url)
    target: Target = getattr(import_module(f"{__name__}.{module}"), function)(url, settings, environ, patient=patient)
    return target


def normalize_url(url: str) -> str:
    """A target as it is saved and compared: a directory as an absolute path, no trailing slash. Raises Problem."""
    scheme, separator, rest = url.strip().partition("://")
    if not separator or scheme.lower() == "file":
        return os.path.abspath(_local_path(rest if separator else url))
    return f"{scheme.lower()}://{rest.rstrip('/')}"


def is_same_target(url: str, other: str) -> bool:
    """Raises Problem."""
    return bool(url and other) and normalize_url(url) == normalize_url(other)


def _local_path(text: str) -> str:
    """Expand `~`. Raises Problem for a mistyped remote target, which would become a directory below the current one."""
    path = os.path.expanduser(text)
    first = path.partition("/")[0]
    is_mistyped_url = first.lower() in _SCHEMES and path.startswith(f"{first}//")
    if ":" in first or first.startswith(("~", "$", "\\", " ", '"', "'")) or is_mistyped_url:
        raise Problem("target-not-a-directory", code=USAGE, url=text)
    return path
