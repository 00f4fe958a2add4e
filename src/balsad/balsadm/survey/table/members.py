"""Rules for a cluster that has a quorum."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from balsad.balsadm.survey.readings.host import DataState, HostAccess
from balsad.balsadm.survey.table.actions import (
    AddOnHost,
    RecoverMember,
    RecoverSpace,
    RemoveLost,
    RestoreCopy,
    UnsetForce,
)
from balsad.balsadm.survey.table.case import (
    ADDRESS,
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    offered,
    recover_with,
    repaired_by,
)

_RESCUE_FILE: Final = "./rescued.db"


def forced(case: Case) -> Iterator[Situation]:
    for member in case.having(Condition.SERVING):
        if member.host.forces_new_cluster:
            yield repaired_by(UnsetForce(member.name), SituationId.FORCED, member.name)


def full(case: Case) -> Iterator[Situation]:
    if "NOSPACE" in case.facts.alarms.values():
        yield repaired_by(RecoverSpace(), SituationId.FULL)


def corrupt(case: Case) -> Iterator[Situation]:
    if "CORRUPT" in case.facts.alarms.values() and not case.having(Condition.WITHOUT_DATA):
        yield Situation(SituationId.CORRUPT, (case.facts.title,), case.facts.etcdctl("endpoint", "hashkv"))


def without_data(case: Case) -> Iterator[Situation]:
    for member in case.having(Condition.WITHOUT_DATA):
        if (divergence := case.facts.divergent.get(member.name)) and not divergence.is_outvoted:
            yield offered(RecoverMember(member.name), SituationId.DIVERGENT_TIE, member.name)
        else:
            yield repaired_by(RecoverMember(member.name), SituationId.WITHOUT_DATA, member.name)


def lost_hosts(case: Case) -> Iterator[Situation]:
    for member in case.lost:
        yield Situation(
            SituationId.BLANK if member in case.having(Condition.BLANK) else SituationId.ABSENT,
            (member.name,),
            command=recover_with(*gone_flag([member])),
            otherwise=recover_with("--address", f"{member.name}={ADDRESS}"),
            action=RemoveLost(member.name) if member.name in case.answers.gone else None,
            question=Question.LOST,
        )


def unstarted(case: Case) -> Iterator[Situation]:
    """Members that have restarted empty list the one that has the data as unstarted. Only its host shows that."""
    for member in case.having(Condition.UNSTARTED):
        host, removal = member.host, RemoveLost(member.id)  # refused if it has started since
        joining = RecoverMember(host.installed_name, "".join(member.peer_urls[:1]))
        if host.access is HostAccess.NOT_VISITED or (host.data is DataState.PRESENT and not host.revision):
            yield Situation(SituationId.UNVISITED, (member.name,), RECOVER)
        elif host.installed_name and (host.has_served or host.data in (DataState.DAMAGED, DataState.OUTDATED)):
            yield repaired_by(joining, SituationId.WITHOUT_DATA, member.name)
        elif host.installed_name and host.data is DataState.MISSING and not host.is_running:
            yield replace(offered(joining, SituationId.UNJOINED, member.name), otherwise=removal.line)
        else:
            yield offered(removal, SituationId.UNSTARTED, member.name)


def zombies(case: Case) -> Iterator[Situation]:
    """Recovering one would overwrite the member that took its place."""
    for member in case.having(Condition.ZOMBIE):
        yield Situation(SituationId.ZOMBIE, (member.id,), case.facts.etcdctl("member", "remove", member.id))


def deleted_files(case: Case) -> Iterator[Situation]:
    for member in (member for member in case.having(Condition.SERVING) if member.host.deleted_path):
        facts = {"path": member.host.deleted_path, "host": member.host.host}
        if member.host.deleted_path.endswith("/snap/db"):  # a defragmentation writes the open database to a new file
            yield repaired_by(RecoverSpace(keep="all"), SituationId.FILES_DELETED, member.name, **facts)
        elif case.facts.voters == [member]:
            command = f"{case.facts.etcdctl('snapshot', 'save', _RESCUE_FILE)} && {RestoreCopy(_RESCUE_FILE).line}"
            yield Situation(SituationId.ONLY_LOG_DELETED, (member.name,), command, facts=facts)
        else:
            yield repaired_by(RecoverMember(member.name), SituationId.FILES_DELETED, member.name, **facts)


def replacements(case: Case) -> Iterator[Situation]:
    for name, address in case.answers.addresses.items():
        if name in case.answers.gone and name not in names_of(case.facts.members):
            yield repaired_by(AddOnHost(name, address), SituationId.REPLACEMENT, name)


def removed(case: Case) -> Iterator[Situation]:
    """A StatefulSet says which members there should be. On a host, only the operator knows."""
    for name in (finding.about for finding in case.facts.replica_findings if finding.id == "pod-not-member"):
        if name not in case.answers.gone:
            yield repaired_by(RecoverMember(name), SituationId.REMOVED, name)
    if (member := case.facts.removed_here) is not None and member.name not in case.answers.gone:
        yield offered(RecoverMember(member.name, member.peer_urls[0]), SituationId.REMOVED, member.name)


def full_disks(case: Case) -> Iterator[Situation]:
    for member in case.having(Condition.SERVING):
        if (disk := member.host.full_disk) is not None:
            facts = {"host": member.host.host, **disk.facts}
            yield Situation(SituationId.DISK_FULL, (member.name,), disk.command, facts=facts)


def healthy(case: Case) -> Iterator[Situation]:
    facts = case.facts
    all_serve = facts.has_quorum and len(case.having(Condition.SERVING)) == len(facts.members)
    has_all_writes = not facts.rivals and not any(copy.is_missed for copy in facts.copies)
    is_healthy = all_serve and has_all_writes and not facts.has_errors
    yield Situation(SituationId.HEALTHY if is_healthy else SituationId.UNEXPLAINED)
