"""A cluster's backup policy, `[clusters.NAME.backup]`, with the flags that override it, as it applies to one target.

The second target (`copy`) has its own credentials and retention, and shares all other settings with the first. Nothing
is read from one target to write the other, so each works while the other is lost.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from typing import Any

from balsad.balsadm.backup.catalog.archive import Archive, Scope
from balsad.balsadm.backup.configuration.spool import Spool
from balsad.balsadm.backup.formats.packing import make_packer, public_keys, read_identity
from balsad.balsadm.backup.restore_points.retention import Keep
from balsad.balsadm.backup.targets import MountedTarget, Target, is_same_target, normalize_url, open_target
from balsad.balsadm.backup.targets.options import parse_options, with_options
from balsad.balsadm.base.problem import USAGE, NoStateDir, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.config.keys import STORE
from balsad.balsadm.config.target_kinds import kind_of

_PERIODS = ("hourly", "daily", "weekly", "monthly")
_KEEP_CHANGES = "7d"
FULL_BACKUP_INTERVAL = "24h"
KEEP = {"within": "1d", "daily": 14, "weekly": 8}
"""The retention of a new target. A manual backup before a change is kept for at least a day."""
KEEP_RULES = (*_PERIODS, "within", "changes", "replaced")
KEEP_FLAGS = tuple(f"keep-{rule}" for rule in KEEP_RULES)
OPTIONS = "target-option"
OVERRIDES = (
    *("target", OPTIONS, "identity", "recipient", "unencrypted", "max-lag", "metrics-file", "timeline"),
    *KEEP_FLAGS,
)


def copy_table(policy: Mapping[str, Any]) -> dict[str, Any]:
    """The settings of the second target; empty if there is none."""
    if not policy.get("copy"):
        return {}
    shared = {name: value for name, value in policy.items() if name not in (*STORE, "target", "copy")}
    return {**shared, **policy["copy"]}


def settings_of_flags(overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Flags as settings of the policy. Paths become absolute: a service starts in another directory."""
    settings: dict[str, Any] = {}
    if overrides.get("target"):
        settings["target"] = normalize_url(overrides["target"])
    if overrides.get("recipient"):
        settings["recipients"] = list(overrides["recipient"])
    for name in ("identity", "metrics-file"):
        if overrides.get(name):
            settings[name] = os.path.abspath(os.path.expanduser(overrides[name]))
    if overrides.get("max-lag"):
        settings["max-lag"] = overrides["max-lag"]
    if keep := {rule: overrides[f"keep-{rule}"] for rule in KEEP_RULES if f"keep-{rule}" in overrides}:
        settings["keep"] = keep
    return settings


def parse_time_of_day(text: str) -> int:
    """The seconds after midnight. Raises Problem."""
    match = re.fullmatch(r"([01]?\d|2[0-3]):([0-5]\d)", text, re.ASCII)
    if match is None:
        raise Problem("time-of-day", code=USAGE, text=text)
    return 3600 * int(match[1]) + 60 * int(match[2])


@dataclass(frozen=True, slots=True)
class BackupSettings:
    """The backup settings of a session's cluster. All methods raise Problem for an invalid setting."""

    session: ClusterSession
    overrides: Mapping[str, Any]
    """Values that take precedence over the cluster file, by their names in OVERRIDES."""

    @property
    def policy(self) -> Mapping[str, Any]:
        """`[clusters.NAME.backup]`; empty if the cluster is not in the cluster file."""
        cluster = self.session.connection.cluster
        return {} if cluster is None else cluster.backup

    @property
    def copy_url(self) -> str:
        """The policy's second target; empty if there is none."""
        policy = self.policy
        if not policy.get("copy"):
            return ""
        first, second = str(policy.get("target", "")), str(policy["copy"].get("target", ""))
        if not first or not second or is_same_target(first, second):
            raise Problem("copy-target", code=USAGE, name=self.session.connection.name)
        return second

    @property
    def is_copy(self) -> bool:
        """Whether these settings select the policy's second target."""
        return "target" in self.overrides and is_same_target(self.overrides["target"], self.copy_url)

    @property
    def table(self) -> Mapping[str, Any]:
        """The policy as it applies to the selected target."""
        return copy_table(self.policy) if self.is_copy else self.policy

    def access_to(self, url: str, table: Mapping[str, Any]) -> Mapping[str, Any]:
        """The settings with which a URL is opened: --target-option over those of the cluster file."""
        kind = kind_of(url)
        if not self.overrides.get(OPTIONS) or not kind.settings:
            return table
        return with_options(table, parse_options(self.overrides[OPTIONS], OPTIONS, kind), OPTIONS, kind)

    def for_copy(self) -> BackupSettings | None:
        """The settings of the second target; None if there is none, or if --target has selected one target."""
        if "target" in self.overrides or not self.copy_url:
            return None
        shared = {name: value for name, value in self.overrides.items() if name not in (OPTIONS, *KEEP_FLAGS)}
        return replace(self, overrides={**shared, "target": self.copy_url})

    def without_copy(self) -> BackupSettings:
        """The settings with the selected target as the only one."""
        return replace(self, overrides={**self.overrides, "target": self.text("target")}) if self.copy_url else self

    def each_target(self) -> list[BackupSettings]:
        """Return these settings, followed by those of the second target if the command covers it."""
        return [self, *filter(None, [self.for_copy()])]

    @property
    def timeline(self) -> str:
        """The timeline that the user selected; empty for the current one."""
        return str(self.overrides.get("timeline", ""))

    def text(self, name: str) -> str:
        """Return a setting from the flags, or else from the policy; empty if neither has it."""
        return str(self.overrides.get(name) or self.table.get(name, ""))

    def recipients(self) -> list[str]:
        """The public keys that backups are encrypted for. If none is named, --identity supplies its own."""
        named, path = self.named_recipients(), self.overrides.get("identity")
        if named or not path or self.overrides.get("unencrypted"):
            return named
        if not (keys := public_keys(path)):
            raise Problem("ssh-identity-alone", code=USAGE, path=path)
        return keys[:1]

    def named_recipients(self) -> list[str]:
        """Those of --recipient, or else of the policy."""
        if self.overrides.get("unencrypted"):
            return []
        return list(self.overrides.get("recipient") or self.table.get("recipients", ()))

    def identities(self) -> list[Any]:
        """The secret keys; none if no file is configured."""
        path = self.text("identity")
        return read_identity(path) if path else []

    def readable_keys(self) -> frozenset[str]:
        """The public keys whose backups a restore with these settings can read; none if that is unknown."""
        with suppress(Problem):  # The secret key need not be on this machine, or readable by this user.
            identities = self.identities()
            if identities and all(hasattr(identity, "to_public") for identity in identities):
                return frozenset(str(identity.to_public()) for identity in identities)
        return frozenset(self.named_recipients())

    def target(self, *, patient: bool = True) -> Target:
        """The configured target, or a directory of this machine.

        Without `patient`, a target that does not respond fails quickly.
        """
        url = self.text("target") or state_dir(os.environ, "backups", self.session.connection.name or "default")
        return self.with_mount_check(open_target(url, self.access_to(url, self.table), os.environ, patient=patient))

    def with_mount_check(self, target: Target) -> Target:
        """Make a directory refuse to serve as the target once it has lost the backups that this machine saw there."""
        if isinstance(target, MountedTarget):
            target.was_used = partial(self._was_used, target.url)
        return target

    def _was_used(self, url: str) -> bool:
        """Whether this machine has seen the cluster's backups in a target."""
        with suppress(NoStateDir):
            return self.spool(url).was_used
        return False

    def spool(self, url: str) -> Spool:
        """Each pair of cluster and target has its own spool."""
        directory = self.table.get("spool") or state_dir(os.environ, "spool")
        name = hashlib.sha256(f"{self.session.connection.title}\0{url}".encode()).hexdigest()[:16]
        return Spool(os.path.join(directory, name))

    def archive(self, *, patient: bool = True) -> Archive:
        return Archive(self.target(patient=patient))

    def recent_archive(self, *, patient: bool = True, accepts_summary: bool = True) -> Archive:
        """For a reader that needs nothing from before the window of point-in-time recovery."""
        return Archive(self.target(patient=patient), Scope(self.keep().changes.total_seconds(), accepts_summary))

    def validate(self) -> None:
        """Check the settings of each target, without a request."""
        for settings in self.each_target():
            settings.max_lag_s(settings.target(patient=False).url)
            settings.keep()
        make_packer(self.recipients())
        self.identities()
        self.time_of_day_s()

    def every_s(self, flag: str = "") -> float:
        """The interval of full backups for continuous backup."""
        return parse_duration(flag or self.text("every") or FULL_BACKUP_INTERVAL)

    def time_of_day_s(self) -> int | None:
        return parse_time_of_day(text) if (text := self.text("time")) else None

    def max_lag_s(self, url: str) -> float:
        """How far the target may be behind."""
        return parse_duration(self.text("max-lag") or kind_of(url).max_lag)

    def keep(self) -> Keep:
        """The retention rules."""
        configured = self.table.get("keep", {})
        counts = {period: self.overrides.get(f"keep-{period}", configured.get(period, 0)) for period in _PERIODS}
        for period, count in counts.items():
            if count < 0:
                raise Problem("keep-count", code=USAGE, period=period, count=count)

        def duration(name: str, default: str = "") -> timedelta:
            text = self.overrides.get(f"keep-{name}") or configured.get(name) or default
            return timedelta(seconds=parse_duration(text) if text else 0)

        return Keep(
            **counts,
            within=duration("within"),
            changes=duration("changes", _KEEP_CHANGES),
            replaced=duration("replaced"),
        )
