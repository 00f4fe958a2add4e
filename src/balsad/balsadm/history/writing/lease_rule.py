"""Which keys with leases may go back in time. It is pure.

Such a key says that a process is alive and holds something. Two processes must not believe that of one lock.
But a process notices only the loss of its lease, never that of its key: a service whose registration is left out stays
unregistered. So, for a key that had a lease:

    the cluster has it with the same lease and create revision    SAME_HOLDER    it goes back
    the cluster has it with another lease or create revision      OTHER_HOLDER   the present key stays
    its lease lives, and it was deleted with those of others      NOT_RELEASED   it goes back, and the plan says so
    without renewal, its lease would have run out                 RUN_OUT        it is left out
    its lease ends its name, as in etcd's own locks               RELEASED       it is left out
    its lease is longer, as for sessions or caches                OUTLASTS       it goes back, and the plan says so

The create revision is a key's place in the queue of an election or a mutex. No process releases the locks of others,
so one request that deletes the keys of several leases is a mistake. Nothing tells any other mistake from a release,
and nothing shows that a lock was not released in writes that are lost.
A key that has a lease only now also has an OTHER_HOLDER: a running cluster keeps it.
"""

from __future__ import annotations

import time
from enum import Enum, auto
from typing import Final, NamedTuple

from balsad.client.messages import KeyValue

UNDATED_AGE_S: Final = 60.0
"""The least age of a state whose time is not recorded. The usual locks have leases of up to a minute."""


class Holder(NamedTuple):
    lease: int
    create_revision: int


class LeaseVerdict(Enum):
    SAME_HOLDER = auto()
    OTHER_HOLDER = auto()
    NOT_RELEASED = auto()
    RELEASED = auto()
    RUN_OUT = auto()
    OUTLASTS = auto()

    @property
    def is_left_out(self) -> bool:
        return self is LeaseVerdict.OTHER_HOLDER or self.may_be_released

    @property
    def may_be_released(self) -> bool:
        """Whether the key is left out although no other holder has it."""
        return self in (LeaseVerdict.RELEASED, LeaseVerdict.RUN_OUT)

    @property
    def is_returning(self) -> bool:
        """Whether the key goes back to a holder that has lost it."""
        return self in (LeaseVerdict.NOT_RELEASED, LeaseVerdict.OUTLASTS)


def holder_of(kv: KeyValue | None) -> Holder | None:
    """None for a key that is absent or has no lease."""
    return Holder(kv.lease, kv.create_revision) if kv is not None and kv.lease else None


def is_lock_of(key: bytes, lease: int) -> bool:
    """Whether a key is named like a session's entry in one of etcd's mutexes or elections."""
    return key.endswith(b"/%x" % lease)


def judge_lease(
    key: bytes,
    old: Holder | None,
    present: Holder | None,
    *,
    ttl_s: int | None,
    age_s: float,
    is_deleted_by_mistake: bool = False,
) -> LeaseVerdict:
    """Judge a key that had the holder `old` in a state that is `age_s` old.

    `present` is also None if the cluster cannot be read.
    `ttl_s` is the time that the old lease was granted for; None if that lease does not exist.
    `is_deleted_by_mistake`: the old lease lives, and one request has deleted the key with a key of another lease.
    """
    if present is not None:
        return LeaseVerdict.SAME_HOLDER if present == old else LeaseVerdict.OTHER_HOLDER
    if ttl_s is None:
        return LeaseVerdict.RUN_OUT
    if is_deleted_by_mistake:
        return LeaseVerdict.NOT_RELEASED
    if ttl_s <= age_s:
        return LeaseVerdict.RUN_OUT
    if old is not None and is_lock_of(key, old.lease):
        return LeaseVerdict.RELEASED
    return LeaseVerdict.OUTLASTS


def age_since(time_s: float | None) -> float:
    """The age of a state that was last known to be current at this time; None if that is not recorded."""
    return UNDATED_AGE_S if time_s is None else max(0.0, time.time() - time_s)


def time_of_file(modified_s: float) -> float:
    """The latest time of a file's state. Copying a file renews its time, so the state may be much older."""
    return min(modified_s, time.time() - UNDATED_AGE_S)
