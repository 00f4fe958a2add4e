"""The lock of a host under repair, which is visible to operators on other machines.

    DATA_DIR/repair.lock -> "alice@ops1 2026-12-18 15:12:00 UTC"

It is a dangling symlink, because `ln -s` creates it and its text atomically. It remains while a repair is interrupted,
for at most a day; after that, the next repair takes it over.
"""

from __future__ import annotations

import os
import shlex
import socket
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.operations.engine.journal import time_of

_READ: Final = "find {lock} -prune -mtime -1 -exec readlink {{}} \\; 2> /dev/null || true"
# The last `ln` says why there can be no link.
_TAKE: Final = """mkdir -m 700 -p {folder} && {{
    find {lock} -prune -mtime +0 -exec rm {{}} \\; 2> /dev/null
    ln -s {owner} {lock} 2> /dev/null || readlink {lock} || ln -s {owner} {lock}
}}"""
_RELEASE: Final = """case "$(readlink {lock})" in *{mark}) rm {lock} ;; esac"""


@dataclass(frozen=True, slots=True)
class HostLock:
    """`stamp` is the time of the repair."""

    host: MemberHost
    stamp: str

    def refuse_taken(self) -> None:
        """Raises Problem while another repair has the host."""
        self._refuse(self._run(_READ))

    def take(self, *, resumes: bool = False) -> None:
        """Lock out other repairs. Raises Problem if one was faster. `resumes`: the lock may be this repair's own."""
        holder = self._run(_TAKE)
        if not (resumes and holder.endswith(self._mark)):
            self._refuse(holder)

    def release(self) -> None:
        """Where the host does not respond, the lock ends a day later."""
        with suppress(Problem):
            self._run(_RELEASE)

    @property
    def _path(self) -> str:
        return f"{self.host.data_dir}/repair.lock"

    @property
    def _mark(self) -> str:
        """The end of the lock's text, by which a repair knows its own."""
        return f"@{socket.gethostname()} {time_of(self.stamp):%Y-%m-%d %H:%M:%S} UTC"

    def _run(self, command: str) -> str:
        """Returns the text of a lock that another repair has, or this one had before."""
        user = os.environ.get("SUDO_USER") or os.environ.get("USER") or str(os.getuid())
        values = {"folder": self.host.data_dir, "lock": self._path, "owner": user + self._mark, "mark": self._mark}
        return self.host.machine.run(command.format(**{name: shlex.quote(text) for name, text in values.items()}))

    def _refuse(self, holder: str) -> None:
        if holder:
            who, _, since = holder.partition(" ")
            remove = f"rm {shlex.quote(self._path)}"
            if self.host.ssh:
                remove = f"ssh {shlex.quote(self.host.ssh)} {shlex.quote(remove)}"
            raise Problem("host-taken", code=REFUSED, member=self.host.name, who=who, since=since, command=remove)
