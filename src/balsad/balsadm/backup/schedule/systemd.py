"""systemd units of a job: their text, installation and removal.

packaging/systemd/balsad-backup@.{service,timer} are the output of `backup_units` for the cluster `%i`.

Units and commands also work with systemd 219. It has no invocation IDs and no `systemctl --value`, and knows the start
limit only as `StartLimitInterval` in `[Service]`, which later versions still accept.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.schedule.job import Interval, Job, JobKind
from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.files import PRIVATE_FILE, PUBLIC_FILE, persist, remove_file
from balsad.balsadm.base.problem import USAGE, Problem, os_errors_as
from balsad.balsadm.config.file_changes import FileChange

UNITS: Final = "/etc/systemd/system"
SECRETS: Final = "/etc/balsad"
_PID_PREFIX: Final = "pid:"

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

[Service]
Restart=always
RestartSec=2
StartLimitInterval=0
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
    return {
        "service": _BACKUP_SERVICE.format(
            name=name, deadline_s=interval.deadline_s, environment=environment, command=" ".join(command)
        ),
        "timer": _BACKUP_TIMER.format(name=name, every=interval.text, calendar=interval.calendar),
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


def main_unit(job: Job) -> str:
    """The unit that is enabled."""
    return unit_name(job, ".timer" if job.kind is JobKind.BACKUP else ".service")


def file_changes(job: Job) -> list[FileChange]:
    """The units and the file with their secrets. Raises Problem."""
    lines = "".join(f"{name}={_double_quote(value)}\n" for name, value in job.requirements.secrets.items())
    units = [FileChange(os.path.join(UNITS, name), text, PUBLIC_FILE) for name, text in unit_files(job).items()]
    return [FileChange(secrets_path(job), lines or None, PRIVATE_FILE), *units]


def require_systemd() -> None:
    """Raises Problem if this user cannot install a unit here."""
    systemctl("is-system-running", check=False)
    if not os.access(UNITS, os.W_OK):
        raise Problem("units-not-writable", code=USAGE, path=UNITS)


def is_active(unit: str) -> bool:
    return systemctl("is-active", unit, check=False).strip() == "active"


def is_enabled(unit: str) -> bool:
    return systemctl("is-enabled", unit, check=False).strip() == "enabled"


def remove(job: Job) -> bool:
    """Remove the job, or what an interrupted removal has left. Returns False if there is nothing. Raises Problem."""
    service = unit_name(job, ".service")
    unit = main_unit(job)
    paths = (os.path.join(UNITS, service), os.path.join(UNITS, unit), secrets_path(job))
    if not any(map(os.path.exists, paths)):
        return False
    systemctl("disable", "--now", unit, check=os.path.exists(os.path.join(UNITS, unit)))
    # A service whose last run failed would stay listed and keep the host "degraded".
    systemctl("reset-failed", service, check=False)
    for path in paths:
        remove_file(path)
    systemctl("daemon-reload")
    return True


def invocation_id(service: str) -> str:
    """Identifies the latest run: systemd's ID, or else the PID of the main process. Empty if there was no run."""
    output = systemctl("show", "--property=InvocationID", "--property=ExecMainPID", service, check=False)
    properties = dict(re.findall(r"^(\w+)=(.*)$", output, re.MULTILINE))
    pid = properties.get("ExecMainPID", "0")
    return properties.get("InvocationID") or ("" if pid == "0" else f"{_PID_PREFIX}{pid}")


def could_not_execute(service: str) -> bool:
    """Whether its latest run has ended with systemd's own status 203/EXEC."""
    return "ExecMainStatus=203" in systemctl("show", "--property=ExecMainStatus", service, check=False).split()


def is_own_invocation(invocation: str) -> bool:
    """Whether this process belongs to that run. The main process of a service leads a session."""
    return invocation in (os.environ.get("INVOCATION_ID"), f"{_PID_PREFIX}{os.getsid(0)}")


def read_log(service: str, invocation: str) -> list[str]:
    command = ["journalctl", "--quiet", "--no-pager", "--output=cat"]
    if invocation.startswith(_PID_PREFIX):
        command += ["--boot", f"_SYSTEMD_UNIT={service}", f"_PID={invocation.removeprefix(_PID_PREFIX)}"]
    else:
        command.append(f"_SYSTEMD_INVOCATION_ID={invocation}")
    try:
        subprocess.run(["journalctl", "--sync"], capture_output=True)
        return subprocess.run(command, capture_output=True, text=True).stdout.splitlines()
    except FileNotFoundError:
        return []


def systemctl(*args: str, check: bool = True) -> str:
    """Run systemctl and return its output. Raises Problem."""
    if args[0] in ("enable", "disable", "restart", "stop"):
        mark_changed()
    try:
        done = subprocess.run(["systemctl", *args], capture_output=True, text=True)
    except FileNotFoundError as error:
        raise Problem("no-systemd", code=USAGE) from error
    if done.returncode and check:
        raise Problem("systemd", reason=" ".join(done.stderr.split()) or f"exit code {done.returncode}")
    if "offline" in done.stdout or "not been booted" in done.stderr:
        raise Problem("no-systemd", code=USAGE)
    if args[0] in ("enable", "disable"):  # systemctl does not sync its links
        with os_errors_as("cannot-write", path=UNITS):
            persist(*map(str, Path(UNITS).glob("*.wants")), UNITS)
    return done.stdout
