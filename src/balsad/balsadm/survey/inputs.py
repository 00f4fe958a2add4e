"""What a survey is given: the parts of its command, and how far it may go."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Protocol

from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.output.reporter import Reporter

if TYPE_CHECKING:
    from balsad.balsadm.backup.configuration.settings import BackupSettings


class SurveyInputs(Protocol):
    """The parts of a command that a survey uses. The backup settings are loaded only if a check needs them."""

    @property
    def session(self) -> ClusterSession: ...

    @property
    def output(self) -> Reporter: ...

    @property
    def backups(self) -> BackupSettings: ...


@dataclass(frozen=True, slots=True)
class PlainInputs:
    """The sources of a planner, which has no flags. Its backups are those of the cluster file."""

    session: ClusterSession
    output: Reporter

    @property
    def backups(self) -> BackupSettings:
        from balsad.balsadm.backup.configuration.settings import BackupSettings

        return BackupSettings(self.session, {})


def has_backups(sources: SurveyInputs) -> bool:
    """Whether the cluster file or --target says where the backups would be."""
    return sources.session.connection.cluster is not None or bool(sources.backups.overrides.get("target"))


class Depth(Enum):
    """Which hosts a survey reads. Each depth reads all that those above it do."""

    LOCAL = auto()
    """The members' API and this machine: for the guard, the web UI and `doctor --skip-hosts`."""
    FAILED_HOSTS = auto()
    """Also the hosts of members that do not serve, over ssh: for `status`."""
    ALL_HOSTS = auto()
    """Also all other hosts, the members' files and the copies of the data: for `doctor`."""
    REPAIR = auto()
    """Also the volumes of pods, through helper pods. ssh may prompt, and slow hosts get more time: for `recover`."""

    @property
    def uses_ssh(self) -> bool:
        return self is not Depth.LOCAL

    @property
    def is_thorough(self) -> bool:
        """Whether it visits all hosts, and reads the data there."""
        return self in (Depth.ALL_HOSTS, Depth.REPAIR)

    @property
    def deadline_s(self) -> float:
        """The time in which all hosts must respond."""
        return 120.0 if self is Depth.REPAIR else 15.0


def visiting_hosts(depth: Depth, *, may_prompt: bool = False) -> AbstractContextManager[Callable[[], None]]:
    """Limit the calls to hosts inside a block to this depth. Yields a function that renews their deadline."""
    # Imported late: it would add a third to the start-up time of `status`, which rarely needs it.
    from balsad.balsadm.hosts.transport.machine import visiting

    return visiting(depth.deadline_s, uses_ssh=depth.uses_ssh, may_prompt=may_prompt)


def announce_visits(sources: SurveyInputs, depth: Depth, urls: Sequence[str]) -> None:
    """Say which hosts are awaited. One that is off does not refuse the connection, so the command seems to hang."""
    from balsad.balsadm.hosts.model.host import hostname_of
    from balsad.balsadm.hosts.transport.ssh import ssh_to

    if not depth.uses_ssh or sources.session.connection.statefulset is not None:
        return
    remote_hosts = [host for host in dict.fromkeys(map(hostname_of, urls)) if ssh_to(host)]
    if remote_hosts:
        sources.output.status("survey.waiting", hosts=", ".join(remote_hosts), seconds=round(depth.deadline_s))
