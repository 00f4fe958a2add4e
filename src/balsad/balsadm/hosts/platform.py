"""`Platform`: the seam between the host model and real hosts. Every access to a host goes through it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.balsadm.hosts.host import MemberHost
    from balsad.balsadm.hosts.servers import HostSurvey
    from balsad.balsadm.hosts.supervisor import Supervisor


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


_selected: list[Platform] = []


def current_platform() -> Platform:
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
