"""`balsadm`, killed at one moment of one step: `python -m tests.kit.programs.killed_repair 3 during recover quorum
--yes`."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.cli import main
from balsad.balsadm.operations.engine import runner, steps

MOMENTS = ("before", "during", "after", "noted")
DURING_S = 0.1


def kill() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


def killed(do: Callable[[], Any], moment: str) -> Callable[[], Any]:
    def work() -> Any:
        if moment == "before":
            kill()
        if moment == "during":
            threading.Timer(DURING_S, kill).start()
        facts = do()
        if moment in ("during", "after"):
            kill()
        return facts

    return work


def perform(journal: Journal, plan: Sequence[steps.Step], tell: Callable[..., None]) -> None:
    def heard(state: str, at: int, *rest: Any) -> None:
        if (state, at, moment) == ("done", number, "noted"):
            kill()
        tell(state, at, *rest)

    whole = list(plan)
    if number <= len(whole):
        step = whole[number - 1]
        whole[number - 1] = replace(step, do=killed(step.do, moment))
    steps.perform(journal, whole, heard)


if __name__ == "__main__":
    number, moment = int(sys.argv[1]), sys.argv[2]
    del sys.argv[1:3]
    runner.perform = perform
    sys.exit(main())
