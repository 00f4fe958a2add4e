"""Findings for the verdicts of the health model: no quorum, and unhealthy members."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.verdict import ClusterState, Health, quorum_of
from balsad.balsadm.doctor.facts import Facts, MemberFacts, address

_RECOVER_QUORUM: Final = "balsadm recover quorum"
_RECOVER_DATA: Final = "balsadm recover data"
_CHECK_CERTIFICATES: Final = "balsadm doctor cert-expiry cert-names"
_CHECK_AGAIN: Final = "balsadm status"
_REJECTING: Final = (Health.TLS_REJECTED, Health.ACCESS_DENIED)
_REPORTED_ELSEWHERE: Final = (Health.HEALTHY, Health.UNREACHABLE, Health.CORRUPT, Health.FOREIGN)


def no_leader(facts: Facts) -> Iterator[Finding]:
    """The advice is the least invasive step that can bring a quorum back. Quorum recovery can lose writes."""
    if facts.state not in (ClusterState.NO_QUORUM, ClusterState.UNKNOWN):
        return
    voters = facts.voters
    quorum = quorum_of(len(voters))
    running = sum(member.health.is_running for member in voters)
    rejecting = sum(member.health in _REJECTING for member in voters)
    restartable = [member for member in voters if _is_restartable(member)]
    state, remedy, otherwise = "lost", _RECOVER_QUORUM, ""
    if running >= quorum:
        state, remedy = "split", "balsadm doctor url-scheme cluster-mismatch cert-expiry"
    elif running + rejecting >= quorum:
        state, remedy = "rejected", _CHECK_CERTIFICATES
    elif facts.state is ClusterState.UNKNOWN:
        state, remedy = "unknown", _CHECK_AGAIN
    elif running + rejecting + len(restartable) >= quorum:
        otherwise = _repair_without_quorum(facts)
        state, remedy = "stopped", _start_all(restartable, otherwise)
    fields = {"state": state, "alive": running, "count": len(voters), **_variant(remedy)}
    yield Finding(id="no-leader", severity="error", remedy=remedy, otherwise=otherwise, facts=fields)


def _is_restartable(member: MemberFacts) -> bool:
    """A member that is started without its data crashes, or bootstraps a new, empty cluster."""
    return member.health in (Health.STOPPED, Health.HUNG) and not member.is_zombie and not member.lost_data_dir


def _repair_without_quorum(facts: Facts) -> str:
    """A single member that does not start has damaged data; there is no survivor to rebuild it from."""
    return _RECOVER_DATA if len(facts.voters) == 1 else _RECOVER_QUORUM


def _start_all(members: Sequence[MemberFacts], repair: str) -> str:
    """The commands that start these members. If one is unknown, a dry run of the repair finds it on the host."""
    commands = dict.fromkeys(member.start for member in members)
    return "; ".join(commands) if all(commands) else f"{repair} --dry-run"


def _variant(remedy: str) -> dict[str, str]:
    """A dry run starts nothing. Unless the text says so, it seems to have failed, and the repair seems necessary."""
    return {"variant": "dry-run"} if remedy.endswith(" --dry-run") else {}


def member_down(facts: Facts) -> Iterator[Finding]:
    """One ID covers all verdicts, so that a member that hangs, is stopped and catches up raises a single alert."""
    diagnoses = {diagnosis.member: diagnosis for diagnosis in facts.diagnoses}
    for member in facts.members:
        is_catching_up = member.is_learner and member.health is Health.LAGGING
        if member.health in _REPORTED_ELSEWHERE or member.is_zombie or is_catching_up:
            continue
        remedy, otherwise = _advice(facts, member)
        reason = "unstarted" if member.health is Health.UNSTARTED else member.error or member.health.value
        fields = {"reason": reason, "state": member.health.value, **_variant(remedy)}
        if member.lost_data_dir:
            fields |= {"variant": "data-lost", "path": member.lost_data_dir}
        elif member.crashes:
            fields |= {"state": "crash-loop", "count": str(member.crashes)}
        elif member.health is Health.STOPPED and (diagnosis := diagnoses.get(member.name)):
            if diagnosis.is_fatal:
                fields["variant"] = "exited"
            elif diagnosis.running:
                fields["variant"] = "running"
                remedy, otherwise = diagnosis.log_command or _CHECK_AGAIN, ""
        yield Finding(
            id="member-down", about=member.name, severity="error", remedy=remedy, otherwise=otherwise, facts=fields
        )


def _advice(facts: Facts, member: MemberFacts) -> tuple[str, str]:
    """The remedy for an unhealthy member, and the command to run if it does not help."""
    repair = f"balsadm recover member {quote(member.name)}" if facts.has_quorum else _repair_without_quorum(facts)
    if member.crashes:
        return member.crash_log, repair
    match member.health:
        case Health.UNSTARTED:
            return f"balsadm member remove {member.id} --gone", ""  # --gone refuses it if it has started since
        case Health.STOPPED | Health.HUNG:
            return (_start_all([member], repair), repair) if _is_restartable(member) else (repair, "")
        case Health.TLS_REJECTED:
            return _CHECK_CERTIFICATES, ""
        case Health.ACCESS_DENIED:
            return facts.etcdctl("endpoint", "status", endpoints=member.client_urls[:1]), ""
        case Health.PARTITIONED if member.peer_urls:
            return url_test_command(member.peer_urls[0]), ""
        case Health.LAGGING:
            return "balsadm doctor disk-slow peer-slow", ""
        case Health.DOWN if facts.state is not ClusterState.UNKNOWN:
            return repair, ""
    return _CHECK_AGAIN, ""


def url_test_command(url: str) -> str:
    return f"curl -v --max-time 5 {quote(url.rstrip('/') + '/version')}"


def member_hidden(facts: Facts) -> Iterator[Finding]:
    """Not reported behind a load balancer or a forwarded port, where most members are unreachable by design."""
    unreachable = [member for member in facts.members if member.health is Health.UNREACHABLE]
    if sum(not member.is_learner for member in unreachable) >= quorum_of(len(facts.voters)):
        return
    witness = facts.leader.name if facts.leader else next((member.name for member in facts.responding), "")
    for member in unreachable:
        url = member.client_urls[0]
        fields = {"reason": member.error, "other": witness, "url": url}
        if _may_be_misadvertised(member, facts.responding):
            fields["state"] = "advertised"
        yield Finding(id="member-hidden", about=member.name, remedy=url_test_command(url), facts=fields)


def _may_be_misadvertised(member: MemberFacts, reachable: Sequence[MemberFacts]) -> bool:
    """Whether nothing listens at its client URL, or only this member has that URL on another host than its peer URL."""

    def has_one_host(candidate: MemberFacts) -> bool:
        peer_hosts = {address(url).rpartition(":")[0] for url in candidate.peer_urls}
        return any(address(url).rpartition(":")[0] in peer_hosts for url in candidate.client_urls)

    return member.error == "connection refused" or (not has_one_host(member) and all(map(has_one_host, reachable)))


def member_zombie(facts: Facts) -> Iterator[Finding]:
    """A removed member that is listed again. Recovering it would overwrite the member that took its place."""
    for member in facts.members:
        if member.is_zombie:
            remedy = facts.etcdctl("member", "remove", member.id)
            yield Finding(
                id="member-zombie", about=member.id, severity="error", remedy=remedy, facts={"name": member.name}
            )


def scaled_down(facts: Facts) -> Iterator[Finding]:
    return (finding for finding in facts.replica_findings if finding.id == "scaled-down")


def pod_not_member(facts: Facts) -> Iterator[Finding]:
    return (finding for finding in facts.replica_findings if finding.id == "pod-not-member")
