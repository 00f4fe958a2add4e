"""Whether a running member has loaded its CA files. etcd reads them only at start. All functions raise Problem."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from cryptography import x509

from balsad.balsadm.hosts import pki
from balsad.balsadm.operations.certs.handshake import connect
from balsad.balsadm.operations.certs.inventory import Inventory, Role, read_certificates
from balsad.balsadm.operations.certs.keys import KeyFile

_RELOAD_METRIC: Final = "balsad_certificate_expiry_timestamp_seconds"
"""A server that exports this metric also reloads its CA files."""


def reloads_ca(inventory: Inventory, member: str) -> bool:
    """Whether the member reloads its CA files without a restart, as balsad does. Its metrics show that."""
    for file in inventory.leaves:
        for use in file.uses:
            if use.member == member and use.role is Role.SERVER and use.urls:
                metrics = connect(KeyFile(file.ssh, file.key_path), file.certificates, use.urls[0], "/metrics")
                return _RELOAD_METRIC in metrics.output
    return False


def outdated_cas(inventory: Inventory) -> dict[str, list[x509.Certificate]]:
    """By member: the CAs that it still uses, although a renewal has replaced them in its files."""
    outdated = {}
    for member in inventory.members:
        if member.running is None:
            continue
        cas: list[x509.Certificate] = []
        for file in inventory.files:
            if Role.CA in file.roles and member.name in file.members and file.certificates:
                machine = file.machine.without_data()
                if kept := pki.replaced_since_start(machine, file.path, member.running.pid):
                    with suppress(ValueError):  # not a file that a renewal has kept
                        cas += [ca for ca in read_certificates(machine, kept) if ca not in file.certificates]
        if cas and not reloads_ca(inventory, member.name):
            outdated[member.name] = cas
    return outdated
