"""The lock on a member's host. It is visible from every machine, and needs no quorum.

    DATA_DIR/repair.lock -> "alice@ops1 2026-12-18 15:12:00 UTC #1a2b3c4d"

It is a dangling symlink, because `ln -s` creates it and its text atomically. Its holder renews its modification time,
which is compared with the host's own clock. An interrupted operation leaves an expired lock: as long as that is there,
no other operation has run.
"""

from __future__ import annotations

import os
import re
import shlex
import socket
import time
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.operations.engine.journal import STAMP, Journal, new_stamp, time_of
from balsad.balsadm.operations.engine.timing import TIMING

_UNRENEWED_TTL_S: Final = 60
"""For the lock of an earlier release, which has no `#` and is never renewed."""
_READ: Final = """test -L {lock} || exit 0
if text=$(readlink {lock}) && at=$(stat -c %Y {lock}); then echo "$(date +%s) $at $text"; fi"""
# The last `ln` reports why there can be no link.
_TAKE: Final = """test -d {directory} || {{ echo missing; exit; }}
if [ -L {lock} ] && [ "$(readlink {lock})" = {expired} ]; then rm -f {lock}; fi
ln -s {owner} {lock} 2> /dev/null || readlink {lock} || ln -s {owner} {lock}"""
_IF_OWN: Final = """case "$(readlink {lock})" in *{mark}) ACTION {lock} ;; *) readlink {lock} || true ;; esac"""
_RELEASE: Final = """case "$(readlink {lock})" in *{mark} | *{origin}) rm -f {lock} ;; esac"""


@dataclass(frozen=True, slots=True)
class Owner:
    """The identity of an operation in its locks. It is the same when the operation is resumed."""

    stamp: str
    token: int
    """32 bits, and never 0."""

    @classmethod
    def of(cls, journal: Journal) -> Owner:
        identity = os.fsencode(f"{socket.gethostname()} {os.path.realpath(journal.directory)}")
        return cls(journal.stamp, zlib.crc32(identity) or 1)

    @classmethod
    def unique(cls) -> Owner:
        """For an action without a journal."""
        return cls(new_stamp(), int.from_bytes(os.urandom(4)) or 1)

    @property
    def origin(self) -> str:
        return f"@{socket.gethostname()} {time_of(self.stamp):%Y-%m-%d %H:%M:%S} UTC"

    @property
    def mark(self) -> str:
        return f"{self.origin} #{self.token:08x}"

    def has_written(self, text: str) -> bool:
        return text.endswith((self.mark, self.origin))


class LockedError(Problem):
    """Another operation holds a lock."""

    def __init__(self, id: str, **facts: object) -> None:
        super().__init__(id, code=REFUSED, **facts)


class _Trace(Enum):
    MARKED = auto()
    MISSING = auto()
    REPAIRED = auto()


class _Link(NamedTuple):
    text: str = ""
    renewed_at: int = 0
    age_s: int = 0


@dataclass(frozen=True, slots=True)
class HostLock:
    """All methods raise Problem if the host fails."""

    host: MemberHost
    owner: Owner
    predecessor: Owner | None = None
    """An interrupted operation whose lock this one takes over."""

    def await_free(self, on_wait: Callable[[], None] | None = None) -> str:
        """Wait for the lock of a dead holder to expire; returns its text. Raises LockedError if it is renewed."""
        first = link = self._read()
        while link.text and not self._is_own(link.text):
            is_renewable = " #" in link.text
            if abs(link.age_s) > (TIMING.lock_ttl_s if is_renewable else _UNRENEWED_TTL_S):
                break
            if not is_renewable or link.renewed_at != first.renewed_at:
                raise self._refusal(link.text)
            if on_wait is not None and link is first:
                on_wait()
            time.sleep(TIMING.poll_s)
            link = self._read()
        return link.text

    def take(self, *, creates: bool = False) -> bool:
        """Returns False if there is no data dir, unless it `creates` one. Raises LockedError."""
        script = f"mkdir -m 700 -p {{directory}} || exit\n{_TAKE}" if creates else _TAKE
        holder = self._run(script, expired="-")
        if holder and holder != "missing":
            holder = self._run(script, expired=self.await_free() or "-")
        if holder and holder != "missing":
            raise self._refusal(holder)
        return not holder

    def refuse_marked(self) -> None:
        """Raises LockedError even for another owner's expired lock: that operation may still need its old data."""
        if (text := self._read().text) and not self._is_own(text):
            raise self._refusal(text)

    def is_marked(self) -> bool:
        """Whether the last operation that locked this host was this one."""
        return self.owner.has_written(self._read().text)

    def has_later_repair(self) -> bool:
        """Whether an operation that began after this one has moved the member's data aside."""
        stamps = re.findall(rf"(?m)^member\.({STAMP})$", self._run("test ! -d {directory} || ls {directory}"))
        return any(stamp > self.owner.stamp for stamp in stamps)

    def renew(self) -> None:
        """Raises LockedError if another operation has taken over."""
        if holder := self._run(_IF_OWN.replace("ACTION", "touch -h")):
            raise self._refusal(holder)

    def expire(self) -> None:
        self._run(_IF_OWN.replace("ACTION", "touch -h -t 200001010000"))

    def release(self) -> None:
        self._run(_RELEASE, origin=self.owner.origin)

    def _is_own(self, text: str) -> bool:
        return any(owner.has_written(text) for owner in (self.owner, self.predecessor) if owner)

    def _read(self) -> _Link:
        match = re.fullmatch(r"(\d+) (\d+) (.*)", self._run(_READ), re.DOTALL)
        return _Link(match[3], int(match[2]), int(match[1]) - int(match[2])) if match else _Link()

    @property
    def _path(self) -> str:
        return f"{self.host.repair_dir}/repair.lock"

    def _run(self, script: str, **values: str) -> str:
        user = os.environ.get("SUDO_USER") or os.environ.get("USER") or str(os.getuid())
        mark = self.owner.mark
        values |= {"directory": self.host.repair_dir, "lock": self._path, "owner": user + mark, "mark": mark}
        return machine_of(self.host).run(script.format(**{name: shlex.quote(text) for name, text in values.items()}))

    def _refusal(self, holder: str) -> LockedError:
        who, _, since = holder.partition(" #")[0].partition(" ")
        remove = f"rm {shlex.quote(self._path)}"
        if self.host.ssh:
            remove = f"ssh {shlex.quote(self.host.ssh)} {shlex.quote(remove)}"
        return LockedError("host-taken", member=self.host.name, who=who, since=since, command=remove)


def is_overtaken(locks: Sequence[HostLock]) -> bool:
    """Whether another operation has run since these locks expired. Unreachable hosts do not count.

    One missing lock proves nothing, because a disk may have been replaced. Neither does one remaining lock, because
    the other operation may have left that host out.
    """

    def inspect(lock: HostLock) -> _Trace | None:
        try:
            if lock.is_marked():
                return _Trace.MARKED
            return _Trace.REPAIRED if lock.has_later_repair() else _Trace.MISSING
        except Problem:
            return None

    traces = on_all(locks, inspect)
    return _Trace.REPAIRED in traces or (_Trace.MISSING in traces and _Trace.MARKED not in traces)
