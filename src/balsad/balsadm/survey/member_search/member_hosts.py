"""The members of a cluster with their hosts and servers. Works while no member responds.

These are independent helpers for the commands that work on the members' hosts. An `Installation` is a member's unit,
container or pod, with its settings. The roster is the member list from the API or, failing that, from the files.
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember, newest
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.files import is_directory
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import FilesInUse, machine_of, on_all
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_search.configured import configured_members
from balsad.balsadm.survey.member_search.roster import take_roster


def inspect_members(session: ClusterSession, cluster: ClusterClient) -> list[Installation]:
    """Ask the host of every member. Raises Problem if the members cannot be determined."""
    return on_all(list_members(session, cluster), lambda member: inspect_member(session, member))


def inspect_member(session: ClusterSession, member: KnownMember, *, ssh: str | None = None) -> Installation:
    """Find out how a member is installed. `ssh` overrides where its host is reached."""
    settings = session.connection.host_settings(member.name)
    if ssh is not None:
        settings["ssh"] = ssh
    return inspect_installation(member, settings)


def list_members(session: ClusterSession, cluster: ClusterClient) -> Sequence[KnownMember]:
    """List the members that have started at least once; without any data, those in the settings. Raises Problem."""
    endpoints = session.connection.endpoints
    roster = take_roster(session, cluster)
    if live := newest(roster.responses, roster.membership.cluster_id):
        session.check_cluster(live.cluster_id)  # raises if the cluster file has another ID
    if roster.membership.members:
        # An unreachable host may have a member too, so an operation must not overlook it.
        unexamined = [member for member, _ in roster.unexamined if member.peer_urls]
        return [*roster.membership.members, *unexamined]
    if not (configured := configured_members(session)):
        raise Problem("members-not-found", endpoints=", ".join(endpoints))
    return configured


def select_member(members: Sequence[MemberStatus], name: str) -> MemberStatus:
    """Find the member with this name or hexadecimal ID. Raises Problem unless there is exactly one."""
    matches = [member for member in members if name in (member.member.name, f"{member.member.ID:x}")]
    if not matches:
        raise Problem("no-such-member", code=USAGE, name=name, known=", ".join(member.name for member in members))
    if len(matches) > 1:
        ids = ", ".join(f"{member.member.ID:x}" for member in matches)
        raise Problem("member-ambiguous", code=USAGE, name=name, ids=ids)
    return matches[0]


def refuse_host_of_another(host: MemberHost, member: MemberStatus, others: Sequence[MemberStatus]) -> None:
    """Raises Problem if the etcd that was found is another member: a line of the cluster file may be a copy."""
    foreign_urls = set(host.client_urls) - set(member.member.clientURLs)
    for other in others:
        if foreign_urls.intersection(other.member.clientURLs):
            facts = {"member": member.name, "host": host.place, "path": host.data_dir, "other": other.name}
            raise Problem("host-of-another", code=REFUSED, **facts)


def report_data_dir(output: Output, host: MemberHost) -> None:
    """Print a member's data dir and where that setting was found, unless it comes from the cluster file."""
    if not host.source:
        return
    if host.is_lost:
        text_id = "recover.data-lost"
    else:
        text_id = "recover.data"
    output.say(text_id, member=host.name, host=host.place, path=host.data_dir, source=host.source)


def has_data(host: MemberHost) -> bool:
    """Whether the member's data directory has data. Raises Problem."""
    try:
        return is_directory(machine_of(host), f"{host.data_dir}/member")
    except FilesInUse:  # its pod runs on them
        return True
