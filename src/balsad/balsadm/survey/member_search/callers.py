"""Finds the hosts that connect to the peer port of this machine's member.

A member that has lost its data may have nothing that names the others. They still list it, and try to connect ten times
a second, with or without a quorum. Source: etcd rafthttp streamReader.

    the member listens    the kernel's table has the connections, including those that were just closed
    it does not           its port is opened for a moment; nothing is read or sent

A member that starts empty gets its first ID again. If it has been replaced since, its peers call another ID, and it
drops each of their connections at once. With TLS those leave no row behind, so the table must be watched to see them.
"""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from itertools import compress
from pathlib import Path
from typing import Final

from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.hosts.model.host import hostname_of

_LISTEN_S: Final = 0.5
_WATCH_S_MAX: Final = 10.0
_CONNECT_S: Final = 1.5
_START_S: Final = 2.0
"""After this time, a process that was starting listens or has exited."""
_CALLERS_MAX: Final = 16


def find_callers(
    peer_urls: Sequence[str], *, is_running: bool, expects_peers: bool = False, may_be_restarting: bool = False
) -> list[str]:
    """List the IP addresses of other machines that connect to these URLs. They need not be members.

    With `expects_peers`, the table is watched for a moment instead of read once.
    A member in a crash loop may run without listening, or exit meanwhile. `may_be_restarting` allows a second search.
    """
    watch_s = _LISTEN_S if expects_peers else 0.0
    callers = _present_callers(peer_urls, is_running=is_running, watch_s=watch_s)
    if not callers and may_be_restarting:
        time.sleep(_START_S)
        callers = _present_callers(peer_urls, is_running=False, watch_s=watch_s)
    return callers


def _present_callers(peer_urls: Iterable[str], *, is_running: bool, watch_s: float) -> list[str]:
    callers: set[str] = set()
    for url in peer_urls:
        host, port = hostname_of(url), address_of(url).rpartition(":")[2]
        if is_loopback(host) or not port.isdecimal():
            continue
        callers.update(_watch_table(int(port), watch_s if is_running else 0.0))
        if not is_running:  # a starting process is about to need its port
            callers.update(_listen_briefly(host, int(port)))
    return sorted(caller for caller in callers if not is_loopback(caller))[:_CALLERS_MAX]


def _watch_table(port: int, watch_s: float) -> set[str]:
    """Read the table for `watch_s`. On a busy host, only the time in which this thread has run counts."""
    deadline, cpu_deadline = time.monotonic() + _WATCH_S_MAX, time.thread_time() + watch_s
    callers = set(_connected_to(port))
    while watch_s and time.thread_time() < cpu_deadline and time.monotonic() < deadline:
        callers.update(_connected_to(port))
    return callers


def find_open_peer_urls(hosts: Sequence[str], own_peer_url: str) -> dict[str, str]:
    """By host: its peer URL, if it listens at the same port as this member. A frozen or starting etcd does."""
    scheme, port = own_peer_url.partition("://")[0], address_of(own_peer_url).rpartition(":")[2]

    def is_open(host: str) -> bool:
        with suppress(OSError), socket.create_connection((host, int(port)), _CONNECT_S):
            return True
        return False

    with ThreadPoolExecutor(_CALLERS_MAX) as pool:
        listening = list(compress(hosts, pool.map(is_open, hosts)))
    return {host: f"{scheme}://{bracketed(host)}:{port}" for host in listening}


def _connected_to(port: int) -> Iterator[str]:
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with suppress(OSError):  # the kernel may lack IPv6
            yield from remote_addresses(Path(table).read_text(), port)


def remote_addresses(table: str, local_port: int) -> Iterator[str]:
    """Parse rows such as `0: 0100090A:094C 0200090A:D2F0 ...`, whose addresses are words in native byte order."""
    for row in table.splitlines()[1:]:
        _, local, remote, *_ = row.split()
        local_digits, _, port = local.partition(":")
        digits = remote.partition(":")[0]
        if int(port, 16) != local_port or digits == local_digits:  # `doctor` on this machine connects to it too
            continue
        words = (int(digits[start : start + 8], 16) for start in range(0, len(digits), 8))
        address = ip_address(b"".join(word.to_bytes(4, sys.byteorder) for word in words))
        yield str((address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address)


def _listen_briefly(host: str, port: int) -> list[str]:
    """Open the port for a moment, and list the other addresses that connect to it."""
    callers = []
    deadline = time.monotonic() + _LISTEN_S
    # The port may be in use, and the address may not be this machine's. The timeout ends the loop.
    with suppress(OSError, OverflowError, UnicodeError):
        family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        with socket.create_server(address, family=family) as listener:
            while (left_s := deadline - time.monotonic()) > 0:
                listener.settimeout(left_s)
                connection, caller = listener.accept()
                with connection:
                    if caller[0] != connection.getsockname()[0]:
                        callers.append(caller[0])
    return callers
