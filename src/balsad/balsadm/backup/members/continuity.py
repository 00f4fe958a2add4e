"""Decides whether a running cluster continues a stored timeline, for the archiver, full backups and repairs.

A *timeline* is one unbroken history of a cluster. An *anchor* has digests of its last stored revisions. A cluster
continues the timeline if it has the same ID, has not gone back, and delivers the same events for those revisions.
Otherwise, the functions return a `Break` with the reason.

The *overlap* is a watch over the anchor's revisions. A *position* is a cluster's ID, revision, term and raft index.
A timeline is stored as full backups and as *segments*, the files of changes that the archiver writes from its watch.

    find_break, check_newer_backup   strict: return a break also if continuity merely cannot be proved
    compare_cluster, has_diverged    lenient: if the events cannot be read, check only the ID and the revision
    read_anchor, read_digests        read from the cluster what a later comparison needs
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
    """Return why the cluster of `member` does not continue the timeline `stored`; None if nothing shows that.

    `newest` is the anchor of the timeline's latest stored revision. `resume` is the anchor after which the archiver's
    watch continues, if there is one. That watch compares the events of `resume` itself, so they are not compared here.
    The two differ if a full backup was taken after the last segment. Raises StreamEndedError, RequestError.
    """
    position = await read_log_position(member, timeout_s)
    if position.cluster_id != stored.timeline.cluster_id:
        return Break(Reason.CLUSTER_ID)
    if position.revision < stored.segments_end:  # the cluster is behind what the archiver has stored
        return Break(Reason.REVISION)
    if timeline_break := check_position(newest, position):  # its revision, term or index has gone back
        return timeline_break
    # Before timelines existed, several clusters with this ID stored their segments together. Those prove nothing.
    if stored.is_directory_shared:
        return Break(Reason.UNVERIFIED)
    is_compared_by_watch = resume is not None and newest.revision == resume.revision
    # A backup from before timelines existed has an empty anchor (`first` above `revision`): nothing to compare.
    has_no_events = newest.first > newest.revision
    if is_compared_by_watch or has_no_events:
        return None
    with closing(await open_overlap(member, newest.first, newest.revision)) as overlap:
        return overlap.check(newest)


async def check_newer_backup(
    member: Client, archive: Archive, timeline_id: str, anchor: Anchor, timeout_s: float
) -> Break | None:
    """Compare a cluster with the newest full backup of its timeline, if that is later than the archiver's `anchor`.

    Returns None also if there is no such backup, or the backup target cannot be read. Raises StreamEndedError,
    RequestError.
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
    """Whether a cluster provably left a timeline.

    A break that only lacks evidence, as after a compaction, does not count.
    """
    timeline_break = await compare_cluster(client, cluster_id, anchor, timeout_s)
    return timeline_break is not None and timeline_break.reason in DIVERGED


async def compare_cluster(client: Client, cluster_id: str, anchor: Anchor, timeout_s: float) -> Break | None:
    """Compare a cluster's ID, position and events with an anchor. None means that no difference was found.

    If the position or the events cannot be read, as by a user who may not watch all keys, only the ID and the revision
    are compared.
    """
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
    """Whether the cluster provably lacks writes of etcd's v2 API that a timeline has stored.

    Such writes change no revision, so an anchor cannot show their loss. The v2 store's own index is compared instead.
    """
    if not stored.v2_index:
        return False
    try:
        members = session.call(probe_cluster(session.client, session.timeout_s))
    except Problem:
        return False
    endpoints = [member.endpoint for member in members if member.is_alive]
    return is_v2_behind(endpoints, page_tls(session.connection), stored.v2_index)


async def read_anchor(member: Client, timeout_s: float) -> tuple[Anchor, int]:
    """Return the anchor of the cluster's current revision, and a number that is 0 if the cluster has never compacted.

    Otherwise that number is the compaction revision if the watch has met it, or else 1. Raises StreamEndedError,
    RequestError.
    """
    position = await read_log_position(member, timeout_s)
    revision = position.revision
    with closing(await open_overlap(member, overlap_start(revision), revision)) as overlap:
        # The compaction revision itself may have lost its deletions, so its digest is left out too.
        digests = {number: digest for number, digest in overlap.digests.items() if number > overlap.compacted}
    anchor = make_anchor(revision, digests, position.term, position.index)
    return anchor, overlap.compacted or await _compacted(member, timeout_s)


async def read_digests(member: Client, first: int, last: int) -> dict[int, str]:
    """The digest of each revision from `first` to `last`, unless compacted. Raises StreamEndedError, RequestError."""
    with closing(await open_overlap(member, first, last)) as overlap:
        return overlap.digests


async def _compacted(member: Client, timeout_s: float) -> int:
    """Return 1 if the cluster has compacted, so that revision 1 is no longer readable; otherwise 0."""
    try:
        await member.kv.get(b"\0", revision=1, count_only=True, timeout=timeout_s)
    except CompactedError:
        return 1
    return 0
