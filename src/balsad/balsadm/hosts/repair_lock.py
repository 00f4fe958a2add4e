"""Where the lock of a member's data is stored. All methods raise Problem.

    DATA_DIR/repair.lock -> "alice@ops1 2026-12-18 15:12:00 UTC #1a2b3c4d"

It is a dangling symlink, because `ln -s` creates it and its text atomically. Its holder renews its modification time,
which is compared with the host's own clock. A `mark` is the end of the text, which identifies the holder.
"""

from __future__ import annotations

import re
import shlex
from typing import Final, NamedTuple, Protocol

from balsad.balsadm.hosts.directories import PATHS
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

MISSING: Final = "missing"
"""In place of a holder: there is nowhere to store the lock."""
_SCRIPT: Final = PATHS + load_script(__name__, "repair_lock.sh")


class LockState(NamedTuple):
    """The holder's text (empty without a lock), and the time and age of its last renewal by the store's clock."""

    text: str = ""
    renewed_at: int = 0
    age_s: int = 0
    has_history: bool = True
    """False if no operation has ever stored a lock here, so that its absence proves nothing."""


class LockStore(Protocol):
    """The place of one member's lock: a file on its host or, for a pod, an annotation of its claim."""

    def read(self) -> LockState: ...

    def take(self, text: str, expired: str, *, creates: bool) -> str:
        """Take the lock, also from a holder with the text `expired`. `creates` allows creating its directory or claim.

        Returns an empty string on success, and otherwise the other holder's text or MISSING.
        """

    def renew(self, mark: str) -> str:
        """Renew the lock if its text ends with `mark`. Otherwise, return the text of the other holder."""

    def expire(self, mark: str) -> None:
        """Make this holder's lock look expired, without removing it."""

    def release(self, mark: str, origin: str) -> None:
        """Remove this holder's lock. It may also end with `origin`, which is the format without `#TOKEN`."""

    def repairs(self) -> list[str]:
        """The stamps of operations that have moved the data aside, with at least the last one."""

    def removal_command(self) -> str:
        """The command with which the operator removes the lock."""


class LockFile:
    def __init__(self, host: MemberHost) -> None:
        self._host = host

    def read(self) -> LockState:
        match = re.fullmatch(r"(\d+) (\d+) (.*)", self._run("read_lock"), re.DOTALL)
        if match is None:
            return LockState()
        now, renewed_at, text = match.groups()
        return LockState(text=text, renewed_at=int(renewed_at), age_s=int(now) - int(renewed_at))

    def take(self, text: str, expired: str, *, creates: bool) -> str:
        return self._run("take_lock", text, expired, "yes" if creates else "")

    def renew(self, mark: str) -> str:
        return self._run("touch_lock", mark)

    def expire(self, mark: str) -> None:
        self._run("touch_lock", mark, "-t", "200001010000")

    def release(self, mark: str, origin: str) -> None:
        self._run("release_lock", mark, origin)

    def repairs(self) -> list[str]:
        return re.findall(r"(?m)^member\.(.+)$", self._run("list_directory"))

    def removal_command(self) -> str:
        sudo = ["sudo"] if self._host.uses_sudo else []
        return self._host.over_ssh(shlex.join([*sudo, "rm", f"{self._host.repair_dir}/repair.lock"]), is_quoted=True)

    def _run(self, function: str, *arguments: str) -> str:
        return machine_of(self._host).run(_SCRIPT.call(function, *arguments, directory=self._host.repair_dir))
