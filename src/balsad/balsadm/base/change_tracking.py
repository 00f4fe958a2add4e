"""Whether the running command has changed anything: the field `changed` of its JSON output.

A change is one to a cluster, its hosts, its backups, the cluster file, or a file that the user has asked for.
balsadm's own records, caches and locks do not count. The shared code that writes calls `mark_changed`: the runner of
operations, the editor of configuration files and `systemctl`. Any other confirmed plan counts as carried out, unless
the command is then refused.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, USAGE


@dataclass(slots=True)
class _Marks:
    is_changed: bool = False
    is_confirmed: bool = False


_MARKS: Final[ContextVar[_Marks]] = ContextVar("marks")
"""Those of the command in this thread. The steps of `recover` share them."""


@contextmanager
def tracking_changes() -> Iterator[None]:
    """Around one command."""
    token = _MARKS.set(_Marks())
    try:
        yield
    finally:
        _MARKS.reset(token)


def mark_changed() -> None:
    """Call it in the command's own thread. Call it before a write that can fail halfway."""
    _MARKS.get(_Marks()).is_changed = True


def mark_confirmed() -> None:
    _MARKS.get(_Marks()).is_confirmed = True


def has_changed(exit_code: int) -> bool:
    marks = _MARKS.get(_Marks())
    return marks.is_changed or (marks.is_confirmed and exit_code not in (USAGE, REFUSED))
