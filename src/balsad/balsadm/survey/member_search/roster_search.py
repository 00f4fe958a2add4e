"""Gathers member lists for the roster: from the servers that respond, and from the files on the hosts.

A lead is a name or an address at which a member may be. Each list that is found supplies further leads.

For example, the only endpoint leads to n1's host. The files there list n1 and n2, and n2's newer files also list n3.

`roster.py` calls the steps in the order of their cost, and stops once it knows the members:

    ask_servers           the API; enough if `is_confirmed_by_quorum`
    visit_hosts           the WAL and the db file on each host
    adopt_local_list      new leads from this machine's own files, after which both steps are repeated

`roster_leads.py` decides where to look, and `roster_hosts.py` reads a host.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.transport.machine import HostUnreachable, on_all
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.configured import configured_members
from balsad.balsadm.survey.member_search.roster_cluster import newest_list
from balsad.balsadm.survey.member_search.roster_evidence import FoundData, RebuildReading, RosterEvidence, only_named
from balsad.balsadm.survey.member_search.roster_hosts import ReadHost, RunningPod, read_host, read_rebuild_revision
from balsad.balsadm.survey.member_search.roster_leads import known_members, next_leads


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
        own_records = [record for record in session.recorded if session.recorded_id in ("", record.cluster_id)]
        records = own_records or session.recorded
        self._evidence = RosterEvidence(
            given_endpoints=tuple(session.connection.endpoints),
            host_names=tuple(config.settings.get("hosts", {})) if config else (),
            id_in_cluster_file=session.recorded_id,
            saved_record=records[-1] if records else Membership(),
        )

    # ---- through the API

    def ask_servers(self) -> RosterEvidence:
        """Ask the endpoints, and then the members that they list, until no new address turns up."""
        self._ask([*self._evidence.endpoints, *self._session.other_urls])
        has_asked_new_address = True
        while has_asked_new_address:
            has_asked_new_address = self._ask(self._member_urls())
        return self._evidence

    def is_confirmed_by_quorum(self, listed: Membership) -> bool:
        """Whether this is the list of the right cluster, and that serves. No host needs a visit then."""
        evidence = self._evidence
        # A member that has formed a cluster of its own has a quorum too, but does not explain the other endpoints.
        if evidence.id_in_cluster_file != listed.cluster_id and evidence.surplus_endpoints(listed.members):
            return False
        urls = [response.source for response in evidence.responses if response.cluster_id == listed.cluster_id]
        return bool(urls) and bool(self._cluster.serving(urls))

    def _member_urls(self) -> list[str]:
        return [url for member in newest_list(self._evidence).members for url in routes.member_urls(member.client_urls)]

    def _ask(self, urls: Iterable[str]) -> bool:
        """Get the member lists at these URLs. Returns False if all were asked before."""
        new = [url for url in urls if address_of(url) not in self._asked_addresses]
        if not new:
            return False
        self._asked_addresses.update(map(address_of, new))
        responses = [*self._evidence.responses, *self._cluster.memberships(new)]
        self._evidence = _with_rebuilds(replace(self._evidence, responses=responses))
        return True

    # ---- on the hosts

    def visit_hosts(self) -> RosterEvidence:
        """Follow all leads. If they yield no member, follow those in the members' settings too."""
        self._follow_leads()
        if not known_members(self._evidence):
            self._add_leads_from_settings()
            self._follow_leads()
        return self._evidence

    def _add_leads_from_settings(self) -> None:
        """Take the members that `initial-cluster` names: on this machine, or else on the endpoints' hosts."""
        connection = self._session.connection
        if connection.detected is not None:  # the cluster was found through this machine's member
            if not connection.detected.stored_members:  # it may be in a crash loop on an empty directory
                endpoints = self._evidence.local_endpoints + connection.detected.initial_endpoints
                self._evidence = replace(self._evidence, local_endpoints=endpoints)
        elif connection.statefulset is None:
            self._configured = configured_members(self._session)

    def adopt_local_list(self) -> None:
        """Use the list in the files of this machine's member in place of a record. Its members become leads.

        The cluster must have been found through that member (`connection.detected`).
        """
        detected = self._session.connection.detected
        assert detected is not None
        self._evidence = replace(self._evidence, local_list=Membership(members=only_named(detected.stored_members)))

    def _follow_leads(self) -> None:
        """Visit hosts in rounds, until the lists that were found name no new one."""
        while leads := next_leads(self._evidence, configured=self._configured, visited=self._visited, gone=self._gone):
            self._visited += leads
            self._evidence = _with_rebuilds(self._with_hosts(self._evidence, leads))
            self._ask(self._member_urls())

    def _with_hosts(self, evidence: RosterEvidence, leads: list[KnownMember]) -> RosterEvidence:
        """Read these hosts in parallel, and return the evidence with the results."""
        results = on_all(leads, lambda lead: read_host(self._session, evidence, lead))
        data, names = list(evidence.data), dict(evidence.installed_names)
        unreachable, unreadable = dict(evidence.unreachable), dict(evidence.unreadable)
        running_pods = []
        for lead, result in zip(leads, results, strict=True):
            if isinstance(result, ReadHost):
                data += result.data
                names.update(result.installed_names)
            elif isinstance(result, RunningPod):
                running_pods.append((lead, result.host))
            elif isinstance(result, HostUnreachable):
                unreachable[lead] = result
            else:
                unreadable[lead] = result
        for lead, host in running_pods:  # their API is asked here, because only this thread may use the client
            (position,) = read_positions([host], or_ask=self._cluster)
            data.append(FoundData(lead, host, position, is_exact=True))
        return replace(evidence, data=data, installed_names=names, unreachable=unreachable, unreadable=unreadable)


def _with_rebuilds(evidence: RosterEvidence) -> RosterEvidence:
    """If there are several clusters, read from each new directory when it was rebuilt. That breaks ties among them."""
    if len(evidence.cluster_ids()) < 2:
        return evidence
    by_directory = {reading.data.directory: reading for reading in evidence.rebuilds}
    for data in evidence.data:
        if data.is_exact and data.position.has_log and data.directory not in by_directory:
            by_directory[data.directory] = RebuildReading(data, read_rebuild_revision(data.host))
    return replace(evidence, rebuilds=list(by_directory.values()))
