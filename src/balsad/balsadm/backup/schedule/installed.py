"""The jobs that are installed on this machine, as their systemd units describe them."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import Advice, NextCommand, balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.config.cluster_file import KnownCluster


@dataclass(frozen=True, slots=True)
class InstalledJob:
    job: Job
    program: str

    @property
    def unit(self) -> str:
        return systemd.main_unit(self.job)

    @property
    def installer(self) -> NextCommand:
        """The command that installs it, or with --remove removes it."""
        if self.job.kind is JobKind.GUARD:
            return balsadm("guard install")
        return balsadm("backup schedule", *(["--follow"] if self.job.kind is JobKind.FOLLOW else []))


def installed_jobs(cluster: KnownCluster) -> Iterator[InstalledJob]:
    """The jobs of a cluster, parsed from their units; not those of a cluster of that name in another cluster file."""
    for kind in JobKind:
        path = Path(systemd.UNITS, systemd.unit_name(Job(kind=kind, cluster=cluster), ".service"))
        with suppress(OSError, ValueError, Problem):
            text = path.read_text()
            variables = dict(word.split("=", 1) for word in _words("Environment", text))
            config = variables.get("BALSAD_CONFIG", "" if os.environ.get("BALSAD_CONFIG") else cluster.path)
            program, *arguments = (word.replace("$$", "$") for word in _words("ExecStart", text))
            values = dict(pairwise(arguments))  # maps each flag to the word after it
            if config and os.path.abspath(config) == os.path.abspath(cluster.path):
                every = values.get("--once-per") or values.get("--every", "")
                target, identity = values.get("--target", ""), values.get("--identity", "")
                yield InstalledJob(
                    Job(kind=kind, cluster=cluster, every=every, target=target, identity=identity), program
                )


def _words(setting: str, text: str) -> list[str]:
    """The words of all lines of a unit file that have this setting. Raises ValueError."""
    lines = re.findall(f"^{setting}=(.*)$", text, re.MULTILINE)
    return [word.replace("%%", "%") for line in lines for word in shlex.split(line)]


def job_findings(cluster: KnownCluster) -> Iterator[Finding]:
    """Installed jobs that cannot run, or do not."""
    for installed in installed_jobs(cluster):
        job, unit, flags = installed.job, installed.unit, []
        for name, value in (("every", job.every), ("target", job.target), ("identity", job.identity)):
            if value and job.kind is not JobKind.GUARD:
                flags += [f"--{name}", value]
        if missing := _missing_program(installed.program):
            facts = {"state": "program", "path": missing}
            remedy: Advice = installed.installer.with_arguments(*flags)
            yield Finding(id="backup-job-broken", about=unit, severity="error", remedy=remedy, facts=facts)
            continue
        with suppress(Problem):  # systemd is not running.
            if not systemd.is_active(unit):
                remedy = command_line("systemctl", "restart", unit)
                yield Finding(id="backup-job-broken", about=unit, remedy=remedy, facts={"state": "stopped"})


def _missing_program(path: str) -> str:
    """The program or its interpreter, if that cannot be run. A file that this user may not see is not judged."""
    try:
        with open(path, "rb") as file:
            first_line, mode = file.readline(512), os.fstat(file.fileno()).st_mode
    except PermissionError:
        return ""
    except OSError:
        return path
    if not mode & 0o111:
        return path
    interpreter = re.match(rb"#! *(/\S+)", first_line)
    if interpreter and os.fsdecode(interpreter[1]) != path:
        return _missing_program(os.fsdecode(interpreter[1]))
    return ""
