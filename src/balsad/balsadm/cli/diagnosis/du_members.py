"""The part of `balsadm du` that is not in the key space: each member's file and volume, and the v2 store."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from dataclasses import asdict
from http.client import HTTPException
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.next_command import (
    balsadm,
    restart_with,
)
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.probing import why_unreachable
from balsad.balsadm.history.space.usage import label
from balsad.balsadm.history.space.v2_usage import V2Usage, measure_v2
from balsad.balsadm.hosts.model.usage import VOLUME_PARTS, Volume
from balsad.balsadm.invocation.context import Context
from balsad.base.go.sizes import humanize_bytes

if TYPE_CHECKING:
    from balsad.balsadm.performance.host_probe import HostProbe

_DIFFERENT_SHARE: Final = 0.1
_PREFIXES_SHOWN: Final = 5
_WITH_V2: Final = ("3.3.", "3.4.", "3.5.")
_LIMITS: Final = {
    "database": "--quota-backend-bytes",
    "wal": "--snapshot-count, --max-wals",
    "snapshots": "--max-snapshots",
    "old": str(balsadm("recover clean")),
}
"""For each part of a volume: the flag or command that limits its size."""


def report_sizes(context: Context, members: Sequence[MemberStatus]) -> None:
    """Print the size of each member's database, if they differ by more than a tenth.

    A defragmentation applies to one member, so their files can differ.
    """
    statuses = {member.name: member.status for member in members if member.status is not None}
    context.output.result["members"] = [
        {"name": name, "size": status.dbSize, "in_use": status.dbSizeInUse} for name, status in statuses.items()
    ]
    largest = max(statuses, key=lambda name: statuses[name].dbSize)
    if any(status.dbSize < (1 - _DIFFERENT_SHARE) * statuses[largest].dbSize for status in statuses.values()):
        context.output.say("du.members", name=largest)
        rows = [
            (name, humanize_bytes(status.dbSize), humanize_bytes(status.dbSizeInUse) if status.dbSizeInUse else "-")
            for name, status in statuses.items()
        ]
        context.output.table(("member", "size", "du-in-use"), rows, header=True)


def report_hosts(context: Context, members: Sequence[MemberStatus]) -> None:
    """Print the members' volumes and the keys of the v2 API, and name the hosts that could not be read."""
    from balsad.balsadm.hosts.transport.machine import on_all
    from balsad.balsadm.performance.host_probe import probe_of
    from balsad.balsadm.performance.sampler import reachable_members

    output, connection = context.output, context.session.connection
    uses_ssh = connection.cluster is not None
    probes = {known.name: probe_of(known, connection, uses_ssh=uses_ssh) for known in reachable_members(members)}
    results = dict(zip(probes, on_all(list(probes.values()), _read_volumes), strict=True))
    volumes = [(name, volume) for name, read in results.items() if isinstance(read, tuple) for volume in read]
    output.result["volumes"] = [
        {"member": name, "path": volume.path, "size": volume.size, "free": volume.free, "parts": dict(volume.parts)}
        for name, volume in volumes
    ]
    if volumes:
        _print_volumes(context, volumes)
    readable = {name: probe for name, probe in probes.items() if probe and isinstance(results[name], tuple)}
    with_v2 = [member for member in members if member.status and member.status.version.startswith(_WITH_V2)]
    if member := max(with_v2, key=lambda member: member.name in readable, default=None):
        _report_v2(context, member, readable.get(member.name))
    unread: dict[str, list[str]] = {}
    for name, read in results.items():
        if isinstance(read, Problem):
            unread.setdefault(context.text.reason(read.id, read.facts), []).append(name)
    for reason, names in unread.items():
        output.note("du.no-volume", name=", ".join(names), reason=reason)


def _read_volumes(probe: HostProbe | None) -> tuple[Volume, ...] | Problem:
    from balsad.balsadm.hosts.usage import UsageQuery

    if probe is None:
        return Problem("top-host-skipped")
    try:
        return probe.read_usage(UsageQuery()).usage.volumes or Problem("top-no-data-dir")
    except Problem as problem:
        return problem


def _print_volumes(context: Context, volumes: Sequence[tuple[str, Volume]]) -> None:
    """Print what fills the volumes of the member that has the fullest one."""
    name, _ = max(volumes, key=lambda pair: pair[1].share)
    for volume in (volume for owner, volume in volumes if owner == name):
        size, percent = humanize_bytes(volume.size), round(100 * volume.share)
        context.output.say("du.volume", name=name, path=volume.path, size=size, percent=percent)
        rows = [
            (context.text(f"du.volume.{part}"), humanize_bytes(volume.parts[part]), _LIMITS.get(part, "-"))
            for part in VOLUME_PARTS
            if volume.parts.get(part)
        ]
        context.output.table(("part", "size", "du-limit"), rows, header=True)


def _report_v2(context: Context, member: MemberStatus, probe: HostProbe | None) -> None:
    """Print the size and the prefixes of the v2 keys, if there are any.

    With the API off, only the member's files show the keys.
    """
    output, is_off = context.output, False
    try:
        served = measure_v2(member.endpoint, page_tls(context.session.connection))
        is_off = served is None
    except (OSError, HTTPException, ValueError):  # it needs a v2 login, or this port serves only gRPC
        served = None
    try:
        usage = served or (probe and _stored_v2(probe))
    except Problem as problem:
        output.note("du.no-v2", reason=context.text.reason(problem.id, problem.facts))
        return
    except OSError as error:
        output.note("du.no-v2", reason=why_unreachable(error))
        return
    if usage and usage.prefixes:
        output.result["v2"] = asdict(usage)
        prefixes = [label(context.text, prefix.encode()) for prefix in usage.prefixes[:_PREFIXES_SHOWN]]
        listed = ", ".join([*prefixes, "..."] if len(usage.prefixes) > _PREFIXES_SHOWN else prefixes)
        output.say("du.v2", size=humanize_bytes(usage.size), keys=usage.keys, prefixes=listed)
        if is_off:
            output.say("du.v2-off", command=output.advice(restart_with({"enable-v2": "true"})))


def _stored_v2(probe: HostProbe) -> V2Usage | None:
    """Measure the v2 keys in a member's files; None if it cannot have any. Raises Problem, OSError."""
    from balsad.balsadm.hosts.usage import may_have_v2_keys

    host, _ = probe.locate()
    if not may_have_v2_keys(host):
        return None
    from balsad.balsadm.operations.upgrade.stored_data import read_v2_content

    content = read_v2_content(host, tempfile.gettempdir())
    return V2Usage(content.key_count, content.key_bytes, content.keys)
