"""`Message`: a written text that knows its parts. Its template declares them, so no code looks for them in prose.

n3 has stopped. ¶To start it: {command}       `¶` begins the advice, which a list of symptoms leaves out
To undo this: $ balsadm upgrade --rollback    `$ ` begins a command that extends to the end of the line

`{command}` and `{next}` at the end of a line need no `$ `. The marks are never printed.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

COMMAND_INDENT: Final = "    "
"""A line that begins with it is never wrapped."""
_ADVICE_MARK: Final = "¶"
_COMMAND_MARK: Final = "$ "
_COMMAND_START: Final = re.compile(r"\s*(?:\$ |(\{(?:command|next)\}$))", re.MULTILINE)


class Message(str):
    """The string is what logs, alerts and JSON output get."""

    statement: str
    for_terminal: str


def statement_of(text: str) -> str:
    """The text without its advice."""
    return text.statement if isinstance(text, Message) else text


def terminal_form(text: str) -> str:
    """The text with each command on a line of its own."""
    return text.for_terminal if isinstance(text, Message) else text


def without_marks(template: str) -> str:
    return template.replace(_ADVICE_MARK, "").replace(_COMMAND_MARK, "")


def write_message(template: str, facts: Mapping[str, object], fill: Callable[[str, Mapping[str, object]], str]) -> str:
    """Fill a template. The result is a `Message` if the template or one of the facts has parts."""
    if template == "{text}" and isinstance(passed_on := facts["text"], Message):
        return passed_on
    if _ADVICE_MARK in template:  # a quoted message's advice would run into this one's
        facts = {name: fact.statement if isinstance(fact, Message) else fact for name, fact in facts.items()}
    text = fill(without_marks(template), facts)
    quoted = {name: fact.for_terminal for name, fact in facts.items() if isinstance(fact, Message)}
    on_own_lines = _COMMAND_START.sub(rf"\n{COMMAND_INDENT}\1", template.replace(_ADVICE_MARK, ""))
    if on_own_lines == template and not quoted:
        return text
    message = Message(text)
    message.statement = fill(without_marks(template.partition(_ADVICE_MARK)[0]), facts).rstrip()
    message.for_terminal = fill(on_own_lines, {**facts, **quoted}).rstrip()
    return message


def join_messages(separator: str, texts: Iterable[str]) -> Message:
    """The advice of the last text is the advice of the whole."""
    parts = list(filter(None, texts))
    message = Message(separator.join(parts))
    message.statement = separator.join([*parts[:-1], *map(statement_of, parts[-1:])]).rstrip()
    message.for_terminal = separator.join(map(terminal_form, parts))
    return message
