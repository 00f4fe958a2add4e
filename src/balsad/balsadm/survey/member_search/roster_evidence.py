"""What the search for the members has found: the servers' responses, and the data directories on the hosts.

`roster_search.py` builds it. The evidence may be of several clusters, among which `roster_cluster.py` selects.

A lead is a name or an address at which the search has looked for a member. The record is the member list as balsadm
has last seen it. Cluster IDs and member IDs are hexadecimal.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.member_records import KnownMember, Membership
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
    def directory(self) -> tuple[str, str]:
        """Its ssh address and its path. Several leads may point to one directory."""
        return self.host.ssh, self.host.data_dir

    @property
    def cluster_id(self) -> str:
        return f"{self.position.cluster_id:x}"

    @property
    def member_id(self) -> str:
        return f"{self.position.member_id:x}"

    @property
    def is_silent_pod(self) -> bool:
        """Whether nothing is known about it, because a pod uses its files and does not report its status."""
        return self.position.is_reported and not self.position.has_log

    @property
    def membership(self) -> Membership:
        """The member list in its files, with the index from which on that list is known to be unchanged."""
        position = self.position
        index = max(position.begins, position.changed)  # the start of the log, or its last membership change
        return Membership(cluster_id=self.cluster_id, index=index, members=position.members, source=self.host.name)


@dataclass(frozen=True, slots=True)
class RebuildReading:
    """What the file `balsad-settled` in a data directory says about the start of its cluster."""

    data: FoundData
    revision: int | Unknown | None
    """The revision at which balsadm has rebuilt the cluster; None if this directory records no rebuild."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RosterEvidence:
    # ---- known before the search
    given_endpoints: tuple[str, ...]
    host_names: tuple[str, ...]
    """The names in the cluster file's `hosts`."""
    id_in_cluster_file: str
    """The cluster file's `id`; empty if it has none."""
    saved_record: Membership
    """The members as balsadm has last seen them."""

    # ---- found by the search
    responses: Sequence[Membership] = ()
    """The list of each server that has responded. `source` is its URL."""
    data: Sequence[FoundData] = ()
    unreachable: Mapping[KnownMember, Problem] = field(default_factory=dict)
    """The leads whose hosts do not respond."""
    unreadable: Mapping[KnownMember, Problem] = field(default_factory=dict)
    """The leads whose hosts respond, but could not be searched, for example for lack of a permission."""
    installed_names: Mapping[str, str] = field(default_factory=dict)
    """By member ID: the names in the settings on the hosts."""
    rebuilds: Sequence[RebuildReading] = ()
    """Read only if there are several clusters."""
    local_endpoints: tuple[str, ...] = ()
    """From `initial-cluster` of this machine's member. Set only if the given endpoints have led to no member."""
    local_list: Membership | None = None
    """The list in the files of this machine's member. Set only if nothing is recorded, and no data was found."""

    @property
    def endpoints(self) -> tuple[str, ...]:
        return self.given_endpoints + self.local_endpoints

    @property
    def record(self) -> Membership:
        """The members as this machine has last seen them."""
        return self.saved_record if self.local_list is None else self.local_list

    def member_lists(self) -> list[Membership]:
        """List the member lists of all clusters, from responses and from files."""
        return [*self.responses, *(data.membership for data in self.data if data.position.has_log)]

    def cluster_ids(self) -> list[str]:
        return sorted({listed.cluster_id for listed in self.member_lists()})

    def intact_data(self, cluster_id: str) -> list[FoundData]:
        """List a cluster's data directories that have a readable log."""
        return [data for data in self.data if data.position.has_log and data.cluster_id == cluster_id]

    def rebuilt_at(self, cluster_id: str) -> int | Unknown | None:
        """Return the revision of a cluster's last rebuild, if any. One directory that records it is enough."""
        results = [reading.revision for reading in self.rebuilds if reading.data.cluster_id == cluster_id]
        if revisions := [result for result in results if isinstance(result, int)]:
            return max(revisions)
        return next((result for result in results if isinstance(result, Unknown)), None)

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
        """List the endpoints that suggest more members than these.

        Example: the only member advertises endpoint A, and B and C do not respond. The result is B and C.
        """
        member_ids = {member.id for member in members}
        answered = {response.source for response in self.responses if response.responder_id in member_ids}
        unexplained = [url for url in self.endpoints_without(members) if url not in answered]
        # Each member without an endpoint may be behind one of them, as behind a proxy.
        hidden = [member for member in members if not self.is_at_an_endpoint(member)]
        return unexplained if len(unexplained) > len(hidden) else []


def has_endpoint(member: KnownMember, endpoint: str) -> bool:
    return address_of(endpoint) in map(address_of, member.client_urls)


def is_among(member: KnownMember, others: Iterable[KnownMember]) -> bool:
    """Whether one of the others has this member's name or peer URL. IDs change when a member is replaced."""
    for other in others:
        has_same_name = bool(member.name) and member.name == other.name
        shares_peer_url = any(url in other.peer_urls for url in member.peer_urls)
        if has_same_name or shares_peer_url:
            return True
    return False


def only_named(members: Iterable[KnownMember]) -> tuple[KnownMember, ...]:
    return tuple(member for member in members if member.name)
