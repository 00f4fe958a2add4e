"""Whether a member would start with an expired certificate."""

from __future__ import annotations

import time
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import machine_of


def expired_at(member: Installation) -> float | None:
    """Return when the first of the member's server and peer certificates expired; None if neither has.

    A file that cannot be read is skipped: the member's start reports it.
    """
    server, times = member.server, []
    if server is None or member.installer.owns_files:
        return None
    for setting, urls in (("cert-file", server.endpoints), ("peer-cert-file", member.host.peer_urls)):
        if server.path(setting) and any(url.startswith("https") for url in urls):
            # Imported late: a cluster without TLS does not need cryptography.
            from balsad.balsadm.base import pem
            from balsad.balsadm.operations.certs import inventory

            with suppress(Problem, ValueError):
                chain = inventory.read_certificates(machine_of(member.host).without_data(), server.path(setting))
                times += [pem.expiry(leaf).timestamp() for leaf in chain[:1]]
    return min((expiry for expiry in times if expiry <= time.time()), default=None)
