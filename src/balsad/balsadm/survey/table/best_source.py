"""Rules that choose the data of a new cluster, if the old one cannot get its quorum back.

`sources.py` has the questions that come first, so the operator has already declared every missing host lost.
A "survivor" is a member whose data is intact. Without `--from`, the copy that keeps the most data decides:

    a survivor                          `recover quorum`
    a damaged member, or the backup     `recover data` or `restore latest`
    anything else found on a host       the operator must name it with `--from`
    an untrusted file, or no copy       the operator must supply a file

A file is *untrusted* if another user could have written it. `case.having(*INTACT)` are the survivors, `case.lost` the
members whose hosts are unreachable or have no etcd, and `case.answers.source` is the value of `--from`. In a
`Situation`, `command` is the advice and `otherwise` the alternative. `repaired_by` builds one that `recover` can run.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy
from balsad.balsadm.survey.table.actions import (
    Rebuild,
    RecoverQuorum,
)
from balsad.balsadm.survey.table.case import (
    INTACT,
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.rebuilds import rebuild_from, reunited_members
from balsad.balsadm.survey.table.situation import (
    Question,
    Situation,
    SituationId,
    recover_with,
    repaired_by,
)
from balsad.balsadm.survey.table.source_candidates import is_survivor, ranked_sources

ON_OTHER_CONTROL_PLANE: Final = "ssh -t OTHER-CONTROL-PLANE sudo balsadm recover"


def named_source(case: Case) -> Iterator[Situation]:
    """Restore what `--from` names, unless that is a survivor."""
    source = case.answers.source
    if source and source not in names_of(case.having(*INTACT)):
        yield repaired_by(_rebuild_action(case, source), SituationId.RESTORE)


def best_copy(case: Case) -> Iterator[Situation]:
    """Advise a rebuild from the copy that keeps the most data, or from the survivor that `--from` names."""
    copies = ranked_sources(case)
    if not copies:
        return
    top_ranked, survivors = copies[0], names_of(case.having(*INTACT))
    if is_survivor(top_ranked) or case.answers.source in survivors:
        replaced = names_of(case.having(Condition.WITHOUT_DATA) + case.lost)
        situation = repaired_by(_from_survivors(case), SituationId.MAJORITY_WITHOUT_DATA, *replaced)
    elif top_ranked.is_trusted:
        situation = replace(_from_other_copy(case, top_ranked), otherwise=_second_choice(case, copies))
    else:  # another user could have written this file, so it is only shown
        situation = ask_for_file(case)

    # Show the copies only if the operator has a choice. Among survivors, the rebuild takes the newest log.
    has_alternatives = len(copies) > 1 and not all(map(is_survivor, copies))
    if situation.action is None or has_alternatives:
        situation = replace(situation, copies=tuple(copies))
    # The text names the source: the survivor that `--from` names, or else the best copy.
    chosen = next((copy for copy in filter(is_survivor, copies) if copy.name == case.answers.source), top_ranked)
    yield situation.with_facts(survivors=", ".join(survivors), source=chosen.name, revision=chosen.revision)


def no_source(case: Case) -> Iterator[Situation]:
    """Ask for a file to restore. This is the last rule, and always matches."""
    yield ask_for_file(case)


def _from_survivors(case: Case) -> RecoverQuorum:
    """Return `recover quorum`, with the operator's `--from` if there is one, and the lost members as gone."""
    return RecoverQuorum(case.answers.source, names_of(case.lost))


def _second_choice(case: Case, copies: list[DataCopy]) -> NextCommand:
    """Return the alternative command. It uses the survivors if there are any, or else the best copy of another kind."""
    if case.having(*INTACT):
        return _from_survivors(case).line
    second = next((copy.name for copy in copies if copy.kind is not copies[0].kind), "FILE")
    return recover_with("--from", second, *gone_flag(case.lost))


def _from_other_copy(case: Case, best: DataCopy) -> Situation:
    """Build the situation for a best copy that is no survivor."""
    if best.kind not in (CopyKind.MEMBER, CopyKind.BACKUP):
        # What was only found on a host is never restored without the operator's choice.
        command = recover_with("--from", best.name, *gone_flag(case.lost))
        return Situation(SituationId.FOUND_COPY, command=command, question=Question.SOURCE)
    action = _rebuild_action(case, best.name)
    if case.having(*INTACT):  # there are survivors, but this copy has more data
        return repaired_by(action, SituationId.MORE_ELSEWHERE)
    if best.kind is CopyKind.BACKUP:
        return repaired_by(action, SituationId.BACKUP_ONLY)
    return repaired_by(action, SituationId.ONLY_DAMAGED_DATA, best.name)


def ask_for_file(case: Case) -> Situation:
    """Build the situation for a cluster without usable data. It asks for a file, or for another place to search."""
    command = recover_with("--from", "FILE", *gone_flag(case.lost))
    if balancer := case.facts.load_balancer:  # other control planes may have the data
        # The advice is to run `recover` on one of them. Restoring a file is only the alternative.
        facts = {"variant": "control-plane", "balancer": balancer}
        return Situation(
            SituationId.NO_DATA, names_of(case.facts.members), ON_OTHER_CONTROL_PLANE, command, facts=facts
        )
    # Settings lack the members that were added later, and one of those may have the data.
    is_from_settings = not any(member.has_id for member in case.facts.members)
    otherwise = recover_with("--endpoints", "URL") if is_from_settings else ""
    return Situation(SituationId.NO_DATA, command=command, otherwise=otherwise, question=Question.SOURCE)


def _rebuild_action(case: Case, source: str) -> Rebuild:
    """Return the rebuild that reads `source`: `recover quorum`, `recover data` or `restore`, by its kind.

    If the source is a server that the member list lacks, `members` adds it and its peers to the new cluster.
    """
    servers = [copy for copy in case.facts.copies if copy.name == source and copy.is_server]
    action = rebuild_from(case, source, RecoverQuorum)
    return replace(action, gone=names_of(case.lost), members=reunited_members(case.facts, servers))
