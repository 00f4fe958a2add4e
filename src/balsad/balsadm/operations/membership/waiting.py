"""`member remove` for a server that a rebuild has stopped, and that the cluster does not list. Only records change.

A rebuild *retires* the other servers: it moves their data aside, and leaves a record that keeps them from starting.
The hosts of the new cluster record which of them the rebuild still *waits* for, so that `recover` adds them later.
To remove such a server is to take it off those lists, and to note on its own host that it is not to join.
"""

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
from balsad.balsadm.survey.inputs import Depth, PlainInputs
from balsad.balsadm.survey.member_search.leads import initial_members
from balsad.balsadm.survey.member_search.waiting_members import read_server


@dataclass(frozen=True, slots=True, kw_only=True)
class StoppedServer:
    """A server to remove, with the hosts whose records must change."""

    member: KnownMember
    learner_id: str
    """Its member ID if it was already added as a learner that has not published its name; otherwise empty.

    With an ID, the caller removes it like any other member.
    """
    host: MemberHost | None
    """Its own host, if that was reached and has the record of a retired server; otherwise None."""
    voters: Sequence[KnownMember]
    """The voters of the cluster. The rebuild does not wait for them either."""
    recording_hosts: Sequence[MemberHost]
    """The reachable hosts of the members, which keep the list of waiting servers."""


def find_stopped_server(session: ClusterSession, output: Reporter, name: str, *, is_gone: bool) -> StoppedServer | None:
    """Find the server with this name, if a rebuild waits for it, or it is retired and not yet marked as removed.

    Returns None for any other name, including a listed member's, and in a StatefulSet. With `is_gone`, the server's own
    records are not read. Raises Problem.
    """
    if session.connection.statefulset is not None:
        return None
    if any(status.is_called(name) for status in session.probe()):
        return None
    with output.muted():
        survey = survey_members(PlainInputs(session, output), Depth.ALL_HOSTS)
    facts, installations = survey.facts, list(survey.facts.installations.values())
    waiting = {member.name: member for member in facts.unfinished_rebuild.waiting} if facts.unfinished_rebuild else {}
    # The member list lacks the server, so look for its peer URL among the waiting servers, this machine's retired
    # server (None if there is none), and the `initial-cluster` settings of the visited hosts.
    stopped = (*waiting.values(), facts.retired_here)
    known = [KnownMember(name=entry.name, peer_urls=(entry.peer_url,)) for entry in stopped if entry is not None]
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
        voters=facts.voters,
        recording_hosts=[found.host for found in installations if found.problem is None and found.host.data_dir],
    )


def record_removal(session: ClusterSession, server: StoppedServer) -> None:
    """Take the server off the members' waiting lists, and mark it as removed on its own host. Raises Problem."""

    def record(_cluster: ClusterClient) -> None:
        on_all(server.recording_hosts, lambda host: stop_waiting(host, server.voters, [server.member]))
        if server.host is not None:
            mark_removed(server.host)

    hosts = [*server.recording_hosts, *filter(None, [server.host])]
    run_action(session, Action(do=record, verify=lambda _: None, hosts=hosts))
