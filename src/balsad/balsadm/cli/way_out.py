"""If the state of the cluster prevents an operation, advise the way out that the table of situations has for it."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from balsad.balsadm.base.next_command import Advice, NextCommand
from balsad.balsadm.base.problem import PARTLY, Problem
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.invocation.context import Context

_CAUSED_BY_STATE: Final = frozenset(
    {
        *("unreachable", "no-answer", "no-login", "members-not-found"),
        *("quorum-would-be-lost", "has-quorum", "move-no-quorum", "membership-unhealthy", "roll-unhealthy"),
        *("host-unreachable", "no-data-dir"),
    }
)


def add_way_out(context: Context, problem: Problem) -> None:
    """Replaces the next commands of a refusal, unless the table has none, or has the command that was refused."""
    output = context.output
    if not output.retry_command or problem.id not in _CAUSED_BY_STATE or problem.code == PARTLY or problem.knows_cause:
        return
    from balsad.balsadm.survey.cluster_survey import take_survey
    from balsad.balsadm.survey.inputs import Depth
    from balsad.balsadm.survey.situations import situation_of

    with suppress(*FAILURES):  # the refusal itself must not be hidden
        with output.muted():
            facts = take_survey(context, Depth.FAILED_HOSTS).facts
        situation = situation_of(facts, context.args[0] if context.args else "")
        if situation.command and not _is_same(situation.command, output.retry_command):
            problem.way_out = situation.fields
            problem.suggest(*(command for command in (situation.command, situation.otherwise) if command))


def _is_same(advice: Advice, refused: NextCommand) -> bool:
    arguments = tuple(word for word in refused.arguments if word != "--dry-run")
    return isinstance(advice, NextCommand) and (advice.subcommand, advice.arguments) == (refused.subcommand, arguments)
