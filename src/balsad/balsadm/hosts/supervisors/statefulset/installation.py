"""Describes how a member in a pod is installed, from the Kubernetes API. It replaces `inspection.py` for pods."""

from __future__ import annotations

import os
from dataclasses import replace

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import HostSurvey
from balsad.balsadm.hosts.supervisors.statefulset import bitnami
from balsad.balsadm.hosts.supervisors.statefulset.obstacles import require_repairable
from balsad.balsadm.hosts.transport.pods.exec import locate_pod, not_a_member
from balsad.balsadm.hosts.transport.pods.helper import helpers_for, node_lost
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod


def survey_pod(host: MemberHost) -> HostSurvey:
    """List the pod's servers: its process if it has one, and last what the StatefulSet's template would start."""
    statefulset, name = locate_pod(host.ssh)
    pod, servers = statefulset.pod(name), [MemberPod(statefulset, name).server]
    if container_id := statefulset.running_container(pod):
        member = MemberPod(statefulset, name, pod)
        servers.insert(0, replace(member.server, pid=container_id, endpoints=(member.endpoint,)))
    return HostSurvey(servers=tuple(servers))


def describe_pod(host: MemberHost) -> Installation:
    """Build the member's installation. Raises nothing: whatever forbids a repair becomes its `problem`."""
    installation = Installation(host=host)
    try:
        statefulset, name = locate_pod(host.ssh)
        statefulset.read()
        if name not in statefulset.pod_names:
            raise not_a_member(host.ssh)
        *running, next_start = survey_pod(host).servers
        installation = Installation(host=host, running=next(iter(running), None), next_start=next_start)
        current, upcoming = MemberPod(statefulset, name, statefulset.pod(name)), MemberPod(statefulset, name)
        installation = replace(installation, host=_with_directories(host, current, upcoming))
        if node := helpers_for(statefulset).lost_node(statefulset.pod(name)):
            raise node_lost(statefulset, name, node)
        for member in (current, upcoming):
            require_repairable(installation.host, member)
    except Problem as problem:
        return replace(installation, problem=problem)
    return installation


def _with_directories(host: MemberHost, current: MemberPod, upcoming: MemberPod) -> MemberHost:
    """Add the directories of the `current` pod.

    Raises Problem if they are unknown, or the `upcoming` pod has others.
    """
    server = current.server
    data_dir, wal_dir = host.data_dir or server.data_dir, host.wal_dir or server.wal_dir
    if not data_dir or "$" in data_dir + wal_dir:
        raise Problem("no-data-dir", code=REFUSED, member=host.name, host=host.place, source=server.source)
    for path, other in ((data_dir, upcoming.server.data_dir), (wal_dir, upcoming.server.wal_dir)):
        if other not in ("", path) and "$" not in other:
            sources = {"source": "clusters.toml" if host.data_dir else host.place, "other_source": server.source}
            facts = {"member": host.name, "host": host.place, "path": path, "other": other}
            raise Problem("data-dir-differs", code=REFUSED, **facts, **sources)

    quota = upcoming.server.flags.get("quota-backend-bytes", "")
    # Bitnami's start script deletes the contents of the data dir, so repairs keep their files in its parent.
    parent = os.path.dirname(data_dir)
    is_wiped = parent.startswith(bitnami.VOLUME) and current.mount_of(parent) == current.mount_of(data_dir)
    return replace(
        host,
        data_dir=data_dir,
        wal_dir=wal_dir,
        side_dir=parent if is_wiped else "",
        source="" if host.data_dir else server.source,
        client_urls=(current.endpoint,),
        quota_bytes=int(quota) if quota.isdecimal() else 0,
        is_certain=True,
    )
