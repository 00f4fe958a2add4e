"""Certificates for a member's new address or new host. Keys are created on the host and never leave it.

All functions raise Problem. Only `issue` changes a host.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Final

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import host_of
from balsad.balsadm.hosts.files import write_file
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs.defects import require_replaceable
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, Role, read_certificates
from balsad.balsadm.operations.certs.issuing import CaKeyMissing, Issuer, find_issuer, require_same_clock
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.engine.steps import Step
from balsad.balsadm.operations.membership.addresses import source_addresses

_DIALING: Final = (Role.PEER, Role.PEER_CLIENT)
"""The roles of the certificates with which a member may connect to its peers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateOrder:
    """A certificate to issue to a host. It holds no secret and is part of a plan."""

    ssh: str
    path: str
    key_path: str
    """An existing key is kept; a missing one is created."""
    template: str
    """PEM: the certificate whose subject, names and usages are copied, followed by its chain."""
    issuer: Issuer
    add_names: tuple[str, ...] = ()
    remove_names: tuple[str, ...] = ()
    common_name: str = ""
    """Empty for that of the template."""
    owner: str = ""
    """The user who must be able to read a new key."""

    def __str__(self) -> str:
        return f"{Machine(self.ssh, '-').place}:{self.path}"


@dataclass(frozen=True, slots=True, kw_only=True)
class NewUrls:
    """The URLs that a member will advertise."""

    peer: Sequence[str]
    client: Sequence[str]


def issue(order: CertificateOrder, stamp: str) -> None:
    """Sign and write the certificate. Doing so twice is harmless: the first old version of the file is kept."""
    template, *chain = pem.parse(order.template)
    certificate = order.issuer.issue(
        template,
        public_key=KeyFile(order.ssh, order.key_path).generate(owner=order.owner, like=template.public_key()),
        subject=_with_common_name(template.subject, order.common_name) if order.common_name else None,
        add_names=order.add_names,
        remove_names=order.remove_names,
    )
    machine = Machine(order.ssh, "-")
    # The file may also hold the key. This sed script retains all of it but the old certificates.
    retain = f"{pem.SED_RANGE}d" if existing_chain(machine, order.path) or order.path == order.key_path else ""
    write_file(machine, order.path, pem.encode([certificate, *chain]), stamp, retain=retain)


def _with_common_name(subject: x509.Name, name: str) -> x509.Name:
    return x509.Name(
        x509.NameAttribute(item.oid, name) if item.oid == x509.OID_COMMON_NAME else item for item in subject
    )


def existing_chain(machine: Machine, path: str) -> tuple[x509.Certificate, ...]:
    """The certificates in a file; none if it is missing or damaged."""
    try:
        with suppress(HostFailed):
            return read_certificates(machine, path)
    except ValueError:
        return ()
    return ()


def order_for_addresses(
    inventory: Inventory, urls: Mapping[str, NewUrls], peers: Sequence[str], ca_keys: Sequence[KeyFile]
) -> list[CertificateOrder]:
    """Plan new certificates for those of the members in `urls` that lack a new address. Old names are kept.

    `peers` are the cluster's peer URLs. A certificate with which a member dials them also gets the source addresses of
    those connections.
    """
    orders = []
    for file in inventory.files:
        uses = [use for use in file.uses if use.member in urls and use.role in (Role.SERVER, *_DIALING)]
        if not uses or _is_auto_tls(file):
            continue
        if not file.certificates:
            raise Problem("cert-file-unreadable", code=REFUSED, file=str(file), reason=file.error)
        leaf = file.certificates[0]
        needed = [name for use in uses for name in required_names(leaf, [use.role], urls[use.member])]
        if missing := [name for name in dict.fromkeys(needed) if not pem.is_valid_for(leaf, name)]:
            require_replaceable(file)
            sources = source_addresses(file.machine, peers) if set(file.roles) & set(_DIALING) else []
            order = CertificateOrder(
                ssh=file.ssh,
                path=file.path,
                key_path=file.key_path,
                template=pem.encode(file.certificates),
                issuer=require_issuer(inventory, file, str(file), missing, ca_keys),
                add_names=tuple(dict.fromkeys([*missing, *sources])),
            )
            orders.append(order)
    return orders


def _is_auto_tls(file: CertificateFile) -> bool:
    """Whether etcd has generated the certificate itself, for --auto-tls or --peer-auto-tls."""
    return os.path.dirname(file.path).endswith(("/fixtures/client", "/fixtures/peer"))


def is_transferable(file: CertificateFile, member: str) -> bool:
    """Whether a new member that is modelled on `member` needs a certificate like this one."""
    is_served = any(use.member == member and use.role in (Role.SERVER, *_DIALING) for use in file.uses)
    return is_served and not _is_auto_tls(file)


def required_names(leaf: x509.Certificate, roles: Iterable[Role], urls: NewUrls) -> list[str]:
    """The new addresses for which a certificate with these roles must be valid."""
    peer_hosts, names = [host_of(url) for url in urls.peer], []
    for role in roles:
        # A peer that dials with a certificate without any name passes etcd's check of its address.
        if role is Role.PEER or (role is Role.PEER_CLIENT and pem.names(leaf)):
            names += peer_hosts
        elif role is Role.SERVER:
            names += [host for host in map(host_of, urls.client) if host in peer_hosts]
    return list(dict.fromkeys(names))


def is_usable(inventory: Inventory, model: CertificateFile, key: KeyFile, path: str, names: Sequence[str]) -> bool:
    """Whether a host already has a certificate that can take the place of `model`, as from an external CA."""
    chain = existing_chain(Machine(key.ssh, "-"), path)
    return (
        bool(chain)
        and chain[0].not_valid_before_utc <= datetime.now(UTC) < pem.expiry(chain[0])
        and all(pem.is_valid_for(chain[0], name) for name in names)
        and set(pem.usages(model.certificates[0])) <= set(pem.usages(chain[0]))
        and all(pem.is_trusted(chain, bundle.certificates) for bundle in inventory.verifiers_of(model))
        and key.matches(chain[0].public_key())
    )


def require_issuer(
    inventory: Inventory, model: CertificateFile, target: str, names: Sequence[str], ca_keys: Sequence[KeyFile]
) -> Issuer:
    """The CA that signed `model`, with its key, to issue `target` for `names`."""
    ca, tried = inventory.issuer_of(model), "-"
    if ca is not None:
        if pem.expiry(ca) < datetime.now(UTC):
            raise Problem("renew-ca-first", code=REFUSED, subject=ca.subject.rfc4514_string())
        try:
            issuer = find_issuer(inventory, ca, ca_keys)
        except CaKeyMissing as problem:
            tried = str(problem.facts["tried"])
        else:
            require_same_clock(model.machine)
            return issuer
    subject = model.certificates[0].issuer.rfc4514_string()
    raise Problem("cannot-issue", code=REFUSED, file=target, names=", ".join(names) or "-", ca=subject, tried=tried)


def reissue_steps(orders: Sequence[CertificateOrder], stamp: str) -> list[Step]:
    return [
        Step(
            f"cert-reissue:{order}",
            partial(issue, order, stamp),
            {"file": str(order), "names": ", ".join(order.add_names), "key": str(order.issuer.key)},
        )
        for order in orders
    ]
