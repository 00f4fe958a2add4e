"""Before a repair discards a member's data, looks up a few writes to see whether the surviving data has its history.

A *sample* is the first and last few writes of a member's db file. The results need no further I/O.

    the repair keeps      what is looked up                           result
    one member's data     each other member's sample, in that data    KeptLog
    the running cluster   the discarded member's sample, in it        KeptCluster

`positions` describe the files on `hosts`, in the same order. An unreachable host raises Problem.

A position summarizes how far a member's files reach. The results are estimates (`Kept`). The data gate uses them to
find what a member would lose.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import cycle

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.placement import lacks_log
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, visiting
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Sampled
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_files.sampled_writes import Sample, read_sample
from balsad.balsadm.survey.member_files.served_writes import look_up_in_member
from balsad.balsadm.survey.member_search.waiting_members import read_cluster_record
from balsad.balsadm.survey.write_loss.kept_cluster import KeptCluster
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.errors import PermissionDeniedError, UserEmptyError

# ---- one member's data, the source, is kept


def with_samples(
    kept: KeptLog, hosts: Sequence[MemberHost], positions: Sequence[DataPosition], compare: Callable[[Sample], Sampled]
) -> KeptLog:
    """Add what the source has of each member's sample. `compare` looks up a sample in the source's db file."""
    samples = {}
    for host, position in zip(hosts, positions, strict=True):
        # The source needs no sample, unless its log has grown since the new data was made from it.
        is_unchanged_source = kept.is_source(position) and position.end == kept.source.end
        if position.has_writes and not is_unchanged_source:
            samples[position.name] = compare(read_sample(host)).match
    return replace(kept, samples=samples)


# ---- the running cluster is kept


def examine_cluster(cluster: ClusterClient, host: MemberHost, member_id: int, position: DataPosition) -> KeptCluster:
    """Read the state of the cluster without one member, and look up that member's sampled writes in it.

    `host`, `member_id` and `position` are those of the member whose data is discarded.
    """
    # Unreadable files of a member that has never joined may be an earlier cluster's, so the loss is unknown.
    if _hides_history(position) and _has_never_joined(cluster, member_id):
        return KeptCluster(is_unidentified=True)
    if not position.has_data:  # there is nothing to compare
        return KeptCluster()
    sample = read_sample(host)

    def probe() -> list[MemberStatus] | None:
        """Return the statuses of the other members; None if none of them is alive."""
        cluster.serving(cluster.client.endpoints)  # a linearizable read brings them up to date
        members = [member for member in cluster.probe() if member_id != member.member.ID]
        return members if any(member.is_alive for member in members) else None

    others = cluster.until("members", probe)  # repeats it until another member is alive
    alive = [member for member in others if member.is_alive]
    # Determine the cluster's revision. Every member that has served a read has all committed writes, so the lowest of
    # their revisions counts. A higher one may include writes of its own, which the leader would never send to others.
    served_revisions = [member.revision for member in alive if member.probe is not None and member.probe.served]
    revision = min(served_revisions) if served_revisions else max(member.revision for member in alive)
    listed_ids = {member_id, *(member.member.ID for member in others)}
    kept = KeptCluster(
        cluster_id=others[0].cluster_id,
        index=max(member.status.raftIndex for member in alive if member.status is not None),
        revision=revision,
        member_ids=frozenset(f"{member.member.ID:x}" for member in others),
        # The files have a member ID that the cluster no longer lists.
        is_former_member=position.has_log and position.member_id not in listed_ids,
        # A rebuild raises the revision by at least REVISIONS_AHEAD, so a lower one rules it out.
        precedes_rebuild=revision >= REVISIONS_AHEAD and _precedes_rebuild(cluster, alive, position),
    )
    # Look up only the sampled writes up to that revision, at the members that are exactly there.
    endpoints = [member.endpoint for member in alive if member.revision == revision]
    sampled = _compare_with_cluster(cluster, sample.until(revision), endpoints)
    read_log = partial(_read_kept_log, cluster, max(alive, key=lambda member: member.is_healthy))
    return replace(kept, samples=sampled.match, has_last_write=sampled.has_last_write, read_log=read_log)


def _precedes_rebuild(cluster: ClusterClient, members: Sequence[MemberStatus], position: DataPosition) -> bool:
    """Whether the files are of the cluster that a rebuild has replaced, and are not ahead of that rebuild's source.

    The rebuild has left a record on the hosts of `members`, with the old cluster's ID and the revision of its source.
    """
    if position.cluster_id in (0, members[0].cluster_id):  # 0: without a log, the ID is unknown
        return False
    known = [KnownMember(name=member.name, peer_urls=tuple(member.member.peerURLs)) for member in members]
    with visiting(DISK_WORK_S):
        record = read_cluster_record(cluster.session, known, f"{members[0].cluster_id:x}")
    if record is None or record.source_revision is None:
        return False
    replaced_id = record.rebuild.replaced_id if record.rebuild else ""  # empty if the record does not say
    return replaced_id in ("", f"{position.cluster_id:x}") and position.revision <= record.source_revision


def _hides_history(position: DataPosition) -> bool:
    """Whether the files may have held writes that damage now hides.

    That is so if no readable file shows a write, and the db file or the log is damaged. An empty db file proves nothing
    beside a damaged log, because etcd replaces a missing db file with an empty one.
    """
    if position.has_log or position.has_applied_writes or not position.has_files:
        return False
    # The db file is damaged, or there is a log although it could not be read.
    return bool(position.db_reason) or not lacks_log(position.fingerprint)


def _has_never_joined(cluster: ClusterClient, member_id: int) -> bool:
    """Whether the cluster lists this member without client URLs.

    A member publishes them through Raft when it joins. A restore or a new installation clears them.
    """
    return any(member_id == status.member.ID and not status.member.clientURLs for status in cluster.probe())


def _read_kept_log(cluster: ClusterClient, member: MemberStatus) -> DataPosition | None:
    """Read the log of a remaining member, without a prompt. None for a pod, or without access to its host."""
    connection = cluster.session.connection
    if connection.statefulset is None:
        known = KnownMember(name=member.name, peer_urls=tuple(member.member.peerURLs))
        with suppress(Problem, OSError), visiting(DISK_WORK_S):
            host = inspect_installation(known, connection.host_settings(member.name)).host
            if host.data_dir and (log := read_positions([host], whole_log=True)[0]).member_id == member.member.ID:
                return log
    return None


def _compare_with_cluster(cluster: ClusterClient, sample: Sample, endpoints: Sequence[str]) -> Sampled:
    """Look up a sample, at another endpoint after each failure. Without the permission, the verdict is UNKNOWN."""
    alternating = cycle(endpoints)

    def compare() -> Sampled:
        try:
            return cluster.at(next(alternating), lambda client: look_up_in_member(sample, client, cluster.timeout_s))
        except (PermissionDeniedError, UserEmptyError):
            return Sampled()

    return cluster.settled(compare)
