"""`Platform`: the seam between the host model and real hosts. Every access to a host goes through it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import IO, TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.balsadm.base.problem import Problem
    from balsad.balsadm.hosts.host import MemberHost
    from balsad.balsadm.hosts.installation import Installation
    from balsad.balsadm.hosts.machine import Machine
    from balsad.balsadm.hosts.servers import HostSurvey
    from balsad.balsadm.hosts.supervisor import Supervisor

POD_PREFIX: Final = "pod:"
"""A pod has `pod:NAMESPACE/NAME` in place of a name for ssh."""


class Platform(ABC):
    """All methods may raise Problem, and may be called from several threads."""

    @abstractmethod
    def command_line(self, ssh: str, script: str, *, as_root: bool) -> list[str]:
        """The local command that runs a shell script on the host `ssh`, which is empty for this machine."""

    @abstractmethod
    def survey(self, host: MemberHost, *, with_containers: bool = False) -> HostSurvey:
        """The servers that run on a host or are installed there. Changes nothing."""

    @abstractmethod
    def supervisor(self, host: MemberHost) -> Supervisor:
        """The supervisor of an inspected member. Does not contact the host."""

    def describe(self, host: MemberHost) -> Installation | None:
        """A member's installation, where the host defines it. None if it has to be found in a `survey`."""
        return None

    def run(self, machine: Machine, script: str, consume: Callable[[IO[bytes]], None] | None = None) -> str | None:
        """Run a script without input over a connection that stays open. None if `command_line` is to be used.

        `consume` reads its output as a stream.
        """
        return None

    def failure(self, machine: Machine, code: int, errors: Sequence[str]) -> Problem | None:
        """The error of a failed `command_line`. None if its exit codes are those of ssh."""
        return None


_selected: list[Platform] = []


def current_platform(ssh: str = "") -> Platform:
    if ssh.startswith(POD_PREFIX):
        from balsad.balsadm.hosts.pods.platform import PodPlatform

        return PodPlatform()
    if _selected:
        return _selected[-1]
    from balsad.balsadm.hosts.linux import LinuxPlatform  # it is built on the modules that call this function

    return LinuxPlatform()


@contextmanager
def use_platform(platform: Platform) -> Iterator[None]:
    """Use another platform in all threads, for the duration of the block."""
    _selected.append(platform)
    try:
        yield
    finally:
        _selected.remove(platform)
