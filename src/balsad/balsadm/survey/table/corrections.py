"""The rule for wrong settings whose right values the survey knows (`survey/links/wanted.py`).

    the cluster                          the corrected members
    has never formed                     all start together, once the operator says that it is new
    has a quorum, or then has one        restart, and get their old files back unless they serve
    needs more than that                 only get their new files; the next survey finds what else they need

A member that serves needs a rolling restart, so its correction waits until the rest of the cluster is repaired.
Hosts without data look the same whether the cluster is new or its data was removed, so only the operator can tell.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from balsad.balsadm.cluster.identity import shares_peer_url
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.readings.corrections import Correction
from balsad.balsadm.survey.readings.host import EMPTY_REVISION, DataState
from balsad.balsadm.survey.readings.links import Cause
from balsad.balsadm.survey.table.actions import CorrectSettings, RecoverMember
from balsad.balsadm.survey.table.case import RUNNING, Case
from balsad.balsadm.survey.table.situation import Situation, SituationId, offered, recover_with, repaired_by


def wrong_settings(case: Case) -> Iterator[Situation]:
    """Apply the table above."""
    facts, corrections = case.facts, _possible_now(case)
    if not corrections or case.answers.source:
        return
    names = tuple(correction.name for correction in corrections)
    if not facts.is_unformed:
        action = CorrectSettings(corrections, started=tuple(name for name in _started(case) if name in names))
        yield repaired_by(action, SituationId.WRONG_SETTINGS, *names)
    elif _may_be_new(facts):
        action = CorrectSettings(corrections, started=names, founds_cluster=True)
        if case.answers.is_new:
            yield repaired_by(action, SituationId.WRONG_SETTINGS, *names)
        else:
            # No member may show the fault by itself, as when all wait for a running cluster.
            settings = ", ".join(sorted({name for correction in corrections for name, _ in correction.settings}))
            situation = offered(action, SituationId.WRONG_SETTINGS, *names)
            situation = situation.with_facts(variant="new-named" if settings else "new", settings=settings)
            yield replace(situation, otherwise=recover_with("--from", "FILE"))


def _possible_now(case: Case) -> tuple[Correction, ...]:
    """Leave out the members that serve, while the gate of a rolling restart would refuse them."""
    facts, started = case.facts, _started(case)
    revived = {_member_of(facts, correction) for correction in facts.corrections if correction.name in started}
    is_whole = all(
        not member.is_learner and (member.health.is_serving or member.name in revived) for member in facts.members
    )
    if is_whole and not facts.alarms:
        return facts.corrections
    serving = {member.name for member in facts.members if member.health is Health.HEALTHY}
    return tuple(correction for correction in facts.corrections if _member_of(facts, correction) not in serving)


def _may_be_new(facts: Facts) -> bool:
    """Whether no record, copy or backup shows that the cluster has had data, and none could not be read."""
    if facts.has_record or facts.load_balancer or facts.restorable_revision or facts.unknown_backups:
        return False
    if facts.members and not facts.are_copies_read:
        return False
    return not facts.second_clusters and all(copy.revision <= EMPTY_REVISION for copy in facts.copies)


def _started(case: Case) -> tuple[str, ...]:
    """Name the corrected members that can serve afterwards. One that has lost its data must not start."""
    corrected = {_member_of(case.facts, correction): correction for correction in case.facts.corrections}
    startable = {
        name: correction
        for name, correction in corrected.items()
        if correction.is_new or any(member.name == name and _has_data(member) for member in case.facts.members)
    }
    running = {member.name for member in case.having(*RUNNING)} - corrected.keys()
    voters = [member for member in case.facts.voters if member.name in running or member.name in startable]
    if not case.facts.has_quorum and len(voters) < case.quorum:
        return ()
    return tuple(correction.name for correction in startable.values())


def _member_of(facts: Facts, correction: Correction) -> str:
    """The name under which the survey lists a corrected member, which is its ID until it has joined."""
    return next((member.name for member in facts.members if shares_peer_url(member, correction.host)), correction.name)


def _has_data(member: Server) -> bool:
    host = member.host
    is_intact = host.data in (DataState.PRESENT, DataState.UNKNOWN) and host.wrong_keys is None and not host.is_retired
    return member.health.is_serving or (is_intact and (host.position is None or host.position.has_log))


def unadded_servers(case: Case) -> Iterator[Situation]:
    """Offer to add a server whose settings name this cluster, if `member add` was never run for it."""
    for obstacle in case.facts.broken_links:
        if obstacle.link is not None and obstacle.link.cause is Cause.NOT_ADDED:
            name, url = str(obstacle.facts["name"]), str(obstacle.facts["url"])
            yield offered(RecoverMember(name, url), SituationId.REMOVED, name).with_facts(variant="retired")
