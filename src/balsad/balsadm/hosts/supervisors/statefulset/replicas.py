"""Compares the replicas of a StatefulSet with the member list. All functions raise Problem.

Scaling changes only the former. Bitnami's pre-stop hook changes only the latter, whenever a container is stopped.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.kubectl.statefulset import StatefulSet

_NO_POD: Final = ""
"""What `pod_of_member` returns for a member that refers to no pod."""


def member_of_pod(pod: MemberPod) -> KnownMember:
    """The member has its pod's name if `--name` is absent, or has an unexpanded variable such as `$(POD_NAME)`."""
    name = pod.server.flags.get("name")
    if name is None or "$" in name:
        name = pod.name
    return KnownMember(name=name, peer_urls=pod.peer_urls, client_urls=(pod.endpoint,))


def with_all_replicas(statefulset: StatefulSet, known: Membership) -> Membership:
    """The members of a new cluster. A replica that is left out would keep running on the old data."""
    unlisted = (member_of_pod(MemberPod(statefulset, name)) for name in _unlisted(statefulset, known.members))
    members = [*known.members, *(member for member in unlisted if member.peer_urls)]
    return replace(known, members=tuple(sorted(members, key=lambda member: member.name)))


def replica_findings(statefulset: StatefulSet, members: Sequence[KnownMember]) -> Iterator[Finding]:
    """Report the pods that are no members, and the members whose pods a scale-down has removed."""
    statefulset.read()
    for name in _unlisted(statefulset, members):
        yield Finding(id="pod-not-member", about=name, severity="error", remedy=balsadm("recover member", name))
    if missing := sorted(_pods_of(statefulset, members) - {_NO_POD, *statefulset.pod_names}):
        first_ordinal = statefulset.resource["spec"].get("ordinals", {}).get("start", 0)
        count = max(int(name.rpartition("-")[2]) for name in missing) - first_ordinal + 1
        if count > len(statefulset.pod_names):
            # From 3 replicas to 1, the hook removes one member, and the next removal finds no quorum.
            if count % 2 == 0 and _has_claim(statefulset, first_ordinal + count):
                count += 1
            yield Finding(
                id="scaled-down",
                about=statefulset.title,
                severity="error",
                remedy=statefulset.kubectl.typed("scale", "statefulset", statefulset.name, f"--replicas={count}"),
                facts={"members": ", ".join(missing)},
            )


def _has_claim(statefulset: StatefulSet, ordinal: int) -> bool:
    """Whether a replica has existed. Its volume outlasts a scale-down."""
    claims = MemberPod(statefulset, f"{statefulset.name}-{ordinal}").claim_templates
    return any(statefulset.api.find(f"persistentvolumeclaims/{claim}") is not None for claim in claims)


def crash_loop(statefulset: StatefulSet, member: KnownMember) -> tuple[int, str]:
    """For a member that does not respond: its restarts if it keeps crashing, and the command that shows why."""
    name = statefulset.pod_of_member(member.name, member.peer_urls)
    pod = statefulset.pods().get(name)
    if pod is None or statefulset.lost_node(pod) or not (count := statefulset.crashes(pod)):
        return 0, ""
    return count, statefulset.log_command(name, "--previous", "--tail=20")


def _unlisted(statefulset: StatefulSet, members: Sequence[KnownMember]) -> list[str]:
    """The replicas without a member; none if any member's pod is unknown."""
    listed = _pods_of(statefulset, members)
    return [] if _NO_POD in listed else [name for name in statefulset.pod_names if name not in listed]


def _pods_of(statefulset: StatefulSet, members: Sequence[KnownMember]) -> set[str]:
    return {statefulset.pod_of_member(member.name, member.peer_urls) for member in members}
