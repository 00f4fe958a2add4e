"""Builds the action that makes a new cluster from one copy of the data.

`best_source.py` and `history_repair.py` call it once the copy is chosen. `rebuild_from` selects the command:

    an intact server                      `recover quorum` or `recover reset`, as the caller says
    the backups                           `restore latest`
    a damaged member, without a quorum    `recover data`
    anything else                         `restore PATH`

`reunited_members` supplies its `--members`. A second cluster is a running server with a history of its own.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy
from balsad.balsadm.survey.readings.host import DataState
from balsad.balsadm.survey.table.actions import (
    Rebuild,
    RestoreCopy,
    SalvageData,
)
from balsad.balsadm.survey.table.case import (
    Case,
    names_of,
)


def rebuild_from(case: Case, source: str, from_server: type[Rebuild]) -> Rebuild:
    """Choose the kind of rebuild that can read `source`. `from_server` is the kind for the data of an intact server."""
    facts = case.facts
    if any(second_cluster.name == source for second_cluster in facts.second_clusters):
        return from_server(source)

    copy = _find_copy(facts, source)
    if copy is None:  # a file that only the operator knows
        return RestoreCopy(source)
    if copy.kind is CopyKind.BACKUP:
        # If a cluster serves, its guard may begin a new timeline, which changes what `latest` means.
        needs_timeline = case.can_serve or source != "latest"
        return RestoreCopy("latest", timeline=copy.timeline if needs_timeline else "")
    if copy.is_server and not copy.is_damaged:
        return from_server(source)
    if copy.kind is CopyKind.MEMBER and not facts.has_quorum:  # it is damaged; `recover data` needs an outage
        needs_name = len(facts.members) > 1
        return SalvageData(source) if needs_name else SalvageData()
    return RestoreCopy(copy.usable_path, ssh=copy.ssh)


def _find_copy(facts: Facts, name: str) -> DataCopy | None:
    for member in facts.members:
        if member.name == name:
            return member_copy(facts, member)
    return facts.copy_named(name)


def member_copy(facts: Facts, member: Server) -> DataCopy:
    """Return a member's data as a copy: as the survey has compared it, or else as the member or its host reports it."""
    compared = facts.copy_named(member.name)
    if compared is not None:
        return compared
    copy = DataCopy(
        kind=CopyKind.MEMBER,
        name=member.name,
        is_running=member.responds,
        is_damaged=member.host.data is DataState.DAMAGED,
    )
    revision = member.known_revision
    return copy if revision is None else replace(copy, revision=revision)


def reunited_members(facts: Facts, servers: Sequence[DataCopy]) -> tuple[str, ...]:
    """List the cluster's members together with these other servers and their peers, for `--members`.

    The result is empty if the member lists lead the planner to all of them anyway.

    Example: after --force-new-cluster, n1 lists only itself. A rebuild from the stopped n2 brings back its peer n3 too.
    """
    if _are_in_member_lists(facts, servers):
        return ()
    names = {copy.name for copy in servers}.union(names_of(facts.members))
    their_peer_urls = {url for copy in servers for url in copy.peers}

    joining = []
    for server in facts.installed:  # set up for this cluster, at peer URLs that the member list lacks
        if server.name in names or their_peer_urls.intersection(server.peer_urls):
            joining.append(server)
    for copy in servers:
        if copy.peer_url:  # set only if the member list lacks its name
            joining.append(KnownMember(name=copy.name, peer_urls=(copy.peer_url,)))
    return member_entries(facts, joining)


def _are_in_member_lists(facts: Facts, servers: Sequence[DataCopy]) -> bool:
    """Whether each server is a listed member, or belongs to a second cluster that shares an address with this one."""
    if any(second_cluster.is_apart for second_cluster in facts.second_clusters):
        return False  # only the settings on its host lead to it
    unlisted = {copy.name for copy in servers if copy.peer_url}
    return unlisted <= {second_cluster.name for second_cluster in facts.second_clusters}


def member_entries(facts: Facts, servers: Sequence[KnownMember]) -> tuple[str, ...]:
    """Format the named members and these servers as NAME=URL. A server's URLs replace those listed for its name."""
    peer_urls = {member.name: member.peer_urls for member in facts.members if member.has_name}
    for server in servers:
        peer_urls[server.name] = server.peer_urls
    return tuple(f"{name}={url}" for name in sorted(peer_urls) for url in peer_urls[name])
