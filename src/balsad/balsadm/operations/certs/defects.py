"""What is wrong with a certificate for its roles. `certs` reports it, and `certs install` refuses it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import CertificateChange
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts import pki
from balsad.balsadm.hosts.model.peer_names import ALLOWED_NAMES, allowed_names
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, Role
from balsad.balsadm.operations.certs.keys import KeyFile

WARNING_PERIOD: Final = timedelta(days=30)
RENEW: Final = CertificateChange.of("certs renew")
RENEW_CA: Final = CertificateChange.of("certs renew", "--ca")
_REQUEST: Final = CertificateChange.of("certs renew", "--csr", "requests")
_REQUIRED_USAGES: Final = {
    Role.SERVER: pem.SERVER_AUTH,
    Role.PEER: pem.SERVER_AUTH,
    Role.PEER_CLIENT: pem.CLIENT_AUTH,
    Role.CLIENT: pem.CLIENT_AUTH,
}


def file_defects(inventory: Inventory, file: CertificateFile, now: datetime) -> list[Finding]:
    """Everything that is wrong with a file. Asks its host whether the key matches."""
    about = str(file)
    if not file.certificates:
        return [Finding(id="cert-unreadable", severity="error", about=about, remedy="", facts={"reason": file.error})]
    defects = []
    if label := _foreign_block(file):
        defects.append(Finding(id="ca-file-invalid", severity="error", about=about, remedy="", facts={"label": label}))
    if not file.key_path:
        return [*defects, *ca_file_defects(inventory, file, now)]
    defects += leaf_defects(inventory, file, file.certificates, now)
    defects += bundle_defects(about, file.certificates[1:], now)
    defects += _name_defects(inventory, file)
    if not file.machine.can_read_keys:
        return defects
    try:
        if not KeyFile(file.ssh, file.key_path).matches(file.certificates[0].public_key()):
            defects.append(
                Finding(id="cert-key-mismatch", severity="error", about=about, remedy="", facts={"key": file.key_path})
            )
    except Problem as problem:
        defects.append(Finding(id=problem.id, about=about, remedy="", facts=problem.facts))
    return defects


def _name_defects(inventory: Inventory, file: CertificateFile) -> list[Finding]:
    """Report a peer certificate whose common name another member's --peer-cert-allowed-cn rejects."""
    name = pem.common_name(file.certificates[0])
    connecting = {use.member for use in file.uses if use.role is Role.PEER_CLIENT}
    for member in inventory.members:
        allowed = member.server.flags.get(ALLOWED_NAMES, "") if member.server else ""
        is_presented_to_member = bool(connecting - {member.name})
        if allowed and is_presented_to_member and name not in allowed_names(allowed):
            facts = {"name": name or "-", "member": member.name, "allowed": allowed}
            return [Finding(id="cert-name-not-allowed", severity="error", about=str(file), remedy="", facts=facts)]
    return []


def _foreign_block(file: CertificateFile) -> str:
    """The label of a PEM block in a member's CA file that is no certificate. etcd does not start with such a file."""
    if not file.certificates or not any(use.member and use.role is Role.CA for use in file.uses):
        return ""
    labels = pki.pem_labels(file.machine.without_data(), file.path)
    return next((label for label in labels if not label.endswith("CERTIFICATE")), "")


def require_startable(inventory: Inventory, members: Collection[str]) -> None:
    """Raises Problem if a CA file would keep one of these members from starting again."""
    for file in inventory.files:
        if any(member in members for member in file.members) and (label := _foreign_block(file)):
            raise Problem("ca-file-invalid", code=REFUSED, file=str(file), label=label)


def require_replaceable(file: CertificateFile) -> None:
    """Raises Problem unless the directories of a file and of its symlink target are writable."""
    if directories := pki.unwritable_directories(file.machine, file.path):
        raise Problem("cert-read-only", code=REFUSED, file=str(file), path=directories[0])


def ca_file_defects(inventory: Inventory, file: CertificateFile, now: datetime) -> Iterator[Finding]:
    """Report the CAs of a CA file that have expired or expire soon.

    A CA that has issued no known certificate is probably retired, and `certs renew --ca` does not extend it.
    """
    chains = [(leaf.certificates[0], *inventory.cas_above(leaf)) for leaf in inventory.leaves]
    used = [ca for ca in file.certificates if any(pem.have_same_key(ca, link) for chain in chains for link in chain)]
    yield from bundle_defects(str(file), used, now)
    for finding in bundle_defects(str(file), [ca for ca in file.certificates if ca not in used], now):
        # If no CA of the file is seen in use, none can be called retired, so the finding keeps its ID.
        yield replace(finding, id="ca-unused", severity="warning", remedy="") if used else replace(finding, remedy="")


def bundle_defects(about: str, cas: Sequence[x509.Certificate], now: datetime) -> Iterator[Finding]:
    """Report the CAs that have expired or expire soon, unless the bundle also has a later version of them."""
    for ca in cas:
        versions = [other for other in cas if other.subject == ca.subject and pem.have_same_key(other, ca)]
        if ca is max(versions, key=pem.expiry) and pem.expiry(ca) - now < WARNING_PERIOD:
            is_expired = pem.expiry(ca) < now
            yield Finding(
                id="ca-expiry",
                severity="error" if is_expired else "warning",
                about=about,
                remedy=RENEW_CA,
                facts={
                    "subject": ca.subject.rfc4514_string(),
                    "date": _date(pem.expiry(ca)),
                    "state": "expired" if is_expired else "expiring",
                },
            )


def leaf_defects(
    inventory: Inventory, file: CertificateFile, chain: Sequence[x509.Certificate], now: datetime
) -> Iterator[Finding]:
    """The defects that `chain` has, or would have, as the content of `file`."""
    about, leaf = str(file), chain[0]
    date = {"date": _date(pem.expiry(leaf))}
    if pem.expiry(leaf) < now:
        yield Finding(id="cert-expired", severity="error", about=about, remedy=RENEW, facts=date)
    elif pem.expiry(leaf) - now < WARNING_PERIOD:
        yield Finding(id="cert-expires", about=about, remedy=RENEW, facts=date)
    if leaf.not_valid_before_utc > now:
        facts = {"date": _date(leaf.not_valid_before_utc)}
        yield Finding(id="cert-not-yet-valid", severity="error", about=about, remedy="", facts=facts)
    yield from usage_defects(about, pem.usages(leaf), file.roles)
    for host in missing_names(inventory, file, leaf):
        facts = {"host": host, "names": ", ".join(pem.names(leaf)) or "-"}
        yield Finding(id="cert-missing-name", severity="error", about=about, remedy=RENEW, facts=facts)
    rejecting = [str(ca) for ca in inventory.verifiers_of(file) if not pem.is_trusted(chain, ca.certificates)]
    if rejecting:
        facts = {"files": ", ".join(rejecting), "state": "installed" if leaf in file.certificates else "new"}
        if leaf in file.certificates and 2 * len(rejecting) < len(inventory.verifiers_of(file)):  # most trust it
            yield Finding(id="cert-untrusted", severity="error", about=about, remedy="", facts=facts | {"state": "few"})
            return
        yield Finding(id="cert-untrusted", severity="error", about=about, remedy=_REQUEST, facts=facts)


def missing_names(inventory: Inventory, file: CertificateFile, leaf: x509.Certificate) -> list[str]:
    """The addresses at which members present `file`, and for which `leaf` is not valid."""
    if pem.is_issued_by(leaf, leaf) and not inventory.verifiers_of(file):
        return []  # --auto-tls: nothing verifies it
    urls = [url for use in file.uses if use.role in (Role.SERVER, Role.PEER) for url in use.urls]
    hosts = dict.fromkeys(urlsplit(url).hostname for url in urls)
    return [host for host in hosts if host and not pem.is_valid_for(leaf, host)]


def missing_usages(usages: Sequence[str], roles: Iterable[Role]) -> dict[str, Role]:
    """Each usage that is lacking, with a role that needs it."""
    required = {_REQUIRED_USAGES[role]: role for role in roles if role in _REQUIRED_USAGES}
    return {usage: role for usage, role in required.items() if usage not in usages}


def usage_defects(about: str, usages: Sequence[str], roles: Iterable[Role]) -> Iterator[Finding]:
    """Report the extended key usages that a certificate lacks for its roles."""
    roles = list(roles)
    missing = missing_usages(usages, roles)
    for usage, role in missing.items():
        yield Finding(
            id="cert-usage", severity="error", about=about, remedy=RENEW, facts={"usage": usage, "role": role.value}
        )
    # Only a warning: etcd's HTTP gateway uses the server certificate as a client certificate.
    if Role.SERVER in roles and pem.CLIENT_AUTH not in (*usages, *missing):
        yield Finding(
            id="cert-usage",
            about=about,
            remedy="",
            facts={"usage": pem.CLIENT_AUTH, "role": "server", "state": "gateway"},
        )


def _date(at: datetime) -> str:
    return f"{at:%Y-%m-%d %H:%M} UTC"
