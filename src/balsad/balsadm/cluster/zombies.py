"""Zombie members: members that were removed from a cluster but are still in the `members` bucket of its db.

etcd 3.5 takes the member list from the v2 store, and 3.6 from the db, so zombies appear in snapshots and after an
upgrade. They come from restores with etcdctl 3.4 and from `--force-new-cluster` before 3.5.22. A zombie must be
removed, never replaced: its address may belong to a real member. etcd 3.6 cannot remove one: all members panic,
because their v2 store lacks it. There, only a rebuild gets rid of it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import MemberStatus


def find_zombies(statuses: Sequence[MemberStatus], recorded: Sequence[Membership] = ()) -> list[MemberStatus]:
    """The listed members that are certainly zombies. `recorded` is `session.recorded`, the oldest first.

    etcd never gives two members one peer URL and never reuses an ID. So a member that does not respond under its own
    ID is a zombie if a responding member has its peer URL, or if it is listed again after it had left.
    """
    responding = [
        member
        for member in statuses
        if member.status is not None and member.status.header.member_id == member.member.ID
    ]
    used_urls = {url for member in responding for url in member.member.peerURLs}

    def is_zombie(member: MemberStatus) -> bool:
        return bool(used_urls.intersection(member.member.peerURLs)) or _has_left(member, statuses, recorded)

    return [member for member in statuses if member not in responding and is_zombie(member)]


def can_remove_zombies(versions: Iterable[str]) -> bool:
    """Whether members of these releases survive the removal of a zombie. Source: etcd RaftCluster.RemoveMember."""
    return not any(version.startswith("3.6.") for version in versions)


def _has_left(status: MemberStatus, statuses: Sequence[MemberStatus], recorded: Sequence[Membership]) -> bool:
    """Whether the recorded member lists show that this member was listed, and later was not.

    A cluster that is reinstalled with the same flags has its first IDs again, and the record is then of another
    history. That shows if the record is ahead of the cluster, or if the member's recorded replacement has vanished.
    """
    member_id, urls = f"{status.member.ID:x}", set(status.member.peerURLs)
    history = [membership for membership in recorded if membership.cluster_id == f"{status.cluster_id:x}"]
    # `listed_at` is the raft index at which the cluster has listed the member, or 0 if that is unknown.
    is_record_ahead = any(0 < status.listed_at < membership.index for membership in history)
    if is_record_ahead:
        return False
    members = [member for membership in history for member in membership.members]
    # A replacement is another member with the same peer URL: one in the record, and one in the present list.
    was_replaced = any(member.id != member_id and urls.intersection(member.peer_urls) for member in members)
    has_replacement = any(urls.intersection(other.member.peerURLs) for other in statuses if other is not status)
    if was_replaced and not has_replacement:
        return False

    # Look for a list without the member after a list with it. `history` has the oldest first.
    was_listed = False
    for membership in history:
        if any(member.id == member_id for member in membership.members):
            was_listed = True
        elif was_listed:
            return True
    return False
