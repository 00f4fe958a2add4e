"""Every import path, command and flag that the manual shows exists in the installed package."""

import pkgutil
import re
import shlex

from balsad.balsadm.commands import declared, make_root
from balsad.server.config.flag_table import FLAGS
from tests.kit.manual import DOCS, ROOT, commands

PAGES = [ROOT / "README.md", ROOT / "README.zh.md", *DOCS.rglob("*.md")]
MANUAL = "\n".join(page.read_text() for page in PAGES)


def test_every_import_path_exists():
    paths = set(re.findall(r"(?:`|::: |import |-m )(balsad(?:\.\w+)+)(?![\w.])", MANUAL)) - {"balsad.rules.yaml"}
    for module, names in re.findall(r"from (balsad[\w.]*) import ([\w, ]+)", MANUAL):
        paths |= {f"{module}.{name.split()[0]}" for name in names.split(",")}

    assert {"balsad.embed.open_member", "balsad.client.sync.Client"} <= paths
    for path in paths:
        pkgutil.resolve_name(path)


def test_every_example_of_balsadm_parses():
    lines = [line for page in PAGES for line in commands(page)]

    assert len(lines) > 100
    for line in lines:
        command, arguments = make_root().find(shlex.split(line)[1:])
        command.merged_flags.parse(arguments)
        assert command.run, line


def test_every_flag_in_the_prose_about_a_command_exists():
    names = "|".join(sorted(declared(), key=len, reverse=True))
    mentions = re.findall(rf"`balsadm ({names})((?: [^`]*)?)`", MANUAL)
    flags = {(name, flag) for name, rest in mentions for flag in re.findall(r" --([a-z][\w-]*)", rest)}

    assert len(flags) > 10
    assert {(name, flag) for name, flag in flags if flag not in ("help", *declared()[name].merged_flags.flags)} == set()


def test_every_flag_of_the_server_exists():
    flags = set(re.findall(r"^\| `--([\w-]+)", (DOCS / "reference/server-flags.md").read_text(), re.MULTILINE))

    assert len(flags) > 10
    assert flags - set(FLAGS) == set()
