"""Addresses that lead to the machine on which they are used."""

from __future__ import annotations

import ipaddress


def is_loopback(address: str) -> bool:
    """Whether it is `localhost`, a loopback address, or `0.0.0.0` or `::`. No name is resolved."""
    try:
        parsed = ipaddress.ip_address(address)
    except ValueError:
        return address == "localhost"
    return parsed.is_loopback or parsed.is_unspecified
