"""The hosts of thread_hosts.py behind balsadm's host interface. This runs in balsadm's process."""

import json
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
UNIT = f"/etc/systemd/system/{SERVICE}"
SETTINGS = "/srv/etcd.env"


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
        with suppress(FileNotFoundError):
            pid, program, environment = json.loads((root / "process").read_text())
            running = MemberSettings(member=host.name, arguments=(program,), environment=environment)
            servers.append(describe_server(running, source=f"pid {pid}", pid=pid, unit=SERVICE))
        with suppress(FileNotFoundError):
            files = {path: Path(f"{root}/disk{path}").read_text() for path in (UNIT, SETTINGS)}
            stored = UnitSettings(
                member=host.name, service=SERVICE, unit_paths=(UNIT,), environment_files=(SETTINGS,), files=files
            )
            servers.append(describe_server(stored, source=SERVICE, unit=SERVICE))
        return HostSurvey(servers=tuple(servers), has_systemd=True)

    def supervisor(self, host):
        return ThreadSupervisor(host, self)


class ThreadSupervisor(Supervisor):
    def __init__(self, host, platform):
        super().__init__(host)
        self.platform = platform

    def stop(self, timeout_s=0):
        self.platform.report("stop", self.platform.root(self.host.ssh).name)

    def start(self):
        self.platform.report("start", self.platform.root(self.host.ssh).name)

    def release_of(self, program):
        """The programs are scripts, which a real supervisor would not run."""
        return release_of_program(self.host.machine, program)

    def disable(self):
        (self.platform.root(self.host.ssh) / "disabled").touch()

    def enable(self):
        (self.platform.root(self.host.ssh) / "disabled").unlink(missing_ok=True)
