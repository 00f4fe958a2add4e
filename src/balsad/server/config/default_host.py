"""Default host: the address of this machine that members advertise if they listen on 0.0.0.0.

Source: etcd pkg/netutil/routes_linux.go.
"""

from __future__ import annotations

import socket
from typing import Final

_ROUTES: Final = "/proc/net/route"
# Columns of that file.
_DESTINATION: Final = 1
_MASK: Final = 7

# Connecting a datagram socket sends nothing: the kernel only chooses a route and its source address.
_REMOTE_ADDRESSES: Final = ((socket.AF_INET, "192.0.2.1"), (socket.AF_INET6, "2001:db8::1"))


def default_host() -> str:
    """Source address of the default route. Raises: OSError."""
    for family, address in _REMOTE_ADDRESSES:
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect((address, 9))
                host = str(probe.getsockname()[0])
        except OSError:
            continue
        if family == socket.AF_INET and not _has_default_route():
            continue
        return host
    raise OSError("could not find default route")


def _has_default_route() -> bool:
    try:
        with open(_ROUTES, encoding="ascii") as file:
            rows = [line.split() for line in file]
    except OSError:
        return True
    return any(len(row) > _MASK and row[_DESTINATION] == row[_MASK] == "00000000" for row in rows)
