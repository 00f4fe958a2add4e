"""Tells an etcd that waits for a quorum from a slow one, by the peer ports of all voters. It sends no credentials."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import Final

from balsad.balsadm.cluster.verdict import quorum_of

Address = tuple[str, int]
VERSION_REQUEST: Final = b"GET /version HTTP/1.0\r\n\r\n"
"""Any server reacts to it. One that expects TLS closes the connection."""
_TIMEOUT_S: Final = 0.5


def is_quorum_impossible(voters: Sequence[Sequence[Address]], *, expects_lost_hosts: bool) -> bool:
    """Whether too few voters run for a quorum, and those that run react at once. Each is given by its peer addresses.

    With `expects_lost_hosts`, a host that accepts no connection counts as lost.
    """
    from concurrent.futures import ThreadPoolExecutor  # most commands never get here, and should start quickly

    def is_down(addresses: Sequence[Address]) -> bool:
        return bool(addresses) and all(_is_closed(address, expects_lost_hosts) for address in addresses)

    with ThreadPoolExecutor(max(1, len(voters))) as pool:
        running = [addresses for addresses, down in zip(voters, pool.map(is_down, voters), strict=True) if not down]
    return 0 < len(running) < quorum_of(len(voters)) and all(any(map(_reacts, addresses)) for addresses in running)


def _is_closed(address: Address, expects_lost_hosts: bool) -> bool:
    try:
        socket.create_connection(address, _TIMEOUT_S).close()
    except ConnectionRefusedError:
        return True
    except (OSError, ValueError):
        return expects_lost_hosts
    return False


def _reacts(address: Address) -> bool:
    try:
        with socket.create_connection(address, _TIMEOUT_S) as connection:
            connection.sendall(VERSION_REQUEST)
            connection.recv(1)
    except (OSError, ValueError) as error:
        return isinstance(error, ConnectionResetError)
    return True
