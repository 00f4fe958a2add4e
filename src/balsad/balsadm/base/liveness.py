"""Whether a member is in a crash loop. Such a member has a process now and then, so one process ID does not show it.

Kubernetes records what the rule needs (`kubectl/statefulset.py`). On a host, `hosts/process_watch.py` observes it.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from balsad.balsadm.base.timing import TIMING

CRASH_S: Final = 15.0
"""A member that has crashed and still cannot start has usually exited again within this time."""
RESTART_WINDOW_S: Final = 3600
RESTARTS_MIN: Final = 2
"""A member that serves still keeps dying if it has died this often within the window."""


class Liveness(Enum):
    RUNNING = auto()
    """Its process has outlasted the time in which a start fails."""
    STARTING = auto()
    """Its process is new or is about to start, and no crash is known."""
    CRASH_LOOP = auto()
    """It has crashed, and its next process is new or is about to start."""
    EXITED = auto()
    """It has no process, and its supervisor will not start one."""
    UNKNOWN = auto()
    """No process is visible, and its supervisor does not say what comes next."""


def classify_process(age_s: float, *, has_crashed: bool) -> Liveness:
    """The liveness of a member whose process has run for at least `age_s`."""
    if has_crashed:
        return Liveness.RUNNING if age_s > CRASH_S else Liveness.CRASH_LOOP
    return Liveness.RUNNING if age_s > TIMING.crash_s else Liveness.STARTING
