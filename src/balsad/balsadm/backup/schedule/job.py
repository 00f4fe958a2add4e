"""`Job`: a balsadm command that runs unattended, either at an interval or continuously."""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.backup.configuration.settings import parse_time_of_day
from balsad.balsadm.backup.schedule.requirements import Requirements, find_requirements
from balsad.balsadm.backup.targets import is_same_target
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.redaction import has_credentials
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
    offset_s: int = 0
    """The first run of a day, after midnight."""

    @classmethod
    def parse(cls, text: str, time_of_day: str = "") -> Interval:
        """One run is at `time_of_day`, by default midnight. Raises Problem if cron cannot express the interval."""
        seconds = int(parse_duration(text))
        offset_s = parse_time_of_day(time_of_day) % seconds if time_of_day and seconds else 0
        hour, minute = divmod(offset_s // _MINUTE_S, 60)
        if seconds == _DAY_S:
            return cls(text, seconds, str(minute), str(hour), offset_s)
        if seconds and seconds % _HOUR_S == 0 and _DAY_S % seconds == 0:
            return cls(text, seconds, str(minute), _step(seconds // _HOUR_S, hour, 23), offset_s)
        if seconds and seconds % _MINUTE_S == 0 and _HOUR_S % seconds == 0:
            return cls(text, seconds, _step(seconds // _MINUTE_S, minute, 59), "*", offset_s)
        raise Problem("schedule-every", code=USAGE, every=text)

    @property
    def calendar(self) -> str:
        """The value of systemd's OnCalendar."""
        # cron's `5-59/15` is `5/15` there, and `*/15` is `0/15`.
        return "*-*-* " + re.sub(r"-\d+/", "/", f"{self.hour}:{self.minute}:00").replace("*/", "0/")

    @property
    def crontab(self) -> str:
        return f"{self.minute} {self.hour} * * *"

    @property
    def deadline_s(self) -> int:
        """How long one backup may run. Runs do not overlap, so a hung one would block all later ones."""
        return max(self.seconds, _DEADLINE_S_MIN)

    def next_run(self) -> datetime:
        now = datetime.now(UTC).astimezone()
        first = now.replace(hour=0, minute=0, second=0, microsecond=0) + timedelta(seconds=self.offset_s)
        elapsed = (now - first).total_seconds() // self.seconds
        return first + timedelta(seconds=(elapsed + 1) * self.seconds)


def _step(count: int, first: int, last: int) -> str:
    """The crontab field for every `count`th value from `first` to `last`."""
    if first:
        return f"{first}-{last}/{count}"
    return "*" if count == 1 else f"*/{count}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Job:
    """All fields after `cluster` override its backup policy."""

    kind: JobKind
    cluster: KnownCluster
    every: str = ""
    time: str = ""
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
        return Interval.parse(self.every, self.time or self.cluster.backup.get("time", ""))

    @property
    def target_url(self) -> str:
        return self.target or str(self.cluster.backup.get("target", ""))

    @property
    def stores(self) -> list[Mapping[str, Any]]:
        """The settings of each target that the job writes to."""
        policy = self.cluster.backup
        second = policy.get("copy", {})
        if not self.target:
            return [policy, second] if second else [policy]
        if is_same_target(self.target, second.get("target", "")):
            return [second]
        return [{**policy, "target": self.target}]

    @property
    def requirements(self) -> Requirements:
        return find_requirements(self.cluster, self.stores, os.environ, calls_webhooks=self.kind is JobKind.GUARD)

    @property
    def arguments(self) -> list[str]:
        arguments = ["-C", self.cluster.name]
        if self.kind is JobKind.BACKUP:
            arguments += ["backup", "run", "--once-per", self.every]
        elif self.kind is JobKind.FOLLOW:
            arguments += ["backup", "follow", *(["--every", self.every] if self.every else [])]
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
