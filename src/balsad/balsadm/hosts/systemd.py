"""Members that systemd runs. `systemctl show` has already applied specifiers, drop-ins and resets.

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

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts import unit
from balsad.balsadm.hosts.files import FileChange, is_packaged
from balsad.balsadm.hosts.machine import HostUnreachable
from balsad.balsadm.hosts.probe import Probe
from balsad.balsadm.hosts.processes import Process
from balsad.balsadm.hosts.release import is_program_file
from balsad.balsadm.hosts.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.settings import PARSE_ERRORS, server_arguments
from balsad.balsadm.hosts.supervisor import ShellSupervisor
from balsad.balsadm.hosts.unit_settings import UnitSettings
from balsad.balsadm.hosts.unit_start import require_startable

HIDES_DIRECTORIES: Final = "docker|podman|nerdctl|(data|wal)[-_]dir|config[-_]file"
"""A start script with one of these words may give the server other directories than its unit shows."""
_START_DROP_IN: Final = "zzz-balsadm-start.conf"
# A stop records the dependents on the host, so that any later command that starts the unit starts them too.
_DEPENDENTS: Final = r"""
active_dependents() {
    seen=" $1 " queue=$1
    while [ -n "$queue" ]; do
        next=$(systemctl show -p RequiredBy -p RequisiteOf -p BoundBy -p ConsistsOf -p PropagatesStopTo -- $queue)
        queue=
        for other in $next; do
            other=${other#*=}
            case "$seen " in *" $other "*) continue ;; esac
            seen="$seen$other " queue="$queue $other"
            case $(systemctl show -p ActiveState -p Type -- "$other" | sort | tr '\n' ' ') in
                *=activating*=oneshot*) ;;
                *=active\ * | *=activating* | *=reloading*) printf '%s\n' "$other" ;;
            esac
        done
    done
    if [ -e "/run/balsadm/$1" ] && ! systemctl is-active -q -- "$1"; then cat "/run/balsadm/$1"; fi
}
"""
_PROPERTIES: Final = (
    "Id,LoadState,ActiveState,MainPID,FragmentPath,DropInPaths,NeedDaemonReload,ExecStart,Environment,"
    "EnvironmentFiles,UnsetEnvironment,WorkingDirectory,RootDirectory,BindPaths,User,Type"
)
PROBE: Final = rf"""{_DEPENDENTS}
if [ -d /run/systemd/system ]; then
    section systemd; systemctl show-environment | grep ^ETCD_
    for directory in /etc/systemd/system /run/systemd/system /run/systemd/generator /run/systemd/transient \
        /usr/local/lib/systemd/system /usr/lib/systemd/system /lib/systemd/system; do
        set -- "$@" $directory/*.service $directory/*.service.d/*.conf $directory/*.wants/*@*.service
    done
    for name in $(grep -l -i -e etcd -e balsad "$@" | sed 's,\.d/[^/]*$,,; s,.*/,,' | grep -v '@\.') \
        $(systemctl list-units --all --plain --no-legend '*etcd*@*.service' | grep -o '[^ ]*@[^ ]*\.service'); do
        units="$units $name"
    done
    for name in $(printf '%s\n' "$service" $units | sort -u); do
        report=$(systemctl show -p {_PROPERTIES} -- "$name") || section denied /run/systemd/private
        case "$name $report" in "$service "* | *etcd* | *ETCD_* | *balsad*) ;; *) continue ;; esac
        id=$(printf '%s\n' "$report" | sed -n 's/^Id=//p')
        # An inactive unit is loaded for each request. Under an alias, such as Debian's etcd2, %p has another value.
        if [ "$id" != "$name" ]; then report=$(systemctl show -p {_PROPERTIES} -- "$id"); fi
        section unit "$name"; printf '%s\n' "$report"
        section dependents "$name"; active_dependents "$name"
        printf '%s\n' "$report" | while IFS== read -r property value; do
            case $property in
                FragmentPath | DropInPaths) show $value ;;
                EnvironmentFile*) value=${{value% (ignore_errors=*}}; (IFS=; show $value) ;;
                ExecStart)
                    value=${{value#*path=}}; value=${{value%% ;*}}; section script "$name"
                    if [ "$(head -c 2 "$value")" = '#!' ]; then head -c 65536 "$value"; fi ;;
            esac
        done
    done
fi"""
"""Asks for the unit `$service`, for `$units`, and for every unit whose files mention etcd."""
FUNCTIONS: Final = rf"""{_DEPENDENTS}
record_dependents() {{
    dependents="$dependents $(active_dependents "$unit")"
    if mkdir -p /run/balsadm 2> /dev/null; then printf '%s\n' $dependents > "/run/balsadm/$unit" || :; fi
}}
# A unit that crashed repeatedly refuses to start until its failures are reset.
prepare_start() {{
    case $(systemctl show -p NeedDaemonReload -- "$unit") in *=yes) systemctl daemon-reload ;; esac
    systemctl reset-failed -- "$unit" 2> /dev/null || :
}}
# As systemd does after TimeoutStopSec. While it still waits for a dependent, the member has not been asked to stop.
await_unit() {{
    if wait_for "$1" "$wait_s"; then return; fi
    if [ "$(systemctl is-active -- "$unit")" = deactivating ]; then systemctl kill -s KILL -- "$unit" || :; fi
    wait_for "$1" 10 || {{ echo "$unit did not stop within $wait_s s; see systemctl list-jobs" >&2; exit 1; }}
}}
is_inactive() {{
    case $(systemctl is-active -- "$unit") in inactive | failed | unknown) ;; *) return 1 ;; esac
}}
start_with_dependents() {{
    systemctl start --no-block -- "$unit"
    for other in $dependents; do systemctl start --no-block -- "$other" || :; done
    rm -f "/run/balsadm/$unit" 2> /dev/null || :
}}
stop_unit() {{
    record_dependents
    systemctl stop --no-block -- "$unit"
    await_unit is_inactive
    await_exit "$unit does not control it, so stop it manually"
}}
start_unit() {{
    record_dependents
    prepare_start
    start_with_dependents
}}
restart_unit() {{
    record_dependents
    prepare_start
    systemctl restart --no-block -- "$unit"
    if [ -n "$pid" ]; then await_unit has_exited; fi
    start_with_dependents
}}
"""


class SystemdSupervisor(ShellSupervisor):
    def functions(self) -> str:
        return FUNCTIONS + "\n".join(f"{verb}_etcd() {{ {verb}_unit; }}" for verb in ("stop", "start", "restart"))

    def require_startable(self) -> None:
        require_startable(self.host)

    def change_files(self, files: Sequence[FileChange], stamp: str, *, undo: bool = False) -> None:
        super().change_files(files, stamp, undo=undo)
        if files:
            self._run("systemctl daemon-reload")

    def stopped_dependents(self) -> list[str]:
        names = self.host.dependents
        if not names:
            return []
        script = f'for name in {shlex.join(names)}; do systemctl is-active -q -- "$name" || echo "$name"; done'
        return self.host.machine.run(script).split()

    def enable(self) -> None:
        self._run(f"systemctl daemon-reload && systemctl enable -- {shlex.quote(self.host.service)}")

    def disable(self) -> None:
        service = shlex.quote(self.host.service)
        self._run(f"systemctl disable -- {service} && rm -f /run/balsadm/{service}")

    @contextmanager
    def unlimited_start(self) -> Iterator[None]:
        """With Type=notify, a joining member is ready only once it has the leader's snapshot."""
        directory = shlex.quote(f"/run/systemd/system/{self.host.service.removesuffix('.service')}.service.d")
        write = f"printf '[Service]\\nTimeoutStartSec=0\\n' > {directory}/{_START_DROP_IN}"
        self._run(f"mkdir -p {directory} && {write} && systemctl daemon-reload")
        try:
            yield
        finally:
            with suppress(HostUnreachable):  # the file ends with the next boot
                self._run(f"rm -f {directory}/{_START_DROP_IN} && systemctl daemon-reload")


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
    reports = {name: unit.Report(text) for name, text in probe.sections["unit"].items()}
    return {name: report["MainPID"] for name, report in reports.items() if report["LoadState"] == "masked"}


def _starts_server(server: EtcdServer, report: unit.Report, running: Sequence[Process]) -> bool:
    """A process that was started by hand may be in the control group of sshd or cron."""
    if pids := [process.pid for process in running if process.unit == server.unit]:
        return report["MainPID"] in pids or bool(re.search("etcd|balsad", f"{server.unit} {report.command}"))
    if server.settings is None:
        return server_arguments(report.command.split()) is not None
    is_script = server.settings.has_start_script and bool(server.peer_urls) and "oneshot" not in report["Type"]
    return server_arguments(server.settings.command) is not None or server.settings.runs_container or is_script


def _describe_unit(probe: Probe, name: str, report: unit.Report) -> EtcdServer:
    settings = _read_settings(probe, name, report)
    server = EtcdServer(name="", endpoints=()) if settings is None else describe_server(settings)
    if settings is not None and _hides_directories(settings, report, probe.text("script", name)):
        server = replace(server, data_dir="", wal_dir="")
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


def _hides_directories(settings: UnitSettings, report: unit.Report, script: str) -> bool:
    """Whether the data may be elsewhere than the settings say, because something else decides that at the start."""
    if settings.runs_container:
        return True
    if not settings.is_direct:
        own_text = script if settings.has_start_script else report.command
        if re.search(HIDES_DIRECTORIES, own_text, re.IGNORECASE):
            return True
    used = re.findall(r"\$\{(\w+)\}", " ".join(re.findall(r"-(?:data|wal)-dir[= ]\S*", report.command)))
    return not set(used) <= settings.environ.keys()


def _read_settings(probe: Probe, name: str, report: unit.Report) -> UnitSettings | None:
    """None unless the unit's files have the command line that systemd reports."""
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
    )
    with suppress(*PARSE_ERRORS):
        specifiers = unit.learn_specifiers(settings.exec_start[1].value, report.command)
        if specifiers is not None:
            settings = replace(settings, specifiers=specifiers)
            return replace(settings, files={**settings.files, **probe.read(settings.config_path)})
    return None


def _environment_files(probe: Probe, report: unit.Report) -> Iterator[str]:
    for line in filter(None, (*report.lines["EnvironmentFiles"], *report.lines["EnvironmentFile"])):
        pattern = line.rpartition(" (ignore_errors=")[0]
        yield from sorted(path for path in probe.sections["file"] if PurePosixPath(path).match(pattern)) or [pattern]


def _mounts(report: unit.Report) -> dict[str, str]:
    pairs = (item.lstrip("-").split(":") for item in report["BindPaths"].split() if ":" in item)
    root = {"": report["RootDirectory"]} if report["RootDirectory"] else {}
    return root | {pair[1].rstrip("/"): pair[0] for pair in pairs}


def parse_environment(text: str) -> dict[str, str]:
    """The variables in the property `Environment`."""
    variables: dict[str, str] = {}
    name = ""
    for word in unit.words(re.sub(r"(\\\\)|\\([$`])", r"\1\2", text)):
        if re.match(r"\w+=", word.value):
            name, _, value = word.value.partition("=")
            variables[name] = value
        elif name:
            variables[name] += f" {word.value}"
    return variables
