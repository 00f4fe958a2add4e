"""Finds the directives that would keep systemd from starting a unit again.

Only certain failures are reported. A path is not checked if the start itself may create or map it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.supervisors.interface import Denial, StartFault
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import Script, load_script

_Test = tuple[str, Sequence[str]]
"""A directive, and a function of start.sh with its arguments, which fails if the directive prevents the start."""
_SCRIPT: Final = load_script(__name__, "start.sh")
_MAPPINGS: Final = ("RootDirectory", "RootImage", "BindPaths", "BindReadOnlyPaths")
"""Directives that give the unit other paths than the host has."""
_CREATED: Final = ("StateDirectory", "CacheDirectory", "LogsDirectory", "ConfigurationDirectory", "ExecStartPre")
"""Directives with which the start itself may create a path."""
_ENDED_COMMAND: Final = re.compile(r"\{ path=(?P<path>.*?) ; .* ; ignore_errors=no ; .* ; status=(?P<status>\d+)")
EXIT_CODES_OF_SYSTEMD: Final = range(200, 246)
"""With these, systemd reports that it could not set up a command."""
_EXIT_CHDIR: Final = 200
_EXIT_EXEC: Final = 203
_DENIAL: Final = re.compile(r"(?m)^(directory|owner|mode) (/.*)$")


def require_startable(host: MemberHost) -> None:
    """Test the unit's directives on its host. Raises Problem with those that would prevent a start."""
    report, files = _read_unit(host)
    if report["LoadState"] != "loaded":
        return
    if report["Transient"] == "yes":
        raise Problem("unit-transient", code=REFUSED, member=host.name, host=host.place, service=host.service)
    tests = [*_unit_tests(report), *_path_tests(report, host), *_condition_tests(files, host)]
    calls = tuple(Script().call("require", index, *test) for index, (_, test) in enumerate(tests))
    probe = Probe(machine_of(host)).ask(_SCRIPT.call(":"), *calls)
    if failed := [tests[int(index)][0] for index in probe.sections["failed"]]:
        facts = {"member": host.name, "host": host.place, "service": host.service, "directives": ", ".join(failed)}
        raise Problem("unit-cannot-start", code=REFUSED, **facts)


def _read_unit(host: MemberHost) -> tuple[unit.Report, str]:
    """All properties of the member's unit, and the text of its files."""
    probe = Probe(machine_of(host)).ask(_SCRIPT.call("probe_unit", host.service))
    return unit.Report(probe.text("report")), probe.text("files")


def find_start_fault(host: MemberHost, report: unit.Report) -> StartFault | None:
    """Name the path behind a last exit with 200/CHDIR or 203/EXEC, or a failed `ExecStartPre`. Raises Problem.

    systemd's own line would mislead: it names the program if the directory or a script's interpreter is missing.
    """
    for key in ("ExecStartPre", "ExecStart"):
        for line in report.lines[key]:
            if not (ended := _ENDED_COMMAND.match(line)):
                continue
            status = int(ended["status"])
            if key == "ExecStartPre" and status and status not in EXIT_CODES_OF_SYSTEMD:
                # Its arguments may hold secrets.
                return StartFault(cause="failed", path=ended["path"], source=host.service, key=key, exit_code=status)
            if status == _EXIT_CHDIR:
                key, call = "WorkingDirectory", ("directory_fault", report["WorkingDirectory"].lstrip("!-") or "/")
            elif status == _EXIT_EXEC:
                call = ("program_fault", ended["path"])
            else:
                continue
            cause, _, path = machine_of(host).read(_SCRIPT.call(*call)).partition(" ")
            return StartFault(cause=cause, path=path, source=host.service, key=key)
    return None


def find_denied_paths(host: MemberHost, paths: Sequence[str]) -> dict[str, Denial]:
    """Test paths with the user and the groups of the unit. Raises Problem."""
    report, _ = _read_unit(host)
    has_other_view = report["DynamicUser"] == "yes" or any(report[name] for name in _MAPPINGS)
    has_privileged_command = bool(re.search(r"flags=[^;]*(privileged|setuid)", report["ExecStartEx"]))
    is_privileged = "cap_dac" in report["AmbientCapabilities"] or has_privileged_command
    if not report["User"] or has_other_view or is_privileged:
        return {}
    identity = {"user": report["User"], "group": report["Group"], "groups": report["SupplementaryGroups"]}
    denials = _DENIAL.findall(machine_of(host).read(_SCRIPT.call("denied_paths", *paths, **identity)))
    return {path: Denial(kind) for kind, path in denials}


def _unit_tests(report: unit.Report) -> Iterator[_Test]:
    """Yield the tests for manual starts and stops, for required units, and for the user and the group."""
    for name in ("RefuseManualStart", "RefuseManualStop"):
        if report[name] == "yes":
            yield f"{name}=yes", ["false"]
    for name in ("Requires", "BindsTo"):
        for other in unit.split_value(report[name]):
            if not other.endswith((".slice", ".mount", ".device")):
                yield f"{name}={other}", ["is_loadable", other]
    for name, database in (("User", "passwd"), ("Group", "group")):
        if report[name] and not report[name].isdecimal() and report["DynamicUser"] != "yes":
            yield f"{name}={report[name]}", ["is_known", database, report[name]]


def _path_tests(report: unit.Report, host: MemberHost) -> Iterator[_Test]:
    """Yield the tests for the required paths, except those that may be different at the next start."""
    for name, function, path in _required_paths(report):
        if path.startswith("/") and not _may_change(path, host):
            yield f"{name}={path}", [function, path]


def _required_paths(report: unit.Report) -> Iterator[tuple[str, str, str]]:
    """Yield each path that the start needs: its directive, the function of start.sh that tests it, and the path."""
    for line in (*report.lines["EnvironmentFiles"], *report.lines["EnvironmentFile"]):
        if line.endswith(" (ignore_errors=no)"):
            yield "EnvironmentFile", "has_match", line.removesuffix(" (ignore_errors=no)")
    if any(report[name] for name in _MAPPINGS):
        return
    for name in ("ExecCondition", "ExecStartPre", "ExecStartPost"):
        for line in report.lines[name]:
            # { path=/bin/mkdir ; argv[]=/bin/mkdir -p /data ; ignore_errors=no ; start_time=[n/a] ; ... }
            if match := re.match(r"\{ path=(.*?) ; .* ; ignore_errors=no ", line):
                yield name, "is_program", match[1]
    if not any(report[name] for name in _CREATED):
        yield "WorkingDirectory", "exists", report["WorkingDirectory"]
        for name in ("ReadWritePaths", "ReadOnlyPaths"):
            for path in unit.split_value(report[name]):
                yield name, "exists", path


def _condition_tests(files: str, host: MemberHost) -> Iterator[_Test]:
    """Yield the tests for `Condition*` and `Assert*` in the unit's files, because `systemctl show` omits them.

    Of those that begin with `|`, only one must hold.
    """
    for kind in ("Condition", "Assert"):
        lines: list[str] = []
        # `ConditionPathExists=/data` adds a condition, and `ConditionPathExists=` removes all those before it.
        for name, value in re.findall(rf"(?m)^[ \t]*({kind}\w+)[ \t]*=(.*)", files):
            lines = [*lines, f"{name}={value.strip()}"] if value.strip() else []
        alternatives = [line for line in lines if "=|" in line]
        for group in (alternatives, *([line] for line in lines if line not in alternatives)):
            if group and all(_is_decided(line, host) for line in group):
                yield " ".join(group), ["holds", *group]


def _is_decided(condition: str, host: MemberHost) -> bool:
    """Whether a condition has the same result in a shell now as in systemd at the next start."""
    name, _, value = condition.partition("=")
    # Only systemd expands a specifier or an escape: `/data/%i`, `/my\x20data`.
    if re.search(r"[%\\]", value) or name.endswith(("Environment", "Credential", "Capability", "Pressure")):
        return False
    return name.endswith("IsMountPoint") or not _may_change(value.lstrip("|! "), host)


def _may_change(path: str, host: MemberHost) -> bool:
    """Whether a repair may create the path, or the stop and the start of units may change it."""
    directory = f"{path.rstrip('/')}/"
    restored = (f"{host.data_dir}/member/", f"{host.wal_dir or host.data_dir + '/member/wal'}/")
    return directory.startswith(("/run/", "/var/run/", *restored)) or restored[0].startswith(directory)
