"""What `balsadm top` says about CPU, memory and volumes, whether or not they are short."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from balsad.balsadm.performance.samples import ClusterSample, MemberSample
from balsad.balsadm.performance.shortages import cpu_limit, describe_client, describe_holdings, memory_share
from balsad.balsadm.texts import Texts
from balsad.base.go.sizes import humanize_bytes

_RECENT_START_S: Final = 3600


def describe_limits(texts: Texts, sample: ClusterSample) -> Iterator[str]:
    """For each resource, the member that is nearest to its limit; the latest start; the hosts that were not read."""
    read = [(member, member.usage) for member in sample.measured if member.usage is not None]
    # Each row of `cpus` and of `memories` begins with the amount that is used and with its limit.
    cpus = [(member.rate(member.cpu_s), cpu_limit(member, usage)[0], member.name) for member, usage in read]
    if cpus := [row for row in cpus if row[1]]:
        cores, limit, name = max(cpus, key=lambda row: row[0] / row[1])
        yield texts("top.limit.cpu", about=name, used=f"{cores:.2f}", limit=f"{limit:.3g}")
    if memories := [(*memory_share(usage), member) for member, usage in read if usage.host_memory]:
        used, total, kind, member = max(memories, key=lambda row: (round(row[0] / row[1], 2), row[3].memory))
        sizes = {"used": humanize_bytes(used), "limit": humanize_bytes(total), "memory": humanize_bytes(member.memory)}
        yield texts(f"top.limit.{kind}", about=member.name, percent=round(100 * used / total), **sizes)
    if volumes := [(volume.share, member.name) for member, usage in read for volume in usage.volumes]:
        share, name = max(volumes)
        yield texts("top.limit.volume", about=name, percent=round(100 * share))
    if youngest := max(sample.members, key=lambda member: member.started_at, default=None):
        age_s = sample.end - youngest.started_at
        if age_s < _RECENT_START_S:
            yield texts("top.started", about=youngest.name, ago=texts.ago(timedelta(seconds=age_s)))
    gaps = [gap.about for gap in sample.gaps if gap.source == "resources"]
    pending = [member.name for member in sample.measured if member.usage is None]
    if unread := ", ".join(dict.fromkeys([*gaps, *pending])):
        yield texts("top.limit.unread", about=unread)


def describe_largest(texts: Texts, sample: ClusterSample) -> Iterator[str]:
    """The member that uses most memory, and what it holds."""
    member = max(sample.measured, key=lambda member: member.memory, default=None)
    if member is not None and member.started_at:
        yield texts("top.most-memory", about=member.name, memory=humanize_bytes(member.memory))
        for fields in (describe_holdings(member), *describe_client(sample, member, lambda traffic: traffic.holdings)):
            yield texts(f"detail.{fields['id']}", **fields)


def usage_fields(member: MemberSample) -> dict[str, object]:
    """For JSON output."""
    fields: dict[str, object] = {}
    if member.started_at:
        fields |= {f"{name}_per_s": member.rate(getattr(member, name)) for name in ("calls", "logins", "new_watches")}
        fields |= {"connections": member.connections, "keys": member.keys, "raft_log_bytes": member.log_bytes}
    if (usage := member.usage) is not None:
        fields |= {"cpu_limit": cpu_limit(member, usage)[0], "throttled": usage.throttled}
        fields["memory_limit"] = memory_share(usage)[1]
        fields["volumes"] = [
            {"path": volume.path, "size": volume.size, "free": volume.free, "parts": dict(volume.parts)}
            for volume in usage.volumes
        ]
    return fields
