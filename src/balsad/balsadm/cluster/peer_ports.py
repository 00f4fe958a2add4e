"""Tells an etcd that waits for a quorum from a slow one, by the peer ports of all voters. It sends no credentials."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from enum import Enum, auto
from typing import Final

from balsad.balsadm.cluster.verdict import quorum_of

Address = tuple[str, int]
VERSION_REQUEST: Final = b"GET /version HTTP/1.0\r\n\r\n"
"""Any server reacts to it. One that expects TLS closes the connection."""
_TIMEOUT_S: Final = 0.5


class _Port(Enum):
    REACTS = auto()
    REFUSES = auto()
    UNREACHABLE = auto()
    UNKNOWN = auto()


def is_quorum_impossible(voters: Sequence[Sequence[Address]], *, expects_lost_hosts: bool) -> bool:
    """Whether too few voters run for a quorum, and those that run react at once. Each is given by its peer addresses.

    With `expects_lost_hosts`, a host that accepts no connection counts as lost.
    """
    with ThreadPoolExecutor(max(1, len(voters))) as pool:
        ports = list(pool.map(lambda addresses: set(map(_ask, addresses)), voters))
    down = {_Port.REFUSES, _Port.UNREACHABLE} if expects_lost_hosts else {_Port.REFUSES}
    running = [states for states in ports if not states or not states <= down]
    return 0 < len(running) < quorum_of(len(voters)) and all(_Port.REACTS in states for states in running)


def _ask(address: Address) -> _Port:
    try:
        connection = socket.create_connection(address, _TIMEOUT_S)
    except ConnectionRefusedError:
        return _Port.REFUSES
    except (socket.gaierror, ValueError):
        return _Port.UNKNOWN
    except OSError:
        return _Port.UNREACHABLE
    with connection:
        try:
            connection.sendall(VERSION_REQUEST)
            connection.recv(1)
        except TimeoutError:
            return _Port.UNKNOWN
        except OSError:  # a reset
            pass
    return _Port.REACTS
