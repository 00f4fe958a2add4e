"""Name constraints: the alternative names that a CA permits and excludes for the certificates below it.

A domain includes its subdomains, also in URIs and email addresses; with a leading dot it means only the subdomains.

Source: RFC 5280, 4.2.1.10; Go crypto/x509 constraints.go.
"""

from __future__ import annotations

import re
from typing import Final

from balsad.base.tls.der import children, content

Name = tuple[int, bytes]
"""A GeneralName: its tag and value."""
EMAIL, DNS, URI, IP = 0x81, 0x82, 0x86, 0x87
SUPPORTED_KINDS: Final = (EMAIL, DNS, URI, IP)
_PERMITTED, _EXCLUDED = 0xA0, 0xA1
# It captures the host and port of a URI.
_URI_AUTHORITY: Final = rb"(?:[A-Za-z][A-Za-z0-9+.-]*:)?//(?:[^/?#]*@)?([^/?#]*)"
_HOST_AND_PORT: Final = rb"(\[[^]]+]|[^ :[\\^`{|}]*)(:\d*)?"
# It matches a control character, a colon in the first segment of a URI without a scheme, or a bad % escape in a path.
_INVALID_URI: Final = rb"[\x00-\x1f\x7f]|^(?![A-Za-z][A-Za-z0-9+.-]*:)[^/?#]*:|^[^?/]*/[^?]*%(?![0-9A-Fa-f]{2})"
# It matches a host that is an IPv6 or IPv4 address.
_ADDRESS: Final = rb"\[.*|\d+\.\d+\.\d+\.\d+"
_ATOM: Final = rb"[\w!#$%&'*+/=?^`{|}~-]+"
# It captures a quoted local part, an unquoted one, and the domain.
_MAILBOX: Final = rb'(?:"([^"\\]*)"|(%b(?:\.%b)*))@(.*)' % (_ATOM, _ATOM)


class NameConstraints:
    """The parsed extension of a CA. A *bound* is the name at the top of a permitted or excluded subtree."""

    def __init__(self, extension: bytes) -> None:
        """Raises ValueError if the extension is malformed."""
        subtrees = dict(children(content(extension)))
        self._permitted = _parse_subtrees(subtrees.get(_PERMITTED, b""))
        self._excluded = _parse_subtrees(subtrees.get(_EXCLUDED, b""))
        if not self._permitted and not self._excluded:
            raise ValueError("empty name constraints extension")

    @property
    def is_supported(self) -> bool:
        return all(kind in SUPPORTED_KINDS for kind, _ in self._permitted + self._excluded)

    def allows(self, name: Name) -> bool:
        """Whether the name is within a permitted subtree, if its kind has any, and within no excluded one."""
        kind, value = name
        permitted = [bound for bound_kind, bound in self._permitted if bound_kind == kind]
        excluded = [bound for bound_kind, bound in self._excluded if bound_kind == kind]
        try:
            domain = _domain(name)
        except ValueError:
            return False

        def is_within(bound: bytes) -> bool:
            if kind == IP:
                return _is_in_network(value, bound)
            if kind == EMAIL and b"@" in bound:
                return _mailbox(value) == _mailbox(bound)
            bound = bound.lower()
            return not bound or domain == bound or domain.endswith(b"." + bound.removeprefix(b"."))

        if domain.startswith(b"*") and b"." in domain:
            # A wildcard also stands for the excluded hosts of its domain.
            excluded_parents = [bound.lower().partition(b".")[2] for bound in excluded]
            if domain.partition(b".")[2] in excluded_parents:
                return False
        return (not permitted or any(map(is_within, permitted))) and not any(map(is_within, excluded))


def parse_alternative_names(extension: bytes) -> list[Name]:
    """The names of the supported kinds. Raises ValueError if one is malformed."""
    names = [name for name in children(content(extension)) if name[0] in SUPPORTED_KINDS]
    for kind, value in names:
        is_valid = len(value) in (4, 16) if kind == IP else value.isascii()
        if not is_valid:
            raise ValueError("invalid subject alternative name")
        if kind == URI:
            _uri_host(value)
    return names


def _parse_subtrees(subtrees: bytes) -> list[Name]:
    """Return the bounds in a DER list of subtrees. Raises ValueError if one is malformed."""
    bounds = []
    for _, subtree in children(subtrees):
        (kind, value), *_ = children(subtree)
        if kind == IP:
            host_bits = int.from_bytes(bytes(byte ^ 0xFF for byte in value[len(value) // 2 :]))
            # The value is an address and a mask, IPv4 or IPv6. The mask's zeros must all be at its end.
            is_prefix_mask = not host_bits & (host_bits + 1)
            if len(value) not in (8, 32) or not is_prefix_mask:
                raise ValueError("invalid IP constraint")
        elif kind == EMAIL and b"@" in value:
            _mailbox(value)
        elif kind in SUPPORTED_KINDS:
            _checked_domain(value.removeprefix(b".") or value)
            if kind == URI and re.fullmatch(_ADDRESS, value):
                raise ValueError("a URI constraint cannot be an IP address")
        bounds.append((kind, value))
    return bounds


def _domain(name: Name) -> bytes:
    """The part of a name that is compared with domains. Raises ValueError if the name cannot be compared."""
    kind, value = name
    if kind == IP:
        return b""
    if kind == EMAIL:
        return _mailbox(value)[1]
    if kind == URI:
        value = _uri_host(value)
        if not value or b"%" in value or re.fullmatch(_ADDRESS, value):
            raise ValueError("a URI without a host name")
    return _checked_domain(value)


def _checked_domain(domain: bytes) -> bytes:
    """Return a domain in lower case. Raises ValueError for an empty label or a character that is not visible ASCII."""
    if domain and not (all(domain.split(b".")) and all(0x20 < byte < 0x7F for byte in domain)):
        raise ValueError("invalid domain name")
    return domain.lower()


def _mailbox(address: bytes) -> tuple[bytes, bytes]:
    """The local part and the lower-case domain of an email address. Raises ValueError."""
    match = re.fullmatch(_MAILBOX, address)
    if match is None:
        raise ValueError("invalid email address")
    return match[2] or match[1], _checked_domain(match[3])


def _uri_host(uri: bytes) -> bytes:
    """Return the host of a URI without its port; empty if it has none. Raises ValueError for an invalid URI."""
    authority = re.match(_URI_AUTHORITY, uri)
    host = re.fullmatch(_HOST_AND_PORT, _checked_domain(authority[1]) if authority else b"")
    if host is None or re.search(_INVALID_URI, uri):
        raise ValueError("invalid URI")
    return host[1]


def _is_in_network(address: bytes, network_and_mask: bytes) -> bool:
    size = len(address)
    network, mask = int.from_bytes(network_and_mask[:size]), int.from_bytes(network_and_mask[size:])
    return len(network_and_mask) == 2 * size and not (int.from_bytes(address) ^ network) & mask
