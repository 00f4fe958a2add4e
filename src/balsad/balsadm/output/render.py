"""The renderer: the items of a report as lines, in either language, brief or verbose. It prints and reads nothing."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.redaction import redact, redact_passwords
from balsad.balsadm.output.columns import boxed, column_lines, wrap
from balsad.balsadm.output.faults import advised_sentences, fault_sentences
from balsad.balsadm.output.report import Brief, Detail, Faults, Headline, Indented, Item, NextStep, Steps, Table
from balsad.balsadm.output.terminal import Color, Colored, paint, printable
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.texts.message import COMMAND_INDENT, terminal_form

_SEVERITY_COLORS: Final = {"error": Color.ERROR, "warning": Color.WARNING}
_INDENT: Final = "  "
# A reader may copy these parts of a sentence, so no line may end within them.
_CODE: Final = re.compile(r"`[^`]*`")


@dataclass(frozen=True, slots=True)
class Renderer:
    texts: Texts
    is_verbose: bool = False
    cells: int | None = None
    """The width at which prose is wrapped. None for a log, in which a sentence stays on one line."""
    has_color: bool = False
    has_boxes: bool = False

    def lines(self, items: Iterable[Item]) -> list[str]:
        lines: list[str] = []
        for are_findings, run in groupby(items, lambda item: isinstance(item, Finding)):
            if are_findings:
                lines += self._findings(item for item in run if isinstance(item, Finding))
            else:
                lines += (line for item in run for line in self._render(item, ""))
        return lines

    def _render(self, item: Item, indent: str) -> Iterator[str]:
        match item:
            case str():
                yield (indent + printable(item, keep="")) if item else ""
            case Note():
                yield from self.prose(item.written(self.texts), indent)
            case Headline():
                yield from self.prose(item.note.written(self.texts), indent, item.color)
            case Table():
                yield from self.table(item)
            case Steps():
                for number, step in enumerate(item.steps, 1):
                    yield from self.prose(step, f"{number:3}  ")
            case NextStep():
                yield from self._next_step(item, indent)
            case Finding():
                yield from self._findings([item])
            case Faults():
                for sentence in fault_sentences(self.texts, item.findings):
                    yield from self.prose(redact(self.laid_out(sentence)), indent)
            case Indented():
                yield from self._render(item.item, indent + _INDENT)
            case Detail() if self.is_verbose:
                yield from self._render(item.item, indent)
            case Brief() if not self.is_verbose:
                yield from self._render(item.item, indent)

    def laid_out(self, text: str) -> str:
        """Where prose is wrapped, a command gets a line of its own. Call it before changing a translated text."""
        return text if self.cells is None else terminal_form(text)

    def prose(self, text: str, prefix: str = "", color: Color | None = None) -> Iterator[str]:
        """Translated text after `prefix`. Further lines are indented as far."""
        for paragraph in printable(redact_passwords(self.laid_out(text))).split("\n"):
            words = paragraph.lstrip(" ")
            margin = prefix + " " * (len(paragraph) - len(words))
            lines = [words]
            if paragraph.startswith(COMMAND_INDENT):
                margin = margin.removeprefix(_INDENT) if prefix.isspace() else margin  # in line with the remedies
            elif self.cells is not None:
                lines = wrap(words, self.cells - len(margin), whole=_CODE)
            for line in lines:
                yield self._paint(margin + line, color)
                margin = " " * len(margin)
            prefix = " " * len(prefix)

    def table(self, table: Table) -> Iterator[str]:
        if not table.rows:
            return
        titles = [self.texts(f"column.{name}") for name in table.columns]
        cells = [tuple(map(self._cell, row)) for row in table.rows]
        if self.has_boxes and titles:
            yield from boxed(titles, cells)
            return
        headers = [[self._paint(title, Color.HEADING) for title in titles]] if titles else []
        yield from (_INDENT + line for line in column_lines([*headers, *cells]))

    def _next_step(self, step: NextStep, indent: str) -> Iterator[str]:
        if step.condition is not None:
            text = self.texts(step.condition.text_id, **{**step.condition.facts, "command": ""})
            yield from self.prose(self.laid_out(text).rstrip(), indent)
        if step.command:
            margin = COMMAND_INDENT if step.number is None else f"{_INDENT}[{step.number}] "
            yield margin + printable(redact_passwords(str(step.command)))

    def _findings(self, findings: Iterable[Finding]) -> Iterator[str]:
        for group, text in advised_sentences(self.texts, findings):
            finding = group[0]
            yield from self.prose(redact(self.laid_out(text)), "! ", _SEVERITY_COLORS.get(finding.severity))
            for remedy in dict.fromkeys(member.remedy for member in group):
                yield from self._next_step(NextStep(None, remedy), _INDENT)
            if finding.otherwise:
                otherwise = NextStep.of(self.texts.otherwise_id(finding.facts), redact(str(finding.otherwise)))
                yield from self._next_step(otherwise, _INDENT)
            for sentence in fault_sentences(self.texts, finding.symptoms):
                yield from self.prose(redact(self.laid_out(sentence)), "    - ")

    def _cell(self, cell: str | Note) -> str:
        text = cell.written(self.texts) if isinstance(cell, Note) else cell
        return self._paint(printable(text, keep=""), cell.color if isinstance(cell, Colored) else None)

    def _paint(self, text: str, color: Color | None) -> str:
        return paint(text, color) if self.has_color else text
