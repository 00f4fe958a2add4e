"""`python -m tests.kit.programs.suspended_repair STEP ARGUMENTS...`: balsadm, suspended after the step with this ID.

With `STEP=begun`, it is suspended once that step has passed its checks, and before it acts.
"""

import signal
import sys

from balsad.balsadm.base.journal import Journal
from tests.kit.balsadm.balsadm_kit import balsadm

write = Journal.write


def write_and_suspend(journal, step, state, **facts):
    write(journal, step, state, **facts)
    if sys.argv[1] == f"{step}={state}" or (step, state) == (sys.argv[1], "done"):
        signal.raise_signal(signal.SIGSTOP)


if __name__ == "__main__":
    Journal.write = write_and_suspend
    print(balsadm(*sys.argv[2:]).out)
