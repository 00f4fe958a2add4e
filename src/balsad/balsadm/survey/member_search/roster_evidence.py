"""The member lists that a search has found, and which cluster they point to. Contacts no host.

The addresses of one cluster can lead to several: a neighbour on the same hosts, an earlier installation, or members
that have restarted empty.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership, newest
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.member_files.positions import DataPosition


@dataclass(frozen=True, slots=True)
class FoundData:
    """A data directory on a host."""

    lead: KnownMember
    """The name or address that has led to it."""
    host: MemberHost
    position: DataPosition
    is_exact: bool
    """False if only its name or port fits the lead, so that it may belong to a neighbour."""

    @property
    def cluster_id(self) -> str:
        return f"{self.position.cluster_id:x}"

    @property
    def member_id(self) -> str:
        return f"{self.position.member_id:x}"

    @property
    def membership(self) -> Membership:
        """The member list in its files, with the index from which on that list is known to be unchanged."""
        position = self.position
        index = max(position.begins, position.changed)
        return Membership(cluster_id=self.cluster_id, index=index, members=position.members, source=self.host.name)


class _Support(NamedTuple):
    """How much speaks for a cluster being the one that the operator means. Earlier fields count more."""

    has_id_of_cluster_file: bool
    is_identified: bool
    """Whether the record or a server shows it, and not only data that may be a neighbour's."""
    has_writes: bool
    """False if its members have restarted empty."""
    servers_in_cluster_file: int
    servers: int
    rebuilt_at: int
    """The revision at which balsadm has rebuilt it, or 0. The replaced cluster may survive on a removed member."""
    listed_members: int


@dataclass(slots=True, kw_only=True)
class RosterEvidence:
    # ---- known before the search
    endpoints: tuple[str, ...]
    host_names: tuple[str, ...]
    """The names in the cluster file's `hosts`."""
    wanted_id: str
    """The cluster file's `id`, if it has one."""
    record: Membership
    """The members as balsadm has last seen them."""

    # ---- found by the search
    responses: list[Membership] = field(default_factory=list)
    data: list[FoundData] = field(default_factory=list)
    unreachable: dict[KnownMember, Problem] = field(default_factory=dict)
    """The leads whose hosts do not respond."""
    installed_names: dict[str, str] = field(default_factory=dict)
    """By member ID: the names in the settings on the hosts."""
    rebuilt_at: dict[str, int] = field(default_factory=dict)
    """By cluster ID: the revision of its last rebuild."""

    def member_lists(self) -> list[Membership]:
        """List the member lists of all clusters, from responses and from files."""
        return [*self.responses, *(data.membership for data in self.data if data.position.has_log)]

    def cluster_ids(self) -> list[str]:
        return sorted({listed.cluster_id for listed in self.member_lists()})

    def intact_data(self, cluster_id: str) -> list[FoundData]:
        """List a cluster's data directories that have a readable log."""
        return [data for data in self.data if data.position.has_log and data.cluster_id == cluster_id]

    def removed_ids(self, cluster_id: str) -> set[str]:
        return {member_id for data in self.intact_data(cluster_id) for member_id in data.position.removed}

    def owner_of(self, data: FoundData) -> KnownMember:
        """Return the member whose data this is, by the list in that data."""
        owner = next((member for member in data.position.members if member.id == data.member_id), data.lead)
        return replace(owner, name=owner.name or self.installed_names.get(data.member_id, ""))

    def is_at_an_endpoint(self, member: KnownMember) -> bool:
        return any(has_endpoint(member, url) for url in self.endpoints)

    def endpoints_without(self, members: Sequence[KnownMember]) -> list[str]:
        """List the endpoints that none of these members advertises."""
        return [url for url in self.endpoints if not any(has_endpoint(member, url) for member in members)]

    def surplus_endpoints(self, members: Sequence[KnownMember]) -> list[str]:
        """List the endpoints that suggest more members than these."""
        member_ids = {member.id for member in members}
        answered = {response.source for response in self.responses if response.told_by in member_ids}
        unexplained = [url for url in self.endpoints_without(members) if url not in answered]
        # Each member without an endpoint may be behind one of them, as behind a proxy.
        hidden = [member for member in members if not self.is_at_an_endpoint(member)]
        return unexplained if len(unexplained) > len(hidden) else []

    # ---- which cluster is meant

    def newest_list(self) -> Membership:
        """Return the newest member list of the best supported cluster; an empty one if none is ours."""
        if not self.cluster_ids():
            return Membership()
        # In a tie, the recorded cluster wins.
        best_id = max(self.cluster_ids(), key=lambda own: (self._support(own), own == self.record.cluster_id))
        if self._has_taken_over_addresses(best_id):
            return Membership()
        return self._newest_list_of(best_id)

    def tied_cluster_id(self, selected: Membership) -> str:
        """Return the ID of another cluster that is supported as well as the selected one; empty if there is none."""
        if not selected.cluster_id or selected.cluster_id == self.wanted_id:
            return ""
        ours = self._support(selected.cluster_id)
        for data in self.data:
            is_other_cluster = data.position.cluster_id and data.cluster_id != selected.cluster_id
            if not (is_other_cluster and data.is_exact and data.position.has_writes):
                continue
            theirs = self._support(data.cluster_id)
            if not is_among(self.owner_of(data), selected.members):
                # A longer list wins only against a server that it includes.
                theirs = theirs._replace(listed_members=ours.listed_members)
            if theirs == ours:
                return data.cluster_id
        return ""

    def _has_taken_over_addresses(self, cluster_id: str) -> bool:
        """Whether the record shows that this is another cluster, whose members must not be followed."""
        if cluster_id == self.wanted_id:
            return False
        if self.wanted_id and self.record.cluster_id == self.wanted_id:
            return True
        return bool(self.record.members) and not self._support(cluster_id).is_identified

    def _newest_list_of(self, cluster_id: str) -> Membership:
        own = [listed for listed in self.member_lists() if listed.cluster_id == cluster_id]
        return newest(own) or Membership(cluster_id=cluster_id)

    def _support(self, cluster_id: str) -> _Support:
        server_ids, ids_in_file = set(), set()
        for response in self.responses:
            if response.cluster_id == cluster_id:
                server_ids.add(response.told_by)
                if response.source in self.endpoints:
                    ids_in_file.add(response.told_by)
        directories = self.intact_data(cluster_id)
        for data in directories:
            if data.is_exact:
                server_ids.add(data.member_id)
                if data.lead.name in self.host_names or self.is_at_an_endpoint(data.lead):
                    ids_in_file.add(data.member_id)
        return _Support(
            has_id_of_cluster_file=cluster_id == self.wanted_id,
            is_identified=bool(server_ids) or cluster_id == self.record.cluster_id,
            has_writes=not directories or any(data.position.has_writes for data in directories),
            servers_in_cluster_file=len(ids_in_file),
            servers=len(server_ids),
            rebuilt_at=self.rebuilt_at.get(cluster_id, 0),
            listed_members=len(self._newest_list_of(cluster_id).members),
        )


def has_endpoint(member: KnownMember, endpoint: str) -> bool:
    return address_of(endpoint) in map(address_of, member.client_urls)


def is_among(member: KnownMember, others: Iterable[KnownMember]) -> bool:
    """Whether one of the others has this member's name or peer URL. IDs change when a member is replaced."""
    for other in others:
        if (member.name and member.name == other.name) or set(member.peer_urls).intersection(other.peer_urls):
            return True
    return False
