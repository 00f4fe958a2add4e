"""The lock of a whole cluster. It takes every lock that is available, and refuses if another operation holds any.

    lease_lock.py   in the cluster; needs a quorum
    host_lock.py    on each reachable host
    TargetClaim     in the backup target; it also tells the guards which restarts are planned

Threads renew the locks, so all of them expire within `TIMING.lock_ttl_s` of their holder's death.
One lock has these states:

    lost <-- held <--> lapsed --> overtaken

    lost        a renewal has found another owner. `require_held` raises its LockedError
    lapsed      a renewal has succeeded so late that the lock may have expired in between. `refuse_overtaken` asks the
                hosts whether another operation has run meanwhile; if none has, the lock is held again
    overtaken   another operation has run, and may have finished. This one raises OvertakenError and cannot be resumed
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from typing import Protocol

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.host_lock import HostLock, LockedError, Owner, is_overtaken
from balsad.balsadm.operations.engine.lease_lock import LeaseLock


class OvertakenError(LockedError):
    """Another operation has run in the middle of this one, which therefore cannot be resumed."""


class TargetClaim(Protocol):
    """An operation's maintenance window in the backup target. `Window` in guard/maintenance.py implements it.

    All methods but `close` raise LockedError. An unreachable target is no error.
    """

    def open(self) -> None: ...

    def renew(self) -> None: ...

    def restarting(self, member: str, duration_s: float = ..., *, outage: bool = False) -> None: ...

    def close(self, *, has_succeeded: bool) -> None: ...


class ClusterLock:
    """`predecessor` is an interrupted operation whose locks are taken over."""

    def __init__(self, cluster: ClusterClient, owner: Owner, predecessor: Owner | None = None) -> None:
        self._cluster = cluster
        self._owner = owner
        self._predecessor = predecessor
        self._lease = LeaseLock(cluster, owner, predecessor)
        self._has_lease = False
        self._hosts: dict[tuple[str, str], HostLock] = {}
        """The host locks that are held, by ssh destination and data directory."""
        self._claim: TargetClaim | None = None
        self._renewers: list[_Renewer] = []
        """One for each lock that is renewed. `_host_renewers` maps those of the hosts to their locks."""
        self._host_renewers: dict[_Renewer, HostLock] = {}

    @property
    def hosts(self) -> list[MemberHost]:
        return [lock.host for lock in self._hosts.values()]

    def await_free_lease(self) -> None:
        """Wait until no other operation holds the lease, without taking it. Raises LockedError."""
        self._lease.await_free()

    def await_free_hosts(self, hosts: Sequence[MemberHost]) -> None:
        """Wait for dead holders' locks on these hosts to expire, without taking any. Raises LockedError, Problem."""
        announce = cache(partial(self._cluster.announce_wait, "lock", TIMING.lock_ttl_s))
        on_all(hosts, lambda host: HostLock(host, self._owner, self._predecessor).await_free(announce))

    def take_lease(self) -> None:
        """Take and keep renewing the lock in the cluster, if it is available. Raises LockedError."""
        self._has_lease = self._lease.take()
        if self._has_lease:
            self._renewers.append(_Renewer(self._lease.renew))

    def take_hosts(self, hosts: Sequence[MemberHost], *, is_required: bool = False) -> None:
        """Unless `is_required`, skip hosts that fail or have no data dir. In order, so one of two operations wins."""
        for host in sorted(hosts, key=lambda host: host.name):
            lock, place = HostLock(host, self._owner, self._predecessor), (host.ssh, host.data_dir)
            try:
                if place not in self._hosts and lock.take(creates=is_required):
                    self._hosts[place] = lock
                    self._renewers.append(renewer := _Renewer(lock.renew))
                    self._host_renewers[renewer] = lock
            except Problem as problem:
                if is_required or isinstance(problem, LockedError):
                    raise

    def take_claim(self, claim: TargetClaim) -> None:
        """Open the claim in the backup target. It is renewed only if it is the only lock."""
        claim.open()
        self._claim = claim
        if not self._has_lease and not self._hosts:  # each renewal is an entry in the guards' log
            self._renewers.append(_Renewer(claim.renew))

    def require_held(self) -> None:
        """Raises LockedError if another operation has taken over, as while this process was suspended."""
        self.refuse_overtaken()
        for renewer in self._renewers:
            if renewer.loss is not None:
                raise renewer.loss

    def refuse_overtaken(self) -> None:
        """Raises OvertakenError. An operation that has finished holds no lock, so a renewal does not detect it."""
        lapsed = [renewer for renewer in self._renewers if renewer.has_lapsed()]
        if lapsed and is_overtaken(list(self._hosts.values())):
            raise OvertakenError("locks-lost")
        for renewer in lapsed:
            renewer.forget_lapse()

    def release(self, *, has_succeeded: bool = True, is_interrupted: bool = False) -> None:
        """Release all locks. With `is_interrupted`, those on the hosts only expire, and so still name their owner.

        An interrupted operation does not wait for a silent host, whose lock expires by itself.
        """
        silent = {renewer for renewer in self._host_renewers if is_interrupted and renewer.is_overdue}
        on_all(self._renewers, lambda renewer: renewer.stop(waits=renewer not in silent))
        reached = [lock for renewer, lock in self._host_renewers.items() if renewer not in silent]
        releases = [lock.expire if is_interrupted else lock.release for lock in reached]
        if self._has_lease or self._lease.is_unclaimed:
            releases.append(self._lease.release)
        if self._claim is not None:
            self._claim.close(has_succeeded=has_succeeded)
        on_all(releases, attempt_release)


@dataclass(frozen=True, slots=True)
class GuardedClaim:
    """The claim that the steps get. Each announces a restart just before it stops a member, and that checks the lock.

    The check before the step is not enough: the quorum gate and the target can take long, or the process is suspended.
    """

    claim: TargetClaim
    lock: ClusterLock

    def restarting(self, member: str, duration_s: float = 600.0, *, outage: bool = False) -> None:
        """Raises LockedError."""
        self.lock.require_held()  # first, so that it writes nothing into the window of its successor
        self.claim.restarting(member, duration_s, outage=outage)
        self.lock.require_held()


def attempt_release(release: Callable[[], None]) -> None:
    """Release one lock, and ignore a failure: the lock then expires by itself."""
    with suppress(*FAILURES):
        release()


def acquire(lock: ClusterLock, hosts: Sequence[MemberHost], claim: TargetClaim | None = None) -> None:
    """The caller releases the lock, also after a refusal. Raises LockedError."""
    lock.take_lease()
    lock.take_hosts(hosts)
    if claim is not None:
        lock.take_claim(claim)


class _Renewer:
    """Renews one lock in its own thread, so that an unreachable host does not delay the others."""

    def __init__(self, renew: Callable[[], None]) -> None:
        self._renew = renew
        self._attempted_at = time.time()  # the monotonic clock stands still while a machine sleeps
        self._reached_at = self._attempted_at
        """When a renewal last got a response. `_attempted_at` counts the failed attempts too."""
        self._has_lapsed = False
        self.loss: LockedError | None = None
        """The error of a renewal that has found another owner."""
        self._mutex = threading.Lock()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="lock", daemon=True)
        self._thread.start()

    @property
    def is_overdue(self) -> bool:
        """Whether no renewal has got a response for half of the lock's lifetime."""
        return time.time() - self._reached_at > TIMING.lock_ttl_s / 2

    def has_lapsed(self) -> bool:
        """Whether the lock may have expired between two renewals."""
        # The thread has made no attempt for a long time, as after a suspension of this process, so make one now.
        if time.time() - self._attempted_at > TIMING.lock_ttl_s / 2:
            self._attempt()
        return self._has_lapsed

    def forget_lapse(self) -> None:
        self._has_lapsed = False

    def stop(self, *, waits: bool) -> None:
        self._stop.set()
        if waits:
            self._thread.join(TIMING.lock_ttl_s / 2)

    def _run(self) -> None:
        while not self._stop.wait(TIMING.renew_s):
            self._attempt()

    def _attempt(self) -> None:
        with self._mutex:
            try:
                self._renew()
            except LockedError as error:
                self.loss = error
            except FAILURES:
                self._attempted_at = time.time()
                return  # the other locks still hold, and a step that needs this host reports it
            now = time.time()
            if now - self._reached_at > TIMING.lock_ttl_s - TIMING.renew_s:
                self._has_lapsed = True
            self._attempted_at = self._reached_at = now
