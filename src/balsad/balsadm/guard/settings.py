"""`[clusters.NAME.guard]` of the cluster file, validated."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.config.target_kinds import DIRECTORY, kind_of
from balsad.balsadm.guard.alerts import Alert, Notification
from balsad.balsadm.guard.channels import Channel, is_http_url
from balsad.balsadm.guard.formats import FORMATS, Format, fill_template, object_of
from balsad.balsadm.guard.rules import Hours, Policy, parse_hours
from balsad.balsadm.invocation.context import Context


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardSettings:
    channels: Mapping[str, Channel] = field(default_factory=dict)
    policy: Policy = field(default_factory=lambda: Policy(actions={}))
    heartbeat: str = ""


def load_settings(context: Context) -> GuardSettings:
    """Raises Problem."""
    cluster = context.session.connection.cluster
    if cluster is None:
        return GuardSettings()
    table, place = cluster.settings.get("guard", {}), f"clusters.{cluster.name}.guard"
    heartbeat = table.get("heartbeat", "")
    if heartbeat and not is_http_url(heartbeat):
        raise Problem("guard-heartbeat-url", code=USAGE, path=cluster.path, place=place)
    channels = {
        name: _parse_channel(settings, cluster.path, f"{place}.notify.{name}")
        for name, settings in table.get("notify", {}).items()
    }
    if "" in channels:
        raise Problem("guard-channel-name", code=USAGE, path=cluster.path, place=f"{place}.notify")
    kind = kind_of(context.flag("target") or str(cluster.backup.get("target", "")))
    policy = Policy(
        actions={name: _parse_hours(cluster, name, text) for name, text in table.get("actions", {}).items()},
        host=table.get("host", ""),
        machine=socket.gethostname(),
        is_shared=kind is not DIRECTORY,  # each machine may have its own directory of that name
    )
    return GuardSettings(channels=channels, policy=policy, heartbeat=heartbeat)


def _parse_hours(cluster: KnownCluster, action: str, text: str) -> Hours:
    try:
        return parse_hours(text)
    except ValueError as error:
        place = f"clusters.{cluster.name}.guard.actions"
        raise Problem("guard-hours", code=USAGE, path=cluster.path, place=place, name=action, text=text) from error


def _parse_channel(table: Mapping[str, Any], path: str, place: str) -> Channel:
    channel = Channel(**{**table, "command": tuple(table.get("command", ()))})

    def invalid(problem: str) -> Problem:
        return Problem(problem, code=USAGE, path=path, place=place, known=", ".join(FORMATS))

    if bool(channel.command) == bool(channel.webhook) or "\0" in "".join(channel.command):
        raise invalid("guard-way-one")
    if channel.webhook and not is_http_url(channel.webhook):
        raise invalid("guard-way-url")
    if channel.form not in FORMATS:
        raise invalid("guard-way-form")
    if channel.form == Format.PAGERDUTY and not channel.key:
        raise invalid("guard-way-key")
    if channel.template:
        try:
            fill_template(channel.template, object_of("cluster", Notification(Alert(id="test", text=""), ""), "text"))
        except ValueError as error:
            raise invalid("guard-way-template") from error
    return channel
