"""Rules for a cluster that cannot get its quorum back: they choose the data from which a new cluster is made.

Each rule assumes that none above it has matched. A "survivor" is a member whose data is intact.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from balsad.balsadm.survey.copies.model import CopyKind, DataCopy
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.table.actions import (
    Rebuild,
    RecoverQuorum,
    RestoreCopy,
)
from balsad.balsadm.survey.table.case import (
    ADDRESS,
    INTACT,
    NOT_EXAMINED,
    STARTABLE,
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.rebuilds import rebuild_from, reunited_members
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    offered,
    recover_with,
    repaired_by,
)
from balsad.balsadm.survey.table.source_candidates import is_best_source_a_survivor, is_survivor, ranked_sources
from balsad.balsadm.survey.table.unexamined import ask_for_access_first


def needs_new_cluster(case: Case) -> bool:
    """Whether nothing can bring the old cluster back. Only then is a rebuild offered, because it can lose writes."""
    may_come_back = case.having(*NOT_EXAMINED, Condition.BLOCKED, Condition.MOVED)
    return not case.can_serve and not may_come_back


def unstarted_voters(case: Case) -> Iterator[Situation]:
    """Offer a rebuild if the only fault is a voter that was added and has never started.

    A voter counts from the moment it is added. Without a quorum, it can neither join nor be removed.
    """
    unstarted = case.having(Condition.UNSTARTED)
    has_other_faults = case.lost or case.having(Condition.WITHOUT_DATA) or case.facts.has_missed_copies
    if not unstarted or not case.having(*INTACT) or has_other_faults:
        return

    unreachable = tuple(member.id for member in unstarted if member.host.access is HostAccess.UNREACHABLE)
    rebuild = RecoverQuorum(gone=unreachable)
    for member in unstarted:
        if member.host.is_refused:
            yield ask_for_access_first(member, rebuild)
            return
    situation = offered(rebuild, SituationId.UNSTARTED_VOTERS, *names_of(unstarted))
    urls = ", ".join(url for member in unstarted for url in member.peer_urls)
    yield replace(situation, otherwise=RECOVER, facts={"urls": urls})


def unread_sources(case: Case) -> Iterator[Situation]:
    """Advise `recover` if there is a choice of data, and this survey, like that of `status`, has compared no copies."""
    facts = case.facts
    if facts.are_copies_read:
        return
    unread = [member for member in case.having(*STARTABLE) if member.known_revision is None]
    if unread and facts.restorable_revision is not None:  # they may have more or less than the backups
        yield Situation(SituationId.UNVISITED, names_of(unread), RECOVER)
    elif not case.lost and not is_best_source_a_survivor(case):
        yield Situation(SituationId.UNVISITED, names_of(case.having(Condition.WITHOUT_DATA)), RECOVER)


def absent_majority(case: Case) -> Iterator[Situation]:
    """Ask whether the unreachable and blank hosts are lost for good, or only have new addresses."""
    lost = names_of(case.lost)
    readdress = recover_with("--address", ",".join(f"{name}={ADDRESS}" for name in lost))
    if len(lost) == len(case.facts.members):  # no host is left to rebuild on
        restore = RestoreCopy("BACKUP", members=("NAME=URL",))
        yield Situation(SituationId.OUT_OF_REACH, lost, readdress, restore.line, question=Question.ADDRESS)
    elif not case.answers.gone.issuperset(lost):
        if is_best_source_a_survivor(case) and not case.having(Condition.BLANK):
            command = RecoverQuorum(gone=lost).line
        else:  # only `recover` itself chooses other data, and installs members on blank hosts
            command = recover_with(*gone_flag(case.lost))
        yield Situation(SituationId.MAJORITY_ABSENT, lost, command, readdress, question=Question.LOST)


def named_source(case: Case) -> Iterator[Situation]:
    """Restore what `--from` names, unless that is a survivor."""
    source = case.answers.source
    if source and source not in names_of(case.having(*INTACT)):
        yield repaired_by(_new_cluster(case, source), SituationId.RESTORE)


def unreadable_sources(case: Case) -> Iterator[Situation]:
    """Ask for the backups and the stopped survivors to be made readable. The best copy is unknown without them."""
    if case.answers.source:
        return
    if (unknown := case.facts.unknown_backups) is not None:
        yield _ask_to_read(case, "balsadm backup list").with_facts(variant="backups", reason=unknown.reason)
    for member in case.having(Condition.STOPPED):
        if (unknown := member.host.unread_files) is not None:
            situation = replace(_ask_to_read(case, RECOVER), members=(member.name,))
            yield situation.with_facts(variant="files", reason=unknown.reason)


def _ask_to_read(case: Case, command: str) -> Situation:
    """Advise `command`, or else to continue with the best copy that could be read."""
    copies = ranked_sources(case)
    fallback = copies[0].name if copies and copies[0].is_trusted else "FILE"
    otherwise = recover_with("--from", fallback, *gone_flag(case.lost))
    return Situation(SituationId.UNCOMPARED, command=command, otherwise=otherwise, copies=tuple(copies))


def best_source(case: Case) -> Iterator[Situation]:
    """Advise a rebuild from the copy that keeps the most data."""
    copies = ranked_sources(case)
    if not copies:
        return
    best, survivors = copies[0], names_of(case.having(*INTACT))
    from_survivors = RecoverQuorum(case.answers.source, names_of(case.lost))

    if is_survivor(best) or case.answers.source in survivors:
        replaced = names_of(case.having(Condition.WITHOUT_DATA) + case.lost)
        situation = repaired_by(from_survivors, SituationId.MAJORITY_WITHOUT_DATA, *replaced)
    elif not best.is_trusted:  # another user could have written this file, so it is only shown
        situation = next(no_source(case))
    elif survivors:  # they have less than the best copy, and are the second choice
        situation = replace(_from_other_copy(case, best), otherwise=from_survivors.line)
    else:  # the second choice is of another kind, such as the backup after a damaged member
        second = next((copy.name for copy in copies if copy.kind is not best.kind), "FILE")
        situation = replace(
            _from_other_copy(case, best), otherwise=recover_with("--from", second, *gone_flag(case.lost))
        )

    # Show the copies only if the operator has a choice. Among survivors, the rebuild takes the newest log.
    has_alternatives = len(copies) > 1 and not all(map(is_survivor, copies))
    if situation.action is None or has_alternatives:
        situation = replace(situation, copies=tuple(copies))
    yield situation.with_facts(survivors=", ".join(survivors), source=best.name, revision=best.revision)


def _from_other_copy(case: Case, best: DataCopy) -> Situation:
    """Build the situation for a best copy that is no survivor."""
    if best.kind not in (CopyKind.MEMBER, CopyKind.BACKUP):
        # What was only found on a host is never restored without the operator's choice.
        command = recover_with("--from", best.name, *gone_flag(case.lost))
        return Situation(SituationId.FOUND_COPY, command=command, question=Question.SOURCE)
    action = _new_cluster(case, best.name)
    if case.having(*INTACT):
        return repaired_by(action, SituationId.MORE_ELSEWHERE)
    if best.kind is CopyKind.BACKUP:
        return repaired_by(action, SituationId.BACKUP_ONLY)
    return repaired_by(action, SituationId.ONLY_DAMAGED_DATA, best.name)


def no_source(case: Case) -> Iterator[Situation]:
    """Ask for a file to restore."""
    # Settings lack the members that were added later, and one of those may have the data.
    is_from_settings = not any(member.has_id for member in case.facts.members)
    otherwise = recover_with("--endpoints", "URL") if is_from_settings else ""
    command = recover_with("--from", "FILE", *gone_flag(case.lost))
    yield Situation(SituationId.NO_DATA, command=command, otherwise=otherwise, question=Question.SOURCE)


def _new_cluster(case: Case, source: str) -> Rebuild:
    servers = [copy for copy in case.facts.copies if copy.name == source and copy.is_server]
    action = rebuild_from(case, source, RecoverQuorum)
    return replace(action, gone=names_of(case.lost), members=reunited_members(case.facts, servers))
