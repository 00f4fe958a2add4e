"""Certificate policies: a CA may require that some policy holds through the whole chain below the root.

etcd asks for no particular policy, so only the deepest level of the RFC's policy tree matters. It is kept as a set.

A *policy* is an OID that a certificate *asserts*. The special OID anyPolicy stands for all of them. A CA may also *map*
one policy to another, which the certificates below it assert instead. It can set three limits, each counted in further
certificates, not including self-issued CAs:

    require_explicit   from then on, the chain is valid only if some policy holds
    inhibit_mapping    from then on, mappings are not followed
    inhibit_any        from then on, anyPolicy matches nothing

Source: RFC 5280, 6.1.3 to 6.1.5.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from balsad.base.tls.der import children, content

# The OIDs of the extensions in DER: certificatePolicies, policyMappings, policyConstraints and inhibitAnyPolicy.
_POLICIES: Final = b"\x55\x1d\x20"
_MAPPINGS: Final = b"\x55\x1d\x21"
_CONSTRAINTS: Final = b"\x55\x1d\x24"
_INHIBIT_ANY: Final = b"\x55\x1d\x36"
POLICY_EXTENSIONS: Final = (_POLICIES, _MAPPINGS, _CONSTRAINTS, _INHIBIT_ANY)
_ANY: Final = _POLICIES + b"\x00"  # anyPolicy
_REQUIRE_EXPLICIT, _INHIBIT_MAPPING = 0x80, 0x81  # the tags of the two fields of policyConstraints
_UNLIMITED: Final = 1 << 30
_EMPTY: Final = b"\x30\x00"  # an empty SEQUENCE, which stands in for an absent extension


class Policies:
    """The policy extensions of one certificate. Each limit is the number of certificates after which it applies."""

    def __init__(self, extensions: Mapping[bytes, bytes], *, is_self_issued: bool) -> None:
        """Raises ValueError if one is malformed."""
        self.is_self_issued = is_self_issued
        listed = [content(policy) for _, policy in children(content(extensions.get(_POLICIES, _EMPTY)))]
        self.asserted = set(listed)
        if len(listed) != len(self.asserted):
            raise ValueError("invalid certificate policies")
        self.mappings: list[tuple[bytes, bytes]] = []
        for _, mapping in children(content(extensions.get(_MAPPINGS, _EMPTY))):
            (_, source), (_, target) = children(mapping)
            self.mappings.append((source, target))
        limits = dict(children(content(extensions.get(_CONSTRAINTS, _EMPTY))))
        self.require_explicit = _limit(limits.get(_REQUIRE_EXPLICIT, b""))
        self.inhibit_mapping = _limit(limits.get(_INHIBIT_MAPPING, b""))
        self.inhibit_any = _limit(content(extensions.get(_INHIBIT_ANY, _EMPTY)))


def are_satisfied(chain: Sequence[Policies]) -> bool:
    """Whether the policies of a chain, from its leaf to its root, are valid. Those of the root do not count."""
    if len(chain) == 1:
        return True
    # From the root down. `expected` has the policies that the next certificate may assert. Each counter is the number
    # of further certificates before its limit applies.
    expected = {_ANY}
    require_explicit = inhibit_mapping = inhibit_any = _UNLIMITED
    for ca in reversed(chain[1:-1]):
        valid = _matching(expected, ca.asserted, allows_any=inhibit_any > 0 or ca.is_self_issued)
        # A mapped policy is replaced by its targets. If mappings are inhibited, it is only dropped.
        expected = valid - {source for source, _ in ca.mappings}
        if inhibit_mapping > 0:
            # The RFC forbids a mapping from or to anyPolicy.
            if ca.asserted and any(_ANY in mapping for mapping in ca.mappings):
                return False
            expected |= {target for source, target in ca.mappings if source in valid or _ANY in valid}
        step = 0 if ca.is_self_issued else 1
        require_explicit = min(require_explicit - step, ca.require_explicit)
        inhibit_mapping = min(inhibit_mapping - step, ca.inhibit_mapping)
        inhibit_any = min(inhibit_any - step, ca.inhibit_any)
    leaf = chain[0]
    # The leaf uses up one more step, so a counter of 1 has expired too.
    is_required = require_explicit <= 1 or leaf.require_explicit == 0
    return not is_required or bool(_matching(expected, leaf.asserted, allows_any=inhibit_any > 0))


def _matching(expected: set[bytes], asserted: set[bytes], *, allows_any: bool) -> set[bytes]:
    """The policies that stay valid after a certificate that asserts these. `allows_any`: its anyPolicy counts."""
    valid = (asserted if _ANY in expected else asserted & expected) - {_ANY}
    return valid | expected if allows_any and _ANY in asserted else valid


def _limit(number: bytes) -> int:
    """Decode the content of a DER integer; an absent one sets no limit."""
    return int.from_bytes(number) if number else _UNLIMITED
