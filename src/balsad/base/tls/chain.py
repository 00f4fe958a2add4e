"""Certificate chains verified by the rules of Go's crypto/x509, where OpenSSL is stricter.

    leaf ──signed by──> intermediate CA sent by the peer ──signed by──> CA in the trust file

Unlike OpenSSL, this tries every CA with a matching name, relies on the signing key rather than on the authority key
identifier, accepts any certificate in the trust file as a root, and checks only the extended key usage of a leaf. It is
equally strict about everything else: signatures, dates, basic constraints, path length, name constraints, unknown
critical extensions, short keys and broken digests.

Source: Go crypto/x509 verify.go (buildChains, isValid, checkChainForKeyUsage) and x509.go (CheckSignatureFrom);
RFC 5280, 6; for name constraints 4.2.1.10 and Go's constraints.go.
"""

from __future__ import annotations

import datetime
import ipaddress
from collections.abc import Iterable, Sequence
from typing import Final, TypeVar
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from cryptography.x509.oid import ExtendedKeyUsageOID

from balsad.base.tls.files import RSA_BITS_MIN

SIGNATURES_MAX: Final = 100
"""Signatures checked for one client: clients may send any certificates."""
EC_BITS_MIN: Final = 224
_BROKEN_DIGESTS: Final = frozenset(("md5", "sha1"))
_PURPOSES: Final = {True: ExtendedKeyUsageOID.CLIENT_AUTH, False: ExtendedKeyUsageOID.SERVER_AUTH}
_UNDERSTOOD: Final = (
    x509.BasicConstraints,
    x509.CertificatePolicies,
    x509.ExtendedKeyUsage,
    x509.KeyUsage,
    x509.NameConstraints,
    x509.SubjectAlternativeName,
)
_COMPARED: Final = (x509.DNSName, x509.IPAddress, x509.RFC822Name, x509.UniformResourceIdentifier)
"""Name types for which constraints are supported."""
_Extension = TypeVar("_Extension", bound=x509.ExtensionType)


def trusted_until(
    leaf: bytes, shown: Iterable[bytes], trusted: Iterable[bytes], *, is_client: bool, now: float
) -> float | None:
    """The time until which to trust a leaf as a client, or as a server; None if it is not trusted.

    `shown` are the certificates sent with it, `trusted` the CAs or leaves of the trust file; all are DER.
    """
    try:
        search = _Search(_parse(shown), _parse(trusted), _PURPOSES[is_client], now)
        return search.from_leaf(x509.load_der_x509_certificate(leaf))
    except (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension):
        # As in any certificate parser, one malformed part invalidates the whole certificate.
        return None


def _parse(certificates: Iterable[bytes]) -> list[x509.Certificate]:
    parsed = []
    for certificate in certificates:
        try:
            candidate = x509.load_der_x509_certificate(certificate)
            # Parse the needed fields of a candidate now: one that cannot be parsed must not affect the others.
            _ = candidate.extensions, candidate.subject, candidate.issuer, candidate.public_key()
        except (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension):
            continue
        parsed.append(candidate)
    return parsed


class _Search:
    """Search for a chain from a leaf up to a trusted certificate."""

    def __init__(
        self,
        shown: Sequence[x509.Certificate],
        trusted: Sequence[x509.Certificate],
        purpose: x509.ObjectIdentifier,
        now: float,
    ) -> None:
        self._shown = shown
        self._trusted = trusted
        self._purpose = purpose
        self._now = datetime.datetime.fromtimestamp(now, datetime.UTC)
        self._signatures = 0

    def from_leaf(self, leaf: x509.Certificate) -> float | None:
        if not self._is_in_order(leaf):
            return None
        if leaf in self._trusted:
            return self._accept([leaf])
        return self._extend([leaf])

    def _extend(self, chain: list[x509.Certificate]) -> float | None:
        for candidates, is_trusted in ((self._trusted, True), (self._shown, False)):
            for candidate in candidates:
                if candidate.subject != chain[-1].issuer or _is_among(candidate, chain):
                    continue
                self._signatures += 1
                if self._signatures > SIGNATURES_MAX:
                    return None
                if not self._may_follow(candidate, chain, is_trusted=is_trusted):
                    continue
                longer = [*chain, candidate]
                until = self._accept(longer) if is_trusted else self._extend(longer)
                if until is not None:
                    return until
        return None

    def _may_follow(self, parent: x509.Certificate, chain: list[x509.Certificate], *, is_trusted: bool) -> bool:
        if not self._is_in_order(parent):
            return False
        constraints = _extension(parent, x509.BasicConstraints)
        if constraints is None:
            # CAs that predate this extension are accepted if they are in the trust file.
            if parent.version != x509.Version.v1 or not is_trusted:
                return False
        elif not constraints.ca or (constraints.path_length is not None and len(chain) - 1 > constraints.path_length):
            return False
        usage = _extension(parent, x509.KeyUsage)
        return (usage is None or usage.key_cert_sign) and _has_signed(parent, chain[-1])

    def _is_in_order(self, certificate: x509.Certificate) -> bool:
        if not certificate.not_valid_before_utc <= self._now <= certificate.not_valid_after_utc:
            return False
        if any(
            extension.critical and not isinstance(extension.value, _UNDERSTOOD) for extension in certificate.extensions
        ):
            return False
        return _is_long(certificate)

    def _accept(self, chain: list[x509.Certificate]) -> float | None:
        """The time at which the first certificate of a whole chain expires, if the chain is good for the purpose."""
        for certificate in chain:
            purposes = _extension(certificate, x509.ExtendedKeyUsage)
            if purposes is not None and not {self._purpose, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE} & set(purposes):
                return None
        for place, issuer in enumerate(chain):
            constraints = _extension(issuer, x509.NameConstraints)
            if constraints is None:
                continue
            for below in chain[:place]:
                names = _extension(below, x509.SubjectAlternativeName)
                if not _allows(constraints, names or ()):
                    return None
        return min([certificate.not_valid_after_utc for certificate in chain]).timestamp()


def _extension(certificate: x509.Certificate, kind: type[_Extension]) -> _Extension | None:
    for extension in certificate.extensions:
        if isinstance(extension.value, kind):
            return extension.value
    return None


def _is_among(candidate: x509.Certificate, chain: list[x509.Certificate]) -> bool:
    """Whether the chain already contains this CA. Compares name and key, because two CAs may be cross-signed."""
    return any(link.subject == candidate.subject and _key(link) == _key(candidate) for link in chain)


def _key(certificate: x509.Certificate) -> bytes:
    return certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def _has_signed(parent: x509.Certificate, child: x509.Certificate) -> bool:
    digest = child.signature_hash_algorithm
    if digest is not None and digest.name in _BROKEN_DIGESTS:
        return False
    try:
        child.verify_directly_issued_by(parent)
    except (InvalidSignature, TypeError, ValueError, UnsupportedAlgorithm):
        return False
    return True


def _is_long(certificate: x509.Certificate) -> bool:
    """Whether its key is as long as OpenSSL requires."""
    key = certificate.public_key()
    if isinstance(key, rsa.RSAPublicKey):
        return key.key_size >= RSA_BITS_MIN
    return not isinstance(key, ec.EllipticCurvePublicKey) or key.key_size >= EC_BITS_MIN


def _allows(constraints: x509.NameConstraints, names: Iterable[x509.GeneralName]) -> bool:
    """Whether all names of a certificate satisfy the name constraints of a CA above it."""
    permitted = list(constraints.permitted_subtrees or ())
    excluded = list(constraints.excluded_subtrees or ())
    if not all(isinstance(subtree, _COMPARED) for subtree in permitted + excluded):
        # A constraint that cannot be checked counts as violated.
        return False
    for name in names:
        if any(_is_within(name, bound, is_exclusion=True) for bound in excluded):
            return False
        bounds = [bound for bound in permitted if type(bound) is type(name)]
        if bounds and not any(_is_within(name, bound, is_exclusion=False) for bound in bounds):
            return False
    return True


def _is_within(name: x509.GeneralName, bound: x509.GeneralName, *, is_exclusion: bool) -> bool:
    if isinstance(name, x509.DNSName) and isinstance(bound, x509.DNSName):
        return _is_below(name.value, bound.value, is_exclusion=is_exclusion)
    if isinstance(name, x509.IPAddress) and isinstance(bound, x509.IPAddress):
        address, network = name.value, bound.value
        return (
            isinstance(address, ipaddress.IPv4Address | ipaddress.IPv6Address)
            and isinstance(network, ipaddress.IPv4Network | ipaddress.IPv6Network)
            and address in network
        )
    if isinstance(name, x509.RFC822Name) and isinstance(bound, x509.RFC822Name):
        if "@" in bound.value:
            return name.value.lower() == bound.value.lower()
        return _is_host(name.value.rpartition("@")[2], bound.value)
    if isinstance(name, x509.UniformResourceIdentifier) and isinstance(bound, x509.UniformResourceIdentifier):
        host = urlsplit(name.value).hostname
        # Without a host it cannot be checked, so it counts as violated.
        return is_exclusion if not host else _is_host(host, bound.value)
    return False


def _is_below(name: str, bound: str, *, is_exclusion: bool) -> bool:
    """Whether a name is in a domain: `example.com` includes itself and all names below, `.example.com` only those."""
    name, bound = name.lower().removesuffix("."), bound.lower().removesuffix(".")
    if not bound:
        return True
    if name == bound or name.endswith("." + bound.removeprefix(".")):
        return True
    # `*.example.com` may match an excluded host.
    return is_exclusion and name.startswith("*.") and bound.endswith(name[1:])


def _is_host(host: str, bound: str) -> bool:
    """Whether a host matches: `example.com` means only this host, `.example.com` any below it."""
    host, bound = host.lower(), bound.lower()
    return host.endswith(bound) if bound.startswith(".") else not bound or host == bound
