"""Settings of `balsadm backup` and `restore` in flags and the cluster file: target, keys, retention."""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.packing import read_identity
from balsad.balsadm.backup.retention import Keep
from balsad.balsadm.backup.targets import Target, open_target
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.session import ClusterSession

_PERIODS = ("hourly", "daily", "weekly", "monthly")
_KEEP_CHANGES = "7d"
OVERRIDES = (
    *("target", "identity", "recipient", "max-lag", "metrics-file", "timeline"),
    *(f"keep-{rule}" for rule in (*_PERIODS, "within", "changes")),
)


@dataclass(frozen=True, slots=True)
class BackupSettings:
    """The backup settings of a session's cluster. All methods raise Problem for an invalid setting."""

    session: ClusterSession
    overrides: Mapping[str, Any]
    """Values that take precedence over the cluster file, by their names in OVERRIDES."""

    @property
    def table(self) -> Mapping[str, Any]:
        """`[clusters.NAME.backup]`; empty if the cluster is not in the cluster file."""
        cluster = self.session.connection.cluster
        return {} if cluster is None else cluster.backup

    @property
    def timeline(self) -> str:
        """The timeline that the user selected; empty for the current one."""
        return str(self.overrides.get("timeline", ""))

    def text(self, name: str) -> str:
        return str(self.overrides.get(name) or self.table.get(name, ""))

    def recipients(self) -> list[str]:
        """The public keys that backups are encrypted for."""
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
        return frozenset(self.recipients())

    def target(self, *, patient: bool = True) -> Target:
        """The configured target, or a directory of this machine."""
        url = self.text("target") or state_dir(os.environ, "backups", self.session.connection.name or "default")
        return open_target(url, self.table, os.environ, patient=patient)

    def archive(self, *, patient: bool = True) -> Archive:
        return Archive(self.target(patient=patient))

    def max_lag_s(self, url: str) -> float:
        """How far the target may be behind. Object stores charge for each request, so their default is larger."""
        is_object_store = url.partition("://")[0] in ("s3", "gs", "az")
        return parse_duration(self.text("max-lag") or ("5s" if is_object_store else "1s"))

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

        return Keep(**counts, within=duration("within"), changes=duration("changes", _KEEP_CHANGES))
