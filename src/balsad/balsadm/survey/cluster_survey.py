"""The survey: who the members of a cluster are, and what their API and their hosts show.

    members   the list of any member that responds; else the roster from the hosts, their settings, or the record
    API       each member is probed at its own address
    others    servers of another cluster or history at the endpoints and at former addresses
    hosts     visited all at once and under one deadline: only if the API shows a problem, or if `Depth` asks for it
    links     each URL is followed from the hosts that were visited
    waiting   the members that a rebuild has stopped and not added, from the records on the hosts
    copies    of the data, wherever they are: only in a thorough survey

`status`, `doctor`, `recover` and the guard call `take_survey`. That of `doctor` or of a repair is thorough.
A cluster that is down is a result, not an error. `situations.py` decides what the result means.

A survey changes nothing in the cluster, but it does change its session: that may get a login (`probe_endpoints`), and
the endpoints of members that were found elsewhere (`probe_elsewhere`). A repair that follows uses both.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from balsad.balsadm.base.problem import USAGE, Outage, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus, cluster_health
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.survey.api_facts import facts_from_probes, initial_facts
from balsad.balsadm.survey.inputs import Depth, SurveyInputs, visiting_hosts
from balsad.balsadm.survey.member_search.search import probe_elsewhere, probe_endpoints, with_recorded_servers
from balsad.balsadm.survey.readings.cluster import (
    Facts,
)

if TYPE_CHECKING:
    from balsad.balsadm.hosts.transport.interface import Refusal


@dataclass(frozen=True, slots=True)
class ClusterSurvey:
    facts: Facts
    members: Sequence[MemberStatus]
    failure: Problem | None = None
    """Why no endpoint supplied the member list. `members` then come from the hosts or from the record."""


def take_survey(
    sources: SurveyInputs, depth: Depth, new_addresses: Mapping[str, str] | None = None, *, gone: Collection[str] = ()
) -> ClusterSurvey:
    """Survey the cluster. `new_addresses` says, by member, where the operator has moved its host.

    The operator has declared the members in `gone` lost, so the survey does not wait long for their hosts.

    Raises Problem only for what the operator must correct first, such as a wrong password.
    """
    survey = _survey_once(sources, depth, new_addresses, gone)
    if depth.is_thorough and _has_quorum_returned(sources.session, survey):
        # The members' files were read at different times while they took writes, and may seem to be of two histories.
        return _survey_once(sources, depth, new_addresses, gone)
    return survey


def _has_quorum_returned(session: ClusterSession, survey: ClusterSurvey) -> bool:
    """Whether the members, which had no quorum when the survey probed them, have one now. Raises Problem."""
    facts = survey.facts
    running = [member for member in facts.voters if member.host.is_running and not member.is_foreign]
    if facts.has_quorum or not running or not session.has_client or cluster_health(survey.members).has_quorum:
        return False
    urls = [url for member in running for url in (member.endpoint, *routes.member_urls(member.client_urls)[:1]) if url]
    if not ClusterClient(session.client, session.loop, session).serving(urls):  # no login, which could take long
        return False
    session.reconnect(session.connection)  # a login fails without a quorum, so the session may be anonymous
    members, _ = probe_endpoints(session)
    return cluster_health(members).has_quorum


def _survey_once(
    sources: SurveyInputs, depth: Depth, new_addresses: Mapping[str, str] | None, gone: Collection[str]
) -> ClusterSurvey:
    survey = survey_members(sources, depth, new_addresses, gone=gone)
    if not depth.is_thorough or not survey.facts.members:
        return survey
    if survey.facts.repair is not None:  # no other data can be chosen while an operation is unfinished
        return survey
    # Code for hosts is imported late in this module, so that `status` of a healthy cluster starts quickly.
    from balsad.balsadm.hosts.transport.reading import reading_hosts
    from balsad.balsadm.survey.copies.comparison import with_copies

    # ssh does not prompt here: the search may lead to a host that was replaced years ago.
    with visiting_hosts(depth), reading_hosts():
        facts = with_copies(sources, survey.facts, uses_ssh=True)
        return replace(survey, facts=_with_tls_move(facts) if depth is Depth.REPAIR else facts)


def _with_tls_move(facts: Facts) -> Facts:
    """Add the record of a `secure` that another machine has begun. It can continue only while all members serve."""
    from balsad.balsadm.hosts.tls_move import read_move

    if not all(member.health.is_serving for member in facts.members):
        return facts
    installations = filter(None, (member.installation for member in facts.members))
    hosts = [found.host for found in installations if found.running and found.host.service and found.host.data_dir]
    with suppress(Problem):  # the visits have reported a host that fails
        return replace(facts, tls_move=read_move(hosts))
    return facts


def survey_members(
    sources: SurveyInputs, depth: Depth, new_addresses: Mapping[str, str] | None = None, *, gone: Collection[str] = ()
) -> ClusterSurvey:
    """Do what `take_survey` does, except for the copies."""
    session = sources.session
    members, failure = probe_endpoints(session)
    all_serve = failure is None and all(member.health.is_serving for member in members)
    if all_serve and not depth.is_thorough:
        facts = facts_from_probes(sources, members, depth)
        return ClusterSurvey(with_recorded_servers(sources, facts, depth), members)
    from balsad.balsadm.hosts.transport.reading import reading_hosts
    from balsad.balsadm.survey.host_visits.all_hosts import visit_hosts
    from balsad.balsadm.survey.host_visits.conclusions import with_hidden_quorum, with_visits
    from balsad.balsadm.survey.host_visits.wiring import with_broken_links

    may_prompt = depth is Depth.REPAIR and _is_worth_a_password(sources, members, all_serve=all_serve)
    with visiting_hosts(depth, may_prompt=may_prompt) as renew_deadline:
        if failure is not None:
            members, failure = probe_elsewhere(sources, depth, failure, gone)
        facts = facts_from_probes(sources, members, depth)
        renew_deadline()  # the search for the members may have used it up
        visits = visit_hosts(sources, facts, members, depth, new_addresses or {}, gone)
        renew_deadline()
        with reading_hosts():
            facts = with_broken_links(sources, with_visits(facts, visits), {*gone, *(new_addresses or ())})
    facts = with_recorded_servers(sources, with_hidden_quorum(facts), depth)
    is_explained_by_url = not members and bool(facts.broken_links)  # a wrong URL also sends ssh to the wrong host
    if failure is not None and not is_explained_by_url:
        facts = _with_refused_access(sources, facts, members, failure)
    return ClusterSurvey(facts, members, failure)


def _is_worth_a_password(sources: SurveyInputs, members: Sequence[MemberStatus], *, all_serve: bool) -> bool:
    """Whether there may be a fault. For a healthy cluster, ssh should not prompt."""
    may_have_lost_members = len(members) <= 2  # as after a fix by hand
    return not all_serve or may_have_lost_members or initial_facts(sources).repair is not None


def _with_refused_access(
    sources: SurveyInputs, facts: Facts, members: Sequence[MemberStatus], failure: Problem
) -> Facts:
    """Add the refusal of ssh or sudo, if any, because of which the members or their certificates are unknown."""
    # The transport records each refusal during this command, also before the survey.
    refusals = [refusal for _reason, refusal in list(ATTENDANCE.refusals.values())]
    lacks_tls_files = sources.session.connection.lacks_tls_files
    refusal = _blocking_refusal(refusals, members, failure, lacks_tls_files=lacks_tls_files)
    return replace(facts, refused_access=refusal)


def _blocking_refusal(
    refusals: Sequence[Refusal], members: Sequence[MemberStatus], failure: Problem, *, lacks_tls_files: bool
) -> Refusal | None:
    """Return the first refusal of ssh or sudo, if access to a host would have overcome `failure`."""
    if not refusals or not isinstance(failure, Outage):
        return None
    is_rejected = failure.code == USAGE or any(member.health is Health.TLS_REJECTED for member in members)
    if is_rejected:
        would_access_help = lacks_tls_files  # to borrow a member's certificates
    else:
        would_access_help = not members  # to read the member list from its files
    return refusals[0] if would_access_help else None


def probe_facts(sources: SurveyInputs) -> tuple[Facts, list[MemberStatus]]:
    """Read what `status` reads from the API, and visit no host. Raises Problem without a member list."""
    sources.session.needs_login = False  # a login needs a quorum, and a probe does not
    members = sources.session.probe()
    return facts_from_probes(sources, members, Depth.FAILED_HOSTS), members
