"""What applies to the repair of every situation: which members it must change, and whether it has already failed."""

from __future__ import annotations

from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.table.actions import RecoveryAction, ReloadUnits
from balsad.balsadm.survey.table.situation import Question, Situation


def members_at_fault(facts: Facts, situation: Situation) -> list[Server]:
    """List the members of which the plan must change one; none if the situation is also about anything else."""
    if situation.question is Question.HISTORY:  # it names both sides, and the repair changes the one that is given up
        return []
    by_name = {member.host.installed_name: member for member in facts.members}
    by_name |= {name: member for member in facts.members for name in (member.id, member.name)}
    if not by_name.keys() >= set(situation.members):
        return []
    return [by_name[name] for name in situation.members]


def failure_key(facts: Facts, action: RecoveryAction | ReloadUnits) -> str:
    """Identify an action in this cluster. A `Resume` is another one for each interrupted operation."""
    import hashlib

    identity = (facts.title, facts.repair.id if facts.repair else "", action)
    return hashlib.sha256(ascii(identity).encode()).hexdigest()[:32]


def with_earlier_failure(facts: Facts, situation: Situation) -> Situation:
    """Add when the situation's repair has failed, if it has. Its advice then asks to correct the cause first."""
    action = situation.action or situation.offer
    if action is None or not facts.failed_repairs:
        return situation
    failed_at = facts.failed_repairs.get(failure_key(facts, action))
    return situation if failed_at is None else situation.with_facts(failed_at=format_local_time(failed_at))
