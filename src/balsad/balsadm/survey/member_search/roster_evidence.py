"""What the search for the members has found: the servers' responses, and the data directories on the hosts.

`roster_search.py` builds it. The evidence may be of several clusters, among which `newest_list` selects.

A lead is a name or an address at which the search has looked for a member. The record is the member list as balsadm
has last seen it. Cluster IDs and member IDs are hexadecimal.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember, Membership, newest
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_search.leads import has_endpoint, unadvertised


@dataclass(frozen=True, slots=True)
class FoundData:
    """A data directory on a host."""

    lead: KnownMember
    """The name or address that has led to it."""
    host: MemberHost
    position: DataPosition
    is_exact: bool
    """False if only its name or port fits the lead, so that it may belong to a neighbour."""
    installed_name: str | None = None
    """Its owner's name in the cluster file or in the settings on the host. The member lists may lack that."""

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

    @property
    def installed_names(self) -> dict[str, str]:
        """By member ID: the names in the settings on the hosts."""
        names = {}
        for data in self.data:
            if not data.installed_name:
                continue
            if data.position.member_id:
                names[data.member_id] = data.installed_name
            elif data.lead.name and not data.lead.own_name:  # it has started, and has lost its data since
                names[data.lead.id] = data.installed_name
        return names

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
        return replace(owner, name=owner.own_name or self.installed_names.get(data.member_id, owner.name))

    def is_at_an_endpoint(self, member: KnownMember) -> bool:
        return any(has_endpoint(member, url) for url in self.endpoints)

    def endpoints_without(self, members: Sequence[KnownMember]) -> list[str]:
        """List the endpoints that none of these members advertises."""
        return unadvertised(self.endpoints, members)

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


def only_named(members: Iterable[KnownMember]) -> tuple[KnownMember, ...]:
    return tuple(member for member in members if member.name)


# ---- which cluster the operator means
#
# The addresses of one cluster can also lead to a neighbour on the same hosts, to an earlier installation, or to members
# that have restarted empty. The cluster with the highest `_Support` is selected. Examples, with clusters A and B:
#
#   the cluster file has A's ID; n1 has A's data, n2 and n3 have B's       A
#   no ID; n1 has A's data, n2 and n3 have B's                             B, which has more servers
#   the same, but B's files have no writes                                 A
#   no ID; n1 is alone in A, n2 is alone in B, and both have writes        one of them, tied with the other
#   the cluster file and the record have A's ID; only B is found           none: B has taken over the addresses


class _Support(NamedTuple):
    """How much speaks for a cluster being the one that the operator means. Earlier fields count more."""

    has_id_of_cluster_file: bool
    is_identified: bool
    """Whether the record or a server shows it, and not only data that may be a neighbour's."""
    has_writes: bool
    """False if its members have restarted empty. True if none of its files were read."""
    servers_in_cluster_file: int
    """How many of its `servers` were found at an endpoint or a host that the cluster file names."""
    servers: int
    rebuilds: int
    """How often its revision was raised. The cluster that a rebuild has replaced may survive on a removed member."""
    listed_members: int


def newest_list(evidence: RosterEvidence) -> Membership:
    """Return the newest member list of the selected cluster; an empty one if none is ours."""
    support = {cluster_id: _support(evidence, cluster_id) for cluster_id in evidence.cluster_ids()}
    if not support:
        return Membership()
    best_id = max(support, key=lambda cluster_id: (support[cluster_id], cluster_id == evidence.record.cluster_id))
    if not _may_be_ours(evidence, support[best_id]):
        return Membership()
    return _newest_list_of(evidence, best_id)


def _may_be_ours(evidence: RosterEvidence, support: _Support) -> bool:
    """Whether the best cluster that was found is acceptable. It may be the best only because ours has left no data."""
    if support.has_id_of_cluster_file:
        return True
    if evidence.id_in_cluster_file and evidence.record.cluster_id == evidence.id_in_cluster_file:
        return False  # the cluster file and the record agree on another ID
    if support.is_identified:
        return True
    return not evidence.record.members  # data that may be a neighbour's counts only if no member is recorded


def tied_cluster_id(evidence: RosterEvidence, selected: Membership) -> str:
    """Return the ID of another cluster that has writes and as much support as the selected one; or an empty string."""
    if selected.cluster_id in ("", evidence.id_in_cluster_file):
        return ""  # there is no cluster, or the cluster file has decided
    for cluster_id in sorted(set(evidence.cluster_ids()) - {selected.cluster_id}):
        for data in evidence.intact_data(cluster_id):
            if data.is_exact and data.position.has_writes and _is_tied(evidence, selected, data):
                return cluster_id
    return ""


def _is_tied(evidence: RosterEvidence, selected: Membership, other: FoundData) -> bool:
    """Whether the cluster of this data may have as much support. Our longer list counts only against its own members.

    All else being equal, {n1, n2, n3} wins against a cluster of only n3, but is tied with a cluster of only n4.
    """
    ours, theirs = _support(evidence, selected.cluster_id), _support(evidence, other.cluster_id)
    if is_among(evidence.owner_of(other), selected.members):
        return ours == theirs
    return ours._replace(listed_members=0) == theirs._replace(listed_members=0)


def _newest_list_of(evidence: RosterEvidence, cluster_id: str) -> Membership:
    own = [listed for listed in evidence.member_lists() if listed.cluster_id == cluster_id]
    return newest(own) or Membership(cluster_id=cluster_id)


def _is_in_cluster_file(evidence: RosterEvidence, data: FoundData) -> bool:
    """Whether the data was found through a host or an endpoint that the cluster file names."""
    return data.lead.name in evidence.host_names or evidence.is_at_an_endpoint(data.lead)


def _support(evidence: RosterEvidence, cluster_id: str) -> _Support:
    """Rate a cluster. Each server counts once, whether it was found through its response, its files or both."""
    responses = [response for response in evidence.responses if response.cluster_id == cluster_id]
    directories = evidence.intact_data(cluster_id)
    exact_directories = [data for data in directories if data.is_exact]

    server_ids = {response.responder_id for response in responses}
    server_ids |= {data.member_id for data in exact_directories}
    ids_in_file = {response.responder_id for response in responses if response.source in evidence.endpoints}
    ids_in_file |= {data.member_id for data in exact_directories if _is_in_cluster_file(evidence, data)}
    return _Support(
        has_id_of_cluster_file=cluster_id == evidence.id_in_cluster_file,
        is_identified=bool(server_ids) or cluster_id == evidence.record.cluster_id,
        has_writes=not directories or any(data.position.has_writes for data in directories),
        servers_in_cluster_file=len(ids_in_file),
        servers=len(server_ids),
        rebuilds=max((data.position.db_revision // REVISIONS_AHEAD for data in exact_directories), default=0),
        listed_members=len(_newest_list_of(evidence, cluster_id).members),
    )
