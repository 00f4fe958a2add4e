"""Which keys with leases may go back in time. It is pure.

Such a key says that a process is alive and holds something. A Patroni node that finds its name in `leader` promotes its
database without an election, however far it lags. So, for a key that had a lease:

    the cluster has the key now with the same lease     SAME_HOLDER    it goes back
    the cluster has it now with another lease           OTHER_HOLDER   it is left out
    without renewal, its lease would have run out       RUN_OUT        it is left out
    its lease is longer, as for sessions or caches      OUTLASTS       it goes back, and the plan says so

Nothing tells a released lock with a long lease from a key that was deleted by mistake, so such a lock returns too.
A key that has a lease only now also has an OTHER_HOLDER: a running cluster keeps it.
"""

from __future__ import annotations

import time
from enum import Enum, auto
from typing import Final

UNDATED_AGE_S: Final = 60.0
"""The least age of a state whose time is not recorded. The usual locks have leases of up to a minute."""


class LeaseVerdict(Enum):
    SAME_HOLDER = auto()
    OTHER_HOLDER = auto()
    RUN_OUT = auto()
    OUTLASTS = auto()

    @property
    def is_left_out(self) -> bool:
        return self in (LeaseVerdict.OTHER_HOLDER, LeaseVerdict.RUN_OUT)


def judge_lease(old_lease: int, present_lease: int | None, *, ttl_s: int | None, age_s: float) -> LeaseVerdict:
    """Judge a key that had `old_lease` in a state that is `age_s` old.

    `old_lease` is 0 if that state lacks the key or has it without a lease; the cluster then has it with one.
    `present_lease` is None if the cluster lacks the key, has it without a lease, or cannot be read.
    `ttl_s` is the time that the old lease was granted for; None if that lease does not exist.
    """
    if present_lease == old_lease:
        return LeaseVerdict.SAME_HOLDER
    if present_lease is not None:
        return LeaseVerdict.OTHER_HOLDER
    if ttl_s is None or ttl_s <= age_s:
        return LeaseVerdict.RUN_OUT
    return LeaseVerdict.OUTLASTS


def age_since(time_s: float) -> float:
    """The age of a state with a recorded time."""
    return max(0.0, time.time() - time_s)


def age_of_file(modified_s: float) -> float:
    """The least age of a file's state. Copying a file renews its time, so the state may be much older."""
    return max(UNDATED_AGE_S, age_since(modified_s))
