"""The part of `balsadm recover` that opens the elections of Patroni which a way back in time has closed."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.history.writing.elections import Election
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.elections import open_elections
from balsad.balsadm.output.terminal import visible
from balsad.balsadm.texts import Note


def recover_elections(context: Context, found: Sequence[Finding], accepted: Sequence[str], *, waits: bool) -> list[str]:
    """Open those that can be opened, each after a confirmation. Returns the steps that were taken. Raises Problem.

    `found` are the survey's findings about them, and `accepted` the scopes of --open-election. The
    next survey reports those that stay closed.
    """
    output, steps = context.output, list[str]()
    if unknown := sorted(set(accepted) - {finding.about for finding in found}):
        raise Problem("no-closed-election", code=USAGE, scope=", ".join(unknown))

    def confirm(election: Election) -> None:
        closed, step = election.closed, context.text("step.open-election", scope=election.name)
        if closed is not None and not closed.is_ready:
            nodes = visible(", ".join(closed.absent))
            output.add_cost(Note("election.loses", {"nodes": nodes}) if nodes else Note("election.may-lose", {}))
        context.confirm([step])
        steps.append(step)

    waits = waits and not context.flags.on("dry-run")
    findings = open_elections(connect(context.session), output, waits=waits, accepted=accepted, confirm=confirm)
    with output.findings_as("result"):
        output.report(*(finding for finding in findings if finding.id != "election-closed"))
    return steps
