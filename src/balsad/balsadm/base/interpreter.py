"""The Python command for balsadm's child processes, which must import the same modules as balsadm itself."""

from __future__ import annotations

import os
import sys

import balsad


def python_command(*arguments: str) -> tuple[str, ...]:
    """Like this process, the child ignores another application's PYTHONHOME, PYTHONPATH and user site directory."""
    options = ["-s"] if sys.flags.no_user_site else []
    if sys.flags.dont_write_bytecode:  # Removing a package would leave these files behind.
        options.append("-B")
    if sys.flags.ignore_environment and not _is_on_python_path():
        options.append("-E")
    return sys.executable, *options, "-P", *arguments


def _is_on_python_path() -> bool:
    """Whether PYTHONPATH names this installation, as it does after `pip install --target`."""
    directories = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
    return os.path.realpath(os.path.dirname(balsad.__path__[0])) in map(os.path.realpath, directories)
