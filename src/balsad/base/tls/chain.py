"""The rule by which a certificate is trusted. It is that of Go's crypto/x509, and so of etcd.

    leaf ──signed by──> intermediate CA sent by the peer ──signed by──> CA in the trust file

Every CA with a matching name is tried, and any certificate in the trust file is a root. The caller supplies the
verification of a signature, so this module needs no cryptographic library.

A `Link` is one parsed certificate. A chain is a list of them that begins with the leaf.

Source: Go crypto/x509 verify.go (buildChains, isValid, checkChainForKeyUsage) and x509.go (CheckSignatureFrom);
RFC 5280, 6.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final

from balsad.base.tls.algorithms import signature_algorithm
from balsad.base.tls.certificate import ANY_PURPOSE
from balsad.base.tls.files import RSA_BITS_MIN
from balsad.base.tls.link import Link
from balsad.base.tls.policies import are_satisfied

SIGNATURES_MAX: Final = 100
"""Signatures checked for one client: clients may send any certificates."""
RSA_BITS_MAX: Final = 8192
SERVER_AUTH: Final = b"\x2b\x06\x01\x05\x05\x07\x03\x01"
CLIENT_AUTH: Final = b"\x2b\x06\x01\x05\x05\x07\x03\x02"

UNKNOWN_AUTHORITY: Final = "certificate signed by unknown authority"
EXPIRED: Final = "certificate has expired or is not yet valid"
WRONG_PURPOSE: Final = "certificate specifies an incompatible key usage"


class ChainSearch:
    """Search for a valid chain from a leaf up to a trusted certificate."""

    def __init__(
        self,
        shown: Sequence[Link],
        trusted: Sequence[Link],
        has_signed: Callable[[Link, Link], bool],
        *,
        purpose: bytes,
        now: str,
        allows_sha1: bool,
    ) -> None:
        """`shown` is the leaf and the certificates sent with it. `now` has the format of a Link's times."""
        self.refusal = ""
        """Why `find` has found no chain."""
        self._shown = shown
        self._trusted = trusted
        self._has_signed = has_signed
        self._purpose = purpose
        self._now = now
        self._allows_sha1 = allows_sha1
        self._signatures = 0

    def find(self) -> list[Link]:
        """A valid chain, the leaf first; empty if there is none."""
        leaf = self._shown[0]
        self.refusal = UNKNOWN_AUTHORITY
        if any(link.rsa_bits > RSA_BITS_MAX for link in self._shown):
            self.refusal = f"certificate has an RSA key larger than {RSA_BITS_MAX} bits"
            return []
        if not self._passes(self._certificate_fault(leaf)):
            return []
        if any(leaf.der == root.der for root in self._trusted):
            return self._complete([leaf])
        return self._extend([leaf])

    def _passes(self, fault: str) -> bool:
        """Whether there is no fault; otherwise it becomes the `refusal`. The `_fault` methods return "" for none."""
        if fault:
            self.refusal = fault
        return not fault

    def _extend(self, chain: list[Link]) -> list[Link]:
        """Continue a partial chain up to a root, trying trusted issuers first; empty if that is not possible."""
        for candidates, is_root in ((self._trusted, True), (self._shown[1:], False)):
            for parent in candidates:
                if parent.subject != chain[-1].issuer or _is_among(parent, chain):
                    continue
                self._signatures += 1
                if self._signatures > SIGNATURES_MAX:
                    return []
                fault = self._issuer_fault(parent, chain, is_root=is_root) or self._certificate_fault(parent)
                if self._passes(fault) and self._has_signed(parent, chain[-1]):
                    longer = [*chain, parent]
                    valid_chain = self._complete(longer) if is_root else self._extend(longer)
                    if valid_chain:
                        return valid_chain
        return []

    def _complete(self, chain: list[Link]) -> list[Link]:
        """Return a chain that has reached a root if it is valid as a whole; otherwise an empty list."""
        return chain if self._passes(self._chain_fault(chain)) else []

    def _certificate_fault(self, link: Link) -> str:
        """Return what is wrong with one certificate by itself: its extensions, its period of validity or its key."""
        if link.has_unhandled_extension:
            return "unhandled critical extension"
        if not link.not_before <= self._now <= link.not_after:
            return EXPIRED
        if not link.has_supported_key:
            return "certificate has an unsupported type of public key"
        if 0 < link.rsa_bits < RSA_BITS_MIN:
            return f"certificate has an insecure RSA key of {link.rsa_bits} bits"
        return ""

    def _issuer_fault(self, parent: Link, chain: list[Link], *, is_root: bool) -> str:
        """Return why `parent` may not be the issuer of the chain's last certificate.

        The signature is not checked here.
        """
        # CAs that predate extensions are accepted if they are in the trust file.
        if not (parent.is_ca or (is_root and parent.version < 3)) or not parent.may_sign:
            return f"{UNKNOWN_AUTHORITY}: the issuer lacks the basic constraint CA:TRUE or the key usage keyCertSign"
        if parent.path_length is not None and len(chain) - 1 > parent.path_length:
            return "too many intermediates for path length constraint"
        scheme, digest = signature_algorithm(chain[-1])
        if not scheme or (digest == "SHA1" and not self._allows_sha1):
            return f"{UNKNOWN_AUTHORITY}: insecure or unsupported signature algorithm, such as SHA-1 or MD5"
        return ""

    def _chain_fault(self, chain: list[Link]) -> str:
        """Return what is wrong with a whole chain: its purposes, name constraints or policies."""
        if any(link.purposes and {self._purpose, ANY_PURPOSE}.isdisjoint(link.purposes) for link in chain):
            return WRONG_PURPOSE
        names = []
        for child, parent in pairwise(chain):
            names += child.alternative_names
            if parent.constraints is not None and not all(map(parent.constraints.allows, names)):
                return "a root or intermediate certificate is not authorized to sign for this name"
        if not are_satisfied([link.policies for link in chain]):
            return "no valid chains built: invalid policies"
        return ""


def _is_among(candidate: Link, chain: list[Link]) -> bool:
    """Whether the chain already contains this CA. Compares names and key, because two CAs may be cross-signed."""
    identity = candidate.subject, candidate.public_key, candidate.alternative_names
    return any((link.subject, link.public_key, link.alternative_names) == identity for link in chain)
