"""Whether the certificates of clients also open the peer port, where no role applies, and how to close it.

That is so if a CA for clients is also trusted for peers, and a member does not restrict the names of its peers.
`certs issue` and the doctor apply this rule while authentication is enabled. Without it, any client has full access.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.next_command import Advice, restart_with
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.peer_names import ALLOWED_NAMES, FIRST_WITH_LIST, takes_list
from balsad.balsadm.operations.certs.inventory import Inventory, Role, Trust


@dataclass(frozen=True, slots=True)
class OpenPeerPort:
    """The members that accept the certificates of clients as those of peers."""

    members: tuple[str, ...]
    remedy: Advice = ""
    """The command that closes the port; empty if `obstacle` says why there is none."""
    obstacle: str = ""
    """`old-release`, `nameless` or `unread`. It selects the wording."""

    @property
    def facts(self) -> dict[str, object]:
        return {"members": ", ".join(self.members), "minimum": FIRST_WITH_LIST}


def accepts_any_peer(member: Installation) -> bool:
    """Whether a member verifies its peers with a CA, and accepts any name."""
    flags = {} if member.server is None else member.server.flags
    restricts_names = flags.get(ALLOWED_NAMES) or flags.get("peer-cert-allowed-hostname")
    return bool(flags.get("peer-trusted-ca-file")) and not restricts_names


def find_open_peer_port(
    inventory: Inventory, client_cas: Sequence[x509.Certificate], versions: Sequence[str]
) -> OpenPeerPort | None:
    """Find the members whose peer port accepts what one of these CAs signs. `versions` are the members' releases."""
    trusting = set()
    for file in inventory.files:
        if any(pem.is_trusted([ca], file.certificates) for ca in client_cas):
            trusting |= {use.member for use in file.uses if use.trust is Trust.PEERS}
    members = tuple(member.name for member in inventory.members if member.name in trusting and accepts_any_peer(member))
    if not members:
        return None

    presented = [file for file in inventory.files if Role.PEER_CLIENT in file.roles]
    if inventory.failures or not presented or not all(file.certificates for file in presented):
        return OpenPeerPort(members, obstacle="unread")  # a list without every member's name would split the cluster
    names = sorted({pem.common_name(file.certificates[0]) for file in presented})
    if not all(names) or any("," in name for name in names):
        return OpenPeerPort(members, obstacle="nameless")
    if len(names) > 1 and not all(map(takes_list, versions)):
        return OpenPeerPort(members, obstacle="old-release")
    return OpenPeerPort(members, restart_with({ALLOWED_NAMES: ",".join(names)}))
