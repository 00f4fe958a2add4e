"""The note of `doctor` and `recover` on keys that only a copy has, although nothing proves that they were lost.

It advises `diff`, which shows the keys and then the command that brings them back.

A *copy* is other data of the cluster, such as an old directory or a snapshot. The survey describes each one:

    is_possible_loss   it has keys that the cluster has either lost or deleted; this gets the note, and blocks nothing
    needs_decision     it has, or may have, lost writes, on which the operator must decide; another report covers it
    continued_by       a later copy has the same history, and is reported in its place
    is_settled         other data was chosen, or it is too old to matter; it gets no note
    is_marked          the operator has merged or declined this very copy

The *dismissal* is `recover --from MEMBER`, which chooses the cluster's present data, and so settles the copies.
One run may survey several times. So each function first *withdraws* the advice that an earlier survey has given.
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.history.comparing.key_groups import KeyTally
from balsad.balsadm.operations.engine.loss_report import list_keys
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.report import Detail, NextStep, Report
from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.readings.copies import CopyKind, DataCopy, Relation, with_distinct_keys
from balsad.balsadm.survey.write_loss.lost_writes import KeyList
from balsad.balsadm.texts import Note


def note_possible_losses(output: Output, copies: Sequence[DataCopy]) -> None:
    """Name the keys, also as `result.possible_losses`. Of the copies of one history, only the last is named."""
    dismissal = _dismissal_command(copies)
    _withdraw_earlier_notes(output, copies, dismissal)

    # The last copy of each history, unless it no longer matters.
    undecided = [copy for copy in copies if not copy.continued_by and not copy.is_settled]
    losses = [copy for copy in undecided if copy.is_possible_loss]
    if losses:
        output.result["possible_losses"] = [_as_result(output, copy) for copy in losses]
    # A copy gets no note of its own if another has its keys too.
    for copy in with_distinct_keys(losses):
        output.show(_describe_loss(copy))
    for copy in filter(_was_compared_without_log, undecided):
        output.note_once("copy.skipped", name=f"{copy.name}/wal", reason=output.text("copy.log-unreadable"))
    if losses and dismissal is not None and not _would_dismissal_do_more(copies):
        output.show(Report(next_steps=[NextStep.of("copy.dismiss", dismissal, can_wait=True)]))


def note_replaced_data(output: Output, facts: Facts) -> None:
    """Say so if the data from before a recent restore by hand was not found."""
    command = balsadm("diff", "--from", "FILE")
    output.withdraw(command)  # an earlier survey of this run may have said it
    if not any(unread.is_replaced_data for unread in facts.unread):
        return
    if output.format == "json":  # it has no next steps, and a possible loss is never hidden
        output.note_once("copy.skipped", name=output.text("copy.replaced"), reason=output.text("copy.replaced-unknown"))
    output.show(Report(next_steps=[NextStep.of("copy.replaced-missing", command, can_wait=True)]))


def _diff_command(copy: DataCopy) -> NextCommand:
    return balsadm("diff", "--from", copy.name)


def _dismissal_command(copies: Sequence[DataCopy]) -> NextCommand | None:
    """Return the command that keeps the cluster's data, and so ends the notes. None unless a member runs on it."""
    for copy in copies:
        if copy.relation is Relation.CURRENT and copy.is_running:
            return balsadm("recover", "--from", copy.name)
    return None


def _would_dismissal_do_more(copies: Sequence[DataCopy]) -> bool:
    """Whether that command would also give up a proven loss, or replace another server's data."""
    return any(copy.needs_decision or (copy.is_server and copy.is_possible_loss) for copy in copies)


def _withdraw_earlier_notes(output: Output, copies: Sequence[DataCopy], dismissal: NextCommand | None) -> None:
    """Remove what an earlier survey of this run has noted. A repair or a choice may have outdated it."""
    output.result.pop("possible_losses", None)
    for copy in copies:
        # These copies may have got the advice to run `diff`: they are a possible loss, or were one until they were
        # marked.
        if copy.is_possible_loss or copy.is_marked:
            output.withdraw(_diff_command(copy))
    has_operator_chosen = any(copy.is_marked for copy in copies)
    if has_operator_chosen and dismissal is not None:
        output.withdraw(dismissal)


def _was_compared_without_log(copy: DataCopy) -> bool:
    """Whether it seems to prove no loss, but is an old directory whose log could have further writes."""
    return copy.has_db_only and copy.relation is Relation.CONTAINED and copy.kind is not CopyKind.MEMBER


def _describe_loss(copy: DataCopy) -> Report:
    """Build the note for one copy: the `diff` command as a next step, and the list of its keys for --verbose."""
    fields = {"name": copy.name, **KeyTally.of(copy.own_keys).fields}
    listing = list_keys(Note("copy.only", fields), KeyList.of(copy.own_keys))
    step = NextStep(Note("copy.unproven", fields), _diff_command(copy), can_wait=True)
    return Report(result=list(map(Detail, listing)), next_steps=[step])


def _as_result(output: Output, copy: DataCopy) -> dict[str, object]:
    """Return one element of `result.possible_losses`."""
    keys = KeyList.of(copy.own_keys).as_result()
    return {**copy.fields, "keys": keys, "command": output.advice(_diff_command(copy))}
