"""Real TLS connections to a member, made with `openssl s_client` on the host that has the client's key."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from cryptography import x509

from balsad.balsadm.hosts.files import run_with_input
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs import pem
from balsad.balsadm.operations.certs.keys import KeyFile

# In TLS 1.3 a server rejects a client's certificate only after the handshake, so a request must follow.
# The caller compares the server's certificate with the expected one, so no CA is loaded.
_CONNECT: Final = """t=$(mktemp) || exit 1; trap 'rm -f "$t"' EXIT; cat > "$t"
limit=; if command -v timeout > /dev/null; then limit='timeout 15'; fi
printf 'GET {page} HTTP/1.0\\r\\n\\r\\n' |
    $limit openssl s_client -ign_eof -no-CAfile -no-CApath -connect {address} {identity} 2>&1
echo "exit status $?"
"""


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
        lines = self.output.splitlines()
        reasons = [line.split(":")[5] for line in lines if ":error:" in line and line.count(":") > 5]
        return next(iter(reasons), "timeout" if lines[-1].endswith(" 124") else "connection closed")


def connect(key: KeyFile, chain: Sequence[x509.Certificate], url: str, page: str = "/version") -> Handshake:
    """Connect from the key's host with this client certificate, and request a page. Raises Problem."""
    identity = f'-cert "$t" -key {shlex.quote(key.path)} -pass pass:'
    if len(chain) > 1:
        identity += ' -cert_chain "$t"'
    script = _CONNECT.format(page=page, address=shlex.quote(urlsplit(url).netloc), identity=identity)
    return Handshake(run_with_input(Machine(key.ssh, "-"), script, pem.encode(chain).encode()))
