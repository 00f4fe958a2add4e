"""Errors of TLS handshakes, with the texts of Go's crypto/tls, for which operators search their logs.

Source: Go crypto/tls (conn.go, handshake_server.go, alert.go) and crypto/x509; OpenSSL's reasons and verify codes.
"""

from __future__ import annotations

import ssl
from typing import Final

from balsad.base.tls.chain import EXPIRED, UNKNOWN_AUTHORITY, WRONG_PURPOSE

_NO_TLS: Final = "tls: first record does not look like a TLS handshake"
_REASONS: Final = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "tls: client didn't provide a certificate",
    "HTTP_REQUEST": _NO_TLS,
    "HTTPS_PROXY_REQUEST": _NO_TLS,
    "WRONG_VERSION_NUMBER": _NO_TLS,
    "UNKNOWN_PROTOCOL": _NO_TLS,
    "PACKET_LENGTH_TOO_LONG": _NO_TLS,
    "BAD_RECORD_TYPE": _NO_TLS,
    "UNSUPPORTED_PROTOCOL": "tls: client offered only unsupported versions",
    "VERSION_TOO_LOW": "tls: client offered only unsupported versions",
    "NO_SHARED_CIPHER": "tls: no cipher suite supported by both client and server",
    "UNEXPECTED_EOF_WHILE_READING": "unexpected EOF",
}
_ALERTS: Final = {
    "UNKNOWN_CA": "unknown certificate authority",
    "PROTOCOL_VERSION": "protocol version not supported",
    "CERTIFICATE_UNKNOWN": "unknown certificate",
    "CERTIFICATE_EXPIRED": "expired certificate",
    "CERTIFICATE_REVOKED": "revoked certificate",
}
"""Go's texts for OpenSSL's alerts, where they differ."""
_NAME_REFUSED_CODE: Final = 1
"""The verify code of a refused name, whose message is complete."""
# Go's texts for OpenSSL's X509_V_ERR_* numbers.
_VERIFY_CODES: Final = {
    2: UNKNOWN_AUTHORITY,
    7: UNKNOWN_AUTHORITY,
    9: EXPIRED,
    10: EXPIRED,
    18: UNKNOWN_AUTHORITY,
    19: UNKNOWN_AUTHORITY,
    20: UNKNOWN_AUTHORITY,
    21: UNKNOWN_AUTHORITY,
    26: WRONG_PURPOSE,
}


def handshake_error(error: OSError) -> str:
    """Go's text for a client's failed handshake."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _verification_error(error)
    if isinstance(error, ssl.SSLEOFError):
        return "unexpected EOF"
    if isinstance(error, ssl.SSLZeroReturnError):
        return "EOF"
    if isinstance(error, ssl.SSLError):
        return _reason(error)
    if isinstance(error, TimeoutError) or "taking longer" in str(error):
        return "i/o timeout"
    # The event loop's error for a client that closed the connection without sending anything.
    return "EOF"


def dial_error(error: ssl.SSLError) -> str:
    """Go's text for a failed handshake with a server."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return _verification_error(error)
    # Pythons that set OP_IGNORE_UNEXPECTED_EOF, such as Debian's 3.11.2, report a closed connection as a zero return.
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return "EOF"
    return _reason(error)


def tls_error(error: BaseException) -> str:
    """Like `dial_error`, for any error."""
    return dial_error(error) if isinstance(error, ssl.SSLError) else str(error)


def connection_error(error: BaseException) -> str:
    """grpc-go's text for a connection that ended with this error."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"transport: authentication handshake failed: {dial_error(error)}"
    if isinstance(error, ssl.SSLError):
        return f"error reading server preface: {dial_error(error)}"
    return f"transport: {error}"


def _verification_error(error: ssl.SSLCertVerificationError) -> str:
    # An error that was not raised by `ssl` has neither code nor message.
    code, message = getattr(error, "verify_code", 0), str(getattr(error, "verify_message", error))
    if code == _NAME_REFUSED_CODE:
        return message
    return f"tls: failed to verify certificate: x509: {_VERIFY_CODES.get(code) or message}"


def _reason(error: ssl.SSLError) -> str:
    # An error raised by Python itself has no reason.
    reason = getattr(error, "reason", None) or ""
    _, is_alert, alert = reason.partition("_ALERT_")
    if is_alert:
        return f"remote error: tls: {_ALERTS.get(alert) or alert.lower().replace('_', ' ')}"
    return _REASONS.get(reason) or f"tls: {(reason or str(error)).lower().replace('_', ' ')}"
