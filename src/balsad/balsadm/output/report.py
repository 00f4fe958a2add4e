"""`Report`: what a command has to say, as values. `render.py` turns them into lines, and `Output.show` prints those.

Report(
    situation=[Note("member.new", {"name": "n3"})],
    cost=[Note("loss.none", {}), Detail(Note("state-loss.none", {}))],
    next_steps=[NextStep.of("otherwise.interrupted", balsadm("recover abandon"))],
)
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import Advice
from balsad.balsadm.output.terminal import Color
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True)
class Headline:
    """The verdict, which is coloured on a terminal."""

    note: Note
    color: Color


@dataclass(frozen=True, slots=True)
class Table:
    """Rows in columns. `columns` select the headers `column.NAME`; without any, there is no header."""

    rows: Sequence[Sequence[str | Note]]
    columns: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Steps:
    """The numbered steps of a plan. They are translated, because the JSON result has them too."""

    steps: Sequence[str]


@dataclass(frozen=True, slots=True)
class NextStep:
    """A command, below the condition under which it is right. The text of `condition` may end with `{command}`."""

    condition: Note | None
    command: Advice = ""
    can_wait: bool = False
    """Whether it follows the other steps of the run, as a merge follows the repairs."""
    data_digest: int | None = None
    """Of the data of the `member` that `condition` names. Members with identical data need only one of their steps."""
    number: int | None = None
    """What selects it in a terminal's question."""

    @classmethod
    def of(cls, text_id: str, command: Advice, /, *, can_wait: bool = False, **facts: object) -> NextStep:
        return cls(Note(text_id, facts), command, can_wait)

    def covering(self, other: NextStep | Finding) -> NextStep | None:
        """This step for the members of both; None unless their data is known to be identical."""
        if self.data_digest is None or not isinstance(other, NextStep) or other.data_digest != self.data_digest:
            return None
        assert self.condition is not None and other.condition is not None, "they name the members"
        facts = {
            **self.condition.facts,
            "member": f"{self.condition.facts['member']}, {other.condition.facts['member']}",
        }
        return replace(self, condition=Note(self.condition.text_id, facts))


@dataclass(frozen=True, slots=True)
class Faults:
    """Findings without their advice. Members with the same fault share a sentence."""

    findings: Sequence[Finding]


@dataclass(frozen=True, slots=True)
class Indented:
    """An item that belongs to the one above it."""

    item: Item


@dataclass(frozen=True, slots=True)
class Detail:
    """Evidence, which only --verbose shows. Never a loss, a possible loss, downtime or a check that was not made."""

    item: Item


@dataclass(frozen=True, slots=True)
class Brief:
    """An item that --verbose leaves out, because it shows everything that this one stands for."""

    item: Item


Item: TypeAlias = Note | str | Headline | Table | Steps | NextStep | Finding | Faults | Indented | Detail | Brief
"""A `Note` is prose. A string is data, such as a key: it is escaped, but neither wrapped nor redacted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The parts are printed in this order, with a blank line between them. The question follows `cost`."""

    situation: Sequence[Item] = ()
    plan: Sequence[Item] = ()
    cost: Sequence[Item] = ()
    result: Sequence[Item] = ()
    next_steps: Sequence[NextStep | Finding] = ()
    """A finding is the condition of its own remedy."""
    later_steps: Sequence[NextStep | Finding] = ()
    """They can all wait."""
