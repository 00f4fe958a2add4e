"""The rule for a rebuild that has not finished, as the hosts' records show it. The cluster has a quorum.

It yields one step, and the next survey finds the following one. The first row that applies decides:

    a voter's control plane was not restarted             restart it
    a waiting member was declared lost                    `member remove`
    its host confirms that it waits                       `recover member`
    its host was not visited                              `recover`, which reads more
    its host does not confirm it                          offer `recover member`
    its host is unreachable or blank                      ask whether it is lost

A learner comes before the other members, because etcd allows only one.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.survey.readings.rebuild import RetiredBecause, WaitingHost, WaitingMember
from balsad.balsadm.survey.table.actions import RecoverMember, RemoveLost, RestartControlPlanes
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    offered,
    recover_with,
    repaired_by,
)

_ORDER: Final = (WaitingHost.READY, WaitingHost.NOT_VISITED, WaitingHost.UNCONFIRMED, WaitingHost.LOST)


def unfinished_rebuild(case: Case) -> Iterator[Situation]:
    """Apply the table above."""
    rebuild = case.facts.unfinished_rebuild
    if rebuild is None:
        return
    situation = Situation(SituationId.UNFINISHED_REBUILD, rebuild.names or rebuild.control_planes, RECOVER)
    gone = [member for member in rebuild.waiting if member.name in case.answers.gone]
    if rebuild.control_planes:
        yield replace(situation, action=RestartControlPlanes(rebuild.control_planes))
    elif gone:
        yield replace(situation, action=RemoveLost(gone[0].name))
    else:
        member = min(rebuild.waiting, key=lambda member: (not member.learner, _ORDER.index(member.host)))
        yield _for_member(situation, member)


def _for_member(situation: Situation, member: WaitingMember) -> Situation:
    joining = RecoverMember(member.name, member.peer_url)
    if member.host is WaitingHost.READY:
        return replace(situation, action=joining)
    if member.host is WaitingHost.NOT_VISITED:
        return situation
    if member.host is WaitingHost.UNCONFIRMED:
        offer = offered(joining, situation.id, member.name).with_facts(variant="unconfirmed")
        return replace(offer, otherwise=balsadm("member remove", member.name))
    command = recover_with("--gone", member.name)
    return Situation(situation.id, (member.name,), command, question=Question.LOST, facts={"variant": "lost"})


def unpromoted_learners(case: Case) -> Iterator[Situation]:
    """Finish the replacement of a voter that has joined as a learner."""
    for name in case.facts.unpromoted:
        yield repaired_by(RecoverMember(name), SituationId.UNPROMOTED, name)


def retired_for_unknown_reason(case: Case) -> Iterator[Situation]:
    """Offer to add this machine's server, if its record does not say whether it was stopped for good."""
    server = case.facts.retired_here
    if server is not None and server.reason is RetiredBecause.UNKNOWN and server.name not in case.answers.gone:
        offer = offered(RecoverMember(server.name, server.peer_url), SituationId.REMOVED, server.name)
        yield replace(offer, otherwise=balsadm("member remove", server.name)).with_facts(variant="retired")
