"""Members that systemd runs: `read_units` finds their units on a host, and `SystemdSupervisor` controls one.

Both read the output of `systemctl show` (`unit.Report`), which has already applied specifiers, drop-ins and resets.
systemd 219 has no `--value`, prints `EnvironmentFile=` for `EnvironmentFiles`, and does not quote variables.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import PurePosixPath
from typing import Final

from balsad.balsadm.base.liveness import RESTART_WINDOW_S, RESTARTS_MIN, Liveness
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.directories import PERSIST
from balsad.balsadm.hosts.files import is_packaged
from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.config_file import describe_parse_error, read_values
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.model.setting_places import SettingPlace
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS, server_arguments
from balsad.balsadm.hosts.processes import Process
from balsad.balsadm.hosts.programs import is_program_file
from balsad.balsadm.hosts.supervisors.interface import (
    LIFE_EVENTS,
    LOG_LINES,
    Denial,
    MemberState,
    RestartRecord,
    Scan,
)
from balsad.balsadm.hosts.supervisors.shell import ShellSupervisor
from balsad.balsadm.hosts.supervisors.systemd.installer import UnitInstaller
from balsad.balsadm.hosts.supervisors.systemd.readers import other_readers
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UnitSettings
from balsad.balsadm.hosts.supervisors.systemd.unit_start import (
    EXIT_CODES_OF_SYSTEMD,
    find_denied_paths,
    find_start_fault,
    require_startable,
)
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import Script, load_script

HIDES_DIRECTORIES: Final = "docker|podman|nerdctl|(data|wal)[-_]dir|config[-_]file"
"""A start script with one of these words may give the server other directories than its unit shows."""
_START_DROP_IN: Final = "zzz-balsadm-start.conf"
_DEPENDENTS: Final = load_script(__name__, "dependents.sh")
_PROBE: Final = _DEPENDENTS + load_script(__name__, "probe.sh")
CONTROL: Final = PERSIST + _DEPENDENTS + load_script(__name__, "control.sh")

_EXIT_CODE_OF_SIGNALS: Final = 128
"""A start script adds it to the number of the signal that has ended its child."""
_MESSAGE_IDS: Final = {"oom-kill": "out-of-memory", "timeout": "unit-timeout"}


class SystemdSupervisor(ShellSupervisor):
    """The `Supervisor` of the unit `host.service`. It stops and starts it with the shell functions in `CONTROL`."""

    @classmethod
    def controls(cls, host: MemberHost) -> bool:
        """A record that names no other supervisor names a unit."""
        return True

    @classmethod
    def questions(cls, host: MemberHost) -> str:
        return _PROBE.call("probe_units", service=host.service)

    @classmethod
    def detect(cls, scan: Scan) -> list[EtcdServer]:
        return read_units(scan.probe, scan.host.service, scan.processes)

    @classmethod
    def has_started(cls, server: EtcdServer, process: Process) -> bool:
        return bool(process.unit) and server.unit == process.unit

    def functions(self) -> Script:
        return CONTROL

    def state(self) -> MemberState:
        report = unit.Report(self._read("unit_state"))
        detail = report["SubState"] if report["Result"] in ("", "success") else report["Result"]
        status = int(report["ExecMainStatus"] or 0)  # an exit code or a signal, as `detail` says
        exit_texts = {"exit-code": f"exit code {status}", "signal": f"signal {status}", "core-dump": f"signal {status}"}
        has_not_run_program = detail == "resources" or (detail == "exit-code" and status in EXIT_CODES_OF_SYSTEMD)
        message_id = "unit-not-started" if has_not_run_program else _MESSAGE_IDS.get(detail, "")
        is_running = report["MainPID"] not in ("", "0")
        description = f"{report['ActiveState']} ({detail})"
        fault = find_start_fault(self.host, report) if detail == "exit-code" and not is_running else None
        has_given_up = detail == "exit-code" and status < _EXIT_CODE_OF_SIGNALS
        exit_text = exit_texts.get(detail, "") if status else ""  # with 0, another command of the unit has failed
        return MemberState(
            running=is_running,
            description=description,
            last_exit=exit_text,
            exit_message_id=message_id,
            start_fault=fault,
            has_exited_with_error=has_given_up,
        )

    def liveness_without_process(self) -> Liveness:
        report = unit.Report(self._read("unit_state"))
        if report["SubState"].startswith("auto-restart"):
            return Liveness.CRASH_LOOP
        has_job = report["Job"] not in ("", "0")  # a start may be queued behind other units
        if has_job or report["ActiveState"] in ("activating", "deactivating"):
            return Liveness.STARTING
        if report["ActiveState"] in ("inactive", "failed") and self.host.is_certain:
            return Liveness.EXITED
        return Liveness.UNKNOWN

    def log(self, lines: int = LOG_LINES) -> list[str]:
        return self._read("unit_log", lines).splitlines()

    def memory_limit(self) -> SettingPlace | None:
        found = re.fullmatch(r"(\d+) (/.*)\n\s*(\w+)\s*=\s*(\d\S*)", self._read("unit_memory_limit"))
        if found is None:
            return None
        line, path, directive, value = found.groups()
        return SettingPlace(f"{directive}={value}", path, int(line))

    def restart_record(self) -> RestartRecord | None:
        """systemd counts restarts from version 235 on."""
        report = unit.Report(self._read("unit_restarts"))
        count = int(report["NRestarts"] or 0)
        if report["SubState"] == "start":
            return RestartRecord(count=count, is_start_pending=True)
        if count < RESTARTS_MIN:
            return None
        lines = self._read("unit_events", RESTART_WINDOW_S, LIFE_EVENTS).splitlines()
        if report["Type"] != "notify":  # "Started" then does not mean that it has served
            lines = [line for line in lines if not line.startswith("Started ")]
        return RestartRecord(count=count, lines=lines)

    def log_command(self) -> str:
        return self._typed("journalctl", "-n", str(LOG_LINES), "-u")

    def start_command(self) -> str:
        return self._typed("systemctl", "start")

    def background_start_command(self) -> str:
        return self._typed("systemctl", "start", "--no-block")

    def restart_command(self) -> str:
        return self._typed("systemctl", "restart")

    def stop_command(self) -> str:
        return self.host.command_from_here(shlex.join(["systemctl", "stop", self.host.service]))

    def enable_command(self) -> str:
        return self._typed("systemctl", "enable") if self._read("unit_enablement") == "disabled" else ""

    def dependents_command(self, names: Sequence[str]) -> str:
        return self.host.command_from_here(shlex.join(["systemctl", "start", *names]))

    def installer(self) -> UnitInstaller:
        return UnitInstaller(self.host)

    def require_startable(self) -> None:
        require_startable(self.host)

    def denied_paths(self, paths: Sequence[str]) -> dict[str, Denial]:
        return find_denied_paths(self.host, paths)

    def change_files(self, files: Sequence[FileChange], stamp: str, *, undo: bool = False) -> None:
        super().change_files(files, stamp, undo=undo)
        if files:
            self.reload_units()

    def stopped_dependents(self) -> list[str]:
        return self._read("inactive_units", *self.host.dependents).split() if self.host.dependents else []

    def reload_units(self) -> None:
        self._run("reload_units")

    def enable(self) -> None:
        self._run("enable_unit")

    def disable(self) -> None:
        self._run("disable_unit")

    @contextmanager
    def unlimited_start(self) -> Iterator[None]:
        """With Type=notify, a joining member is ready only once it has the leader's snapshot."""
        path = f"/run/systemd/system/{self.host.service.removesuffix('.service')}.service.d/{_START_DROP_IN}"
        self._run("lift_start_timeout", path)
        try:
            yield
        finally:
            with suppress(HostUnreachable):  # the file ends with the next boot
                self._run("restore_start_timeout", path)

    def _read(self, function: str, *arguments: object) -> str:
        """Like `_run`, for a function that only reads the unit's present state."""
        return self._machine.read(CONTROL.call(function, *arguments, unit=self.host.service), is_live=True)

    def _run(self, function: str, *arguments: object) -> str:
        """Call a shell function of `CONTROL` on the host for the member's unit, and return its output."""
        return self._machine.run(CONTROL.call(function, *arguments, unit=self.host.service))

    def _typed(self, *words: str) -> str:
        """Return the command for the operator that consists of these words and the unit's name."""
        return self.host.command_from_here(shlex.join([*words, self.host.service.removesuffix(".service")]))


def read_units(probe: Probe, service: str, running: Sequence[Process]) -> list[EtcdServer]:
    """The units that start a server. The unit `service` counts as one whatever it starts."""
    servers = {}
    for name, text in probe.sections["unit"].items():
        report = unit.Report(text)
        if report["LoadState"] != "loaded" or not report.command:
            continue
        server = _describe_unit(probe, name, report)
        if name == service or _starts_server(server, report, running):
            servers[server.unit] = server  # an alias has the ID of its unit
    return list(servers.values())


def masked_units(probe: Probe) -> dict[str, str]:
    """Return the ID of the main process of each masked unit, by its name."""
    reports = {name: unit.Report(text) for name, text in probe.sections["unit"].items()}
    return {name: report["MainPID"] for name, report in reports.items() if report["LoadState"] == "masked"}


def _starts_server(server: EtcdServer, report: unit.Report, running: Sequence[Process]) -> bool:
    """Whether the unit starts etcd or balsad: directly, through a script or in a container.

    A process that was started by hand may be in the control group of sshd or cron.
    """
    if pids := [process.pid for process in running if process.unit == server.unit]:
        return report["MainPID"] in pids or bool(re.search("etcd|balsad", f"{server.unit} {report.command}"))
    if server.settings is None:
        return server_arguments(report.command.split()) is not None
    is_script = server.settings.has_start_script and bool(server.peer_urls) and "oneshot" not in report["Type"]
    return server_arguments(server.settings.command) is not None or server.settings.runs_container or is_script


def _describe_unit(probe: Probe, name: str, report: unit.Report) -> EtcdServer:
    """Describe the server that a unit would start, with what would keep it from starting."""
    settings = _read_settings(probe, name, report)
    server = EtcdServer(name="", endpoints=()) if settings is None else describe_server(settings)
    if settings is not None and _hides_directories(settings, report, probe.text("script", name)):
        server = replace(server, data_dir="", wal_dir="")
    if settings is not None and report["ActiveState"] != "active" and not probe.sections["denied"]:
        server = replace(server, obstacle=_config_file_obstacle(settings, report))
    if report["NeedDaemonReload"] == "yes":
        obstacle = Problem("unit-not-reloaded", code=REFUSED, service=report["Id"], command="systemctl daemon-reload")
        server = replace(server, obstacle=obstacle)
    return replace(
        server,
        source=report["Id"],
        unit=report["Id"],
        user=report["User"],
        is_stopped=report["ActiveState"] == "inactive",
        dependents=tuple(sorted(set(probe.text("dependents", name).split()))),
    )


def _config_file_obstacle(settings: UnitSettings, report: unit.Report) -> Problem | None:
    """Find a config file that is missing or invalid, and so hides all settings of the member."""
    path = settings.config_path
    if not path or not settings.is_direct:
        return None
    if path not in settings.files:
        if report["ActiveState"] == "inactive":  # the unit may be unused, or create the file at its start
            return None
        command = shlex.join(["systemctl", "cat", report["Id"]])
        return Problem("config-file-missing", code=REFUSED, path=path, service=report["Id"], command=command)
    try:
        read_values(settings.files[path])
    except PARSE_ERRORS as error:
        return Problem(
            "config-file-unparsable", code=REFUSED, **describe_parse_error(path, error, "not a YAML mapping")
        )
    return None


def _hides_directories(settings: UnitSettings, report: unit.Report, script: str) -> bool:
    """Whether the data may be elsewhere than the settings say, because something else decides that at the start."""
    if settings.runs_container:
        return True
    if not settings.is_direct:
        own_text = script if settings.has_start_script else report.command
        if re.search(HIDES_DIRECTORIES, own_text, re.IGNORECASE):
            return True
    directory_flags = re.findall(r"-(?:data|wal)-dir[= ]\S*", report.command)  # -data-dir=${ROOT}/etcd
    used = re.findall(r"\$\{(\w+)\}", " ".join(directory_flags))  # ROOT
    return not set(used) <= settings.environ.keys()


def _read_settings(probe: Probe, name: str, report: unit.Report) -> UnitSettings | None:
    """Read a unit's settings.

    None if an environment file is unreadable, or its files lack the reported command line.
    """
    paths = f"{report['FragmentPath']} {report['DropInPaths']}".split()
    unit_paths = tuple(path for path in paths if os.path.basename(path) != _START_DROP_IN)
    environment_files = tuple(_environment_files(probe, report))
    if probe.sections["denied"].keys() & set(environment_files):
        return None
    script = probe.text("script", name)
    settings = UnitSettings(
        service=report["Id"],
        unit_paths=unit_paths,
        environment=parse_environment(f"{probe.text('systemd')} {report['Environment']}"),
        environment_files=environment_files,
        unset=tuple(unit.split_value(report["UnsetEnvironment"])),
        directory=report["WorkingDirectory"].lstrip("!-") or "/",
        mounts=_mounts(report),
        files=probe.read(*unit_paths, *environment_files),
        has_start_script=script.startswith("#!") and not is_program_file(report.command.split()[0], script),
        script=script,
        is_packaged=cache(partial(is_packaged, probe.machine)),
        other_readers=cache(partial(other_readers, probe.machine, report["Id"])),
    )
    with suppress(*PARSE_ERRORS):
        specifiers = unit.learn_specifiers(settings.exec_start[1].value, report.command)
        if specifiers is not None:
            settings = replace(settings, specifiers=specifiers)
            return replace(settings, files={**settings.files, **probe.read_config(settings.config_path)})
    return None


def _environment_files(probe: Probe, report: unit.Report) -> Iterator[str]:
    """Yield the unit's environment files in their order, with wildcards expanded."""
    for line in filter(None, (*report.lines["EnvironmentFiles"], *report.lines["EnvironmentFile"])):
        pattern = line.rpartition(" (ignore_errors=")[0]
        yield from sorted(path for path in probe.sections["file"] if PurePosixPath(path).match(pattern)) or [pattern]


def _mounts(report: unit.Report) -> dict[str, str]:
    """Map the directories that the unit sees to those of the host, by `RootDirectory` and `BindPaths`."""
    pairs = (item.lstrip("-").split(":") for item in report["BindPaths"].split() if ":" in item)
    # Mount points have no trailing slash, so the empty string is the root directory.
    root = {"": report["RootDirectory"]} if report["RootDirectory"] else {}
    return root | {target.rstrip("/"): source for source, target, *_ in pairs}


def parse_environment(text: str) -> dict[str, str]:
    """The variables in the property `Environment`."""
    variables: dict[str, str] = {}
    name = ""
    # systemd prints `A=1 "B=x \$y"`. Remove the backslash before `$` and a backtick, but keep a doubled backslash.
    for word in unit.words(re.sub(r"(\\\\)|\\([$`])", r"\1\2", text)):
        if re.match(r"\w+=", word.value):
            name, _, value = word.value.partition("=")
            variables[name] = value
        elif name:
            variables[name] += f" {word.value}"
    return variables
