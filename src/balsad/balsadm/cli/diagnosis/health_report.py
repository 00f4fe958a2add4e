"""The state of a cluster and its findings as a report, for `doctor`, `status` and `recover`. Pure functions.

The *headline* is the report's first sentence. A *situation* is the survey's diagnosis of the whole cluster. A finding
that the situation's repair would fix has that situation among its `facts`, and is called a *fault* here.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.cluster.members import MemberStatus, cluster_health, cluster_status
from balsad.balsadm.cluster.verdict import ClusterState, Health
from balsad.balsadm.output.failure import way_out
from balsad.balsadm.output.faults import evidence_of
from balsad.balsadm.output.report import Faults, Headline, Indented, Item, NextStep, Report
from balsad.balsadm.output.terminal import Color
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import DataCopy
from balsad.balsadm.survey.readings.host import DataState
from balsad.balsadm.survey.table.actions import AddOnHost
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.member_condition import Answers, Condition
from balsad.balsadm.texts import Note, Texts

_STATE_COLORS: Final = {
    ClusterState.HEALTHY: Color.GOOD,
    ClusterState.SINGLE: Color.GOOD,
    ClusterState.DEGRADED: Color.WARNING,
    ClusterState.AT_RISK: Color.WARNING,
    ClusterState.PARTLY_VISIBLE: Color.WARNING,
}
_MAY_ACCEPT_WRITES: Final = (
    ClusterState.HEALTHY,
    ClusterState.SINGLE,
    ClusterState.DEGRADED,
    ClusterState.AT_RISK,
    ClusterState.PARTLY_VISIBLE,
    ClusterState.UNKNOWN,
)
_SAID_BY_HEADLINE: Final = ("no-leader", "needs-operator")
"""The IDs of findings that would only repeat the headline."""


def state_headline(name: str, facts: Facts, members: Sequence[MemberStatus]) -> Headline:
    """The verdict on the members, in one sentence."""
    health = cluster_health(members)
    # The survey's state takes precedence: it may be worse than the probes alone show, as when members are missing.
    state = facts.state or health.state
    if state is ClusterState.NO_QUORUM and _may_serve_unseen(Case(facts, Answers())):
        state = ClusterState.UNKNOWN
    fields = {
        "name": name,
        "alive": health.healthy_voters,
        "count": health.voters,
        "may_fail": health.can_lose,
        "leader": cluster_status(members).leader or "-",
        "alarms": ", ".join(sorted({alarm for _, alarm in health.alarms})),
    }
    # These members are at their limit of open files. They refuse new clients, even if they respond to balsadm.
    full = [member.name for member in facts.members if member.host.lacks_descriptors]
    if full and state in _MAY_ACCEPT_WRITES:
        return Headline(Note("status.out-of-descriptors", {**fields, "members": ", ".join(full)}), Color.ERROR)
    slow = [member.name for member in facts.voters if member.health is Health.LAGGING and member.responds]
    if slow and state is ClusterState.AT_RISK and all(member.responds for member in facts.voters):
        return Headline(Note("status.slow", {**fields, "members": ", ".join(slow)}), Color.WARNING)
    # Healthy members prove nothing if the cluster has lost revisions, or a server outside it expects to be a member.
    # Those are `setback` and `silent_callers`.
    has_all_voters = health.state in (ClusterState.HEALTHY, ClusterState.SINGLE)
    if has_all_voters and (facts.setback or facts.silent_callers):
        return Headline(Note("recover.serves.went-back" if facts.setback else "recover.serves", fields), Color.WARNING)
    return Headline(Note(f"status.{state}", fields), _STATE_COLORS.get(state, Color.ERROR))


def _may_serve_unseen(case: Case) -> bool:
    """Whether a majority runs, but does not respond here.

    A firewall may reject only this machine. Or the data of a restore has reached only the member that was asked.
    """
    silent = [member for member in case.facts.voters if member.host.is_running and not member.responds]
    # OUTDATED data belongs to another cluster or to a removed member. NOT_LISTENING members run, but do not respond.
    with_other_data = sum(member.host.data is DataState.OUTDATED for member in silent)
    return case.have_quorum(Condition.NOT_LISTENING) or with_other_data >= case.quorum


def fault_headline(texts: Texts, state: Headline, situation_id: str) -> Headline:
    """Return the headline of a cluster that has a fault, given the headline `state` about its members.

    An error stays as it is. Otherwise the situation's own sentence is used, if it has one. Failing that, a healthy
    headline becomes a general warning, because members that all respond do not make the cluster healthy.
    """
    text_id, name = f"recover.serves.{situation_id}", state.note.facts["name"]
    if text_id in texts and state.color is not Color.ERROR:
        return Headline(Note(text_id, {"name": name}), Color.WARNING)
    if state.color is Color.GOOD:
        return Headline(Note("recover.serves", {"name": name}), Color.WARNING)
    return state


def without_headline_findings(findings: Iterable[Finding]) -> list[Finding]:
    """The findings and their symptoms, without those that the headline states."""
    parts = (part for cause in findings for part in (cause, *cause.symptoms))
    return [part for part in parts if part.id not in _SAID_BY_HEADLINE]


def without_findings_of_copies(findings: Iterable[Finding], copies: Sequence[DataCopy]) -> list[Finding]:
    """Leave out the finding `data-elsewhere` if a copy's keys were compared: its description says the same."""
    are_counted = any(copy.comparison is not None for copy in copies)
    return [finding for finding in findings if not (are_counted and finding.id == "data-elsewhere")]


def quoted_lines(findings: Iterable[Finding]) -> set[str]:
    """The lines of the members' logs that these findings quote."""
    return {
        evidence["reason"]
        for evidence in map(evidence_of, without_headline_findings(findings))
        if evidence.get("id") == "exited"
    }


def with_exit_lines(faults: Sequence[Item], facts: Facts, findings: Iterable[Finding]) -> list[Item]:
    """Add the lines with which members have died, unless the findings quote them.

    A line follows the cause that it confirms: damaged or missing data, or an obstacle. Any other line comes first.
    """
    from balsad.balsadm.survey.logs.member_log import describe_deaths

    known = quoted_lines(findings)
    # For these members, the findings already name a cause.
    confirming = {member.name for member in facts.members if member.host.has_failed_to_join or member.host.obstacle}
    before = describe_deaths([item for item in facts.diagnoses if item.member not in confirming], known=known)
    after = describe_deaths([item for item in facts.diagnoses if item.member in confirming], known=known)
    return [*before, *faults, *after]


def findings_report(texts: Texts, findings: Iterable[Finding], copies: Sequence[DataCopy] = ()) -> Report:
    """Sort the findings into the parts of a report.

    Faults are listed together, and their situation's commands become next steps. Any other finding is its own step with
    its remedy, or is only listed if it has none. `copies` are those that the caller describes separately.
    """
    faults: list[Finding] = []
    without_remedy: list[Item] = []
    steps: list[NextStep | Finding] = []
    later: list[Finding] = []
    for finding in findings:
        if isinstance(situation := finding.facts.get("situation"), Mapping):
            faults.append(finding)
            steps += way_out(texts, situation, finding.remedy, finding.otherwise)
        elif not finding.remedy:
            without_remedy.append(finding)
        elif faults and finding.severity != "error":
            later.append(finding)  # a warning that is listed after a fault can wait for that repair
        else:
            steps.append(finding)
    return Report(
        situation=[
            Indented(Faults(without_findings_of_copies(without_headline_findings(faults), copies))),
            *without_remedy,
        ],
        next_steps=steps,
        later_steps=later,
    )


def redundancy_steps(facts: Facts) -> list[NextStep]:
    """Two voters are less available than one. It is no finding, because a cluster may be that small on purpose."""
    if facts.waiting_names or facts.retired_here is not None:  # a finding already names the stopped third member
        return []
    if len(facts.members) == len(facts.voters) == 2 and all(member.is_alive for member in facts.members):
        return [NextStep.of("doctor.two-voters", AddOnHost("NAME", "HOST").line, can_wait=True)]
    return []
