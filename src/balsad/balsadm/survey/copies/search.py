"""`CopySearch`: finds the copies of a cluster's data on its hosts, and holds the results.

    read_failed_members   the members that do not serve; enough for the usual outage
    read_other_copies     after it, for a full search: all other servers, old directories and snapshots

A *lead* is a server that settings or files still name, but that the member list lacks. The full search adds those to
`facts`, so the caller continues with the search's `facts`. Only the caller's thread changes the results.
"""

from __future__ import annotations

from collections.abc import Mapping

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.stored_copies import HostListing, StoredFile
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.copies.context import SearchContext
from balsad.balsadm.survey.copies.host_files import hung_places, list_files, read_files, select_files
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.server_files import (
    competing_members,
    read_members,
    read_unlisted,
    report_other_data_dirs,
)
from balsad.balsadm.survey.inputs import SurveyInputs
from balsad.balsadm.survey.member_search.leads import peer_addresses
from balsad.balsadm.survey.member_search.unlisted_servers import find_leads, inspect_leads, listed_peers, with_unlisted
from balsad.balsadm.survey.readings.cluster import Facts, address


class CopySearch(SearchContext):
    def __init__(self, sources: SurveyInputs, facts: Facts) -> None:
        super().__init__(sources, facts)
        self.found: list[ReadCopy] = []

        # ---- set by the full search
        self.peers: set[str] = set()
        """The peer addresses by which a file is recognized as this cluster's."""
        self.packed: list[tuple[MemberHost, StoredFile]] = []
        """The compressed snapshots, which are still unread: see packed.py."""
        self.listings: dict[str, HostListing] = {}
        """The files that were found on each server's host, by server name."""
        self.hung_places: list[str] = []
        """The directories whose listing has timed out, as on a hung network mount."""
        self.has_leads = False

    def read_failed_members(self) -> None:
        """Add the members whose files the survey has already read, because they do not serve."""
        self.found += read_members(self, [member for member in self.facts.members if member.host.position is not None])

    def read_other_copies(self) -> None:
        """Search the hosts for former members, old directories and snapshots. A pod has only its member's data."""
        if self.session.connection.statefulset is not None:
            return

        # 1. The listed members.
        self.found += read_members(self, competing_members(self))
        report_other_data_dirs(self)
        listed_hosts = list(self.hosts.values())
        listings = list_files(self, listed_hosts)

        # 2. The servers that their settings and files name.
        servers = self._read_unlisted(listings)
        self.facts = with_unlisted(self.session, self.facts, servers)
        self.peers = listed_peers(self.facts) | peer_addresses(self.facts.installed)

        # 3. The other files on the hosts of both.
        unlisted_hosts = [server.host for server in servers]
        hosts = listed_hosts + unlisted_hosts
        self.listings = list_files(self, unlisted_hosts) | listings
        self.hung_places = hung_places(hosts, self.listings)
        has_data = self.facts.has_quorum or any(read.has_writes for read in self.found)
        files = select_files(self, hosts, self.listings, has_data=has_data)
        self.found += read_files(self, files, self.peers)
        self.packed = [(host, file) for _kind, host, file in files if file.is_packed]

    def _read_unlisted(self, listings: Mapping[str, HostListing]) -> list[Installation]:
        """Add the data of the former members. Returns the servers that could rejoin."""
        in_files = [member for read in self.found for member in read.position.members]
        for listing in listings.values():  # these files name them also after `initial-cluster` was shortened
            in_files += [KnownMember(name=name, peer_urls=(url,)) for name, url in listing.former_peers]
        selected, excess = find_leads(self.session, self.facts, in_files)
        for lead in excess:
            label = f"{lead.name} ({address(lead.peer_urls[0])})"
            self.report_omission(label, self.sources.output.text("copy.too-many-leads"))
        leads = inspect_leads(self.session, self.facts, selected)
        self.has_leads = bool(leads)

        results = on_all(leads, lambda lead: read_unlisted(self, lead))
        self.found += [read for _, read in results if read is not None and read.has_writes]
        return [lead for lead, (standing, _) in zip(leads, results, strict=True) if standing.could_rejoin]

    def add(self, read: ReadCopy) -> None:
        """Add a compressed snapshot that has been opened."""
        self.found.append(read)

    def update(self, old: ReadCopy, new: ReadCopy) -> None:
        """Replace a found copy of which more has been read."""
        self.found = [new if read is old else read for read in self.found]
