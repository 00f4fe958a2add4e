"""`python -m tests.kit.programs.suspended_repair STEP ARGUMENTS...`: balsadm, suspended after the step with this ID."""

import signal
import sys

from balsad.balsadm.base.journal import Journal
from tests.kit.balsadm.balsadm_kit import balsadm

write = Journal.write


def write_and_suspend(journal, step, state, **facts):
    write(journal, step, state, **facts)
    if (step, state) == (sys.argv[1], "done"):
        signal.raise_signal(signal.SIGSTOP)


if __name__ == "__main__":
    Journal.write = write_and_suspend
    print(balsadm(*sys.argv[2:]).out)
