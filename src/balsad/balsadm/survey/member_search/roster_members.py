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
    responding_ids = {other.responder_id for other in lists}
    recorded_ids = {member.id for member in evidence.record.members}

    members = []
    for member in _without_obsolete_entries(listed, existing_ids=ids_with_data | responding_ids | recorded_ids):
        published_entry = published.get(member.id, member)
        name = member.name or published_entry.name or evidence.installed_names.get(member.id)
        client_urls = member.client_urls or published_entry.client_urls
        if name:
            members.append(replace(member, name=name, client_urls=client_urls))
        elif member.id in ids_with_data:  # its data proves that it has started
            members.append(replace(member, name=member.id, client_urls=client_urls))
    return members


def _without_obsolete_entries(listed: Membership, existing_ids: set[str]) -> list[KnownMember]:
    """Drop each entry whose name or peer URL belongs to a member that is known to exist under another ID.

    A restore by etcd 3.4 leaves the old members in the db file, beside the new ones.
    """
    existing = [member for member in listed.members if member.id in existing_ids]
    doubtful = [member for member in listed.members if member.id not in existing_ids]
    obsolete = [member for member in doubtful if is_among(member, existing)]
    return [member for member in listed.members if member not in obsolete]


def with_recorded_members(
    evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[KnownMember]:
    """Add the members that only balsadm's record knows."""
    record = evidence.record
    is_record_of_earlier_cluster = bool(listed.cluster_id) and listed.cluster_id != record.cluster_id
    if is_record_of_earlier_cluster:
        still_in_cluster_file = [old for old in record.members if evidence.is_at_an_endpoint(old)]
        return _merged(preferred=members, others=still_in_cluster_file)
    if not listed.members:  # no server and no file has a list
        return list(record.members)
    if _is_record_newer_than_files(evidence, listed):
        removed_ids = evidence.removed_ids(listed.cluster_id)
        recorded = [member for member in record.members if member.id not in removed_ids]
        return _merged(preferred=recorded, others=members)
    return list(members)


def _is_record_newer_than_files(evidence: RosterEvidence, listed: Membership) -> bool:
    log_ends = [data.position.index for data in evidence.intact_data(listed.cluster_id)]
    return evidence.record.index > max([listed.index, *log_ends])


def _merged(*, preferred: Sequence[KnownMember], others: Sequence[KnownMember]) -> list[KnownMember]:
    """Join two lists. A member that is in both keeps its preferred entry."""
    return [*preferred, *(member for member in others if not is_among(member, preferred))]
