"""Finds the members that a rebuild has stopped and not added again, from the records on the hosts. It needs no journal.

The member list lacks them, so the rest looks like a healthy cluster. The records in the members' data and that of this
machine's server name the planned members (hosts/rebuild_record.py). A planned member that is no voter *waits*, unless
any record says that it has joined or was removed. Its own host must confirm that before `recover` adds it unasked.

The hosts' locks show whether an operation is still at work.

A server has one of two records (hosts/retirement.py). `records.retirement` replaces the data of a *retired* server,
which balsadm has stopped and keeps from starting. `records.settled` is stored inside a member's data.
`records.rebuild` is the rebuild's plan from either. A survey `is_thorough` if it visits all hosts and reads their data.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.identity import is_among, is_same_server
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.data_origin import SettledRecord
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.evidence import NotInstalled
from balsad.balsadm.hosts.local_clusters import find_installed
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.installers import Installer
from balsad.balsadm.hosts.rebuild_record import RebuildRecord, agreed_record
from balsad.balsadm.hosts.repair_lock import LockState
from balsad.balsadm.hosts.retirement import HostRecords, read_records
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import HostSkipped, on_all
from balsad.balsadm.survey.inputs import Depth, SurveyInputs
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.leads import unlisted_here
from balsad.balsadm.survey.member_search.member_hosts import inspect_member
from balsad.balsadm.survey.member_search.missing_members import LOWERED_STATES
from balsad.balsadm.survey.readings.cluster import Facts, OpenRepair, Unread
from balsad.balsadm.survey.readings.rebuild import (
    RetiredBecause,
    RetiredServer,
    UnfinishedRebuild,
    WaitingHost,
    WaitingMember,
)

_MISSED_RENEWALS: Final = 2
"""After so many, the holder of a lock is reported as interrupted. An operation still waits for the lock to expire."""


@dataclass(frozen=True, slots=True)
class ServerRecords:
    """The records of one server, or why they could not be read."""

    member: KnownMember
    installation: Installation
    records: HostRecords = field(default_factory=HostRecords)
    failure: Problem | None = None


def read_server(session: ClusterSession, member: KnownMember, found: Installation | None = None) -> ServerRecords:
    """Read the records on a server's host. `found` is its installation, if that is known. It can run in a thread."""
    installation = found or inspect_member(session, member)
    if isinstance(installation.problem, HostUnreachable) or not installation.host.data_dir:
        return ServerRecords(member, installation, failure=installation.problem)
    try:
        return ServerRecords(member, installation, read_records(installation.host))
    except Problem as problem:
        return ServerRecords(member, installation, failure=problem)


def read_cluster_record(
    session: ClusterSession, members: Sequence[KnownMember], cluster_id: str, joining: Sequence[KnownMember] = ()
) -> SettledRecord | None:
    """Combine what the hosts of a rebuilt cluster's members know about its origin. Unreadable ones are skipped.

    Of the `joining` servers, only a record that names this cluster counts: they may have the data of an earlier one.
    """
    if session.connection.statefulset is not None:
        return None
    servers = on_all([*members, *joining], lambda member: read_server(session, member))
    rebuild = agreed_record((server.records.rebuild for server in servers), cluster_id)
    for server in servers[: len(members)]:
        if (settled := server.records.settled) is not None and settled.rebuilt_at is not None:
            return replace(settled, rebuild=rebuild, is_control_plane_restarted=False)
    return None if rebuild is None else SettledRecord(revision=rebuild.revision, rebuild=rebuild)


def with_waiting_members(sources: SurveyInputs, facts: Facts, depth: Depth) -> Facts:
    """Add the unfinished rebuild, this machine's retired server, and an operation that runs on another machine."""
    session = sources.session
    local = on_all(_unlisted_local_servers(session, facts), lambda member: read_server(session, member))
    listed = []
    if facts.may_be_rebuilt:  # a member's revision is as high as those at which a rebuild starts
        listed = on_all(facts.members, lambda member: read_server(session, member, member.installation))
    record = agreed_record((server.records.rebuild for server in (*listed, *local)), _cluster_id(facts))
    facts = replace(facts, has_rebuild_record=record is not None)
    if record is not None:
        facts = _with_unfinished(sources, facts, record, listed, local, depth)
    facts = _with_local_server(sources, facts, local)
    if depth.is_thorough and facts.repair is None:
        facts = replace(facts, unpromoted=_unpromoted_learners(session, facts))
    if facts.state is not None and facts.waiting_names:
        facts = replace(facts, state=LOWERED_STATES.get(facts.state, facts.state))
    return facts


def _unpromoted_learners(session: ClusterSession, facts: Facts) -> tuple[str, ...]:
    names = []
    for member in facts.members:
        if member.is_learner and member.is_alive and member.has_name and member.name not in facts.waiting_names:
            settled = read_server(session, member, member.installation).records.settled
            if settled is not None and settled.is_voter:
                names.append(member.name)
    return tuple(names)


def _cluster_id(facts: Facts) -> str:
    """Return the ID that a member reports, or else that in the files of a stopped one."""
    ids = [member.cluster_id for member in facts.members if member.is_alive]
    positions = filter(None, (member.host.position for member in facts.members))
    ids += [f"{position.cluster_id:x}" for position in positions if position.cluster_id]
    return ids[0] if ids else ""


# ---- the rebuild


def _with_unfinished(
    sources: SurveyInputs,
    facts: Facts,
    record: RebuildRecord,
    listed: Sequence[ServerRecords],
    local: Sequence[ServerRecords],
    depth: Depth,
) -> Facts:
    """Add the members that the rebuild in `record` still waits for, and the control planes that it has not restarted.

    `listed` has the records of the listed members, and `local` those of this machine's unlisted servers.
    """

    def examine(member: KnownMember) -> ServerRecords | None:
        read = next((server for server in local if is_same_server(member, server.member)), None)
        return read or (read_server(sources.session, member) if depth.uses_ssh else None)

    recorded_members = [
        old for known in sources.session.recorded if known.cluster_id == record.cluster_id for old in known.members
    ]
    # Take the planned members, without those that any recorded member list has had as voters, or that are voters now.
    non_voters = record.after_joins(recorded_members).missing_from(facts.voters)
    waiting = []
    for member, server in zip(non_voters, on_all(non_voters, examine), strict=True):
        if server is not None and server.records.retirement is not None and server.records.retirement.is_removed:
            continue
        # It is no voter, so an entry in the member list can only be that of a learner.
        learner = next((other.name for other in facts.members if is_same_server(member, other)), "")
        if server is not None and not learner and _has_joined_and_left(server, record):
            continue
        host = _state_of_host(server, record, is_listed=bool(learner))
        waiting.append(WaitingMember(name=member.name, peer_url=member.peer_urls[0], host=host, learner=learner))

    # Only a thorough survey checks for Kubernetes control planes that still need their restart.
    serving = {member.name for member in facts.voters if member.is_alive} if depth.is_thorough else set()
    unrestarted = [server.member.name for server in listed if server.member.name in serving and _needs_restart(server)]
    if not waiting and not unrestarted:
        return facts
    unfinished = UnfinishedRebuild(
        operation=record.operation,
        machine=record.machine,
        cluster_id=record.cluster_id,
        waiting=tuple(waiting),
        control_planes=tuple(unrestarted),
        is_restore=record.is_restore,
    )
    repair = facts.repair or _running_operation(sources, [*local, *listed], depth)
    return replace(facts, unfinished_rebuild=unfinished, repair=repair)


def _has_joined_and_left(server: ServerRecords, record: RebuildRecord) -> bool:
    """Whether an unlisted server has joined the rebuilt cluster and was removed later, so that it does not wait.

    It must have data of that cluster. The data of a learner that balsadm has added, and never promoted, does not count.
    """
    if server.failure is not None or server.records.retirement is not None:
        return False
    with suppress(Problem, OSError):  # it then counts as unconfirmed
        (position,) = read_positions([server.installation.host])
        # balsadm leaves its record on each server that it adds. `position.members` is the list in the server's files.
        was_added_by_hand = server.records.rebuild is None
        was_voter = server.member.name not in record.after_joins(position.members).waiting
        return f"{position.cluster_id:x}" == record.cluster_id and (was_added_by_hand or was_voter)
    return False


def _state_of_host(server: ServerRecords | None, record: RebuildRecord, *, is_listed: bool) -> WaitingHost:
    """Classify the host of a waiting member. `server` is None if it was not visited."""
    if server is None or isinstance(server.failure, HostSkipped):
        return WaitingHost.NOT_VISITED
    failure, host_record = server.failure, server.records.rebuild
    if isinstance(failure, NotInstalled) or (isinstance(failure, HostUnreachable) and failure.may_be_lost):
        return WaitingHost.LOST
    # The host's own record must also say that this member waits for this cluster.
    agrees = (
        host_record is not None
        and host_record.cluster_id == record.cluster_id
        and server.member.name in host_record.waiting
    )
    # An unlisted server with data may have joined, and then have been removed by hand.
    has_expected_files = is_listed or server.records.retirement is not None
    return WaitingHost.READY if agrees and has_expected_files else WaitingHost.UNCONFIRMED


def _needs_restart(server: ServerRecords) -> bool:
    """Whether the server's host has a Kubernetes control plane that was not restarted after the rebuild."""
    settled = server.records.settled
    if settled is None or settled.rebuild is None or settled.is_control_plane_restarted:
        return False
    return _has_control_plane(server.installation)


def _has_control_plane(installation: Installation) -> bool:
    with suppress(Problem):  # the visit to its host reports that
        return installation.installer is Installer.KUBEADM and supervisor_of(installation.host).has_api_server()
    return False


def _running_operation(sources: SurveyInputs, servers: Sequence[ServerRecords], depth: Depth) -> OpenRepair | None:
    """Find an operation that is still at work, by a recently renewed lock on a host.

    One held lock is enough, because an operation takes those of all hosts. A thorough survey waits to see it
    renewed.
    """
    hosts = [server.installation.host for server in servers if server.records.rebuild is not None]
    limit_s = _MISSED_RENEWALS * TIMING.renew_s

    def is_recent(lock: LockState) -> bool:
        return bool(lock.text) and abs(lock.age_s) <= limit_s

    for host in hosts:
        with suppress(Problem):  # an operation would be refused by the lock itself
            store = supervisor_of(host).lock()
            first = lock = store.read()
            if not first.text:
                continue
            # Wait until the lock is renewed, which shows a living holder, or until it is too old.
            while depth.is_thorough and is_recent(lock) and lock.renewed_at == first.renewed_at:
                if lock is first:
                    sources.output.status("survey.awaits-lock", seconds=round(limit_s))
                time.sleep(2 * TIMING.poll_s)
                lock = store.read()
            # The lock's text is `USER@HOST TIME UTC #TOKEN`.
            return OpenRepair(id=lock.text.partition(" #")[0], is_running=True) if is_recent(lock) else None
    return None


# ---- this machine's server


def _unlisted_local_servers(session: ClusterSession, facts: Facts) -> list[KnownMember]:
    """List this machine's servers that are set up for the cluster, and are not among its members."""
    if session.connection.detected is not None:
        return list(filter(None, [unlisted_here(session, facts.members)]))
    # The cluster was not found through a local server. Search the installed ones for a present or past peer URL.
    known = [*facts.members, *(old for record in session.recorded for old in record.members)]
    peer_urls = {url for member in known for url in member.peer_urls}
    servers = []
    with suppress(Problem):  # this machine has no shell, and so no server that balsadm has retired
        for installed in find_installed():
            if peer_urls.intersection([*installed.peer_urls, *(url for _, url in installed.initial_peers)]):
                servers.append(KnownMember(name=installed.name, peer_urls=installed.peer_urls))
    return [server for server in servers if server.peer_urls and not is_among(server, facts.members)]


def _with_local_server(sources: SurveyInputs, facts: Facts, local: Sequence[ServerRecords]) -> Facts:
    """Record the state of this machine's unlisted server: it waits for the rebuild, is unreadable, or is retired.

    The last two are recorded only with a quorum, because the member list may be outdated without one.
    """
    for server in local:
        name, retirement = server.member.name, server.records.retirement
        if name in facts.waiting_names:
            # Do not also report it as a removed member: its data, if it has any, is only that of a learner.
            return replace(facts, removed_here=None)
        if server.failure is not None and facts.has_quorum:
            reason = sources.output.text.reason(server.failure.id, server.failure.facts)
            return replace(facts, unread=(*facts.unread, Unread(source="hosts", about=name, reason=reason)))
        if retirement is not None and facts.has_quorum:
            because = RetiredBecause.LEFT_OUT if facts.has_rebuild_record else RetiredBecause.UNKNOWN
            retired = RetiredServer(
                name=name,
                peer_url=server.member.peer_urls[0],
                reason=RetiredBecause.REMOVED if retirement.is_removed else because,
                has_control_plane=_has_control_plane(server.installation),
            )
            return replace(facts, retired_here=retired)
    return facts
