"""Deletes *leftovers*: the old data that earlier repairs have kept, on the hosts and on this machine.

`recover clean` selects them. A *stamp* is the unique name of the repair that has left one.
"""

from __future__ import annotations

from collections.abc import Sequence

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.leftovers import Leftover, on_host
from balsad.balsadm.operations.engine.steps import Action


def removal(leftovers: Sequence[Leftover]) -> Action:
    """Return the action that deletes these leftovers, and then lists the hosts again to see that they are gone."""
    hosts = list(dict.fromkeys(leftover.host for leftover in leftovers if leftover.host is not None))

    def remove(_cluster: ClusterClient) -> None:
        for leftover in leftovers:
            leftover.remove()

    def verify(_cluster: ClusterClient) -> None:
        stamps = {leftover.stamp for leftover in leftovers}
        remaining = {(host, found.path) for host in hosts for found in on_host(host, stamps)}
        for leftover in leftovers:
            if (leftover.host, leftover.path) in remaining or leftover.has_local_files:
                raise Problem("leftover-remains", host=leftover.place, path=leftover.path)

    return Action(do=remove, verify=verify, hosts=hosts)
