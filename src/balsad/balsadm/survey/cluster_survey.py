"""The survey: who the members of a cluster are, and what their API and their hosts show. Changes nothing.

    members   the list of any member that responds; else the roster from the hosts, their settings, or the record
    API       each member is probed at its own address
    rivals    servers of another cluster or history at the endpoints and at former addresses
    hosts     visited all at once and under one deadline: only if the API shows a problem, or if `Depth` asks for it
    copies    of the data, wherever they are: only in a thorough survey

A cluster that is down is a result, not an error. `situations.py` decides what the result means.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.probing import LEARNER_REFUSAL
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.survey.api_facts import facts_from_probes, initial_facts
from balsad.balsadm.survey.inputs import Depth as Depth
from balsad.balsadm.survey.inputs import PlainSources as PlainSources
from balsad.balsadm.survey.inputs import Sources as Sources
from balsad.balsadm.survey.inputs import has_backups as has_backups
from balsad.balsadm.survey.inputs import visiting_hosts as visiting_hosts
from balsad.balsadm.survey.member_search.silent_cluster import find_members, probe_known
from balsad.balsadm.survey.readings.cluster import (
    Facts,
)

if TYPE_CHECKING:
    from balsad.balsadm.hosts.transport.interface import Refusal
    from balsad.balsadm.survey.host_visits.examiner import Visit

_NO_MEMBER_LIST: Final = ("unreachable", "no-answer", "no-login")
"""The IDs of the problems after which the members are looked for elsewhere."""


@dataclass(frozen=True, slots=True)
class ClusterSurvey:
    facts: Facts
    members: Sequence[MemberStatus]
    failure: Problem | None = None
    """Why no endpoint supplied the member list. `members` then come from the hosts or from the record."""
    visits: Mapping[str, Visit] = field(default_factory=dict)
    """By member name."""


def take_survey(sources: Sources, depth: Depth, new_addresses: Mapping[str, str] | None = None) -> ClusterSurvey:
    """Survey the cluster. `new_addresses` says, by member, where the operator has moved its host.

    Raises Problem only for what the operator must correct first, such as a wrong password.
    """
    survey = survey_members(sources, depth, new_addresses)
    if not depth.is_thorough or not survey.facts.members:
        return survey
    if survey.facts.repair is not None:  # no other data can be chosen until it has ended
        return survey
    # Code for hosts is imported late in this module, so that `status` of a healthy cluster starts quickly.
    from balsad.balsadm.hosts.survey_cache import surveying_once
    from balsad.balsadm.survey.copies.comparison import with_copies

    # ssh does not prompt here: the search may lead to a host that was replaced years ago.
    with visiting_hosts(depth), surveying_once():
        return replace(survey, facts=with_copies(sources, survey.facts, survey.visits, uses_ssh=True))


def survey_members(
    sources: Sources, depth: Depth, new_addresses: Mapping[str, str] | None = None, *, skipped: Collection[str] = ()
) -> ClusterSurvey:
    """Do what `take_survey` does, except for the copies. The hosts of the `skipped` members are not contacted."""
    session = sources.session
    session.needs_login = False
    members, failure = _probe(session)
    if _needs_login(members, failure) and session.ask_for_login():
        members, failure = _probe(session)
    all_serve = failure is None and all(member.health.is_serving for member in members)
    if all_serve and not depth.is_thorough:
        return ClusterSurvey(facts_from_probes(sources, members, depth), members)
    from balsad.balsadm.survey.host_visits.all_hosts import visit_hosts, with_visits

    # Only a fault is worth asking for a password. A cluster of one or two may be what a fix by hand has left.
    may_have_fault = not all_serve or len(members) <= 2 or initial_facts(sources).repair is not None
    with visiting_hosts(depth, may_prompt=depth is Depth.REPAIR and may_have_fault) as renew_deadline:
        if failure is not None and _may_find_members_elsewhere(failure):
            members, failure = probe_known(session, find_members(sources, depth, skipped), failure)
        facts = facts_from_probes(sources, members, depth)
        renew_deadline()
        visits = visit_hosts(sources, facts, members, depth, new_addresses or {}, skipped)
    facts = replace(with_visits(facts, visits), refused_access=_refused_access(session, members, failure))
    return ClusterSurvey(facts, members, failure, visits)


def probe_facts(sources: Sources) -> tuple[Facts, list[MemberStatus]]:
    """Read what `status` reads from the API, and visit no host. Raises Problem without a member list."""
    sources.session.needs_login = False
    members = sources.session.probe()
    return facts_from_probes(sources, members, Depth.FAILED_HOSTS), members


def _probe(session: ClusterSession) -> tuple[list[MemberStatus], Problem | None]:
    """Return the probed members, or why no endpoint lists them. Raises Problem if the cause is on this machine."""
    try:
        return session.probe(), None
    except Problem as problem:
        has_client = "client" in vars(session)  # a cached property, which fails for invalid settings
        if not has_client or problem.id == "no-forwarding":
            raise
        return [], problem


def _needs_login(members: Sequence[MemberStatus], failure: Problem | None) -> bool:
    if failure is not None:
        return failure.id == "user-wanted"
    return any(member.health is Health.ACCESS_DENIED for member in members)


def _may_find_members_elsewhere(failure: Problem) -> bool:
    return failure.id in _NO_MEMBER_LIST or failure.facts.get("reason") == LEARNER_REFUSAL


def _refused_access(
    session: ClusterSession, members: Sequence[MemberStatus], failure: Problem | None
) -> Refusal | None:
    """Return the refusal of ssh or sudo, if that is why the survey knows no members or cannot connect to them."""
    if failure is None or failure.id not in _NO_MEMBER_LIST:
        return None
    is_rejected = failure.code == USAGE or any(member.health is Health.TLS_REJECTED for member in members)
    if is_rejected:
        needed_host = session.connection.lacks_tls_files  # to borrow a member's certificates
    else:
        needed_host = not members  # to read the member list
    refusals = [refusal for _, refusal in list(ATTENDANCE.refusals.values())]
    return refusals[0] if needed_host and refusals else None
