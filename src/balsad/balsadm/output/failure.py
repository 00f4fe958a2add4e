"""What to do after a failure or a refusal, as next steps. Pure functions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from balsad.balsadm.base.next_command import Advice, NextCommand
from balsad.balsadm.output.report import NextStep
from balsad.balsadm.texts import Note, Texts


def way_out(texts: Texts, situation: Mapping[str, object], command: Advice, *others: Advice) -> list[NextStep]:
    """The next steps that lead out of a situation, which is the state of the cluster that a survey has diagnosed.

    `situation` has the fields of its text. That text is the condition of `command`; `others` are the fallbacks.
    """
    condition = Note(texts.variant("situation", situation), situation)
    if (time := situation.get("failed_at")) and situation["id"] != "persists":  # whose text says so itself
        condition = Note("next.after-failure", {"tried": Note("next.already-tried", {"time": time}), "text": condition})
    first = NextStep(condition, command)
    otherwise = Note(texts.otherwise_id({"situation": situation}), {})
    steps = [first, *(NextStep(otherwise, other) for other in others if other)]
    if start := situation.get("empty_start"):
        steps.append(NextStep.of("recover.empty-start", str(start)))
    return steps


def alternatives(texts: Texts, commands: Sequence[Advice]) -> list[NextStep]:
    """Commands that have no condition of their own, best first, each below what it is for."""
    steps = []
    for command in commands:
        if not isinstance(command, NextCommand) or not command.subcommand:
            condition = Note("next.first" if command == commands[0] else "next.other", {"command": command})
        elif (text_id := f"next.{command.subcommand}") in texts:
            condition = Note(text_id, {})
        else:
            effect = "next.changes" if command.changes else "next.reads"
            condition = Note(effect, {"description": Note(f"help.{command.subcommand}", {})})
        steps.append(NextStep(condition, command))
    return steps
