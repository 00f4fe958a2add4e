"""The lock on a member's host. It is visible from every machine, and needs no quorum.

The member's supervisor stores it beside the data (hosts/repair_lock.py). Its holder renews it. An interrupted operation
leaves an expired lock: as long as that is there, no other operation has run.
"""

from __future__ import annotations

import os
import re
import socket
import time
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from balsad.balsadm.base.journal import STAMP, Journal, new_stamp, time_of
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.repair_lock import MISSING, LockState, LockStore
from balsad.balsadm.hosts.transport.machine import on_all

_NO_HOLDER: Final = "-"
"""Passed to `LockStore.take` in place of an expired lock's text, so that no existing lock is replaced."""
_UNRENEWED_TTL_S: Final = 60
"""For a lock whose mark has no `#`. Its holder never renews it."""


@dataclass(frozen=True, slots=True)
class Owner:
    """The identity of an operation in its locks. It is the same when the operation is resumed."""

    stamp: str
    token: int
    """32 bits, and never 0."""

    @classmethod
    def of(cls, journal: Journal) -> Owner:
        """Derive the owner from a journal's place on this machine. A nested operation shares that of the outer one."""
        journal = journal.outer or journal
        identity = os.fsencode(f"{socket.gethostname()} {os.path.realpath(journal.directory)}")
        return cls(journal.stamp, zlib.crc32(identity) or 1)

    @classmethod
    def unique(cls) -> Owner:
        """For an action without a journal."""
        return cls(new_stamp(), int.from_bytes(os.urandom(4)) or 1)

    @property
    def origin(self) -> str:
        return f"@{socket.gethostname()} {_format_time(self.stamp)}"

    @property
    def mark(self) -> str:
        """The end of the lock's text, after the user's name: `@HOST TIME UTC #TOKEN`."""
        return f"{self.origin} #{self.token:08x}"

    def has_written(self, text: str) -> bool:
        """Whether a lock's text is this owner's, with its token or without one."""
        return text.endswith((self.mark, self.origin))


class LockedError(Problem):
    """Another operation holds a lock."""

    def __init__(self, id: str, **facts: object) -> None:
        super().__init__(id, code=REFUSED, **facts)


class _Trace(Enum):
    """What a host shows of the time since an operation's lock expired."""

    MARKED = auto()
    """The operation's own lock is still there."""
    MISSING = auto()
    """Its lock is gone, although an operation has stored a lock there before."""
    REPAIRED = auto()
    """A later operation has moved the member's data aside."""


@dataclass(frozen=True, slots=True)
class HostLock:
    """All methods raise Problem if the host fails."""

    host: MemberHost
    owner: Owner
    predecessor: Owner | None = None
    """An interrupted operation whose lock this one takes over."""

    def await_free(self, on_wait: Callable[[], None] | None = None) -> str:
        """Wait for the lock of a dead holder to expire; returns its text. Raises LockedError if it is renewed."""
        first = link = self._store.read()
        while link.text and not self._is_own(link.text):
            is_renewable = " #" in link.text
            if abs(link.age_s) > (TIMING.lock_ttl_s if is_renewable else _UNRENEWED_TTL_S):
                break
            if not is_renewable or link.renewed_at != first.renewed_at:
                raise self._refusal(link.text)
            if on_wait is not None and link is first:
                on_wait()
            time.sleep(TIMING.poll_s)
            link = self._store.read()
        return link.text

    def take(self, *, creates: bool = False) -> bool:
        """Take the lock. Returns False if there is no data dir, unless it `creates` one. Raises LockedError."""
        text = (os.environ.get("SUDO_USER") or os.environ.get("USER") or str(os.getuid())) + self.owner.mark
        holder = self._store.take(text, _NO_HOLDER, creates=creates)
        if holder and holder != MISSING:  # replace that holder's lock once it has expired
            holder = self._store.take(text, self.await_free() or _NO_HOLDER, creates=creates)
        if holder and holder != MISSING:
            raise self._refusal(holder)
        return not holder

    def refuse_marked(self) -> None:
        """Raises LockedError even for another owner's expired lock: that operation may still need its old data."""
        if (text := self._store.read().text) and not self._is_own(text):
            raise self._refusal(text)

    def is_marked(self) -> bool:
        """Whether the last operation that locked this host was this one."""
        return self.owner.has_written(self._store.read().text)

    def has_history(self) -> bool:
        """Whether any operation has ever stored a lock on this host."""
        return self._store.read().has_history

    def has_later_repair(self) -> bool:
        """Whether an operation that began after this one has moved the member's data aside."""
        return any(re.fullmatch(STAMP, stamp) and stamp > self.owner.stamp for stamp in self._store.repairs())

    def renew(self) -> None:
        """Raises LockedError if another operation has taken over."""
        if holder := self._store.renew(self.owner.mark):
            raise self._refusal(holder)

    def expire(self) -> None:
        """Mark the lock as expired but leave it in place, so that it still names its owner."""
        self._store.expire(self.owner.mark)

    def release(self) -> None:
        self._store.release(self.owner.mark, self.owner.origin)

    def _is_own(self, text: str) -> bool:
        return any(owner.has_written(text) for owner in (self.owner, self.predecessor) if owner)

    @property
    def _store(self) -> LockStore:
        return supervisor_of(self.host).lock()

    def _refusal(self, holder: str) -> LockedError:
        who, since = _parse_holder(holder)
        command = self._store.removal_command()
        return LockedError("host-taken", member=self.host.name, who=who, since=since, command=command)


def find_interrupted(hosts: Sequence[MemberHost]) -> tuple[str, str] | None:
    """Return who has left a lock on these hosts, and when, unless that operation has moved data aside there.

    Raises Problem.
    """

    def inspect(host: MemberHost) -> tuple[LockState, list[str]]:
        store = supervisor_of(host).lock()
        return (state := store.read()), store.repairs() if state.text else []

    found = on_all(hosts, inspect)
    stamps = [stamp for _, repairs in found for stamp in repairs if re.fullmatch(STAMP, stamp)]
    for state, _ in found:
        who, since = _parse_holder(state.text)
        if state.text and since not in map(_format_time, stamps):
            return who, since
    return None


def _parse_holder(text: str) -> tuple[str, str]:
    """Return USER@HOST and the time in a lock's text."""
    who, _, since = text.partition(" #")[0].partition(" ")
    return who, since


def _format_time(stamp: str) -> str:
    return f"{time_of(stamp):%Y-%m-%d %H:%M:%S} UTC"


def is_overtaken(locks: Sequence[HostLock]) -> bool:
    """Whether another operation has run since these locks expired. Unreachable hosts do not count.

    One missing lock proves nothing, because a disk may have been replaced. Neither does one remaining lock, because
    the other operation may have left that host out.
    """

    def inspect(lock: HostLock) -> _Trace | None:
        try:
            if lock.is_marked():
                return _Trace.MARKED
            if lock.has_later_repair():
                return _Trace.REPAIRED
            return _Trace.MISSING if lock.has_history() else None
        except Problem:
            return None

    traces = on_all(locks, inspect)
    return _Trace.REPAIRED in traces or (_Trace.MISSING in traces and _Trace.MARKED not in traces)
