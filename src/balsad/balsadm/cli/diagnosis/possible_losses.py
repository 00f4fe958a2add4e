"""The note of `doctor` and `recover` on keys that only a copy has, although nothing proves that they were lost."""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.history.key_groups import KeyTally
from balsad.balsadm.operations.engine.loss_report import list_keys
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.report import Detail, NextStep, Report
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.write_loss.lost_writes import KeyList
from balsad.balsadm.texts import Note


def note_possible_losses(output: Output, copies: Sequence[DataCopy]) -> None:
    """Name the keys, also as `result.possible_losses`. Of the copies of one history, only the last is named."""
    output.result.pop("possible_losses", None)  # that of an earlier survey
    losses = []
    current = next((copy for copy in copies if copy.relation is Relation.CURRENT), None)
    keep = balsadm("recover", "--from", current.name) if current and current.is_running else ""
    for copy in copies:
        command = balsadm("diff", "--from", copy.name)
        if copy.is_possible_loss or copy.is_marked:
            output.withdraw(command)  # the note of an earlier survey is outdated
        if keep and copy.is_marked:
            output.withdraw(keep)
        if copy.continued_by or copy.is_settled:
            continue
        if copy.is_possible_loss:
            keys = KeyList.of(copy.own_keys)
            fields = {"name": copy.name, **KeyTally.of(copy.own_keys).fields}
            listing = list_keys(Note("copy.only", fields), keys)
            step = NextStep(Note("copy.unproven", fields), command, can_wait=True)
            output.show(Report(result=list(map(Detail, listing)), next_steps=[step]))
            losses.append({**copy.fields, "keys": keys.as_result(), "command": output.advice(command)})
            output.result["possible_losses"] = losses
        if copy.has_db_only and copy.relation is Relation.CONTAINED and copy.kind is not CopyKind.MEMBER:
            output.note_once("copy.skipped", name=f"{copy.name}/wal", reason=output.text("copy.log-unreadable"))
    # The same command would also give up a proven loss, or replace another server's data.
    does_more = any(copy.needs_decision or (copy.is_server and copy.is_possible_loss) for copy in copies)
    if keep and losses and not does_more:
        output.show(Report(next_steps=[NextStep(Note("copy.dismiss", {}), keep, can_wait=True)]))
