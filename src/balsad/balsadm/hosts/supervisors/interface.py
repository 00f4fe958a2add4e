"""`Supervisor`: stops, starts and reconfigures one member, and puts data in place for it.

All methods raise Problem, need no response from the cluster, and may be repeated after an interruption.

A `stamp` is the ID of an operation, and appears in the names of the files that it moves aside. Most methods have a
default for supervisors that lack the ability: it does nothing, or returns an empty value.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from enum import StrEnum
from typing import ClassVar, Final

from balsad.balsadm.base.liveness import Liveness
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.files import apply_change, kept_path, undo_change
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.model.setting_places import SettingPlace
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.processes import Process, has_connections
from balsad.balsadm.hosts.programs import release_of_service
from balsad.balsadm.hosts.repair_lock import LockFile, LockStore
from balsad.balsadm.hosts.retirement import REMOVED, Retirement
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.reading import reading_live

STOP_WAIT_S: Final = 120
"""How long a member may take to exit once it was asked to stop.

etcd 3.5 hangs at shutdown if it was the leader when a member's address disappeared: it waits for its request for that
member's /version, which has no timeout. systemd kills it after 90 s. kubelet does so after 30 s, and may need 20 s more
to notice that the manifest is gone.
"""
DIAGNOSIS_LINES: Final = 300
"""Enough lines of a log to reach the message of a Go panic, which its stack traces follow."""
LOG_LINES: Final = 50
LIFE_EVENTS: Final = (
    "configuring peer listeners|ready to serve client requests|signal|fatal|panic| C [|] |out of memory"
    "|Scheduled restart job|^Started |Failed with result|OOM killer"
)
"""A pattern for `grep -E` that selects the lines about the start and the end of a run."""
Surveyor = Callable[[MemberHost, bool], HostSurvey]
"""Lists the servers on a host. The second argument says whether to ask container runtimes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scan:
    """What a host has answered to the `questions` of all supervisors."""

    host: MemberHost
    probe: Probe
    processes: Sequence[Process]
    with_containers: bool
    uses_sudo: bool
    found: Sequence[EtcdServer] = ()
    """The servers of the supervisors that come later in `detection.SUPERVISORS`."""


class Denial(StrEnum):
    """Why a member's user has no access to a path. The values are printed by start.sh."""

    DIRECTORY = "directory"
    OWNER = "owner"
    """A file that only its owner may read."""
    MODE = "mode"
    """A file that not even its owner may read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StartFault:
    """The path because of which a supervisor could not run the member's program. It selects `start-fault.CAUSE`."""

    cause: str
    path: str
    source: str
    """The unit, which names the path in its setting `key`."""
    key: str
    exit_code: int | None = None
    """Set if `path` is a command that has run before the member's program, and has failed."""


@dataclass(frozen=True, slots=True)
class MemberState:
    """Whether a member's process runs, and what its supervisor knows about its last exit."""

    running: bool
    description: str
    """In the supervisor's own words, such as `failed (exit-code)`."""
    last_exit: str = ""
    """The exit code or signal of its last run, if that has failed."""
    exit_message_id: str = ""
    """The ID of the known log message that explains that exit, such as `out-of-memory`; empty if none does."""
    start_fault: StartFault | None = None
    has_exited_with_error: bool = False
    """Whether the last run is known to have given up by itself, and not because of a signal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartRecord:
    """What a supervisor knows about the earlier runs of a member that serves."""

    count: int = 0
    """Its automatic restarts. A reboot and a restart by hand reset the count."""
    lines: Sequence[str] = ()
    """The log of the runs within `RESTART_WINDOW_S`. It may be limited to the lines that match `LIFE_EVENTS`."""
    has_only_last_run: bool = False
    """Whether `lines` are those of the previous run, which a restart within the window has begun."""
    is_start_pending: bool = False
    """Whether the supervisor still waits for the member to become ready."""


class ServiceInstaller(ABC):
    """Sets up the service of a new member. Nothing is started."""

    @abstractmethod
    def require_usable(self, survey: HostSurvey) -> None:
        """Refuse a host on which it cannot be set up."""

    @abstractmethod
    def is_service_of(self, server: EtcdServer) -> bool:
        """Whether a server on the host has the service that the new member would take."""

    @abstractmethod
    def definition(self, program: str, environment_file: str) -> tuple[str, str]:
        """The path and text of the file that defines a new service."""

    @abstractmethod
    def overriding_files(self, root: str = "") -> list[str]:
        """The files below `root` that would override such a definition."""

    @abstractmethod
    def target_path(self, settings: MemberSettings, path: str) -> str:
        """Where the host gets its copy of another member's settings file."""

    @abstractmethod
    def prepare_copy(self, settings: MemberSettings, path: str, text: str) -> None:
        """Create what such a copy requires."""

    @abstractmethod
    def other_readers(self, path: str) -> Sequence[str]:
        """The other services on the host that read a file."""


class Supervisor(ABC):
    """Controls the member of one `MemberHost`. `detection.py` lists the subclasses, and calls the class methods."""

    needs_release: ClassVar[bool] = False
    """Whether `stop` leaves the member in a state that only `start` or `release` ends."""
    stale_address_s: ClassVar[float] = 0.0
    """How long the member's name may resolve to its previous address after a start."""
    runs_image: bool = False
    """Whether its settings name an image instead of a program file on the host."""
    is_data_reachable_while_running: bool = True
    """Whether scripts may use the files of a member that runs."""
    retries_forever: bool = False
    """Whether it keeps starting a member that has failed."""
    restarts_quickly: bool = True
    """Whether `restart` takes about as long as the member itself needs. A kubelet needs many seconds."""
    starts_stored_settings: bool = True
    """Whether `start` is known to run the settings and the process that detection finds."""

    def __init__(self, host: MemberHost, survey: Surveyor) -> None:
        """Does not contact the host."""
        self.host = host
        self._survey = survey

    # ---- detection

    @classmethod
    @abstractmethod
    def controls(cls, host: MemberHost) -> bool:
        """Whether an inspected member is of this kind. Decided from the record alone, which may come from a journal."""

    @classmethod
    def questions(cls, host: MemberHost) -> str:
        """Its part of the probe that surveys a host."""
        return ""

    @classmethod
    def detect(cls, scan: Scan) -> list[EtcdServer]:
        """The servers that it would start on a host, whether they run or not."""
        return []

    @classmethod
    def has_started(cls, server: EtcdServer, process: Process) -> bool:
        """Whether a process belongs to a server that `detect` has returned."""
        return False

    def own_survey(self) -> HostSurvey | None:
        """The servers on a host that the supervisor itself defines. None if a probe has to find them."""
        return None

    def describe(self) -> Installation | None:
        """The installation of a member on such a host. None if it has to be selected from a survey."""
        return None

    # ---- members that the supervisor itself defines

    @classmethod
    def with_defined_members(cls, known: Membership) -> Membership:
        """The members of a new cluster, with those that it would start although no member list has them."""
        return known

    @classmethod
    def defined_peer_url(cls, name: str) -> str:
        """The peer URL of such a member; empty if there is none."""
        return ""

    @classmethod
    def require_lasting(cls, serving: Mapping[str, Sequence[str]], *, is_planned: bool) -> None:
        """Refuse if it is about to stop one of these members by itself. They are given as peer URLs by name."""
        return

    def resolve_name(self, name: str) -> str:
        """The member's name, if its settings have one that only the supervisor resolves."""
        return "" if "$" in name else name

    # ---- state

    def state(self) -> MemberState:
        is_running = bool(self.pid())
        return MemberState(is_running, "running" if is_running else "not running")

    def liveness_without_process(self) -> Liveness:
        """What the supervisor does next about a member for which `pid` has just found no process."""
        return Liveness.UNKNOWN

    def log(self, lines: int = LOG_LINES) -> list[str]:
        """The last lines of the member's log, oldest first; empty if the supervisor keeps none."""
        return []

    def memory_limit(self) -> SettingPlace | None:
        """Where its memory is limited, with the value in `key`; None without a limit, and if that is unknown."""
        return None

    def restart_record(self) -> RestartRecord | None:
        """None if the supervisor has no record of repeated restarts."""
        return None

    def recent_log(self, period_s: float) -> str | None:
        """The member's log of the last seconds. None if it has to be read beside the member's process."""
        return None

    def require_visible_process(self) -> None:
        """Refuse if scripts on the host cannot examine the member's process."""
        return

    def log_command(self) -> str:
        """What the operator types on this machine to read the log; empty if that is unknown."""
        return ""

    def start_command(self) -> str:
        """What the operator types on this machine to start the member; empty if that is unknown."""
        return ""

    def background_start_command(self) -> str:
        """Like `start_command`, but the command does not wait for a quorum."""
        return self.start_command()

    def restart_command(self) -> str:
        """Like `start_command`, to restart a member that runs."""
        return ""

    def stop_command(self) -> str:
        """Like `start_command`, to stop the member."""
        return ""

    def enable_command(self) -> str:
        """What makes the member start at boot; empty if it does already, or if that is unknown. Asks the host."""
        return ""

    def dependents_command(self, names: Sequence[str]) -> str:
        """What starts these of `host.dependents`."""
        return ""

    # ---- installation

    def installer(self) -> ServiceInstaller | None:
        """What sets up a new member of this kind; None if balsadm cannot."""
        return None

    def require_upgradable(self, member: Installation) -> None:
        """Refuse a member whose program or image balsadm cannot change."""
        if member.server is not None and member.server.container:
            raise Problem("upgrade-container", code=REFUSED, member=member.name).suggest(balsadm("status"))

    def pull_command(self, image: str) -> str:
        """What the operator types on this machine to download an image to the host."""
        return ""

    def runs_control_plane(self) -> bool:
        """Whether it also runs a Kubernetes API server on the host."""
        return False

    def has_api_server(self) -> bool:
        """Whether that API server has ever run. Only then do the next two methods apply."""
        return False

    def restart_control_plane(self) -> None:
        """Restart it, the controller manager, the scheduler and the kubelet. Returns once the old ones have exited."""
        raise NotImplementedError

    def why_api_server_not_ready(self) -> str | None:
        """The error or the failed checks of its /readyz; None if it is ready."""
        raise NotImplementedError

    def read_start_command(self) -> EtcdServer | None:
        """The server that an operator's start command would run, where that is unambiguous."""
        return None

    def runs_on_host(self, server: EtcdServer) -> bool:
        """Whether a server has the files and the network of the host itself."""
        return not server.container

    def is_next_start(self, server: EtcdServer) -> bool:
        """Whether `start` certainly uses the settings of this server."""
        return server.start == self.host.start if server.container else not server.pid

    # ---- data

    def has_files_in_use(self) -> bool:
        """Whether a script that uses the member's data would raise FilesInUse now."""
        return False

    def open_files(self) -> None:
        """Let such scripts run although the member does. The operator must have agreed to that."""
        return

    def lock(self) -> LockStore:
        """Return the place in which an operation records that it has locked this member's host."""
        return LockFile(self.host)

    def is_placed(self, stamp: str) -> bool:
        """Whether the old data has been moved aside, and any new data is in its place."""
        return placement.is_placed(self.host, stamp)

    def is_moved_aside(self, stamp: str) -> bool:
        """Whether this operation has moved the member's old data aside."""
        return placement.is_moved_aside(self.host, stamp)

    # ---- control

    @abstractmethod
    def stop(self, timeout_s: float = STOP_WAIT_S) -> None:
        """Returns when the process has ended."""

    @abstractmethod
    def start(self) -> None:
        """Start the member and its dependents. Does not wait until it is ready, which may need other members."""

    def require_startable(self) -> None:
        """Refuse a member that the supervisor would not start again, whatever its data and settings."""
        return

    def denied_paths(self, paths: Sequence[str]) -> dict[str, Denial]:
        """Find all files among these paths that the member's user cannot read, and parents that it cannot enter."""
        return {}

    def require_helpers(self) -> None:
        """Start what an operation needs on the host besides the member, before anything is stopped."""
        return

    def require_movable_data(self) -> None:
        """Refuse a member whose data `place_data` could not move aside."""
        return

    def require_placeable_data(self, member: Installation) -> None:
        """Refuse a member whose new data `place_data` could not write, or whose owner is unknown."""
        return

    def data_user(self, member: Installation, survey: HostSurvey) -> str:
        """The user that it runs the member as, by name or as `UID:GID`; empty for root, and if that is unknown."""
        return "" if member.next_start is None else member.next_start.user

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
                machine_of(self.host),
                file,
                stamp,
                at=self.stopped_path(file.path),
                kept=self.kept_path(file.path, stamp),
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

    def retire(self, stamp: str, expected: str | None = None, reason: Retirement = REMOVED) -> None:
        """Move the data of the stopped member aside, so that no server can start with it."""
        placement.retire(self.host, stamp, expected, reason)

    def diagnosis_log(self) -> list[str]:
        """As much of the log as a diagnosis needs."""
        return self.log(DIAGNOSIS_LINES)

    def running(self) -> EtcdServer | None:
        """The member's process. Its paths may be those inside its container; an inspection translates them."""
        host = self.host
        processes = self._processes()
        by_address = [server for server in processes if server.has_address(host.peer_urls)]
        by_data = [server for server in processes if server.data_dir == host.data_dir]
        by_both = [server for server in by_address if server in by_data]
        return next(iter(by_both or by_data or by_address), None)

    def _processes(self) -> list[EtcdServer]:
        return self._surveyed_processes(with_containers=False)

    def _surveyed_processes(self, *, with_containers: bool) -> list[EtcdServer]:
        with reading_live():
            return [server for server in self._survey(self.host, with_containers).servers if server.pid]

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
        return has_connections(machine_of(self.host), process.pid, [int(port) for port in ports])

    def release_of(self, program: str) -> Release | None:
        """The release of a program file on the host; None if it is missing or is not a server."""
        return release_of_service(machine_of(self.host), program)

    def lacks_image(self, image: str, running: EtcdServer | None) -> bool:
        """Whether the member would have to download an image before it could start from it."""
        return False

    def stopped_dependents(self) -> list[str]:
        """Those of `host.dependents` that are not active now."""
        return []

    def reload_units(self) -> None:
        """Have the supervisor read the member's edited definition, unless it does so by itself."""
        return

    def enable(self) -> None:
        """Have the member start at boot, unless that is implied."""
        return

    def disable(self) -> None:
        """Keep a stopped member from starting at boot, unless that is implied."""
        return

    def unlimited_start(self) -> AbstractContextManager[None]:
        """During the block, the supervisor does not kill a member that is slow to become ready."""
        return nullcontext()
