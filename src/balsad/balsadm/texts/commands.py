"""Finds the commands that a message advises, so that scripts get the same advice as people."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from balsad.balsadm.base.shell import quote
from balsad.balsadm.texts import Texts

_COMMAND: Final = re.compile(r"`(balsadm [^`]+)`|(?:: |See )(balsadm [^`,;.]+|\{command\})$")
_PLACEHOLDER: Final = re.compile(r"\b[A-Z]{2,}\b")


def commands_in(text_id: str, facts: Mapping[str, object]) -> list[str]:
    """The commands in backticks or at the end of the English text, except those that the reader must complete.

    They are searched for before the facts are filled in, so a fact is never more than one argument.
    """
    arguments = {
        name: str(value) if name in ("command", "quoted") else quote(str(value)) for name, value in facts.items()
    }
    templates = [match[1] or match[2] for match in _COMMAND.finditer(Texts("en").first(text_id))]
    return [template.format(**arguments) for template in templates if not _PLACEHOLDER.search(template)]
