"""Selects the output layout that matches the server's etcd release.

The output is an interface, because scripts extract columns from it. etcd 3.6 inserted columns into `endpoint status`,
and 3.7 changed the table borders. A script is written for the etcdctl of its cluster, so:

    the server says 3.5 or older, or nothing    the layout of etcdctl 3.5
    it says 3.6, 3.7                            that of etcdctl 3.6, 3.7
    several servers, of several releases        that of the oldest, until all are upgraded
    --layout=3.6, ETCDCTL_LAYOUT=3.6            that of 3.6, whatever the server says
    etcdutl, which asks no server               that of the release that wrote the database

Commands, flags and exit codes are the same in every layout. A server is only asked where the layouts differ.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

AUTO: Final = "auto"
_MINORS: Final = {"3.5": 5, "3.6": 6, "3.7": 7}
_OLDEST: Final = min(_MINORS.values())
_NEWEST: Final = max(_MINORS.values())


class Layout:
    """The minor release whose layout is printed; the server is asked when it is first needed."""

    def __init__(self, choice: str = "3.5", ask: Callable[[], str] | None = None) -> None:
        """`ask` returns a server's version, or "" if it cannot. Raises ValueError for an invalid choice."""
        if choice != AUTO and choice not in _MINORS:
            raise ValueError(f"unknown layout {choice}: there are auto, {', '.join(_MINORS)}")
        self._minor = _MINORS.get(choice)
        self._ask = ask

    @property
    def minor(self) -> int:
        if self._minor is None:
            self._minor = _parse_minor(self._ask() if self._ask is not None else "")
        return self._minor

    def learn(self, versions: Iterable[str]) -> None:
        """Take the layout from servers' responses, unless it was chosen."""
        if self._minor is None:
            self._minor = min(map(_parse_minor, versions), default=None)


def _parse_minor(version: str) -> int:
    """The known minor release that is nearest to a server's version; the oldest for an invalid one."""
    major, _, rest = version.partition(".")
    minor = rest.partition(".")[0]
    if not (major.isdigit() and minor.isdigit()):
        return _OLDEST
    if int(major) == 3:
        return min(max(int(minor), _OLDEST), _NEWEST)
    return _NEWEST if int(major) > 3 else _OLDEST
