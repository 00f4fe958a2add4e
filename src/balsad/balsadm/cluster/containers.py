"""What /proc shows of etcd processes that have a network of their own. It is cheap enough for every command."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

_LOCAL_ADDRESS: Final = re.compile(r"\|-- (\S+)\n\s+/32 host LOCAL")
"""In /proc/PID/net/fib_trie."""


def shares_namespace(pid: str, kind: str) -> bool:
    """Whether a process is in this one's `net` or `mnt` namespace. True if this user may not know."""
    with suppress(OSError):
        return os.readlink(f"/proc/{pid}/ns/{kind}") == os.readlink(f"/proc/self/ns/{kind}")
    return True


def own_addresses(pid: str) -> list[str]:
    """The IPv4 addresses of a process in another network namespace; empty for any other process."""
    if not pid or shares_namespace(pid, "net"):
        return []
    with suppress(OSError):
        addresses = _LOCAL_ADDRESS.findall(Path(f"/proc/{pid}/net/fib_trie").read_text())
        return [address for address in dict.fromkeys(addresses) if not address.startswith("127.")]
    return []


def may_be_in_containers(endpoints: Sequence[str]) -> bool:
    """Whether an endpoint has the address of such a process, or a plain name that only a container network knows."""
    hosts = set()
    for url in endpoints:
        with suppress(ValueError):
            hosts.add(urlsplit(url if "//" in url else f"//{url}").hostname or "localhost")
    # Loopback addresses lead to no container's own network, and only IPv4 addresses are compared.
    hosts = {host for host in hosts if host != "localhost" and not host.startswith("127.") and ":" not in host}
    if any("." not in host and not _resolves(host) for host in hosts):
        return True
    return bool(hosts) and any(hosts.intersection(own_addresses(pid)) for pid in _containers())


def _resolves(name: str) -> bool:
    with suppress(OSError, UnicodeError):
        return bool(socket.getaddrinfo(name, None))
    return False


def _containers() -> Iterator[str]:
    """The PIDs of the etcd and balsad processes whose cgroup has a container ID."""
    with suppress(OSError):
        for pid in filter(str.isdecimal, os.listdir("/proc")):
            with suppress(OSError), open(f"/proc/{pid}/comm") as name:
                if name.read().startswith(("etcd", "balsad")):
                    if re.search("[0-9a-f]{64}", Path(f"/proc/{pid}/cgroup").read_text()):
                        yield pid
