"""The accepter owns a client's socket until the event loop has it."""

import asyncio
import socket
import ssl

from balsad.server.transport.accepter import Accepter


def test_a_client_that_is_accepted_just_before_the_close_is_disconnected():
    async def work():
        loop = asyncio.get_running_loop()

        def is_full():
            loop.call_soon(accepter.close)  # it runs before the task that sets the connection up
            return False

        listening = socket.create_server(("127.0.0.1", 0))
        accepter = Accepter(listening, asyncio.Protocol, is_full, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
        with socket.create_connection(accepter.address) as client:
            client.setblocking(False)
            async with asyncio.timeout(60):
                return await loop.sock_recv(client, 1)

    assert asyncio.run(work()) == b""
