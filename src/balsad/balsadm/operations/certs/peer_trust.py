"""Refuses to give a member new data if it could not join, because it and its peers trust different CAs.

It compares files, so no member needs to run. A file that cannot be read proves nothing, and is left to the start.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import permutations, product

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import on_all


def has_peer_files(host: MemberHost) -> bool:
    """Whether its peers use TLS, with files that can be read here. Those of a pod are in a Secret."""
    is_secure = any(url.startswith("https") for url in host.peer_urls)
    return is_secure and supervisor_of(host).is_data_reachable_while_running


def require_mutual_trust(
    hosts: Sequence[MemberHost], joining: Collection[str], retry: NextCommand | None = None
) -> None:
    """Raises Problem unless each of the `joining` members and all others accept each other's peer certificates.

    `retry` is the command of a rebuild, which can leave a member out.
    """
    hosts = [host for host in hosts if has_peer_files(host)]
    if len(hosts) < 2:
        return
    # Imported late: a cluster without TLS does not need cryptography.
    from balsad.balsadm.operations.certs.inventory import read_peer_files, rejects

    names = [host.name for host in hosts]
    files = dict(zip(names, on_all(hosts, lambda host: read_peer_files(_next_start(host))), strict=True))
    conflicts = []
    for owner, verifier in permutations(names, 2):
        for leaf, bundle in product(files[owner], files[verifier]):
            if rejects(bundle, leaf):
                conflicts.append(({owner, verifier}, leaf, bundle))
    # The member that differs from the rest is in the most conflicts.
    name = max(joining, key=lambda name: sum(name in pair for pair, _, _ in conflicts))
    for pair, leaf, bundle in conflicts:
        if name in pair:
            problem = Problem("peer-untrusted", code=REFUSED, member=name, file=str(leaf), ca_file=str(bundle))
            others = ",".join(other for other in joining if other != name)
            without_it = [] if retry is None else [retry.with_arguments(f"--only={others}")]
            raise problem.suggest(balsadm("certs"), *without_it)


def _next_start(host: MemberHost) -> Installation:
    """What starts the member counts, not a process that may still run with other settings."""
    member = reinspect(host)
    with suppress(Problem):
        if server := supervisor_of(host).read_start_command() or member.next_start:
            return Installation(host=host, next_start=server)
    return member
