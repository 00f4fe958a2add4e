"""Finds the servers that a rebuild must stop, and their hosts. Changes nothing.

An old member that is overlooked may have the newest data, or keep serving old data beside the new cluster. So each one
must be reached, unless the operator has declared it lost with --gone.

The *roster* is the member list that the running members, their files and balsadm's records yield together. With
--members, the operator gives the list instead, for example to restore onto new hosts.

The planner calls `detect_members`, and then `find_hosts`:

    the member                      without --gone                   with --gone
    responds                        is stopped                       refused
    is down, on a reachable host    is stopped                       is left behind
    has a host that is down         refused, and --gone is offered   is left behind
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import date
from functools import cached_property
from typing import NamedTuple

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember, Membership, newest
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD, quorum_of
from balsad.balsadm.hosts.detection import with_defined_members
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.certs.expiry import expired_at
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.rebuild.planning.request import RebuildRequest
from balsad.balsadm.operations.rebuild.refusals.distributions import refuse_distribution
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.configured import configured_members
from balsad.balsadm.survey.member_search.member_hosts import inspect_member
from balsad.balsadm.survey.member_search.roster import Roster, take_roster
from balsad.balsadm.survey.member_search.roster_evidence import has_endpoint
from balsad.balsadm.survey.member_search.waiting_members import read_cluster_record
from balsad.balsadm.survey.table.actions import MoveToAddress


class HostSilent(Problem):
    """A host does not respond, and the operator has not declared it lost."""


class FoundMembers(NamedTuple):
    membership: Membership
    """The members whose servers are stopped or gone."""
    roster: Roster
    """The evidence for them. It is empty with --members."""


@dataclass(kw_only=True)
class HostFinder:
    """All methods raise Problem."""

    session: ClusterSession
    output: Reporter
    cluster: ClusterClient
    request: RebuildRequest
    _warned_about: set[KnownMember] = field(default_factory=set, init=False)
    """The members are detected before and after the confirmation prompt, but each warning is printed once."""

    # ---- members

    def detect_members(self, fallback: Membership | None, access: FileAccess | None = None) -> FoundMembers:
        """Return --members; or else the roster, with the other servers that must stop; or else `fallback`.

        With `access`, the operator is asked whether the files of running pods may be opened as evidence.
        """
        if self.request.names_members:
            return FoundMembers(self.request.members, Roster())
        gone = self.request.action.gone
        roster = take_roster(self.session, self.cluster, gone)
        # `in_use`: running pods, whose files were not read.
        if roster.in_use and access is not None and access.open_unless_dry_run(roster.in_use):
            roster = take_roster(self.session, self.cluster, gone)

        old_cluster = roster.membership if roster.membership.members else fallback and self._with_names(fallback)
        if old_cluster is None or not old_cluster.members:  # no db file is left, or `etcdctl backup` has removed them
            old_cluster = Membership(members=tuple(configured_members(self.session)))
        if not old_cluster.members:
            raise Problem("no-members-known", code=USAGE, name=self.session.connection.label)
        self._refuse_gone_that_responds(old_cluster, roster)
        if roster.unexamined:  # hosts that could not be read, each with its failure
            _, first_failure = roster.unexamined[0]
            raise self._host_refusal(first_failure, [member.name for member, _ in roster.unexamined])

        # A fix by hand can drop a server from the member list and leave it running with its data: a stray.
        other_servers = (
            *self._peers_of_source(roster),
            *roster.strays,
            *roster.declared_gone,
            *self._waiting(old_cluster),
        )
        unlisted = {member.name: member for member in other_servers if member.name not in old_cluster.names}
        members = sorted((*old_cluster.members, *unlisted.values()), key=lambda member: member.name)
        self._warn_of_unreadable_hosts(roster, members)
        self._warn_of_loopback_urls(roster)
        return FoundMembers(with_defined_members(replace(old_cluster, members=tuple(members))), roster)

    def _with_names(self, listed: Membership) -> Membership:
        """Give the members that a snapshot has without a name the one in the settings on their hosts."""

        def named(member: KnownMember) -> KnownMember:
            is_asked = not member.own_name and member.id not in self.request.action.gone
            server = inspect_member(self.session, member).server if is_asked else None
            return member if server is None else replace(member, name=server.name)

        return replace(listed, members=tuple(on_all(listed.members, named)))

    def _waiting(self, known: Membership) -> list[KnownMember]:
        """List the members that an earlier rebuild has stopped and not added. No member list has them."""
        if known.index < REVISIONS_AHEAD:  # a rebuild also raises the Raft index
            return []
        present = [member for member in known.members if member.name not in self.request.action.gone]
        former = []
        if not present and (config := self.session.connection.cluster):  # only the hosts that wait have the record
            former = [member for listed in self.session.recorded[-2:] for member in listed.members]
            former += [KnownMember(name=name) for name in config.settings.get("hosts", {})]
        former = [member for member in former if member.name not in known.names]
        record = read_cluster_record(self.session, present, known.cluster_id, former)
        return [] if record is None or record.rebuild is None else record.rebuild.missing_from(known.members)

    def _warn_of_unreadable_hosts(self, roster: Roster, members: Sequence[KnownMember]) -> None:
        """Name, once, each host that may hide a further server. The members' own hosts are checked by `find_hosts`."""
        for place, problem in roster.unreadable:
            is_member_endpoint = any(has_endpoint(member, url) for member in members for url in place.client_urls)
            if is_among(place, members) or is_member_endpoint or place in self._warned_about:
                continue
            self._warned_about.add(place)
            reason = self.output.text.reason(problem.id, problem.facts)
            self.output.add_note("recover.host-unsearched", name=place.name or place.id, reason=reason)

    def _warn_of_loopback_urls(self, roster: Roster) -> None:
        """Name the peer URL at which a voter from another host could never join. The new cluster keeps it."""

        def is_local(member: KnownMember) -> bool:
            return all(is_loopback(hostname_of(url)) for url in member.peer_urls)

        if all(map(is_local, roster.unstarted)):
            return
        for member in filter(is_local, roster.membership.members):
            if member.peer_urls and member not in self._warned_about:
                self._warned_about.add(member)
                remedy = MoveToAddress(member.name, "ADDRESS").line
                self.output.find(
                    "peer-url", about=member.name, remedy=remedy, state="loopback", url=member.peer_urls[0]
                )

    def _peers_of_source(self, roster: Roster) -> list[KnownMember]:
        """Return the members that the chosen source lists. It may be in another cluster than the endpoints."""
        source = self.request.source_member
        for response in roster.responses:
            if source and _name_of_responder(response, response.members) == source:
                return [member for member in response.members if member.name]
        return []

    def _refuse_gone_that_responds(self, known: Membership, roster: Roster) -> None:
        """Refuse --gone for a member that still responds. It would not be stopped, and its data would be ignored."""
        for response in roster.responses:
            name = _name_of_responder(response, known.members)
            if response.cluster_id == known.cluster_id and name in self.request.action.gone:
                raise Problem("gone-answers", code=REFUSED, name=name, endpoint=response.source).suggest(
                    balsadm("doctor")
                )

    def as_recorded(self, member: KnownMember) -> KnownMember:
        """Return the recorded member of this name, if there is one. Unlike --members, it has an ID and client URLs."""
        recorded = self.session.recorded[-1].members if self.session.recorded else ()
        return next((known for known in recorded if known.name == member.name), member)

    # ---- old members that --members leaves out

    @cached_property
    def serving_lists(self) -> list[Membership]:
        """The member lists at the endpoints that had a quorum during the first plan."""
        return self.cluster.memberships(self.cluster.serving(self.cluster.client.endpoints))

    def unlisted_majority(self, hosts: Sequence[MemberHost]) -> list[KnownMember]:
        """Return the old voters that are on none of these hosts, if they could form a quorum by themselves.

        If --members names only new hosts, for example, the whole old cluster could keep serving beside the new one.
        """
        if not self.request.names_members:
            return []
        member_lists = [*self.serving_lists, *self.session.recorded[-1:]]
        if recorded_id := self.session.recorded_id:  # the cluster file says which cluster is meant
            member_lists = [listed for listed in member_lists if listed.cluster_id == recorded_id]
        old = newest(member_lists)
        if old is None:
            return []
        voters = [member for member in old.members if not member.is_learner]
        stopped_urls = {url for host in hosts for url in (*host.peer_urls, *host.client_urls)}
        unlisted = [voter for voter in voters if stopped_urls.isdisjoint((*voter.peer_urls, *voter.client_urls))]
        return unlisted if len(unlisted) >= quorum_of(len(voters)) else []

    # ---- hosts

    def find_hosts(self, members: Sequence[KnownMember], roster: Roster) -> list[MemberHost]:
        """Return the host of each member. A refusal names all hosts that do not respond, not only the first."""

        def attempt(member: KnownMember) -> MemberHost | HostSilent:
            try:
                return self.find_host(member, members, roster)
            except HostSilent as problem:
                return problem

        results = on_all(members, attempt)
        silent = [result for result in results if isinstance(result, HostSilent)]
        if silent:
            raise self._host_refusal(silent[0], [str(problem.facts["member"]) for problem in silent])
        return [result for result in results if isinstance(result, MemberHost)]

    def find_host(self, member: KnownMember, everyone: Sequence[KnownMember], roster: Roster) -> MemberHost:
        """Return the host of one member of `everyone`, if balsadm may replace its data."""
        member = replace(member, id=member.id or self.as_recorded(member).id)
        settings = self.session.connection.host_settings(member.name)
        installation = inspect_installation(member, settings, has_new_address=self.request.names_members)
        # With --members, the plan of the relocation checks the certificates.
        if not self.request.names_members and (expiry := expired_at(installation)) is not None:
            raise Problem(
                "certificate-ended", code=REFUSED, name=member.name, date=date.fromtimestamp(expiry).isoformat()
            )
        try:
            if installation.installer.owns_files:  # k3s or a similar product
                self._refuse_distribution(everyone, roster)
            return installation.require_control(Task.RESTORE)
        except HostUnreachable as problem:
            raise self._host_refusal(problem, [member.name]) from problem

    def _refuse_distribution(self, members: Sequence[KnownMember], roster: Roster) -> None:
        """Refuse the members of k3s or a similar product with that product's own procedure."""
        response = newest(roster.responses, self.session.recorded_id)
        responding = None if response is None else _name_of_responder(response, members)
        refuse_distribution(
            on_all(members, lambda member: inspect_member(self.session, member)),
            export=self.request.export,
            chosen=self.request.source_member,
            responding=responding or "",
        )

    def _host_refusal(self, failure: Problem, names: Sequence[str]) -> Problem:
        """Return the refusal for hosts that were not reached. It offers --gone, unless only the login has failed."""
        if isinstance(failure, HostUnreachable) and not failure.may_be_lost:
            return failure.as_refusal()
        name_list, retry = ",".join(names), self.output.retry_with()
        problem = HostSilent("host-silent", code=REFUSED, **failure.facts | {"member": name_list})
        return problem.suggest(retry, retry.with_arguments(f"--gone={name_list}"))


def _name_of_responder(response: Membership, members: Sequence[KnownMember]) -> str | None:
    """Return the name of the member that has sent this member list; None if it is not among `members`."""
    return next((member.name for member in members if member.id == response.responder_id), None)
