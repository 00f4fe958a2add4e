"""Gathers member lists for the roster: from the servers that respond, and from the files on the hosts.

A lead is a name or an address at which a member may be. Each list that is found supplies further leads.

For example, the only endpoint leads to n1's host. The files there list n1 and n2, and n2's newer files also list n3.

`roster.py` calls the steps in the order of their cost, and stops once it knows the members:

    ask_servers           the API; enough if `is_confirmed_by_quorum`
    visit_hosts           the WAL and the db file on each host
    adopt_local_list      new leads from this machine's own files, after which both steps are repeated
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership, lists_of
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.wal_replay.salvage import salvage
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import PermissionMissing
from balsad.balsadm.hosts.inspection import find_any_data, inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.ssh import ssh_to
from balsad.balsadm.survey.member_files.member_list import stored_members
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.configured import configured_members
from balsad.balsadm.survey.member_search.roster_evidence import (
    FoundData,
    RosterEvidence,
    newest_list,
    only_named,
)
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError


class RosterSearch:
    """Each step returns all evidence so far. No address is asked twice, and the hosts in `gone` are not contacted."""

    def __init__(self, session: ClusterSession, cluster: ClusterClient, gone: Collection[str]) -> None:
        self._session = session
        self._cluster = cluster
        self._gone = gone
        self._asked_addresses: set[str] = set()
        self._visited: list[KnownMember] = []
        self._configured: list[KnownMember] = []
        """The members in the settings on the endpoints' hosts, if no data there lists any."""

        config = session.connection.cluster
        # Prefer the records of the cluster whose ID the cluster file has.
        records = lists_of(session.recorded, session.recorded_id) or session.recorded
        self.evidence = RosterEvidence(
            given_endpoints=tuple(session.connection.endpoints),
            host_names=tuple(config.settings.get("hosts", {})) if config else (),
            id_in_cluster_file=session.recorded_id,
            saved_record=records[-1] if records else Membership(),
        )

    # ---- through the API

    def ask_servers(self) -> RosterEvidence:
        """Ask the endpoints, and then the members that they list, until no new address turns up."""
        self._ask([*self.evidence.endpoints, *self._session.other_urls])
        has_asked_new_address = True
        while has_asked_new_address:
            has_asked_new_address = self._ask(self._member_urls())
        return self.evidence

    def is_confirmed_by_quorum(self, listed: Membership) -> bool:
        """Whether this is the list of the right cluster, and that serves. No host needs a visit then."""
        evidence = self.evidence
        # A member that has formed a cluster of its own has a quorum too, but does not explain the other endpoints.
        if evidence.id_in_cluster_file != listed.cluster_id and evidence.surplus_endpoints(listed.members):
            return False
        urls = [response.source for response in evidence.responses if response.cluster_id == listed.cluster_id]
        return bool(urls) and bool(self._cluster.serving(urls))

    def _member_urls(self) -> list[str]:
        return [url for member in newest_list(self.evidence).members for url in routes.member_urls(member.client_urls)]

    def _ask(self, urls: Iterable[str]) -> bool:
        """Get the member lists at these URLs. Returns False if all were asked before."""
        new = [url for url in urls if address_of(url) not in self._asked_addresses]
        if not new:
            return False
        self._asked_addresses.update(map(address_of, new))
        responses = [*self.evidence.responses, *self._cluster.memberships(new)]
        self.evidence = replace(self.evidence, responses=responses)
        return True

    # ---- on the hosts

    def visit_hosts(self) -> RosterEvidence:
        """Follow all leads. If they yield no member, follow those in the members' settings too."""
        self._follow_leads()
        if not known_members(self.evidence):
            self._add_leads_from_settings()
            self._follow_leads()
        return self.evidence

    def _add_leads_from_settings(self) -> None:
        """Take the members that `initial-cluster` names: on this machine, or else on the endpoints' hosts."""
        connection = self._session.connection
        if connection.detected is not None:  # the cluster was found through this machine's member
            if not connection.detected.stored_members:  # it may be in a crash loop on an empty directory
                endpoints = self.evidence.local_endpoints + connection.detected.initial_endpoints
                self.evidence = replace(self.evidence, local_endpoints=endpoints)
        elif connection.statefulset is None:
            self._configured = configured_members(self._session)

    def adopt_local_list(self) -> None:
        """Use the list in the files of this machine's member in place of a record. Its members become leads.

        The cluster must have been found through that member (`connection.detected`).
        """
        detected = self._session.connection.detected
        assert detected is not None
        self.evidence = replace(self.evidence, local_list=Membership(members=only_named(detected.stored_members)))

    def _follow_leads(self) -> None:
        """Visit hosts in rounds, until the lists that were found name no new one."""
        while leads := next_leads(self.evidence, configured=self._configured, visited=self._visited, gone=self._gone):
            self._visited += leads
            self.evidence = self._with_hosts(self.evidence, leads)
            self._ask(self._member_urls())

    def _with_hosts(self, evidence: RosterEvidence, leads: list[KnownMember]) -> RosterEvidence:
        """Read these hosts in parallel, and return the evidence with the results."""
        results = on_all(leads, lambda lead: read_host(self._session, evidence, lead))
        data, unreachable, unreadable = list(evidence.data), dict(evidence.unreachable), dict(evidence.unreadable)
        running_pods = []
        for lead, result in zip(leads, results, strict=True):
            if isinstance(result, list):
                data += result
            elif isinstance(result, MemberHost):
                running_pods.append((lead, result))
            elif isinstance(result, HostUnreachable):
                unreachable[lead] = result
            else:
                unreadable[lead] = result
        for lead, host in running_pods:  # their API is asked here, because only this thread may use the client
            (position,) = read_positions([host], or_ask=self._cluster)
            data.append(FoundData(lead, host, position, is_exact=True))
        return replace(evidence, data=data, unreachable=unreachable, unreadable=unreadable)


# ---- where to look next
#
# A lead is a place at which a member may be, written as an incomplete `KnownMember`. The most precise kind comes first:
#
#   kind         from                                       example
#   member       the newest member list, or the record      name="n1", with its ID and URLs
#   endpoint     an endpoint that no member advertises      name="https://10.0.0.2:2379", for lack of a real name
#   host name    `hosts` in the cluster file                name="n3", and nothing else
#   configured   the settings on the endpoints' hosts       name="n4", with its peer URL


def known_members(evidence: RosterEvidence) -> list[KnownMember]:
    """List the members in the newest list found, and those that balsadm has last seen. One may appear twice."""
    return [*newest_list(evidence).members, *evidence.record.members]


def next_leads(
    evidence: RosterEvidence,
    *,
    configured: Sequence[KnownMember],
    visited: Sequence[KnownMember],
    gone: Collection[str],
) -> list[KnownMember]:
    """Return the unvisited leads of the first kind that has any. `gone` has the names, IDs and hosts to leave out."""
    members = known_members(evidence)
    urls = [url for url in evidence.endpoints_without(members) if hostname_of(url) not in gone]
    if members and any(ssh_to(hostname_of(url)) for url in evidence.endpoints if not url.startswith("unix")):
        # The members are on several hosts, so a loopback address is only a second one of this machine's member.
        urls = [url for url in urls if not is_loopback(hostname_of(url))]
    found_names = {member.name for member in members} | {data.host.name for data in evidence.data if data.is_exact}
    kinds = [
        members,
        # A list from the others may explain a host that is off, so that nothing waits for it.
        [_endpoint_as_lead(url) for url in urls if not routes.is_unreachable(url)],
        [_endpoint_as_lead(url) for url in urls],
        [KnownMember(name=name) for name in evidence.host_names if name not in found_names],
    ]
    if not members:
        # Those with client URLs are on the endpoints' hosts, which are leads already.
        kinds.append([member for member in configured if not member.client_urls])

    for leads in kinds:
        if unvisited := _unvisited(leads, visited, gone):
            return unvisited
    return []


def _unvisited(
    leads: Sequence[KnownMember], visited: Sequence[KnownMember], gone: Collection[str]
) -> list[KnownMember]:
    """Select the leads that are new. Two with the same name and peer URLs are one place."""
    visited_places = {(lead.name, lead.peer_urls) for lead in visited}
    by_place = {}
    for lead in leads:
        place = (lead.name, lead.peer_urls)
        is_gone = lead.name in gone or lead.id in gone
        if is_gone or place in visited_places:
            continue
        by_place[place] = lead
    return list(by_place.values())


def _endpoint_as_lead(url: str) -> KnownMember:
    """Make a lead whose name is the URL. Its peer URL only selects the host."""
    return KnownMember(name=url, peer_urls=(f"//{address_of(url)}",), client_urls=(url,))


# ---- reading one host


def read_host(
    session: ClusterSession, evidence: RosterEvidence, lead: KnownMember
) -> list[FoundData] | MemberHost | Problem:
    """Read the data directories to which a lead points, or return why that has failed. It can run in a thread.

    For a pod whose files cannot be read while it runs, it returns the host.
    """
    settings = session.connection.host_settings(lead.name)
    if lead.name in evidence.endpoints:  # it leads to its own host, which for a loopback address is this machine
        settings["endpoints"] = lead.name
    installation = inspect_installation(replace(lead, name=lead.name or lead.id), settings)
    if isinstance(installation.problem, HostUnreachable):
        return installation.problem
    # Without a confirmed data directory, take any whose name or port fits. It may be another cluster's.
    is_exact = bool(installation.host.data_dir) or installation.installer.owns_files
    try:
        hosts = [installation.host_with_data()] if is_exact else find_any_data(lead.name, lead.peer_urls, settings)
        positions = read_positions(hosts)
    except FilesInUse:
        return installation.host
    except Problem as problem:
        return problem
    if isinstance(installation.problem, PermissionMissing) and not hosts:
        return installation.problem  # the data may be in the place that could not be read

    name = _installed_name(evidence, lead, installation) if is_exact else None
    return [FoundData(lead, host, position, is_exact, name) for host, position in zip(hosts, positions, strict=True)]


def _installed_name(evidence: RosterEvidence, lead: KnownMember, installation: Installation) -> str | None:
    """Return a member's name from the cluster file, or else from its settings."""
    name = lead.name
    if name not in evidence.host_names and installation.server is not None:
        name = installation.server.name
    name = supervisor_of(installation.host).resolve_name(name)
    return None if name in evidence.endpoints else name  # the lead for an endpoint has only its URL as a name


def salvage_member_list(directories: Sequence[FoundData]) -> Membership:
    """As the last resort, take the members from a damaged data directory."""
    for data in directories:
        if data.position.members:  # only its log is damaged
            return Membership(members=only_named(data.position.members))
    for data in directories:
        if data.position.has_files and (members := _salvage_members(data.host)):
            return Membership(members=members, source=data.host.name)
    return Membership()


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
