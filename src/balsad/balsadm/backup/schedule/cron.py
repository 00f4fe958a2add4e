"""The crontab line of a scheduled backup."""

from __future__ import annotations

import shlex

from balsad.balsadm.backup.schedule.job import Job
from balsad.balsadm.base.problem import USAGE, Problem


def cron_line(job: Job, secrets_path: str) -> str:
    """Secrets are read from the file, because any user can see a command line. Raises Problem."""
    requirements = job.requirements
    argv = job.command
    if requirements.variables:
        argv = ["env", *(f"{name}={value}" for name, value in requirements.variables.items()), *argv]
    command = shlex.join(argv)
    if requirements.secrets:
        command = f"set -a && . {shlex.quote(secrets_path)} && {command}"
    if "\n" in command:
        raise Problem("schedule-cron-newline", code=USAGE)
    # cron ends the command at an unescaped percent sign.
    command = command.replace("%", r"\%")
    return f"{job.interval.crontab} {command} > /dev/null"
