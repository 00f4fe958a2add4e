"""Leads an operation from a cluster to the data directory of a member. Works while no member responds.

    1. which members?      `list_members` for all, or `select_member` for the one that the operator has named
    2. on which hosts?     `inspect_members` or `inspect_member` find the unit, container or pod: an `Installation`
    3. with which data?    `refuse_host_of_another`, `report_data_dir` and `has_data` check and show what was found

Each operation calls the steps that it needs. None of them changes a host.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember, newest
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.files import is_directory
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.output.report import Detail
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.roster import Roster, choose_members, take_roster
from balsad.balsadm.texts import Note

# ---- 1. which members?


def list_members(
    session: ClusterSession, cluster: ClusterClient, *, with_unstarted: bool = False
) -> Sequence[KnownMember]:
    """List the members that have started at least once; without any data, those in the settings. Raises Problem.

    `with_unstarted` adds those that have not joined yet, each named by its ID.
    """
    roster = take_roster(session, cluster)  # from the API or, failing that, from the members' files
    if response := newest(roster.responses, roster.membership.cluster_id):
        session.check_cluster(response.cluster_id)  # raises if the cluster file has another ID
    members = [*choose_members(session, roster).members, *_possible_members(roster)]
    if not members:
        raise Problem("members-not-found", endpoints=", ".join(session.connection.endpoints))
    if not with_unstarted or not roster.membership.members:
        return members
    listed = (*roster.unstarted, *(response.members if response else ()))
    unstarted = {member.id: member for member in listed if not member.name and not is_among(member, members)}
    return [*members, *(replace(member, name=member.id) for member in unstarted.values())]


def _possible_members(roster: Roster) -> list[KnownMember]:
    """List the unreachable hosts that may have a further member, and for which a URL of that member is known.

    A mere name under `hosts` in the cluster file has no URL. A rebuild asks about those too (`old_hosts.py`).
    """
    return [member for member, _ in roster.unexamined if member.peer_urls]


def select_member(members: Sequence[MemberStatus], name: str) -> MemberStatus:
    """Find the member with this name or hexadecimal ID. Raises Problem unless there is exactly one."""
    matches = [member for member in members if member.is_called(name)]
    if not matches:
        raise Problem("no-such-member", code=USAGE, name=name, known=", ".join(member.name for member in members))
    if len(matches) > 1:
        ids = ", ".join(f"{member.member.ID:x}" for member in matches)
        raise Problem("member-ambiguous", code=USAGE, name=name, ids=ids)
    return matches[0]


# ---- 2. on which hosts?


def inspect_members(
    session: ClusterSession, cluster: ClusterClient, *, with_unstarted: bool = False
) -> list[Installation]:
    """Ask the host of every member. Raises Problem if the members cannot be determined."""
    members = list_members(session, cluster, with_unstarted=with_unstarted)
    return on_all(members, lambda member: inspect_member(session, member))


def inspect_member(session: ClusterSession, member: KnownMember, *, ssh: str | None = None) -> Installation:
    """Find out how a member is installed. `ssh` overrides where its host is reached."""
    settings = session.connection.host_settings(member.name)
    if ssh is not None:
        settings["ssh"] = ssh
    return inspect_installation(member, settings)


# ---- 3. with which data?


def refuse_host_of_another(host: MemberHost, member: MemberStatus, others: Sequence[MemberStatus]) -> None:
    """Raises Problem if the etcd that was found is another member: a line of the cluster file may be a copy."""
    foreign_urls = set(host.client_urls) - set(member.member.clientURLs)
    for other in others:
        if foreign_urls.intersection(other.member.clientURLs):
            facts = {"member": member.name, "host": host.place, "path": host.data_dir, "other": other.name}
            raise Problem("host-of-another", code=REFUSED, **facts)


def report_data_dir(output: Reporter, host: MemberHost) -> None:
    """Report a member's data dir and where that setting was found, unless it comes from the cluster file."""
    if not host.source:
        return
    fields = {"member": host.name, "host": host.place, "path": host.data_dir, "source": host.source}
    output.add_situation(Detail(Note("recover.data-lost" if host.is_lost else "recover.data", fields)))


def has_data(host: MemberHost) -> bool:
    """Whether the member's data directory has data. Raises Problem."""
    try:
        return is_directory(machine_of(host), f"{host.data_dir}/member")
    except FilesInUse:  # its pod runs on them
        return True
