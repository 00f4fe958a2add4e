"""The commands that error messages advise can be run as they are printed."""

import re
import shlex
from pathlib import Path

from balsad.balsadm.cli.tree import make_root
from balsad.balsadm.texts import Texts, en
from balsad.balsadm.texts.commands import commands_in


def advised_commands():
    for path in Path(en.__file__).parent.glob("*.py"):
        for text_id in re.findall(r'"(problem\.[\w.-]+)":', path.read_text()):
            facts = dict.fromkeys(re.findall(r"\{(\w+)", Texts("en").first(text_id)), "1")
            yield from (line for line in commands_in(text_id, facts) if line.startswith("balsadm "))


def is_complete(line):
    command, rest = make_root().find(shlex.split(line)[1:])
    command.add_help_flag()
    flags = command.merged_flags
    flags.parse(rest)
    required = [name for name in command.use.split()[1:] if not name.startswith("[")]
    return flags.on("help") or (command.run and len(flags.args) >= len(required))


def test_advised_commands_have_their_arguments():
    lines = set(advised_commands())
    assert "balsadm recover resume" in lines
    assert [line for line in lines if not is_complete(line)] == []
