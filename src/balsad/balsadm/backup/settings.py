"""Settings of `balsadm backup` and `restore` in flags and the cluster file: target, keys, retention."""

from __future__ import annotations

import os
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.packing import read_identity
from balsad.balsadm.backup.retention import Keep
from balsad.balsadm.backup.targets import Target, open_target
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.invocation.context import Context

_PERIODS = ("hourly", "daily", "weekly", "monthly")
_KEEP_CHANGES = "7d"


def settings_of(context: Context) -> Mapping[str, Any]:
    """`[clusters.NAME.backup]` of the selected cluster; empty if it is not in the cluster file."""
    cluster = context.session.connection.cluster
    return {} if cluster is None else cluster.backup


def setting(context: Context, name: str) -> str:
    """The flag of this name, else what the cluster file says; empty without either."""
    return context.flag(name) or str(settings_of(context).get(name, ""))


def recipients_of(context: Context) -> list[str]:
    """The public keys that backups are encrypted for."""
    return context.flags.texts("recipient") or list(settings_of(context).get("recipients", ()))


def target_of(context: Context, *, patient: bool = True) -> Target:
    """--target, the cluster file's, else a local directory. Raises Problem."""
    url = setting(context, "target") or state_dir(os.environ, "backups", context.session.connection.name or "default")
    return open_target(url, settings_of(context), os.environ, patient=patient)


def archive_of(context: Context, *, patient: bool = True) -> Archive:
    return Archive(target_of(context, patient=patient))


def max_lag_s(context: Context, url: str) -> float:
    """How far the target may be behind. Object stores charge for each request, so their default is larger."""
    is_object_store = url.partition("://")[0] in ("s3", "gs", "az")
    return parse_duration(setting(context, "max-lag") or ("5s" if is_object_store else "1s"))


def identities_of(context: Context) -> list[Any]:
    """The secret keys of --identity or the cluster file; none if neither names a file. Raises Problem."""
    path = setting(context, "identity")
    return read_identity(path) if path else []


def keep_of(context: Context) -> Keep:
    """The retention rules; each flag overrides its key in the cluster file. Raises Problem."""
    named: dict[str, Any] = dict(settings_of(context).get("keep", {}))
    flags = context.flags.flags
    for period in _PERIODS:
        if f"keep-{period}" in flags and flags[f"keep-{period}"].changed:
            named[period] = context.flags.number(f"keep-{period}")
    within = context.flag("keep-within") or named.pop("within", "")
    counts = {period: named.get(period, 0) for period in _PERIODS}
    for period, count in counts.items():
        if count < 0:
            raise Problem("keep-count", code=USAGE, period=period, count=count)
    return Keep(**counts, within=timedelta(seconds=parse_duration(within)) if within else timedelta())


def keep_changes(context: Context) -> float:
    """How long changes are kept, in seconds. Raises Problem."""
    return parse_duration(
        context.flag("keep-changes") or settings_of(context).get("keep", {}).get("changes", _KEEP_CHANGES)
    )
