"""The hosts of thread_hosts.py behind balsadm's host interface. This runs in balsadm's process."""

import json
import re
from contextlib import suppress
from pathlib import Path

from balsad.balsadm.hosts.machine import HostUnreachable
from balsad.balsadm.hosts.platform import Platform
from balsad.balsadm.hosts.release import release_of_program
from balsad.balsadm.hosts.servers import HostSurvey, describe_server
from balsad.balsadm.hosts.settings import MemberSettings
from balsad.balsadm.hosts.supervisor import Supervisor
from balsad.balsadm.hosts.unit_settings import UnitSettings

SERVICE = "etcd.service"
UNITS = "/etc/systemd/system"


def unit_files(disk, unit_path):
    """The text of a unit and of its environment file, by their paths on the host. Empty if one is missing."""
    with suppress(FileNotFoundError):
        unit = Path(f"{disk}{unit_path}").read_text()
        settings_path = re.findall(r"EnvironmentFile=(.+)", unit)[-1]
        return {unit_path: unit, settings_path: Path(f"{disk}{settings_path}").read_text()}
    return {}


class ThreadPlatform(Platform):
    def __init__(self, directory, report):
        self.directory, self.report = Path(directory), report

    def root(self, ssh):
        """Hosts are named mN, and have the addresses 10.0.0.3N and 10.0.0.4N."""
        root = self.directory / f"m{ssh[-1]}"
        if (root / "lost").exists():
            raise HostUnreachable(ssh, root.name, "No route to host")
        return root

    def command_line(self, ssh, script, *, as_root):
        if not ssh:
            return ["sh", "-c", script]
        # The files are in memory, and `sync` would wait for all disks of the machine.
        return ["nsenter", "-m", "-t", (self.root(ssh) / "pid").read_text(), "sh", "-c", f"sync() {{ :; }}\n{script}"]

    def survey(self, host, *, with_containers=False):
        if not host.ssh:
            return HostSurvey()
        root, servers = self.root(host.ssh), []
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

    def supervisor(self, host):
        return ThreadSupervisor(host, self)


class ThreadSupervisor(Supervisor):
    def __init__(self, host, platform):
        super().__init__(host)
        self.platform = platform

    def stop(self, timeout_s=0):
        self.platform.report("stop", f"{self.platform.root(self.host.ssh).name} {self.host.service}")

    def start(self):
        self.platform.report("start", f"{self.platform.root(self.host.ssh).name} {self.host.service}")

    def release_of(self, program):
        """The programs are scripts, which a real supervisor would not run."""
        return release_of_program(self.host.machine, program)

    def disable(self):
        (self.platform.root(self.host.ssh) / "disabled").touch()

    def enable(self):
        (self.platform.root(self.host.ssh) / "disabled").unlink(missing_ok=True)
