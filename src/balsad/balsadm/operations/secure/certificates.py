"""The certificates of `secure`. Only `create_ca` and `install` change anything. All functions raise Problem.

One CA signs all that are missing. It is the first of these:

    the CA of a side, clients or peers, that only some members have    its key is needed, unless the files exist
    --ca-cert with --ca-key, also of an interrupted run
    the CA of the side that has TLS, if its key is found
    a new one, or that of an earlier attempt                           beside the cluster file, else on a member's host
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.detection import survey_host
from balsad.balsadm.hosts.files import write_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.operations.certs.inventory import Inventory, Role
from balsad.balsadm.operations.certs.issuing import CA_DAYS_MIN, CaKeyMissing, Issuer, find_issuer
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.membership.certificates import CertificateOrder, existing_chain, issue
from balsad.balsadm.operations.membership.create import MEMBER_COMMON_NAME, leaf_template
from balsad.balsadm.operations.secure import wanted
from balsad.base.tls import generate

_ROLES: Final = {wanted.CLIENTS: Role.SERVER, wanted.PEERS: Role.PEER}


@dataclass(frozen=True, slots=True, kw_only=True)
class CaChoice:
    """The operator's flags."""

    certificate: KeyFile | None = None
    keys: Sequence[KeyFile] = ()
    recorded_pem: str = ""
    """The CA that they have named in an interrupted run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Authority:
    """The CA of a plan. It holds no secret."""

    key: KeyFile
    certificate_pem: str = ""
    """Empty until a new one is created."""

    @property
    def path(self) -> str:
        """That of a CA which balsadm creates. `find_issuer` finds the key beside it."""
        return self.key.path.removesuffix("-key.pem") + ".pem"


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberCertificate:
    host: MemberHost
    names: tuple[str, ...]


def established_ca(inventory: Inventory, side: str) -> x509.Certificate | None:
    """The CA of the certificates that members present on one side; None if they have none."""
    cas = []
    for file in (file for file in inventory.files if _ROLES[side] in file.roles):
        if not file.certificates:
            raise Problem("cert-file-unreadable", code=REFUSED, file=str(file), reason=file.error)
        if (ca := inventory.issuer_of(file)) is None:
            raise Problem("secure-unknown-ca", code=REFUSED, file=str(file))
        cas.append(ca)
    if any(not pem.have_same_key(ca, cas[0]) for ca in cas):
        raise Problem("secure-several-cas", code=REFUSED)
    return next(iter(cas), None)


def has_files(member: MemberCertificate, ca: x509.Certificate) -> bool:
    """Whether an earlier attempt has installed all files, so that another machine can finish without the CA's key."""
    machine = machine_of(member.host)
    chain = existing_chain(machine, wanted.CERT_FILE)
    return (
        bool(chain)
        and pem.is_issued_by(chain[0], ca)
        and pem.expiry(chain[0]) > datetime.now(UTC)
        and all(pem.is_valid_for(chain[0], name) for name in member.names)
        and ca in existing_chain(machine, wanted.CA_FILE)
        and KeyFile(member.host.ssh, wanted.KEY_FILE).matches(chain[0].public_key())
    )


def require_unused(member: MemberCertificate, authority: Authority) -> None:
    """Refuse to replace a file with which a server on the host runs: the member's other side, or another cluster's."""
    host = member.host
    replaced = [wanted.CERT_FILE, wanted.KEY_FILE]
    if not _has_ca_file(host, authority):
        replaced.append(wanted.CA_FILE)
    for server in survey_host(host).servers:
        if server.pid or server.data_dir.rstrip("/") != host.data_dir:  # an interrupted run may have edited its unit
            for path in sorted(set(replaced).intersection(server.flags.values())):
                raise Problem("secure-file-in-use", code=REFUSED, path=path, host=host.place, member=server.name)


def _has_ca_file(host: MemberHost, authority: Authority) -> bool:
    """Whether the host's file trusts this CA already. It may trust others too."""
    present = existing_chain(machine_of(host), wanted.CA_FILE)
    return bool(authority.certificate_pem) and pem.parse(authority.certificate_pem)[0] in present


def choose_authority(
    inventory: Inventory, required: x509.Certificate | None, choice: CaChoice, home: KeyFile
) -> Authority:
    """Apply the table above. `required` is the CA of its first row, and `home` the key of its last."""
    if required is not None:
        return _usable(find_issuer(inventory, required, (*choice.keys, *_if_present(home))))
    if choice.certificate is not None:
        chain = existing_chain(Machine(choice.certificate.ssh, "-"), choice.certificate.path)
        if not chain:
            raise Problem("secure-ca-unusable", code=REFUSED, file=str(choice.certificate))
        stem = os.path.splitext(choice.certificate.path)[0]
        beside = [KeyFile(choice.certificate.ssh, f"{stem}{end}") for end in ("-key.pem", ".key")]
        return _usable(find_issuer(inventory, chain[0], choice.keys or beside))
    for file in inventory.files:
        if Role.CA in file.roles and file.members and file.certificates:
            with suppress(CaKeyMissing):
                return _usable(find_issuer(inventory, file.certificates[0], choice.keys))
    if choice.keys:
        raise Problem("secure-ca-key-alone", code=REFUSED)
    authority = Authority(key=home)
    earlier = existing_chain(Machine(home.ssh, "-"), authority.path)
    if earlier and home.matches(earlier[0].public_key()):
        return _usable(Issuer(pem.encode(earlier[:1]), home))
    return authority


def _if_present(key: KeyFile) -> list[KeyFile]:
    return [] if key.public_key() is None else [key]


def _usable(issuer: Issuer) -> Authority:
    """Refuse a certificate that is no valid root CA: the members would reject what it signs."""
    ca = issuer.certificate
    constraints = pem.extension(ca, x509.BasicConstraints)
    is_valid = ca.not_valid_before_utc <= datetime.now(UTC) < pem.expiry(ca) and not pem.has_obsolete_signature(ca)
    if not (is_valid and pem.is_root(ca) and constraints is not None and constraints.ca):
        raise Problem("secure-ca-unusable", code=REFUSED, file=ca.subject.rfc4514_string())
    return Authority(key=issuer.key, certificate_pem=issuer.certificate_pem)


def peer_common_names(inventory: Inventory, members: Sequence[Installation]) -> list[str]:
    """The common names with which the members dial each other once all have certificates."""
    present = (file for file in inventory.files if Role.PEER_CLIENT in file.roles and file.certificates)
    names = {pem.common_name(file.certificates[0]) for file in present}
    if any(wanted.lacks_certificate(member.require_stored().values, wanted.PEERS) for member in members):
        names.add(MEMBER_COMMON_NAME)
    return sorted(names)


def create_ca(authority: Authority, title: str, stamp: str) -> Authority:
    """No host has a certificate of an unfinished attempt, so that is replaced."""
    ca, machine = generate.create_ca(f"{title[:50]} etcd CA", days=CA_DAYS_MIN), Machine(authority.key.ssh, "-")
    write_file(machine, authority.key.path, ca.key_pem.decode(), stamp, mode=0o600)
    write_file(machine, authority.path, ca.certificate_pem.decode(), stamp)
    return Authority(key=authority.key, certificate_pem=ca.certificate_pem.decode())


def install(member: MemberCertificate, authority: Authority, stamp: str) -> None:
    host = member.host
    if not _has_ca_file(host, authority):
        write_file(machine_of(host), wanted.CA_FILE, authority.certificate_pem, stamp)
    order = CertificateOrder(
        ssh=host.ssh,
        path=wanted.CERT_FILE,
        key_path=wanted.KEY_FILE,
        template=leaf_template(),
        issuer=Issuer(authority.certificate_pem, authority.key),
        add_names=member.names,
        owner=host.user,
    )
    issue(order, stamp)
