"""The doctor's checks of whether the cluster and each member serve. Each is a pure function from facts to findings.

`diagnose` in `checks/__init__.py` runs them, and replaces `remedy=""` by the repair that `recover` would advise.
The fields `state` and `variant` of a finding select its wording in texts/, and the others fill in its placeholders.

A *copy* is any place with the cluster's data: a member, a backup, an old data dir. It is *missed* if it may have writes
that the serving cluster lacks. A *rival* is a server that runs with another history of that data.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.cluster.verdict import ClusterState, Health, quorum_of
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts, address
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence
from balsad.balsadm.survey.table.blockers import url_test_command
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.members import rejoin_action
from balsad.balsadm.survey.table.situation import RECOVER

_REJECTING: Final = (Health.TLS_REJECTED, Health.ACCESS_DENIED)
_REPORTED_ELSEWHERE: Final = (Health.HEALTHY, Health.UNREACHABLE, Health.CORRUPT, Health.FOREIGN)
_DATA_TEXTS: Final = {
    DataState.MISSING: "data-missing",
    DataState.DAMAGED: "data-damaged",
    DataState.OUTDATED: "data-outdated",
}


def no_leader(facts: Facts) -> Iterator[Finding]:
    """Report a cluster without a quorum, and whether enough voters run or could be started."""
    if facts.state not in (ClusterState.NO_QUORUM, ClusterState.UNKNOWN):
        return
    voters = facts.voters
    quorum = quorum_of(len(voters))
    running = sum(member.health.is_running for member in voters)
    rejecting = sum(member.health in _REJECTING for member in voters)
    if running >= quorum:
        state = "split"  # enough voters run, but they elect no leader
    elif running + rejecting >= quorum:
        state = "rejected"  # enough may run, but some refuse our certificate or login
    elif facts.state is ClusterState.UNKNOWN:
        state = "unknown"
    else:
        may_start_suffice = Case(facts, Answers()).may_serve
        state = "stopped" if may_start_suffice else "lost"
    yield Finding(id="no-leader", remedy="", facts={"state": state, "alive": running, "count": len(voters)})


def member_down(facts: Facts) -> Iterator[Finding]:
    """Report each member that does not serve.

    One ID covers all verdicts, so that a member that hangs, is stopped and catches up raises a single alert.
    """
    for member in facts.members:
        if member.host.skips_entries:
            yield Finding(id="member-down", about=member.name, remedy="", facts={"state": "skipping", "reason": ""})
        is_catching_up = member.is_learner and member.health is Health.LAGGING
        if member.health in _REPORTED_ELSEWHERE or member.is_zombie or is_catching_up:
            continue
        reason = "unstarted" if member.health is Health.UNSTARTED else member.error or member.health.value
        fields: dict[str, object] = {"reason": reason, "state": member.health.value, **host_fields(member)}
        yield Finding(id="member-down", about=member.name, remedy="", facts={**fields, **_down_variant(member)})


def _down_variant(member: MemberFacts) -> dict[str, str]:
    """Select a more specific text than that of the member's health, if there is one. The first match wins."""
    if member.crashes:
        return {"state": "crash-loop", "count": str(member.crashes)}
    if member.health is Health.LAGGING and not member.responds:
        return {"variant": "starting"}
    if member.stranger is not None:  # another server responds at its address
        return {"variant": "stranger", "name": member.stranger.name}
    if member.health is Health.UNSTARTED and member.host.is_running:
        return {"variant": "running"}
    if member.health is Health.DOWN and not member.client_urls:
        return {"variant": "no-url"}
    if member.health is Health.STOPPED:
        return _stopped_variant(member.host)
    return {}


def _stopped_variant(host: HostEvidence) -> dict[str, str]:
    """Select the text for a member that its host shows as not serving."""
    if host.data is DataState.MISSING:
        return {"variant": "data-lost", "path": host.data_dir}
    if host.has_failed:
        return {"variant": "exited"}
    return {"variant": "running"} if host.is_running else {}


def host_fields(member: MemberFacts) -> dict[str, object]:
    """The field `evidence` of a finding: what the member's host shows, for the text `evidence.ID`."""
    host = member.host
    fields: dict[str, object] = {"host": host.host, "path": host.data_dir, "reason": host.reason}
    if host.obstacle is not None:
        fields |= {"id": host.obstacle.id, **host.obstacle.facts}
    elif host.addresses:
        fields |= {"id": "address-lost", "addresses": ", ".join(host.addresses)}
    elif host.other_data_dir:
        fields |= {"id": "data-elsewhere", "other": host.other_data_dir}
    elif host.wrong_keys is not None and not host.is_running:
        fields["id"] = "data-wrong"
    elif host.lacks_log:
        fields["id"] = "log-missing"
    elif host.data in _DATA_TEXTS:
        fields["id"] = _DATA_TEXTS[host.data]
    elif host.has_failed:
        fields["id"] = "exited"
    elif host.access not in (HostAccess.NOT_VISITED, HostAccess.EXAMINED) and not member.health.is_running:
        fields["id"] = host.access.value
    return {"evidence": fields} if "id" in fields else {}


def disk_not_mounted(facts: Facts) -> Iterator[Finding]:
    """Report a member that serves from an empty mount point. For a failed member, `member_down` says that."""
    for member in facts.members:
        if member.health in (Health.HEALTHY, Health.UNREACHABLE) and member.host.obstacle is not None:
            yield Finding(id="disk-not-mounted", about=member.name, remedy="", facts=host_fields(member))


def data_elsewhere(facts: Facts) -> Iterator[Finding]:
    """Report the best copy with writes that the serving cluster lacks. A member's data has other findings."""
    if not facts.has_quorum or facts.rivals:  # `no-leader` or `cluster-mismatch` advises on the copies
        return
    current = next((copy for copy in facts.copies if copy.relation is Relation.CURRENT), None)
    missed = ranked(copy for copy in facts.copies if copy.is_missed and copy.kind is not CopyKind.MEMBER)
    if current is not None and missed:
        host = next(member.host for member in facts.members if member.name == current.name)
        other = missed[0].name.removesuffix("/member")
        fields: dict[str, object] = {"host": host.host, "path": host.data_dir, "other": other}
        revisions = {"revision": current.revision, "other_revision": missed[0].revision}
        fields |= _missed_keys(missed[0])
        yield Finding(id="data-elsewhere", about=current.name, remedy="", facts={**fields, **revisions})


def _missed_keys(copy: DataCopy) -> dict[str, object]:
    """Return the fields that describe the keys which only this copy has."""
    from balsad.balsadm.history.key_groups import describe_keys

    if copy.unknown is not None:
        return {"state": "unknown"}
    if copy.comparison is None or not copy.comparison.theirs.own_count:
        return {}
    theirs = copy.comparison.theirs
    state = "absent" if theirs.is_continued else "keys"
    return {"state": state, "count": theirs.own_count, "prefixes": describe_keys([*theirs.own, *theirs.own_v2])}


def members_missing(facts: Facts) -> Iterator[Finding]:
    """Report servers that are set up for the cluster but not listed, unless their data needs a choice first."""
    if facts.missing_members is not None and not facts.rivals and not facts.has_missed_copies:
        yield _with_rejoin_command(facts, facts.missing_members)
    if facts.removed_here is not None:
        yield Finding(id="members-missing", about=facts.removed_here.name, remedy="", facts={"state": "removed"})


def _with_rejoin_command(facts: Facts, finding: Finding) -> Finding:
    """Correct the remedy for missing members by what the search of their hosts has shown."""
    if not facts.are_copies_read:  # the missing members may have more writes than the cluster
        return replace(finding, remedy=RECOVER)
    if facts.mislisted_members and facts.unlisted_servers:
        return replace(finding, remedy=rejoin_action(facts, facts.unlisted_servers[0]).line)
    return finding


def member_hidden(facts: Facts) -> Iterator[Finding]:
    """Report members that their peers can reach, and this machine cannot."""
    unreachable = [member for member in facts.members if member.health is Health.UNREACHABLE]
    unreachable_voters = [member for member in unreachable if not member.is_learner]
    if len(unreachable_voters) >= quorum_of(len(facts.voters)):
        return  # that is normal behind a load balancer or a forwarded port
    peer_name = facts.leader.name if facts.leader else next((member.name for member in facts.responding), "")
    for member in unreachable:
        url = (member.client_urls or member.peer_urls)[0]
        fields = {"reason": member.error, "other": peer_name, "url": url}
        if not member.client_urls:
            fields["state"] = "nameless"
        elif _may_be_misadvertised(member, facts.responding):
            fields["state"] = "advertised"
        yield Finding(id="member-hidden", about=member.name, remedy=url_test_command(url), facts=fields)


def _may_be_misadvertised(member: MemberFacts, reachable: Sequence[MemberFacts]) -> bool:
    """Whether nothing listens at its client URL, or only this member has that URL on another host than its peer URL."""

    def has_one_host(candidate: MemberFacts) -> bool:
        peer_hosts = {address(url).rpartition(":")[0] for url in candidate.peer_urls}
        return any(address(url).rpartition(":")[0] in peer_hosts for url in candidate.client_urls)

    return member.error == "connection refused" or (not has_one_host(member) and all(map(has_one_host, reachable)))


def member_zombie(facts: Facts) -> Iterator[Finding]:
    """Report a removed member that is listed again. Recovering it would overwrite the member that took its place."""
    for member in facts.members:
        if member.is_zombie:
            yield Finding(id="member-zombie", about=member.id, remedy="", facts={"name": member.name})


def scaled_down(facts: Facts) -> Iterator[Finding]:
    return (finding for finding in facts.replica_findings if finding.id == "scaled-down")


def pod_not_member(facts: Facts) -> Iterator[Finding]:
    return (finding for finding in facts.replica_findings if finding.id == "pod-not-member")
