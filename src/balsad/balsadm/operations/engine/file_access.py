"""Access to the files of running members that have them in use, such as pods, whose volumes must be mounted first.

Such a member is inspected through its API. Where only its files will do, opening them is a step of its own, which the
operator confirms first. A dry run therefore never opens them. All methods raise Problem.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.output.reporter import Reporter

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class FileAccess:
    output: Reporter
    confirm: Callable[[Sequence[str]], None]
    """Shows the steps, and returns only if they are to be run."""
    is_dry_run: bool = False

    def open_confirmed(self, hosts: Sequence[MemberHost]) -> None:
        """Open the files that are in use, once the operator has confirmed it. Afterwards, all can be read."""
        if in_use := with_files_in_use(hosts):
            self.announce(in_use)
            self.confirm([self.step(in_use)])
            open_files(in_use)

    def open_unless_dry_run(self, hosts: Sequence[MemberHost]) -> bool:
        """For files that make a plan more exact. Returns False in a dry run, which continues without them."""
        if self.is_dry_run:
            self.announce(hosts)
        else:
            self.open_confirmed(hosts)
        return not self.is_dry_run

    def retry_with_files(self, attempt: Callable[[], T]) -> T:
        """Run an attempt that changes nothing. Whenever it raises FilesInUse, open those files and run it again."""
        while True:
            try:
                return attempt()
            except FilesInUse as problem:
                self.open_confirmed([MemberHost(name=str(problem.facts["member"]), ssh=str(problem.facts["host"]))])

    def announce(self, hosts: Sequence[MemberHost]) -> None:
        for host in hosts:
            self.output.find("mounts-running-volume", about=host.name, remedy="")

    def step(self, hosts: Sequence[MemberHost]) -> str:
        return self.output.text("step.mount-running", members=", ".join(host.name for host in hosts))


def with_files_in_use(hosts: Sequence[MemberHost]) -> list[MemberHost]:
    are_in_use = on_all(hosts, lambda host: supervisor_of(host).has_files_in_use())
    return [host for host, is_in_use in zip(hosts, are_in_use, strict=True) if is_in_use]


def open_files(hosts: Sequence[MemberHost]) -> None:
    """Only after the operator has confirmed `FileAccess.step`."""
    for host in hosts:
        supervisor_of(host).open_files()
