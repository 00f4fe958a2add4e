"""Completes the newest member list that was found in a cluster without a quorum. Contacts no host.

That list, `listed`, may come from a stopped member's files. It then lacks what has happened since: the name of a member
that has started, or a member that was added. The other lists and balsadm's record of the members fill those gaps.

`roster.py` calls `started_members`, and passes the result to `with_recorded_members`. Example: n1's log ends at index
50, and lists n1 and a nameless member. The record, from index 80, calls that one n2 and also has n3. The first function
returns n1 and n2, and the second adds n3.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.survey.member_search.roster_evidence import RosterEvidence, is_among


def started_members(evidence: RosterEvidence, listed: Membership) -> list[KnownMember]:
    """Select the listed members that have a name anywhere, or data, and complete their entries.

    A list has a member's name and client URLs only if it was written after that member had published them.
    """
    lists = [other for other in (*evidence.member_lists(), evidence.record) if other.cluster_id == listed.cluster_id]
    published = {member.id: member for other in lists for member in other.members if member.client_urls}
    ids_with_data = {data.member_id for data in evidence.intact_data(listed.cluster_id)}
    responding_ids = {other.told_by for other in lists}
    recorded_ids = {member.id for member in evidence.record.members}
    existing_ids = ids_with_data | responding_ids | recorded_ids
    existing = [member for member in listed.members if member.id in existing_ids]

    members = []
    for member in listed.members:
        if _is_obsolete_entry(member, existing):
            continue
        entry = published.get(member.id, member)
        name = member.name or entry.name or evidence.installed_names.get(member.id)
        if name or member.id in ids_with_data:
            members.append(replace(member, name=name or member.id, client_urls=member.client_urls or entry.client_urls))
    return members


def _is_obsolete_entry(member: KnownMember, existing: Sequence[KnownMember]) -> bool:
    """Whether a member that is known to exist has this entry's name or peer URL, under another ID.

    A restore by etcd 3.4 leaves the old members in the db file, beside the new ones.
    """
    return member not in existing and is_among(member, existing)


def with_recorded_members(
    evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[KnownMember]:
    """Add the members that only balsadm's record knows."""
    record = evidence.record
    if listed.cluster_id and listed.cluster_id != record.cluster_id:
        # The record is of an earlier cluster. Its members count only if the cluster file still has their endpoints.
        still_wanted = [old for old in record.members if evidence.is_at_an_endpoint(old)]
        return [*members, *(old for old in still_wanted if not is_among(old, members))]
    if not listed.members:  # no server and no file has a list
        return list(record.members)

    log_ends = [data.position.index for data in evidence.intact_data(listed.cluster_id)]
    if record.index <= max([listed.index, *log_ends]):
        return list(members)  # the files know everything that the record does
    # The record is newer than all data that is left.
    removed_ids = evidence.removed_ids(listed.cluster_id)
    recorded = [member for member in record.members if member.id not in removed_ids]
    return [*recorded, *(member for member in members if not is_among(member, recorded))]
