"""Entry point of etcdctl: selects the v2 or v3 commands by ETCDCTL_API, runs one, and turns errors into exit codes."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from balsad.base.go.errors import reason as reason_of
from balsad.base.go.signals import take_signals_as_go
from balsad.ctl.command import execute
from balsad.ctl.console import EXIT_ERROR, Console, Exit, Failure, leave
from balsad.server.offline.errors import OpsError

if TYPE_CHECKING:
    from balsad.ctl.command import Command, Usage


def main() -> None:
    """Run etcdctl with the process's arguments and end the process."""
    console = Console()
    leave(console, run(console, sys.argv[1:]))


def run(console: Console, args: list[str]) -> int:
    """Run etcdctl; returns its exit status."""
    take_signals_as_go()
    tidy_environment()
    api = os.environ.pop("ETCDCTL_API", "")
    if api == "2":
        from balsad.ctl.v2 import run_v2

        return guarded(console, lambda: run_v2(console, args))
    if api not in ("", "3"):
        console.error(f"unsupported API version: {api}")
        return EXIT_ERROR
    from balsad.ctl.etcdctl_tree import make_root
    from balsad.ctl.usage import etcdctl_usage

    return run_tree(console, args, make_root(), etcdctl_usage)


def run_tree(console: Console, args: list[str], root: Command, usage: Usage) -> int:
    """Run the command of a tree that `args` name, or complete it for a shell; returns the exit status."""
    if args and args[0].startswith("__complete"):
        from balsad.ctl.completion import print_completions

        return print_completions(root, console, args)
    return guarded(console, lambda: execute(root, console, args, usage, _run_command))


def tidy_environment() -> None:
    """Call `tidy_variables` if the environment has any variable that it changes."""
    if any("ETCDCTL_" in name for name in os.environ):
        from balsad.base.typed_text import tidy_variables

        tidy_variables(os.environ, "ETCDCTL_")


def guarded(console: Console, action: object) -> int:
    """Run a command; Exit and Failure become its exit status."""
    assert callable(action)
    try:
        status: int = action()
    except Failure as failure:
        console.error(f"Error: {failure.text}")
        return failure.status
    except Exit as ended:
        return ended.status
    except OpsError as error:
        console.error(f"Error: {error}")
        return EXIT_ERROR
    except BrokenPipeError:
        return EXIT_ERROR
    except OSError as error:
        # The one system call without a file: a relative path in a working directory that was deleted.
        where = error.filename or "getwd"
        console.error(f"Error: {where}: {reason_of(error)}")
        return EXIT_ERROR
    return status


def _run_command(command: Command, console: Console, args: list[str]) -> None:
    from importlib import import_module

    from balsad.ctl.context import Context

    module, _, function = command.run.partition(":")
    getattr(import_module(module), function)(Context(command, console), args)
