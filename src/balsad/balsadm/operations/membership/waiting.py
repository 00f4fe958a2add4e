"""`member remove` for a server that a rebuild has stopped, and that the cluster does not list. Only records change."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.retirement import mark_removed
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.rebuild_progress import stop_waiting
from balsad.balsadm.operations.engine.runner import run_action
from balsad.balsadm.operations.engine.steps import Action
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.cluster_survey import survey_members
from balsad.balsadm.survey.copies.leads import initial_members
from balsad.balsadm.survey.inputs import Depth, PlainInputs
from balsad.balsadm.survey.member_search.waiting_members import read_server


@dataclass(frozen=True, slots=True, kw_only=True)
class StoppedServer:
    member: KnownMember
    learner_id: str
    """Empty unless it was added, and has not published its name. It is then removed like any other member."""
    host: MemberHost | None
    """None unless its host was reached, and has no data."""
    voters: Sequence[KnownMember]
    recording_hosts: Sequence[MemberHost]
    """The hosts of the members, as far as they were reached."""


def find_stopped_server(session: ClusterSession, output: Reporter, name: str, *, is_gone: bool) -> StoppedServer | None:
    """None unless a rebuild waits for this name, or its server is retired and not yet removed. Raises Problem."""
    if session.connection.statefulset is not None:
        return None
    if any(name in (status.member.name, f"{status.member.ID:x}") for status in session.probe()):
        return None
    with output.muted():
        survey = survey_members(PlainInputs(session, output), Depth.ALL_HOSTS)
    facts, installations = survey.facts, [visit.installation for visit in survey.visits.values()]
    waiting = {member.name: member for member in facts.unfinished_rebuild.waiting} if facts.unfinished_rebuild else {}
    stopped = (*waiting.values(), facts.retired_here)
    known = [KnownMember(name=own.name, peer_urls=(own.peer_url,)) for own in stopped if own is not None]
    known += [member for installation in installations for member in initial_members(installation)]
    member = next((member for member in known if member.name == name), None)
    if member is None:
        return None
    server = None if is_gone else read_server(session, member)
    retirement = None if server is None else server.records.retirement
    if name not in waiting and (retirement is None or retirement.is_removed):
        return None
    return StoppedServer(
        member=member,
        learner_id=waiting[name].learner if name in waiting else "",
        host=server.installation.host if server is not None and retirement is not None else None,
        voters=[KnownMember(name=voter.name, peer_urls=voter.peer_urls) for voter in facts.voters],
        recording_hosts=[found.host for found in installations if found.problem is None and found.host.data_dir],
    )


def record_removal(session: ClusterSession, server: StoppedServer) -> None:
    """Raises Problem."""

    def record(_cluster: ClusterClient) -> None:
        on_all(server.recording_hosts, lambda host: stop_waiting(host, server.voters, [server.member]))
        if server.host is not None:
            mark_removed(server.host)

    hosts = [*server.recording_hosts, *filter(None, [server.host])]
    run_action(session, Action(do=record, verify=lambda _: None, hosts=hosts))
