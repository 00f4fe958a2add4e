"""Asks a member for its health from its own host, with the certificates of its own settings.

A renewal needs only ssh, so this machine may have no certificate that the cluster accepts.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs.handshake import connect
from balsad.balsadm.operations.certs.inventory import Inventory, Role, read_certificates
from balsad.balsadm.operations.certs.keys import KeyFile

_CLIENT_ROLES: Final = (Role.CLIENT, Role.SERVER, Role.PEER_CLIENT)
"""The roles whose certificates a client port may accept, the most likely first."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthCheck:
    member: str
    ssh: str
    url: str
    identities: tuple[tuple[str, str], ...]
    """The paths of certificates and their keys on the host."""

    def passes(self) -> bool:
        """Whether /health reports a leader, a linearizable read and no alarm. Raises Problem for the host."""
        for path, key_path in self.identities:
            try:
                chain = read_certificates(Machine(self.ssh, self.member), path)
            except ValueError:
                continue
            handshake = connect(KeyFile(self.ssh, key_path), chain, self.url, "/health")
            if handshake.has_response:
                return bool(re.search(r'"health": ?"true"', handshake.output))
        return False


def plan_health_check(inventory: Inventory, member: str) -> HealthCheck | None:
    """None if the member has no client port with TLS."""
    uses = [(file, use) for file in inventory.leaves for use in file.uses if use.member == member]
    served = [(file.ssh, url) for file, use in uses if use.role is Role.SERVER for url in use.urls]
    if not served:
        return None
    identities = ((file.path, use.key_path) for role in _CLIENT_ROLES for file, use in uses if use.role is role)
    return HealthCheck(member=member, ssh=served[0][0], url=served[0][1], identities=tuple(dict.fromkeys(identities)))
