"""The command line of balsadm: finds the subcommand, runs it, and exits with its code."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from importlib import import_module
from typing import Final

from balsad.balsadm.base.change_tracking import tracking_changes
from balsad.balsadm.base.problem import FAILED, PARTLY, USAGE, Problem, UserWanted
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.cli.etcdctl_names import redirect
from balsad.balsadm.cli.help import print_help
from balsad.balsadm.cli.way_out import add_way_out
from balsad.balsadm.commands import make_root
from balsad.balsadm.commands.declaration import Subcommand, name_of
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.invocation.context import Context, Done
from balsad.balsadm.output.progress import showing_stages
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.texts import Texts, language_of
from balsad.base.startup import importing
from balsad.ctl.command import Command, UnknownCommandError
from balsad.ctl.console import EXIT_OK, Console, Exit
from balsad.ctl.flags import FlagError
from balsad.errors import RequestError

FORMS: Final = ("simple", "json", "table")
_REPAIRS: Final = ("recover", "restore")
_OPERATION_GROUPS: Final = (*_REPAIRS, "member")
"""Their commands also run operations that another command declares."""


def run(console: Console, args: list[str]) -> int:
    """Parse the arguments, and print help or run the subcommand. Returns the exit code."""
    texts = Texts(language_of(_peek_flag(args, "lang"), os.environ))
    root = make_root()
    root.add_help_flag()  # otherwise the word after it would be taken for its value
    if args[:1] and args[0].startswith("__complete"):
        from balsad.balsadm.cli.setup.completion import complete

        return complete(root, console, args, texts)
    try:
        command, rest, wants_help = _find(root, args)
        command.add_help_flag()
        flags = command.merged_flags
        _parse(command, rest)
        wants_all = command is root and flags.on("all")
        if wants_help or wants_all or flags.on("help") or (not command.run and not flags.args):
            print_help(command, console, texts, lists_all=wants_all)
            return EXIT_OK
        takes_arguments = command.use != command.name
        has_unknown_subcommand = command.commands and flags.args and not takes_arguments
        if not command.run or has_unknown_subcommand:
            raise _unknown(command, flags.args[0], args)
        if flags.on("schema"):
            from balsad.balsadm.cli.schemas import print_schema

            print_schema(console, name_of(command))
            return EXIT_OK
        if flags.text("write-out") not in FORMS:
            raise Problem("write-out", code=USAGE, form=flags.text("write-out"))
    except Problem as problem:
        console.error(printable(redact(texts(f"problem.{problem.id}", **problem.facts))))
        return problem.code
    with tracking_changes():
        return _run_subcommand(Context(command, console, texts, name_of(command)))


def _run_subcommand(context: Context) -> int:
    """Run the subcommand; any error that ends it early becomes a message and an exit code."""
    try:
        with (
            ATTENDANCE.of_command(context.output),
            context.reporting(),
            showing_stages(context.output.progress),
            _showing_life(context),
            suppress(Done),
        ):
            context.check_arguments()
            # A repair contacts the same hosts many times, and must not wait each time for one that is down.
            if "gone" in context.requested or context.name.partition(" ")[0] in _REPAIRS:
                from balsad.balsadm.cluster.routes import wait_only_once

                wait_only_once(expects_lost_hosts="gone" in context.requested)
            _call(context, _import_function(context.command.run))
        _list_statefulsets(context)
    except KeyboardInterrupt:
        context.output.fail(Problem("interrupted", code=PARTLY))
    except Exit as ended:  # standard output cannot be written, which has been reported
        return ended.status
    finally:
        context.output.end_progress()
        context.session.release_routes()
    context.output.finish()
    return context.output.code


def _showing_life(context: Context) -> AbstractContextManager[None]:
    """On a terminal, no part of an operation is silent for long: its survey, its plans, its steps or its last check."""
    is_operation = isinstance(context.command, Subcommand) and bool(context.command.operations)
    if context.output.is_live and (is_operation or context.name.partition(" ")[0] in _OPERATION_GROUPS):
        return context.output.status_line.ticking(ATTENDANCE.clock)
    return nullcontext()


def _import_function(name: str) -> Callable[[Context], None]:
    """Import MODULE:FUNCTION."""
    module, _, attribute = name.partition(":")
    with importing():
        function: Callable[[Context], None] = getattr(import_module(module), attribute)
    return function


def _list_statefulsets(context: Context) -> None:
    """Suggest StatefulSets that may run etcd, if nothing has named a cluster and this machine has no member."""
    # `connection` is a cached property. `vars` reads it only if the command has already built it.
    connection, output = vars(context.session).get("connection"), context.output
    has_members = output.result.get("members") or output.result.get("situation", "not-found") != "not-found"
    if context.name not in ("recover", "doctor", "status") or output.code != FAILED or has_members:
        return
    if connection is not None and not connection.has_endpoints and connection.detected is None:
        from balsad.balsadm.kubectl.candidates import candidate_findings

        output.report(*candidate_findings(context.name))


def _call(context: Context, function: Callable[[Context], None]) -> None:
    """Run the command. If it lacks a login and has changed nothing yet, ask for one and run it again."""
    try:
        function(context)
    except (Problem, RequestError) as error:
        problem = context.session.problem_of(error)
        is_unchanged = problem.code == USAGE and not context.output.result.get("repair")
        if isinstance(problem, UserWanted) and is_unchanged and context.session.ask_for_login():
            function(context)
            return
        from balsad.balsadm.invocation.privileges import with_sudo_advice

        problem = with_sudo_advice(context, problem)
        add_way_out(context, problem)
        raise problem from problem.__cause__


def _find(root: Command, args: list[str]) -> tuple[Command, list[str], bool]:
    """The command, its arguments, and whether its help is wanted: `help` may follow flags."""
    if args[:1] == ["--version"]:
        args = ["version", *args[1:]]
    try:
        return *root.find(args), False
    except UnknownCommandError as error:
        if error.command is root and error.word == "help":
            args = list(args)
            args.remove("help")
            command, rest, _ = _find(root, args)
            return command, rest, True
        raise _unknown(error.command, error.word, args) from None


def _unknown(command: Command, word: str, args: list[str]) -> Problem:
    """Return the problem for an unknown subcommand: a pointer from etcdctl's name for it, or the nearest name."""
    following = args[args.index(word) + 1 :] if word in args else []
    if problem := redirect([*command.path.split()[1:], word, *following]):
        return problem
    below = command.suggestions(word)
    path = command.path
    if below:
        return Problem("unknown-command-near", code=USAGE, word=word, path=path, near=f"{path} {below[0]}")
    return Problem("unknown-command", code=USAGE, word=word, path=path)


def _parse(command: Command, args: list[str]) -> None:
    if "TEXT" in command.use and "--" not in args:
        # A message of etcd may begin with a flag. It is an argument if a space comes before any "=".
        texts = [arg for arg in args if arg.startswith("-") and " " in arg.partition("=")[0]]
        args = [arg for arg in args if arg not in texts] + ["--", *texts]
    try:
        command.merged_flags.parse(args)
    except FlagError as error:
        message = str(error)
        if message.startswith("unknown flag: --"):
            import difflib

            near = difflib.get_close_matches(message[len("unknown flag: --") :], command.merged_flags.flags, 1)
            if near:
                raise Problem("flag-near", code=USAGE, reason=message, near=near[0]) from None
        raise Problem("flag", code=USAGE, reason=message, path=command.path) from None


def _peek_flag(args: list[str], name: str) -> str:
    """A flag that is needed before the command line is parsed."""
    for at, arg in enumerate(args):
        if arg == f"--{name}":
            return args[at + 1] if at + 1 < len(args) else ""
        if arg.startswith(f"--{name}="):
            return arg.partition("=")[2]
    return ""
