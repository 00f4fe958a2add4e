"""Addresses that a member listens on."""

from __future__ import annotations

import socket

import pytest

from balsad.server.transport.accepter import address_text
from balsad.server.transport.ports import bind, listen
from tests.kit.waiting import TIMEOUT_S


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize("address", ["0.0.0.0:0", "[::]:0", ":0"])
def test_a_wildcard_address_listens_on_both_ip_families(address: str) -> None:
    """As with Go. Clients by IPv4 keep their addresses."""
    with listen(bind(address)) as listening:
        listening.setblocking(True)
        for host, shown in (("127.0.0.1", "127.0.0.1:"), ("::1", "[::1]:")):
            with socket.create_connection((host, listening.getsockname()[1]), timeout=TIMEOUT_S):
                client, peer = listening.accept()
                client.close()
                assert address_text(peer).startswith(shown)


def test_a_specific_address_listens_only_there() -> None:
    with listen(bind("127.0.0.1:0")) as listening:
        assert listening.family == socket.AF_INET
