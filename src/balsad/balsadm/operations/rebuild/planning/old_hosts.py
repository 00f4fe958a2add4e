"""Finds the hosts of the servers that a rebuild must stop, which `survey/member_search` lists. Changes nothing.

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
from balsad.balsadm.survey.member_search.leads import has_endpoint
from balsad.balsadm.survey.member_search.member_hosts import inspect_member
from balsad.balsadm.survey.member_search.old_servers import (
    list_old_servers,
    name_of_responder,
    unstopped_majority,
    with_names,
)
from balsad.balsadm.survey.member_search.roster import Roster, choose_members, take_roster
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

        old_cluster = choose_members(
            self.session, roster, lambda: with_names(self.session, fallback or Membership(), gone)
        )
        if not old_cluster.members:
            raise Problem("no-members-known", code=USAGE, name=self.session.connection.label)
        self._refuse_gone_that_responds(old_cluster, roster)
        if roster.unexamined:  # hosts that could not be read, each with its failure
            _, first_failure = roster.unexamined[0]
            raise self._host_refusal(first_failure, [member.name for member, _ in roster.unexamined])

        members = list_old_servers(self.session, roster, old_cluster, gone, self.request.source_member)
        self._warn_of_unreadable_hosts(roster, members)
        self._warn_of_loopback_urls(roster)
        return FoundMembers(with_defined_members(replace(old_cluster, members=members)), roster)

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

    def _refuse_gone_that_responds(self, known: Membership, roster: Roster) -> None:
        """Refuse --gone for a member that still responds. It would not be stopped, and its data would be ignored."""
        for response in roster.responses:
            name = name_of_responder(response, known.members)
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
        return unstopped_majority(self.session, self.serving_lists, hosts)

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
        responding = None if response is None else name_of_responder(response, members)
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
