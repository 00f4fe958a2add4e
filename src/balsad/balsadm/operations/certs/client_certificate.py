"""`certs issue`: a certificate for an application, signed by a CA that every member trusts for clients.

It has no host names and only the usage clientAuth. Its key is created in memory, and stored only on this machine.
All functions raise Problem.
"""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from balsad.balsadm.base import pem
from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.files import PUBLIC_FILE, make_private_directory, new_private_file
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, os_errors_as
from balsad.balsadm.hosts.model.peer_names import ALLOWED_NAMES, allowed_names
from balsad.balsadm.operations.certs.defects import WARNING_PERIOD
from balsad.balsadm.operations.certs.inventory import Inventory, Role, Trust
from balsad.balsadm.operations.certs.issuing import CaKeyMissing, Issuer, find_issuer, require_same_clock
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.certs.peer_port import find_open_peer_port
from balsad.base.small_files import read_small_file
from balsad.base.tls import generate

_NAME: Final = re.compile(r"\w[\w.@:-]{0,63}", re.ASCII)
"""A common name has at most 64 bytes, and this one also names the files."""


@dataclass(frozen=True, slots=True)
class ClientFiles:
    """The paths of the files that are written: `NAME.pem`, `NAME-key.pem` and `ca.pem`."""

    cert: str
    key: str
    cacert: str

    @classmethod
    def of(cls, directory: str, name: str) -> ClientFiles:
        if not _NAME.fullmatch(name) or name == "ca":
            raise Problem("client-name-invalid", code=USAGE, name=name)
        return cls(*(os.path.abspath(os.path.join(directory, f"{stem}.pem")) for stem in (name, f"{name}-key", "ca")))


@dataclass(frozen=True, slots=True)
class ClientCertificate:
    pair: generate.KeyPair
    issuer: x509.Certificate
    server_cas: Sequence[x509.Certificate]
    """The CAs with which the client verifies the members."""


def issue_client_certificate(
    inventory: Inventory,
    name: str,
    days: int,
    keys: Sequence[KeyFile],
    *,
    has_roles: bool,
    versions: Sequence[str] = (),
) -> ClientCertificate:
    """Create a key, and have it signed for the common name `name`. `keys` are CA keys that the operator has named.

    It is refused if a member restricts the host names of clients, or would accept this name as that of a peer.
    `has_roles`: whether authentication may be enabled. An open peer port is then refused, too. `versions` are the
    members' releases.
    """
    servers = [member.server for member in inventory.members if member.server is not None]
    issuer = _find_client_issuer(inventory, keys)
    if hostnames := next(filter(None, (server.flags.get("client-cert-allowed-hostname") for server in servers)), ""):
        raise Problem("client-names-restricted", code=REFUSED, names=hostnames)
    is_peer_ca = any(_contains(bundle, issuer.certificate) for bundle in inventory.bundles(Trust.PEERS))
    if is_peer_ca and any(name in allowed_names(server.flags.get(ALLOWED_NAMES, "")) for server in servers):
        raise Problem("client-name-of-members", code=REFUSED, name=name)
    if has_roles:
        _refuse_open_peer_port(inventory, issuer, name, versions)
    for file in inventory.files:
        if any(use.trust is Trust.CLIENTS for use in file.uses):
            require_same_clock(file.machine)
    # Only the key, subject and usages of the template are used.
    template = generate.issue(generate.create_ca("template", days=1), name, days=1)
    pair = generate.KeyPair(issuer.issue(template.certificate, days=days), template.key)
    return ClientCertificate(pair, issuer.certificate, _server_cas(inventory) or [issuer.certificate])


def _refuse_open_peer_port(inventory: Inventory, issuer: Issuer, name: str, versions: Sequence[str]) -> None:
    """Refuse a certificate with which its user could bypass their roles."""
    if inventory.failures:  # that member may accept it
        raise next(iter(inventory.failures.values()))
    port = find_open_peer_port(inventory, [issuer.certificate], versions)
    if port is None:
        return
    if port.obstacle:
        raise Problem(f"peer-port-{port.obstacle}", code=REFUSED, name=name, **port.facts)
    raise Problem("peer-port-open", code=REFUSED, name=name, **port.facts).suggest(port.remedy)


def _find_client_issuer(inventory: Inventory, keys: Sequence[KeyFile]) -> Issuer:
    """Choose a valid CA that all members trust for clients, and whose key is found.

    A CA that the peers do not trust is preferred, because its certificates cannot act as a member.
    """
    bundles, peer_bundles = inventory.bundles(Trust.CLIENTS), inventory.bundles(Trust.PEERS)
    if not bundles:
        raise next(iter(inventory.failures.values()), Problem("no-client-ca", code=REFUSED))
    trusted = [ca for ca in bundles[0] if all(_contains(bundle, ca) for bundle in bundles)]
    if not trusted:
        raise Problem("client-cas-differ", code=REFUSED)
    valid = [ca for ca in trusted if pem.expiry(ca) > datetime.now(UTC)]
    if not valid:
        raise Problem("renew-ca-first", code=REFUSED, subject=trusted[0].subject.rfc4514_string())
    missing = []
    for ca in sorted(valid, key=lambda ca: any(_contains(bundle, ca) for bundle in peer_bundles)):
        try:
            return find_issuer(inventory, ca, keys)
        except CaKeyMissing as problem:
            missing.append(problem)
    raise Problem("no-client-ca-key", code=REFUSED, **missing[0].facts)


def _contains(bundle: Sequence[x509.Certificate], ca: x509.Certificate) -> bool:
    return any(pem.have_same_key(ca, other) for other in bundle)


def _server_cas(inventory: Inventory) -> list[x509.Certificate]:
    """The topmost known CA of each member's server certificate, or that certificate if it is self-signed."""
    cas: list[x509.Certificate] = []
    for file in inventory.leaves:
        if Role.SERVER in file.roles:
            cas += file.certificates[:1] if pem.is_root(file.certificates[0]) else inventory.cas_above(file)[-1:]
    return list(dict.fromkeys(cas))


def find_equivalent(files: ClientFiles, issued: ClientCertificate, *, has_days: bool) -> x509.Certificate | None:
    """Return the certificate in `files` if it can take the place of the new one, and its key and CA file are there.

    It must not be near its expiry. With `has_days`, it must also have been issued for the same period.
    """
    try:
        old = pem.parse(read_small_file(files.cert).decode("utf-8-sig"))[0]
        key = load_pem_private_key(read_small_file(files.key), None)
    except (OSError, ValueError, IndexError, TypeError, UnsupportedAlgorithm):  # TypeError: the key is encrypted
        return None
    new, now = issued.pair.certificate, datetime.now(UTC)
    period, new_period = (pem.expiry(own) - own.not_valid_before_utc for own in (old, new))
    is_equivalent = (
        (old.subject, pem.usages(old), pem.names(old)) == (new.subject, pem.usages(new), pem.names(new))
        and pem.is_issued_by(old, issued.issuer)
        and pem.key_der(key.public_key()) == pem.key_der(old.public_key())
        and _has_certificates(files.cacert, issued.server_cas)
        and (not has_days or abs(period - new_period) < timedelta(hours=12))
    )
    is_current = old.not_valid_before_utc <= now < pem.expiry(old) - min(WARNING_PERIOD, period / 3)
    return old if is_equivalent and is_current else None


def write_client_files(files: ClientFiles, issued: ClientCertificate) -> None:
    """Write all files or none, and replace none. A CA file that has the same certificates is used as it is."""
    contents = {files.key: issued.pair.key_pem, files.cert: issued.pair.certificate_pem}
    if not _has_certificates(files.cacert, issued.server_cas):
        contents[files.cacert] = pem.encode(issued.server_cas).encode()
    if taken := [path for path in contents if os.path.lexists(path)]:
        raise Problem("client-files-exist", code=REFUSED, paths=", ".join(taken))
    directory = os.path.dirname(files.key)
    with os_errors_as("system", path=directory), ExitStack() as on_failure:
        make_private_directory(directory)
        for path, data in contents.items():
            with new_private_file(path) as file:
                file.write(data)
                if path != files.key:
                    os.fchmod(file.fileno(), PUBLIC_FILE)
            on_failure.callback(os.unlink, path)
        on_failure.pop_all()
    mark_changed()


def _has_certificates(path: str, certificates: Sequence[x509.Certificate]) -> bool:
    try:
        return set(certificates) <= set(pem.parse(read_small_file(path).decode("utf-8-sig")))
    except (OSError, ValueError):
        return False
