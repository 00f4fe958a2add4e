"""Sets up the systemd unit of a new member: from the template here, or as a copy of another member's files."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.directories import make_directory
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.supervisors.interface import ServiceInstaller
from balsad.balsadm.hosts.supervisors.systemd.readers import other_readers
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UNIT_DIRECTORY, UnitSettings
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "installer.sh")
_UNIT: Final = """[Unit]
Description=etcd, the distributed key-value store
After=network-online.target
Wants=network-online.target

[Service]
Type=notify
User=etcd
EnvironmentFile={environment_file}
ExecStart={program}
Restart=on-failure
RestartSec=2
# A member reports that it is ready only when a majority has started.
TimeoutStartSec=0
LimitNOFILE=65536
OOMScoreAdjust=-500
NoNewPrivileges=true
UMask=0077

[Install]
WantedBy=multi-user.target
"""


class UnitInstaller(ServiceInstaller):
    """The `ServiceInstaller` of a systemd host. It starts nothing. `host.service` is the name of the new unit."""

    def __init__(self, host: MemberHost) -> None:
        self._host = host
        self._machine = machine_of(host)

    def require_usable(self, survey: HostSurvey) -> None:
        """Raises Problem unless balsadm is root on the host, and the host has systemd."""
        if not survey.is_root:
            raise PermissionMissing(self._host, UNIT_DIRECTORY)
        if not survey.has_systemd:
            raise Problem("host-without-systemd", code=REFUSED, host=self._host.place)

    def is_service_of(self, server: EtcdServer) -> bool:
        """Whether a server on the host already has the unit that the new member would take."""
        return server.unit == self._host.service

    def definition(self, program: str, environment_file: str) -> tuple[str, str]:
        """Return the path and the text of a new unit file."""
        text = _UNIT.format(environment_file=environment_file, program=program)
        return f"{UNIT_DIRECTORY}/{self._host.service}", text

    def overriding_files(self, root: str = "") -> list[str]:
        """List the drop-ins that would override the new unit. `root` is put before their directory."""
        directory = f"{root}{UNIT_DIRECTORY}/{self._host.service}.d"
        return self._machine.read(_SCRIPT.call("overriding_drop_ins", directory)).splitlines()

    def target_path(self, settings: MemberSettings, path: str) -> str:
        """Return where this host gets its copy of the file at `path`, which belongs to another member's `settings`.

        A unit or drop-in goes to UNIT_DIRECTORY, even if the original is in a package's directory. Other files
        keep their path.
        """
        return f"{UNIT_DIRECTORY}/{path.rpartition('/systemd/system/')[2]}" if _is_unit_file(settings, path) else path

    def prepare_copy(self, settings: MemberSettings, path: str, text: str) -> None:
        """Create the `WorkingDirectory` that a copied unit file with this `text` needs in order to start."""
        for directory in unit.directives(text, "WorkingDirectory") if _is_unit_file(settings, path) else ():
            if directory.value.startswith("/"):
                make_directory(self._machine, directory.value.strip())

    def other_readers(self, path: str) -> Sequence[str]:
        """List the other services on the host that read this file."""
        return other_readers(self._machine, self._host.service, path)


def _is_unit_file(settings: MemberSettings, path: str) -> bool:
    """Whether a member's settings file is its unit or a drop-in, and not an environment or config file."""
    return isinstance(settings, UnitSettings) and path in settings.unit_paths
