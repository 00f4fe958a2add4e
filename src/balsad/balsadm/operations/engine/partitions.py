"""Refuses a repair before it stops anything, if a firewall would keep its members from forming a cluster.

Only running members can be tested, because a stopped one accepts no connection anyway. Closed ports that do not
prevent the repair are left to its verification (engine/peer_ports.py).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of, on_all


def can_test_connections(host: MemberHost) -> bool:
    """Whether the host connects to its own peer URL, which shows that its member listens and that the test works."""
    return supervisor_of(host).is_data_reachable_while_running and _connects(host, host) is True


def refuse_partitioned(hosts: Sequence[MemberHost]) -> None:
    """Raises Problem if two of the members of a new cluster cannot connect to each other."""
    pairs = list(combinations(_testable(hosts), 2))
    results = on_all(pairs, lambda pair: _are_separated(*pair))
    for pair, are_separated in zip(pairs, results, strict=True):
        if are_separated:
            raise Problem("members-separated", code=REFUSED, **_describe(*pair))


def refuse_isolated(joining: MemberHost, others: Sequence[MemberHost]) -> None:
    """Raises Problem if none of the others can connect to a running member that is to start without data.

    Such a member learns their addresses only from their requests, so the opposite direction does not help.
    """
    tested = _testable(others)
    results = on_all(tested, lambda other: _connects(other, joining))
    if tested and all(result is False for result in results) and can_test_connections(joining):
        raise Problem("member-separated", code=REFUSED, **_describe(joining, tested[0]))


def _testable(hosts: Sequence[MemberHost]) -> list[MemberHost]:
    results = on_all(hosts, can_test_connections)
    return [host for host, can_test in zip(hosts, results, strict=True) if can_test]


def _are_separated(first: MemberHost, second: MemberHost) -> bool:
    """Whether both directions are closed. One is enough for members that know each other."""
    if first.ssh == second.ssh:  # the same host
        return False
    is_closed = _connects(first, second) is False and _connects(second, first) is False
    # In a crash loop, a member may have stopped listening during the test.
    return is_closed and can_test_connections(first) and can_test_connections(second)


def _connects(source: MemberHost, target: MemberHost) -> bool | None:
    """Whether `source` can connect to a peer URL of `target`; None if its host cannot be asked."""
    urls = [url for url in target.peer_urls if url.startswith("http")]
    try:
        return any(machine_of(source).can_connect(url) for url in urls)
    except Problem:  # if the repair needs that host, its own checks report it
        return None


def _describe(first: MemberHost, second: MemberHost) -> dict[str, str]:
    return {"member": first.name, "url": first.peer_urls[0], "other": second.name, "other_url": second.peer_urls[0]}
