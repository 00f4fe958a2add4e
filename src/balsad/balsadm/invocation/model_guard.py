"""`protect --like`: takes the settings of another guard that no backup target may hold, because they have secrets."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.config import cluster_file
from balsad.balsadm.hosts.files import read_file
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.transport.machine import machine_of, visiting
from balsad.balsadm.hosts.transport.ssh import ssh_to

_VISIT_S: Final = 20.0


def own_location(path: str, members: Membership) -> str:
    """`HOST:FILE` for this machine's cluster file. The other hosts may know this one only by its member's address."""
    hosts = (hostname_of(url) for member in members.members for url in member.peer_urls if url.startswith("http"))
    host = next((host for host in hosts if not is_loopback(host) and not ssh_to(host)), socket.gethostname())
    if ":" in host:
        host = f"[{host}]"
    return f"{host}:{os.path.abspath(path)}"


def read_model(location: str, name: str) -> Mapping[str, Any]:
    """Return the cluster's settings in `[HOST:]FILE`. Raises Problem."""
    host, separator, path = location.partition(":/")
    if not separator or "/" in host:
        host, path = "", os.path.abspath(location)
    else:
        host, path = host.replace("[", "").replace("]", ""), f"/{path}"
    if host.startswith("-"):
        raise Problem("protect-no-model", code=USAGE, location=location, name=name)
    with visiting(_VISIT_S, may_prompt=True):
        text = read_file(machine_of(MemberHost(name=host or "-", ssh=host)), path)
    with suppress(KeyError):
        return cluster_file.parse_clusters(text or "", location)[name]
    raise Problem("protect-no-model", code=USAGE, location=location, name=name)


def adopt_model(model: Mapping[str, Any], settings: dict[str, Any], policy: dict[str, Any]) -> None:
    """Take its guard's table and its metrics file. Channels and actions that only this host has are kept."""
    own, theirs = settings.get("guard", {}), model.get("guard", {})
    tables = {name: {**own[name], **theirs[name]} for name in ("notify", "actions") if name in own and name in theirs}
    if guard := {**own, **theirs, **tables}:
        settings["guard"] = guard
    if path := model.get("backup", {}).get("metrics-file"):
        policy["metrics-file"] = path
