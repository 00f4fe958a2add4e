"""Finds the cluster that has taken the place of the one in the cluster file. It changes nothing.

Servers are asked at the known addresses, at those of this machine's members, and last at those in the backup target.
A server with another ID is a *successor* only if a host has the record of the rebuild that made it, and that record
lists the known ID among its predecessors. A cluster that was restored by hand, or has started empty, has no record.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.configuration.policy import identity_of
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.coordination.clones import outlived_timelines
from balsad.balsadm.base.journal import unfinished
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.urls import host_of, is_host_specific, with_host
from balsad.balsadm.cluster.connection import make_client
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.routes import member_urls
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.local_clusters import find_installed
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.rebuild_record import RebuildRecord
from balsad.balsadm.hosts.retirement import HostRecords, read_local_records
from balsad.balsadm.hosts.transport.machine import on_all, visiting
from balsad.balsadm.survey.member_search.waiting_members import read_server

_VISIT_S: Final = 10.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Successor:
    cluster_id: str
    endpoints: tuple[str, ...]
    """Those of the cluster file, with the new addresses of members that have moved."""
    responds: bool = True
    """False if no server responds, and only a record on this machine shows the rebuild."""


def find_successor(session: ClusterSession, *, uses_ssh: bool, may_prompt: bool) -> Successor | None:
    """Return the cluster that has replaced the known one, or the known one at new addresses. Raises Problem.

    None if there is neither, and while an operation of this machine is unfinished, which records its result itself.
    """
    if unfinished(state_dir(os.environ, "repairs"), session.connection.title):
        return None
    return _Search(session, uses_ssh, may_prompt).run()


class _Search:
    """One search. The *known* cluster is the one that this machine has recorded."""

    def __init__(self, session: ClusterSession, uses_ssh: bool, may_prompt: bool) -> None:
        assert session.connection.cluster is not None
        self._session, self._uses_ssh, self._may_prompt = session, uses_ssh, may_prompt
        self._endpoints = session.connection.cluster.endpoints
        self._known_id = session.recorded_id or session.recorded[-1].cluster_id
        known = [membership for membership in session.recorded if membership.cluster_id == self._known_id]
        self._members = known[-1].members if known else ()
        self._former = [member for membership in session.recorded for member in membership.members]
        self._asked: set[str] = set()
        self._reports: list[ServerReport] = []

    def run(self) -> Successor | None:
        """Ask ever more distant places, and return the first successor; None if the known cluster has a leader."""
        at_known = self._ask([*self._session.connection.endpoints, *self._endpoints, *self._session.other_urls])
        of_known = [report for report in at_known if report.cluster_id == self._known_id]
        if any(report.leader_id for report in of_known):
            return None
        servers = _local_servers()
        local_records = [read_local_records(server.data_dir) for server in servers]
        if successor := self._proven(at_known, local_records):
            return successor
        # IDs are derived from peer URLs, so unrelated clusters on loopback addresses can have the same.
        if self._members and not any(is_host_specific(url) for member in self._members for url in member.peer_urls):
            return None

        # Next, ask this machine's servers, and the members that the rebuild records on this machine name.
        records = [record for record in (host.rebuild for host in local_records) if record and self._is_heir(record)]
        urls = [url for server in servers for url in server.endpoints if is_host_specific(url)]
        urls += [url for record in records for member in record.members for url in self._likely_urls(member)]
        nearby = self._ask(urls)
        if successor := self._proven(nearby, local_records):
            return successor
        if not of_known and (successor := self._moved(nearby)):
            return successor
        # Last, ask the addresses in the backup target.
        if len(of_known) <= 1 and (successor := self._proven(self._ask(self._urls_in_target()), local_records)):
            return successor  # a member that was switched off during the rebuild still has the old ID
        return None if self._reports else self._stopped(local_records)

    def _ask(self, urls: Iterable[str]) -> list[ServerReport]:
        """Ask the servers at the URLs that were not asked yet, and return the reports of those that respond."""
        session, new = self._session, [url for url in urls if url not in self._asked]
        if not new:
            return []
        self._asked.update(new)
        client = make_client(session.connection, session.loop, session.console)
        try:
            responses = session.call(ask_servers(client, new)).values()
        finally:
            session.call(client.close())
        reports = [report for report in responses if isinstance(report, ServerReport)]
        self._reports += reports
        return reports

    def _is_heir(self, record: RebuildRecord) -> bool:
        """Whether the rebuild in this record has made a cluster that replaces the known one."""
        return self._known_id in _replaced_by(record)

    def _proven(self, reports: Sequence[ServerReport], local: Sequence[HostRecords]) -> Successor | None:
        """Return a responding cluster whose rebuild record names the known one as a predecessor.

        Of several, those with a leader are preferred, and then the one that has replaced the others. If none has, one
        of them is a clone, and none is returned.
        """
        others = [report for report in reports if report.cluster_id != self._known_id]
        heirs: dict[str, tuple[Sequence[KnownMember], RebuildRecord]] = {}
        for report in sorted(others, key=lambda report: not report.leader_id):
            cluster_id, listed = report.cluster_id, report.members
            if cluster_id not in heirs:
                record = self._record_of(cluster_id, local) or self._record_of(cluster_id, self._read_hosts(listed))
                if record is not None:
                    heirs[cluster_id] = listed, record
        serving = {report.cluster_id for report in others if report.leader_id} & heirs.keys()
        candidates = serving or set(heirs)
        records = [heirs[cluster_id][1] for cluster_id in candidates]
        candidates -= {old for record in records for old in _replaced_by(record)}
        if len(candidates) != 1:
            return None
        (cluster_id,) = candidates
        listed, record = heirs[cluster_id]
        return self._successor(cluster_id, listed, record.members)

    def _record_of(self, cluster_id: str, hosts: Sequence[HostRecords]) -> RebuildRecord | None:
        records = (host.rebuild for host in hosts if host.rebuild is not None)
        return next((record for record in records if record.cluster_id == cluster_id and self._is_heir(record)), None)

    def _read_hosts(self, members: Sequence[KnownMember]) -> list[HostRecords]:
        with visiting(_VISIT_S, uses_ssh=self._uses_ssh, may_prompt=self._may_prompt):
            return on_all(members, lambda member: read_server(self._session, member).records)

    def _moved(self, reports: Sequence[ServerReport]) -> Successor | None:
        """Return the known cluster if it responds at other addresses with the same members.

        `member move` keeps all IDs. A copy that was started with --force-new-cluster has lost members.
        """
        member_ids = {member.id for member in self._members}
        for report in reports:
            listed = report.members
            if report.cluster_id == self._known_id and {member.id for member in listed} == member_ids:
                return self._successor(self._known_id, listed)
        return None

    def _stopped(self, local: Sequence[HostRecords]) -> Successor | None:
        """Return a silent successor, if a member on this machine has the record of its finished rebuild."""
        for host in local:
            record = host.rebuild
            if host.settled is not None and record is not None and self._is_heir(record) and not record.waiting:
                endpoints = self._new_endpoints(record.members)
                return Successor(cluster_id=record.cluster_id, endpoints=endpoints, responds=False)
        return None

    def _successor(
        self, cluster_id: str, listed: Sequence[KnownMember], planned: Sequence[KnownMember] = ()
    ) -> Successor:
        """Describe a responding cluster. `listed` is its member list, and `planned` are the members of its rebuild."""
        serving = [report.endpoint for report in self._reports if report.cluster_id == cluster_id]
        started = [member for member in listed if member.client_urls]
        names = {member.name for member in started}
        waiting = [KnownMember(name=new.name, peer_urls=new.peer_urls) for new in planned if new.name not in names]
        endpoints = self._new_endpoints([*started, *waiting], serving)
        advertised = [member_urls(member.client_urls)[0] for member in started]
        if set(endpoints).isdisjoint([*serving, *advertised]):  # the file names only members that were left behind
            endpoints = tuple(dict.fromkeys([*serving, *filter(is_host_specific, advertised)]))
        return Successor(cluster_id=cluster_id, endpoints=endpoints)

    def _new_endpoints(self, members: Sequence[KnownMember], serving: Sequence[str] = ()) -> tuple[str, ...]:
        """Move the cluster file's endpoints to the members' new addresses. Others, such as a load balancer, stay."""
        endpoints = []
        for url in self._endpoints:
            old = next((member for member in reversed(self._former) if url in member.client_urls), None)
            new = next((member for member in members if old is not None and member.name == old.name), None)
            if old is None or new is None or url in serving:
                endpoints.append(url)
            # The member is listed, so its client URLs are known. One that still waits to join has no ID.
            elif new.id:
                endpoints.append(url if url in new.client_urls else member_urls(new.client_urls)[0])
            elif host_of(url) in map(host_of, old.peer_urls):  # only its planned peer URL is known
                endpoints.append(with_host(url, host_of(new.peer_urls[0])))
            else:
                endpoints.append(url)
        return tuple(dict.fromkeys(endpoints))

    def _likely_urls(self, member: KnownMember) -> list[str]:
        """Guess a member's client URLs: the hosts of its peer URLs, with the scheme and port of the first endpoint."""
        models = [url for url in self._endpoints if url.startswith("http")][:1]
        return [with_host(model, host_of(url)) for model in models for url in member.peer_urls if is_host_specific(url)]

    def _urls_in_target(self) -> list[str]:
        """Where the cluster's newest timeline was written, if that has another cluster ID.

        Not if the known cluster has served since that timeline began: it is a clone's.
        """
        settings = BackupSettings(self._session, {})
        scheme, separator, _ = self._endpoints[0].rpartition("://")
        with suppress(Problem):
            if settings.text("target"):
                history = load_catalog(settings.archive(patient=False)).history_of(identity_of(settings))
                current = history.current
                if current is None or current.timeline.cluster_id == self._known_id:
                    return []
                if not outlived_timelines(history, self._known_id):
                    addresses = [address for address in current.timeline.addresses if "/" not in address]
                    return [f"{scheme}{separator}{address}" for address in addresses]
        return []


def _replaced_by(record: RebuildRecord) -> set[str]:
    return {record.replaced_id, *record.predecessor_ids} - {record.cluster_id}


def _local_servers() -> list[EtcdServer]:
    with suppress(Problem):  # this machine has no shell
        return [member for member in find_installed() if member.data_dir]
    return []
