"""Applies the rule of `chain` to what a peer presents, and remembers the chains that it has accepted.

The rule decides on every chain. Only the verification of signatures is done in two ways:

- An ordinary chain is the only one that the names allow, so OpenSSL builds the same one, and verifies its signatures
  during the handshake. Tools then need not import a library that takes longer to load than they take to run.
- OpenSSL refuses some chains that clusters depend on: a certificate whose key usage lacks digitalSignature (the recipe
  of Kubernetes' manual), an old and a new CA of the same name, a CA that was renewed with its old key. `signatures`
  verifies those, and the chains of resumed sessions.

`shown` is what the peer has sent, its own certificate (the leaf) first. An *anchor* is a certificate that OpenSSL is
told to trust, so that it accepts a chain whose signatures were verified here.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from balsad.base.tls.anchor import make_anchor
from balsad.base.tls.certificate import ANY_PURPOSE, Certificate, readable
from balsad.base.tls.chain import CLIENT_AUTH, SERVER_AUTH, ChainSearch
from balsad.base.tls.files import RSA_BITS_SAFE
from balsad.base.tls.link import Link, attribute_values

REMEMBERED_MAX: Final = 1000
REMEMBERED_BYTES_MAX: Final = 16 << 10
"""Maximum size of a remembered chain: any peer may present one of 100 KiB."""
_DIGITAL_SIGNATURE: Final = 0x80
_KEY_ENCIPHERMENT: Final = 0x20
_KEY_AGREEMENT: Final = 0x08
_WANTED: Final = {
    CLIENT_AUTH: _DIGITAL_SIGNATURE | _KEY_AGREEMENT,
    SERVER_AUTH: _DIGITAL_SIGNATURE | _KEY_ENCIPHERMENT | _KEY_AGREEMENT,
}
"""Key usages of which OpenSSL requires one."""
_BLANK_OR_NOT_ASCII: Final = bytes((*range(0x21), *range(0x7F, 0x100)))
_WIDE_ENCODINGS: Final = {0x1C: "utf-32-be", 0x1E: "utf-16-be"}


class Verdict:
    """A chain is refused with a reason, or accepted for a period. Unless `is_complete`, OpenSSL must accept it too."""

    __slots__ = ("anchors", "is_complete", "not_after", "not_before", "refusal")

    def __init__(
        self, refusal: str, chain: Sequence[Link] = (), *, anchors: Sequence[bytes] = (), is_complete: bool = True
    ) -> None:
        self.refusal = refusal
        self.anchors = tuple(anchors)
        """The certificates that OpenSSL must trust in order to follow a complete verdict."""
        self.is_complete = is_complete
        self.not_before = max((link.not_before for link in chain), default="")
        self.not_after = min((link.not_after for link in chain), default="")


class Verifier:
    """Verifies chains by one set of trusted certificates. All certificates are DER."""

    def __init__(self, trusted: Iterable[bytes], *, of_clients: bool, allows_sha1: bool = False) -> None:
        self._purpose = CLIENT_AUTH if of_clients else SERVER_AUTH
        self._allows_sha1 = allows_sha1
        self._accepted: dict[tuple[bytes, ...], Verdict] = {}
        self._trusted_by_name: dict[bytes, list[Certificate]] = {}
        for certificate in readable(dict.fromkeys(trusted)):
            with suppress(ValueError):
                self._trusted_by_name.setdefault(_folded(certificate.subject), []).append(certificate)

    def verify(self, shown: tuple[bytes, ...], *, needs_signatures: bool = False) -> Verdict:
        """Decide on a leaf and the certificates sent with it. `needs_signatures`: OpenSSL will not verify them."""
        now = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time()))
        verdict = self._accepted.get(shown)
        if verdict is not None:
            is_in_period = verdict.not_before <= now <= verdict.not_after
            if is_in_period and (verdict.is_complete or not needs_signatures):
                return verdict
        try:
            verdict = self._decide([Link(der) for der in shown], now, needs_signatures)
        except ValueError as error:
            return Verdict(f"malformed certificate: {error}")
        if not verdict.refusal and sum(map(len, shown)) <= REMEMBERED_BYTES_MAX:
            if len(self._accepted) >= REMEMBERED_MAX:
                self._accepted.clear()
            self._accepted[shown] = verdict
        return verdict

    def _decide(self, shown: list[Link], now: str, needs_signatures: bool) -> Verdict:
        """Search for a valid chain, and verify its signatures here unless OpenSSL can. Raises ValueError."""
        # Only a trusted certificate whose name occurs in the shown ones can be a root.
        names = dict.fromkeys(_folded(name) for link in shown for name in (link.subject, link.issuer))
        candidates = [certificate for name in names for certificate in self._trusted_by_name.get(name, ())]
        roots = []
        for certificate in candidates:
            with suppress(ValueError):
                roots.append(Link(certificate.der))
        is_ordinary = len(roots) == len(candidates) and self._is_ordinary([*shown, *roots])
        if len(shown) > 1 and any(root.der == shown[0].der for root in roots):
            is_ordinary = False  # OpenSSL would check the CAs of a leaf that is itself trusted.
        has_signed = None if is_ordinary and not needs_signatures else _load_signature_check()
        search = ChainSearch(
            shown, roots, has_signed or _left_to_openssl, purpose=self._purpose, now=now, allows_sha1=self._allows_sha1
        )
        chain = search.find()
        if not chain:
            return Verdict(search.refusal)
        if has_signed is None:
            return Verdict("", chain, is_complete=False)
        return Verdict("", chain, anchors=self._choose_anchors(shown, chain, has_signed))

    def _choose_anchors(
        self, shown: list[Link], chain: list[Link], has_signed: Callable[[Link, Link], bool]
    ) -> list[bytes]:
        """The leaf, and an anchor for its issuer where that helps.

        If OpenSSL trusts only the leaf, it still builds a chain from the CAs that the peer sent, and checks it. If it
        trusts the issuer too, it ignores those CAs, but checks the usages of the leaf.
        """
        leaf = chain[0]
        sent_issuers = [link for link in shown[1:] if _folded(link.subject) == _folded(leaf.issuer)]
        if sent_issuers and self._has_ordinary_usage(leaf):
            # The chain of a leaf that is itself trusted has no issuer.
            issuer = chain[1] if len(chain) > 1 else sent_issuers[0]
            if has_signed(issuer, leaf):
                return [leaf.der, make_anchor(leaf, issuer)]
        return [leaf.der]

    def _has_ordinary_usage(self, leaf: Link) -> bool:
        """Whether OpenSSL would accept the leaf's key usage and extended key usage for our purpose."""
        if leaf.has_netscape_type or (ANY_PURPOSE in leaf.purposes and self._purpose not in leaf.purposes):
            return False
        return leaf.key_usage is None or bool(leaf.key_usage & _WANTED[self._purpose])

    def _is_ordinary(self, links: list[Link]) -> bool:
        """Whether these certificates, the leaf first, form at most one chain, about which OpenSSL is no stricter."""
        if not self._has_ordinary_usage(links[0]):
            return False
        by_name: dict[bytes, Link] = {}
        for link in links:
            if link.has_netscape_type or ANY_PURPOSE in link.purposes or link.constraints is not None:
                return False
            if 0 < link.rsa_bits < RSA_BITS_SAFE:
                return False
            first_of_name = by_name.setdefault(_folded(link.subject), link)
            if first_of_name.der != link.der:
                return False
        return not any(_misses(link, by_name.get(_folded(link.issuer))) for link in links)


def _load_signature_check() -> Callable[[Link, Link], bool] | None:
    """None in the client-only distribution, which lacks the library."""
    try:
        from balsad.base.tls.signatures import has_signed
    except ModuleNotFoundError:
        return None
    return has_signed


def _left_to_openssl(parent: Link, child: Link) -> bool:
    """Accept any signature. It replaces the real check where OpenSSL verifies the signatures."""
    return True


def _folded(name: bytes) -> bytes:
    """Equal for all names that OpenSSL considers equal: unlike Go, it ignores case, whitespace and string types."""
    values = []
    for tag, value in attribute_values(name):
        narrow = value.decode(_WIDE_ENCODINGS[tag]).encode() if tag in _WIDE_ENCODINGS else value
        values.append(narrow.translate(None, _BLANK_OR_NOT_ASCII).lower())
    return b" ".join(sorted(values))


def _misses(child: Certificate, issuer: Certificate | None) -> bool:
    """Whether a certificate refers to a different key or serial number than its CA has, as after a CA renewal."""
    if issuer is None:
        return False
    key, serial = child.authority_key
    has_other_key = bool(key and issuer.subject_key and key != issuer.subject_key)
    return has_other_key or serial not in (None, issuer.serial)
