"""Rules that apply while an operation is running or interrupted. No other repair may begin then.

An operation is a journaled change, such as a restore or an upgrade. `situations.py` calls three rules, in this order,
only if this machine has an unfinished journal (`facts.repair`). The first two remove what would keep it from resuming.
The last is for a machine without the journal.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.survey.readings.host import HostAccess
from balsad.balsadm.survey.table import blockers, unexamined
from balsad.balsadm.survey.table.actions import (
    Abandon,
    MoveToTls,
    Resume,
)
from balsad.balsadm.survey.table.case import (
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.situation import (
    Situation,
    SituationId,
    recover_with,
    repaired_by,
)


def expired_certificates(case: Case) -> Iterator[Situation]:
    """Renew expired certificates first: an interrupted operation cannot finish while its members reject each other."""
    facts = case.facts
    assert facts.repair is not None
    if facts.repair.admits_renewal and facts.expired_certificates and not facts.has_expired_ca:
        yield from blockers.invalid_certificates(case)


def stopped_bystanders(case: Case) -> Iterator[Situation]:
    """Start stopped members that an interrupted operation needs for a quorum, but has not changed."""
    repair = case.facts.repair
    assert repair is not None
    if repair.is_running or case.facts.has_quorum or case.answers.gone:
        return
    situation = blockers.start_situation(case)
    if situation is not None and not any(repair.may_have_changed(name) for name in situation.members):
        yield situation


def open_operation(case: Case) -> Iterator[Situation]:
    """Wait for the operation, resume it or abandon it."""
    facts, repair = case.facts, case.facts.repair
    assert repair is not None
    # It may not need the hosts of the members that it leaves alone.
    refusing = [member for member in facts.members if member.host.is_refused and repair.may_have_changed(member.name)]
    lost = [member for member in case.lost if member.host.access is not HostAccess.NOT_VISITED]

    if repair.is_running:
        yield Situation(SituationId.OPERATION_RUNNING, command=balsadm("status", "--watch"))
    elif case.answers.gone:  # it cannot finish without those hosts
        yield repaired_by(Abandon(), SituationId.INTERRUPTED)
    elif facts.refused_access is not None:
        yield from unexamined.refused_access(case)
    elif refusing:
        yield Situation(SituationId.NO_ACCESS, names_of(refusing), refusing[0].host.command)
    elif lost:
        situation = repaired_by(Resume(), SituationId.INTERRUPTED_ABSENT, *names_of(lost))
        yield replace(situation, otherwise=recover_with(*gone_flag(lost)))
    else:
        yield replace(repaired_by(Resume(), SituationId.INTERRUPTED), otherwise=Abandon().line)


def unfinished_tls_move(case: Case) -> Iterator[Situation]:
    """Run `secure` again, which plans from what each member has."""
    if (move := case.facts.tls_move) is not None:
        yield repaired_by(MoveToTls(closes=move.closes), SituationId.UNFINISHED_TLS)
