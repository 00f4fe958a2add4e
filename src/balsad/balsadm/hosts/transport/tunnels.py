"""Reaches the members through ssh, from a machine such as a laptop that cannot connect to their ports.

It applies only if no endpoint accepts a connection. Each host is then tried directly first. A host that refuses the
connection may only have a stopped member, so it gets a tunnel once the port is seen to be open from inside.
"""

from __future__ import annotations

import errno
import os
import queue
import socket
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.loopback import is_loopback
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.hosts.model.typed_logins import ssh_command
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE

if TYPE_CHECKING:
    from balsad.balsadm.hosts.transport.ssh_master import Master

Address = tuple[str, int]
_DIRECT_S: Final = 1.5
_INSIDE_S: Final = 1.0
_OPEN_S: Final = 1.0
"""For this long after a port was seen to be open, it is not tested again."""


class SshTunnels:
    """Decides for each host between a direct connection and a tunnel. It may be used from several threads.

    `are_needed` says whether to use it at all, `prepare` logs in, and `route` then gives the address for each
    connection. *Inside* means as seen from the member's own host, through its ssh connection, the *master*.
    """

    def __init__(self, names: Mapping[str, str]) -> None:
        """`names`: by host, the ssh destinations of the cluster file."""
        self._names = names
        self._errors: dict[str, OSError | None] = {}
        """By host: the error of the last direct connection; None if it has succeeded."""
        self._prepared: set[str] = set()
        """The hosts that `prepare` has seen."""
        self._refusal: Problem | None = None
        """Set for good if a host forbids port forwarding, because members that serve would seem to be down."""
        self._tunnelled: set[str] = set()
        """The hosts that have needed a tunnel once, and are no longer tried directly."""
        self._open_at: dict[Address, tuple[float, str]] = {}
        """When each port was last seen to be open from its own host, and at which address there."""

    def are_needed(self, endpoints: Sequence[Address]) -> bool:
        """Whether no endpoint accepts a direct connection, and ssh could provide a tunnel.

        Returns at the first that accepts.
        """
        ATTENDANCE.named_hosts = frozenset(host for host, _ in endpoints)
        if not all(host and port and not is_loopback(host) for host, port in endpoints):
            return False
        results: queue.SimpleQueue[bool] = queue.SimpleQueue()
        for address in endpoints:
            threading.Thread(target=lambda own: results.put(self._connects(own)), args=[address], daemon=True).start()
        if any(results.get() for _ in endpoints):
            return False
        from balsad.balsadm.hosts.transport.logins import LOGINS

        return any(map(LOGINS.can_share, filter(None, (self._ssh_name(host) for host, _ in endpoints))))

    def prepare(self, addresses: Sequence[Address]) -> None:
        """Log in now, because that takes longer than the timeout of a request, and may prompt. Raises Problem."""
        from balsad.balsadm.hosts.transport.machine import on_all

        ports = {host: port for host, port in addresses if host and port}
        pending = [(host, port) for host, port in ports.items() if host not in self._prepared or self._prohibits(host)]
        self._prepared.update(ports)
        if self._refusal is None:
            on_all(pending, self._prepare)
        if self._refusal is not None:
            raise self._refusal

    def _prepare(self, address: Address) -> None:
        """Log in to a host that cannot be reached directly, and set `_refusal` if it forbids the tunnel."""
        from balsad.balsadm.hosts.transport.ssh import SshTransport

        host, port = address
        if not (name := self._ssh_name(host)):
            return
        if host not in self._errors and self._connects(address):
            return
        with suppress(Problem):  # the survey reports it
            SshTransport(name, "").log_in()
        if (master := self._master_of(host)) is not None and self._lacks_forwarding(master, address):
            target = f"{bracketed(host)}:{port}"
            test = f"{ssh_command(name, '-W', target)} < /dev/null"
            self._refusal = Problem("no-forwarding", code=REFUSED, host=host, port=port, command=test).suggest(test)

    def _prohibits(self, host: str) -> bool:
        """Whether the host's sshd has rejected the last forwarded connection as prohibited."""
        return (master := self._master_of(host)) is not None and "prohibited" in master.channel_error()

    def _lacks_forwarding(self, master: Master, address: Address) -> bool:
        """Whether the member needs a tunnel, and its host does not allow one.

        A stopped member needs none. So if the host refuses direct connections, its shell tests the port.
        """
        from balsad.balsadm.hosts.transport.machine import Machine

        host, port = address
        if self._errors[host] is None:
            return False
        # The errors of a master that the operator has opened are unknown.
        if (self._inside(master, address) or master.channel_error()) and not self._prohibits(host):
            return False
        is_needed = self._prohibits(host) and not isinstance(self._errors[host], ConnectionRefusedError)
        url = f"http://{bracketed(host)}:{port}"
        with suppress(Problem):  # the survey reports it
            is_needed = is_needed or Machine(self._ssh_name(host), "", as_root=False).can_connect(url)
        if not is_needed or self._connects(address):  # the member may just have started
            return False
        return self._prohibits(host) or not self._inside(master, address)

    def route(self, host: str, port: int) -> Address | str:
        """Return where to connect for a host and port: the address itself, or the path of a tunnel's socket.

        Raises OSError, which is ConnectionRefusedError if the port is closed from inside too.
        """
        address = host, port
        is_reached_directly = host in self._errors and self._errors[host] is None
        if is_reached_directly or (master := self._master_of(host)) is None:
            return address
        # A direct connection that failed without a refusal, as by a timeout, shows that the network is in the way.
        is_dropped = host in self._errors and not isinstance(self._errors[host], ConnectionRefusedError)
        needs_tunnel = is_dropped or host in self._tunnelled
        if not needs_tunnel and self._connects(address):
            return address
        if not (inside := self._inside(master, address)):
            raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        if not needs_tunnel and self._connects(address):  # the member has just started
            return address
        self._tunnelled.add(host)
        ATTENDANCE.note("access.tunnel")
        return master.forward(inside)

    def _connects(self, address: Address) -> bool:
        """Try a direct connection, and record the result."""
        try:
            socket.create_connection(address, _DIRECT_S).close()
        except (OSError, UnicodeError) as error:
            self._errors[address[0]] = error if isinstance(error, OSError) else OSError(error)
            return False
        self._errors[address[0]] = None
        return True

    def _inside(self, master: Master, address: Address) -> str:
        """The address as the host connects to it; empty if it cannot. It may not know an alias of ssh."""
        seen_at, inside = self._open_at.get(address, (0.0, ""))
        if time.monotonic() - seen_at < _OPEN_S:
            return inside
        for name in dict.fromkeys((address[0], master.destination.hostname)):
            if master.accepts(inside := f"[{name}]:{address[1]}", _INSIDE_S):
                self._open_at[address] = time.monotonic(), inside
                return inside
        return ""

    def _ssh_name(self, host: str) -> str:
        """Return the host's ssh destination.

        Empty for this machine, and for one that the cluster file may know by another name.
        """
        from balsad.balsadm.hosts.transport.ssh import ssh_to

        if is_loopback(host) or not ssh_to(host):
            return ""
        return self._names.get(host, "") if self._names else host

    def _master_of(self, host: str) -> Master | None:
        """Return the open ssh connection to a host, or None. It never logs in."""
        from balsad.balsadm.hosts.transport.logins import LOGINS

        login = LOGINS.known(self._names.get(host, host))
        return login.master if login and login.master and login.master.is_open else None
