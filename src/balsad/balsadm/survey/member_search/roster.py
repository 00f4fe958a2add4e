"""`take_roster`: the one answer to "who are the members?", from evidence. It works while no member responds.

    leads       the cluster file's endpoints and hosts, the recorded members, and every member that evidence names
    evidence    the member list that a member reports or, unless the cluster serves, the one in its own files
    cluster     the one with the cluster file's `id`; else the one that most members in the cluster file belong to
    members     the newest list of that cluster, and whatever else holds writes at one of its addresses

The record adds places to look, and members that the evidence is too old to know. It never removes a member.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, Membership, newest
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.salvage import salvage
from balsad.balsadm.hosts.data_origin import read_origin
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import find_any_data, inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.transport.machine import FilesInUse, HostUnreachable, on_all
from balsad.balsadm.survey.member_files.histories import covers_every_quorum, has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions, stored_members
from balsad.balsadm.survey.member_search.configured import configured_members
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError


@dataclass(frozen=True, slots=True, kw_only=True)
class Roster:
    membership: Membership = field(default_factory=Membership)
    """The members that have started at least once; none if there is no evidence and no record."""
    unstarted: Sequence[KnownMember] = ()
    """The other voters in the files' member list. They have no names, but count for the quorum."""
    responses: Sequence[Membership] = ()
    """What each responding server reported, of any cluster."""
    strays: Sequence[KnownMember] = ()
    """Servers with data of another cluster or history at this cluster's addresses. A new cluster must stop them."""
    unexamined: Sequence[tuple[KnownMember, Problem]] = ()
    """Unreachable hosts that may have a member whose name or existence no examined member knows."""
    declared_gone: Sequence[KnownMember] = ()
    """The same, of the hosts that the operator has declared lost."""
    rival_id: str = ""
    """Another cluster for which there is as much evidence."""
    in_use: Sequence[MemberHost] = ()
    """Running members that give no evidence, because they do not respond and their files are in use."""


@dataclass(frozen=True, slots=True)
class _Data:
    """A data dir, and the lead that led to it."""

    lead: KnownMember
    host: MemberHost
    position: DataPosition
    is_exact: bool
    """False if only its name or port fits, so that it may belong to a neighbour."""

    @property
    def cluster_id(self) -> str:
        return f"{self.position.cluster_id:x}"

    @property
    def member_id(self) -> str:
        return f"{self.position.member_id:x}"

    @property
    def membership(self) -> Membership:
        """Its index is that from which on the list is known to be unchanged."""
        position = self.position
        index = max(position.begins, position.changed)
        return Membership(cluster_id=self.cluster_id, index=index, members=position.members, source=self.host.name)


def take_roster(session: ClusterSession, cluster: ClusterClient, gone: Collection[str] = ()) -> Roster:
    """Changes nothing. The hosts of the members in `gone` are not contacted. Raises Problem, OSError."""
    return _Search(session, cluster, gone).run()


class _Search:
    def __init__(self, session: ClusterSession, cluster: ClusterClient, gone: Collection[str]) -> None:
        self.session = session
        self.cluster = cluster
        self.gone = gone
        connection = session.connection
        self.endpoints = tuple(connection.endpoints)
        self.host_names = tuple(connection.cluster.settings.get("hosts", {}) if connection.cluster else ())
        records = [record for record in session.recorded if session.recorded_id in ("", record.cluster_id)]
        self.record = next(reversed(records or session.recorded), Membership())
        self.responses: list[Membership] = []
        self.data: list[_Data] = []
        self.asked: set[str] = set()
        self.visited: set[tuple[str, tuple[str, ...]]] = set()
        self.unreachable: dict[KnownMember, Problem] = {}
        self.in_use: dict[KnownMember, MemberHost] = {}
        self.configured: list[KnownMember] = []
        """From the settings on the endpoints' hosts, if those have no data that lists the members."""
        self.names: dict[str, str] = {}
        """By member ID: the names in the settings on the hosts."""

    def run(self) -> Roster:
        self._ask([*self.endpoints, *self.session.other_urls])
        while self._ask(url for member in self._newest().members for url in routes.member_urls(member.client_urls)):
            pass
        if self._is_confirmed_by_quorum(listed := self._newest()):
            members = tuple(member for member in listed.members if member.name)
            return self._roster(replace(listed, members=members))
        while self._visit_next():
            pass
        connection = self.session.connection
        if not (self._newest().members or self.record.members or connection.detected or connection.statefulset):
            self.configured = configured_members(self.session)
            while self._visit_next():
                pass
        elif not (self._newest().members or self.record.members) and (here := connection.detected):
            if not here.stored_members:  # it may be in a crash loop on an empty directory
                self.endpoints += here.initial_endpoints
                while self._visit_next():
                    pass
        listed = self._newest()
        members = tuple(self._with_record(listed, self._named(listed)))
        if not members and (stored := self._stored_here()):
            self.record = Membership(members=stored)
            return self.run()
        if not members:
            return self._roster(self._from_damaged_data())
        roster = self._roster(replace(listed if listed.members else self.record, members=members))
        unexamined = [pair for pair in self._unexamined(listed, members) if pair[0].name not in self.gone]
        leads = [replace(member, name=member.id) for member in listed.members if not member.name]
        leads += [KnownMember(name=hostname_of(url), client_urls=(url,)) for url in self.endpoints]
        leads += [KnownMember(name=name) for name in self.host_names]
        declared = {lead.name: lead for lead in leads if lead.name in self.gone}
        nameless = [member for member in listed.members if not member.name and not member.is_learner]
        unstarted = [member for member in nameless if not any(_is_same_place(member, named) for named in members)]
        return replace(roster, unstarted=unstarted, unexamined=unexamined, declared_gone=list(declared.values()))

    def _stored_here(self) -> tuple[KnownMember, ...]:
        """In place of a missing record. If this machine has lost its address, no endpoint leads to its data."""
        detected = self.session.connection.detected
        if detected is None or self.record.members or self.data:
            return ()
        return tuple(member for member in detected.stored_members if member.name)

    def _roster(self, listed: Membership) -> Roster:
        members = tuple(sorted(listed.members, key=lambda member: member.name))
        rival_id = self._rival(listed)
        return Roster(
            membership=replace(listed, members=members),
            responses=self.responses,
            strays=self._strays(listed, rival_id),
            rival_id=rival_id,
            in_use=[data.host for data in self.data if data.position.is_reported and not data.position.has_log],
        )

    # ---- gathering evidence

    def _ask(self, urls: Iterable[str]) -> bool:
        """Returns False if all were asked before."""
        new = [url for url in urls if address_of(url) not in self.asked]
        self.asked.update(map(address_of, new))
        if new:
            self.responses += self.cluster.memberships(new)
        return bool(new)

    def _is_confirmed_by_quorum(self, listed: Membership) -> bool:
        """A member that has formed a cluster of its own has a quorum too, but does not explain the other endpoints."""
        own = [response for response in self.responses if response.cluster_id == listed.cluster_id]
        is_selected = self.session.recorded_id == listed.cluster_id or not self._surplus_endpoints(listed.members)
        return bool(own) and is_selected and bool(self.cluster.serving([response.source for response in own]))

    def _visit_next(self) -> bool:
        """Visit the most precise leads that are left. Returns False if there are none."""
        known = [*self._newest().members, *self.record.members]
        endpoints = [url for url in self.endpoints if not any(_has_endpoint(member, url) for member in known)]
        endpoints = [url for url in endpoints if hostname_of(url) not in self.gone]
        found = {member.name for member in known} | {data.host.name for data in self.data if data.is_exact}
        for leads in (
            known,
            [KnownMember(name=url, peer_urls=(f"//{address_of(url)}",), client_urls=(url,)) for url in endpoints],
            [KnownMember(name=name) for name in self.host_names if name not in found],
            [] if known else [member for member in self.configured if not member.client_urls],
        ):
            new = {(lead.name, lead.peer_urls): lead for lead in leads if {lead.name, lead.id}.isdisjoint(self.gone)}
            if pending := [lead for place, lead in new.items() if place not in self.visited]:
                self.visited.update(new)
                self.data += [data for found_data in on_all(pending, self._examine) for data in found_data]
                while self.in_use:  # only this thread may use the client
                    lead, host = self.in_use.popitem()
                    self.data.append(_Data(lead, host, read_positions([host], or_ask=self.cluster)[0], is_exact=True))
                self._ask(url for member in self._newest().members for url in routes.member_urls(member.client_urls))
                return True
        return False

    def _examine(self, lead: KnownMember) -> list[_Data]:
        """A host that cannot be inspected gives no evidence. An operation that needs it reports why."""
        settings = self.session.connection.host_settings(lead.name)
        installation = inspect_installation(replace(lead, name=lead.name or lead.id), settings)
        is_exact = bool(installation.host.data_dir) or installation.installer.owns_files
        try:
            if isinstance(installation.problem, HostUnreachable):
                raise installation.problem
            hosts = [installation.host_with_data()] if is_exact else find_any_data(lead.name, lead.peer_urls, settings)
            positions = read_positions(hosts)
        except HostUnreachable as problem:
            self.unreachable[lead] = problem
            return []
        except FilesInUse:
            self.in_use[lead] = installation.host
            return []
        except Problem:
            return []
        server = installation.server
        name = lead.name if lead.name in self.host_names or server is None else server.name
        name = supervisor_of(installation.host).resolve_name(name)
        if is_exact and name not in ("", *self.endpoints) and positions[0].member_id:
            self.names[f"{positions[0].member_id:x}"] = name
        return [_Data(lead, host, position, is_exact) for host, position in zip(hosts, positions, strict=True)]

    # ---- weighing it

    def _logs(self, cluster_id: str) -> list[_Data]:
        return [data for data in self.data if data.position.has_log and data.cluster_id == cluster_id]

    def _lists(self) -> list[Membership]:
        return [*self.responses, *(data.membership for data in self.data if data.position.has_log)]

    def _weight(self, cluster_id: str) -> tuple[int, ...]:
        responses = [response for response in self.responses if response.cluster_id == cluster_id]
        logs = self._logs(cluster_id)
        exact = [data for data in logs if data.is_exact]
        in_file = {response.told_by for response in responses if response.source in self.endpoints}
        in_file |= {data.member_id for data in exact if self._is_in_file(data.lead)}
        anywhere = {response.told_by for response in responses} | {data.member_id for data in exact}
        listed = newest(found for found in self._lists() if found.cluster_id == cluster_id)
        return (
            cluster_id == self.session.recorded_id,
            bool(anywhere) or cluster_id == self.record.cluster_id,
            not logs or any(data.position.has_writes for data in logs),  # members may have restarted empty
            len(in_file),
            len(anywhere),
            # The cluster that a rebuild has replaced may survive on a removed member.
            max(self._rebuilds(exact), default=0),
            0 if listed is None else len(listed.members),
        )

    def _rebuilds(self, members: Sequence[_Data]) -> list[int]:
        """The revisions at which balsadm has started their data. The hosts are asked only if there are two clusters."""
        if len({listed.cluster_id for listed in self._lists()}) < 2:
            return []
        revisions = []
        for data in members:
            with suppress(Problem):  # like a host that cannot be inspected, it gives no evidence
                origin = read_origin(data.host)
                if origin is not None and origin.record is not None and origin.record.rebuilt_at is not None:
                    revisions.append(origin.record.rebuilt_at)
        return revisions

    def _is_in_file(self, lead: KnownMember) -> bool:
        return lead.name in self.host_names or any(_has_endpoint(lead, url) for url in self.endpoints)

    def _newest(self) -> Membership:
        """The newest member list of the selected cluster; empty without evidence."""
        ids = sorted({listed.cluster_id for listed in self._lists()})
        if not ids:
            return Membership()
        cluster_id = max(ids, key=lambda own: (self._weight(own), own == self.record.cluster_id))
        is_named, is_identified, *_ = self._weight(cluster_id)
        is_recorded = bool(self.session.recorded_id) and self.record.cluster_id == self.session.recorded_id
        if not is_named and (is_recorded or (self.record.members and not is_identified)):
            return Membership()  # the addresses belong to another cluster now, whose members are not to be followed
        own = [listed for listed in self._lists() if listed.cluster_id == cluster_id]
        return newest(own) or Membership(cluster_id=cluster_id)

    def _rival(self, listed: Membership) -> str:
        if not listed.cluster_id or listed.cluster_id == self.session.recorded_id:
            return ""
        weight = self._weight(listed.cluster_id)
        for data in self.data:
            if data.is_exact and data.position.has_writes and data.cluster_id not in ("0", listed.cluster_id):
                other = self._weight(data.cluster_id)
                is_listed = any(_is_same_place(member, self._own_entry(data)) for member in listed.members)
                if other == weight or (other[:-1] == weight[:-1] and not is_listed):
                    return data.cluster_id
        return ""

    def _named(self, listed: Membership) -> list[KnownMember]:
        """The members with their names. A list has a name only once its member has started and published it."""
        own = [other for other in (*self._lists(), self.record) if other.cluster_id == listed.cluster_id]
        published = {member.id: member for other in own for member in other.members if member.client_urls}
        seen = {data.member_id for data in self._logs(listed.cluster_id)} | {other.told_by for other in own}
        seen |= {member.id for member in self.record.members}
        members = []
        for member in listed.members:
            other = published.get(member.id, member)
            name = member.name or other.name or self.names.get(member.id, "")
            # A restore by etcd 3.4 leaves the old members in the db.
            twins = (twin for twin in listed.members if twin.id in seen and _is_same_place(twin, member))
            if member.id not in seen and any(twins):
                continue
            if name or any(data.member_id == member.id for data in self._logs(listed.cluster_id)):
                members.append(
                    replace(member, name=name or member.id, client_urls=member.client_urls or other.client_urls)
                )
        return members

    def _with_record(self, listed: Membership, members: Sequence[KnownMember]) -> list[KnownMember]:
        record, logs = self.record, self._logs(listed.cluster_id)
        if not listed.members:
            return list(record.members) if listed.cluster_id in ("", record.cluster_id) else self._still_in_file(())
        if record.cluster_id != listed.cluster_id:
            return [*members, *self._still_in_file(members)]
        if record.index <= max([listed.index, *(data.position.index for data in logs)]):
            return list(members)
        newer = [member for member in record.members if member.id not in self._removed(listed)]
        return [*newer, *(member for member in members if not any(_is_same_place(member, new) for new in newer))]

    def _still_in_file(self, members: Sequence[KnownMember]) -> list[KnownMember]:
        """The members of an earlier cluster that the cluster file still has as endpoints."""
        listed = [old for old in self.record.members if any(_has_endpoint(old, url) for url in self.endpoints)]
        return [old for old in listed if not any(_is_same_place(old, member) for member in members)]

    def _removed(self, listed: Membership) -> set[str]:
        return {member_id for data in self._logs(listed.cluster_id) for member_id in data.position.removed}

    def _own_entry(self, data: _Data) -> KnownMember:
        own = next((member for member in data.position.members if member.id == data.member_id), data.lead)
        return replace(own, name=own.name or self.names.get(data.member_id, ""))

    def _strays(self, listed: Membership, rival_id: str) -> list[KnownMember]:
        """Servers that are no members, but not their peers."""
        strays = [
            member
            for response in self.responses
            for member in response.members
            if response.cluster_id != listed.cluster_id and member.id == response.told_by
        ]
        logs = [data.position for data in self._logs(listed.cluster_id)]
        for data in self.data:
            has_split = data.position in logs and not all(has_same_history(data.position, log) for log in logs)
            if data.is_exact and (has_split or data.cluster_id == rival_id):
                strays.append(self._own_entry(data))
        return list({stray.name: stray for stray in strays if stray.name and stray.name not in listed.names}.values())

    def _surplus_endpoints(self, members: Sequence[KnownMember]) -> list[str]:
        """Endpoints that the members do not explain. One may be a proxy for a member that has no endpoint."""
        ids = {member.id for member in members}
        answered = {response.source for response in self.responses if response.told_by in ids}
        unmatched = [url for url in self.endpoints if not any(_has_endpoint(member, url) for member in members)]
        hidden = [member for member in members if not any(_has_endpoint(member, url) for url in self.endpoints)]
        unexplained = [url for url in unmatched if url not in answered]
        return unexplained if len(unexplained) > len(hidden) else []

    def _unexamined(self, listed: Membership, members: Sequence[KnownMember]) -> list[tuple[KnownMember, Problem]]:
        logs = [data.position for data in self._logs(listed.cluster_id)]
        is_complete = bool(logs) and covers_every_quorum(max(logs, key=lambda log: (log.term, log.index)), logs)
        removed, surplus = self._removed(listed), self._surplus_endpoints(members)
        former = [old for record in self.session.recorded for old in record.members if old.id in removed]
        replaced = [own for own in self.session.recorded if own.cluster_id != self.record.cluster_id]
        left_behind = (old for own in replaced for old in own.members)  # by a rebuild
        former += [old for old in left_behind if not any(_is_same_place(old, kept) for kept in self.record.members)]
        unexamined = []
        for lead, problem in self.unreachable.items():
            if lead.name in self.endpoints:
                is_needed = lead.name in surplus and not any(_has_endpoint(old, lead.name) for old in former)
                # Detected endpoints may come from `initial-cluster`, which still has the members that were removed.
                is_needed &= not (is_complete and self.session.connection.detected is not None)
                lead = replace(lead, name=hostname_of(lead.name))
            elif lead.id:  # it was added, and may have started since
                is_needed = not is_complete and lead in listed.members and all(lead.id != new.id for new in members)
                lead = replace(lead, name=lead.name or lead.id)
            else:
                is_needed = not is_complete and all(lead.name != other.name for other in (*members, *former))
            if is_needed:
                unexamined.append((lead, problem))
        return unexamined

    def _from_damaged_data(self) -> Membership:
        """The members in what can be salvaged of a data dir."""
        for data in self.data:
            if data.position.members:
                return Membership(members=tuple(member for member in data.position.members if member.name))
        for data in (data for data in self.data if data.position.fingerprint):
            with (
                scratch_dir(os.environ, "restores") as directory,
                suppress(Problem, OpsError),
            ):
                copy, scratch, path = (os.path.join(directory, name) for name in ("copy", "work", "db"))
                HostWork(data.host, "").fetch_data_dir(copy)
                salvage(copy, scratch, path)
                with open_view(path) as view:
                    if members := tuple(member for member in stored_members(view).members if member.name):
                        return Membership(members=members, source=data.host.name)
        return Membership()


def _has_endpoint(member: KnownMember, endpoint: str) -> bool:
    return address_of(endpoint) in map(address_of, member.client_urls)


def _is_same_place(first: KnownMember, second: KnownMember) -> bool:
    has_same_name = bool(first.name) and first.name == second.name
    return has_same_name or not set(first.peer_urls).isdisjoint(second.peer_urls)
