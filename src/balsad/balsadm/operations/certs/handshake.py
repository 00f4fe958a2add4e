"""Real TLS connections to a member, made with `openssl s_client` on the host that has the client's key."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.hosts import pki
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs.keys import KeyFile


@dataclass(frozen=True, slots=True)
class Handshake:
    output: str

    @property
    def presented(self) -> x509.Certificate | None:
        """The server's certificate."""
        try:
            return pem.parse(self.output)[0]
        except ValueError:
            return None

    @property
    def has_response(self) -> bool:
        return "HTTP/1." in self.output

    @property
    def is_rejected(self) -> bool:
        """Whether the connection failed, or the server sent an alert."""
        return self.presented is None or "alert" in self.error

    @property
    def error(self) -> str:
        """Why the connection failed. An error line of openssl is ID:error:CODE:LIBRARY:FUNCTION:REASON:..."""
        lines = self.output.splitlines()
        reasons = [line.split(":")[5] for line in lines if ":error:" in line and line.count(":") > 5]
        has_timed_out = lines[-1].endswith(" 124")  # the exit status of timeout(1)
        return next(iter(reasons), "timeout" if has_timed_out else "connection closed")


def connect(key: KeyFile, chain: Sequence[x509.Certificate], url: str, page: str = "/version") -> Handshake:
    """Connect from the key's host with this client certificate, and request a page. Raises Problem."""
    return Handshake(pki.tls_request(Machine(key.ssh, "-"), url, page, key.path, pem.encode(chain)))
