"""`Job`: a balsadm command that runs unattended, either at an interval or continuously."""

from __future__ import annotations

import os
import shutil
import sys
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import Final

from balsad.balsadm.backup.schedule.requirements import Requirements, find_requirements, has_credentials
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.config.cluster_file import KnownCluster

_MINUTE_S, _HOUR_S, _DAY_S = 60, 3600, 86400
_DEADLINE_S_MIN: Final = _HOUR_S


class JobKind(StrEnum):
    BACKUP = "backup"
    FOLLOW = "follow"
    GUARD = "guard"


@dataclass(frozen=True, slots=True)
class Interval:
    """An interval that divides an hour or a day. `minute` and `hour` are its fields in a crontab."""

    text: str
    seconds: int
    minute: str
    hour: str

    @classmethod
    def parse(cls, text: str) -> Interval:
        """Raises Problem for an interval that cron cannot express."""
        seconds = int(parse_duration(text))
        if seconds == _DAY_S:
            return cls(text, seconds, "0", "0")
        if seconds and seconds % _HOUR_S == 0 and _DAY_S % seconds == 0:
            return cls(text, seconds, "0", _step(seconds // _HOUR_S))
        if seconds and seconds % _MINUTE_S == 0 and _HOUR_S % seconds == 0:
            return cls(text, seconds, _step(seconds // _MINUTE_S), "*")
        raise Problem("schedule-every", code=USAGE, every=text)

    @property
    def crontab(self) -> str:
        return f"{self.minute} {self.hour} * * *"

    @property
    def deadline_s(self) -> int:
        """How long one backup may run. Runs do not overlap, so a hung one would block all later ones."""
        return max(self.seconds, _DEADLINE_S_MIN)

    def next_run(self) -> datetime:
        """Intervals count from local midnight."""
        now = datetime.now(UTC).astimezone()
        midnight = now.replace(hour=0, minute=0, second=0, microsecond=0)
        elapsed = (now - midnight).total_seconds() // self.seconds
        return midnight + timedelta(seconds=(elapsed + 1) * self.seconds)


def _step(count: int) -> str:
    return "*" if count == 1 else f"*/{count}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """`target` and `identity` are the values of the flags; they override the cluster file."""

    kind: JobKind
    cluster: KnownCluster
    every: str = ""
    target: str = ""
    identity: str = ""

    def __post_init__(self) -> None:
        if has_credentials(self.target):
            raise Problem("schedule-secret-target", code=USAGE, path=self.cluster.path)

    @property
    def name(self) -> str:
        return f"balsad-{self.kind}-{self.cluster.name}"

    @property
    def interval(self) -> Interval:
        return Interval.parse(self.every)

    @property
    def target_url(self) -> str:
        return self.target or str(self.cluster.backup.get("target", ""))

    @property
    def requirements(self) -> Requirements:
        return find_requirements(self.cluster, self.target_url, os.environ, calls_webhooks=self.kind is JobKind.GUARD)

    @property
    def arguments(self) -> list[str]:
        arguments = ["-C", self.cluster.name]
        if self.kind is JobKind.BACKUP:
            arguments += ["backup", "run", "--once-per", self.every]
        elif self.kind is JobKind.FOLLOW:
            arguments += ["backup", "follow", "--every", self.every]
        else:
            arguments.append("guard")
        if self.target:
            arguments += ["--target", self.target]
        if self.identity:
            arguments += ["--identity", self.identity]
        return arguments

    @property
    def command(self) -> list[str]:
        """The command line on this machine. A service has another PATH, so the program's path is absolute."""
        return [os.path.abspath(shutil.which(sys.argv[0]) or sys.argv[0]), *self.arguments]
