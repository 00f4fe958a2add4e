"""A certificate as a link of a chain: parsed as strictly as by Go, with all fields that chain.py checks.

Certificates are encoded in DER, where each element has a tag and a content. `content(data)` returns the content of the
first element, and `children(data)` splits a content into (tag, content) pairs. The base class supplies `extensions`,
the DER value of each extension by its object identifier, and `critical`, the identifiers of the critical ones.

Source: RFC 5280, 4.1 and 4.2; Go crypto/x509 parser.go.
"""

from __future__ import annotations

from typing import Final

from balsad.base.tls.algorithms import has_supported_key
from balsad.base.tls.certificate import ALTERNATIVE_NAMES, AUTHORITY_KEY, KEY_USAGE, PURPOSES, SUBJECT_KEY, Certificate
from balsad.base.tls.constraints import NameConstraints, parse_alternative_names
from balsad.base.tls.der import BOOLEAN, INTEGER, children, content
from balsad.base.tls.policies import POLICY_EXTENSIONS, Policies

# The object identifiers of extensions.
_BASIC_CONSTRAINTS: Final = b"\x55\x1d\x13"
_NAME_CONSTRAINTS: Final = b"\x55\x1d\x1e"
_CRL_POINTS: Final = b"\x55\x1d\x1f"
_AUTHORITY_ACCESS: Final = b"\x2b\x06\x01\x05\x05\x07\x01\x01"
_NEVER_CRITICAL: Final = frozenset((AUTHORITY_KEY, SUBJECT_KEY, _AUTHORITY_ACCESS))
_HANDLED: Final = frozenset((KEY_USAGE, PURPOSES, _BASIC_CONSTRAINTS, _CRL_POINTS, *POLICY_EXTENSIONS))
"""The extensions that may be critical whatever their content."""
_EMPTY: Final = b"\x30\x00"
"""An empty DER sequence, which stands in for a missing extension."""
_FULL_NAME: Final = 0xA0
"""The tag [0]. In a CRL distribution point, it marks both the point's name and the full name within that."""
_UTC_TIME: Final = 0x17
_CERT_SIGN: Final = 0x04
"""The bit keyCertSign of the key usage."""
# The DER tags of the string types that a name may use. The others below are UTF8, T61, IA5 and BMP strings.
_NUMERIC, _PRINTABLE = 0x12, 0x13
_ENCODINGS: Final = {
    0x0C: "utf-8",
    _NUMERIC: "ascii",
    _PRINTABLE: "ascii",
    0x14: "latin-1",
    0x16: "ascii",
    0x1E: "utf-16-be",
}
_ALPHABETS: Final = {_NUMERIC: b"0123456789 ", _PRINTABLE: b"abcdefghijklmnopqrstuvwxyz0123456789 '()+,-./:=?*&"}
"""The characters that these two types allow, after conversion to lower case."""


class Link(Certificate):
    """A fully parsed certificate. Its times are UTC, as YYYYMMDDhhmmssZ, which sorts in their order."""

    def __init__(self, der: bytes) -> None:
        """Raises ValueError if Go cannot parse the certificate."""
        super().__init__(der)
        self._check_syntax()
        extensions = self.extensions
        self.not_before, self.not_after = (_time(*field) for field in children(self.validity))
        self.has_supported_key = has_supported_key(self)
        # The basic constraints have an optional BOOLEAN (is it a CA?) and an optional INTEGER (the path length). In
        # DER, true is ff, and an integer is negative if its first bit is set.
        basic = dict(children(content(extensions.get(_BASIC_CONSTRAINTS, _EMPTY))))
        has_negative_length = basic.get(INTEGER, b"") >= b"\x80"
        if basic.get(BOOLEAN) not in (None, b"\x00", b"\xff") or has_negative_length:
            raise ValueError("invalid basic constraints")
        self.is_ca = basic.get(BOOLEAN) == b"\xff"
        self.path_length = int.from_bytes(basic[INTEGER]) if INTEGER in basic else None
        # The first byte of a bit string only counts its unused bits. Without any usage bit, every usage is allowed.
        has_usage = any(content(extensions.get(KEY_USAGE, _EMPTY))[1:])
        self.may_sign = bool((self.key_usage or 0) & _CERT_SIGN) or not has_usage
        self.alternative_names = parse_alternative_names(extensions.get(ALTERNATIVE_NAMES, _EMPTY))
        self.constraints = NameConstraints(extensions[_NAME_CONSTRAINTS]) if _NAME_CONSTRAINTS in extensions else None
        self.policies = Policies(extensions, is_self_issued=self.issuer == self.subject)

    @property
    def has_unhandled_extension(self) -> bool:
        """Whether it has a critical extension that is not checked here, so that it must be rejected."""
        unhandled = self.critical - _HANDLED
        if self.alternative_names:
            unhandled.discard(ALTERNATIVE_NAMES)
        if self.constraints is not None and self.constraints.is_supported:
            unhandled.discard(_NAME_CONSTRAINTS)
        return bool(unhandled)

    def _check_syntax(self) -> None:
        """Raise ValueError for the defects on which Go's parser fails."""
        if self.serial < 0:
            raise ValueError("negative serial number")
        if not 1 <= self.version <= 3:
            raise ValueError("invalid version")
        # A certificate consists of the signed part, the signature's algorithm, and the signature.
        _, (_, outer_algorithm), _ = children(content(self.der))
        if outer_algorithm != self.algorithm:
            raise ValueError("inner and outer signature algorithm identifiers don't match")
        if self.has_duplicate_extension:
            raise ValueError("certificate contains duplicate extensions")
        if self.critical & _NEVER_CRITICAL:
            raise ValueError("an extension is incorrectly marked critical")
        for _, point in children(content(self.extensions.get(_CRL_POINTS, _EMPTY))):
            name = dict(children(point)).get(_FULL_NAME)
            if name is not None and _FULL_NAME not in dict(children(name)):
                raise ValueError("invalid CRL distribution point")
        for _, access in children(content(self.extensions.get(_AUTHORITY_ACCESS, _EMPTY))):
            content(access)  # raises if the entry is malformed
        # These properties parse their extensions when they are read, and raise if one is malformed.
        _ = self.purposes, self.authority_key, self.subject_key
        for tag, value in attribute_values(self.subject) + attribute_values(self.issuer):
            has_foreign_characters = tag in _ALPHABETS and value.lower().translate(None, _ALPHABETS[tag])
            if tag not in _ENCODINGS or has_foreign_characters:
                raise ValueError("invalid attribute value in a name")
            value.decode(_ENCODINGS[tag])  # raises UnicodeDecodeError, which is a ValueError


def attribute_values(name: bytes) -> list[tuple[int, bytes]]:
    """The string type and bytes of each attribute of a subject or issuer. Raises: ValueError."""
    attributes = [children(attribute) for _, group in children(name) for _, attribute in children(group)]
    return [value for _, value in attributes]


def _time(tag: int, value: bytes) -> str:
    """Convert a DER time to YYYYMMDDhhmmssZ. The two-digit year of a UTCTime is from 1950 to 2049."""
    if tag == _UTC_TIME:
        value = (b"19" if value >= b"50" else b"20") + value
    if not value[:14].isdigit() or value[14:] != b"Z":
        raise ValueError("malformed validity")
    return value.decode()
