"""Members in containers of docker and podman, whether they run or are stopped.

`read_containers` asks the runtimes for their containers, and describes those that run a server and keep its data
on the host. `ContainerSupervisor` controls one that no systemd unit runs.
"""

from __future__ import annotations

import json
import re
import shlex
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.base.liveness import RESTART_WINDOW_S, RESTARTS_MIN, Liveness
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.processes import Process
from balsad.balsadm.hosts.supervisors.commands import CommandSupervisor
from balsad.balsadm.hosts.supervisors.interface import LIFE_EVENTS, LOG_LINES, MemberState, RestartRecord, Scan
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script

RUNTIMES: Final = ("docker", "podman")
_MANAGED: Final = ("io.kubernetes.", "com.docker.swarm.")
"""Labels of containers that Kubernetes or Swarm would start again."""
_SERVER_ENVIRONMENT: Final = {"ETCD_DATA_DIR", "ETCD_ADVERTISE_CLIENT_URLS", "ETCD_INITIAL_ADVERTISE_PEER_URLS"}
"""Variables that only a server has, where a script starts it."""
_LONG_OPTIONS: Final = {"-v": "--volume", "-e": "--env", "-u": "--user"}
_SWITCH: Final = re.compile(r"-[dit]+|--(rm|detach|init|interactive|tty|privileged|read-only|replace)")
"""The options of `docker run` that take no value."""
_BITNAMI: Final = "/bitnami/etcd/data"
"""The data dir in Bitnami's image, unless the environment names another."""
_LIVENESS_BY_STATUS: Final = {"restarting": Liveness.CRASH_LOOP, "exited": Liveness.EXITED, "dead": Liveness.EXITED}

_SCRIPT: Final = load_script(__name__, "container.sh")
_START: Final = re.compile(rf"((?:sudo -n )?(?:{'|'.join(RUNTIMES)})) start ([\w.-]+)")


class ContainerSupervisor(CommandSupervisor):
    """A container that no unit runs. Its runtime's commands stop and start it."""

    @classmethod
    def controls(cls, host: MemberHost) -> bool:
        return bool(_START.fullmatch(host.start))

    @classmethod
    def questions(cls, host: MemberHost) -> str:
        """Runtimes are asked only if necessary: it takes time, and podman changes files of its own."""
        return ""

    @classmethod
    def detect(cls, scan: Scan) -> list[EtcdServer]:
        units = [server for server in scan.found if server.unit and not server.start]
        return read_containers(scan.probe, units, uses_sudo=scan.uses_sudo) if scan.with_containers else []

    @classmethod
    def has_started(cls, server: EtcdServer, process: Process) -> bool:
        return bool(process.container_id) and server.container_id == process.container_id

    def state(self) -> MemberState:
        status, code = self._status_and_exit_code()
        return MemberState(status == "running", status if code == "0" else f"{status} (exit code {code})")

    def liveness_without_process(self) -> Liveness:
        status, _ = self._status_and_exit_code()
        return _LIVENESS_BY_STATUS.get(status, Liveness.UNKNOWN)

    def _status_and_exit_code(self) -> list[str]:
        return self._machine.read(_SCRIPT.call("container_state", *self._names), is_live=True).split()[-2:]

    def log(self, lines: int = LOG_LINES) -> list[str]:
        return self._machine.read(_SCRIPT.call("container_log", *self._names, lines), is_live=True).splitlines()

    def restart_record(self) -> RestartRecord | None:
        count = self._machine.read(_SCRIPT.call("container_restarts", *self._names), is_live=True)
        if not count.isdecimal() or int(count) < RESTARTS_MIN:
            return None
        log = self._machine.read(
            _SCRIPT.call("container_events", *self._names, RESTART_WINDOW_S, LIFE_EVENTS), is_live=True
        )
        return RestartRecord(count=int(count), lines=log.splitlines())

    def log_command(self) -> str:
        runtime, name = self._names
        return self.host.over_ssh(f"{runtime} logs --tail {LOG_LINES} {name}")

    @property
    def _names(self) -> tuple[str, str]:
        """The command of the runtime, and the container."""
        runtime, _, name = self.host.start.rpartition(" start ")
        return runtime, name


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """A container as its runtime reports it, or as a unit would create it.

    `mounts` maps directories in the container to directories on its host. `runtime` is the command that reaches it,
    such as `docker` or `sudo -n podman`.
    """

    runtime: str
    id: str
    name: str
    command: tuple[str, ...]
    environ: Mapping[str, str]
    directory: str
    image: str
    user: str
    """`1001:0`; empty for a name, which the host may not know."""
    mounts: Mapping[str, str]
    unit: str
    """The systemd unit that runs it, where podman records one."""
    is_temporary: bool
    """Whether it is removed as soon as it is stopped."""
    is_stopped: bool
    """Whether an operator stopped it; else it runs, or failed."""
    hides_user: bool = False
    """Whether its user on the host is unknown."""


def containers_in(output: str) -> list[Container]:
    """The containers in the output of `describe_containers`, without those that another program manages."""
    containers, runtime = [], ""
    for line in filter(None, output.splitlines()):
        if line in RUNTIMES:
            runtime = line
            continue
        fields = json.loads(line)
        labels, user = fields["labels"] or {}, fields["user"]
        if any(name.startswith(_MANAGED) for name in labels):
            continue
        environ = {"ETCD_DATA_DIR": _BITNAMI} if "/bitnami/" in fields["path"] else {}
        container = Container(
            runtime=runtime,
            id=fields["id"],
            name=fields["name"].lstrip("/"),
            command=(fields["path"], *(fields["args"] or ())),
            environ=environ | dict(text.split("=", 1) for text in fields["env"] if "=" in text),
            directory=fields["directory"] or "/",
            image=fields.get("image", ""),
            user=_numeric_user(user),
            hides_user=user not in ("", "root") and not _numeric_user(user),
            mounts={mount["Destination"].rstrip("/"): mount["Source"] for mount in fields["mounts"] or ()},
            unit=labels.get("PODMAN_SYSTEMD_UNIT", ""),
            is_temporary=fields["is_temporary"],
            is_stopped=fields["status"] == "exited" and fields["code"] in (0, 143),  # 143: ended by SIGTERM
        )
        containers.append(container)
    return containers


def read_containers(probe: Probe, units: Sequence[EtcdServer], *, uses_sudo: bool) -> list[EtcdServer]:
    """The servers in containers that keep their data on the host. Raises Problem."""
    containers = containers_in(
        replace(probe.machine, as_root=False).read(_SCRIPT.call("describe_containers", *RUNTIMES))
    )
    if uses_sudo:  # root and the ssh user may each have containers of their own
        # Without root, podman maps the container's users to others.
        containers = [
            replace(item, user="", hides_user=True) if item.runtime == "podman" else item for item in containers
        ]
        root_containers = containers_in(probe.machine.read(_SCRIPT.call("describe_containers", *RUNTIMES)))
        containers = [*(replace(item, runtime=f"sudo -n {item.runtime}") for item in root_containers), *containers]
    unique = list({container.id: container for container in containers}.values())
    # With --rm, a stopped member has no container that could be asked.
    units_without_container = [unit for unit in units if not any(_runs(unit, container, probe) for container in unique)]
    unique += [
        container for unit in units_without_container if (container := container_of_unit(probe, unit)) is not None
    ]
    return [server for container in unique if (server := describe_container(probe, container, units)) is not None]


def container_of_unit(probe: Probe, unit: EtcdServer) -> Container | None:
    """The container that a unit's `docker run` would create, without the defaults of its image."""
    if unit.settings is None or not unit.settings.runs_container or unit.settings.command[1:2] != ["run"]:
        return None
    runtime, _, *run_arguments = unit.settings.command
    options, words = _split_run_options(run_arguments)
    has_unparsed_mounts = bool(options.keys() & {"--mount", "--volumes-from", "--tmpfs"})
    if not words or has_unparsed_mounts:
        return None
    env_files = probe.read(*options["--env-file"])
    lines = [line.lstrip() for text in env_files.values() for line in text.splitlines()]
    volumes = [volume.split(":") for volume in options["--volume"] if ":" in volume]  # SOURCE:TARGET[:OPTIONS]
    image, *arguments = words
    return Container(
        runtime=runtime,
        id="",
        name="".join(options["--name"][-1:]) or unit.unit,
        command=(*options["--entrypoint"], *arguments) or ("-",),
        environ=dict(line.split("=", 1) for line in (*lines, *options["--env"]) if "=" in line),
        directory="/",
        image=image,
        user=_numeric_user("".join(options["--user"][-1:])),
        mounts={target.rstrip("/"): source for source, target, *_ in volumes},
        unit=unit.unit,
        is_temporary=True,
        is_stopped=unit.is_stopped,
    )


def _split_run_options(arguments: Sequence[str]) -> tuple[dict[str, list[str]], list[str]]:
    """Split the arguments of `docker run` into each option's values, and the image with its arguments."""
    words = list(arguments)
    options: dict[str, list[str]] = defaultdict(list)
    while len(words) > 1 and words[0].startswith("-"):
        name, equals, value = words.pop(0).partition("=")
        takes_next_word = not equals and not _SWITCH.fullmatch(name) and not words[0].startswith("-")
        options[_LONG_OPTIONS.get(name, name)].append(words.pop(0) if takes_next_word else value)
    return options, words


def _numeric_user(user: str) -> str:
    """Normalize a numeric user to `UID:GID`; empty for a name."""
    if not user.replace(":", "").isdecimal():
        return ""
    return user if ":" in user else f"{user}:0"


def describe_container(probe: Probe, container: Container, units: Sequence[EtcdServer]) -> EtcdServer | None:
    """Describe the server in a container, with the unit or the commands that control it.

    Returns None for another program, and for a server whose data ends with its container.
    """
    settings = MemberSettings(
        arguments=container.command,
        environment=container.environ,
        directory=container.directory,
        mounts=container.mounts,
        image=container.image,
    )
    if not settings.is_direct and not container.environ.keys() & _SERVER_ENVIRONMENT:
        return None
    settings = replace(settings, files=probe.read_config(settings.config_path))
    server = describe_server(
        settings, source=f"container {container.name}", user=container.user, hides_user=container.hides_user
    )
    volumes = tuple(f"{source.rstrip('/')}/" for source in container.mounts.values())
    directories = (server.data_dir, server.wal_dir or server.data_dir)
    is_data_on_host = all(f"{path}/".startswith(volumes) for path in directories)
    if not is_data_on_host:
        return None
    server = replace(server, container=container.name, container_id=container.id, is_stopped=container.is_stopped)
    if unit := next((unit for unit in units if _runs(unit, container, probe)), None):
        return replace(server, unit=unit.unit, is_stopped=unit.is_stopped)
    # podman-compose labels every container with a unit that rarely exists, and that would run the whole project.
    if container.unit and not container.unit.startswith("podman-compose@"):
        return replace(server, unit=container.unit)
    if container.is_temporary:
        return server
    stop, start = (f"{container.runtime} {action} {shlex.quote(container.name)}" for action in ("stop", "start"))
    return replace(server, stop=stop, start=start)


def _runs(unit: EtcdServer, container: Container, probe: Probe) -> bool:
    """Whether the unit starts the container, itself or through a script as kubespray's does."""
    if unit.settings is None:
        return False
    text = " ".join([*unit.settings.command, probe.text("script", unit.unit)])
    name = rf"""["']?{re.escape(container.name)}(?:["'\s]|$)"""
    return bool(re.search(rf"(?s)\b(?:{'|'.join(RUNTIMES)})\s.*(?:--name[\s=]|\bstart (?:-\S+ )*){name}", text))
