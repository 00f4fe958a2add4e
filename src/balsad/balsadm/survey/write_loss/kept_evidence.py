"""Reads what kept_data.py needs besides the members' positions. It decides nothing. All functions raise Problem."""

from __future__ import annotations

import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import cycle

from balsad.balsadm.base.problem import Problem, ignored
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.member_files.auth_and_leases import read_state
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions, stored_members
from balsad.balsadm.survey.member_files.remote_db import plausible_revision, read_db
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_in_db, look_up_in_member, read_sample
from balsad.balsadm.survey.write_loss.kept_data import (
    KeptCluster,
    KeptLog,
    KeptSnapshot,
    LastRow,
    SnapshotMark,
    continues_snapshot,
    write_mark,
)
from balsad.errors import PermissionDeniedError, UserEmptyError
from balsad.server.offline.db_file import last_revision, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import schema
from balsad.server.storage.bolt import View


def with_samples(
    kept: KeptLog, hosts: Sequence[MemberHost], positions: Sequence[DataPosition], compare: Callable[[Sample], Sampled]
) -> KeptLog:
    """`compare` looks a sample up in the source's db file."""
    samples, confirmed = {}, set()
    for host, position in zip(hosts, positions, strict=True):
        if kept.needs_samples(position):
            sampled = compare(read_sample(host))
            samples[position.name] = sampled.match
            if sampled.has_last_write:
                confirmed.add(position.name)
        elif position.db_revision > 1 and not kept.is_source(position):
            if compare(read_sample(host)).match is not Match.DIFFERENT:
                confirmed.add(position.name)
    return replace(kept, samples=samples, confirmed=frozenset(confirmed))


def read_mark(view: View, *, is_partial: bool = False, salvaged_from: str = "") -> SnapshotMark:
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


def with_earlier_members(mark: SnapshotMark, view: View, hosts: Sequence[MemberHost]) -> SnapshotMark:
    """A member that is behind a snapshot lacks its last row. So its own writes are looked up while `view` is open."""
    earlier = []
    for host in hosts:
        with suppress(Problem):  # the data gate reports a host or a file that cannot be read
            if not 1 < (read_db(host, plausible_revision) or 0) < mark.revision:
                continue
            (position,) = read_positions([host])
            # An only voter is behind no snapshot of its own history.
            is_behind = position.revision < mark.revision and len(position.voters) > 1
            if is_behind and (sampled := look_up_in_db(read_sample(host), view)).match is Match.SAME:
                is_confirmed = sampled.has_last_write and position.has_exact_revision
                earlier.append((write_mark(position), Match.SAME if is_confirmed else Match.UNKNOWN))
    return replace(mark, earlier=tuple(earlier))


def examine_snapshot(
    mark: SnapshotMark, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]
) -> KeptSnapshot:
    rows = on_all(list(zip(hosts, positions, strict=True)), lambda pair: _read_last_row(mark, *pair))
    pairs = zip(positions, rows, strict=True)
    return KeptSnapshot(mark, [(position, continues_snapshot(mark, position, row)) for position, row in pairs])


def _read_last_row(mark: SnapshotMark, host: MemberHost, position: DataPosition) -> LastRow:
    if mark.last_row and not position.is_reported and mark.last_row_revision <= position.db_revision:
        with ignored("system"):  # a damaged page
            value = read_db(host, lambda view: view.get(schema.KEY, bytes.fromhex(mark.last_row)))
            if value is None:
                return LastRow.ABSENT
            return LastRow.EQUAL if zlib.crc32(value) == mark.last_row_crc else LastRow.OTHER
    return LastRow.UNREAD


def examine_cluster(cluster: ClusterClient, host: MemberHost, member_id: int, position: DataPosition) -> KeptCluster:
    """The members other than `member_id`, whose files on `host` are at `position`."""
    if not position.has_data:
        return KeptCluster()
    sample = read_sample(host)

    def probe() -> list[MemberStatus] | None:
        cluster.serving(cluster.client.endpoints)  # they learn the commit index from this read
        members = [member for member in cluster.probe() if member_id != member.member.ID]
        return members if any(member.is_alive for member in members) else None

    others = cluster.until("members", probe)
    alive = [member for member in others if member.is_alive]
    # Each of these has all committed writes. One with more has a history of its own, which the leader does not send.
    current = [member.revision for member in alive if member.probe is not None and member.probe.served]
    revision = min(current) if current else max(member.revision for member in alive)
    kept = KeptCluster(
        cluster_id=others[0].cluster_id,
        index=max(member.status.raftIndex for member in alive if member.status is not None),
        revision=revision,
        member_ids=frozenset(f"{member.member.ID:x}" for member in others),
    )
    if kept.history(position) is Match.DIFFERENT:
        return kept  # samples could not change that
    endpoints = [member.endpoint for member in alive if member.revision == revision]
    sampled = _compare_with_cluster(cluster, sample.until(revision), endpoints)
    return replace(kept, samples=sampled.match, has_last_write=sampled.has_last_write)


def _compare_with_cluster(cluster: ClusterClient, sample: Sample, endpoints: Sequence[str]) -> Sampled:
    alternating = cycle(endpoints)

    def compare() -> Sampled:
        try:
            return cluster.at(next(alternating), lambda client: look_up_in_member(sample, client, cluster.timeout_s))
        except (PermissionDeniedError, UserEmptyError):
            return Sampled()

    return cluster.settled(compare) if sample.writes else Sampled()
