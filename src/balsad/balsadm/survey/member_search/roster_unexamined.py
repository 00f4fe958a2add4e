"""Decides which unreachable hosts may have a member that the search has missed. Contacts no host.

The newest member list that was found, `listed`, may come from a stopped member, and lack those that were added later.
Such a member may have the newest data, so a rebuild waits until its host responds or is given up with `--gone`.

`roster.py` calls it after the search. A *lead* is the name or address for which the search has tried a host:

    the lead                                       may hide a member if
    an endpoint                                    no present or former member explains it
    an entry of a member list                      it is in `listed`, and whether it has started is unknown
    a name from the cluster file or the settings   no present or former member has that name

If the logs prove that `listed` is complete, only the endpoints that the operator has given still count.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from enum import Enum, auto

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.survey.member_files.histories import covers_every_quorum
from balsad.balsadm.survey.member_search.roster_evidence import RosterEvidence, is_among


class _LeadKind(Enum):
    ENDPOINT = auto()
    LIST_ENTRY = auto()
    NAME = auto()


def find_unexamined_hosts(
    session: ClusterSession, evidence: RosterEvidence, listed: Membership, members: Sequence[KnownMember]
) -> list[tuple[KnownMember, Problem]]:
    """Apply the table. `members` are those that are known to have started. The results have names for `--gone`."""
    relevant_kinds = _relevant_kinds(session, evidence, listed)
    former_members = _former_members(session, evidence, listed)
    unexplained_endpoints = set(evidence.surplus_endpoints(members)) & set(evidence.endpoints_without(former_members))
    started_ids = {member.id for member in members}
    known_names = {member.name for member in (*members, *former_members)}

    unexamined = []
    for lead, problem in evidence.unreachable.items():
        kind = _kind_of(lead, evidence)
        match kind:
            case _LeadKind.ENDPOINT:
                may_hide_member = lead.name in unexplained_endpoints
                name = hostname_of(lead.name)
            case _LeadKind.LIST_ENTRY:
                may_hide_member = lead in listed.members and lead.id not in started_ids
                name = lead.name or lead.id
            case _LeadKind.NAME:
                may_hide_member = lead.name not in known_names
                name = lead.name
        if may_hide_member and kind in relevant_kinds:
            unexamined.append((replace(lead, name=name), problem))
    return unexamined


def _kind_of(lead: KnownMember, evidence: RosterEvidence) -> _LeadKind:
    if lead.name in evidence.endpoints:  # such a lead has the URL as its name
        return _LeadKind.ENDPOINT
    return _LeadKind.LIST_ENTRY if lead.id else _LeadKind.NAME


def _relevant_kinds(session: ClusterSession, evidence: RosterEvidence, listed: Membership) -> set[_LeadKind]:
    if not _is_list_complete(evidence, listed):
        return set(_LeadKind)
    # Detected endpoints may come from `initial-cluster`, which still has the members that were removed.
    has_given_endpoints = session.connection.detected is None
    return {_LeadKind.ENDPOINT} if has_given_endpoints else set()


def _is_list_complete(evidence: RosterEvidence, listed: Membership) -> bool:
    """Whether so many logs were read that no later change of the members can have been committed."""
    logs = [data.position for data in evidence.intact_data(listed.cluster_id)]
    return bool(logs) and covers_every_quorum(max(logs, key=lambda log: log.end), logs)


def _former_members(session: ClusterSession, evidence: RosterEvidence, listed: Membership) -> list[KnownMember]:
    """List the recorded members that were removed, or that a rebuild has left behind."""
    removed_ids = evidence.removed_ids(listed.cluster_id)
    former = []
    for record in session.recorded:
        was_rebuilt = record.cluster_id != evidence.record.cluster_id
        for member in record.members:
            was_left_behind = was_rebuilt and not is_among(member, evidence.record.members)
            if member.id in removed_ids or was_left_behind:
                former.append(member)
    return former


def find_declared_gone(evidence: RosterEvidence, listed: Membership, gone: Collection[str]) -> list[KnownMember]:
    """Resolve the names in `gone` that are a nameless member's ID, an endpoint's host or a host of the cluster file."""
    leads = [replace(member, name=member.id) for member in listed.members if not member.name]
    leads += [KnownMember(name=hostname_of(url), client_urls=(url,)) for url in evidence.endpoints]
    leads += [KnownMember(name=name) for name in evidence.host_names]
    by_name = {lead.name: lead for lead in leads}
    return [lead for name, lead in by_name.items() if name in gone]
