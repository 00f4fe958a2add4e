"""Gathers member lists for the roster: from the servers that respond, and from the files on the hosts.

A lead is a name or an address at which a member may be. Each list that is found supplies further leads.

For example, the only endpoint leads to n1's host. The files there list n1 and n2, and n2's newer files also list n3.

`roster.py` calls the steps in the order of their cost, and stops once it knows the members:

    ask_servers           the API; enough if `is_confirmed_by_quorum`
    visit_hosts           the WAL and the db file on each host
    salvage_member_list   what is left in damaged files
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable
from dataclasses import replace

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.salvage import salvage
from balsad.balsadm.hosts.data_origin import read_origin
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import find_any_data, inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import FilesInUse, HostUnreachable, on_all
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions, stored_members
from balsad.balsadm.survey.member_search.configured import configured_members
from balsad.balsadm.survey.member_search.roster_evidence import FoundData, RosterEvidence
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError


class RosterSearch:
    """Fills `evidence`. No address is asked twice, and the hosts in `gone` are not contacted."""

    def __init__(self, session: ClusterSession, cluster: ClusterClient, gone: Collection[str]) -> None:
        self._session = session
        self._cluster = cluster
        self._gone = gone
        self._asked: set[str] = set()
        self._visited: set[tuple[str, tuple[str, ...]]] = set()
        """The name and the peer URLs of each lead that was followed."""
        self._in_use: dict[KnownMember, MemberHost] = {}
        """The leads whose files cannot be read while their pods run."""
        self._origins_read: set[tuple[str, str]] = set()
        """The ssh address and the path of each data directory that `_read_rebuilds` has read."""
        self._configured: list[KnownMember] = []
        """The members in the settings on the endpoints' hosts, if no data there lists any."""

        config = session.connection.cluster
        # Prefer the records of the cluster whose ID the cluster file has.
        own_records = [record for record in session.recorded if session.recorded_id in ("", record.cluster_id)]
        records = own_records or session.recorded
        self.evidence = RosterEvidence(
            endpoints=tuple(session.connection.endpoints),
            host_names=tuple(config.settings.get("hosts", {})) if config else (),
            wanted_id=session.recorded_id,
            record=records[-1] if records else Membership(),
        )

    # ---- through the API

    def ask_servers(self) -> None:
        """Ask the endpoints, and then the members that they list, until no new address turns up."""
        self._ask([*self.evidence.endpoints, *self._session.other_urls])
        while self._ask(self._member_urls()):
            pass

    def is_confirmed_by_quorum(self, listed: Membership) -> bool:
        """Whether this is the list of the right cluster, and that serves. No host needs a visit then."""
        evidence = self.evidence
        # A member that has formed a cluster of its own has a quorum too, but does not explain the other endpoints.
        if evidence.wanted_id != listed.cluster_id and evidence.surplus_endpoints(listed.members):
            return False
        urls = [response.source for response in evidence.responses if response.cluster_id == listed.cluster_id]
        return bool(urls) and bool(self._cluster.serving(urls))

    def _member_urls(self) -> list[str]:
        return [url for member in self.evidence.newest_list().members for url in routes.member_urls(member.client_urls)]

    def _ask(self, urls: Iterable[str]) -> bool:
        """Get the member lists at these URLs. Returns False if all were asked before."""
        new = [url for url in urls if address_of(url) not in self._asked]
        if not new:
            return False
        self._asked.update(map(address_of, new))
        self.evidence.responses += self._cluster.memberships(new)
        self._read_rebuilds()
        return True

    # ---- on the hosts

    def visit_hosts(self) -> None:
        """Follow all leads. If they yield no member, follow those in the members' settings too."""
        self._follow_leads()
        if self._known_members():
            return
        connection = self._session.connection
        if connection.detected is not None:  # the cluster was found through this machine's member
            if not connection.detected.stored_members:  # it may be in a crash loop on an empty directory
                self.evidence.endpoints += connection.detected.initial_endpoints
        elif connection.statefulset is None:
            self._configured = configured_members(self._session)
        self._follow_leads()

    def _known_members(self) -> list[KnownMember]:
        return [*self.evidence.newest_list().members, *self.evidence.record.members]

    def _follow_leads(self) -> None:
        """Visit hosts in rounds, until the lists that were found name no new one."""
        while leads := self._next_leads():
            self._visited.update((lead.name, lead.peer_urls) for lead in leads)
            for found in on_all(leads, self._examine):
                self.evidence.data += found
            while self._in_use:  # these are asked here, because only this thread may use the client
                lead, host = self._in_use.popitem()
                (position,) = read_positions([host], or_ask=self._cluster)
                self.evidence.data.append(FoundData(lead, host, position, is_exact=True))
            self._read_rebuilds()
            self._ask(self._member_urls())

    def _next_leads(self) -> list[KnownMember]:
        """Return the most precise kind of leads that is left: members, endpoints, host names, and then settings."""
        evidence, members = self.evidence, self._known_members()
        if leads := self._unvisited(members):
            return leads

        urls = [url for url in evidence.endpoints_without(members) if hostname_of(url) not in self._gone]
        if leads := self._unvisited(map(_endpoint_as_lead, urls)):
            return leads

        found_names = {member.name for member in members} | {data.host.name for data in evidence.data if data.is_exact}
        if leads := self._unvisited(KnownMember(name=name) for name in evidence.host_names if name not in found_names):
            return leads

        if members:
            return []
        # Those with client URLs are on the endpoints' hosts, which were visited above.
        return self._unvisited(member for member in self._configured if not member.client_urls)

    def _unvisited(self, leads: Iterable[KnownMember]) -> list[KnownMember]:
        distinct = {}
        for lead in leads:
            key = (lead.name, lead.peer_urls)
            if key not in self._visited and lead.name not in self._gone and lead.id not in self._gone:
                distinct[key] = lead
        return list(distinct.values())

    def _examine(self, lead: KnownMember) -> list[FoundData]:
        """Read the data directories that a lead points to. Runs in a thread.

        A lead that cannot be read goes into `evidence.unreachable` or, for a running pod, into `_in_use`.
        """
        settings = self._session.connection.host_settings(lead.name)
        installation = inspect_installation(replace(lead, name=lead.name or lead.id), settings)
        # Without a confirmed data directory, take any whose name or port fits. It may be another cluster's.
        is_exact = bool(installation.host.data_dir) or installation.installer.owns_files
        try:
            if isinstance(installation.problem, HostUnreachable):
                raise installation.problem
            hosts = [installation.host_with_data()] if is_exact else find_any_data(lead.name, lead.peer_urls, settings)
            positions = read_positions(hosts)
        except HostUnreachable as problem:
            self.evidence.unreachable[lead] = problem
            return []
        except FilesInUse:
            self._in_use[lead] = installation.host
            return []
        except Problem:
            return []  # it gives no evidence, and an operation that needs this host reports why
        if is_exact:
            self._record_name(lead, installation, positions[0])
        return [FoundData(lead, host, position, is_exact) for host, position in zip(hosts, positions, strict=True)]

    def _record_name(self, lead: KnownMember, installation: Installation, position: DataPosition) -> None:
        """Remember the name of the data's owner, from the cluster file or else its settings. The lists may lack it."""
        name = lead.name
        if name not in self.evidence.host_names and installation.server is not None:
            name = installation.server.name
        name = supervisor_of(installation.host).resolve_name(name)
        if name and name not in self.evidence.endpoints and position.member_id:
            self.evidence.installed_names[f"{position.member_id:x}"] = name

    def _read_rebuilds(self) -> None:
        """If there are several clusters, read from their data directories which of them balsadm has built last."""
        evidence = self.evidence
        if len(evidence.cluster_ids()) < 2:
            return
        for data in evidence.data:
            directory = (data.host.ssh, data.host.data_dir)
            if not data.is_exact or not data.position.has_log or directory in self._origins_read:
                continue
            self._origins_read.add(directory)
            try:
                origin = read_origin(data.host)
            except Problem:
                continue  # like a host that cannot be inspected, it gives no evidence
            if origin is not None and origin.record is not None and origin.record.rebuilt_at is not None:
                earlier = evidence.rebuilt_at.get(data.cluster_id, 0)
                evidence.rebuilt_at[data.cluster_id] = max(earlier, origin.record.rebuilt_at)

    def salvage_member_list(self) -> Membership:
        """As the last resort, take the members from a damaged data directory."""
        for data in self.evidence.data:
            if data.position.members:  # only its log is damaged
                return Membership(members=only_named(data.position.members))
        for data in self.evidence.data:
            if data.position.fingerprint and (members := _salvage_members(data.host)):
                return Membership(members=members, source=data.host.name)
        return Membership()


def _endpoint_as_lead(url: str) -> KnownMember:
    """Make a lead whose name is the URL. Its peer URL only selects the host."""
    return KnownMember(name=url, peer_urls=(f"//{address_of(url)}",), client_urls=(url,))


def _salvage_members(host: MemberHost) -> tuple[KnownMember, ...]:
    """Copy a data directory here, and return the members in what can be saved of it."""
    with scratch_dir(os.environ, "restores") as directory:
        copy, db_path = os.path.join(directory, "copy"), os.path.join(directory, "db")
        try:
            HostWork(host, "").fetch_data_dir(copy)
            salvage(copy, os.path.join(directory, "work"), db_path)
            with open_view(db_path) as view:
                return only_named(stored_members(view).members)
        except (Problem, OpsError):
            return ()


def only_named(members: Iterable[KnownMember]) -> tuple[KnownMember, ...]:
    return tuple(member for member in members if member.name)
