"""systemd units of a job: their text, installation and removal.

packaging/systemd/balsad-backup@.{service,timer} are the output of `backup_units` for the cluster `%i`.
"""

from __future__ import annotations

import os
import re
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.schedule.job import Interval, Job, JobKind
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.config.cluster_file import write_file
from balsad.balsadm.output.printer import Output

UNITS: Final = "/etc/systemd/system"
SECRETS: Final = "/etc/balsad"
_FIRST_LOG_LINE_S: Final = 20

_BACKUP_SERVICE: Final = """[Unit]
Description=Backup of the etcd cluster {name}
After=network-online.target
Wants=network-online.target

[Service]
Type=oneshot
TimeoutStartSec={deadline_s}
Nice=10
IOSchedulingClass=idle
{environment}ExecStart={command}
"""
_BACKUP_TIMER: Final = """[Unit]
Description=Backup of the etcd cluster {name}, every {every}

[Timer]
OnCalendar={calendar}
Persistent=true

[Install]
WantedBy=timers.target
"""
_SERVICE: Final = """[Unit]
Description={description} of the etcd cluster {name}
After=network-online.target
Wants=network-online.target
StartLimitIntervalSec=0

[Service]
Restart=always
RestartSec=2
TimeoutStopSec=30
{environment}ExecStart={command}

[Install]
WantedBy=multi-user.target
"""
_DESCRIPTIONS: Final = {JobKind.FOLLOW: "Continuous backup", JobKind.GUARD: "Guard"}


# ---- text


def unit_name(job: Job, suffix: str = "") -> str:
    """The job's name, with systemd's escapes for characters that a unit name cannot contain."""
    return re.sub(rb"[^\w:.-]", lambda match: rb"\x%02x" % match[0][0], job.name.encode()).decode() + suffix


def secrets_path(job: Job) -> str:
    return os.path.join(SECRETS, unit_name(job, ".env" if job.kind is JobKind.BACKUP else ".service.env"))


def unit_files(job: Job) -> dict[str, str]:
    """The text of each unit by its name. The last one is the unit to enable. Raises Problem."""
    requirements = job.requirements
    name = _quote(job.cluster.name)
    command = [_quote(word).replace("$", "$$") for word in job.command]  # ExecStart expands variables
    environment = "".join(f"Environment={_quote(f'{key}={value}')}\n" for key, value in requirements.variables.items())
    if requirements.secrets:
        environment += f"EnvironmentFile={secrets_path(job).replace('%', '%%')}\n"
    if job.kind is JobKind.BACKUP:
        units = backup_units(name, job.interval, command, environment)
        return {unit_name(job, f".{suffix}"): text for suffix, text in units.items()}
    description = _DESCRIPTIONS[job.kind]
    text = _SERVICE.format(description=description, name=name, environment=environment, command=" ".join(command))
    return {unit_name(job, ".service"): text}


def backup_units(name: str, interval: Interval, command: Sequence[str], environment: str = "") -> dict[str, str]:
    """The service and the timer of scheduled backups. The arguments are already quoted for systemd."""
    calendar = f"*-*-* {interval.hour}:{interval.minute}:00".replace("*/", "0/")
    return {
        "service": _BACKUP_SERVICE.format(
            name=name, deadline_s=interval.deadline_s, environment=environment, command=" ".join(command)
        ),
        "timer": _BACKUP_TIMER.format(name=name, every=interval.text, calendar=calendar),
    }


def _quote(text: str) -> str:
    """Quote one word of a unit file, where % starts a specifier and quoting differs from the shell's."""
    text = text.replace("%", "%%")
    if text and all(char.isalnum() or char in "@%+=:,./_-$" for char in text):
        return text
    return _double_quote(text).replace("\n", "\\n").replace("\r", "\\r")


def _double_quote(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


# ---- installation


def install(job: Job, output: Output) -> None:
    """Write and start the units, and show the log of their first run. Raises Problem."""
    units, secrets = unit_files(job), job.requirements.secrets
    _systemctl("is-system-running", check=False)
    if secrets:
        lines = [f"{name}={_double_quote(value)}\n" for name, value in secrets.items()]
        write_file(secrets_path(job), "".join(lines), 0o600)
    else:
        Path(secrets_path(job)).unlink(missing_ok=True)  # left from an earlier installation
    for name, text in units.items():
        write_file(os.path.join(UNITS, name), text)
    main_unit = list(units)[-1]
    _systemctl("daemon-reload")
    _systemctl("enable", main_unit)
    _systemctl("restart", main_unit)  # a running unit would keep its old command
    if job.kind is JobKind.BACKUP:
        output.say("schedule.enabled", unit=main_unit, at=f"{job.interval.next_run():%H:%M}")
        _run_first_backup(unit_name(job, ".service"), output)
    else:
        _check_started(main_unit, output)
        output.say("schedule.follows", unit=main_unit)


def remove(job: Job, output: Output) -> None:
    """Raises Problem."""
    service = unit_name(job, ".service")
    main_unit = unit_name(job, ".timer") if job.kind is JobKind.BACKUP else service
    if not os.path.exists(os.path.join(UNITS, main_unit)):
        raise Problem("no-schedule", unit=main_unit)
    _systemctl("disable", "--now", main_unit)
    # A service whose last run failed would stay listed and keep the host "degraded".
    _systemctl("reset-failed", service, check=False)
    for path in (Path(UNITS, service), Path(UNITS, main_unit), Path(secrets_path(job))):
        path.unlink(missing_ok=True)
    _systemctl("daemon-reload")
    output.say("schedule.removed", unit=main_unit)


def _run_first_backup(service: str, output: Output) -> None:
    """Run the backup with the unit's user, variables and files, like all later ones. Raises Problem."""
    output.say("schedule.first")
    output.console.flush()
    try:
        _systemctl("start", service)
    except Problem as problem:
        lines = _show_log(_invocation_id(service), output)
        reason = lines[-1] if lines else output.text.reason(problem.id, problem.facts)
        raise Problem("schedule-first-failed", unit=service, reason=reason.rstrip(".")) from problem
    _show_log(_invocation_id(service), output)


def _check_started(service: str, output: Output) -> None:
    """Show the first log lines of a service. Raises Problem if it exits."""
    invocation = _invocation_id(service)
    for _ in range(_FIRST_LOG_LINE_S):
        has_logged = bool(_read_log(invocation))
        time.sleep(1)  # also after the first line, which may be a fatal error
        if has_logged:
            break
    _show_log(invocation, output)
    if _systemctl("is-active", service, check=False).strip() != "active" or _invocation_id(service) != invocation:
        raise Problem("service-ends", unit=service)


def _invocation_id(service: str) -> str:
    return _systemctl("show", "--property=InvocationID", "--value", service, check=False).strip()


def _show_log(invocation: str, output: Output) -> list[str]:
    lines = _read_log(invocation)
    for line in lines:
        output.line(f"  {line}")
    return lines


def _read_log(invocation: str) -> list[str]:
    command = ["journalctl", "--no-pager", "--output=cat", f"_SYSTEMD_INVOCATION_ID={invocation}"]
    try:
        subprocess.run(["journalctl", "--sync"], capture_output=True)
        return subprocess.run(command, capture_output=True, text=True).stdout.splitlines()
    except FileNotFoundError:
        return []


def _systemctl(*args: str, check: bool = True) -> str:
    """Run systemctl and return its output. Raises Problem."""
    try:
        done = subprocess.run(["systemctl", *args], capture_output=True, text=True)
    except FileNotFoundError as error:
        raise Problem("no-systemd", code=USAGE) from error
    if done.returncode and check:
        raise Problem("systemd", reason=" ".join(done.stderr.split()) or f"exit code {done.returncode}")
    if "offline" in done.stdout or "not been booted" in done.stderr:
        raise Problem("no-systemd", code=USAGE)
    return done.stdout
