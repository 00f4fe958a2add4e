"""The hosts of thread_hosts.py behind balsadm's host interface. This runs in balsadm's process."""

import ctypes
import json
import os
import re
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from unittest.mock import patch

from balsad.balsadm.hosts import detection
from balsad.balsadm.hosts.model.servers import HostSurvey, describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.programs import release_of_program
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.hosts.supervisors.systemd.installer import UnitInstaller
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UnitSettings
from balsad.balsadm.hosts.transport import machine, ssh
from balsad.balsadm.hosts.transport.connection import Connection, ConnectionPool
from balsad.balsadm.hosts.transport.interface import HostUnreachable, Transport
from balsad.balsadm.hosts.transport.machine import machine_of

SERVICE = "etcd.service"
UNITS = "/etc/systemd/system"
OWN_DIRECTORIES = ("/srv", "/opt", "/var/lib", "/etc/default", "/etc/etcd", "/etc/cron.d", UNITS)
FSTAB = "/etc/fstab"
_CLONE_NEWNS, _MS_BIND, _MS_REC = 0x20000, 0x1000, 0x4000


def enter_host(directory, name):
    """Give this process the files of a host. It must have no threads yet."""
    libc = ctypes.CDLL(None, use_errno=True)
    assert not libc.unshare(_CLONE_NEWNS), os.strerror(ctypes.get_errno())
    for path in (*OWN_DIRECTORIES, FSTAB):
        source = f"{directory}/{name}/disk{path}"
        has_failed = libc.mount(source.encode(), path.encode(), None, ctypes.c_ulong(_MS_BIND | _MS_REC), None)
        assert not has_failed, os.strerror(ctypes.get_errno())


def unit_files(disk, unit_path):
    """The text of a unit and of its environment file, by their paths on the host. Empty if one is missing."""
    with suppress(FileNotFoundError):
        unit = Path(f"{disk}{unit_path}").read_text()
        settings_path = re.findall(r"EnvironmentFile=(.+)", unit)[-1]
        return {unit_path: unit, settings_path: Path(f"{disk}{settings_path}").read_text()}
    return {}


class ThreadHosts:
    """Adds a transport and a supervisor to those of balsadm. `local` names the host that this machine is, if any."""

    def __init__(self, directory, report, local=""):
        self.directory, self.report, self.local = Path(directory), report, local

    @contextmanager
    def registered(self):
        transport, supervisor = (type(kind.__name__, (kind,), {"hosts": self}) for kind in (_Transport, _Supervisor))
        with (
            patch.object(machine, "TRANSPORTS", (transport, *machine.TRANSPORTS)),
            patch.object(detection, "SUPERVISORS", (supervisor, *detection.SUPERVISORS)),
            # All hosts share one network namespace, in which every address is local.
            patch.object(ssh, "is_local_address", self._is_here),
        ):
            yield

    def _is_here(self, address):
        if address.startswith("10.0.0."):
            return f"m{address[-1]}" == self.local and not self._is_former_address(address)
        return address == "localhost" or address.startswith("127.")

    def _is_former_address(self, address):
        return address.startswith("10.0.0.3") and (self.directory / f"m{address[-1]}" / "moved").exists()

    def root(self, address):
        """Hosts are named mN, and have the addresses 10.0.0.3N and 10.0.0.4N."""
        root = self.directory / f"m{(address or self.local)[-1]}"
        if (root / "lost").exists() or self._is_former_address(address.rpartition("@")[2]):
            raise HostUnreachable(address, root.name, "No route to host")
        return root


@cache
def _shells(*command):
    return ConnectionPool(lambda: Connection(command))


class _Transport(Transport):
    @classmethod
    def reaches(cls, address):
        return bool(address or cls.hosts.local)

    def command(self):
        return ["nsenter", "-m", "-t", (self.hosts.root(self.address) / "pid").read_text(), "sh"]

    def call(self, request):
        """Starting a shell would cost more than most scripts."""
        return _shells(*self.command()).call(request)

    def prepare(self, script, *, as_root):
        # The files are in memory, and `sync` would wait for all disks of the machine.
        return super().prepare(f"sync() {{ :; }}\n{script}", as_root=as_root)


class _Supervisor(Supervisor):
    @classmethod
    def controls(cls, host):
        return True

    def own_survey(self):
        host = self.host
        if not host.ssh and not self.hosts.local:
            return HostSurvey()
        root, servers = self.hosts.root(host.ssh), []
        for unit in sorted(path.name for path in Path(f"{root}/disk{UNITS}").glob("*.service")):
            with suppress(FileNotFoundError):
                pid, program, environment = json.loads((root / f"{unit}.process").read_text())
                running = MemberSettings(member=host.name, arguments=(program,), environment=environment)
                servers.append(describe_server(running, source=f"pid {pid}", pid=pid, unit=unit))
            if files := unit_files(root / "disk", f"{UNITS}/{unit}"):
                unit_path, settings_path = files
                stored = UnitSettings(
                    member=host.name,
                    service=unit,
                    unit_paths=(unit_path,),
                    environment_files=(settings_path,),
                    files=files,
                )
                servers.append(describe_server(stored, source=unit, unit=unit))
        return HostSurvey(servers=tuple(servers), has_systemd=True)

    def start_command(self):
        return self.host.command_from_here(f"systemctl start {self.host.service.removesuffix('.service')}")

    def stop_command(self):
        return self.host.command_from_here(f"systemctl stop {self.host.service}")

    def installer(self):
        return UnitInstaller(self.host)

    def restart_command(self):
        return self.start_command().replace("systemctl start", "systemctl restart")

    def stop(self, timeout_s=0):
        self.hosts.report("stop", f"{self.hosts.root(self.host.ssh).name} {self.host.service}")

    def start(self):
        self.hosts.report("start", f"{self.hosts.root(self.host.ssh).name} {self.host.service}")

    def release_of(self, program):
        """The programs are scripts, which a real supervisor would not run."""
        return release_of_program(machine_of(self.host), program)

    def disable(self):
        (self.hosts.root(self.host.ssh) / "disabled").touch()

    def enable(self):
        (self.hosts.root(self.host.ssh) / "disabled").unlink(missing_ok=True)
