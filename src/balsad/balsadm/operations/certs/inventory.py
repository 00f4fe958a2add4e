"""The certificate files of a cluster, read from its hosts. No member needs to be running.

members    the files that each member's settings name
clients    on the members' hosts: those of kubeadm, kubespray and kube-apiserver, if the member trusts them
           on this machine: those that balsadm itself connects with
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.hosts import pki
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.interface import FilesInUse, HostFailed
from balsad.balsadm.hosts.transport.machine import Machine, machine_of, on_all


class Role(StrEnum):
    """What a file is used for.

    SERVER and PEER are presented on the client port and on the peer port. CLIENT and PEER_CLIENT are presented by
    whoever connects to those ports. CA is a bundle with which the other side is verified.
    """

    SERVER = "server"
    PEER = "peer"
    PEER_CLIENT = "peer-client"
    CLIENT = "client"
    CA = "ca"


class Trust(StrEnum):
    """Whose certificates a CA file verifies."""

    CLIENTS = "clients"
    PEERS = "peers"
    SERVERS = "servers"


_VERIFIED_BY: Final = {
    Role.SERVER: Trust.SERVERS,
    Role.PEER: Trust.PEERS,
    Role.PEER_CLIENT: Trust.PEERS,
    Role.CLIENT: Trust.CLIENTS,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Use:
    """One purpose of a file."""

    role: Role
    member: str = ""
    """The member on whose host it was found; empty for balsadm's own files."""
    key_path: str = ""
    urls: tuple[str, ...] = ()
    """Where the member presents it, or where it is used to connect."""
    trust: Trust | None = None
    """For a CA file, whose certificates it verifies."""


@dataclass(slots=True, kw_only=True)
class CertificateFile:
    """A leaf certificate followed by its chain, or a bundle of CAs."""

    ssh: str
    path: str
    uses: list[Use] = field(default_factory=list)
    certificates: tuple[x509.Certificate, ...] = ()
    error: str = ""
    """Why it could not be read."""

    def __str__(self) -> str:
        return f"{self.machine.place}:{routes.file_name(self.path)}"

    @property
    def machine(self) -> Machine:
        return Machine(self.ssh, self.uses[0].member or "-")

    @property
    def roles(self) -> list[Role]:
        return list(dict.fromkeys(use.role for use in self.uses))

    @property
    def members(self) -> list[str]:
        return list(dict.fromkeys(use.member for use in self.uses if use.member))

    @property
    def key_path(self) -> str:
        """Empty for a file that is only used as a CA bundle."""
        return next((use.key_path for use in self.uses if use.key_path), "")


@dataclass(frozen=True, slots=True)
class Inventory:
    """All certificate files of a cluster. A file appears once for its host and path, with all of its uses."""

    members: Sequence[Installation]
    files: Sequence[CertificateFile]
    failures: Mapping[str, Problem]
    """By member: why its files could not be determined."""
    pki_directory: str = ""
    """Where this machine has the key of a CA that it has created for the cluster, if it has done so."""

    @property
    def leaves(self) -> list[CertificateFile]:
        """The readable files that hold a certificate with a key, as opposed to CA bundles."""
        return [file for file in self.files if file.key_path and file.certificates]

    def issuer_of(self, file: CertificateFile) -> x509.Certificate | None:
        """The certificate of the CA that signed a leaf; the leaf itself if it is self-signed."""
        leaf = file.certificates[0]
        return leaf if pem.is_root(leaf) else next(iter(self.cas_above(file)), None)

    def cas_above(self, file: CertificateFile) -> list[x509.Certificate]:
        """The issuer of a leaf, that CA's issuer, and so on, as far as the cluster's files have them."""
        known = [ca for other in self.files if Role.CA in other.roles or other is file for ca in other.certificates]
        chain = [file.certificates[0]]
        while not pem.is_root(chain[-1]) and (ca := pem.issuer_of(chain[-1], known)) and ca not in chain:
            chain.append(ca)
        return chain[1:]

    def verifiers_of(self, file: CertificateFile) -> list[CertificateFile]:
        """The CA files that must trust a leaf."""
        needed = {_VERIFIED_BY.get(role) for role in file.roles} - {None}
        return [other for other in self.files if other.certificates and any(use.trust in needed for use in other.uses)]

    def bundles(self, trust: Trust) -> list[tuple[x509.Certificate, ...]]:
        """The certificates of each readable CA file that verifies this kind of party."""
        files = (file for file in self.files if any(use.trust is trust for use in file.uses))
        return [file.certificates for file in files if file.certificates]

    def is_running(self, member: str) -> bool:
        return any(item.name == member and item.server and item.server.pid for item in self.members)


def take_inventory(members: Sequence[Installation], connection: Connection) -> Inventory:
    """Read the files of all members at once, and balsadm's own. A member that fails is listed in `failures`."""
    failures: dict[str, Problem] = {}

    def read_files(member: Installation) -> list[CertificateFile]:
        try:
            return _member_files(member)
        except Problem as problem:
            failures[member.name] = problem
            return []

    all_files = [file for files in on_all(members, read_files) for file in files]
    all_files += _read_all(Machine("", "-"), list(_own_uses(connection)))
    merged: dict[tuple[str, str], CertificateFile] = {}
    for file in all_files:
        first = merged.setdefault((file.ssh, file.path), file)
        first.uses = list(dict.fromkeys([*first.uses, *file.uses]))
    return Inventory(members, list(merged.values()), failures, connection.pki_directory)


def read_certificates(machine: Machine, path: str) -> tuple[x509.Certificate, ...]:
    """Transfers only the certificates of the file. Raises Problem, ValueError."""
    return pem.parse(pki.read_pem(machine, path))


def _member_files(member: Installation) -> list[CertificateFile]:
    """Read the files in a member's settings, and the certificates of its clients on the same host. Raises Problem."""
    if member.server is None:
        raise member.problem or Problem("no-server", member=member.name, host=member.host.place)
    machine, uses = machine_of(member.host).without_data(), list(_member_uses(member))
    data_dir = member.server.data_dir
    # Files in the data dir, such as those of --auto-tls, are read separately: a helper pod must mount it for them.
    in_data_dir = [(path, use) for path, use in uses if data_dir and path.startswith(f"{data_dir}/")]
    files = _read_all(machine, [use for use in uses if use not in in_data_dir])
    files += _read_all(machine_of(member.host), in_data_dir)
    bundle = next((file for file in files if any(use.trust is Trust.CLIENTS for use in file.uses)), None)
    if bundle is None:
        return files
    urls = _https(member.server.endpoints)
    clients = [
        (path, Use(role=Role.CLIENT, member=member.name, key_path=key_path, urls=urls))
        for path, key_path in pki.client_pairs(machine, os.path.dirname(bundle.path))
        if path.startswith("/") and key_path.startswith("/")
    ]
    # The host may also have clients of another cluster.
    return files + [
        file
        for file in _read_all(machine, clients)
        if file.certificates and pem.is_trusted(file.certificates, bundle.certificates)
    ]


def _member_uses(member: Installation) -> Iterator[tuple[str, Use]]:
    """Yield the path and the purpose of each certificate file in a member's settings."""
    server, name = member.server, member.name
    assert server is not None
    values, path = server.flags, server.path
    sides = (
        ("", "client", Role.SERVER, Trust.CLIENTS, _https(server.endpoints)),
        ("peer-", "peer", Role.PEER, Trust.PEERS, _https(member.host.peer_urls)),
    )
    for prefix, fixtures, role, trust, urls in sides:
        cert, key = path(f"{prefix}cert-file"), path(f"{prefix}key-file")
        if not cert and urls and values.get(f"{prefix}auto-tls", "").lower() == "true":
            cert, key = (f"{server.data_dir}/fixtures/{fixtures}/{file}.pem" for file in ("cert", "key"))
        if cert:
            yield cert, Use(role=role, member=name, key_path=key, urls=urls)
        # A member connects with its separate client certificate if it has one, and otherwise with the one above.
        if path(f"{prefix}client-cert-file"):
            cert, key = path(f"{prefix}client-cert-file"), path(f"{prefix}client-key-file")
            if role is Role.SERVER:
                yield cert, Use(role=Role.CLIENT, member=name, key_path=key, urls=urls)
        if cert and role is Role.PEER:
            yield cert, Use(role=Role.PEER_CLIENT, member=name, key_path=key, urls=urls)
        if ca := path(f"{prefix}trusted-ca-file"):
            yield ca, Use(role=Role.CA, member=name, urls=urls, trust=trust)


def _own_uses(connection: Connection) -> Iterator[tuple[str, Use]]:
    """Yield the path and the purpose of each certificate file with which balsadm connects."""
    if connection.borrowed_from:
        return  # they are a member's files
    if connection.cert:
        urls = tuple(url if "://" in url else f"https://{url}" for url in connection.endpoints)
        use = Use(role=Role.CLIENT, key_path=os.path.abspath(connection.key), urls=_https(urls))
        yield os.path.abspath(connection.cert), use
    if connection.cacert:
        yield os.path.abspath(connection.cacert), Use(role=Role.CA, trust=Trust.SERVERS)


def _https(urls: Sequence[str]) -> tuple[str, ...]:
    return tuple(url for url in urls if url.startswith("https://"))


def _read_all(machine: Machine, uses: Sequence[tuple[str, Use]]) -> list[CertificateFile]:
    """Read each path once, with all of its uses. A file that cannot be read gets an `error`.

    Raises Problem if the host is unreachable.
    """
    files: dict[str, CertificateFile] = {}
    for path, use in uses:
        files.setdefault(path, CertificateFile(ssh=machine.ssh, path=path)).uses.append(use)
    for file in files.values():
        try:
            certificates = read_certificates(machine, file.path)
            for certificate in certificates:
                _ = certificate.extensions, certificate.subject  # they are parsed on first use
            file.certificates = certificates
        except ValueError:
            file.error = "no valid PEM certificate"
        except HostFailed as problem:
            file.error = str(problem.facts["reason"])
        except FilesInUse:
            file.error = "it is on the volume of a running member"
    return list(files.values())
