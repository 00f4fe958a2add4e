"""Whether an address belongs to this machine."""

from __future__ import annotations

import socket


def is_local_address(address: str) -> bool:
    """Whether a socket can be bound to an address or host name, and has a route to itself. Nothing is sent.

    Binding is not enough where keepalived runs: ip_nonlocal_bind lets any address be bound.
    """
    try:
        family, kind, protocol, _, place = socket.getaddrinfo(address, 0, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind, protocol) as bound, socket.socket(family, kind, protocol) as unbound:
            bound.bind(place)
            if family == socket.AF_INET:
                bound.connect(bound.getsockname())
                return True
            # IPv6 also routes from a foreign source. But it selects an address of its own as the source for itself.
            unbound.connect(bound.getsockname())
            return bool(unbound.getsockname()[0] == unbound.getpeername()[0])
    except (OSError, UnicodeError):
        return False
