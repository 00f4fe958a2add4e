"""What `balsadm top` says about CPU, memory and volumes, whether or not they are short.

`sample.measured` are the members for which the sample has measurements. A member's `usage` has the resources of its
host, and is None if those were not read. Its `started_at` is the start time of its process, and 0 if that is unknown.
"""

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
    # Each row is (cores in use, cores available, name). Members without a known limit have 0, and are left out.
    cpus = [(member.rate(member.cpu_s), cpu_limit(member, usage)[0], member.name) for member, usage in read]
    if cpus := [row for row in cpus if row[1]]:
        cores, limit, name = max(cpus, key=lambda row: row[0] / row[1])
        yield texts("top.limit.cpu", about=name, used=f"{cores:.2f}", limit=f"{limit:.3g}")
    # Each row is (bytes in use, limit, "cgroup" or "host" as the source of that limit, member).
    if memories := [(*memory_share(usage), member) for member, usage in read if usage.host_memory]:
        # Among members with the same percentage, the one whose own process is largest is shown.
        used, total, kind, member = max(memories, key=lambda row: (round(row[0] / row[1], 2), row[3].memory))
        sizes = {"used": humanize_bytes(used), "limit": humanize_bytes(total), "memory": humanize_bytes(member.memory)}
        yield texts(f"top.limit.{kind}", about=member.name, percent=round(100 * used / total), **sizes)
    # A volume's `share` is the fraction of it that is used.
    if volumes := [(volume.share, member.name) for member, usage in read for volume in usage.volumes]:
        share, name = max(volumes)
        yield texts("top.limit.volume", about=name, percent=round(100 * share))
    if youngest := max(sample.members, key=lambda member: member.started_at, default=None):
        age_s = sample.end - youngest.started_at
        if age_s < _RECENT_START_S:
            yield texts("top.started", about=youngest.name, ago=texts.ago(timedelta(seconds=age_s)))
    # `gaps` are the hosts whose reading has failed, and `pending` are all measured members without a reading.
    gaps = [gap.about for gap in sample.gaps if gap.source == "resources"]
    pending = [member.name for member in sample.measured if member.usage is None]
    if unread := ", ".join(dict.fromkeys([*gaps, *pending])):
        yield texts("top.limit.unread", about=unread)


def describe_largest(texts: Texts, sample: ClusterSample) -> Iterator[str]:
    """Yield lines about the member that uses most memory: what it holds, and the client that holds most."""
    member = max(sample.measured, key=lambda member: member.memory, default=None)
    if member is not None and member.started_at:
        yield texts("top.most-memory", about=member.name, memory=humanize_bytes(member.memory))
        for fields in (describe_holdings(member), *describe_client(sample, member, lambda traffic: traffic.holdings)):
            yield texts(f"detail.{fields['id']}", **fields)


def usage_fields(member: MemberSample) -> dict[str, object]:
    """Return a member's load and its host's limits as JSON fields. Those that were not read are absent."""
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
