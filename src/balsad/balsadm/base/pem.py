"""Reading and comparing X.509 certificates."""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from typing import Final, TypeVar

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, SignatureAlgorithmOID

from balsad.base.tls.certificate import Certificate as ParsedCertificate
from balsad.base.tls.names import is_for_host

E = TypeVar("E", bound=x509.ExtensionType)
SERVER_AUTH: Final = "serverAuth"
CLIENT_AUTH: Final = "clientAuth"
USAGES: Final = {SERVER_AUTH: ExtendedKeyUsageOID.SERVER_AUTH, CLIENT_AUTH: ExtendedKeyUsageOID.CLIENT_AUTH}
_OBSOLETE: Final = (
    SignatureAlgorithmOID.RSA_WITH_MD5,
    SignatureAlgorithmOID.RSA_WITH_SHA1,
    SignatureAlgorithmOID.ECDSA_WITH_SHA1,
)
SED_RANGE: Final = "/-----BEGIN CERTIFICATE-----/,/-----END CERTIFICATE-----/"
"""Selects the certificates of a file, which may also hold a private key."""


def parse(text: str) -> tuple[x509.Certificate, ...]:
    """All certificates of a PEM text. Raises ValueError if there is none, or one is damaged."""
    # Go accepts the serial number 0, which kubeadm gave its CAs until 2023.
    warnings.filterwarnings("ignore", "Parsed a (negative )?serial number")
    return tuple(x509.load_pem_x509_certificates(text.encode()))


def encode(certificates: Iterable[x509.Certificate]) -> str:
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in certificates)


def key_der(key: PublicKeyTypes) -> bytes:
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def have_same_key(first: x509.Certificate, second: x509.Certificate) -> bool:
    return key_der(first.public_key()) == key_der(second.public_key())


def extension(certificate: x509.Certificate, kind: type[E]) -> E | None:
    return next((item.value for item in certificate.extensions if isinstance(item.value, kind)), None)


def names(certificate: x509.Certificate) -> list[str]:
    """The host names and IP addresses among its subject alternative names."""
    listed = extension(certificate, x509.SubjectAlternativeName) or ()
    return [str(name.value) for name in listed if isinstance(name, x509.DNSName | x509.IPAddress)]


def is_valid_for(certificate: x509.Certificate, host: str) -> bool:
    return is_for_host(ParsedCertificate(certificate.public_bytes(Encoding.DER)).names, host)


def usages(certificate: x509.Certificate) -> list[str]:
    """Which of serverAuth and clientAuth it permits. Without the extension, it permits both."""
    listed = extension(certificate, x509.ExtendedKeyUsage)
    if listed is None or ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE in listed:
        return list(USAGES)
    return [name for name, oid in USAGES.items() if oid in listed]


def common_name(certificate: x509.Certificate) -> str:
    return next((str(item.value) for item in certificate.subject.get_attributes_for_oid(x509.OID_COMMON_NAME)), "")


@lru_cache(maxsize=256)  # the check of the links asks for each pair of members
def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    with suppress(ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        certificate.verify_directly_issued_by(issuer)
        return True
    return False


def is_root(certificate: x509.Certificate) -> bool:
    """Whether it is self-signed. Go does not check a root's own signature, so it may use a hash that is obsolete."""
    if certificate.subject != certificate.issuer:
        return False
    return has_obsolete_signature(certificate) or is_issued_by(certificate, certificate)


def has_obsolete_signature(certificate: x509.Certificate) -> bool:
    return certificate.signature_algorithm_oid in _OBSOLETE


def issuer_of(certificate: x509.Certificate, candidates: Iterable[x509.Certificate]) -> x509.Certificate | None:
    """The issuer among the candidates; of several versions, the one that expires last."""
    return max((ca for ca in candidates if is_issued_by(certificate, ca)), key=expiry, default=None)


def is_trusted(chain: Sequence[x509.Certificate], trusted: Sequence[x509.Certificate]) -> bool:
    """Whether the signatures lead from the first certificate to a trusted one. Dates are not checked."""
    current: x509.Certificate | None = chain[0]
    for _ in chain:
        if current is None:
            break
        if current in trusted or issuer_of(current, trusted) is not None:
            return True
        current = issuer_of(current, chain[1:])
    return False


def expiry(certificate: x509.Certificate) -> datetime:
    return certificate.not_valid_after_utc
