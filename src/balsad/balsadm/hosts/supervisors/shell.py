"""`ShellSupervisor`: controls a member with shell functions, which the script of `--print` contains too."""

from __future__ import annotations

import math
from abc import abstractmethod
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.mounts import require_mounted
from balsad.balsadm.hosts.processes import process_questions, read_processes
from balsad.balsadm.hosts.supervisors.interface import STOP_WAIT_S, Supervisor
from balsad.balsadm.hosts.transport.machine import CALL_S, Machine, machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import Script, load_script

CONTROL: Final = load_script(__name__, "control.sh")
_WAITS_MAX: Final = 3
"""A restart waits for the stop command, for the exit, and for the start command."""


class ShellSupervisor(Supervisor):
    @abstractmethod
    def functions(self) -> Script:
        """Defines `stop_etcd`, which waits for the exit, and `start_etcd`. It may redefine `restart_etcd`."""

    def stop(self, timeout_s: float = STOP_WAIT_S) -> None:
        self._call("stop_and_confirm", timeout_s, self.running())

    def start(self) -> None:
        require_mounted(self.host)
        self._call("start_etcd")

    def restart(self, timeout_s: float = STOP_WAIT_S) -> None:
        require_mounted(self.host)
        # One script: if balsadm is killed meanwhile, the host still starts the member.
        self._call("restart_etcd", timeout_s, self.running())

    def require_movable_data(self) -> None:
        placement.require_movable(self.host)

    def require_placeable_data(self, member: Installation) -> None:
        host = self.host
        placement.require_placeable(host)
        if not host.user and not placement.has_owner(host) and not self._keeps_user(member):
            raise Problem("data-owner-unknown", code=REFUSED, member=host.name, host=host.place, path=host.data_dir)

    def _keeps_user(self, member: Installation) -> bool:
        """Whether a member without a `data_user` is known to run as root."""
        return member.next_start is None or not member.next_start.hides_user

    @property
    def _machine(self) -> Machine:
        """Runs the `functions`."""
        return machine_of(self.host)

    def _processes(self) -> list[EtcdServer]:
        """List the member's process, or else all on the host.

        A full survey is made only to translate a container's paths.
        """
        probe = Probe(machine_of(self.host)).ask(process_questions(), is_live=True)
        processes = list(read_processes(probe))
        servers = [process.describe(probe, {}) for process in processes]
        if len(by_address := [server for server in servers if server.has_address(self.host.peer_urls)]) == 1:
            return by_address
        if any(process.container_id for process in processes):
            return self._surveyed_processes(with_containers=not self.host.manifest)
        return servers

    def _call(self, function: str, timeout_s: float = STOP_WAIT_S, process: EtcdServer | None = None) -> None:
        """Run one of the shell functions on the host. `process` is the member's, whose exit a stop awaits."""
        wait_s = max(1, math.ceil(timeout_s))
        script = placement.variables(self.host) + placement.DATA_LOCK + CONTROL + self.functions()
        command = script.call(function, wait_s=wait_s, pid=process.pid if process else "")
        self._machine.run(command, timeout_s=_WAITS_MAX * wait_s + CALL_S)
