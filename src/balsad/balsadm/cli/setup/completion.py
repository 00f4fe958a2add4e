"""`balsadm completion SHELL`, and the candidates that its script requests."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.cli.help import path_of, value_name
from balsad.balsadm.cli.setup import suggestions
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.texts import Texts
from balsad.ctl.command import Command
from balsad.ctl.completion import ASK, SHELLS, print_completions
from balsad.ctl.completion_scripts import script
from balsad.ctl.console import Console
from balsad.ctl.flags import FlagError

_VALUES: Final = {
    "write-out": ("simple", "json", "table"),
    "lang": ("en", "zh"),
    "completion.": SHELLS,
    "backup schedule.print": ("systemd", "cron", "kubernetes", "secret"),
    "k8s get.output": ("yaml", "json"),
}
_TAKE_A_MEMBER: Final = ("recover member", "recover data", "member remove", "member move")
_KEY_KINDS: Final = ("KEY", "PREFIX", "KEY|PREFIX")


def run(context: Context) -> None:
    shell = context.args[0]
    if shell not in SHELLS:
        raise Problem("schedule-kind", code=USAGE, kind=shell, known=", ".join(SHELLS))
    text = script(shell, "balsadm")
    context.output.result["script"] = text
    context.output.line(text.rstrip("\n"))


def complete(root: Command, console: Console, args: list[str], texts: Texts) -> int:
    """Respond to a completion script; `args` start with one of ASK."""
    if args[0] == ASK[0]:
        _explain(root, texts)

    def candidates(command: Command, flag: str) -> Sequence[str]:
        context = Context(command, console, texts, path_of(command))
        typed = args[-1].partition("=")[2] if flag and args[-1].startswith("--") else args[-1]
        with suppress(FlagError):  # The last flag may lack its value.
            command.merged_flags.parse(root.find(args[1:-1])[1])
        try:
            # Shells insert a candidate unquoted, so one with special characters would run as a command.
            return [word for word in _candidates(context, flag, typed) if re.fullmatch(r"[\w@%+=:,./-]+", word)]
        except FAILURES:
            return ()  # The command itself reports the error.
        finally:
            context.session.close()

    return print_completions(root, console, args, candidates)


def _explain(command: Command, texts: Texts) -> None:
    """Give this command, its flags and its subcommands the descriptions that the shell shows."""
    path = path_of(command)
    command.short = texts.first(f"help.{path}")
    for flag in (*command.flags.flags.values(), *command.persistent_flags.flags.values()):
        flag.usage = texts.first(f"flag.{path}.{flag.name}", f"flag.{flag.name}")
    for below in command.commands:
        _explain(below, texts)


def _candidates(context: Context, flag: str, typed: str) -> Sequence[str]:
    """The values of a flag, or of the command's argument if `flag` is empty."""
    path = context.name
    if fixed := _VALUES.get(f"{path}.{flag}") or _VALUES.get(flag):
        return fixed
    if flag:
        kind = value_name(context.flags.flags[flag], context.command).removesuffix(",...")
    else:
        kind = context.command.use.partition(" ")[2].strip("[].")
    if flag == "cluster" or (not flag and path in ("cluster show", "cluster use", "cluster remove")):
        return list(context.session.cluster_file.clusters)
    if kind == "CHECK":
        from balsad.balsadm.doctor.checks import CHECKS

        return list(CHECKS)
    if kind == "SCENARIO":
        from balsad.balsadm.demo.scenarios import SCENARIOS

        return list(SCENARIOS)
    if kind == "BACKUP":
        return suggestions.backup_names(context)
    if kind == "POINT" and typed.startswith("backup:"):
        return [f"backup:{name}" for name in suggestions.backup_names(context)]
    if _would_ask_for_password(context):
        return ()
    if kind == "MEMBER" or (kind == "NAME" and not flag and path in _TAKE_A_MEMBER):
        return suggestions.member_names(context)
    return suggestions.key_prefixes(context, typed) if kind in _KEY_KINDS and flag != "recipient" else ()


def _would_ask_for_password(context: Context) -> bool:
    connection = context.session.connection
    return bool(connection.user) and not connection.password and ":" not in connection.user
