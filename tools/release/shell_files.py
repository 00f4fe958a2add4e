"""balsadm's man page and completion scripts, generated from the command tree."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from typing import Final

from balsad.balsadm.base.problem import EXIT_CODES
from balsad.balsadm.cli.help import flag_row, own_flags, path_of, usage_of
from balsad.balsadm.commands import make_root
from balsad.balsadm.commands.flags import common_flags
from balsad.balsadm.texts import Texts
from balsad.ctl.command import Command
from balsad.ctl.completion_scripts import script

from .source import Source

MAN_PAGE: Final = "share/man/man1/balsadm.1"
COMPLETIONS: Final = {
    "bash": "share/bash-completion/completions/balsadm",
    "zsh": "share/zsh/site-functions/_balsadm",
    "fish": "share/fish/vendor_completions.d/balsadm.fish",
}
_FILES: Final = {
    "/etc/balsad/clusters.toml, ~/.config/balsad/clusters.toml": "The cluster files, unless BALSAD_CONFIG is set.",
    "/var/lib/balsad, ~/.local/state/balsad": "The state of root and of other users, unless BALSAD_STATE_DIR is set.",
}


def contents(source: Source) -> dict[str, bytes]:
    """By path below the installation prefix."""
    files = {path: script(shell, "balsadm").encode() for shell, path in COMPLETIONS.items()}
    return {MAN_PAGE: "".join(f"{line}\n" for line in _man_page(source)).encode(), **files}


def _man_page(source: Source) -> Iterator[str]:
    root, texts = make_root(), Texts("en")
    yield f'.TH BALSADM 1 {time.strftime("%Y-%m-%d", time.gmtime(source.epoch))} "balsadm {source.version}"'
    yield from (".nh", ".ad l", ".SH NAME", r"balsadm \- back up, check and repair etcd clusters")
    yield from (".SH SYNOPSIS", ".B balsadm", "COMMAND [FLAGS]", ".SH DESCRIPTION", _escape(texts("help.balsadm")))
    yield ".SH OPTIONS"
    yield from _definitions(flag_row(flag, root, texts) for flag in common_flags())
    yield ".SH COMMANDS"
    for command in root.commands:
        yield from _sections(command, texts)
    yield from (".SH VALUES", _escape(texts("help.value-point")), ".PP", _escape(texts("help.value-time")))
    yield ".SH FILES"
    yield from _definitions(_FILES.items())
    yield ".SH EXIT STATUS"
    yield from _definitions((str(code), meaning) for code, meaning in EXIT_CODES.items())
    yield from (".SH SEE ALSO", ".BR etcd (1),", ".BR etcdctl (1)")


def _sections(command: Command, texts: Texts) -> Iterator[str]:
    if command.run:
        yield f".SS balsadm {_escape(usage_of(command))}"
        yield _escape(texts(f"help.{path_of(command)}"))
        yield from _definitions(flag_row(flag, command, texts) for flag in own_flags(command))
        if example := texts.first(f"example.{path_of(command)}"):
            yield from (".PP", f"Example: {_escape(example)}")
    for subcommand in command.commands:
        yield from _sections(subcommand, texts)


def _definitions(rows: Iterable[tuple[str, str]]) -> Iterator[str]:
    for term, description in rows:
        yield from (".TP", rf"\fB{_escape(term)}\fR", _escape(description))


def _escape(text: str) -> str:
    """One line of roff that prints as ASCII, so that commands can be copied from it."""
    characters = {"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", '"': r"\(dq", "~": r"\(ti", "\n": " "}
    return r"\&" + "".join(characters.get(character, character) for character in text)
