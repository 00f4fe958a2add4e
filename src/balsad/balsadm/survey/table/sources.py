"""Rules for what must be settled before `best_source.py` chooses the data of a new cluster.

They apply only if `needs_new_cluster`, and only the first match is advised:

    unstarted_voters        Is a voter that has never started the only fault?
    needs_thorough_survey   Was the survey too quick to choose, like that of `status`?
    absent_majority         Are the missing hosts lost for good?
    unreadable_sources      Has reading the backups or a survivor failed?

A "survivor" is a member whose data is intact. `case.having(...)` lists the members in these conditions, and `case.lost`
those whose hosts do not respond or are "blank": they have no etcd. `case.answers` has the operator's flags: `gone` are
the members declared lost for good. A rule yields `Situation(id, member names, advised command, alternative command)`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.table.actions import (
    RecoverQuorum,
    RestoreCopy,
)
from balsad.balsadm.survey.table.case import (
    INTACT,
    NOT_EXAMINED,
    STARTABLE,
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.moved_hosts import address_command
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    offered,
    recover_with,
)
from balsad.balsadm.survey.table.source_candidates import is_best_source_a_survivor, ranked_sources
from balsad.balsadm.survey.table.unexamined import ask_for_access_first


def needs_new_cluster(case: Case) -> bool:
    """Whether nothing can bring the old cluster back. Only then is a rebuild offered, because it can lose writes."""
    # Members whose hosts were not examined, have an obstacle such as a full disk, or have another address now.
    may_come_back = case.having(*NOT_EXAMINED, Condition.BLOCKED, Condition.MOVED)
    return not case.can_serve and not may_come_back  # `can_serve`: it has a quorum, or starting members gives it one


def unstarted_voters(case: Case) -> Iterator[Situation]:
    """Offer a rebuild if the only fault is a voter that was added and has never started.

    A voter counts from the moment it is added. Without a quorum, it can neither join nor be removed.
    """
    unstarted = case.having(Condition.UNSTARTED)
    # `has_missed_copies`: some copy of the data may have writes that the cluster lacks.
    has_other_faults = case.lost or case.having(Condition.WITHOUT_DATA) or case.facts.has_missed_copies
    has_started_and_unstarted = unstarted and case.having(*INTACT)
    if has_other_faults or not has_started_and_unstarted:
        return

    unreachable = tuple(member.id for member in unstarted if member.host.access is HostAccess.UNREACHABLE)
    rebuild = RecoverQuorum(gone=unreachable)
    for member in unstarted:
        if member.host.is_refused:  # its host exists, but refuses the login, so the member may yet run there
            yield ask_for_access_first(member, rebuild)
            return
    situation = offered(rebuild, SituationId.UNSTARTED_VOTERS, *names_of(unstarted))
    urls = ", ".join(url for member in unstarted for url in member.peer_urls)
    yield replace(situation, otherwise=RECOVER, facts={"urls": urls})


def needs_thorough_survey(case: Case) -> Iterator[Situation]:
    """Advise `recover`, which compares the copies, if this survey has not done so and there is a choice of data."""
    if case.facts.are_copies_read:
        return
    # The members that could be started, but whose revision this survey has not read.
    unread = [member for member in case.having(*STARTABLE) if member.known_revision is None]
    has_backup = case.facts.restorable_revision is not None
    if unread and has_backup:  # they may have more or less than the backup
        yield Situation(SituationId.UNVISITED, names_of(unread), RECOVER)
        return
    if case.lost:
        return  # `absent_majority` asks about these hosts first
    if not is_best_source_a_survivor(case):  # the hosts may have a better copy than any that this survey knows
        yield Situation(SituationId.UNVISITED, names_of(case.having(Condition.WITHOUT_DATA)), RECOVER)


def absent_majority(case: Case) -> Iterator[Situation]:
    """Ask whether the unreachable and blank hosts are lost for good, or only have new addresses."""
    lost = names_of(case.lost)
    readdress = address_command(case, case.lost)
    if len(lost) == len(case.facts.members):  # no host is left to rebuild on
        restore = RestoreCopy("BACKUP", members=("NAME=URL",))  # placeholders for the operator to fill in
        yield Situation(SituationId.OUT_OF_REACH, lost, readdress, restore.line, question=Question.ADDRESS)
    elif not case.answers.gone.issuperset(lost):  # the operator has not yet answered for all of them
        if is_best_source_a_survivor(case) and not case.having(Condition.BLANK):
            command = RecoverQuorum(gone=lost).line
        else:  # only `recover` itself chooses other data, and installs members on blank hosts
            command = recover_with(*gone_flag(case.lost))
        yield Situation(SituationId.MAJORITY_ABSENT, lost, command, readdress, question=Question.LOST)


def unreadable_sources(case: Case) -> Iterator[Situation]:
    """Ask for the backups and the stopped survivors to be made readable. The best copy is unknown without them."""
    if case.answers.source:
        return  # the operator has chosen with `--from`
    if (unknown := case.facts.unknown_backups) is not None:
        yield _ask_to_read(case, balsadm("backup list")).with_facts(variant="backups", reason=unknown.reason)
    for member in case.having(Condition.STOPPED):
        if (unknown := member.host.unread_files) is not None:
            situation = replace(_ask_to_read(case, RECOVER), members=(member.name,))
            yield situation.with_facts(variant="files", reason=unknown.reason)


def _ask_to_read(case: Case, command: Advice) -> Situation:
    """Advise `command`, or else to continue with the best copy that could be read."""
    copies = ranked_sources(case)
    # An untrusted file is never proposed by name. The operator gets a placeholder instead.
    fallback = copies[0].name if copies and copies[0].is_trusted else "FILE"
    otherwise = recover_with("--from", fallback, *gone_flag(case.lost))
    return Situation(SituationId.UNCOMPARED, command=command, otherwise=otherwise, copies=tuple(copies))
