"""Chooses the *current data*, with which the survey compares all snapshots, old directories and other copies.

It reads nothing. The first row that applies decides; None means that nothing is compared.

    a healthy voter has no other history or hash than the rest   that member
    the cluster has a quorum                                     None
    a member's intact files were read                            those with the newest log
    members still have data, or no new cluster is needed         None
    all members have lost their data                             the last written intact file, a trusted one first

A file is *trusted* if no other user could have written it.
"""

from __future__ import annotations

import math

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.copies.model import CopyKind
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.table.case import INTACT, names_of
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.sources import needs_new_cluster


def choose_source(search: CopySearch) -> MemberFacts | ReadCopy | None:
    """Choose a serving member that agrees with the others, if possible one whose host can be read; or else files."""
    facts = search.facts
    others = {rival.name for rival in facts.rivals}.union(facts.divergent)
    serving = [member for member in facts.voters if member.health is Health.HEALTHY and member.name not in others]
    if serving or facts.has_quorum:
        return max(serving, key=lambda member: member.name in search.hosts, default=None)
    return _choose_files(search)


def _choose_files(search: CopySearch) -> ReadCopy | None:
    """Choose the newest intact log of a member or, if all have lost their data, the last written file."""
    undamaged = [read for read in search.found if not read.copy.is_damaged]
    undamaged.sort(key=lambda read: read.copy.name)  # so that a tie always has the same winner
    with_data = names_of(search.case.having(*INTACT, Condition.BLOCKED, Condition.MOVED))
    logs = [read for read in undamaged if read.copy.name in with_data]
    if logs:
        return max(logs, key=lambda read: read.position.end)
    if with_data or not needs_new_cluster(search.case):  # the members' data exists, but was not read
        return None

    def rank(read: ReadCopy) -> tuple[bool, float, int]:
        copy = read.copy
        return copy.is_trusted, -math.inf if copy.written_at is None else copy.written_at, copy.revision

    files = [read for read in undamaged if read.copy.kind is not CopyKind.MEMBER]
    return max(files, key=rank, default=None)
