"""Startup warnings about limitations of OpenSSL and Python that affect a member's TLS files."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from typing import TYPE_CHECKING

from balsad.base.tls.algorithms import relies_on_sha1
from balsad.base.tls.certificate import readable
from balsad.base.tls.context import HAS_MESSAGES, SHA1_WARNING
from balsad.base.tls.faults import weakness
from balsad.base.tls.files import RSA_BITS_SAFE, certificates_of
from balsad.server.observe.logs import get_logger
from balsad.server.transport.tls.suites import lacking

if TYPE_CHECKING:
    from balsad.server.transport.tls.server import ServerTls

log = get_logger(__name__)
_DIGITAL_SIGNATURE = 0x80


def warn_of_limits(tls: ServerTls) -> None:
    """Log a warning for each limit that matters for these files."""
    for limit in limits_of(tls):
        log.warning(limit, extra={"cert-file": tls.cert_file, "trusted-ca-file": tls.trusted_ca_file})


def limits_of(tls: ServerTls) -> Iterator[str]:
    """Descriptions of the features that are unsupported for these files, which are known to be readable."""
    missing = lacking(tls.cipher_suites)
    if missing:
        yield f"{ssl.OPENSSL_VERSION} does not have the cipher suites {', '.join(missing)}: the others are served"
    if weak := weakness(tls.cert_file, tls.key_file):
        yield f"clients may refuse the certificate {tls.cert_file}: {weak}; have it reissued"
    chain = readable(certificates_of(tls.cert_file))
    if relies_on_sha1(chain):
        yield SHA1_WARNING.format(tls.cert_file)
    if chain:
        leaf = chain[0]
        may_sign = not leaf.key_usage or leaf.key_usage & _DIGITAL_SIGNATURE
        if not leaf.rsa_bits and not may_sign:
            yield "the certificate's key usage lacks digitalSignature: clients need TLS 1.3, older ones are refused"
    if not tls.trusted_ca_file:
        return
    if any(0 < ca.rsa_bits < RSA_BITS_SAFE for ca in readable(certificates_of(tls.trusted_ca_file))):
        yield f"a trusted CA has an RSA key below {RSA_BITS_SAFE} bits, which is not safe: replace it"
    if not HAS_MESSAGES:
        yield (
            "this Python cannot inspect TLS messages: client certificates need the key usage digitalSignature and a "
            "CA whose subject differs from theirs"
        )
