"""Reads the data directories of the servers that `member_search` has found, as copies.

search.py calls this for the failed members, then for the `competing_members`, and last for the unlisted servers. The
survey has already read the files of the first into `member.host.position`, which is None for the others.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.problem import DataDirDiffers
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.context import SearchContext
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.unlisted_servers import Standing, identify_lead
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.copies import CopyKind
from balsad.balsadm.survey.readings.host import DataState
from balsad.balsadm.survey.table.case import INTACT, names_of
from balsad.balsadm.survey.table.member_condition import Condition


def read_members(context: SearchContext, members: Sequence[Server]) -> list[ReadCopy]:
    """Read the files of these members, all at the same time."""
    results = on_all(members, lambda member: _read_member(context, member))
    return [read for read in results if read is not None]


def _read_member(context: SearchContext, member: Server) -> ReadCopy | None:
    """Read one member's files. None if it has none, or was skipped."""
    host = context.installations[member.name].host
    with context.skipping(member.name):
        position = member.host.position or read_positions([host])[0]
        if not position.has_files:
            return None
        read = reading.of_server(CopyKind.MEMBER, host, position)
        copy = replace(
            read.copy,
            name=member.name,
            revision=max(read.copy.revision, member.revision),
            is_running=member.host.is_running,
            is_damaged=member.host.data is DataState.DAMAGED,
        )
        # The list has no name for a member that it has never seen start. Use that of its settings, if it is free.
        name = member.host.installed_name or host.name
        if member.health is Health.UNSTARTED and name not in names_of(context.facts.members):
            copy = replace(copy, name=name, peer_url=member.peer_urls[0])
        return replace(read, copy=copy)
    return None  # `skipping` has caught and recorded a failed read


def competing_members(context: SearchContext) -> list[Server]:
    """List the unread members that may have the best data.

    These are the ones that run in another cluster and, without a quorum, all intact ones.
    """
    names = {second_cluster.name for second_cluster in context.facts.second_clusters if not second_cluster.is_member}
    if not context.facts.has_quorum:
        names.update(names_of(context.case.having(*INTACT)))
    names.intersection_update(context.hosts)
    return [member for member in context.facts.members if member.name in names and member.host.position is None]


def report_other_data_dirs(context: SearchContext) -> None:
    """Name each serving member whose next start would use other data."""
    for member in context.case.having(Condition.SERVING):
        problem = context.installations[member.name].problem if member.name in context.installations else None
        if isinstance(problem, DataDirDiffers):
            context.report_omission(member.name, member.host.reason)


def read_unlisted(context: SearchContext, lead: Installation) -> tuple[Standing, ReadCopy | None]:
    """Identify an unlisted server, and sample its data if it is a former member. One that cannot be read is skipped."""
    host = lead.host
    label = f"{host.name} ({host.place})"
    with context.skipping(label):  # a failed read ends the block, and is recorded for the report
        standing, position = identify_lead(context.facts, lead)
        if position is None:
            return standing, None
        if standing is not Standing.UNRELATED:
            read = reading.of_server(CopyKind.UNLISTED, host, position)
            if standing is Standing.SUPERSEDED:  # only its path can select its data
                copy = replace(read.copy, kind=CopyKind.DIRECTORY, name=reading.name_of_path(host, read.copy.path))
            else:
                copy = replace(read.copy, peer_url=host.peer_urls[0], is_running=lead.running is not None)
            return standing, replace(read, copy=copy)
        if position.has_files and not position.has_log:  # only a log would show their cluster
            context.report_omission(label, position.reason)
        elif position.has_writes:
            context.report_omission(label, context.sources.output.text("copy.foreign"))
    return Standing.UNRELATED, None
