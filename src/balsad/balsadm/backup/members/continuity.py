"""Decides whether a running cluster continues a stored timeline, for the archiver, full backups and repairs.

A *timeline* is one unbroken history of a cluster. An *anchor* has digests of its last stored revisions. A cluster
continues the timeline if it has the same ID, has not gone back, and delivers the same events for those revisions.
Otherwise, the functions return a `Break` with the reason.

The *overlap* is a watch over the anchor's revisions. A *position* is a cluster's ID, revision, term and raft index.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.store import backup_anchor, load_catalog
from balsad.balsadm.backup.formats.anchor import Anchor, Break, check_position, make_anchor, overlap_start
from balsad.balsadm.backup.formats.timeline import DIVERGED, ClusterIdentity, Reason, addresses_of
from balsad.balsadm.backup.members.member import StreamEndedError, choose_endpoint, open_overlap, read_log_position
from balsad.balsadm.backup.members.v2_reading import is_v2_behind
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import page_tls
from balsad.balsadm.cluster.members import probe_cluster, single_endpoint
from balsad.balsadm.cluster.session import ClusterSession
from balsad.client.client import Client
from balsad.errors import CompactedError, RequestError


async def identify(member: Client, name: str, endpoints: Iterable[str], timeout_s: float) -> ClusterIdentity:
    """The cluster's ID, and the addresses of `endpoints` and of all members. Raises RequestError."""
    listed = await member.cluster.members(linearizable=False, timeout=timeout_s)
    urls = [*endpoints, *(url for peer in listed.members for url in peer.clientURLs)]
    return ClusterIdentity(name, f"{listed.header.cluster_id:x}", addresses_of(urls))


async def find_break(
    member: Client, stored: StoredTimeline, newest: Anchor, resume: Anchor | None, timeout_s: float
) -> Break | None:
    """Compare a cluster with a timeline's `newest` anchor. The watch itself compares the anchor that it resumes from.

    The two differ if a full backup was taken after the last segment. Raises StreamEndedError, RequestError.
    """
    position = await read_log_position(member, timeout_s)
    if position.cluster_id != stored.timeline.cluster_id:
        return Break(Reason.CLUSTER_ID)
    if position.revision < stored.segments_end:
        return Break(Reason.REVISION)
    if timeline_break := check_position(newest, position):
        return timeline_break
    if stored.is_directory_shared:
        return Break(Reason.UNVERIFIED)
    is_compared_by_watch = resume is not None and newest.revision == resume.revision
    # A manifest without a timeline has no anchor; the segments are the only evidence then.
    has_no_events = newest.first > newest.revision
    if is_compared_by_watch or has_no_events:
        return None
    with closing(await open_overlap(member, newest.first, newest.revision)) as overlap:
        return overlap.check(newest)


async def check_newer_backup(
    member: Client, archive: Archive, timeline_id: str, anchor: Anchor, timeout_s: float
) -> Break | None:
    """Compare a cluster with its timeline's newest full backup, if that is beyond `anchor` and the target responds.

    Raises StreamEndedError, RequestError.
    """
    try:
        catalog = load_catalog(archive)
    except Problem:
        return None
    for stored in catalog.timelines:
        if stored.timeline.id == timeline_id and (newest := backup_anchor(stored)).revision > anchor.revision:
            return await find_break(member, stored, newest, anchor, timeout_s)
    return None


async def has_diverged(client: Client, cluster_id: str, anchor: Anchor, timeout_s: float) -> bool:
    """Whether a cluster provably left a timeline."""
    timeline_break = await compare_cluster(client, cluster_id, anchor, timeout_s)
    return timeline_break is not None and timeline_break.reason in DIVERGED


async def compare_cluster(client: Client, cluster_id: str, anchor: Anchor, timeout_s: float) -> Break | None:
    """Compare a cluster with an anchor. A user who may not watch all keys gets the checks that are left."""
    header = (await client.maintenance.status(timeout=timeout_s)).header
    if f"{header.cluster_id:x}" != cluster_id:
        return Break(Reason.CLUSTER_ID)
    try:
        async with single_endpoint(client, await choose_endpoint(client, [cluster_id])) as member:
            timeline_break = check_position(anchor, await read_log_position(member, timeout_s))
        if timeline_break is None:
            with closing(await open_overlap(client, anchor.first, anchor.revision)) as overlap:
                timeline_break = overlap.check(anchor)
    except (RequestError, StreamEndedError, Problem):
        return Break(Reason.REVISION) if header.revision < anchor.revision else None
    return timeline_break


def lacks_v2_writes(session: ClusterSession, stored: StoredTimeline) -> bool:
    """Whether the cluster provably lacks v2 writes that a timeline has stored. They change no revision."""
    if not stored.v2_index:
        return False
    try:
        members = session.call(probe_cluster(session.client, session.timeout_s))
    except Problem:
        return False
    endpoints = [member.endpoint for member in members if member.is_alive]
    return is_v2_behind(endpoints, page_tls(session.connection), stored.v2_index)


async def read_anchor(member: Client, timeout_s: float) -> tuple[Anchor, int]:
    """The anchor of the cluster's current revision, and whether it has compacted (0 if not).

    Raises StreamEndedError, RequestError.
    """
    position = await read_log_position(member, timeout_s)
    revision = position.revision
    with closing(await open_overlap(member, overlap_start(revision), revision)) as overlap:
        digests = {number: digest for number, digest in overlap.digests.items() if number > overlap.compacted}
    anchor = make_anchor(revision, digests, position.term, position.index)
    return anchor, overlap.compacted or await _compacted(member, timeout_s)


async def read_digests(member: Client, first: int, last: int) -> dict[int, str]:
    """The digest of each revision from `first` to `last`, unless compacted. Raises StreamEndedError, RequestError."""
    with closing(await open_overlap(member, first, last)) as overlap:
        return overlap.digests


async def _compacted(member: Client, timeout_s: float) -> int:
    """1 if the first revision is no longer readable."""
    try:
        await member.kv.get(b"\0", revision=1, count_only=True, timeout=timeout_s)
    except CompactedError:
        return 1
    return 0
