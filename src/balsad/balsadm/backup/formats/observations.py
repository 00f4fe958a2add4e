"""What an archiver records beside its segments. Each record is the name of an empty file, so a listing reads them all.

seen-1766070004512-48211907-7-on     at this time, the cluster had this revision and this state of authentication
late-1766070004512-1766070090000     changes were made at unknown times between these two
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

_SEEN: Final = re.compile(r"seen-(\d{1,14})-(\d+)(?:-(\d+)-(on|off))?", re.ASCII)
_LATE: Final = re.compile(r"late-(\d{1,14})-(\d{1,14})", re.ASCII)
INITIAL_AUTH_REVISION: Final = 1


@dataclass(frozen=True, slots=True)
class AuthState:
    """A version of users, roles and the authentication switch. `auth enable` does not raise etcd's auth revision."""

    revision: int
    is_enabled: bool | None = None
    """None if it was not recorded."""

    def matches(self, other: AuthState) -> bool:
        # The database of a cluster that never had a user may lack the revision.
        is_same = self.revision == other.revision or (self.is_initial and other.is_initial)
        does_switch_differ = {self.is_enabled, other.is_enabled} == {True, False}  # None matches either
        return is_same and not does_switch_differ

    @property
    def is_initial(self) -> bool:
        return self.revision <= INITIAL_AUTH_REVISION


@dataclass(frozen=True, slots=True)
class Observation:
    """The state of a cluster, by a read that began at `time_ms`."""

    time_ms: int
    revision: int
    auth: AuthState | None = None

    @property
    def name(self) -> str:
        name = f"seen-{self.time_ms}-{self.revision}"
        if self.auth is None:
            return name
        return f"{name}-{self.auth.revision}-{'on' if self.auth.is_enabled else 'off'}"


@dataclass(frozen=True, slots=True, order=True)
class Delay:
    """A period in which no archiver kept up with the changes. It repeats the `since_ms` of a segment."""

    since_ms: int
    time_ms: int

    @property
    def name(self) -> str:
        return f"late-{self.since_ms}-{self.time_ms}"


Record = Observation | Delay


def parse_record(name: str) -> Record | None:
    """None for any other file."""
    if match := _SEEN.fullmatch(name):
        auth = AuthState(int(match[3]), match[4] == "on") if match[3] else None
        return Observation(int(match[1]), int(match[2]), auth)
    match = _LATE.fullmatch(name)
    return Delay(int(match[1]), int(match[2])) if match else None
