"""How an operator who knows nothing about balsadm reads its output.

A command counts as printed if it is in backticks, on a line of its own, or after a colon at the end of a line. The
operator reads from the top, and takes the first command whose condition is true. The command shows its condition:

    --gone NAME, member remove NAME     that host is lost for good, or was replaced by a blank one
    NAME=ADDRESS, NAME --to ADDRESS     that host has a new address, which fills the placeholder
    NAME=HOST                           that host is lost, and there is a blank or spare one
    --endpoints URL                     a member runs there that balsadm does not know
    --from NAME, --keep NAME            that member has the history that the applications use
"""

import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from balsad.balsadm.commands import make_root
from balsad.ctl.command import UnknownCommandError

DOCTOR = "balsadm doctor"
_PROGRAM = r"(?:sudo )?(?:balsadm|systemctl|ssh(?! is )|mount) "
_COMMAND = re.compile(rf"`({_PROGRAM}[^`]+)`|(?:^[ \t]*(?:\$ )?|: +)({_PROGRAM}[^`\n]+)$", re.MULTILINE)
_END_OF_COMMAND = r"\s\s| #|(?<!\.)\.(?: |$)"  # a second column, a comment or a full stop
_PLACEHOLDER = r"(?<![\w$-])[A-Z][A-Z_]+(?![\w=])|\.\.\.|<\w+>"
_OUTSIDE_THE_TEST = r"\b(?!https?:)\w+://"
_ENDLESS = {"guard", "top", "ui", "demo", "follow"}


class Cause(NamedTuple):
    """A cause outside the data. The operator removes it once one message has named it and its host."""

    title: str
    host: object
    pattern: str
    remove: Callable
    is_present: Callable

    def is_named_in(self, text):
        names = "|".join(map(re.escape, (self.host.name, self.host.address)))
        return bool(re.search(rf"\b({names})\b", text) and re.search(self.pattern, text, re.IGNORECASE | re.DOTALL))


@dataclass
class Facts:
    """What only the operator knows."""

    gone: set = field(default_factory=set)
    """The hosts that are lost for good."""
    off: set = field(default_factory=set)
    """The hosts that are switched off, and can return."""
    blank: dict = field(default_factory=dict)
    """The addresses of the hosts that were replaced by blank ones, by name."""
    moved: dict = field(default_factory=dict)
    """The new addresses, by name."""
    stale: set = field(default_factory=set)
    """The hosts with a history that the applications do not use."""
    in_use: set = field(default_factory=set)
    """While two clusters serve: the members of the one that the applications use."""
    spare: str = ""
    """The address of an unused host."""
    endpoint: str = ""
    """The client URL of a running member."""
    snapshot: str = ""
    """A snapshot file that only the operator knows of."""
    causes: list = field(default_factory=list)

    @property
    def lost(self):
        return self.gone | self.blank.keys()

    def complete(self, command):
        """The command with its placeholders filled in; empty if it does not apply."""
        command = command.replace("cluster add NAME", "cluster add prod")
        for name, address in self.moved.items():
            command = re.sub(rf"\b({name}(?:=| --to[ =]))ADDRESS\b", rf"\g<1>{address}", command)
        for name in sorted(self.lost):
            if address := self.blank.get(name, self.spare):
                command = re.sub(rf"\b({name}(?:=| --host[ =]))HOST\b", rf"\g<1>{address}", command)
        if self.snapshot:
            command = command.replace("--from FILE", f"--from {self.snapshot}")
        if self.endpoint:
            command = command.replace("recover --endpoints URL", f"recover --endpoints {self.endpoint}")
        if re.search(f"{_PLACEHOLDER}|{_OUTSIDE_THE_TEST}", command):
            return ""
        return command if self._is_true(command) else ""

    def _is_true(self, command):
        declared_lost = _values(command, "--gone[ =]") | _values(command, r"member remove (?:--\S+ )*")
        declared_lost = {f"m{name[-1]}" if name.startswith("10.0.0.") else name for name in declared_lost}
        if not declared_lost <= self.lost or _values(command, "--(?:from|keep)[ =]") & self.stale:
            return False
        if not {move.partition("=")[0] for move in _values(command, "--move[ =]")} <= self.moved.keys() | self.lost:
            return False
        return not (_values(command, "recover member ") | _values(command, r"ssh (?=\S+ .*\bstop )")) & self.in_use


def _values(command, prefix):
    return {name for names in re.findall(rf"{prefix}([^-\s]\S*)", command) for name in names.split(",")}


def commands_in(text):
    """In their order, without `sudo` and `--yes`."""
    text = re.sub(r"\s*\\\n\s*", " ", text)
    found = [
        " ".join(match[1].split()) if match[1] else re.split(_END_OF_COMMAND, match[2])[0].strip()
        for match in _COMMAND.finditer(text)
    ]
    commands = [part for line in found for part in re.split(r"(?:;| &&) (?=balsadm )", line)]
    return [re.sub(r"^sudo | --yes\b", "", command) for command in commands]


def read(result, facts):
    """The causes that the output names, and then the commands that apply, in their order."""
    remedies = [finding["remedy"] for finding in result.output.get("findings", ())]
    texts, advice = (*result.printed, *remedies, *result.output.get("next", ())), []
    # A printed command is run as it is, so it must be enough.
    has_mount_command = any(re.search(r"\bmount\b", command) for text in texts for command in commands_in(text))
    advice += [cause for cause in facts.causes if any(map(cause.is_named_in, texts)) and not has_mount_command]
    for text in texts:
        advice += applicable_commands(text, facts)
    return list(dict.fromkeys(advice))


def applicable_commands(text, facts):
    return list(filter(_can_be_run, filter(None, map(facts.complete, commands_in(text)))))


def _can_be_run(line):
    """False for a sentence that begins with "balsadm", and for a command that runs until it is interrupted."""
    try:
        program, *arguments = shlex.split(line)
    except ValueError:
        return False
    if program != "balsadm":
        return True
    try:
        command, _ = make_root().find(arguments)
    except UnknownCommandError:
        return False
    return command.parent is not None and command.name not in _ENDLESS


def asks_for_confirmation(arguments):
    """As `--help` shows. `--yes` stands for the operator's consent to the plan."""
    command, _ = make_root().find(arguments)
    return "yes" in command.merged_flags.flags and "--dry-run" not in arguments


def is_bare_recover(arguments):
    return make_root().find(arguments)[0].name == "recover"
