"""Makes a command's `Launcher`. It gets the guard's maintenance window here, because `invocation` is below `guard`."""

from __future__ import annotations

from balsad.balsadm.guard.maintenance import Window
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import Launcher
from balsad.balsadm.operations.engine.runner import Runner


def launcher(context: Context) -> Launcher:
    return Launcher(context, Window)


def make_runner(context: Context) -> Runner:
    return launcher(context).make_runner()


def start(context: Context, *, supersedes: bool = False) -> Runner:
    return launcher(context).start(supersedes=supersedes)
