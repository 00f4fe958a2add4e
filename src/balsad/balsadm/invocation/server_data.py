"""A local copy of the data of a member or a former member: a snapshot if it responds, and otherwise its files."""

from __future__ import annotations

import os
from contextlib import ExitStack

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.survey.cluster_survey import take_survey
from balsad.balsadm.survey.inputs import Depth, SurveyInputs
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.client.messages import Member
from balsad.errors import RequestError


def fetch_server_data(files: ExitStack, sources: SurveyInputs, name: str) -> str | None:
    """The path of the copy, which exists until `files` is closed; None for an unknown name. Raises Problem, OSError."""
    if (server := _find_server(sources, name)) is None:
        return None
    directory = files.enter_context(scratch_dir(os.environ, "restores"))
    snapshot, data_dir = os.path.join(directory, "snapshot.db"), os.path.join(directory, "data")
    for endpoint in server.client_urls:
        try:
            _save_snapshot(sources, name, endpoint, snapshot)
            return snapshot
        except RequestError:
            if not server.peer_urls:  # or else its files have the same keys
                raise
    installation = inspect_installation(server, sources.session.connection.host_settings(name))
    if installation.problem is not None and not installation.host.data_dir:
        raise installation.problem
    sources.output.status("recover.fetches", path=installation.host.data_dir, host=installation.host.place)
    HostWork(installation.host, "").fetch_data_dir(data_dir)
    return data_dir


def _save_snapshot(sources: SurveyInputs, name: str, endpoint: str, path: str) -> None:
    cluster = connect(sources.session, may_be_down=True)
    status = cluster.at(endpoint, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
    save_snapshot(cluster, MemberStatus(Member(name=name), endpoint=endpoint, status=status), path)


def _find_server(sources: SurveyInputs, name: str) -> KnownMember | None:
    """Find a server by its name: with a quick survey, and then with that of `recover`, which finds every former one."""
    for depth in (Depth.FAILED_HOSTS, Depth.ALL_HOSTS):
        with sources.output.muted():
            facts = take_survey(sources, depth).facts
        if (server := _server_in(facts, name)) is not None or not facts.members:
            return server
    return None


def _server_in(facts: Facts, name: str) -> KnownMember | None:
    """The server with this name in a survey. It has a client URL only if it responds there."""
    servers: list[KnownMember] = [*facts.members]
    servers += [KnownMember(name=copy.name, peer_urls=(copy.peer_url,)) for copy in facts.copies if copy.peer_url]
    peer_urls = next((server.peer_urls for server in servers if server.name == name), ())
    responding = [(second_cluster.name, second_cluster.endpoint) for second_cluster in facts.second_clusters]
    responding += [(member.name, member.endpoint) for member in facts.responding]
    endpoints = tuple(endpoint for own_name, endpoint in responding if own_name == name)[:1]
    return KnownMember(name=name, peer_urls=peer_urls, client_urls=endpoints) if peer_urls or endpoints else None
