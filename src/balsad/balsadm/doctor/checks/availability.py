"""Checks that the cluster serves, with all its members and writes. Each is a pure function from facts to findings.

`diagnose` in `checks/__init__.py` runs them, and replaces `remedy=""` by the repair that `recover` would advise.
The fields `state` and `variant` of a finding select its wording in texts/, and the others fill in its placeholders.

A *copy* is any place with the cluster's data: a member, a backup, an old data dir. It is *missed* if it may have writes
that the serving cluster lacks. A *second cluster* is a server that runs with another history of that data.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict, replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.cluster.verdict import ClusterState, Health, quorum_of
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.model.typed_logins import ssh_command
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.rebuild import RetiredBecause
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.members import rejoin_action
from balsad.balsadm.survey.table.situation import RECOVER

_REJECTING: Final = (Health.TLS_REJECTED, Health.ACCESS_DENIED)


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
        may_start_suffice = Case(facts, Answers()).may_serve  # as `recover` sees it before it asks the operator
        state = "stopped" if may_start_suffice else "lost"
    yield Finding(id="no-leader", remedy="", facts={"state": state, "alive": running, "count": len(voters)})


def data_elsewhere(facts: Facts) -> Iterator[Finding]:
    """Report the best copy with writes that the serving cluster lacks. A member's data has other findings."""
    if not facts.has_quorum or facts.second_clusters:  # `no-leader` or `cluster-mismatch` advises on the copies
        return
    current = next((copy for copy in facts.copies if copy.relation is Relation.CURRENT), None)
    missed = ranked(copy for copy in facts.copies if copy.needs_decision and copy.kind is not CopyKind.MEMBER)
    if current is None or not missed:
        return
    best = missed[0]
    host = next(member.host for member in facts.members if member.name == current.name)
    fields = {
        "host": host.host,
        "path": host.data_dir,
        "other": best.name.removesuffix("/member"),
        **_missed_keys(best),
        "revision": current.revision,
        "other_revision": best.revision,
    }
    yield Finding(id="data-elsewhere", about=current.name, remedy="", facts=fields)


def _missed_keys(copy: DataCopy) -> dict[str, object]:
    """Return the fields that describe the keys which only this copy has."""
    from balsad.balsadm.history.comparing.key_groups import describe_keys

    if copy.unknown is not None:  # the comparison has failed
        return {"state": "unknown"}
    if copy.comparison is None or not copy.comparison.theirs.own_count:
        return {}
    theirs = copy.comparison.theirs  # the copy's side
    fields = {"state": "keys", "count": theirs.own_count, "prefixes": describe_keys([*theirs.own, *theirs.own_v2])}
    if theirs.leased and (keys := copy.own_keys):
        fields |= {"variant": "leased", "leased": len(theirs.leased), "permanent": describe_keys(keys)}
    return fields


def went_back(facts: Facts) -> Iterator[Finding]:
    """Report that the cluster is behind balsadm's record of it, unless a copy shows what it lacks."""
    if facts.setback is not None and not _must_choose_data(facts):
        fields = asdict(facts.setback)
        unit = fields.pop("unit")  # what has decreased; it selects the text
        yield Finding(id="went-back", about=facts.title, remedy="", facts={"state": unit, **fields})


def _must_choose_data(facts: Facts) -> bool:
    """Whether a second cluster or a missed copy exists, so that the operator must first choose which data to keep."""
    return bool(facts.second_clusters) or facts.has_missed_copies


def caller_silent(facts: Facts) -> Iterator[Finding]:
    """Report each unlisted server that calls the only member. That member may have lost its data."""
    for url in facts.silent_callers:
        host = hostname_of(url)
        remedy: Advice
        if facts.are_copies_read:  # the search of the hosts has not examined this one: test the login
            state, remedy = "unexamined", ssh_command(host, "true")
        else:
            state, remedy = "", RECOVER
        fields = {"member": facts.members[0].name, "state": state}
        yield Finding(id="caller-silent", about=host, remedy=remedy, facts=fields)


def members_missing(facts: Facts) -> Iterator[Finding]:
    """Report servers that are set up for the cluster but not listed, unless their data needs a choice first."""
    if facts.missing_members is not None and not _must_choose_data(facts):
        yield _with_rejoin_command(facts, facts.missing_members)
    if facts.removed_here is not None:  # this machine's member has data, but is not listed
        yield Finding(id="members-missing", about=facts.removed_here.name, remedy="", facts={"state": "removed"})


def rebuild_unfinished(facts: Facts) -> Iterator[Finding]:
    """Report the members that a rebuild has not added, or else the control planes that it has not restarted."""
    if (rebuild := facts.unfinished_rebuild) is None:
        return
    if not rebuild.waiting:
        state = "control-plane"
    elif len(facts.voters) == 1:
        state = "alone"
    else:
        state = "waiting"
    fields = {
        "state": state,
        "members": ", ".join(rebuild.names or rebuild.control_planes),
        "learners": ", ".join(member.learner for member in rebuild.waiting if member.learner),
        "voters": ", ".join(member.name for member in facts.voters),
        "machine": rebuild.machine,
        "operation": rebuild.operation,
    }
    yield Finding(id="rebuild-unfinished", remedy="", facts=fields)


def member_retired(facts: Facts) -> Iterator[Finding]:
    """Name this machine's server if balsadm has stopped it. That is an error only if the reason is unknown."""
    if (server := facts.retired_here) is None:
        return
    fields = {"state": server.reason.value, "variant": "control-plane" if server.has_control_plane else ""}
    finding = Finding(id="member-retired", about=server.name, severity="info", remedy="", facts=fields)
    if server.reason is RetiredBecause.UNKNOWN:
        yield replace(finding, severity="error")
    elif server.reason is RetiredBecause.LEFT_OUT:
        yield replace(finding, remedy=RecoverMember(server.name, server.peer_url).line)
    else:
        yield finding


def _with_rejoin_command(facts: Facts, finding: Finding) -> Finding:
    """Correct the remedy for missing members by what the search of their hosts has shown."""
    if not facts.are_copies_read:  # the missing members may have more writes than the cluster
        return replace(finding, remedy=RECOVER)
    if facts.mislisted_members and facts.unlisted_servers:
        # A remaining member is listed at a wrong peer URL, at which a server that is simply added could not reach it.
        return replace(finding, remedy=rejoin_action(facts, facts.unlisted_servers[0]).line)
    return finding


def scaled_down(facts: Facts) -> Iterator[Finding]:
    """Pass on the survey's finding that a StatefulSet has no pods for some members."""
    return (finding for finding in facts.replica_findings if finding.id == "scaled-down")


def pod_not_member(facts: Facts) -> Iterator[Finding]:
    """Pass on the survey's findings about pods that the member list lacks."""
    return (finding for finding in facts.replica_findings if finding.id == "pod-not-member")
