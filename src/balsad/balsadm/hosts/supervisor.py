"""`Supervisor`: stops, starts and reconfigures one member, and puts data in place for it.

All methods raise Problem, need no response from the cluster, and may be repeated after an interruption.
"""

from __future__ import annotations

import math
import re
import shlex
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import ClassVar, Final

from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.files import FileChange, apply_change, kept_path, undo_change
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.probe import Probe
from balsad.balsadm.hosts.processes import PROBE, read_processes
from balsad.balsadm.hosts.release import Release, release_of_service
from balsad.balsadm.hosts.servers import EtcdServer

STOP_WAIT_S: Final = 120
"""How long a member may take to exit once it was asked to stop.

etcd 3.5 hangs at shutdown if it was the leader when a member's address disappeared: it waits for its request for that
member's /version, which has no timeout. systemd kills it after 90 s. kubelet does so after 30 s, and may need 20 s more
to notice that the manifest is gone.
"""
# A zombie has an empty command line.
AWAIT_EXIT: Final = """
has_exited() { if [ -n "$pid" ]; then ! grep -qs . "/proc/$pid/cmdline"; else ! is_open; fi; }
wait_for() {
    left=$(($2 * 5))
    until "$1"; do
        left=$((left - 1))
        if [ "$left" -le 0 ]; then return 1; fi
        sleep 0.2
    done
}
await_exit() {
    wait_for has_exited "$wait_s" || { echo "etcd is still running on $data after $wait_s s; $1" >&2; exit 1; }
}
"""
_SOCKET_STATES: Final = "cat /proc/{pid}/net/tcp* 2> /dev/null | awk '$2 ~ /:({ports})$/ {{ print $4 }}'"
_ESTABLISHED: Final = "01"


class Supervisor(ABC):
    needs_release: ClassVar[bool] = False
    """Whether `stop` leaves the member in a state that only `start` or `release` ends."""
    stale_address_s: ClassVar[float] = 0.0
    """How long the member's name may resolve to its previous address after a start."""

    def __init__(self, host: MemberHost) -> None:
        self.host = host

    @abstractmethod
    def stop(self, timeout_s: float = STOP_WAIT_S) -> None:
        """Returns when the process has ended."""

    @abstractmethod
    def start(self) -> None:
        """Start the member and its dependents. Does not wait until it is ready, which may need other members."""

    def require_startable(self) -> None:
        """Refuse a member that the supervisor would not start again, whatever its data and settings."""
        return

    def require_movable_data(self) -> None:
        """Refuse a member whose data `place_data` could not move aside."""
        return

    def release(self) -> None:
        """Return control of the member to its supervisor when an operation ends, in whatever way."""
        return

    def restart(self, timeout_s: float = STOP_WAIT_S) -> None:
        """Returns when the old process has ended."""
        self.stop(timeout_s)
        self.start()

    def reconfigure(
        self, files: Sequence[FileChange], stamp: str, *, undo: bool = False, timeout_s: float = STOP_WAIT_S
    ) -> None:
        """Restart the member with changed files, or (`undo`) with their previous versions."""
        self.change_files(files, stamp, undo=undo)
        self.restart(timeout_s)

    def change_files(self, files: Sequence[FileChange], stamp: str, *, undo: bool = False) -> None:
        """Change the files of a stopped member."""
        change = undo_change if undo else apply_change
        for file in reversed(files) if undo else files:
            change(
                self.host.machine, file, stamp, at=self.stopped_path(file.path), kept=self.kept_path(file.path, stamp)
            )

    def stopped_path(self, path: str) -> str:
        """Where one of the member's files is while the member is stopped."""
        return path

    def kept_path(self, path: str, stamp: str) -> str:
        """Where the previous version of a changed file is kept."""
        return kept_path(path, stamp)

    def place_data(self, archive: str, stamp: str, expected: str | None = None) -> None:
        """Move the data of the stopped member aside, and unpack a local archive in its place.

        Only the data gate calls this and `retire`. `expected` is the fingerprint of the data that it has checked.
        """
        placement.place(self.host, archive, stamp, expected)

    def retire(self, stamp: str, expected: str | None = None) -> None:
        """Move the data of the stopped member aside, so that no server can start with it."""
        placement.retire(self.host, stamp, expected)

    def running(self) -> EtcdServer | None:
        """The member's process."""
        host = self.host
        processes = self._processes()
        by_address = [server for server in processes if server.has_address(host.peer_urls)]
        by_data = [server for server in processes if server.data_dir == host.data_dir]
        return next(iter([server for server in by_address if server in by_data] or by_data or by_address), None)

    def _processes(self) -> list[EtcdServer]:
        return [server for server in self.host.survey().servers if server.pid]

    def pid(self) -> str:
        """The ID of the member's process; empty if it is not running."""
        process = self.running()
        return "" if process is None else process.pid

    def has_peer_connections(self) -> bool | None:
        """Whether the member's process has accepted a connection on a peer port; None if that is not visible."""
        process = self.running()
        if process is None:
            return None
        ports = re.findall(r":(\d+)/?(?:,|$)", process.flags.get("listen-peer-urls") or ",".join(self.host.peer_urls))
        hexadecimal = "|".join(f"{int(port):04X}" for port in ports)
        states = self.host.machine.run(_SOCKET_STATES.format(pid=shlex.quote(process.pid), ports=hexadecimal)).split()
        return _ESTABLISHED in states if states else None

    def release_of(self, program: str) -> Release | None:
        """The release of a program file on the host; None if it is missing or is not a server."""
        return release_of_service(self.host.machine, program)

    def has_image(self, image: str) -> bool:
        """Whether the member could start from this image without a download."""
        return False

    def stopped_dependents(self) -> list[str]:
        """Those of `host.dependents` that are not active now."""
        return []

    def enable(self) -> None:
        """Have a newly installed member start at boot, unless that is implied."""
        return

    def disable(self) -> None:
        """Keep a stopped member from starting at boot, unless that is implied."""
        return

    def unlimited_start(self) -> AbstractContextManager[None]:
        """During the block, the supervisor does not kill a member that is slow to become ready."""
        return nullcontext()


class ShellSupervisor(Supervisor):
    """Controls a member with shell functions, which the script of `--print` contains too."""

    @abstractmethod
    def functions(self) -> str:
        """Defines `stop_etcd`, which waits for the exit, and `start_etcd`. It may redefine `restart_etcd`."""

    def stop(self, timeout_s: float = STOP_WAIT_S) -> None:
        self._call("stop_etcd; pid=; await_exit 'stop it manually'", timeout_s, self.running())

    def start(self) -> None:
        self._call("start_etcd")

    def restart(self, timeout_s: float = STOP_WAIT_S) -> None:
        # One script: if balsadm is killed meanwhile, the host still starts the member.
        self._call("restart_etcd", timeout_s, self.running())

    def require_movable_data(self) -> None:
        placement.require_movable(self.host)

    def _processes(self) -> list[EtcdServer]:
        """A full survey is needed only to translate the paths of containers."""
        probe = Probe(self.host.machine).ask("proc=/proc", PROBE)
        processes = list(read_processes(probe))
        servers = [process.describe(probe, {}) for process in processes]
        if len(own := [server for server in servers if server.has_address(self.host.peer_urls)]) == 1:
            return own
        if any(process.container_id for process in processes):
            return [server for server in self.host.survey(with_containers=not self.host.manifest).servers if server.pid]
        return servers

    def _call(self, command: str, timeout_s: float = STOP_WAIT_S, process: EtcdServer | None = None) -> None:
        parts = (
            "set -e",
            placement.variables(self.host),
            f"wait_s={max(1, math.ceil(timeout_s))} pid={shlex.quote(process.pid if process else '')}",
            placement.IS_OPEN,
            AWAIT_EXIT,
            "restart_etcd() { stop_etcd; start_etcd; }",
            self.functions(),
            command,
        )
        self._run("\n".join(parts))

    def _run(self, script: str) -> None:
        self.host.machine.run(script)
