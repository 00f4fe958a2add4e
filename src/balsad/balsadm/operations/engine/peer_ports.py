"""Checks that members reach each other's peer ports.

A member with a closed peer port seems healthy, because it connects to the others itself. So the hosts connect to it.
A host cannot do that if it was not inspected, is outside the members' network, or has neither bash nor nc. Then the
first of these counts, and is reported as what it is:

    1. a connection from another member's host
    2. a connection that the member's process has accepted on that port
    3. if that process is not visible, a connection from this machine
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of, on_all
from balsad.balsadm.output.reporter import Reporter

_CONNECT_S: Final = 5.0


def require_peer_ports(
    output: Reporter, hosts: Sequence[MemberHost], urls: Mapping[str, Sequence[str]], changed: Collection[str]
) -> None:
    """Check the peer `urls` of each pair of members of which one has `changed`. Raises Problem."""
    by_name = {host.name: host for host in hosts}
    tcp_urls = {name: [url for url in urls[name] if url.startswith("http")] for name in urls}

    def reaches(source: str, target: str) -> bool:
        return source in by_name and any(map(machine_of(by_name[source]).can_connect, tcp_urls[target]))

    def is_observed(source: str, target: str) -> bool:
        if reaches(source, target):
            return True
        if not reaches(source, source):
            return False
        deadline = time.monotonic() + supervisor_of(by_name[source]).stale_address_s
        while not reaches(source, target):
            if time.monotonic() >= deadline:
                place = by_name[source].place
                raise Problem("peer-port-closed", code=FAILED, member=target, url=tcp_urls[target][0], host=place)
            time.sleep(1)
        return True

    for target in (name for name in urls if tcp_urls[name]):
        sources = [name for name in urls if name != target and (name in changed or target in changed)]
        results = dict(zip(sources, on_all(sources, partial(is_observed, target=target)), strict=True))
        if unobserved := [source for source in sources if not results[source]]:
            witnesses = [by_name[source].place for source in sources if results[source]]
            _require_other_evidence(output, target, by_name.get(target), tcp_urls[target], unobserved, witnesses)


def _require_other_evidence(
    output: Reporter,
    name: str,
    host: MemberHost | None,
    urls: Sequence[str],
    unobserved: Sequence[str],
    witnesses: Sequence[str],
) -> None:
    sources = ", ".join(unobserved)
    report = partial(output.find, about=name, url=urls[0], sources=sources)
    if witnesses:
        report("peer-port-checked-elsewhere", host=", ".join(witnesses))
        return
    has_connections = None if host is None else supervisor_of(host).has_peer_connections()
    if has_connections:
        report("peer-port-checked-in-process")
    elif has_connections is None and any(map(_connects_from_here, urls)):
        report("peer-port-checked-elsewhere", host="localhost")
    else:
        problem = Problem("peer-port-unobserved", member=name, url=urls[0], sources=sources)
        raise problem.suggest(balsadm("doctor"))


def _connects_from_here(url: str) -> bool:
    parts = urlsplit(url)
    with suppress(OSError), routes.connect(parts.hostname or "", parts.port or 0, _CONNECT_S):
        return True
    return False
