"""The note of `doctor` and `recover` on keys that only a copy has, although nothing proves that they were lost."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict

from balsad.balsadm.base.shell import command_line
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.write_loss.lost_writes import KeyList


def note_possible_losses(output: Output, copies: Sequence[DataCopy]) -> None:
    """Name the keys, also as `result.possible_losses`. Of the copies of one history, only the last is named."""
    losses = output.result["possible_losses"] = []
    for copy in copies:
        if copy.continued_by or copy.is_settled:
            continue
        if copy.is_possible_loss:
            keys = KeyList.of(copy.own_keys)
            command = output.advice(command_line("balsadm", "diff", "--from", copy.name))
            output.note("copy.unproven", name=copy.name, count=keys.count, prefixes=keys.summary, command=command)
            losses.append({**copy.fields, "keys": asdict(keys), "command": command})
        if copy.has_db_only and copy.relation is Relation.CONTAINED and copy.kind is not CopyKind.MEMBER:
            output.note("copy.skipped", name=f"{copy.name}/wal", reason=output.text("copy.log-unreadable"))
