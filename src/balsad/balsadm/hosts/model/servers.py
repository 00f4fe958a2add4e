"""The servers on a host. A running member appears twice: as its process, and as what its supervisor would start."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.urls import split_peers, split_urls, urls_of
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.installers import DistributionService, Installer
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS, MemberSettings

_DEFAULT_PEER_URL: Final = "http://localhost:2380"


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdServer:
    """One server. Its paths are those of the host, also if it runs in a container."""

    name: str
    endpoints: tuple[str, ...]
    peer_urls: tuple[str, ...] = ()
    data_dir: str = ""
    """Empty if its settings do not determine it."""
    wal_dir: str = ""
    flags: Mapping[str, str] = field(default_factory=dict)
    """The effective settings by flag name, wherever they are set."""
    settings: MemberSettings | None = None
    source: str = ""
    """`pid 4711`, or the unit, file or container that would start it."""
    pid: str = ""
    has_process: bool = False
    """Whether these stored settings stand in for a process whose own cannot be read."""
    open_db: str = ""
    """The link in /proc to the database that the process has open."""
    unit: str = ""
    manifest: str = ""
    """The file of its static pod, in the directory that the kubelet reads."""
    container: str = ""
    container_id: str = ""
    stop: str = ""
    start: str = ""
    """The commands of a container or an OpenRC service."""
    user: str = ""
    """A name or `UID:GID`; empty for root. A process always has the latter."""
    hides_user: bool = False
    """Whether its user on the host is unknown."""
    is_stopped: bool = False
    """Whether an operator stopped it."""
    dependents: tuple[str, ...] = ()
    """The active units that stop when it stops."""
    obstacle: Problem | None = None
    """Why its supervisor would not start it with these settings."""

    @property
    def program(self) -> str:
        return "" if self.settings is None else self.settings.program

    @property
    def is_running(self) -> bool:
        return bool(self.pid) or self.has_process

    @property
    def runner(self) -> str:
        """What runs it, for messages."""
        return self.unit or self.manifest or (self.container and f"container {self.container}") or self.source

    @property
    def is_configured(self) -> bool:
        """Whether any of its URLs is set. A package's default unit has none."""
        return any(name.endswith("-urls") for name in self.flags)

    @property
    def is_in_container(self) -> bool:
        """Whether it is in a container, even if only its process shows that. A static pod does not count."""
        return bool(self.container or (self.container_id and not self.manifest))

    def path(self, setting: str) -> str:
        """The file on the host that a setting names; empty if it is not set."""
        value = self.flags.get(setting, "")
        return self.settings.host_path(value) if value and self.settings is not None else value

    @property
    def auto_compaction_retention(self) -> str:
        """Empty if automatic compaction is off."""
        retention = self.flags.get("auto-compaction-retention", "")
        return "" if retention in ("", "0", "0s", "0m", "0h") else retention

    @property
    def initial_peers(self) -> list[tuple[str, str]]:
        """The names and peer URLs in its `initial-cluster`."""
        return split_peers(self.flags.get("initial-cluster", ""))

    @property
    def initial_members(self) -> tuple[KnownMember, ...]:
        """`initial_peers` as a member list, with one entry for each URL."""
        return tuple(KnownMember(name=name, peer_urls=(url,)) for name, url in self.initial_peers)

    def has_address(self, urls: Sequence[str]) -> bool:
        """Whether its settings name one of these peer or client URLs."""
        own = [*self.peer_urls, *self.endpoints, *urls_of(self.flags, "listen-peer-urls")]
        if not self.peer_urls and self.data_dir:
            own.append(_DEFAULT_PEER_URL)
        return bool(_addresses(urls) & _addresses(own))

    def is_origin_of(self, process: EtcdServer) -> bool:
        """Whether this is the unit, manifest or container that started the process."""
        identity = (self.unit, self.manifest, self.container)
        return not self.pid and any(identity) and identity == (process.unit, process.manifest, process.container)


@dataclass(frozen=True, slots=True, kw_only=True)
class HostSurvey:
    """What one probe of a host has found: its servers, its service managers, and the access that balsadm has."""

    servers: tuple[EtcdServer, ...] = ()
    distribution: Installer = Installer.NONE
    """k3s, RKE2, k0s or Talos, if one of them manages an etcd on the host."""
    distribution_service: DistributionService | None = None
    has_systemd: bool = False
    masked_units: Mapping[str, str] = field(default_factory=dict)
    """With the ID of each one's main process, which keeps running."""
    has_openrc: bool = False
    is_root: bool = True
    sudo_user: str = ""
    """`UID:GID` of the ssh user, if commands run through sudo."""
    denied: tuple[str, ...] = ()
    """The files that could not be read for lack of permission."""


def describe_server(settings: MemberSettings, **fields: Any) -> EtcdServer:
    """The server that has these settings. `fields` say where it was found and what runs it."""
    try:
        values = settings.values
    except PARSE_ERRORS:
        return EtcdServer(name="", endpoints=(), settings=settings, **fields)
    name = values.get("name", "default")
    # etcd's default applies only if no start script can set another directory.
    data_dir = values.get("data-dir") or (f"{name}.etcd" if settings.is_direct else "")
    listed = values.get("advertise-client-urls") or values.get("listen-client-urls") or "http://localhost:2379"
    return EtcdServer(
        name=name,
        endpoints=tuple(url.replace("//0.0.0.0:", "//127.0.0.1:") for url in split_urls(listed)),
        peer_urls=tuple(urls_of(values, "initial-advertise-peer-urls")),
        data_dir=settings.host_path(data_dir) if data_dir else "",
        wal_dir=settings.host_path(values["wal-dir"]) if values.get("wal-dir") else "",
        flags=values,
        settings=settings,
        **fields,
    )


def _addresses(urls: Iterable[str]) -> set[str]:
    return {url.rpartition("//")[2].rstrip("/").lower() for url in urls}
