"""A lost host is waited for only once, and is noticed when it returns."""

import socket
from contextlib import ExitStack, closing

import pytest

from balsad.balsadm.cluster.silent_addresses import SilentAddresses
from tests.kit.waiting import wait_until


@pytest.mark.long
def test_an_address_is_silent_only_while_it_drops_connections():
    with ExitStack() as sockets, closing(SilentAddresses()) as addresses:
        listener = sockets.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        address = listener.getsockname()
        sockets.enter_context(socket.create_connection(address))  # fills the queue, so that the next one is dropped

        with addresses.connecting(*address):
            wait_until(lambda: addresses.is_silent(*address), "the address counts as silent")
        listener.listen(16)

        wait_until(lambda: not addresses.is_silent(*address), "the address is asked again")
