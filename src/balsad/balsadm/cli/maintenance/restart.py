"""`balsadm restart`: a rolling restart."""

from __future__ import annotations

import re

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cli.operation import launcher
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.repairs.restart import restart_members


def run(context: Context) -> None:
    restart_members(launcher(context), context.args, _settings(context))


def _settings(context: Context) -> dict[str, str | None]:
    """The values of --set and --unset. Raises Problem."""
    settings: dict[str, str | None] = {}
    for flag, pattern in (("set", r"-*([a-z][a-z0-9-]*)=([^\x00-\x1f]*)"), ("unset", r"-*([a-z][a-z0-9-]*)()")):
        for text in context.flags.texts(flag):
            match = re.fullmatch(pattern, text)
            if match is None:
                raise Problem("setting-syntax", code=USAGE, text=text)
            value = match[2] if flag == "set" else None
            if settings.setdefault(match[1], value) != value:
                raise Problem("setting-conflict", code=USAGE, name=match[1])
    return settings
