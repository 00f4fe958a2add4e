"""`Installation`: everything that is known about how one member is installed."""

from __future__ import annotations

from dataclasses import dataclass, replace

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installers import (
    DATA_DIRS,
    ClusterNames,
    DistributionService,
    Installer,
    Task,
    refuse_owned,
)
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS, MemberSettings


@dataclass(frozen=True, slots=True, kw_only=True)
class Installation:
    host: MemberHost
    """Its supervisor, directories, user and dependents. They are confirmed unless there is a `problem`."""
    running: EtcdServer | None = None
    """Its process, with the settings that are in effect."""
    next_start: EtcdServer | None = None
    """What its unit, manifest or container would start."""
    installer: Installer = Installer.NONE
    distribution_service: DistributionService | None = None
    """The unit of an installer that owns its files, if the host has shown it."""
    problem: Problem | None = None
    """Why balsadm must not stop, start or change this member."""

    @property
    def name(self) -> str:
        return self.host.name

    @property
    def server(self) -> EtcdServer | None:
        return self.running or self.next_start

    @property
    def stored(self) -> MemberSettings | None:
        """The settings for its next start."""
        settings = None if self.next_start is None else self.next_start.settings
        if settings is None:
            return None
        if settings.has_start_script and self.running is not None and self.running.settings is not None:
            settings = replace(settings, from_wrapper=frozenset(self.running.settings.given.keys() - settings.given))
        return replace(settings, member=self.name)

    def require_stored(self) -> MemberSettings:
        """`stored`, with values that can be read. Raises Problem."""
        stored, host = self.stored, self.host
        if stored is None and self.problem is not None:
            raise self.problem
        source = host.manifest or host.start or host.service
        try:
            if stored is not None:
                source = stored.config_path
                _ = stored.values  # raises if the config file is missing or invalid
                return stored
        except PARSE_ERRORS:
            pass
        raise Problem("settings-unreadable", code=REFUSED, member=self.name, host=host.place, source=source)

    def refuse_owned(self, task: Task, names: ClusterNames | None = None) -> None:
        """Raises Problem, with the distribution's own procedure, on k3s, RKE2, k0s and Talos."""
        names = replace(names or ClusterNames(), peer_url=next(iter(self.host.peer_urls), ""))
        refuse_owned(self.installer, self.name, task, hostname_of(names.peer_url), names, self.distribution_service)

    def require_control(self, task: Task, names: ClusterNames | None = None) -> MemberHost:
        """The host, if balsadm may stop, start and change the member. Raises Problem."""
        self.refuse_owned(task, names)
        if self.problem is not None:
            self.problem.code = REFUSED
            raise self.problem
        return self.host

    def host_with_data(self) -> MemberHost:
        """The host with its data dir, for reading; balsadm need not be able to restart the member. Raises Problem."""
        if self.distribution_service is not None:
            data_dir = self.host.data_dir or self.distribution_service.data_dir
            return replace(
                self.host, data_dir=data_dir, service=f"{self.distribution_service.unit}.service", is_certain=True
            )
        if self.host.data_dir:
            return self.host
        if self.installer in DATA_DIRS:
            return replace(self.host, data_dir=DATA_DIRS[self.installer])
        return self.require_control(Task.RESTART)

    def unapplied_settings(self) -> list[str]:
        """The settings in which its process differs from its next start."""
        running, stored = self.running, self.next_start
        if running is None or stored is None or stored.settings is None:
            return []
        names = set(stored.flags)
        if stored.settings.is_direct:  # otherwise, a start script may have added the others
            names.update(running.flags)
        # Only the kubelet knows the value of `$(POD_IP)`, and only systemd 219 that of `%H`.
        known = (name for name in names if {"$", "%"}.isdisjoint(stored.flags.get(name, "")))
        return sorted(name for name in known if stored.flags.get(name) != running.flags.get(name))
