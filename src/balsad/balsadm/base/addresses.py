"""The parts of a member's URL and of an ssh address.

Neither uses `urlsplit`, which rejects a mistyped IPv6 address, takes the host of `etcd1:2379` for a scheme, and
separates a socket's path from its address. Nothing here validates or raises.
"""

from __future__ import annotations

from typing import NamedTuple


def address_of(url: str) -> str:
    """`HOST:PORT`, or the path of a Unix socket: what identifies a listener, with any scheme or none."""
    return url.rpartition("://")[2].rstrip("/")


class SshAddress(NamedTuple):
    """`[USER@]HOST`. As for ssh, the user may contain `@`, and an IPv6 host has no brackets."""

    user: str
    host: str

    @classmethod
    def parse(cls, text: str) -> SshAddress:
        user, _, host = text.rpartition("@")
        return cls(user, host)

    def with_host(self, host: str) -> str:
        """The address of the same user on another host."""
        return f"{self.user}@{host}" if self.user else host
