"""Before a repair discards a member's data, looks up a few writes to see whether the surviving data has its history.

A *sample* is the first and last few writes of a member's db file. There is one independent section for each kind of
surviving data. Each ends in a value that estimates the lost writes without further I/O.

    the repair keeps      what is looked up                           result
    one member's data     each other member's sample, in that data    KeptLog
    a snapshot            the snapshot's last write, in each member   KeptSnapshot
    the running cluster   the discarded member's sample, in it        KeptCluster

`positions` describe the files on `hosts`, in the same order. An unreachable host raises Problem.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import cycle

from balsad.balsadm.base.problem import Problem, ignored
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import DISK_WORK_S, on_all, visiting
from balsad.balsadm.survey.member_files.auth_and_leases import read_state
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions, stored_members
from balsad.balsadm.survey.member_files.remote_db import read_db
from balsad.balsadm.survey.member_files.sampled_writes import Sample, read_sample
from balsad.balsadm.survey.member_files.served_writes import look_up_in_member
from balsad.balsadm.survey.write_loss.kept_cluster import KeptCluster
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.balsadm.survey.write_loss.kept_snapshot import KeptSnapshot
from balsad.balsadm.survey.write_loss.snapshot_mark import LastRow, SnapshotMark, continues_snapshot
from balsad.errors import PermissionDeniedError, UserEmptyError
from balsad.server.offline.db_file import last_revision, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import schema
from balsad.server.storage.bolt import View

# ---- one member's data, the source, is kept


def with_samples(
    kept: KeptLog, hosts: Sequence[MemberHost], positions: Sequence[DataPosition], compare: Callable[[Sample], Sampled]
) -> KeptLog:
    """Add what the source has of each member's sample. `compare` looks up a sample in the source's db file.

    A member is *confirmed* if it shares the source's log, and its sample gives no reason to compare all its keys.
    """
    verdicts, confirmed = {}, set()
    for host, position in zip(hosts, positions, strict=True):
        if kept.needs_samples(position):
            verdicts[position.name] = compare(read_sample(host)).match  # the logs leave its history open
        elif position.has_applied_writes and not kept.is_source(position):
            # The logs already show what it loses. The sample only checks that an intact db file fits them.
            if position.db_reason or compare(read_sample(host)).match is Match.SAME:
                confirmed.add(position.name)
    return replace(kept, samples=verdicts, confirmed=frozenset(confirmed))


# ---- a snapshot is kept: `read_mark` while it is open, later `examine_snapshot`


def read_mark(view: View, *, is_partial: bool = False, salvaged_from: str = "") -> SnapshotMark:
    """Summarize a snapshot for the journal, so that members can be compared with it after the file is gone."""
    rows = FileBuckets("", view).scan(schema.KEY, last_revision(view).to_bytes(8), None, 1)
    key, value = rows[0] if rows else (b"", b"")
    return SnapshotMark(
        revision=max(1, store_revision(view)),
        member_ids=tuple(member.id for member in stored_members(view).members),
        last_row=key.hex(),
        last_row_crc=zlib.crc32(value),
        is_partial=is_partial,
        salvaged_from=salvaged_from,
        state=read_state(view).mark(),
    )


def examine_snapshot(
    mark: SnapshotMark, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]
) -> KeptSnapshot:
    """Check for each member whether its db file has the snapshot's last row."""

    def examine(member: tuple[MemberHost, DataPosition]) -> tuple[DataPosition, Match]:
        host, position = member
        row = _read_last_row(mark, host, position)
        return position, continues_snapshot(mark, position, row)

    members = list(zip(hosts, positions, strict=True))
    return KeptSnapshot(mark, on_all(members, examine))


def _read_last_row(mark: SnapshotMark, host: MemberHost, position: DataPosition) -> LastRow:
    """Look up the snapshot's last write in a member's db file."""
    has_reached_row = mark.last_row_revision <= position.db_revision  # a missing db file has revision 0
    if not mark.last_row or position.is_reported or not has_reached_row:
        return LastRow.UNREAD
    row = LastRow.UNREAD
    with ignored("system"):  # a damaged page ends the block
        value = read_db(host, lambda view: view.get(schema.KEY, bytes.fromhex(mark.last_row)))
        if value is None:
            row = LastRow.ABSENT
        else:
            row = LastRow.EQUAL if zlib.crc32(value) == mark.last_row_crc else LastRow.OTHER
    return row


# ---- the running cluster is kept


def examine_cluster(cluster: ClusterClient, host: MemberHost, member_id: int, position: DataPosition) -> KeptCluster:
    """Read the state of the cluster without one member, and look up that member's sampled writes in it."""
    if not position.has_data:  # there is nothing to compare
        return KeptCluster()
    sample = read_sample(host)

    def probe() -> list[MemberStatus] | None:
        cluster.serving(cluster.client.endpoints)  # they learn the commit index from this read
        members = [member for member in cluster.probe() if member_id != member.member.ID]
        return members if any(member.is_alive for member in members) else None

    others = cluster.until("members", probe)  # repeats it until another member is alive
    alive = [member for member in others if member.is_alive]
    # A member that has served a read has all committed writes, so the lowest of their revisions counts.
    # One with a higher revision may have a history of its own, which the leader does not send.
    served_revisions = [member.revision for member in alive if member.probe is not None and member.probe.served]
    revision = min(served_revisions) if served_revisions else max(member.revision for member in alive)
    listed_ids = {member_id, *(member.member.ID for member in others)}
    kept = KeptCluster(
        cluster_id=others[0].cluster_id,
        index=max(member.status.raftIndex for member in alive if member.status is not None),
        revision=revision,
        member_ids=frozenset(f"{member.member.ID:x}" for member in others),
        is_former_member=position.has_log and position.member_id not in listed_ids,
    )
    if kept.history(position) is Match.DIFFERENT:
        return kept  # samples could not change that
    endpoints = [member.endpoint for member in alive if member.revision == revision]
    sampled = _compare_with_cluster(cluster, sample.until(revision), endpoints)
    read_log = partial(_read_kept_log, cluster, max(alive, key=lambda member: member.is_healthy))
    return replace(kept, samples=sampled.match, has_last_write=sampled.has_last_write, read_log=read_log)


def _read_kept_log(cluster: ClusterClient, member: MemberStatus) -> DataPosition | None:
    """Read the log of a remaining member, without a prompt. None for a pod, or without access to its host."""
    connection = cluster.session.connection
    if connection.statefulset is None:
        known = KnownMember(name=member.name, peer_urls=tuple(member.member.peerURLs))
        with suppress(Problem, OSError), visiting(DISK_WORK_S):
            host = inspect_installation(known, connection.host_settings(member.name)).host
            log = read_positions([host])[0] if host.data_dir else None
            if log is not None and log.member_id == member.member.ID:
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

    return cluster.settled(compare) if sample.writes else Sampled()
