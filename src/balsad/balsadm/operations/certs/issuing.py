"""Building certificates and signing requests for keys that are stored on other hosts.

`cryptography` can only sign with a key in memory. So it signs with a throwaway key of the same type, and that
signature is then replaced by one that `KeyFile.sign` computes on the key's host.
"""

from __future__ import annotations

import ipaddress
import os
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPrivateKeyTypes, PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts import pki
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs.inventory import Inventory, Role
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.base.tls import der

LEAF_DAYS_MIN: Final = 365
CA_DAYS_MIN: Final = 3650
_BACKDATE: Final = timedelta(hours=1)
"""A host whose clock is behind must still accept a new certificate."""
_LATEST: Final = datetime(9999, 12, 31, tzinfo=UTC)
_NOT_COPIED: Final = (x509.AuthorityKeyIdentifier, x509.SubjectKeyIdentifier, x509.SubjectAlternativeName)


class CaKeyMissing(Problem):
    """None of the files that were tried holds the key of a CA."""


@dataclass(frozen=True, slots=True)
class Issuer:
    """A CA certificate and the location of its key. It holds no secret and can be part of a plan."""

    certificate_pem: str
    key: KeyFile

    @property
    def certificate(self) -> x509.Certificate:
        return pem.parse(self.certificate_pem)[0]

    def issue(
        self,
        template: x509.Certificate,
        *,
        days: int = 0,
        public_key: PublicKeyTypes | None = None,
        subject: x509.Name | None = None,
        add_names: Iterable[str] = (),
        remove_names: Iterable[str] = (),
        add_usages: Sequence[str] = (),
    ) -> x509.Certificate:
        """A certificate like `template`, valid from now. Without further arguments this is a renewal.

        For a new host, pass the public key from `KeyFile.generate` and its names. `days` defaults to the template's
        lifetime, and at least a year. Raises Problem.
        """
        key, now = public_key or template.public_key(), datetime.now(UTC)
        builder = x509.CertificateBuilder(
            issuer_name=self.certificate.subject,
            subject_name=subject or template.subject,
            public_key=key,  # type: ignore[arg-type]
            serial_number=x509.random_serial_number(),
            not_valid_before=(now - _BACKDATE).replace(tzinfo=None),
            not_valid_after=_end(template, days, LEAF_DAYS_MIN).replace(tzinfo=None),
        )
        for item in template.extensions:
            if not isinstance(item.value, _NOT_COPIED):
                builder = builder.add_extension(_with_usages(item.value, add_usages), item.critical)
        # The last argument marks the extension as critical, which RFC 5280 requires if the subject is empty.
        if names := _edited_names(template, add_names, remove_names):
            builder = builder.add_extension(x509.SubjectAlternativeName(names), not (subject or template.subject))
        key_id = None if public_key else pem.extension(template, x509.SubjectKeyIdentifier)
        builder = builder.add_extension(key_id or x509.SubjectKeyIdentifier.from_public_key(key), False)  # type: ignore[arg-type]
        if (ca_key_id := pem.extension(self.certificate, x509.SubjectKeyIdentifier)) is not None:
            authority = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(ca_key_id)
            builder = builder.add_extension(authority, False)
        return self._sign(builder)

    def extend(
        self, intermediate: x509.Certificate | None = None, *, days: int = 0, add_names: Sequence[str] = ()
    ) -> x509.Certificate:
        """This root CA, or one below it, with a later expiry. All that it has issued stays valid. Raises Problem.

        `add_names` is for a self-signed certificate that members also present.
        """
        ca = intermediate or self.certificate
        builder = x509.CertificateBuilder(
            issuer_name=self.certificate.subject,
            subject_name=ca.subject,
            public_key=ca.public_key(),
            # Certificates made with openssl may identify their CA by its serial number.
            serial_number=ca.serial_number if ca.serial_number > 0 else x509.random_serial_number(),
            not_valid_before=ca.not_valid_before_utc.replace(tzinfo=None),
            not_valid_after=_end(ca, days, CA_DAYS_MIN).replace(tzinfo=None),
        )
        for item in ca.extensions:
            if not (add_names and isinstance(item.value, x509.SubjectAlternativeName)):
                builder = builder.add_extension(item.value, item.critical)
        if add_names:
            builder = builder.add_extension(x509.SubjectAlternativeName(_edited_names(ca, add_names, ())), False)
        if ca.version is x509.Version.v1:  # the result is version 3, where a CA needs this extension
            builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), True)
        return self._sign(builder)

    def _sign(self, builder: x509.CertificateBuilder) -> x509.Certificate:
        """Sign a certificate with the CA's key on its host, and verify the result. Raises Problem."""
        ca_key = self.certificate.public_key()
        draft = builder.sign(*_stand_in(ca_key, self.key))
        content = draft.tbs_certificate_bytes
        signed = _with_signature(draft.public_bytes(Encoding.DER), content, self.key.sign(content, ca_key))
        certificate = x509.load_der_x509_certificate(signed)
        if not pem.is_issued_by(certificate, self.certificate):
            raise Problem("key-unusable", code=REFUSED, key=str(self.key))
        return certificate


def find_issuer(inventory: Inventory, ca: x509.Certificate, given: Sequence[KeyFile] = ()) -> Issuer:
    """The CA with its key: one of `given`, or `NAME-key.pem` or `NAME.key` beside a CA file. Raises Problem."""
    candidates = list(given)
    for file in inventory.files:
        if Role.CA in file.roles and any(pem.have_same_key(ca, other) for other in file.certificates):
            stem = os.path.splitext(file.path)[0]
            candidates += [KeyFile(file.ssh, f"{stem}-key.pem"), KeyFile(file.ssh, f"{stem}.key")]
    # The cluster file does not name its own CA file if another machine has finished `secure`.
    own = KeyFile("", f"{inventory.pki_directory}/ca-key.pem")
    if inventory.pki_directory and own not in candidates and os.path.exists(own.path):
        candidates.append(own)
    for key in candidates:
        if key.matches(ca.public_key()):
            if key not in given:
                _require_keys_of_other_cas(inventory, given)
            return Issuer(pem.encode([ca]), key)
    tried = ", ".join(map(str, candidates)) or "-"
    raise CaKeyMissing("no-ca-key", code=REFUSED, subject=ca.subject.rfc4514_string(), tried=tried)


def _require_keys_of_other_cas(inventory: Inventory, given: Sequence[KeyFile]) -> None:
    """A key that the operator has named is never skipped silently, unless it belongs to another CA in use."""
    known = {pem.key_der(certificate.public_key()) for file in inventory.files for certificate in file.certificates}
    for key in given:
        public_key = key.public_key()
        if public_key is None or pem.key_der(public_key) not in known:
            raise Problem("ca-key-unrelated", code=REFUSED, key=str(key))


def require_same_clock(machine: Machine) -> None:
    """Raises Problem if a host might reject a certificate that is dated by this machine's clock."""
    difference_s = abs(pki.host_time_s(machine) - time.time())
    if difference_s > _BACKDATE.total_seconds() / 2:
        raise Problem("clocks-differ", code=REFUSED, host=machine.place, minutes=round(difference_s / 60))


def signing_request(
    template: x509.Certificate, key: KeyFile, add_names: Iterable[str] = (), add_usages: Sequence[str] = ()
) -> x509.CertificateSigningRequest:
    """A request for a certificate with the template's key, subject, names and usages. Raises Problem."""
    builder = x509.CertificateSigningRequestBuilder().subject_name(template.subject)
    for item in template.extensions:
        if isinstance(item.value, x509.KeyUsage | x509.ExtendedKeyUsage):
            builder = builder.add_extension(_with_usages(item.value, add_usages), item.critical)
    if names := _edited_names(template, add_names, ()):
        builder = builder.add_extension(x509.SubjectAlternativeName(names), not template.subject)
    public_key = template.public_key()
    stand_in, algorithm = _stand_in(public_key, key)
    draft = builder.sign(stand_in, algorithm)
    # The draft has the throwaway key. Put the real public key in its place, and sign that.
    fields = draft.tbs_certrequest_bytes
    start, end = der.enter(fields, 0, len(fields))
    swapped = fields[start:end].replace(pem.key_der(stand_in.public_key()), pem.key_der(public_key))
    content = der.encode(der.SEQUENCE, swapped)
    signed = _with_signature(draft.public_bytes(Encoding.DER), content, key.sign(content, public_key))
    request = x509.load_der_x509_csr(signed)
    if not request.is_signature_valid:
        raise Problem("key-unusable", code=REFUSED, key=str(key))
    return request


def _with_usages(extension: x509.ExtensionType, usages: Sequence[str]) -> x509.ExtensionType:
    """Add usages to an ExtendedKeyUsage extension. Any other extension is returned unchanged."""
    if not isinstance(extension, x509.ExtendedKeyUsage):
        return extension
    return x509.ExtendedKeyUsage(dict.fromkeys([*extension, *(pem.USAGES[usage] for usage in usages)]))


def _end(template: x509.Certificate, days: int, days_min: int) -> datetime:
    """The expiry of a new certificate. With `days` 0, it lasts as long as the template, and at least `days_min`."""
    now = datetime.now(UTC)
    days = days or max(days_min, (pem.expiry(template) - template.not_valid_before_utc).days)
    return now + timedelta(days=min(days, (_LATEST - now).days))


def _edited_names(template: x509.Certificate, add: Iterable[str], remove: Iterable[str]) -> list[x509.GeneralName]:
    removed = [general_name(name) for name in remove]
    kept = [name for name in pem.extension(template, x509.SubjectAlternativeName) or () if name not in removed]
    return list(dict.fromkeys([*kept, *map(general_name, add)]))


def general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _stand_in(key: PublicKeyTypes, file: KeyFile) -> tuple[CertificateIssuerPrivateKeyTypes, hashes.SHA256 | None]:
    """A throwaway key and a hash that yield the same signature algorithm as the real key."""
    if isinstance(key, rsa.RSAPublicKey):
        return _throwaway_rsa_key(), hashes.SHA256()
    if isinstance(key, ec.EllipticCurvePublicKey):
        return ec.generate_private_key(ec.SECP256R1()), hashes.SHA256()
    if isinstance(key, ed25519.Ed25519PublicKey):
        return ed25519.Ed25519PrivateKey.generate(), None
    raise Problem("key-unusable", code=REFUSED, key=str(file))


@cache
def _throwaway_rsa_key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, 2048)


def _with_signature(draft: bytes, content: bytes, signature: bytes) -> bytes:
    """SEQUENCE { content, the draft's signature algorithm, BIT STRING signature }. Source: RFC 5280, RFC 2986."""
    start, end = der.enter(draft, 0, len(draft))
    _, algorithm_start = der.enter(draft, start, end)
    _, algorithm_end = der.enter(draft, algorithm_start, end)
    algorithm = draft[algorithm_start:algorithm_end]
    return der.encode(der.SEQUENCE, content + algorithm + der.encode(der.BIT_STRING, b"\0" + signature))
