"""Gives up an interrupted operation. Its journal, snapshots and old files remain, so it can still be rolled back."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.host_lock import HostLock, LockedError, Owner
from balsad.balsadm.operations.engine.lease_lock import LeaseLock
from balsad.balsadm.operations.engine.lock import attempt_release

LOCKED: Final = "locked_hosts"
"""The journal fact with the hosts whose locks the operation took."""


def abandon(cluster: ClusterClient, journal: Journal, changed: Sequence[MemberHost]) -> None:
    """Release the members that the operation holds stopped, close its journal, and release the reachable locks.

    An operation has a lock on each host, and one in the cluster (`LeaseLock`). A lock that cannot be released expires
    by itself. `changed` are the hosts that the operation changes; they are used if the journal names no locked hosts.
    """
    owner = Owner.of(journal)
    on_all(locked_hosts(journal), lambda host: _release_member(host, owner))
    journal.abandon()
    releases = [HostLock(host, owner).release for host in locked_hosts(journal) or changed]
    on_all([*releases, LeaseLock(cluster, owner).release], attempt_release)


def _release_member(host: MemberHost, owner: Owner) -> None:
    """End the hold that keeps a member stopped, on the kinds of host that have one, such as a StatefulSet's pod.

    Raises LockedError if another operation is running, which may need the member to stay stopped.
    """
    if not supervisor_of(host).needs_release:
        return
    try:
        HostLock(host, owner).await_free()
    except LockedError:
        raise
    except Problem:
        pass  # the host's lock cannot be read, so no other operation can work on this host either
    supervisor_of(host).release()


def locked_hosts(journal: Journal) -> list[MemberHost]:
    """Return the hosts whose locks the operation took, as its journal records them."""
    return [of_plain(MemberHost, host) for host in journal.facts.get(LOCKED, ())]
